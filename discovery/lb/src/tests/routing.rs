//! Which route gets a request, with a real HAProxy.

use super::{
    app,
    rig::{Rig, Server, free_port, get, has},
    routed, task,
};
use tepui_endpoints::EndpointState::Ready;

const CATCH_ALL: &str = "  use_backend {backend} if {{ req.hdr(host),field(1,:) -i -m end .test }}";

#[tokio::test]
async fn exact_hosts_win_over_wildcards_and_these_over_raw_rules() {
    let mut rig = Rig::start("--allow_templates").await;
    let raw = |rule| {
        [
            ("0_HTTP_FRONTEND_ACL", rule),
            ("0_HTTPS_FRONTEND_ACL", rule),
        ]
        .to_vec()
    };
    let own = "  use_backend {backend} if {{ req.hdr(host) -i {hostname} }} {{ path_beg /own }}";
    let acme = "  use_backend {backend} if {{ path_beg /acme }}";
    let weight = |it| vec![("0_BACKEND_WEIGHT", it)];
    let mut servers = Vec::new();
    for (name, host, labels) in [
        ("all", "test", raw(CATCH_ALL)),
        (
            "last",
            "",
            [raw("  use_backend {backend}"), weight("-1")].concat(),
        ),
        ("acme", "", [raw(acme), weight("1")].concat()),
        (
            "own",
            "pay.shop.test",
            [raw(own), vec![("0_PATH", "/own")]].concat(),
        ),
        ("exact", "pay.shop.test", vec![]),
        ("docs", "www.shop.test", vec![("0_PATH", "/docs")]),
        (
            "shop",
            "*.Shop.test:80",
            vec![("0_HTTP_BACKEND_REDIR", "/home")],
        ),
        (
            "api",
            "*.shop.test",
            vec![
                ("0_PATH", "/api"),
                ("0_HTTP_BACKEND_PROXYPASS_PATH", "/api"),
                ("0_HTTP_BACKEND_REVPROXY_PATH", "/api"),
            ],
        ),
        ("eu", "*.eu.shop.test", vec![]),
    ] {
        let server = Server::start(name, free_port()).await;
        let labels = [vec![("0_VHOST", host), ("0_MODE", "http")], labels].concat();
        rig.add(&format!("/{name}"), &server, &labels);
        servers.push(server);
    }
    rig.send().await;
    assert_eq!(rig.report.borrow().routes.errors, Default::default());
    for (host, path, expected) in [
        ("pay.shop.test", "/api", "exact"),
        ("PAY.shop.test:8080", "/x", "exact"),
        ("pay.shop.test", "/own", "own"),
        ("pay.shop.test", "/acme", "acme"),
        ("www.shop.test", "/docs", "docs"),
        ("www.shop.test", "/x", "shop"),
        ("A.b.SHOP.test:8080", "/x", "shop"),
        ("a.shop.test", "/api/x", "api"),
        ("a.eu.shop.test", "/api", "eu"),
        ("shop.test", "/x", "all"),
        ("myshop.test", "/x", "all"),
        ("a.shop.test.example", "/x", "last"),
    ] {
        let expected = format!("from={expected} ");
        has(&rig.http(host, path).await, &expected);
        has(&rig.https(host, path, "--http1.1").await, &expected);
    }
    has(&rig.http("a.shop.test", "/").await, "location: /home");
    let response = rig.http("a.shop.test", "/api/x").await;
    for part in [
        "uri=/x ",
        r#""host": "a.shop.test""#,
        "location: /api/landed",
    ] {
        has(&response, part);
    }

    // A wildcard changes without a reload.
    let worker = rig.worker().await;
    let port = rig.table.services["/eu"].ports[0].service_port.unwrap();
    rig.table
        .put_service(app("/eu", port, &[("0_VHOST", "*.us.shop.test")]));
    rig.send().await;
    has(&rig.http("a.us.shop.test", "/x").await, "from=eu ");
    has(&rig.http("a.eu.shop.test", "/x").await, "from=shop ");
    assert_eq!(rig.worker().await, worker);
    rig.stop().await;
}

