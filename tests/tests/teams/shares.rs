//! One team exhausts a pool of the masters or the agents, and the other goes on working.

use super::{
    APPS, app,
    site::{Client, Site, expect},
    wait_for_logs,
};
use crate::dependency_rules::{collect_sources, workspace_root};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{fs, io::Write as _, net::TcpStream};
use tepui_auth::shares::Pool;
use tepui_tests::{
    cluster::wait_for,
    http::{self, DEFAULT_TIMEOUT},
    scheduler::{TestScheduler, command_task},
};

/// The servers' files with a limit of concurrency that is not divided among teams, and why.
const UNDIVIDED: &[(&str, &str)] = &[
    (
        "frameworks/marathon/src/api/mod.rs",
        "Marathon's optional --http_max_concurrent_requests",
    ),
    ("lib/server/src/http/body.rs", "requests wait in turn"),
    (
        "lib/server/src/http/common_endpoints.rs",
        "requests wait in turn",
    ),
    (
        "lib/server/src/http/connection_limits.rs",
        "it precedes authentication",
    ),
    (
        "lib/server/src/security/accounts.rs",
        "it precedes authentication",
    ),
    (
        "lib/server/src/web_ui/cookies.rs",
        "it precedes authentication",
    ),
    ("master/src/api/agent_frames.rs", "only for agents"),
    ("master/src/api/agent_links.rs", "only for agents"),
    ("master/src/api/agent_monitor.rs", "only for agents"),
    ("master/src/api/exec/socket.rs", "one for each session"),
    (
        "master/src/api/gateway/tunnels.rs",
        "the schedulers divide their requests",
    ),
    ("master/src/api/sso/mod.rs", "it precedes authentication"),
    ("master/src/api/state_service.rs", "closed to teams"),
    ("master/src/api/state_snapshot.rs", "closed to teams"),
    (
        "master/src/flow_control/framework_rate_limit.rs",
        "one for each principal",
    ),
    (
        "master/src/flow_control/input_queue.rs",
        "one for each connection",
    ),
    ("master/src/shell/peers/service.rs", "only for masters"),
];

/// Returns what a team uses of a pool, and its share.
fn share(client: &Client, team: &str, pool: Pool) -> Result<(u64, u64)> {
    let shown = client.json(&format!("team show {team}"))?;
    let mut rows = shown["shares"].as_array().into_iter().flatten();
    let row = rows.find(|row| row["pool"] == pool.name());
    let row = row.with_context(|| format!("no server reports a share of {}", pool.name()))?;
    let figures = row["used"].as_u64().zip(row["limit"].as_u64());
    figures.with_context(|| row.to_string())
}

fn wait_for_share(client: &Client, pool: Pool, expected: (u64, u64)) -> Result<()> {
    wait_for(pool.name(), DEFAULT_TIMEOUT, || {
        let actual = share(client, "lab", pool)?;
        ensure!(actual == expected, "{actual:?}");
        Ok(Some(()))
    })
}

fn running_task(client: &Client) -> Result<Value> {
    wait_for("a running task", DEFAULT_TIMEOUT, || {
        let list = client.get("/tepui/v1/list/tasks?where=state=running")?;
        Ok(list.json()?["rows"].get(0).cloned())
    })
}

#[test]
fn a_new_pool_of_slots_is_divided_among_teams() -> Result<()> {
    let (root, mut sources) = (workspace_root(), Vec::new());
    for dir in ["agent/src", "frameworks", "lib/server/src", "master/src"] {
        collect_sources(&root.join(dir), &mut sources);
    }
    for file in sources {
        let source = fs::read_to_string(&file)?;
        let name = file.strip_prefix(&root)?.to_string_lossy();
        let has_pool = source.contains("Semaphore::new") || source.contains("Semaphore::const_new");
        ensure!(
            !has_pool || name.contains("test") || UNDIVIDED.iter().any(|(known, _)| *known == name),
            "{name} has a semaphore: use shares::Slots, or say in UNDIVIDED why no team can fill it"
        );
    }
    Ok(())
}

#[test]
fn every_pool_has_a_share_in_team_show_the_metrics_and_the_manual() -> Result<()> {
    let site = Site::start_with("process", &[])?;
    let (shop, _) = site.enable_teams()?;
    let manual = fs::read_to_string(workspace_root().join("docs/operate/shares.md"))?;
    wait_for("the schedulers' shares", DEFAULT_TIMEOUT, || {
        let shown = shop.run("team show shop")?;
        let mut metrics = site.ops.get("/metrics")?.text();
        for scheduler in ["marathon", "chronos"] {
            let path = format!("/service/{scheduler}/metrics/prometheus");
            metrics += &site.ops.get(&path)?.text();
        }
        for name in Pool::ALL.iter().map(|pool| pool.name()) {
            ensure!(
                shown.contains(&format!(" {name} ")),
                "no share of {name}: {shown}"
            );
            ensure!(
                metrics.contains(&format!("pool=\"{name}\"")),
                "no metric of {name}"
            );
            ensure!(
                manual.contains(&format!("| `{name}` |")),
                "{name} is not in the manual"
            );
        }
        Ok(Some(()))
    })?;
    ensure!(!shop.get("/tepui/v1/shares")?.text().contains("\"lab\""));
    Ok(())
}

