//! The pure parts: labels, conflicts, reloads and the order of runtime commands.

use super::{app, options, routed, task, unchecked};
use crate::{
    labels,
    plan::{Catalog, Facts, Owners, Plan},
    servers::{InFlight, Servers},
};
use tepui_endpoints::{
    EarlierChecks,
    EndpointState::{Draining, Ready},
    Protocol, Service, Table, Task,
};

fn table(services: &[Service]) -> Table {
    let mut table = Table::default();
    services.iter().for_each(|it| table.put_service(it.clone()));
    table
}

fn plan_with(flags: &str, services: &[Service], owners: &Owners) -> Plan {
    let (options, mut catalog) = (
        options(&format!("--work_dir . {flags}")),
        Catalog::default(),
    );
    catalog.update(&Table::default(), &table(services), &options);
    catalog.plan(&options, &Facts::default(), owners)
}

fn plan(services: &[Service]) -> Plan {
    plan_with("", services, &Owners::new())
}

#[test]
fn only_granted_routes_have_urls() {
    let services = [
        app("/a", 10_000, &[("0_VHOST", "a.test"), ("0_PATH", "/api")]),
        app(
            "/b",
            10_001,
            &[("0_VHOST", "b.test"), ("0_REDIRECT_TO_HTTPS", "true")],
        ),
        app("/c", 10_002, &[]),
        app("/d", 10_002, &[]),
    ];
    let plan = plan_with(
        "--bind 127.0.0.1 --http_port 8000",
        &services,
        &Owners::new(),
    );
    assert_eq!(
        plan.urls["/a"],
        [
            "http://a.test:8000/api",
            "https://a.test/api",
            "http://127.0.0.1:10000"
        ]
    );
    assert_eq!(plan.urls["/b"][0], "https://b.test");
    assert_eq!(plan.urls["/c"], ["tcp://127.0.0.1:10002"]);
    assert!(!plan.urls.contains_key("/d"));
}

#[test]
fn marathon_lbs_certificate_path_falls_back_to_the_default_certificates() {
    let options = options("--work_dir .");
    for (path, is_served) in [("/etc/ssl/cert.pem", true), ("/etc/ssl/other.pem", false)] {
        let mut catalog = Catalog::default();
        let services = table(&[app("/a", 10_000, &[("0_SSL_CERT", path)])]);
        catalog.update(&Table::default(), &services, &options);
        let facts = Facts {
            certificates: [(path.into(), Err("missing".to_owned()))].into(),
            default_certificates: vec!["default.pem".to_owned()],
            ..Facts::default()
        };
        let plan = catalog.plan(&options, &facts, &Owners::new());
        let has_port = plan.backends.values().any(|it| it.port == Some(10_000));
        assert_eq!(
            (has_port, plan.routes.errors.is_empty()),
            (is_served, is_served)
        );
    }
}

#[test]
fn labels_stay_data() {
    let valid = [
        ("0_VHOST", "a.test"),
        ("0_PATH", "/a"),
        ("0_PORT", "81"),
        ("0_BALANCE", "leastconn"),
        ("0_BIND_ADDR", "127.0.0.1"),
        ("0_BIND_OPTIONS", "accept-proxy"),
        ("0_SSL_CERT", "/a.pem"),
        ("0_AUTH", "realm:user:$6$salt$hash"),
        ("0_BACKEND_NETWORK_ALLOWED_ACL", "10.0.0.0/8"),
        ("0_HTTP_BACKEND_REDIR", "/a"),
        ("0_HTTP_BACKEND_PROXYPASS_PATH", "/a"),
        ("0_HTTP_BACKEND_REVPROXY_PATH", "/a"),
    ];
    let options = options("--work_dir .");
    let parse = |key, value: &str| {
        labels::parse(&app("/a", 1, &[("0_MODE", "http"), (key, value)]), &options).unwrap()
    };
    for (key, value) in valid {
        assert_eq!(parse(key, value).routes.len(), 1, "{key}");
        for suffix in [
            "\nmode tcp",
            "\rx",
            "\tx",
            ";help",
            "'",
            "\"",
            "\\",
            " }",
            "${HOME}",
        ] {
            let request = parse(key, &format!("{value}{suffix}"));
            assert!(request.routes.is_empty(), "{key} {suffix:?}");
            assert!(request.errors[0].starts_with(&format!("HAPROXY_{key}: expected")));
        }
    }
    assert!(
        parse("0_AUTH", "a:b:$6$rounds=999999999$s$h")
            .routes
            .is_empty()
    );
    assert!(parse("0_BACKEND_HEAD", "backend x").errors[0].contains("--allow_templates"));
    for host in ["*", "*.", "*a.test", "a.*.test", "*.*.test"] {
        assert!(parse("0_VHOST", host).routes.is_empty(), "{host}");
    }
    let typo = parse("0_VHOTS", "a.test");
    assert_eq!((typo.routes.len(), typo.errors.len()), (1, 1));
}

