//! Tests that metric names and values match Mesos, so that existing dashboards keep working.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{collections::BTreeSet, net::SocketAddr};
use tepui_tests::{
    cluster::{Cluster, wait_for},
    golden, http,
    scheduler::{self, TestScheduler},
};

const AGENT: &[&str] = &[
    "--containerizers=process",
    "--resources=cpus:4;mem:2048;disk:4096;ports:[31000-31099]",
];

/// Framework ID in the recording.
const RECORDED_FRAMEWORK_ID: &str = "2ac423c5-14ad-4a7f-ac56-8fdfb83fb39a-0000";

/// Returns the metric names in a recording of Mesos.
fn recorded_metric_names(file: &str) -> Result<BTreeSet<String>> {
    let text = std::fs::read_to_string(golden::golden_dir().join(file))?;
    let all: Vec<Value> = text
        .lines()
        .map(serde_json::from_str)
        .collect::<Result<_, _>>()?;
    let snapshot = all.iter().find(|it| it["name"] == "GET /metrics/snapshot");
    metric_names(&snapshot.context("the recorded snapshot")?["response"]["json"])
}

fn metric_names(snapshot: &Value) -> Result<BTreeSet<String>> {
    let metrics = snapshot.as_object().context("an object of metrics")?;
    Ok(metrics.keys().cloned().collect())
}

/// Waits until the metrics have the expected values.
fn wait_for_metrics(address: SocketAddr, expected: &[(String, f64)]) -> Result<()> {
    let mut last = Vec::new();
    let result = wait_for("the metrics", http::DEFAULT_TIMEOUT, || {
        let metrics = http::get(address, "/metrics/snapshot")?;
        let mismatched = expected.iter().filter(|(name, it)| metrics[name] != *it);
        last = mismatched
            .map(|(name, it)| format!("{name}: {} instead of {it}", metrics[name]))
            .collect();
        Ok(last.is_empty().then_some(()))
    });
    result.with_context(|| last.join(", "))
}

/// Reproduces the recorded state: one task running, one finished, one failed, and one offer
/// declined.
#[test]
fn metric_names_match_mesos() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let master = cluster.master.address;
    let mut scheduler = TestScheduler::subscribe_default(master, "golden-fw")?;
    let offer = scheduler.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 1.0)?;
    let tasks = [("runs", "sleep 1000"), ("ends", "true"), ("fails", "false")]
        .map(|(id, command)| scheduler::command_task(id, &offer, 0.1, 32.0, command));
    scheduler.launch(&offer, tasks.to_vec())?;
    scheduler.wait_for_state("ends", "TASK_FINISHED")?;
    scheduler.wait_for_state("fails", "TASK_FAILED")?;
    scheduler.wait_for_state("runs", "TASK_RUNNING")?;
    let rest = scheduler.wait_for_offer(|_| true)?;
    scheduler.decline(&rest, 1000.0)?;
    let filters = "allocator/mesos/offer_filters/roles/*/active".to_owned();
    wait_for_metrics(master, &[(filters, 1.0)])?;

    let known_missing = std::fs::read_to_string(golden::golden_dir().join("metrics-missing.tsv"))?;
    let servers = [("master", master), ("agent", cluster.agents[0].address)];
    for (server, address) in servers {
        let rows = known_missing.lines().filter_map(|line| {
            let mut columns = line.split('\t');
            (columns.next() == Some(server)).then(|| columns.next())?
        });
        let mut rows: BTreeSet<&str> = rows.collect();
        let recorded: BTreeSet<String> =
            recorded_metric_names(&format!("3-running-{server}-v0.jsonl"))?
                .iter()
                .map(|name| name.replace(RECORDED_FRAMEWORK_ID, &scheduler.framework_id))
                .collect();
        let actual = metric_names(&http::get(address, "/metrics/snapshot")?)?;
        let missing: Vec<_> = recorded.difference(&actual).collect();
        let covers = |row: &str, name: &str| match row.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == row,
        };
        for name in &missing {
            ensure!(
                rows.iter().any(|row| covers(row, name)),
                "{server}: {name} is missing"
            );
        }
        // Rows of `metrics-missing.tsv` that match no missing metric must be deleted.
        rows.retain(|row| !missing.iter().any(|name| covers(row, name)));
        ensure!(
            rows.is_empty(),
            "{server}: obsolete rows in metrics-missing.tsv: {rows:?}"
        );
    }
    Ok(())
}

