//! The names of tasks, masters, agents and frameworks.

use crate::{Dns, add_framework, cluster, edit, ip, until};
use tepui_endpoints::{Endpoint, EndpointState, NetworkMode, Protocol};

impl Dns {
    /// Returns `ADDRESS:PORT` for each SRV record, from a second query for its target.
    fn endpoints(&self, name: &str) -> Vec<String> {
        let mut endpoints = Vec::new();
        for record in self.short(&format!("{name} SRV")) {
            let fields: Vec<_> = record.split(' ').collect();
            let addresses = self.short(fields[3]);
            endpoints.extend(addresses.iter().map(|it| format!("{it}:{}", fields[2])));
        }
        endpoints.sort();
        endpoints
    }
}

#[test]
fn only_ready_tasks_are_published_except_under_all() {
    let dns = Dns::start("");
    dns.expect("web.shop.marathon.mesos", &["status: SERVFAIL"]);
    let mut table = cluster(2);
    edit(&mut table, "web.2", |it| it.state = EndpointState::Starting);
    dns.publish(table.clone());
    dns.expect(
        "WEB.Shop.marathon.MESOS",
        &[
            "flags: qr aa rd;",
            "WEB.Shop.marathon.MESOS. 60 IN A 10.0.0.1",
        ],
    );
    assert_eq!(dns.short("web-shop.marathon.slave.mesos"), ["10.0.0.1"]);
    assert_eq!(
        dns.short("web.shop.marathon.all.mesos"),
        ["10.0.0.1", "10.0.0.2"]
    );
    assert_eq!(
        dns.endpoints("_http._web.shop._tcp.marathon.mesos"),
        ["10.0.0.1:31000"]
    );
    assert_eq!(
        dns.endpoints("_web-shop._tcp.marathon.all.mesos"),
        ["10.0.0.1:31000", "10.0.0.2:31000"]
    );
    dns.expect(
        "_web.shop._tcp.marathon.mesos SRV",
        &["-s1.marathon.mesos. 60 IN A 10.0.0.1"],
    );

    edit(&mut table, "web.1", |it| it.state = EndpointState::Draining);
    dns.publish(table.clone());
    dns.expect("web.shop.marathon.mesos", &["status: NXDOMAIN"]);
    edit(&mut table, "web.2", |it| it.state = EndpointState::Ready);
    dns.publish(table);
    // The last table stays when no more arrive.
    let dns = Dns {
        tables: tokio::sync::watch::Sender::new(None),
        ..dns
    };
    assert_eq!(dns.short("web.shop.marathon.mesos"), ["10.0.0.2"]);
}

#[test]
fn missing_names_differ_from_missing_records() {
    let dns = Dns::start("");
    dns.publish(cluster(1));
    let srv = dns.short("_web.shop._tcp.marathon.mesos SRV").remove(0);
    let parent_of_target = srv.split_once(" web.").unwrap().1;
    let soa = "\nmesos. 60 IN SOA ns1.mesos. root.ns1.mesos.";
    for query in [
        "web.shop.marathon.mesos AAAA",
        "web.shop.marathon.mesos NS",
        "shop.marathon.mesos",
        "all.mesos",
        "mesos A",
        parent_of_target,
    ] {
        dns.expect(query, &["status: NOERROR", "ANSWER: 0", soa]);
    }
    for query in ["web.shop.marathon.mesos SRV", "_tcp.marathon.mesos SRV"] {
        dns.expect(query, &["status: NOERROR", "ANSWER: 0", "AUTHORITY: 0"]);
    }
    for query in [
        "hop.marathon.mesos",
        "a.web.shop.marathon.mesos",
        "web\\.shop.marathon.mesos",
        "_web.shop._udp.marathon.mesos SRV",
        &format!("api.{parent_of_target}"),
    ] {
        dns.expect(query, &["status: NXDOMAIN", "qr aa", soa]);
    }
    dns.expect("notmesos", &["status: REFUSED"]);
}

