//! What a master shows of its agents, and of the past: sandboxes and output through the agents' own links, what
//! was measured, and what happened.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::time::Duration;
use tepui_tests::{
    cluster::{Cluster, wait_for},
    http::{self, Stream},
    scheduler::{self, Scheduler},
};

const PATIENCE: Duration = Duration::from_secs(60);
/// More than connections and their buffers hold on the way.
const LARGE: u64 = 300 << 20;

fn cluster() -> Result<(Cluster, String)> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&[
        "--containerizers=process",
        "--resources=cpus:4;mem:1024;disk:64",
        "--usage_interval=200ms",
    ])?;
    let agents = http::get(cluster.master.address, "/tepui/v1/list/agents")?;
    let id = agents["rows"][0]["id"].as_str().context("an agent")?;
    let id = id.to_owned();
    Ok((cluster, id))
}

fn run(framework: &mut Scheduler, id: &str, command: &str) -> Result<()> {
    let offer = framework.offer(|it| scheduler::amount(it, "cpus") >= 0.1)?;
    let task = scheduler::task(id, &offer, 0.1, 32.0, command);
    framework.launch(&offer, vec![task])
}

#[test]
fn agents_are_read_through_their_master_and_slow_readers_delay_nobody() -> Result<()> {
    let (cluster, agent) = cluster()?;
    let master = cluster.master.address;
    let mut framework = Scheduler::plain(master, "shop")?;
    let text = format!(
        "truncate -s {LARGE} large; seq 1 100000; echo An Error came; echo well >&2; sleep 1000"
    );
    run(&mut framework, "web", &text)?;
    framework.wait_for_state("web", "TASK_RUNNING")?;
    let far = format!("/tepui/v1/agents/{agent}");
    let of = format!("framework={}&executor=web", framework.framework_id);

    let found = format!("{far}/tepui/v1/output/search?{of}&text=error");
    let found = wait_for("the last line", PATIENCE, || {
        let found = http::get(master, &found)?;
        Ok(found["lines"][0].is_object().then_some(found))
    })?;
    ensure!(found["lines"][0]["text"] == "An Error came", "{found}");
    ensure!(found["more"] == false, "{found}");
    // `seq` wrote that much before it.
    let numbers = 588_895;
    ensure!(found["lines"][0]["offset"] == numbers, "{found}");
    let output = format!("{far}/tepui/v1/output?{of}&offset={numbers}");
    let output = http::send(master, "GET", &output, &[], &[])?;
    ensure!(output.text() == "An Error came\n", "{output:?}");
    ensure!(
        output.header("tepui-offset") == Some("588895"),
        "{output:?}"
    );
    let at = http::get(master, &format!("{far}/tepui/v1/output/at?{of}&time=1"))?;
    ensure!(at["offset"] == 0, "{at}");
    let at = format!("{far}/tepui/v1/output/at?{of}&time=99999999999");
    let at = http::get(master, &at)?;
    ensure!(at["offset"] == numbers + 14, "{at}");
    let runs = http::get(master, &format!("{far}/tepui/v1/runs?{of}"))?;
    ensure!(runs["runs"][0]["stderr"] == 5, "{runs}");

    // So many that none of their answers is taken: the agent is to obey all the same.
    let sandbox = format!(
        "/frameworks/{}/executors/web/runs/latest",
        framework.framework_id
    );
    let download = format!("{far}/files/download?path={sandbox}/large");
    let request = http::request_bytes("GET", &download, &[], &[]);
    let slow: Vec<Stream> = (0..8)
        .map(|_| Stream::open(master, &request))
        .collect::<Result<_>>()?;
    for stream in &slow {
        ensure!(stream.status == 200, "{stream:?}");
        let length = stream.header("content-length");
        ensure!(length == Some(LARGE.to_string().as_str()), "{stream:?}");
    }
    run(&mut framework, "next", "sleep 1000")?;
    framework.wait_for_state("next", "TASK_RUNNING")?;
    let kill = json!({ "framework_id": framework.framework_id, "task_id": "next" });
    let killed = http::post(master, "/tepui/v1/kill", &[], &kill)?;
    ensure!(killed.status == 202, "{killed:?}");
    framework.wait_for_state("next", "TASK_KILLED")?;
    let browse = http::get(master, &format!("{far}/files/browse?path={sandbox}"))?;
    ensure!(
        browse.as_array().is_some_and(|it| it.len() >= 3),
        "{browse}"
    );
    drop(slow);

    // What is not there, or not meant for readers.
    for (path, status) in [
        (format!("{far}/api/v1"), 404),
        ("/tepui/v1/agents/nobody/state".to_owned(), 404),
        (format!("{far}/tepui/v1/output?framework=x&executor=y"), 404),
        (format!("{far}/tepui/v1/output/search?{of}"), 400),
    ] {
        let answer = http::send(master, "GET", &path, &[], &[])?;
        ensure!(answer.status == status, "{path}: {answer:?}");
    }
    Ok(())
}

#[test]
fn what_was_measured_and_what_happened_is_told() -> Result<()> {
    let (mut cluster, agent) = cluster()?;
    let master = cluster.master.address;
    let mut framework = Scheduler::plain(master, "shop")?;
    run(&mut framework, "busy", "while :; do :; done")?;
    framework.wait_for_state("busy", "TASK_RUNNING")?;
    wait_for("what the task uses", PATIENCE, || {
        let rows = http::get(
            master,
            "/tepui/v1/list/tasks?where=cpus_measured%3E0.05+mem_measured%3E=0",
        )?;
        Ok((rows["matched"] == 1).then_some(()))
    })?;
    let usage = http::get(master, &format!("/tepui/v1/usage?agent={agent}"))?;
    let is_some = |it: &Value| it.as_f64().is_some_and(|it| it > 0.0);
    ensure!(is_some(&usage["cpus"]) && is_some(&usage["mem"]), "{usage}");
    ensure!(usage["tasks"][0]["id"] == "busy", "{usage}");
    let overview = http::get(master, "/tepui/v1/overview")?;
    ensure!(
        is_some(&overview["resources"]["mem"]["measured"]),
        "{overview}"
    );
    let series = wait_for("a first minute", PATIENCE, || {
        let series = http::get(master, "/tepui/v1/series?columns=cpus_total,agents")?;
        let first = &series["series"]["cpus_total"][0];
        Ok(first.is_number().then_some(series))
    })?;
    ensure!(
        series["step"] == 60 && series["series"]["agents"].is_array(),
        "{series}"
    );

    run(&mut framework, "bad", "exit 3")?;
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
    wait_for("the events", PATIENCE, || {
        // Who is a member is said by another part of the log, at its own time.
        let events = events(master, "event!=master_added")?;
        Ok((events == expected).then_some(()))
    })?;
    ensure!(events(master, "task=bad+level=error")? == ["task_failed"]);

    // They are there after a restart, and those of before are told once.
    cluster.master.kill()?;
    cluster.restart_master()?;
    let all = wait_for("the new leader", PATIENCE, || {
        let events = events(cluster.master.address, "event!=master_added")?;
        let is_back = events.iter().filter(|it| *it == "leader_changed").count() == 2;
        Ok(is_back.then_some(events))
    })?;
    ensure!(all[..expected.len()] == expected, "{all:?}");
    Ok(())
}
