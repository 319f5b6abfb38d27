//! The bridge against real Consul agents. The variable `CONSUL` names the binary, else it is
//! looked up in `PATH`.

#[path = "support/consul.rs"]
mod consul;
#[path = "support/tables.rs"]
mod tables;

use clap::Parser;
use consul::{Consul, ROOT_TOKEN, new_address, until};
use serde_json::json;
use std::{fs, net::TcpListener, sync::Arc};
use tables::{app, table, task};
use tepui_discovery::{Feed, Status};
use tepui_endpoints::{EndpointState, Table, Task};
use tokio::{sync::watch, task::JoinSet};

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    options: tepui_consul::Options,
}

/// A bridge, which stops when dropped.
struct Bridge {
    tables: watch::Sender<Option<Table>>,
    _task: JoinSet<()>,
}

impl Bridge {
    fn start(flags: &str, table: Option<&Table>) -> Bridge {
        let flags = Flags::parse_from(["consul"].into_iter().chain(flags.split_whitespace()));
        let (tables, receiver) = watch::channel(table.cloned());
        let bridge = tepui_consul::serve(flags.options, receiver, std::future::pending());
        let mut task = JoinSet::new();
        task.spawn(async { bridge.await.unwrap() });
        Bridge {
            tables,
            _task: task,
        }
    }

    fn send(&self, table: &Table) {
        self.tables.send_replace(Some(table.clone()));
    }
}

