//! `--private_status`: only viewers of the cluster learn the services' names from a balancer or from
//! DNS, and only its host's operator reloads HAProxy.

use crate::teams::site::{Client, Site, expect};
use anyhow::{Result, ensure};
use serde_json::json;
use std::process::Command;
use tepui_tests::{
    cluster::{free_address, free_port, require_program, wait_for},
    discovery::ProcessTree,
    http::DEFAULT_TIMEOUT,
};

#[test]
fn the_status_ports_name_services_only_to_viewers_of_the_cluster() -> Result<()> {
    require_program("haproxy", "haproxy")?;
    require_program("busybox", "busybox")?;
    require_program("curl", "curl")?;
    let (mut site, dir) = (Site::start()?, tempfile::tempdir()?);
    let (shop, lab) = site.enable_teams()?;
    site.ops.run("auth grant lb balancer")?;
    site.ops.run("auth grant dns dns")?;
    site.ops.run("auth grant bob viewer --cluster")?;
    let (bob, scraper) = (
        site.account("bob"),
        site.token("bob/scrape --level viewer")?,
    );
    let (web, lb, dns) = (free_address()?, free_address()?, free_address()?);
    let start = |name: &str, flags: String| {
        let line = format!("{name} {flags} --private_status=true --work_dir");
        let mut command = site.account(name).command(&line);
        let work_dir = dir.path().join(name);
        ProcessTree::spawn(command.arg(&work_dir), work_dir.with_extension("log"))
    };
    let (ip, http_port, stats_port) = (lb.ip(), web.port(), lb.port());
    let ports = format!("--http_port={http_port} --stats_port={stats_port} --https_port=0");
    let _balancer = start("lb", format!("--bind={ip} {ports} --appid_port=0"))?;
    let ports = format!("--port={} --http_port={}", free_port()?, dns.port());
    let _dns = start("dns", format!("--listen={ip} {ports} --resolvers=none"))?;
    let zebra = json!({
        "id": "/shop/zebra",
        "cmd": "exec busybox httpd -f -p $PORT0 -h /etc",
        "cpus": 0.1,
        "mem": 32,
        "routes": [{"host": "zebra.shop.example"}],
    });
    let created = shop.send("POST", "/service/marathon/v2/apps", &zebra)?;
    expect(created, 201, "")?;
    let curl = |arguments: &[&str]| {
        let mut command = Command::new("curl");
        command.args(["-q", "--silent", "--fail", "--noproxy", "*"]);
        let output = command.args(arguments).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(Some(()))
    };
    let page = format!("http://{ip}:{http_port}/passwd");
    wait_for("a routed request", DEFAULT_TIMEOUT, || {
        curl(&["-H", "Host: zebra.shop.example", &page])
    })?;

    let wait_for_name = |client: Client, path: &str| {
        wait_for(path, DEFAULT_TIMEOUT, || {
            expect(client.get(path)?, 200, "zebra").map(Some)
        })
    };
    let (nobody, guesser) = (site.anonymous(), Client::new(lb, "bob", "guess"));
    for (port, path) in [
        (lb, "/haproxy?stats"),
        (lb, "/haproxy?stats;csv"),
        (lb, "/metrics"),
        (lb, "/_haproxy_getconfig"),
        (lb, "/_haproxy_getvhostmap"),
        (dns, "/v1/enumerate"),
        (dns, "/v1/axfr"),
    ] {
        wait_for_name(bob.at(port), path)?;
        wait_for_name(scraper.at(port), path)?;
        for (client, status) in [(&nobody, 401), (&guesser, 401), (&lab, 403)] {
            expect(client.at(port).get(path)?, status, "viewer of the cluster")?;
        }
    }
    wait_for_name(scraper.at(lb), "/tepui/metrics")?;
    wait_for_name(nobody.at(dns), "/v1/hosts/zebra.shop.marathon.mesos")?;
    for (port, path) in [
        (lb, "/_haproxy_health_check"),
        (lb, "/tepui/priority"),
        (lb, "/tepui/status"),
        (lb, "/tepui/metrics"),
        (dns, "/health"),
        (dns, "/v1/config"),
        (dns, "/tepui/metrics"),
    ] {
        for client in [&nobody, &lab] {
            let response = client.at(port).get(path)?;
            let (status, text) = (response.status, response.text());
            ensure!(status == 200 && !text.contains("zebra"), "{path}: {text}");
        }
    }

    for client in [&nobody, &bob] {
        expect(client.at(lb).get("/_mlb_signal/hup")?, 403, "status.sock")?;
    }
    let workers = || anyhow::Ok(bob.at(lb).get("/_haproxy_getpids")?.text());
    let (before, socket) = (workers()?, dir.path().join("lb/status.sock"));
    let socket = socket.to_string_lossy();
    curl(&["--unix-socket", &socket, "http://lb/_mlb_signal/hup"])?;
    wait_for("a new worker", DEFAULT_TIMEOUT, || {
        let now = workers()?;
        Ok((now != before && now.starts_with(char::is_numeric)).then_some(()))
    })?;
    wait_for_name(scraper.at(lb), "/metrics")?;

    // The alerts on a stale table need these metrics most while the masters are down.
    site.cluster().master.kill()?;
    expect(scraper.at(lb).get("/tepui/metrics")?, 200, "table_stale")?;
    expect(scraper.at(lb).get("/metrics")?, 503, "no master")
}
