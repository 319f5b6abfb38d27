//! Teams beside the cluster's components, and the limits that keep one team from blocking others.

use super::{
    APPS, JOBS, app, job,
    site::{Site, expect},
    using_secret, wait_for_logs,
};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::{fs, os::unix::fs::MetadataExt as _};
use tepui_tests::{
    cluster::{free_port, prepare_docker, require_program, wait_for},
    discovery::ProcessTree,
    http::{self, DEFAULT_TIMEOUT},
    scheduler::{TestScheduler, command_task},
};

#[test]
fn a_balancer_keeps_routing_with_only_its_own_grant() -> Result<()> {
    require_program("haproxy", "haproxy")?;
    require_program("busybox", "busybox")?;
    let (site, dir, port) = (Site::start()?, tempfile::tempdir()?, free_port()?);
    let lb = site.account("lb");
    let ports = format!(
        "--http_port={port} --stats_port={} --https_port=0 --appid_port=0",
        free_port()?
    );
    let mut command = lb.command(&format!("lb --bind=127.0.0.1 {ports} --work_dir"));
    let _balancer = ProcessTree::spawn(command.arg(dir.path()), dir.path().join("log"))?;
    wait_for("the balancer's proposed grant", DEFAULT_TIMEOUT, || {
        let plan = site.ops.json("auth enable --dry_run")?;
        Ok((plan["grants"]["lb"] == json!({"components": ["balancer"]})).then_some(()))
    })?;
    let (shop, _) = site.enable_teams()?;
    let web = json!({"cmd": "exec busybox httpd -f -p $PORT0 -h /etc", "routes": [{"host": "www.shop.example"}]});
    expect(shop.send("POST", APPS, &app("/shop/web", web))?, 201, "")?;
    wait_for("a routed request", DEFAULT_TIMEOUT, || {
        let request =
            b"GET /passwd HTTP/1.1\r\nHost: www.shop.example\r\nConnection: close\r\n\r\n";
        let response = http::exchange(([127, 0, 0, 1], port).into(), request)?;
        expect(response.context("no response")?, 200, "root").map(Some)
    })?;
    lb.refused("run -- true", "operator of the cluster")?;
    lb.refused("quota set shop --limit cpus=9", "operator of the cluster")?;
    lb.refused("exec /shop/web -- id", "not found")
}

#[test]
fn revoked_agents_and_frameworks_lose_their_hold() -> Result<()> {
    let site = Site::start()?;
    site.enable_teams()?;
    site.ops.run("auth grant bob deployer --team shop")?;
    site.ops.run("auth grant bob deployer --team lab")?;
    let bob = site.account("bob");
    let subscribe = |name: &str| {
        let info = json!({"user": "root", "name": name, "role": "lab"});
        TestScheduler::subscribe_as(bob.address, info, bob.authorization().as_deref())
    };
    // DNS would list its tasks among the services of `shop`.
    ensure!(subscribe("shop.marathon").is_err() && subscribe("shop._Mara thon").is_err());
    let mut framework = subscribe("marathon-fans")?;
    let offer = framework.wait_for_offer(|_| true)?;
    framework.launch(
        &offer,
        vec![command_task("t", &offer, 0.1, 32.0, "sleep 600")],
    )?;
    framework.wait_for_state("t", "TASK_RUNNING")?;
    site.ops.run("auth revoke bob deployer --team lab")?;
    let kill = json!({"type": "KILL", "kill": {"task_id": {"value": "t"}}});
    expect(framework.call(kill)?, 403, "deployer in team 'lab'")?;

    let wait_for_agent = |is_active: bool| {
        wait_for("the agent's state", DEFAULT_TIMEOUT, || {
            Ok(
                (site.ops.get("/slaves")?.json()?["slaves"][0]["active"] == is_active)
                    .then_some(()),
            )
        })
    };
    site.ops.run("auth revoke agent agent")?;
    wait_for_agent(false)?;
    ensure!(site.ops.json("auth enable")?["applied"] == false);
    ensure!(site.ops.json("auth enable --grant agent=agent")?["applied"] == true);
    wait_for_agent(true)
}

