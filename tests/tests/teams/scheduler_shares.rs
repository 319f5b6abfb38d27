//! The schedulers hold teams to their shares, stop the work of a removed team, and name what changes.

use super::{
    APPS, JOBS, app, job,
    site::{Client, Site, expect},
};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::fs;
use tepui_tests::{cluster::wait_for, http::DEFAULT_TIMEOUT};

/// Returns the use and the limit of one pool, for a client that is in one team.
fn share(client: &Client, scheduler: &str, pool: &str) -> Result<[Value; 2]> {
    let report = client.get(&format!("/service/{scheduler}/tepui/v1/shares"))?;
    let report = report.json()?;
    let rows = report["shares"].as_array().context("no shares")?;
    let [row] = Vec::from_iter(rows.iter().filter(|row| row["pool"] == pool))[..] else {
        anyhow::bail!("expected one row of {pool}: {report}");
    };
    Ok([row["used"].clone(), row["limit"].clone()])
}

#[test]
fn stopped_services_leave_ports_and_routes_to_others() -> Result<()> {
    let site = Site::start()?;
    let (shop, lab) = site.enable_teams()?;
    let with_ports = |id: &str, ports: Vec<u32>| {
        let ports = Vec::from_iter(ports.into_iter().map(|port| json!({"port": port})));
        app(id, json!({"instances": 0, "portDefinitions": ports}))
    };
    for index in 0..5 {
        let assigned = with_ports(&format!("/lab/a{index}"), vec![0; 1000]);
        expect(lab.send("POST", APPS, &assigned)?, 201, "")?;
    }
    ensure!(share(&lab, "marathon", "service_ports")?[0] == 5000);
    for ports in [vec![0, 0], vec![19_000, 19_001]] {
        let more = with_ports("/lab/more", ports);
        expect(lab.send("POST", APPS, &more)?, 403, "5002 service ports")?;
    }
    let more = with_ports("/lab/more", vec![0, 0]);
    expect(site.ops.send("POST", APPS, &more)?, 201, "")?;
    // Above its share, a team can still change what it has.
    let path = format!("{APPS}/lab/more?force=true");
    expect(lab.send("PUT", &path, &json!({"cmd": "true"}))?, 200, "")?;

    let with_hosts = |count: u32| {
        let hosts = Vec::from_iter((0..count).map(|index| format!("h{index}.shop.example")));
        let labels = json!({"HAPROXY_0_VHOST": hosts.join(",")});
        app("/shop/web", json!({"instances": 0, "labels": labels}))
    };
    expect(
        shop.send("POST", APPS, &with_hosts(10_001))?,
        403,
        "10001 routes",
    )?;
    expect(shop.send("POST", APPS, &with_hosts(3))?, 201, "")?;
    ensure!(share(&shop, "marathon", "routes")? == [3, 10_000]);
    let metrics = site.ops.get("/service/marathon/metrics/prometheus")?;
    expect(
        metrics,
        200,
        r#"tepui_team_share_used{team="shop",pool="routes"} 3"#,
    )
}

#[test]
fn open_streams_leave_a_scheduler_to_others() -> Result<()> {
    let site = Site::start()?;
    let (shop, lab) = site.enable_teams()?;
    let jobs = format!("{JOBS}/jobs");
    lab.wait_for_status(&jobs, 200)?;
    let direct = lab.at(site.chronos.address);
    let streams = (0..512).map(|_| direct.stream("/tepui/v1/jobs"));
    let streams = streams.collect::<Result<Vec<_>>>()?;
    expect(lab.get(&jobs)?, 429, "team 'lab'")?;
    expect(shop.get(&jobs)?, 200, "")?;
    expect(site.ops.get(&jobs)?, 200, "")?;
    drop(streams);
    lab.wait_for_status(&jobs, 200)
}

#[test]
fn a_removed_teams_definitions_do_not_run() -> Result<()> {
    let site = Site::start()?;
    let (_, lab) = site.enable_teams()?;
    let daily = job(
        "lab.daily",
        json!({"schedule": "R/2099-01-01T00:00:00Z/P1D"}),
    );
    expect(
        lab.send("POST", &format!("{JOBS}/iso8601"), &daily)?,
        204,
        "",
    )?;
    let stopped = app("/lab/web", json!({"instances": 0}));
    expect(lab.send("POST", APPS, &stopped)?, 201, "")?;
    site.ops.run("--yes team remove lab")?;

    wait_for("the disabled job", DEFAULT_TIMEOUT, || {
        let jobs = site.ops.get(&format!("{JOBS}/jobs"))?.json()?;
        Ok((jobs[0]["disabled"] == true).then_some(()))
    })?;
    (site.ops).refused("job run lab.daily", "team 'lab' was removed")?;
    let path = format!("{APPS}/lab/web?force=true");
    expect(
        site.ops.send("PUT", &path, &json!({"instances": 1}))?,
        200,
        "",
    )?;
    wait_for("the blocked service", DEFAULT_TIMEOUT, || {
        let queue = site.ops.get("/service/marathon/tepui/v1/queue/lab/web")?;
        expect(queue, 200, "team 'lab' was removed").map(Some)
    })?;

    site.ops.run("--yes team create lab")?;
    wait_for("the service's task", DEFAULT_TIMEOUT, || {
        let service = site.ops.get(&format!("{APPS}/lab/web"))?.json()?;
        Ok((service["app"]["tasksRunning"] == 1).then_some(()))
    })
}

#[test]
fn denials_and_audit_lines_name_the_objects() -> Result<()> {
    let mut site = Site::start()?;
    let (_, lab) = site.enable_teams()?;
    let (stopped, define) = (json!({"instances": 0}), format!("{JOBS}/iso8601"));
    let plain = app("/web", stopped.clone());
    expect(lab.send("POST", APPS, &plain)?, 403, "start with '/lab/'")?;
    lab.refused("secret set key value", "start with 'lab/'")?;
    let plain = job("nightly", json!({}));
    expect(lab.send("POST", &define, &plain)?, 403, "start with 'lab.'")?;

    let group = json!({"id": "/lab/site", "apps": [app("web", stopped)]});
    expect(
        lab.send("POST", "/service/marathon/v2/groups", &group)?,
        201,
        "",
    )?;
    expect(
        lab.send("POST", &define, &job("lab.nightly", json!({})))?,
        204,
        "",
    )?;
    let dir = site.cluster().dir().to_owned();
    for (scheduler, line) in [
        ("marathon", r#"/v2/apps for /web" outcome="refused""#),
        (
            "marathon",
            r#"for /lab/site, /lab/site/web" outcome="allowed""#,
        ),
        ("chronos", r#"iso8601 for nightly" outcome="refused""#),
        ("chronos", r#"iso8601 for lab.nightly" outcome="allowed""#),
    ] {
        wait_for(line, DEFAULT_TIMEOUT, || {
            let log = fs::read_to_string(dir.join(format!("tepui-{scheduler}.log")))?;
            Ok(log.contains(line).then_some(()))
        })?;
    }
    Ok(())
}