/// Checks a framework's task, call, event and offer counters, including tasks that terminate before
/// the agent reports them as running.
#[test]
fn framework_activity_is_counted() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let master = cluster.master.address;
    let mut scheduler = TestScheduler::subscribe_default(master, "short tasks/1")?;
    let offer = scheduler.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 3.0)?;
    let make_tasks = |command: &str, count: u32| -> Vec<Value> {
        let id = |n| format!("{}-{n}", command.replace(' ', "-"));
        (0..count)
            .map(|n| scheduler::command_task(&id(n), &offer, 0.1, 32.0, command))
            .collect()
    };
    let tasks = [
        make_tasks("true", 8),
        make_tasks("exit 3", 4),
        make_tasks("sleep 1000", 2),
    ]
    .concat();
    let ids: Vec<String> = tasks
        .iter()
        .filter_map(|it| it["name"].as_str().map(str::to_owned))
        .collect();
    scheduler.launch(&offer, tasks)?;
    for id in &ids {
        let terminates = !id.starts_with("sleep");
        let state = match (terminates, id.starts_with("true")) {
            (false, _) => "TASK_RUNNING",
            (_, true) => "TASK_FINISHED",
            (_, false) => "TASK_FAILED",
        };
        scheduler.wait_for_state(id, state)?;
        if !terminates {
            scheduler.call_expecting_accepted(
                json!({ "type": "KILL", "kill": { "task_id": { "value": id } } }),
            )?;
            scheduler.wait_for_state(id, "TASK_KILLED")?;
        }
    }
    // A task that the master rejects does not count toward the framework's terminal tasks.
    let offer = scheduler.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 3.0)?;
    scheduler.launch(
        &offer,
        vec![scheduler::command_task("dear", &offer, 1e6, 32.0, "true")],
    )?;
    scheduler.wait_for_state("dear", "TASK_ERROR")?;
    let rest = scheduler.wait_for_offer(|_| true)?;
    scheduler.decline(&rest, 1000.0)?;

    let framework_metric = |name: &str| {
        let id = &scheduler.framework_id;
        format!("master/frameworks/short%20tasks%2F1/{id}/{name}")
    };
    let mut expected: Vec<(String, f64)> = Vec::new();
    for (state, count) in [("finished", 8.0), ("failed", 4.0), ("killed", 2.0)] {
        expected.push((format!("master/tasks_{state}"), count));
        expected.push((
            framework_metric(&format!("tasks/terminal/task_{state}")),
            count,
        ));
    }
    let invalid_task_metric = "master/task_error/source_master/reason_task_invalid";
    expected.extend([
        ("master/tasks_error".to_owned(), 1.0),
        (invalid_task_metric.to_owned(), 1.0),
        (framework_metric("tasks/terminal/task_error"), 0.0),
        (framework_metric("calls/subscribe"), 1.0),
        (framework_metric("calls/accept"), 2.0),
        (framework_metric("calls/kill"), 2.0),
        (framework_metric("events/subscribed"), 1.0),
        (framework_metric("offers/accepted"), 2.0),
        (framework_metric("operations"), 14.0),
        (framework_metric("operations/launch"), 14.0),
    ]);
    wait_for_metrics(master, &expected)?;
    let metrics = http::get(master, "/metrics/snapshot")?;
    let sum = |kind: &str| -> Option<f64> {
        let all = metrics.as_object()?.iter();
        let parts =
            all.filter(|(name, _)| name.starts_with(&framework_metric(&format!("{kind}/"))));
        Some(parts.filter_map(|(_, it)| it.as_f64()).sum())
    };
    let declined = &metrics[framework_metric("calls/decline")];
    ensure!(
        *declined != 0.0 && metrics[framework_metric("offers/declined")] == *declined,
        "expected one declined offer per DECLINE call: {declined}"
    );
    for kind in ["calls", "events"] {
        ensure!(
            metrics[framework_metric(kind)].as_f64() == sum(kind),
            "{kind} do not add up"
        );
    }
    wait_for_metrics(
        cluster.agents[0].address,
        &[("finished", 8.0), ("failed", 4.0), ("killed", 2.0)]
            .map(|(state, count)| (format!("slave/tasks_{state}"), count)),
    )
}

#[test]
fn per_framework_metrics_can_be_disabled() -> Result<()> {
    let cluster = Cluster::start(&["--publish_per_framework_metrics=false"])?;
    let master = cluster.master.address;
    let _scheduler = TestScheduler::subscribe_default(master, "hidden")?;
    wait_for_metrics(master, &[("master/frameworks_connected".to_owned(), 1.0)])?;
    let actual = metric_names(&http::get(master, "/metrics/snapshot")?)?;
    ensure!(
        !actual.iter().any(|it| it.starts_with("master/frameworks/")),
        "{actual:?}"
    );
    Ok(())
}