#[test]
fn groups_and_haproxy_consul_labels_select_ports() {
    let mut udp = app("/udp", 4, &[]);
    udp.ports[0].protocols = vec![Protocol::Udp];
    let mut plain = app("/shop/plain", 5, &[]);
    plain.labels.clear();
    let mut named = app("/named", 6, &[("HTTP", "true")]);
    named.labels.remove("HAPROXY_GROUP");
    named
        .labels
        .insert("HTTP_PORT_IDX_0_NAME".into(), "www".into());
    let services = [
        app(
            "/a",
            1,
            &[("GROUP", "other,external"), ("0_ENABLED", "true")],
        ),
        app("/b", 2, &[("0_GROUP", "internal")]),
        app("/c", 3, &[("0_ENABLED", "false")]),
        udp,
        plain,
        named,
    ];
    let plan = |flags| plan_with(flags, &services, &Owners::new());
    let served = |flags| Vec::from_iter(plan(flags).routes.services).join(" ");
    assert_eq!(served(""), "/a /named");
    assert_eq!(served("--strict_mode"), "/a");
    assert_eq!(served("--group internal"), "/b /named");
    assert_eq!(served("--group *"), "/a /b /named /shop/plain");
    assert_eq!(
        plan("--haproxy_consul consul --domain d").hosts,
        ["a.d a_1", "plain-shop.d shop_plain_5", "www.d named_6"]
    );
}

#[test]
fn the_newer_claim_loses_even_after_the_older_is_upgraded() {
    let version = |version: &str, service| Service {
        version: Some(version.to_owned()),
        ..service
    };
    let old = app("/old", 1, &[("0_VHOST", "a.test")]);
    let new = version("2021", app("/new", 1, &[("0_VHOST", "A.test,b.test")]));
    let first = plan(&[old.clone(), new.clone()]);
    assert_eq!(first.hosts, ["a.test old_1", "b.test new_1"]);
    assert_eq!(first.backends["new_1"].port, None);
    assert_eq!(first.routes.errors.len(), 1);
    assert!(first.routes.errors["/new"][0].starts_with("port 1 is already routed to /old"));
    assert_eq!(
        plan_with("", &[version("2022", old), new.clone()], &first.owners),
        first
    );
    assert!(
        plan_with("", &[new], &first.owners)
            .routes
            .errors
            .is_empty()
    );
}

#[test]
fn only_backend_settings_need_a_reload() {
    let with = |key, value| plan(&[app("/a", 1, &[("0_VHOST", "a.test"), (key, value)])]);
    let loaded = with("0_PATH", "/a");
    assert!(!with("0_VHOST", "b.test").needs_reload(&loaded));
    assert!(with("0_STICKY", "true").needs_reload(&loaded));
    assert!(plan(&[]).needs_reload(&loaded));
}

#[test]
fn weight_and_then_length_order_the_paths() {
    let on_host = |name, port, path, weight| {
        app(
            name,
            port,
            &[
                ("0_VHOST", "h"),
                ("0_PATH", path),
                ("0_BACKEND_WEIGHT", weight),
            ],
        )
    };
    let plan = plan(&[
        on_host("/a", 1, "/x", "3"),
        on_host("/b", 2, "/x/y", "3"),
        on_host("/c", 3, "-i /z", "4"),
        on_host("/d", 4, "", "2"),
        on_host("/e", 5, "/hidden", ""),
    ]);
    assert_eq!(plan.paths, ["^h/[zZ] c_3", "^h/x/y b_2", "^h/x a_1"]);
    assert_eq!(plan.hosts, ["h d_4"]);
}