#[test]
fn a_team_leaves_ports_and_disk_of_each_agent_to_the_others() -> Result<()> {
    let site = Site::start()?;
    let (shop, lab) = site.enable_teams()?;
    // The agent has 25 ports.
    let many =
        json!({"cpus": 0.01, "instances": 7, "portDefinitions": vec![json!({"port": 0}); 4]});
    expect(lab.send("POST", APPS, &app("/lab/many", many))?, 201, "")?;
    wait_for_share(&lab, Pool::HostPorts, (12, 13))?;
    let explanation = lab.run("service explain /lab/many")?;
    let reason = "16 ports of one agent, but its share is 13";
    ensure!(explanation.contains(reason), "{explanation}");

    let info = json!({"user": "", "name": "own", "role": "lab"});
    let authorization = lab.authorization();
    let mut framework = TestScheduler::subscribe_as(lab.address, info, authorization.as_deref())?;
    let offer = framework.wait_for_offer(|_| true)?;
    let mut task = command_task("large", &offer, 0.1, 32.0, "true");
    let disk = json!({"name": "disk", "type": "SCALAR", "scalar": {"value": 900}});
    let resources = task["resources"].as_array_mut();
    resources.context("resources")?.push(disk);
    framework.launch(&offer, vec![task])?;
    let status = framework.wait_for_state("large", "TASK_ERROR")?.to_string();
    let reason = "900 MB of one agent's disk, but its share is 500";
    ensure!(status.contains(reason), "{status}");
    drop(framework);

    let web = json!({"cmd": "echo started; sleep 600", "disk": 400});
    expect(shop.send("POST", APPS, &app("/shop/web", web))?, 201, "")?;
    wait_for_logs(&shop, "/shop/web", "started")?;
    ensure!(share(&lab, "lab", Pool::HostPorts)?.0 == 12);
    Ok(())
}

#[test]
fn an_upgraded_cluster_starts_a_task_that_needs_most_of_an_agents_ports() -> Result<()> {
    let site = Site::start_upgraded()?;
    let (_, lab) = site.enable_teams()?;
    // The agent has 25 ports.
    let relay = json!({"portDefinitions": vec![json!({"port": 0}); 20]});
    expect(lab.send("POST", APPS, &app("/lab/relay", relay))?, 201, "")?;
    wait_for_share(&lab, Pool::HostPorts, (20, 13))
}

#[test]
fn a_task_gets_no_more_memory_than_its_team_and_its_processes_count() -> Result<()> {
    let site =
        Site::start_with_agent(&["--containerizers=process", "--usage_interval=200ms"], &[])?;
    let (_, lab) = site.enable_teams()?;
    site.ops.run("team update lab --mem 128")?;
    let unlimited = json!({"resourceLimits": {"mem": "unlimited"}});
    expect(
        lab.send("POST", APPS, &app("/lab/large", unlimited))?,
        201,
        "",
    )?;
    running_task(&lab)?;
    wait_for_share(&lab, Pool::MemoryLimits, (128, 128))?;
    let operator = site.token("ops/agents --level operator")?.at(site.agent());
    wait_for("the task's limits", DEFAULT_TIMEOUT, || {
        let containers = operator.get("/containers")?.json()?;
        let limit = &containers[0]["statistics"]["mem_limit_bytes"];
        ensure!(*limit == 128 << 20, "{containers}");
        let (used, limit) = share(&lab, "lab", Pool::Processes)?;
        Ok((used > 0 && limit > used).then_some(()))
    })
}

#[test]
fn a_teams_waiting_readers_leave_room_for_the_others() -> Result<()> {
    let site = Site::start()?;
    let (shop, lab) = site.enable_teams()?;
    let output_of = |client: &Client, id: &str, command: &str| {
        expect(
            client.send("POST", APPS, &app(id, json!({ "cmd": command })))?,
            201,
            "",
        )?;
        let task = running_task(client)?;
        let [agent, framework, id] =
            ["agent", "framework", "id"].map(|key| task[key].as_str().unwrap_or_default());
        anyhow::Ok(format!(
            "/tepui/v1/agents/{agent}/tepui/v1/output?framework={framework}&executor={id}&stream=stdout&offset=0"
        ))
    };
    let silent = output_of(&lab, "/lab/silent", "sleep 600")?;
    let other = output_of(&shop, "/shop/web", "echo started; sleep 600")?;
    wait_for_logs(&shop, "/shop/web", "started")?;
    let authorization = lab.authorization().context("a token")?;
    let path = format!("{silent}&wait=25");
    let request = http::request_bytes("GET", &path, &[("Authorization", &authorization)], b"");
    let mut readers = Vec::new();
    wait_for("the refusal", DEFAULT_TIMEOUT, || {
        // The probe holds a slot for a moment, and a reader that is refused meanwhile does not
        // return. So every attempt adds readers, until they have the whole share.
        for _ in 0..16 {
            let mut reader = TcpStream::connect(lab.address)?;
            reader.write_all(&request)?;
            readers.push(reader);
        }
        let reason = "65 open reads of logs and files, but its share is 64";
        expect(lab.get(&silent)?, 429, reason).map(Some)
    })?;
    expect(shop.get(&other)?, 200, "started")?;
    expect(site.ops.get(&other)?, 200, "started")
}