#[test]
fn masters_agents_and_frameworks_have_names() {
    let dns = Dns::start(r#""ttl": 7"#);
    let mut table = cluster(0);
    add_framework(&mut table, "f2", "Batch_Jobs.v2", "localhost");
    add_framework(&mut table, "f3", "leader", "10.6.6.6");
    dns.publish(table);
    assert_eq!(dns.short("leader.mesos"), ["10.9.0.2"]);
    assert_eq!(dns.short("master.mesos"), ["10.9.0.1", "10.9.0.2"]);
    assert_eq!(dns.short("master0.mesos"), ["10.9.0.1"]);
    assert_eq!(dns.short("marathon.mesos"), ["10.9.0.3"]);
    assert_eq!(dns.short("ns1.mesos"), ["127.0.0.1"]);
    assert_eq!(
        dns.endpoints("_slave._tcp.mesos"),
        ["10.0.0.1:5051", "10.0.0.2:5051"]
    );
    dns.expect(
        "mesos SOA",
        &[
            "ANSWER: 1, AUTHORITY: 0",
            "mesos. 7 IN SOA ns1.mesos.",
            " 60 600 86400 60",
        ],
    );
    dns.expect(
        "mesos NS",
        &[
            "ANSWER: 1, AUTHORITY: 0",
            "mesos. 7 IN NS ns1.mesos.",
            "ns1.mesos. 7 IN A 127.0.0.1",
        ],
    );
    dns.expect("mesos ANY", &["ANSWER: 2, AUTHORITY: 0"]);
    dns.expect(
        "leader.mesos ANY",
        &["\nmesos. 7 IN NS ", "\nmesos. 7 IN SOA "],
    );
    until(|| dns.short("batch-jobs.v2.mesos") == ["127.0.0.1"]);
}

#[test]
fn a_target_resolves_to_the_address_of_its_port() {
    let mut table = cluster(1);
    edit(&mut table, "web.1", |task| {
        task.network = NetworkMode::Container;
        task.addresses = vec![ip("10.7.0.1"), ip("fd00::1")];
        let own = Endpoint {
            index: 1,
            name: None,
            address: ip("10.7.0.1"),
            port: 80,
            ..task.endpoints[0].clone()
        };
        task.endpoints.push(Endpoint {
            protocol: Protocol::Udp,
            ..own.clone()
        });
        task.endpoints.push(own);
    });
    for (members, ipv4, ipv6) in [
        ("", "10.7.0.1", &["fd00::1"][..]),
        (r#""IPSources": ["host"]"#, "10.0.0.1", &[]),
    ] {
        let dns = Dns::start(members);
        dns.publish(table.clone());
        assert_eq!(dns.short("web.shop.marathon.mesos"), [ipv4]);
        assert_eq!(dns.short("web.shop.marathon.mesos AAAA"), ipv6);
        for domain in ["mesos", "all.mesos"] {
            assert_eq!(
                dns.endpoints(&format!("_web.shop._tcp.marathon.{domain}")),
                ["10.0.0.1:31000", "10.7.0.1:80"]
            );
        }
        dns.expect(
            "_web.shop._udp.marathon.mesos SRV",
            &["ANSWER: 1", "IN AAAA fd00::1"],
        );
    }
}

#[test]
fn any_task_name_gives_names_that_can_be_asked() {
    let dns = Dns::start("");
    let mut table = cluster(4);
    edit(&mut table, "web.1", |it| {
        (it.name, it.discovery_name) = ("Job:Night_Run.v2".into(), None)
    });
    edit(&mut table, "web.2", |it| {
        it.discovery_name = Some("x".repeat(80))
    });
    edit(&mut table, "web.3", |it| {
        it.discovery_name = Some("日本 ..".into())
    });
    edit(&mut table, "web.4", |it| {
        it.discovery_name = Some("a.".repeat(125) + "a")
    });
    dns.publish(table);
    assert_eq!(
        dns.endpoints("_jobnight-run-v2._udp.marathon.mesos"),
        ["10.0.0.1:31000"]
    );
    assert_eq!(
        dns.short(&format!("{}.marathon.mesos", "x".repeat(63))),
        ["10.0.0.2"]
    );
    assert_eq!(
        dns.endpoints(&format!("_{}._tcp.marathon.mesos", "x".repeat(62))),
        ["10.0.0.2:31000"]
    );
    assert_eq!(
        dns.short(&format!("{}a.marathon.mesos", "a-".repeat(31))),
        ["10.0.0.4"]
    );
}

#[test]
fn an_index_names_its_instance_in_every_state_and_is_cached_briefly() {
    let dns = Dns::start("");
    let mut table = cluster(2);
    let name = "0.web.shop.marathon.mesos";
    for (task, state, address) in [
        ("web.1", EndpointState::Starting, "10.0.0.1"),
        ("web.1", EndpointState::Draining, "10.0.0.1"),
        ("web.2", EndpointState::Ready, "10.0.0.2"),
    ] {
        edit(&mut table, "web.1", |it| it.index = None);
        edit(&mut table, task, |it| {
            (it.index, it.state) = (Some(0), state)
        });
        dns.publish(table.clone());
        dns.expect(name, &["ANSWER: 1,", &format!("{name}. 5 IN A {address}")]);
        assert_eq!(
            dns.endpoints("_http._0.web.shop._tcp.marathon.mesos"),
            [format!("{address}:31000")]
        );
    }
    dns.expect(
        "1.web.shop.marathon.mesos",
        &["status: NXDOMAIN", "mesos. 1 IN SOA"],
    );
    dns.expect("x.web.shop.marathon.mesos", &["mesos. 60 IN SOA"]);
}