fn release(servers: &mut Servers) {
    let idle = servers.draining_servers().into_iter().collect();
    servers.release(&InFlight {
        idle,
        ..InFlight::default()
    });
}

#[test]
fn a_draining_task_serves_until_its_replacement_listens() {
    let services = [app("/a", 1, &[])];
    let (mut before, mut servers) = (table(&services), Servers::default());
    // The old task drains before its first probe.
    before.put_task(unchecked(task("/a", "old", 10, Ready)));
    servers.set_plan(&plan(&services), &before);
    servers.settle();

    let mut after = before.clone();
    after.put_task(unchecked(task("/a", "old", 10, Draining)));
    after.put_task(unchecked(task("/a", "new", 11, Ready)));
    assert!(servers.update(&before, &after));
    let commands = servers.settle();
    assert_eq!((commands.first.len(), commands.then.len()), (1, 0));
    release(&mut servers);
    assert!(servers.has_pending());

    let probes = servers.take_probes();
    servers.note_probe(&probes[1].server, true);
    let commands = servers.settle();
    assert_eq!(commands.first, ["enable server a_1/127_0_0_1_11"]);
    assert_eq!(commands.then, ["disable server a_1/127_0_0_1_10"]);
    servers.release(&InFlight::default());
    assert!(servers.has_pending());
    release(&mut servers);
    assert!(!servers.has_pending());
}

#[test]
fn a_task_that_never_listens_delays_drains_only_at_first() {
    let services = [app("/a", 1, &[])];
    let (mut before, mut servers) = (table(&services), Servers::default());
    before.put_task(task("/a", "old", 10, Ready));
    before.put_task(unchecked(task("/a", "deaf", 11, Ready)));
    servers.set_plan(&plan(&services), &before);
    servers.settle();
    let mut after = before.clone();
    after.put_task(task("/a", "old", 10, Draining));
    servers.update(&before, &after);
    for _ in 0..crate::pool::SWEEPS_TO_START {
        assert!(servers.has_pending());
        servers.sweep();
        servers.settle();
        release(&mut servers);
    }
    assert!(!servers.has_pending());
}

#[test]
fn a_deployment_group_replaces_old_tasks_one_for_one() {
    let member = |name, port, started_at| {
        let labels = [
            ("0_PORT", "1"),
            ("DEPLOYMENT_GROUP", "shop"),
            ("DEPLOYMENT_STARTED_AT", started_at),
            ("DEPLOYMENT_TARGET_INSTANCES", "2"),
        ];
        app(name, port, &labels)
    };
    let services = [member("/blue", 2, "2021"), member("/green", 1, "2020")];
    let (mut before, mut servers) = (table(&services), Servers::default());
    before.put_task(task("/green", "g1", 10, Ready));
    before.put_task(task("/green", "g2", 11, Ready));
    servers.set_plan(&plan(&services), &before);
    servers.settle();
    let mut after = before.clone();
    after.put_task(task("/blue", "b1", 12, Ready));
    servers.update(&before, &after);
    let commands = servers.settle();
    assert_eq!(commands.first[1], "enable server shop_1/127_0_0_1_12");
    assert_eq!(commands.then, ["disable server shop_1/127_0_0_1_10"]);
}

#[test]
fn every_port_of_a_deployment_group_has_the_restrictions_of_its_first_app() {
    let group = ("DEPLOYMENT_GROUP", "shop");
    let restricted = ("0_BACKEND_NETWORK_ALLOWED_ACL", "10.9.0.0/16");
    let services = [
        app("/canary", 2, &[group, ("DEPLOYMENT_STARTED_AT", "2021")]),
        app(
            "/web",
            1,
            &[group, ("DEPLOYMENT_STARTED_AT", "2020"), restricted],
        ),
    ];
    let backends = plan(&services).backends;
    assert_eq!(backends.len(), 2);
    for backend in backends.values() {
        assert!(
            backend.sections.backend.contains("10.9.0.0/16"),
            "{backend:?}"
        );
    }
}

