//! Runs whose tasks start, fail and are retried together.

use crate::{sharing::set_hints, support::ChronosHarness};
use serde_json::{Value, json};
use std::time::Duration;
use tepui_chronos_machine::{ChronosSettings, runs::RunOutcome};
use tepui_framework_machine::{SchedulerInput, call};
use tepui_model::wire::{TaskState::*, task_status::Reason};

fn add_agent(harness: &mut ChronosHarness, name: &str) {
    harness
        .cluster
        .add_agent(name, "cpus:4;mem:8192;disk:8192;ports:[1000-1001]", "");
}

fn cluster(agents: u32) -> ChronosHarness {
    let mut harness = ChronosHarness::unsubscribed(ChronosSettings::default());
    (0..agents).for_each(|it| add_agent(&mut harness, &format!("a{it}")));
    harness.subscribe();
    harness
}

fn gang(name: &str, count: u32, cpus: u32) -> Value {
    json!({"name": name, "command": "work", "cpus": cpus, "gang": {"count": count}, "retries": 1, "retryDelay": 0})
}

fn submit(harness: &mut ChronosHarness, job: Value) {
    harness.post_job(job);
    harness.launch_pending();
}

#[test]
fn no_member_starts_until_all_fit() {
    let harness = &mut cluster(2);
    submit(harness, gang("sim", 3, 4));
    assert!(harness.tasks().is_empty());
    assert_eq!(
        harness.get_json("job/sim/runs")[0]["waitsFor"]["reason"],
        "InsufficientRoomForGang"
    );
    let demand = &harness.cluster.requested[0].demand;
    assert_eq!((demand.is_gang, demand.pending), (true, 3));

    harness.advance(Duration::from_secs(10));
    harness.launch_pending();
    add_agent(harness, "late");
    harness.launch_pending();
    let members = harness.members("sim");
    assert!(members.keys().eq(&[0, 1, 2]));
    let address = |it| {
        format!(
            "{}:{}",
            harness.variable(it, "HOST"),
            harness.variable(it, "TEPUI_TASK_PORT")
        )
    };
    let hosts = Vec::from_iter(members.values().map(|it| address(it.as_str()))).join(",");
    assert!(
        members
            .values()
            .all(|it| harness.variable(it, "TEPUI_TASK_HOSTS") == hosts)
    );
}

#[test]
fn offers_that_arrive_one_by_one_are_collected() {
    let harness = &mut cluster(3);
    harness.post_job(gang("sim", 3, 4));
    for _ in 0..2 {
        for offer in harness.cluster.make_offers() {
            harness.step(SchedulerInput::Offers(vec![offer]));
        }
        harness.advance(Duration::from_millis(100));
    }
    assert_eq!(harness.tasks().len(), 3);
}

#[test]
fn kept_offers_are_returned_if_the_other_room_is_gone() {
    let harness = &mut cluster(1);
    submit(harness, gang("sim", 2, 4));
    harness.cluster.agents.remove("a0");
    add_agent(harness, "late");
    harness.launch_pending();
    assert!(harness.cluster.agents["late"].free.is_empty());
    harness.advance(Duration::from_secs(1));
    submit(harness, json!({"name": "small", "command": "true"}));
    assert_eq!(harness.tasks(), [harness.tasks_of("small").remove(0)]);
}

#[test]
fn overdue_gang_now_and_then_collects_room_that_others_may_be_offered() {
    let harness = &mut cluster(0);
    add_agent(harness, "one");
    set_hints(harness, json!({"agents": 2}));
    harness.post_job(gang("sim", 2, 4));
    let mut keeps_offer_after = |seconds| {
        harness.advance(Duration::from_secs(seconds));
        harness.cluster.handle_call(&call::revive(vec!["*".into()]));
        harness.send_offers();
        harness.cluster.agents["one"].free.is_empty()
    };
    let kept = [1, 3600, 5, 15].map(&mut keeps_offer_after);
    assert_eq!(kept, [false, true, false, true]);
}

#[test]
fn gang_that_lacks_ports_starts_nothing_and_gives_up_its_hold() {
    let (harness, mut job) = (&mut cluster(1), gang("sim", 3, 1));
    job["maxCompletionTime"] = 5.into();
    submit(harness, job);
    submit(
        harness,
        json!({"name": "other", "command": "true", "cpus": 4, "maxCompletionTime": 9}),
    );
    assert!(harness.tasks().is_empty());
    for _ in 0..20 {
        harness.advance(Duration::from_secs(1));
        harness.cluster.handle_call(&call::revive(vec!["*".into()]));
        harness.launch_pending();
    }
    assert_eq!(harness.tasks(), [harness.tasks_of("other").remove(0)]);
}

#[test]
fn one_failure_stops_all_and_the_retry_is_a_new_gang() {
    let harness = &mut cluster(3);
    submit(harness, gang("sim", 3, 2));
    for attempt in ["0", "1"] {
        let members = harness.members("sim");
        assert_eq!(
            harness.variable(&members[&0], "CHRONOS_JOB_RUN_ATTEMPT"),
            attempt
        );
        harness.set_task_state(&members[&0], TaskFinished);
        harness.set_task_state(&members[&2], TaskFailed);
        harness.fail_over();
        harness.launch_pending();
        assert_eq!((harness.tasks().len(), harness.confirm_kills()), (1, 1));
        assert_eq!(
            harness.runs("sim")[0].last_attempt().unwrap().task_id,
            members[&2]
        );
        harness.launch_pending();
    }
    assert_eq!(harness.runs("sim")[0].outcome(), Some(RunOutcome::Failed));
}

#[test]
fn preemption_uses_no_retry_even_if_a_peer_fails_first() {
    let harness = &mut cluster(3);
    submit(harness, gang("sim", 3, 4));
    let members = harness.members("sim");
    harness.set_task_state(&members[&0], TaskFailed);
    harness.cluster.set_task_state(&members[&1], TaskKilled, "");
    harness.cluster.pending_updates[0].reason = Some(Reason::ContainerPreempted as i32);
    assert_eq!(harness.confirm_kills(), 1);
    harness.launch_pending();
    assert_eq!(harness.end_tasks("sim", TaskFinished), 3);
    let run = &harness.runs("sim")[0];
    assert_eq!(
        (run.outcome(), run.failures),
        (Some(RunOutcome::Succeeded), 0)
    );
}

#[test]
fn two_large_gangs_finish_beside_a_stream_of_small_tasks() {
    // The larger cluster chooses the held agents only once a second.
    for (agents, members) in [(4, 3), (70, 50)] {
        let harness = &mut cluster(agents);
        harness.checks_invariants = agents == 4;
        submit(
            harness,
            json!({"name": "small", "command": "true", "cpus": 1, "array": {"count": 1_000_000}}),
        );
        submit(harness, gang("one", members, 4));
        submit(harness, gang("two", members, 4));
        let is_done = |it: &ChronosHarness| {
            ["one", "two"]
                .iter()
                .all(|job| it.runs(job)[0].is_finished())
        };
        for round in 0.. {
            assert!(round < 100, "{agents} agents");
            // The oldest task of each agent ends, so none becomes empty by chance.
            for agent in 0..agents {
                if let Some(task) = harness.cluster.tasks_on_agent(&format!("a{agent}")).first() {
                    harness.set_task_state(task, TaskFinished);
                }
            }
            harness.advance(Duration::from_secs(1));
            harness.cluster.handle_call(&call::revive(vec!["*".into()]));
            harness.launch_pending();
            assert!(!harness.tasks_of("small").is_empty());
            if is_done(harness) {
                break;
            }
        }
    }
}
