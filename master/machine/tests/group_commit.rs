//! Tests group commit: which steps share a log entry.

use crate::support::{MasterHarness, command};
use std::time::Duration;
use tepui_master_machine::input::MasterInput;
use tepui_master_machine::leader::group_commit::{LeaderTerm, LeaderTermLimits, TermStart};
use tepui_master_machine::output::ViewChange;
use tepui_state::{COMPRESSED_ENTRIES_VERSION, ClusterState, decode_entry, decompress_entry};

/// Starts a leader term and commits its first entry.
fn begin_term(harness: &MasterHarness) -> LeaderTerm {
    begin_term_with(harness, ClusterState::new())
}

fn begin_term_with(harness: &MasterHarness, state: ClusterState) -> LeaderTerm {
    let start = TermStart {
        term: 1,
        state,
        master_id: "m1".to_owned(),
        seed: 7,
    };
    let (now, wall, config) = (harness.now, harness.wall(), harness.config.clone());
    let mut leader = LeaderTerm::begin(start, now, wall, config, LeaderTermLimits::default());
    commit(&mut leader, harness);
    leader
}

/// Flushes the pending steps, commits their entry, and returns its number of operations.
fn commit(leader: &mut LeaderTerm, harness: &MasterHarness) -> usize {
    let proposal = leader
        .flush(harness.now)
        .proposal
        .expect("the flush proposes an entry");
    let _ = leader.on_committed(proposal.sequence);
    decode_entry(&proposal.entry)
        .expect("the entry decodes")
        .operations
        .len()
}

fn step(leader: &mut LeaderTerm, harness: &mut MasterHarness, line: &str) {
    let input = command::parse_input(harness, line).expect("valid command");
    leader.step(harness.now, harness.wall(), input);
}

fn subscribe(leader: &mut LeaderTerm, harness: &mut MasterHarness, connection: &str) {
    step(
        leader,
        harness,
        &format!("subscribe {connection} failover=60"),
    );
}

/// Subscribes a framework, registers an agent and launches one task.
fn launch(leader: &mut LeaderTerm, harness: &mut MasterHarness) {
    subscribe(leader, harness, "c1");
    step(leader, harness, "agent a1 term=1");
    harness.now = harness.now + Duration::from_millis(2);
    leader.step(harness.now, harness.wall(), MasterInput::Tick);
    step(leader, harness, "accept c1 m1-O0 | launch t1 cpus:1;mem:32");
    commit(leader, harness);
}

#[test]
fn steps_during_an_in_flight_entry_share_the_next_entry() {
    let mut harness = MasterHarness::new();
    let mut leader = begin_term(&harness);
    subscribe(&mut leader, &mut harness, "c1");
    assert!(!leader.can_delay_flush(harness.now), "a client is waiting");
    let first = leader
        .flush(harness.now)
        .proposal
        .expect("the flush proposes an entry");
    for connection in ["c2", "c3"] {
        subscribe(&mut leader, &mut harness, connection);
        assert!(
            leader.can_delay_flush(harness.now),
            "{connection} would queue behind the in-flight entry anyway"
        );
    }
    let _ = leader.on_committed(first.sequence);
    assert!(!leader.can_delay_flush(harness.now));
    let operations_per_subscribe = decode_entry(&first.entry)
        .expect("the entry decodes")
        .operations
        .len();
    assert_eq!(commit(&mut leader, &harness), 2 * operations_per_subscribe);
}

#[test]
fn stalled_entry_delays_a_flush_by_at_most_the_group_commit_delay() {
    let mut harness = MasterHarness::new();
    let mut leader = begin_term(&harness);
    subscribe(&mut leader, &mut harness, "c1");
    let _stalled = leader.flush(harness.now);
    subscribe(&mut leader, &mut harness, "c2");
    let started_at = harness.now;
    harness.now = leader
        .next_deadline()
        .expect("the pending entry has a deadline");
    assert!(harness.now <= started_at + LeaderTermLimits::default().group_commit_delay);
    harness.now = started_at + LeaderTermLimits::default().group_commit_delay;
    assert!(!leader.can_delay_flush(harness.now));
}

#[test]
fn acknowledgement_is_delayed_if_no_update_follows_soon() {
    let mut harness = MasterHarness::new();
    let mut leader = begin_term(&harness);
    launch(&mut leader, &mut harness);
    for (uuid, state, can_delay) in [
        // The agent sends TASK_RUNNING only after this acknowledgement.
        (1, "TASK_STARTING", false),
        (2, "TASK_RUNNING", true),
        (3, "TASK_KILLING", false),
        (4, "TASK_KILLED", true),
    ] {
        let update = format!("update a1 m1-0000/t1 {state} uuid={uuid}");
        step(&mut leader, &mut harness, &update);
        assert!(!leader.can_delay_flush(harness.now), "{state}");
        commit(&mut leader, &harness);
        let acknowledgement = format!("acknowledge c1 t1 agent=m1-S0 uuid={uuid}");
        step(&mut leader, &mut harness, &acknowledgement);
        assert_eq!(leader.can_delay_flush(harness.now), can_delay, "{state}");
        commit(&mut leader, &harness);
    }
}

