//! The balancer with a real HAProxy.

use super::{
    app,
    rig::{Rig, Server, exchange, free_port, get, has, until},
    task, unchecked,
};
use rustix::process::{Pid, Signal, kill_process};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use tepui_endpoints::EndpointState::{Draining, Ready};
use tokio::net::TcpStream;

/// The password is `secret`.
const AUTH: &str = "My realm:ann:$6$tepui$Cgb7Do8CK9a92o6HQv2iVh1XVhE4Flfq8S8XT.rKnL1zNNO07gMewQGF1TGzeGCBpuOS.h4YC2Cc28/kafslD1";

#[tokio::test]
async fn labels_shape_requests() {
    let mut rig = Rig::start("").await;
    let (one, two) = (
        Server::start("one", free_port()).await,
        Server::start("two", free_port()).await,
    );
    let web = rig.add(
        "/web",
        &one,
        &[("0_VHOST", "a.test"), ("0_USE_HSTS", "true")],
    );
    let api = [
        ("0_VHOST", "a.test"),
        ("0_PATH", "-i /api.v1"),
        ("0_HTTP_BACKEND_PROXYPASS_PATH", "/api.v1"),
        ("0_HTTP_BACKEND_REVPROXY_PATH", "/api.v1"),
    ];
    rig.add("/api", &two, &api);
    let private = rig.add("/private", &one, &[("0_VHOST", "b.test"), ("0_AUTH", AUTH)]);
    rig.add(
        "/tls",
        &one,
        &[("0_VHOST", "c.test"), ("0_REDIRECT_TO_HTTPS", "true")],
    );
    rig.add(
        "/root",
        &one,
        &[("0_VHOST", "d.test"), ("0_HTTP_BACKEND_REDIR", "/a%20b")],
    );
    let only_remote = ("0_BACKEND_NETWORK_ALLOWED_ACL", "10.0.0.0/8");
    rig.add("/closed", &one, &[("0_VHOST", "e.test"), only_remote]);
    let closed_tcp = rig.add("/closed-tcp", &one, &[only_remote]);
    let tcp = rig.add("/tcp", &two, &[("0_BALANCE", "source")]);
    let sticky = [
        ("0_VHOST", "f.test"),
        ("0_STICKY", "true"),
        ("0_BACKEND_HEALTHCHECK_PORT_INDEX", "0"),
    ];
    rig.add("/cart", &one, &sticky);
    rig.send().await;
    assert_eq!(rig.report.borrow().routes.errors, Default::default());
    let is_healthy = async || rig.status("/_haproxy_health_check").await.contains(" 200 ");
    until("the health check", is_healthy).await;

    let response = rig.http("A.test:8080", "/apixv1").await;
    has(&response, "from=one");
    has(&response, "strict-transport-security: max-age=15768000");
    has(&response, r#""x-forwarded-for": "127.0.0.1""#);
    let response = rig.http("a.test", "/API.v1/x?y=1").await;
    has(&response, "from=two uri=/x?y=1 ");
    has(&response, "location: /api.v1/landed");
    has(&rig.http("nobody.test", "/").await, " 503 ");
    has(&get(web, "/", "Host: any").await, "from=one");
    has(&get(tcp, "/", "Host: any").await, "from=two");
    let by_id = "Host: any\r\nX-Marathon-App-Id: /api";
    has(&get(rig.options.appid_port, "/", by_id).await, "from=two");
    has(&rig.http("b.test", "/").await, " 401 ");
    has(&get(private, "/", "Host: any").await, " 401 ");
    has(
        &rig.http("b.test\r\nAuthorization: Basic YW5uOnNlY3JldA==", "/")
            .await,
        "from=one",
    );
    has(
        &rig.http("c.test", "/x?y").await,
        "location: https://c.test/x?y",
    );
    let (http, https) = (rig.options.http_port, rig.options.https_port);
    has(
        &rig.http(&format!("c.test:{http}"), "/x").await,
        &format!("https://c.test:{https}/x"),
    );
    has(&rig.http("d.test", "/").await, "location: /a%20b");
    has(&rig.http("e.test", "/").await, " 403 ");
    assert_eq!(get(closed_tcp, "/", "Host: any").await, "");
    has(
        &rig.status("/haproxy?stats;csv").await,
        &format!("web_{web},127_0_0_1_{}", one.port),
    );
    has(&rig.status("/metrics").await, "haproxy_process_");
    has(
        &rig.status("/_haproxy_getconfig").await,
        "user ann password <hidden>",
    );
    has(
        &rig.status("/_haproxy_getvhostmap").await,
        &format!("a.test web_{web}"),
    );

    // Servers and host names change without a reload.
    let worker = rig.worker().await;
    rig.table.put_task(task("/cart", "second", two.port, Ready));
    rig.table.put_service(app(
        "/web",
        web,
        &[("0_VHOST", "new.test"), ("0_USE_HSTS", "true")],
    ));
    rig.send().await;
    has(&rig.http("new.test", "/").await, "from=one");
    has(&rig.http("a.test", "/").await, " 503 ");
    let mut response = String::new();
    until("the second server", async || {
        response = rig.http("f.test", "/").await;
        response.contains("from=two")
    })
    .await;
    let cookie = response
        .split_once("set-cookie: ")
        .unwrap()
        .1
        .split_once(';')
        .unwrap()
        .0;
    let with_cookie = format!("f.test\r\nCookie: {cookie}");
    for _ in 0..3 {
        has(&rig.http(&with_cookie, "/").await, "from=two");
    }
    rig.table
        .put_task(task("/cart", "second", two.port, Draining));
    rig.send().await;
    has(&rig.http(&with_cookie, "/").await, "from=one");
    assert_eq!(rig.worker().await, worker);
    rig.stop().await;
}

#[tokio::test]
async fn faults_stay_with_their_route() {
    let mut rig = Rig::start("--allow_templates").await;
    let server = Server::start("one", free_port()).await;
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let pem = dir.path().join("site.pem");
    let taken = Server::start("other", free_port()).await;
    let raw = [
        ("0_VHOST", "raw.test"),
        (
            "0_BACKEND_HTTP_OPTIONS",
            "  http-request set-header X-Raw {backend} if {{ path / }}\n",
        ),
        (
            "0_BACKEND_SERVER_OPTIONS",
            "  server {serverName} {host_ipv4}:{port}{cookieOptions} maxconn 7\n",
        ),
        (
            "0_HTTP_FRONTEND_ACL",
            "  use_backend {backend} if {{ hdr(host) -m end .{hostname} }}\n",
        ),
    ];
    rig.add("/raw", &server, &raw);
    rig.add(
        "/refused",
        &server,
        &[("0_BACKEND_HEAD", "backend {backend}\n  nonsense\n")],
    );
    let busy = taken.port;
    rig.add(
        "/busy",
        &server,
        &[("0_VHOST", "busy.test"), ("0_PORT", &busy.to_string())],
    );
    let tls = rig.add("/tls", &server, &[("0_SSL_CERT", pem.to_str().unwrap())]);
    rig.send().await;
    has(&rig.errors("/refused"), "unknown keyword 'nonsense'");
    has(&rig.errors("/busy"), "cannot listen on");
    has(&rig.errors("/tls"), "No such file");
    has(&rig.http("x.raw.test", "/").await, r#""x-raw": "raw_"#);
    has(&rig.http("raw.test", "/").await, " 503 ");
    has(&rig.http("busy.test", "/").await, "from=one");

    // A freed port and a new certificate are picked up.
    drop(taken);
    for name in ["first.test", "second.test"] {
        let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        std::fs::write(&pem, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
        let line = made.cert.pem().lines().nth(4).unwrap().to_owned();
        until(name, async || {
            let mut client = tokio::process::Command::new("openssl");
            client.args(["s_client", "-connect", &format!("127.0.0.1:{tls}")]);
            let output = client
                .stdin(std::process::Stdio::null())
                .output()
                .await
                .unwrap();
            String::from_utf8_lossy(&output.stdout).contains(&line)
        })
        .await;
    }
    has(&get(busy, "/", "Host: any").await, "from=one");

    let worker = rig.worker().await;
    kill_process(
        Pid::from_raw(worker.parse().unwrap()).unwrap(),
        Signal::KILL,
    )
    .unwrap();
    until("a restart", async || {
        let pids = rig.status("/_haproxy_getpids").await;
        pids.contains(" 200 ") && !pids.contains(&worker)
    })
    .await;
    has(&rig.http("busy.test", "/").await, "from=one");
    rig.stop().await;
}

#[tokio::test]
async fn a_drain_waits_for_requests_in_old_and_new_workers() {
    let mut rig = Rig::start("").await;
    let (old, new) = (
        Server::start("old", free_port()).await,
        Server::start("new", free_port()).await,
    );
    rig.add("/a", &old, &[("0_VHOST", "a.test")]);
    let port = rig.options.http_port;
    for reloads in [false, true] {
        rig.table.tasks.remove(&("/a".into(), "new".into()));
        rig.table.put_task(task("/a", "/a", old.port, Ready));
        rig.send().await;
        let mut idle = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        has(&exchange(&mut idle, "/", "Host: a.test").await, "from=old");
        let slow = tokio::spawn(get(port, "/slow", "Host: a.test"));
        old.slow_requests.acquire().await.unwrap().forget();
        if reloads {
            rig.add("/b", &new, &[]);
            rig.send().await;
        }
        rig.table.put_task(task("/a", "new", new.port, Ready));
        rig.table.put_task(task("/a", "/a", old.port, Draining));
        rig.send().await;
        assert!(rig.is_pending("/a"), "reloads: {reloads}");
        old.gate.add_permits(1);
        has(&slow.await.unwrap(), "from=old");
        until("the release", async || !rig.is_pending("/a")).await;
        let response = exchange(&mut idle, "/", "Host: a.test").await;
        has(&response, "from=new");
        has(&response, &format!(r#""x-forwarded-port": "{port}""#));
        assert!(
            !response.contains("tepui") && !response.contains("https"),
            "{response}"
        );
    }

    // A task that merely starts or ends causes no write.
    rig.report.mark_unchanged();
    rig.table.tasks.remove(&("/a".into(), "/a".into()));
    rig.send().await;
    assert!(!rig.report.has_changed().unwrap());
    rig.stop().await;
}

#[tokio::test]
async fn an_upgrade_under_load_loses_no_request() {
    let mut rig = Rig::start("").await;
    let mut old = Server::start("0", free_port()).await;
    rig.table
        .put_service(app("/a", free_port(), &[("0_VHOST", "a.test")]));
    rig.table
        .put_task(unchecked(task("/a", "0", old.port, Ready)));
    rig.send().await;
    let (port, is_done) = (rig.options.http_port, Arc::new(AtomicBool::new(false)));
    let client = |is_done: Arc<AtomicBool>| async move {
        while !is_done.load(Ordering::Relaxed) {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            let mut response = String::new();
            while !response.contains("\r\nconnection: close") && !is_done.load(Ordering::Relaxed) {
                response = exchange(&mut stream, "/", "Host: a.test").await;
                has(&response, " 200 ");
            }
        }
    };
    let clients = [(); 4].map(|()| tokio::spawn(client(is_done.clone())));
    for version in 1..=6 {
        let (id, old_id, new_port) = (version.to_string(), (version - 1).to_string(), free_port());
        rig.table
            .put_task(unchecked(task("/a", &id, new_port, Ready)));
        rig.table
            .put_task(unchecked(task("/a", &old_id, old.port, Draining)));
        if version % 2 == 0 {
            rig.table
                .put_service(app(&format!("/other{id}"), free_port(), &[]));
        }
        rig.send().await;
        assert!(rig.is_pending(&old_id));
        let new = Server::start(&id, new_port).await;
        until("the release", async || !rig.is_pending(&old_id)).await;
        old = new;
        has(&rig.http("a.test", "/").await, &format!("from={id}"));
        rig.table.tasks.remove(&("/a".into(), old_id.into()));
    }
    is_done.store(true, Ordering::Relaxed);
    for client in clients {
        client.await.unwrap();
    }
    rig.stop().await;
}