#[tokio::test]
async fn follows_tasks_on_hosts_with_and_without_an_agent_and_after_a_host_dies() {
    let gossip = json!({"probe_interval": "200ms", "probe_timeout": "100ms"});
    let server = Consul::start("server", &new_address(), json!({"gossip_lan": gossip})).await;
    let config = json!({"server": false, "retry_join": [server.address]});
    let client = Consul::start("client", &new_address(), config).await;
    let (agent_host, bare_host) = (client.address.clone(), new_address());
    let listener = TcpListener::bind((&*agent_host, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();

    let mut table = table();
    // The check hardly ever runs, so only the bridge can make it pass.
    let web = app(
        "/web",
        json!({"check_tcp": "{host}:{port}", "check_interval": "1000h"}),
    );
    let ready = task(&web, "web1", &agent_host, port);
    table.put_task(Task {
        state: EndpointState::Starting,
        ..ready.clone()
    });
    let refused = app(
        "/refused",
        json!({"check_tcp": "{host}:1", "check_interval": "often"}),
    );
    table.put_task(task(&refused, "refused1", &agent_host, 1));
    let mut api = app("/api", json!({"consul": "my-api"}));
    api.health_checks = vec![json!({"protocol": "TCP"}), json!({"protocol": "HTTP"})];
    table.put_task(task(&api, "api1", &bare_host, 31000));
    [web, refused, api]
        .into_iter()
        .for_each(|it| table.put_service(it));
    let bridges =
        [(); 2].map(|()| Bridge::start(&format!("--consul {}:8500", server.address), Some(&table)));
    let send = |table: &Table| bridges.iter().for_each(|it| it.send(table));

    until(json!(["critical"]), async || {
        server.column("health/checks/web", "Status").await
    })
    .await;
    assert_eq!(
        server.column("catalog/service/web", "Node").await,
        json!(["client"])
    );
    assert_eq!(server.srv_ports("web"), json!([]));
    table.put_task(ready);
    send(&table);
    until(json!([port]), async || server.srv_ports("web")).await;
    until(json!([31000]), async || server.srv_ports("my-api")).await;
    until(json!(31000), async || {
        server.get("kv/marathon/api/tasks/api1?raw").await["ports"][0].clone()
    })
    .await;

    drop(client);
    table.tasks.clear();
    send(&table);
    let names = async || server.get("catalog/services").await;
    until(json!({"consul": []}), names).await;
    let keys = json!(["marathon/api", "marathon/refused", "marathon/web"]);
    until(keys, async || server.get("kv/?keys").await).await;
}

#[tokio::test]
async fn repairs_drift_touches_nothing_foreign_and_adopts_on_request() {
    let (address, bare_host) = (new_address(), new_address());
    let consul = Consul::start("server", &address, json!({})).await;
    let id = |port: u16| format!("mesos-consul:{address}:web:{address}:{port}");
    for (id, port) in [("db".to_owned(), 1), (id(2), 2), (id(3), 3)] {
        let service = json!({"ID": id, "Name": "web", "Port": port});
        consul.put("agent/service/register", service).await;
    }
    consul.put("kv/marathon/web", json!("theirs")).await;
    consul.put("kv/marathon/notes/today", json!("theirs")).await;

    let mut table = table();
    let web = app("/web", json!({"check_ttl": "1h"}));
    table.put_task(task(&web, "t2", &address, 2));
    table.put_task(task(&web, "t4", &address, 4));
    let plain = app("/plain", json!({}));
    table.put_task(task(&plain, "p1", &bare_host, 5));
    table.put_service(web);
    table.put_service(plain);
    let flags = format!("--consul {address}:8500 --refresh 1s");
    let bridge = Bridge::start(&flags, None);
    bridge.send(&table);
    let ports = async || consul.column("catalog/service/web", "ServicePort").await;
    until(json!([1, 2, 3, 4]), ports).await;
    let task_key = async || consul.get("kv/marathon/web/tasks/t4?raw").await["id"].clone();
    until(json!("t4"), task_key).await;
    until(json!([5]), async || consul.srv_ports("plain")).await;
    let paths = [
        "catalog/service/plain",
        "kv/marathon/web/tasks/t2",
        "kv/marathon/plain",
    ];
    let indexes = async || {
        let mut indexes = Vec::new();
        for path in paths {
            indexes.push(consul.get(path).await[0]["ModifyIndex"].clone());
        }
        indexes
    };
    until(json!(true), async || {
        json!(indexes().await.iter().all(|it| it.is_u64()))
    })
    .await;
    let before = indexes().await;

    consul
        .put(
            &format!("agent/check/deregister/service:{}", id(4)),
            json!({}),
        )
        .await;
    let flags_of_key = consul.get("kv/marathon/web/tasks/t4").await[0]["Flags"].clone();
    consul
        .put(
            &format!("kv/marathon/web/tasks/t4?flags={flags_of_key}"),
            json!({}),
        )
        .await;
    until(json!([id(4)]), async || {
        consul.column("health/checks/web", "ServiceID").await
    })
    .await;
    until(json!("t4"), task_key).await;
    assert_eq!(indexes().await, before);
    assert_eq!(consul.get("kv/marathon/web?raw").await, "theirs");

    // These tasks end while no bridge runs.
    drop(bridge);
    table.tasks.remove(&("/web".into(), "t4".into()));
    table.tasks.remove(&("/plain".into(), "p1".into()));
    let bridge = Bridge::start(&flags, Some(&table));
    until(json!([1, 2, 3]), ports).await;
    until(json!(["server"]), async || {
        consul.column("catalog/nodes", "Node").await
    })
    .await;

    drop(bridge);
    let _bridge = Bridge::start(
        &format!("--consul {address}:8500 --refresh 60m --adopt"),
        Some(&table),
    );
    until(json!([1, 2]), ports).await;
    until(json!([id(2)]), async || {
        consul.column("health/checks/web", "ServiceID").await
    })
    .await;
    until(json!("/web"), async || {
        consul.get("kv/marathon/web?raw").await["id"].clone()
    })
    .await;
    assert_eq!(consul.get("kv/marathon/notes/today?raw").await, "theirs");

    // The repair after a restart does not wait for a refresh.
    drop(consul);
    let consul = Consul::start("server", &address, json!({})).await;
    until(json!([2]), async || consul.srv_ports("web")).await;
    until(json!("/web"), async || {
        consul.get("kv/marathon/web?raw").await["id"].clone()
    })
    .await;
}

#[tokio::test]
async fn works_with_an_acl_token_and_mutual_tls() {
    let (address, directory) = (new_address(), tempfile::tempdir().unwrap());
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let mut authority = rcgen::CertificateParams::default();
    authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    authority
        .distinguished_name
        .push(rcgen::DnType::CommonName, "test CA");
    let authority =
        rcgen::CertifiedIssuer::self_signed(authority, rcgen::KeyPair::generate().unwrap())
            .unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertificateParams::new([address.clone()]).unwrap();
    let certificate = certificate.signed_by(&key, &authority).unwrap();
    let ca = file("ca.pem", &authority.pem());
    let (cert, key) = (
        file("cert.pem", &certificate.pem()),
        file("key.pem", &key.serialize_pem()),
    );
    let consul = Consul::start("server", &address, json!({
        "ports": {"https": 8501}, "verify_incoming_https": true,
        "ca_file": ca, "cert_file": cert, "key_file": key, "primary_datacenter": "dc1",
        "acl": {"enabled": true, "default_policy": "deny", "tokens": {"master": ROOT_TOKEN, "agent": ROOT_TOKEN}},
    })).await;
    // The policy of docs/operate/consul.md.
    let rules = r#"
        agent_prefix "" { policy = "read" }
        node_prefix "" { policy = "write" }
        service_prefix "" { policy = "write" }
        key_prefix "marathon/" { policy = "write" }"#;
    consul
        .put("acl/policy", json!({"Name": "tepui", "Rules": rules}))
        .await;
    let token = consul
        .put("acl/token", json!({"Policies": [{"Name": "tepui"}]}))
        .await;
    let token = file(
        "token",
        &format!("{}\n", token["SecretID"].as_str().unwrap()),
    );

    let mut table = table();
    let web = app("/web", json!({}));
    table.put_task(task(&web, "t1", &address, 1));
    table.put_task(task(&web, "t2", &new_address(), 2));
    table.put_service(web);
    let flags = format!(
        "--consul https://{address}:8501 --consul_token_file {token} --consul_ca_file {ca} \
         --consul_cert_file {cert} --consul_key_file {key}"
    );
    let bridge = Bridge::start(&flags, Some(&table));
    let ports = async || consul.column("catalog/service/web", "ServicePort").await;
    until(json!([1, 2]), ports).await;
    until(json!("/web"), async || {
        consul.get("kv/marathon/web?raw").await["id"].clone()
    })
    .await;
    bridge.send(&tables::table());
    until(json!([]), ports).await;
    until(json!(null), async || {
        consul.get("kv/?keys").await.get(0).cloned().into()
    })
    .await;
}

#[tokio::test]
async fn takes_over_the_entries_of_a_cluster_that_was_replaced() {
    let (address, host) = (new_address(), new_address());
    let consul = Consul::start("server", &address, json!({})).await;
    let with_task = |cluster: &str, port| {
        let (mut table, web) = (table(), app("/web", json!({})));
        Arc::make_mut(&mut table.masters).cluster_id = cluster.to_owned();
        table.put_task(task(&web, cluster, &host, port));
        table.put_service(web);
        Some(table)
    };
    let (table, tables) = watch::channel(with_task("old", 1));
    let (statuses, status) = watch::channel(Status::default());
    let flags = Flags::parse_from(["consul", "--consul", &format!("{address}:8500")]);
    let bridge = tepui_consul::serve(
        flags.options,
        Feed { tables, status },
        std::future::pending(),
    );
    let mut running = JoinSet::new();
    running.spawn(bridge);
    let keys = async || consul.get("kv/marathon/web/?keys").await;
    until(json!([1]), async || consul.srv_ports("web")).await;
    until(json!(["marathon/web/tasks/old"]), keys).await;

    statuses.send_modify(|it| it.replaced_cluster_id = Some("old".to_owned()));
    table.send_replace(with_task("new", 2));
    until(json!([2]), async || consul.srv_ports("web")).await;
    until(json!(["marathon/web/tasks/new"]), keys).await;
}
