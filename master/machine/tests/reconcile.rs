//! Tests reconciliation of more tasks than fit in one batch: every task gets a reply, and no batch
//! is sent before the client has read the previous one.

use crate::support::{MasterHarness, command};
use std::collections::{BTreeMap, BTreeSet};
use tepui_master_machine::output::{Destination, MasterOutput, MessageBody};
use tepui_model::event::Event;

/// Maximum number of replies per step.
const BATCH_SIZE: usize = 512;

/// Returns a cluster with one agent and a framework that is subscribed as `c1` and runs `tasks`
/// tasks.
fn cluster_with_tasks(tasks: usize) -> MasterHarness {
    let mut harness = MasterHarness::new();
    drop(harness.start_term());
    step_ignoring_output(&mut harness, "agent a1 res=cpus:10000;mem:100000");
    step_ignoring_output(&mut harness, "subscribe c1 failover=60");
    step_ignoring_output(&mut harness, "pongs a1");
    let deadline = harness.machine().next_deadline().unwrap();
    harness.now = harness.now.max(deadline);
    let output = harness.step(tepui_master_machine::input::MasterInput::Tick);
    for offer in added_offers(&output) {
        harness.offers.insert(offer.id.clone(), offer);
    }
    let launches: String = (0..tasks)
        .map(|it| format!(" | launch t{it:05} cpus:1;mem:1"))
        .collect();
    step_ignoring_output(&mut harness, &format!("accept c1 @m1-S0{launches}"));
    harness
}

fn added_offers(output: &MasterOutput) -> Vec<std::sync::Arc<tepui_model::offer::Offer>> {
    use tepui_master_machine::output::ViewChange;
    let added = output.view_changes.iter().filter_map(|it| match it {
        ViewChange::OfferAdded(offer) => Some(offer.clone()),
        _ => None,
    });
    added.collect()
}

fn step(harness: &mut MasterHarness, line: &str) -> MasterOutput {
    let input = command::parse_input(harness, line);
    match input {
        Some(input) => harness.step(input),
        None => MasterOutput::default(),
    }
}

fn step_ignoring_output(harness: &mut MasterHarness, line: &str) {
    drop(step(harness, line));
}

/// Returns the IDs of the reported tasks, and whether the master now waits for the client to read
/// them.
fn replies(output: &MasterOutput) -> (Vec<String>, bool) {
    let mut task_ids = Vec::new();
    let mut awaits_reader = false;
    for it in &output.messages {
        if !matches!(it.to, Destination::Scheduler(_)) {
            continue;
        }
        assert!(
            !awaits_reader,
            "a message was sent after the end-of-batch marker"
        );
        match &it.message {
            MessageBody::CatchUpMarker => awaits_reader = true,
            MessageBody::Event { event, .. } => {
                if let Event::Update(status) = &**event {
                    task_ids.push(status.task_id.value.clone());
                }
            }
            _ => {}
        }
    }
    assert!(
        task_ids.len() <= BATCH_SIZE,
        "{} replies in one step",
        task_ids.len()
    );
    (task_ids, awaits_reader)
}

/// Reads all batches and returns the number of replies per task.
fn read_all(harness: &mut MasterHarness, first: &MasterOutput) -> BTreeMap<String, usize> {
    let mut count = BTreeMap::new();
    let (mut task_ids, mut awaits_reader) = replies(first);
    loop {
        for id in task_ids.drain(..) {
            *count.entry(id).or_default() += 1;
        }
        if !awaits_reader {
            return count;
        }
        (task_ids, awaits_reader) = replies(&step(harness, "turn c1"));
    }
}

#[test]
fn implicit_reconciliation_applies_backpressure() {
    let mut harness = cluster_with_tasks(2000);
    let first = step(&mut harness, "reconcile c1");
    assert_eq!(replies(&first).0.len(), BATCH_SIZE);
    // The client has not read the first batch, so a new request sends nothing.
    let (more, awaits_reader) = replies(&step(&mut harness, "reconcile c1 t00001 t00002"));
    assert!(more.is_empty() && !awaits_reader);
    let count = read_all(&mut harness, &first);
    let expected: BTreeSet<String> = (0..2000).map(|it| format!("t{it:05}")).collect();
    assert_eq!(count.keys().cloned().collect::<BTreeSet<_>>(), expected);
    assert_eq!((count["t00000"], count["t00001"]), (1, 2));
    assert_eq!(count["t01999"], 1);
}

#[test]
fn repeated_implicit_reconciliation_triggers_one_more_scan() {
    let mut harness = cluster_with_tasks(1500);
    let first = step(&mut harness, "reconcile c1");
    step_ignoring_output(&mut harness, "reconcile c1");
    step_ignoring_output(&mut harness, "reconcile c1");
    let count = read_all(&mut harness, &first);
    assert_eq!(count.len(), 1500);
    assert!(count.values().all(|it| *it == 2), "{count:?}");
}

#[test]
fn explicit_reconciliation_is_batched() {
    let mut harness = cluster_with_tasks(1);
    let names: String = (0..1300).map(|it| format!(" gone{it}")).collect();
    let first = step(&mut harness, &format!("reconcile c1{names}"));
    assert_eq!(read_all(&mut harness, &first).len(), 1300);
}

#[test]
fn resubscription_drops_pending_reconciliation() {
    let mut harness = cluster_with_tasks(1500);
    step_ignoring_output(&mut harness, "reconcile c1");
    step_ignoring_output(&mut harness, "disconnect c1");
    step_ignoring_output(&mut harness, "subscribe c2 id=m1-0000 failover=60");
    // The old stream reports late that it has read its batch.
    let (task_ids, awaits_reader) = replies(&step(&mut harness, "turn c1"));
    assert!(task_ids.is_empty() && !awaits_reader);
    let (task_ids, awaits_reader) = replies(&step(&mut harness, "turn c2"));
    assert!(task_ids.is_empty() && !awaits_reader);
    let (task_ids, _) = replies(&step(&mut harness, "reconcile c2"));
    assert_eq!(task_ids.len(), BATCH_SIZE);
}
