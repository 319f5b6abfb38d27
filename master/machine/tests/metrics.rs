//! Tests that task and framework metrics are correct in whatever order agents send status updates.

use std::sync::Arc;

use crate::support::MasterHarness;
use tepui_master_machine::counters::Counter;
use tepui_master_machine::frameworks::framework_metrics::{FrameworkMetrics, OfferOutcome};
use tepui_master_machine::output::ViewChange;
use tepui_model::wire::{TaskState, offer::operation, scheduler::call, scheduler::event};

/// Subscribes a framework and returns its metrics.
fn subscribe(harness: &mut MasterHarness, line: &str) -> Arc<FrameworkMetrics> {
    let output = harness.run(line);
    let mut all_metrics = output.view_changes.iter().filter_map(|it| match it {
        ViewChange::Framework { metrics, .. } => metrics.clone(),
        _ => None,
    });
    all_metrics
        .next_back()
        .expect("the view change has the framework's metrics")
}

/// Subscribes a framework and launches one task per name.
fn launch_tasks(tasks: &[&str]) -> (MasterHarness, Arc<FrameworkMetrics>) {
    let mut harness = MasterHarness::new();
    let _ = harness.start_term();
    let _ = harness.run("agent a1");
    let metrics = subscribe(
        &mut harness,
        "subscribe c1 failover=60 caps=PARTITION_AWARE",
    );
    harness.advance(std::time::Duration::from_millis(2));
    let launches = tasks
        .iter()
        .map(|it| format!(" | launch {it} cpus:0.1;mem:32 agent=m1-S0"));
    let accept = format!("accept c1 @m1-S0{}", launches.collect::<String>());
    let _ = harness.run(&accept);
    (harness, metrics)
}

#[test]
fn terminal_task_is_counted_once_by_state() {
    let (mut harness, metrics) = launch_tasks(&["t1", "t2", "t3", "t4"]);
    let mut check = |commands: &[&str], expected: [u64; 3]| {
        for line in commands {
            let _ = harness.run(line);
            let counters = harness.machine().counters();
            let counted = [
                Counter::TasksFinished,
                Counter::TasksFailed,
                Counter::TasksKilled,
            ]
            .map(|it| counters.get(it));
            assert_eq!(counted, expected, "{line}");
            let states = [
                TaskState::TaskFinished,
                TaskState::TaskFailed,
                TaskState::TaskKilled,
            ];
            assert_eq!(
                states.map(|it| metrics.terminal_tasks.get(it)),
                expected,
                "{line}"
            );
        }
    };
    // The task finished before its agent reported TASK_RUNNING.
    check(
        &[
            "update a1 m1-0000/t1 TASK_RUNNING latest=TASK_FINISHED uuid=1",
            "acknowledge c1 t1 agent=m1-S0 uuid=1",
            "update a1 m1-0000/t1 TASK_FINISHED uuid=2",
            "update a1 m1-0000/t1 TASK_FINISHED uuid=2",
        ],
        [1, 0, 0],
    );
    check(
        &[
            "update a1 m1-0000/t2 TASK_STARTING latest=TASK_FAILED uuid=3",
            "acknowledge c1 t2 agent=m1-S0 uuid=3",
            "update a1 m1-0000/t2 TASK_RUNNING latest=TASK_FAILED uuid=4",
            "acknowledge c1 t2 agent=m1-S0 uuid=4",
            "update a1 m1-0000/t2 TASK_FAILED uuid=5",
        ],
        [1, 1, 0],
    );
    check(&["update a1 m1-0000/t3 TASK_KILLED uuid=6"], [1, 1, 1]);
    check(&["update a1 m1-0000/t4 TASK_RUNNING uuid=7"], [1, 1, 1]);
    // Each terminal update is counted once by state and source, although none has a reason.
    let terminal_count: u64 = harness
        .machine()
        .counters()
        .terminal_tasks()
        .map(|it| it.3)
        .sum();
    assert_eq!(terminal_count, 3);
}

#[test]
fn framework_metrics_survive_resubscription() {
    let (mut harness, first) = launch_tasks(&["t1", "t2"]);
    assert_eq!(first.calls.get(call::Type::Accept), 1);
    assert_eq!(first.calls.get(call::Type::Subscribe), 1);
    assert_eq!(first.operations.get(operation::Type::Launch), 2);
    assert_eq!(first.offers.get(OfferOutcome::Accepted), 1);
    assert_eq!(first.offers.get(OfferOutcome::Sent), 1);
    assert_eq!(first.events.get(event::Type::Offers), 1);
    let _ = harness.run("disconnect c1");
    let after_resubscribe = subscribe(
        &mut harness,
        "subscribe c2 failover=60 id=m1-0000 caps=PARTITION_AWARE",
    );
    assert!(Arc::ptr_eq(&first, &after_resubscribe));
    assert_eq!(after_resubscribe.calls.get(call::Type::Subscribe), 2);
    // A call on the old stream is rejected.
    let _ = harness.run("kill c1 t1");
    assert_eq!(after_resubscribe.calls.get(call::Type::Kill), 0);
}

#[test]
fn buffered_updates_are_counted_when_forwarded() {
    let (mut harness, _) = launch_tasks(&["t1"]);
    for (line, expected) in [
        ("update a1 m1-0000/t1 TASK_STARTING uuid=1", 1),
        ("update a1 m1-0000/t1 TASK_RUNNING uuid=2 after=1", 1),
        ("acknowledge c1 t1 agent=m1-S0 uuid=1", 2),
    ] {
        let _ = harness.run(line);
        let counters = harness.machine().counters();
        for counter in [Counter::MessagesStatusUpdate, Counter::ValidStatusUpdates] {
            assert_eq!(counters.get(counter), expected, "{line}");
        }
    }
}

/// Without the limit, the task's record would grow with every state change.
#[test]
fn state_changes_are_limited_but_terminal_update_is_logged() {
    let (mut harness, _) = launch_tasks(&["t1"]);
    let mut uuid = 0;
    let mut is_logged = |state: &str| {
        uuid += 1;
        let output = harness.run(&format!("update a1 m1-0000/t1 {state} uuid={uuid}"));
        // Either forwarded to the framework, or acknowledged to the agent, which would otherwise
        // retry.
        assert_eq!(output.messages.len(), 1, "{state}, {uuid}");
        !output.operations.is_empty()
    };
    let states = ["TASK_STARTING", "TASK_RUNNING"].into_iter().cycle();
    for (number, state) in states.take(100).enumerate() {
        // A repeated state replaces the last status, so it is still logged.
        assert_eq!(is_logged(state), number < 32 || state == "TASK_RUNNING");
    }
    assert!(is_logged("TASK_FINISHED"));
    assert!(!is_logged("TASK_FAILED") && !is_logged("TASK_RUNNING"));
    let record = harness.machine().state().task_by_str("m1-0000", "t1");
    assert_eq!(record.map(|it| it.statuses().count()), Some(33));
}
