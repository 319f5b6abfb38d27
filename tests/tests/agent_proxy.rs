//! Tests the master's agent proxy (sandboxes and task output, read over the agent link), usage
//! measurements and event history.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::Duration;
use tepui_tests::{
    cluster::{Cluster, wait_for},
    http::{self, StreamingResponse},
    scheduler::{self, TestScheduler},
};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Larger than all socket and proxy buffers combined.
const LARGE_FILE_BYTES: u64 = 300 << 20;

fn start_cluster() -> Result<(Cluster, String)> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&[
        "--containerizers=process",
        "--resources=cpus:4;mem:1024;disk:64",
        "--usage_interval=200ms",
    ])?;
    let agents = http::get(cluster.master.address, "/tepui/v1/list/agents")?;
    let id = agents["rows"][0]["id"]
        .as_str()
        .context("no agent is registered")?;
    let id = id.to_owned();
    Ok((cluster, id))
}

fn launch_task(framework: &mut TestScheduler, id: &str, command: &str) -> Result<()> {
    let offer = framework.wait_for_offer(|it| scheduler::scalar_amount(it, "cpus") >= 0.1)?;
    let task = scheduler::command_task(id, &offer, 0.1, 32.0, command);
    framework.launch(&offer, vec![task])
}

#[test]
fn master_proxies_agent_reads_and_slow_readers_do_not_block_the_link() -> Result<()> {
    let (cluster, agent) = start_cluster()?;
    let master = cluster.master.address;
    let mut framework = TestScheduler::subscribe_default(master, "shop")?;
    let command = format!(
        "truncate -s {LARGE_FILE_BYTES} large; seq 1 100000; echo An Error came; echo well >&2; sleep 1000"
    );
    launch_task(&mut framework, "web", &command)?;
    framework.wait_for_state("web", "TASK_RUNNING")?;
    let proxy_prefix = format!("/tepui/v1/agents/{agent}");
    let executor_query = format!("framework={}&executor=web", framework.framework_id);

    let search = format!("{proxy_prefix}/tepui/v1/output/search?{executor_query}&text=error");
    let search = wait_for("the last line", WAIT_TIMEOUT, || {
        let search = http::get(master, &search)?;
        Ok(search["lines"][0].is_object().then_some(search))
    })?;
    ensure!(search["lines"][0]["text"] == "An Error came", "{search}");
    ensure!(search["more"] == false, "{search}");
    // Bytes that `seq` wrote before the matching line.
    let seq_bytes = 588_895;
    ensure!(search["lines"][0]["offset"] == seq_bytes, "{search}");
    let output = format!("{proxy_prefix}/tepui/v1/output?{executor_query}&offset={seq_bytes}");
    let output = http::send(master, "GET", &output, &[], &[])?;
    ensure!(output.text() == "An Error came\n", "{output:?}");
    ensure!(
        output.header("tepui-offset") == Some("588895"),
        "{output:?}"
    );
    let at = http::get(
        master,
        &format!("{proxy_prefix}/tepui/v1/output/at?{executor_query}&time=1"),
    )?;
    ensure!(at["offset"] == 0, "{at}");
    let at = format!("{proxy_prefix}/tepui/v1/output/at?{executor_query}&time=99999999999");
    let at = http::get(master, &at)?;
    ensure!(at["offset"] == seq_bytes + 14, "{at}");
    let runs = http::get(
        master,
        &format!("{proxy_prefix}/tepui/v1/runs?{executor_query}"),
    )?;
    ensure!(runs["runs"][0]["stderr"] == 5, "{runs}");

    // Opens several downloads and never reads them. The agent must still handle launches and kills.
    let sandbox = format!(
        "/frameworks/{}/executors/web/runs/latest",
        framework.framework_id
    );
    let download = format!("{proxy_prefix}/files/download?path={sandbox}/large");
    let request = http::request_bytes("GET", &download, &[], &[]);
    let slow_readers: Vec<StreamingResponse> = (0..8)
        .map(|_| StreamingResponse::open(master, &request))
        .collect::<Result<_>>()?;
    for stream in &slow_readers {
        ensure!(stream.status == 200, "{stream:?}");
        let length = stream.header("content-length");
        ensure!(
            length == Some(LARGE_FILE_BYTES.to_string().as_str()),
            "{stream:?}"
        );
    }
    launch_task(&mut framework, "next", "sleep 1000")?;
    framework.wait_for_state("next", "TASK_RUNNING")?;
    let kill = json!({ "framework_id": framework.framework_id, "task_id": "next" });
    let killed = http::post(master, "/tepui/v1/kill", &[], &kill)?;
    ensure!(killed.status == 202, "{killed:?}");
    framework.wait_for_state("next", "TASK_KILLED")?;
    let browse = http::get(
        master,
        &format!("{proxy_prefix}/files/browse?path={sandbox}"),
    )?;
    ensure!(
        browse.as_array().is_some_and(|it| it.len() >= 3),
        "{browse}"
    );
    drop(slow_readers);

    // Missing resources, paths that are not proxied, and an incomplete query.
    for (path, status) in [
        (format!("{proxy_prefix}/api/v1"), 404),
        ("/tepui/v1/agents/nobody/state".to_owned(), 404),
        (
            format!("{proxy_prefix}/tepui/v1/output?framework=x&executor=y"),
            404,
        ),
        (
            format!("{proxy_prefix}/tepui/v1/output/search?{executor_query}"),
            400,
        ),
    ] {
        let response = http::send(master, "GET", &path, &[], &[])?;
        ensure!(response.status == status, "{path}: {response:?}");
    }
    Ok(())
}

