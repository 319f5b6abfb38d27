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

/// Returns the first column of the table under a heading of the metrics reference.
fn documented_patterns(heading: &str) -> Result<Vec<String>> {
    let page = include_str!("../../docs/reference/metrics.md");
    let (_, section) = page.split_once(heading).context("the heading")?;
    let lines = section.lines().take_while(|it| !it.starts_with('#'));
    let mut patterns = Vec::new();
    for row in lines.filter(|it| it.starts_with("| `")) {
        let (names, reason) = row[1..].split_once('|').context("two columns")?;
        ensure!(reason.contains(char::is_alphabetic), "no reason: {row}");
        patterns.extend(names.split('`').skip(1).step_by(2).map(str::to_owned));
    }
    Ok(patterns)
}

/// Returns whether a documented name covers a metric. A final `*` stands for any text.
fn covers(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => name == pattern,
    }
}

/// Returns whether `name` is an instance of a template in which `<...>` stands for one segment.
fn is_instance(template: &str, name: &str) -> bool {
    let mut pairs = template.split('/').zip(name.split('/'));
    template.matches('/').count() == name.matches('/').count()
        && pairs.all(|(expected, it)| expected.starts_with('<') || expected == it)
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

    let not_served = documented_patterns("### Not served")?;
    let servers = [("master", master), ("agent", cluster.agents[0].address)];
    for (server, address) in servers {
        let actual = metric_names(&http::get(address, "/metrics/snapshot")?)?;
        for name in recorded_metric_names(&format!("3-running-{server}-v0.jsonl"))? {
            let name = name.replace(RECORDED_FRAMEWORK_ID, &scheduler.framework_id);
            ensure!(
                actual.contains(&name) || not_served.iter().any(|it| covers(it, &name)),
                "{server}: {name} is missing"
            );
        }
    }
    Ok(())
}

/// Some metrics exist only for a quota, a principal, an offer filter or a task that has failed.
#[test]
fn every_mesos_metric_is_served_or_documented() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let master = cluster.master.address;
    let cpus = json!({ "cpus": { "value": 4 } });
    let quota = json!({ "role": "web", "guarantees": cpus, "limits": cpus });
    let call = json!({ "type": "UPDATE_QUOTA", "update_quota": { "quota_configs": [quota] } });
    let response = http::post(master, "/api/v1", &[], &call)?;
    ensure!(response.status == 200, "{}", response.text());
    let info = json!({ "user": "root", "name": "all", "role": "web", "principal": "ops" });
    let mut scheduler = TestScheduler::subscribe(master, info)?;
    let offer = scheduler.wait_for_offer(|_| true)?;
    let tasks = [("runs", 0.1), ("invalid", 1e6)]
        .map(|(id, cpus)| scheduler::command_task(id, &offer, cpus, 32.0, "sleep 1000"));
    scheduler.launch(&offer, tasks.to_vec())?;
    scheduler.wait_for_state("runs", "TASK_RUNNING")?;
    let rest = scheduler.wait_for_offer(|_| true)?;
    scheduler.decline(&rest, 1000.0)?;
    let expected = [
        "allocator/mesos/offer_filters/roles/web/active",
        "master/task_error/source_master/reason_task_invalid",
    ];
    wait_for_metrics(master, &expected.map(|it| (it.to_owned(), 1.0)))?;

    let (not_served, zero) = (
        documented_patterns("### Not served")?,
        documented_patterns("### Always zero")?,
    );
    let mut unused: BTreeSet<&String> = not_served.iter().chain(&zero).collect();
    let list = std::fs::read_to_string(golden::golden_dir().join("mesos-metric-names.tsv"))?;
    for (server, address) in [("master", master), ("agent", cluster.agents[0].address)] {
        let snapshot = http::get(address, "/metrics/snapshot")?;
        let served = metric_names(&snapshot)?;
        let templates = list.lines().filter_map(|it| it.strip_prefix(server));
        for template in templates.map(str::trim) {
            let is_served = served.iter().any(|it| is_instance(template, it));
            let is_listed = not_served.iter().any(|it| covers(it, template));
            ensure!(
                is_served != is_listed,
                "{server}: {template}: served {is_served}, listed as not served {is_listed}"
            );
            if zero.iter().any(|it| covers(it, template)) {
                ensure!(
                    snapshot[template] == 0.0,
                    "{server}: {template} is not zero"
                );
            }
            unused.retain(|it| !covers(it, template));
        }
        let text = http::send(address, "GET", "/metrics", &[], b"")?.text();
        ensure!(text.contains("\ntepui_metrics_unnamed 0\n"), "{text}");
    }
    ensure!(unused.is_empty(), "not metrics of Mesos: {unused:?}");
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
