//! What is counted of tasks and frameworks, whatever order agents tell it in.

mod support;

use std::sync::Arc;

use support::{World, command};
use tepui_master_machine::counters::Counter;
use tepui_master_machine::output::{Output, ViewChange};
use tepui_master_machine::framework_metrics::{OfferFate, Tally};
use tepui_model::wire::{TaskState, offer::operation, scheduler::call, scheduler::event};

fn step(world: &mut World, text: &str) -> Output {
    let input = command::input(world, text).expect("a command");
    world.step(input)
}

/// Steps through a subscription: the framework's counts.
fn subscribe(world: &mut World, text: &str) -> Arc<Tally> {
    let output = step(world, text);
    let mut tallies = output.view.iter().filter_map(|it| match it {
        ViewChange::Framework { tally, .. } => tally.clone(),
        _ => None,
    });
    tallies.next_back().expect("the framework's counts")
}

/// A framework with one task for each name.
fn launched(tasks: &[&str]) -> (World, Arc<Tally>) {
    let mut world = World::new();
    let _ = world.birth();
    let _ = step(&mut world, "agent a1");
    let tally = subscribe(&mut world, "subscribe c1 failover=60 caps=PARTITION_AWARE");
    world.advance(std::time::Duration::from_millis(2));
    let launches = tasks
        .iter()
        .map(|it| format!(" | launch {it} cpus:0.1;mem:32 agent=m1-S0"));
    let accept = format!("accept c1 @m1-S0{}", launches.collect::<String>());
    let _ = step(&mut world, &accept);
    (world, tally)
}

#[test]
fn a_task_counts_once_by_how_it_ended() {
    let (mut world, tally) = launched(&["t1", "t2", "t3", "t4"]);
    let mut check = |commands: &[&str], ended: [u64; 3]| {
        for text in commands {
            let _ = step(&mut world, text);
            let counters = world.machine().counters();
            let counted = [
                Counter::TasksFinished,
                Counter::TasksFailed,
                Counter::TasksKilled,
            ]
            .map(|it| counters.get(it));
            assert_eq!(counted, ended, "{text}");
            let states = [
                TaskState::TaskFinished,
                TaskState::TaskFailed,
                TaskState::TaskKilled,
            ];
            assert_eq!(states.map(|it| tally.ended.get(it)), ended, "{text}");
        }
    };
    // It was over before its agent had said that it runs.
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
    // Told once each: by state and source, although none gave a reason.
    let told: u64 = world.machine().counters().terminal().map(|it| it.3).sum();
    assert_eq!(told, 3);
}

#[test]
fn a_frameworks_counts_outlive_its_connection() {
    let (mut world, first) = launched(&["t1", "t2"]);
    assert_eq!(first.calls.get(call::Type::Accept), 1);
    assert_eq!(first.calls.get(call::Type::Subscribe), 1);
    assert_eq!(first.operations.get(operation::Type::Launch), 2);
    assert_eq!(first.offers.get(OfferFate::Accepted), 1);
    assert_eq!(first.offers.get(OfferFate::Sent), 1);
    assert_eq!(first.events.get(event::Type::Offers), 1);
    let _ = step(&mut world, "disconnect c1");
    let again = subscribe(
        &mut world,
        "subscribe c2 failover=60 id=m1-0000 caps=PARTITION_AWARE",
    );
    assert!(Arc::ptr_eq(&first, &again));
    assert_eq!(again.calls.get(call::Type::Subscribe), 2);
    // The older stream is refused.
    let _ = step(&mut world, "kill c1 t1");
    assert_eq!(again.calls.get(call::Type::Kill), 0);
}

#[test]
fn updates_that_waited_here_count_when_they_are_told() {
    let (mut world, _) = launched(&["t1"]);
    for (text, told) in [
        ("update a1 m1-0000/t1 TASK_STARTING uuid=1", 1),
        ("update a1 m1-0000/t1 TASK_RUNNING uuid=2 after=1", 1),
        ("acknowledge c1 t1 agent=m1-S0 uuid=1", 2),
    ] {
        let _ = step(&mut world, text);
        let counters = world.machine().counters();
        for which in [Counter::MessagesStatusUpdate, Counter::ValidStatusUpdates] {
            assert_eq!(counters.get(which), told, "{text}");
        }
    }
}

/// Its row would grow with each.
#[test]
fn an_agent_that_changes_its_mind_for_ever_is_heard_again_at_the_end() {
    let (mut world, _) = launched(&["t1"]);
    let mut uuid = 0;
    let mut is_logged = |state: &str| {
        uuid += 1;
        let output = step(
            &mut world,
            &format!("update a1 m1-0000/t1 {state} uuid={uuid}"),
        );
        // To the framework, or back to the agent, which would send it again.
        assert_eq!(output.send.len(), 1, "{state}, {uuid}");
        !output.log.is_empty()
    };
    let states = ["TASK_STARTING", "TASK_RUNNING"].into_iter().cycle();
    for (number, state) in states.take(100).enumerate() {
        // The same state again takes the place of the last one.
        assert_eq!(is_logged(state), number < 32 || state == "TASK_RUNNING");
    }
    assert!(is_logged("TASK_FINISHED"));
    assert!(!is_logged("TASK_FAILED") && !is_logged("TASK_RUNNING"));
    let row = world.machine().state().task_named("m1-0000", "t1");
    assert_eq!(row.map(|it| it.statuses().count()), Some(33));
}