#[test]
fn no_team_uses_up_a_schedulers_limits() -> Result<()> {
    let site = Site::start_with("process", &["--state_quota=2MB"])?;
    let (shop, lab) = site.enable_teams()?;
    for greedy in [
        json!({"instances": 50_001}),
        json!({"autoscale": {"min": 1, "max": 50_001, "cpuPercent": 50}}),
    ] {
        expect(
            lab.send("POST", APPS, &app("/lab/a", greedy))?,
            403,
            "its share is 50000",
        )?;
    }
    let small = app("/lab/small", json!({"cpus": 5}));
    expect(lab.send("POST", APPS, &small)?, 201, "")?;
    let (padding, define) = ("x".repeat(50_000), format!("{JOBS}/iso8601"));
    let large_app = |team, index| {
        app(
            &format!("/{team}/a{index}"),
            json!({"instances": 0, "env": {"A": padding}}),
        )
    };
    let large_job = |team, index| job(&format!("{team}.a{index}"), json!({"description": padding}));
    let definitions: [(&str, &dyn Fn(&'static str, u32) -> _); 2] =
        [(APPS, &large_app), (&define, &large_job)];
    for (path, definition) in definitions {
        let mut responses = (0..40).map(|it| lab.send("POST", path, &definition("lab", it)));
        let refusal = responses.find(|it| !it.as_ref().is_ok_and(|it| it.status < 300));
        expect(refusal.context("no limit")??, 507, "tepui team show lab")?;
        ensure!(shop.send("POST", path, &definition("shop", 0))?.status < 300);
    }
    lab.run("--yes service delete /lab/a0")?;
    // Scaling down is no excuse for a larger definition.
    let larger = json!({"instances": 0, "env": {"A": padding.repeat(2), "B": padding.repeat(2)}});
    let path = format!("{APPS}/lab/small?force=true");
    expect(lab.send("PUT", &path, &larger)?, 507, "its share is")?;

    // Deleting a job would change its children in another team.
    site.ops.run("auth grant bob deployer --cluster")?;
    let child = json!({"name": "shop.child", "command": "true", "parents": ["lab.a0"]});
    let response = site
        .account("bob")
        .send("POST", &format!("{JOBS}/dependency"), &child)?;
    expect(response, 403, "expected jobs of team 'shop'")
}

#[test]
fn a_teams_volumes_and_events_are_closed_to_others() -> Result<()> {
    let site = Site::start()?;
    let (shop, lab) = site.enable_teams()?;
    let mut events = lab.stream("/service/marathon/v2/events")?;
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
    let db = json!({"cmd": "echo 1 >data/f && echo written; sleep 600", "container": {"type": "MESOS", "volumes": [volume]}});
    expect(shop.send("POST", APPS, &app("/shop/zebra", db))?, 201, "")?;
    wait_for_logs(&shop, "/shop/zebra", "written")?;
    let volumes = fs::read_dir(site.agent_dir().join("volumes/roles/shop"))?.next();
    let volume = volumes.context("no volume")??.path();
    ensure!(fs::metadata(&volume)?.mode() & 0o007 == 0);
    lab.refused(
        &format!("run -- cat {}/f", volume.display()),
        "Permission denied",
    )?;

    let named = json!({"labels": {"overrideTaskName": "zebra"}});
    expect(
        lab.send("POST", APPS, &app("/lab/last", named))?,
        403,
        "overrideTaskName",
    )?;
    expect(
        lab.send("POST", APPS, &app("/lab/last", json!({})))?,
        201,
        "",
    )?;
    let mut seen = String::new();
    while !seen.contains("/lab/last") {
        seen += &String::from_utf8_lossy(&events.next_chunk()?.context("the stream ended")?);
    }
    ensure!(!seen.contains("zebra"), "{seen}");
    Ok(())
}

#[test]
fn a_teams_container_has_its_secret_and_volume_to_itself() -> Result<()> {
    prepare_docker()?;
    let site = Site::start_with("docker,process", &[])?;
    let (shop, lab) = site.enable_teams()?;
    shop.run("secret set shop/key shop-secret")?;
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
    let mut db = app("/shop/db", using_secret("shop/key"));
    db["cmd"] =
        json!("cd $MESOS_SANDBOX; echo $KEY >data/f && cp data/f f && cat f; exec sleep 600");
    db["container"] =
        json!({"type": "DOCKER", "docker": {"image": "tepui-test:1"}, "volumes": [volume]});
    expect(shop.send("POST", APPS, &db)?, 201, "")?;
    wait_for_logs(&shop, "/shop/db", "shop-secret")?;
    ensure!(shop.run("exec /shop/db -- env")?.contains("shop-secret"));
    lab.refused("exec /shop/db -- env", "")?;
    lab.refused("logs /shop/db", "")?;

    let volumes = fs::read_dir(site.agent_dir().join("volumes/roles/shop"))?.next();
    let volume = volumes.context("no volume")??.path();
    let state = site.token("ops/agents")?.at(site.agent());
    state.wait_for_status("/state", 200)?;
    let state = state.get("/state")?.json()?;
    let sandbox = state["frameworks"][0]["executors"][0]["directory"].as_str();
    for dir in [volume, sandbox.context("no sandbox")?.into()] {
        ensure!(dir.join("f").exists(), "{}", dir.display());
        let read = format!("run -- cat {}/f", dir.display());
        lab.refused(&read, "Permission denied")?;
    }
    // The engine would keep the container.
    shop.run("--yes service delete /shop/db --wait")?;
    Ok(())
}

#[test]
fn only_an_operator_restores_a_service_that_is_older_than_its_team() -> Result<()> {
    let site = Site::start()?;
    let older = app("/shop/old", json!({"instances": 0}));
    expect(site.ops.send("POST", APPS, &older)?, 201, "")?;
    let (shop, _) = site.enable_teams()?;
    // It exceeds the quota, so its deployment waits.
    let moved = json!({"role": "shop", "instances": 1, "cpus": 2});
    let moved = shop.send("PUT", &format!("{APPS}/shop/old?force=true"), &moved)?;
    let moved = moved.json()?;
    let id = moved["deploymentId"].as_str();
    let id = id.with_context(|| moved.to_string())?;
    let cancel = format!("/service/marathon/v2/deployments/{id}");
    let nothing = serde_json::Value::Null;
    expect(
        shop.send("DELETE", &cancel, &nothing)?,
        403,
        "before its team",
    )?;
    expect(site.ops.send("DELETE", &cancel, &nothing)?, 200, "")
}

#[test]
fn a_pods_executor_counts_against_the_quota_in_every_list() -> Result<()> {
    let site = Site::start()?;
    let (shop, _) = site.enable_teams()?;
    let container = json!({"name": "a", "resources": {"cpus": 0.4, "mem": 32}, "exec": {"command": {"shell": "sleep 600"}}});
    let pod = json!({"id": "/shop/pod", "containers": [container]});
    let created = shop.send("POST", "/service/marathon/v2/pods", &pod)?;
    expect(created, 201, "")?;
    wait_for("the consumed quota", DEFAULT_TIMEOUT, || {
        let roles = shop.get("/tepui/v1/list/roles")?.json()?;
        ensure!(roles["rows"][0]["cpus_consumed"] == 0.5, "{roles}");
        Ok((shop.json("team show shop")?["used"]["cpus"] == 0.5).then_some(()))
    })
}