#[test]
fn acknowledgement_that_releases_a_buffered_update_is_not_delayed() {
    let mut harness = MasterHarness::new();
    let mut leader = begin_term(&harness);
    launch(&mut leader, &mut harness);
    for line in [
        "update a1 m1-0000/t1 TASK_RUNNING uuid=1",
        "update a1 m1-0000/t1 TASK_FINISHED uuid=2 after=1",
    ] {
        step(&mut leader, &mut harness, line);
    }
    commit(&mut leader, &harness);
    step(
        &mut leader,
        &mut harness,
        "acknowledge c1 t1 agent=m1-S0 uuid=1",
    );
    assert!(!leader.can_delay_flush(harness.now));
    assert_eq!(commit(&mut leader, &harness), 2);
}

#[test]
fn status_updates_of_a_lagging_framework_are_delayed() {
    let mut harness = MasterHarness::new();
    let mut leader = begin_term(&harness);
    launch(&mut leader, &mut harness);
    let mut update = |harness: &mut MasterHarness, line: &str| {
        step(
            &mut leader,
            harness,
            &format!("update a1 m1-0000/t1 {line}"),
        );
        let can_delay = leader.can_delay_flush(harness.now);
        commit(&mut leader, harness);
        can_delay
    };
    assert!(!update(&mut harness, "TASK_STARTING uuid=1"));
    harness.now = harness.now + Duration::from_millis(20);
    assert!(update(&mut harness, "TASK_RUNNING uuid=2"));
}

#[test]
fn offers_are_delayed_only_for_a_lagging_framework() {
    for (ack_latency_ms, can_delay) in [(0, false), (20, true)] {
        let mut harness = MasterHarness::new();
        let mut leader = begin_term(&harness);
        launch(&mut leader, &mut harness);
        for line in ["TASK_STARTING uuid=1", "TASK_RUNNING uuid=2"] {
            let update = format!("update a1 m1-0000/t1 {line}");
            step(&mut leader, &mut harness, &update);
        }
        harness.now = harness.now + Duration::from_millis(ack_latency_ms);
        leader.step(harness.now, harness.wall(), MasterInput::Tick);
        let second_agent = "agent a2 term=1 host=h2 addr=127.0.0.1:5052";
        step(&mut leader, &mut harness, second_agent);
        commit(&mut leader, &harness);
        let acknowledgement = "acknowledge c1 t1 agent=m1-S0 uuid=2";
        step(&mut leader, &mut harness, acknowledgement);
        assert!(leader.can_delay_flush(harness.now));

        harness.now = harness.now + Duration::from_millis(2);
        leader.step(harness.now, harness.wall(), MasterInput::Tick);
        let tick = leader.pending_outputs().last().expect("the tick's output");
        let is_offer = |it: &ViewChange| matches!(it, ViewChange::OfferAdded(_));
        assert!(tick.view_changes.iter().any(is_offer), "{tick:?}");
        assert_eq!(leader.can_delay_flush(harness.now), can_delay);
    }
}

#[test]
fn panicked_machine_is_rebuilt_only_after_its_entries_are_committed() {
    let mut harness = MasterHarness::new();
    let mut leader = begin_term(&harness);
    subscribe(&mut leader, &mut harness, "c1");
    leader.handle_panic(harness.connection("c2"), &MasterInput::Tick);
    let flush = leader.flush(harness.now);
    assert!(!flush.needs_committed_state, "it would lack the framework");
    let proposal = flush.proposal.expect("the flush proposes an entry");
    assert!(leader.on_committed(proposal.sequence).needs_committed_state);
}

#[test]
fn large_entries_are_compressed_once_every_master_reads_them() {
    for version in [COMPRESSED_ENTRIES_VERSION - 1, COMPRESSED_ENTRIES_VERSION] {
        let mut harness = MasterHarness::new();
        let state = ClusterState::new().with_supported_version(version);
        let mut leader = begin_term_with(&harness, state);
        for number in 0..100 {
            subscribe(&mut leader, &mut harness, &format!("c{number}"));
        }
        let entry = leader.flush(harness.now).proposal.unwrap().entry;
        let is_compressed = *decompress_entry(&entry).unwrap() != *entry;
        assert_eq!(is_compressed, version == COMPRESSED_ENTRIES_VERSION);
        assert!(decode_entry(&entry).unwrap().operations.len() >= 100);
    }
}