#[tokio::test]
async fn a_canary_takes_nothing_from_its_group() {
    let mut rig = Rig::start("").await;
    let web = Server::start("web", free_port()).await;
    let canary = Server::start("canary", free_port()).await;
    let group = ("DEPLOYMENT_GROUP", "c");
    let labels = [
        group,
        ("0_VHOST", "c.test,www.test"),
        ("0_USE_HSTS", "true"),
    ];
    let web_port = rig.add("/web", &web, &labels);
    rig.send().await;
    let canary_port = free_port();
    rig.table
        .put_service(app("/canary", canary_port, &[group, ("0_VHOST", "c.test")]));
    rig.table
        .put_task(task("/canary", "canary", canary.port, Ready));
    rig.send().await;
    assert_eq!(rig.report.borrow().routes.errors, Default::default());
    let http = rig.options.http_port;
    for (port, host) in [
        (web_port, "any"),
        (canary_port, "any"),
        (http, "c.test"),
        (http, "www.test"),
    ] {
        let host = format!("Host: {host}");
        let responses = get(port, "/", &host).await + &get(port, "/", &host).await;
        has(&responses, "from=web");
        has(&responses, "from=canary");
    }
    has(&rig.http("c.test", "/").await, "strict-transport-security");
    rig.stop().await;
}

#[tokio::test]
async fn routes_need_no_label_and_match_whole_segments() {
    let mut rig = Rig::start("").await;
    let (mut servers, service_port) = (Vec::new(), free_port());
    for (name, routes) in [
        ("web", &["shop.test/", "*.shop.test"][..]),
        ("api", &["shop.test/api", "other.test/v1.0/"]),
        ("admin", &["shop.test/api/admin", "*.shop.test/admin"]),
    ] {
        let (server, id) = (Server::start(name, free_port()).await, format!("/{name}"));
        rig.table.put_service(routed(&id, service_port, routes));
        rig.table.put_task(task(&id, name, server.port, Ready));
        servers.push(server);
    }
    let old = Server::start("old", free_port()).await;
    rig.add(
        "/old",
        &old,
        &[("0_VHOST", "shop.test"), ("0_PATH", "/old")],
    );
    rig.send().await;
    assert_eq!(rig.report.borrow().routes.errors, Default::default());
    for (host, path, expected) in [
        ("shop.test", "/", "from=web "),
        ("shop.test", "/api", "from=api "),
        ("shop.test", "/api?x=1", "from=api "),
        ("shop.test", "/api/x", "from=api "),
        ("shop.test", "/apix", "from=web "),
        ("shop.test", "/api/admin/x", "from=admin "),
        ("shop.test", "/v1.0", "from=web "),
        ("shop.test", "/older", "from=old "),
        ("other.test", "/v1.0", "from=api "),
        ("other.test", "/v1x0", " 503 "),
        ("other.test", "/api", " 503 "),
        ("a.shop.test", "/admin", "from=admin "),
        ("a.shop.test", "/admins", "from=web "),
    ] {
        has(&rig.http(host, path).await, expected);
        has(&rig.https(host, path, "--http1.1").await, expected);
    }
    assert_eq!(get(service_port, "/", "Host: shop.test").await, "refused");
    let by_id = get(
        rig.options.appid_port,
        "/",
        "Host: a\r\nX-Marathon-App-Id: /api",
    );
    has(&by_id.await, " 503 ");

    // Routes change without a reload.
    let worker = rig.worker().await;
    rig.table
        .put_service(routed("/api", service_port, &["shop.test/v2"]));
    rig.send().await;
    has(&rig.http("shop.test", "/v2/x").await, "from=api ");
    has(&rig.http("shop.test", "/v2x").await, "from=web ");
    assert_eq!(rig.worker().await, worker);
    rig.stop().await;
}