#[test]
fn http_health_check_makes_http_the_default_mode() {
    for (protocol, labels, is_http) in [
        ("HTTP", &[][..], true),
        ("HTTP", &[("0_MODE", "tcp")], false),
        ("MESOS_HTTP", &[], false),
    ] {
        let mut service = app("/a", 1, labels);
        service.health_checks = vec![serde_json::json!({ "protocol": protocol, "portIndex": 0 })];
        let request = labels::parse(&service, &options("--work_dir .")).unwrap();
        assert_eq!(request.routes[0].is_http, is_http, "{protocol} {labels:?}");
    }
}

#[test]
fn check_template_waits_until_no_task_has_another_check() {
    let options = options("--work_dir . --allow_templates");
    let template = "  option httpchk GET {healthCheckPath}";
    let mut service = app("/a", 1, &[("0_BACKEND_HTTP_HEALTHCHECK_OPTIONS", template)]);
    let checks = |path| vec![serde_json::json!({ "protocol": "HTTP", "path": path })];
    service.health_checks = checks("/new");
    service.earlier_checks = vec![EarlierChecks {
        until: 1,
        health_checks: checks("/old"),
        ..EarlierChecks::default()
    }];
    let (mut catalog, mut before) = (Catalog::default(), Table::default());
    for (versions, expected) in [
        (&[1][..], None),
        (&[1, 2], None),
        (&[2], Some("GET /new")),
        (&[1, 2], None),
    ] {
        let mut table = table(std::slice::from_ref(&service));
        for version in versions {
            table.put_task(Task {
                version: Some(*version),
                ..task("/a", &version.to_string(), 80, Ready)
            });
        }
        catalog.update(&before, &table, &options);
        let plan = catalog.plan(&options, &Facts::default(), &Owners::new());
        let mut lines = plan.backends["a_1"].sections.backend.lines();
        let check = lines.find_map(|it| it.strip_prefix("  option httpchk "));
        assert_eq!(check, expected, "{versions:?}");
        before = table;
    }
}

#[test]
fn routes_follow_group_labels_and_conflict_with_virtual_hosts() {
    let labelled = |name, labels| Service {
        routes: routed(name, 1, &["c.test"]).routes,
        ..app(name, 3, labels)
    };
    let services = [
        app("/a", 1, &[("0_VHOST", "a.test"), ("0_PATH", "/api")]),
        routed("/b", 2, &["a.test/api/", "b.test/x"]),
        labelled("/c", &[("GROUP", "internal"), ("0_VHOST", "d.test")]),
    ];
    let external = plan(&services);
    assert_eq!(
        external.paths,
        ["^a[.]test/api a_1", "^b[.]test/x(/|$) b_index0"]
    );
    assert_eq!(external.urls["/b"], ["http://b.test/x", "https://b.test/x"]);
    assert!(external.routes.errors["/b"][0].starts_with("a.test/api is already routed to /a"));
    assert!(external.hosts.is_empty());
    let internal = plan_with("--group internal", &services, &Owners::new());
    assert_eq!(internal.hosts, ["c.test c_3", "d.test c_3"]);
    assert!(internal.paths.is_empty());
}

#[test]
fn routes_stay_data_and_a_bad_one_affects_no_other() {
    for text in [
        "\nmode tcp",
        " x",
        ",x",
        ";help",
        "'",
        "\"",
        "\\",
        "${HOME}",
        "|",
    ] {
        for bad in [format!("b.test{text}"), format!("b.test/a{text};")] {
            let plan = plan(&[routed("/a", 1, &["a.test", &bad])]);
            assert_eq!(plan.hosts, ["a.test a_index0"], "{bad:?}");
            assert!(plan.paths.is_empty(), "{bad:?}");
            assert!(plan.routes.errors["/a"][0].starts_with("routes[1]: expected"));
        }
    }
    let mut portless = routed("/a", 1, &["a.test"]);
    portless.routes[0].port_index = None;
    assert!(plan(&[portless]).routes.errors["/a"][0].starts_with("routes[0].port: expected"));
}