#[test]
fn master_reports_usage_series_and_event_history() -> Result<()> {
    let (mut cluster, agent) = start_cluster()?;
    let master = cluster.master.address;
    let mut framework = TestScheduler::subscribe_default(master, "shop")?;
    launch_task(&mut framework, "busy", "while :; do :; done")?;
    framework.wait_for_state("busy", "TASK_RUNNING")?;
    wait_for("the task's measured usage", WAIT_TIMEOUT, || {
        let rows = http::get(
            master,
            "/tepui/v1/list/tasks?where=cpus_measured%3E0.05+mem_measured%3E=0",
        )?;
        Ok((rows["matched"] == 1).then_some(()))
    })?;
    let usage = http::get(master, &format!("/tepui/v1/usage?agent={agent}"))?;
    let is_positive = |it: &Value| it.as_f64().is_some_and(|it| it > 0.0);
    ensure!(
        is_positive(&usage["cpus"]) && is_positive(&usage["mem"]),
        "{usage}"
    );
    ensure!(usage["tasks"][0]["id"] == "busy", "{usage}");
    let overview = http::get(master, "/tepui/v1/overview")?;
    ensure!(
        is_positive(&overview["resources"]["mem"]["measured"]),
        "{overview}"
    );
    let series = wait_for("the first time series sample", WAIT_TIMEOUT, || {
        let series = http::get(master, "/tepui/v1/series?columns=cpus_total,agents")?;
        let first = &series["series"]["cpus_total"][0];
        Ok(first.is_number().then_some(series))
    })?;
    ensure!(
        series["step"] == 60 && series["series"]["agents"].is_array(),
        "{series}"
    );

    ensure!(
        is_positive(&overview["resources"]["cpus"]["actual"]),
        "{overview}"
    );
    let path = format!(
        "/tepui/v1/usage/series?framework={}&task=",
        framework.framework_id
    );
    wait_for("the task's usage series", WAIT_TIMEOUT, || {
        let series = &http::get(master, &format!("{path}busy"))?["series"];
        let mut cpus = series["cpus_used"].as_array().into_iter().flatten();
        Ok((cpus.any(is_positive) && series["mem_allocated"][0] == 32.0).then_some(()))
    })?;
    for (path, status) in [
        (format!("{path}unknown"), 404),
        (format!("{path}busy&from=yesterday"), 400),
        (path, 400),
        ("/tepui/v1/usage/series?service=/unknown".to_owned(), 200),
        ("/tepui/v1/routes".to_owned(), 200),
        ("/tepui/v1/routes?limit=1001".to_owned(), 400),
        ("/tepui/v1/traffic?service=/unknown".to_owned(), 200),
        ("/tepui/v1/traffic?service=/a&since=x".to_owned(), 400),
        ("/tepui/v1/traffic".to_owned(), 400),
    ] {
        let response = http::send(master, "GET", &path, &[], &[])?;
        ensure!(response.status == status, "{path}: {response:?}");
    }

    let instance = "shop_web.instance-7b1c0e52-1111-4222-8333-444455556666._app.1";
    let offer = framework.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 0.1)?;
    let mut task = scheduler::command_task(instance, &offer, 0.1, 32.0, "sleep 1000");
    let version = json!({"name": "MARATHON_APP_VERSION", "value": "1"});
    task["command"]["environment"] = json!({"variables": [version]});
    framework.launch(&offer, vec![task])?;
    framework.wait_for_state(instance, "TASK_RUNNING")?;
    wait_for("the service's usage series", WAIT_TIMEOUT, || {
        let series = http::get(master, "/tepui/v1/usage/series?service=/shop/web")?;
        Ok((series["series"]["mem_allocated"][0] == 32.0).then_some(()))
    })?;

    launch_task(&mut framework, "bad", "exit 3")?;
    framework.wait_for_state("bad", "TASK_FAILED")?;
    let kill = json!({ "framework_id": framework.framework_id, "task_id": "busy" });
    http::post(master, "/tepui/v1/kill", &[], &kill)?;
    framework.wait_for_state("busy", "TASK_KILLED")?;
    let events = |address, filter: &str| -> Result<Vec<String>> {
        let path = format!("/tepui/v1/history?where={filter}&limit=1000");
        let events = http::get(address, &path)?;
        let rows = events["rows"].as_array().context("rows")?;
        let names = rows.iter().rev().filter_map(|it| it["event"].as_str());
        Ok(names.map(str::to_owned).collect())
    };
    let expected = [
        "cluster_formed",
        "version_raised",
        "leader_changed",
        "agent_registered",
        "framework_subscribed",
        "task_failed",
        "task_killed",
    ];
    wait_for("the events", WAIT_TIMEOUT, || {
        // Membership events come from a different part of the log, so their order is not fixed.
        let events = events(master, "event!=master_added")?;
        Ok((events == expected).then_some(()))
    })?;
    ensure!(events(master, "task=bad+level=error")? == ["task_failed"]);

    // Events survive a restart and are not duplicated.
    cluster.master.kill()?;
    cluster.restart_master()?;
    let all_events = wait_for("the new leader", WAIT_TIMEOUT, || {
        let events = events(cluster.master.address, "event!=master_added")?;
        let is_reelected = events.iter().filter(|it| *it == "leader_changed").count() == 2;
        Ok(is_reelected.then_some(events))
    })?;
    ensure!(all_events[..expected.len()] == expected, "{all_events:?}");
    Ok(())
}
