//! Tests starts, stops, leadership, log compaction and backpressure.

use std::time::Duration;

use bytes::Bytes;
use tepui_replication::{ProposeError, RaftStore, ReplicaOptions};

use crate::harness::{ListenerEvent, REMOVE, TestReplica, options};

#[test]
fn committed_entries_survive_crash() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let options = options(dir.path());
    let mut all = Vec::new();
    for run in 0..3 {
        let mut running = TestReplica::start(&options).expect("start");
        assert_eq!(running.replayed, all.len());
        assert_eq!(running.payloads(), all);
        for n in 0..50 {
            let data = format!("{run}:{n}").into_bytes();
            running.commit(&data);
            all.push(data);
        }
        drop(running);
    }
}

#[test]
fn stop_flushes_records() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let options = options(dir.path());
    let mut running = TestReplica::start(&options).expect("start");
    let data = |n: u8| match n % 10 {
        9 => REMOVE.to_vec(),
        _ => vec![n],
    };
    let proposals: Vec<_> = (0..100).map(|n| running.propose(&data(n))).collect();
    let sequences: Vec<_> = proposals.iter().map(|it| it.sequence).collect();
    assert_eq!(sequences, (1..=100).collect::<Vec<_>>());
    running.await_commit(proposals[99]);
    let last = *running.entries.last_key_value().expect("entries").0;
    running.replica.stop();

    let running = TestReplica::start(&options).expect("start");
    assert_eq!(running.applied, last);
    assert_eq!(running.replayed, 0);
    // Every tenth entry removed the record before it.
    let expected: Vec<_> = (0..100).filter(|n| n % 10 != 8).map(data).collect();
    assert_eq!(running.payloads(), expected);
}

#[test]
fn flush_by_size_enables_log_compaction() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let options = ReplicaOptions {
        flush_bytes: 100_000,
        log_retention_bytes: 0,
        ..options(dir.path())
    };
    let mut running = TestReplica::start(&options).expect("start");
    let data = vec![7; 10_000];
    for _ in 0..300 {
        running.commit(&data);
    }
    drop(running);

    // Only the newest entries can be missing from the records: those of the flush in progress and
    // later ones.
    let mut running = TestReplica::start(&options).expect("start");
    assert!(running.applied > 200, "{}", running.applied);
    assert!(running.replayed < 100, "{}", running.replayed);
    let newest = *running.entries.last_key_value().expect("entries").0;
    assert!(newest >= 301, "{newest}");
    // Flushing continues after a restart.
    for _ in 0..300 {
        running.commit(&data);
    }
    drop(running);
    let running = TestReplica::start(&options).expect("start");
    assert!(running.applied > newest + 200, "{}", running.applied);
    drop(running);

    // The compacted log is useless without the state database.
    std::fs::remove_dir_all(dir.path().join("rows")).expect("remove");
    let error = RaftStore::open(&options).expect_err("the state database is missing");
    assert!(
        error
            .to_string()
            .contains("(the state database) is missing"),
        "{error}"
    );
}

#[test]
fn records_are_flushed_after_interval() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let options = ReplicaOptions {
        flush_interval: Duration::from_millis(1),
        ..options(dir.path())
    };
    let mut running = TestReplica::start(&options).expect("start");
    running.commit(b"early");
    // Commit and restart until a start finds flushed records, because a single run may end before a
    // flush.
    for run in 0.. {
        assert!(run < 1000, "records are never flushed");
        running.commit(b"more");
        drop(running);
        running = TestReplica::start(&options).expect("start");
        if running.applied > 0 {
            break;
        }
    }
}

#[test]
fn step_down_is_followed_by_leader_election() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let mut running = TestReplica::start(&options(dir.path())).expect("start");
    running.commit(b"first");
    let old_term = running.term;
    assert_eq!(running.handle.leader_term(), Some(old_term));
    running.handle.step_down(None).expect("taken");
    while running.next_event() != ListenerEvent::Follower(None) {}
    let rejected = running
        .handle
        .propose(old_term, Bytes::from_static(b"late"));
    assert_eq!(rejected, Err(ProposeError::NotLeader { term: old_term }));
    running.await_leadership();
    assert!(running.term > old_term);
    let rejected = running
        .handle
        .propose(old_term, Bytes::from_static(b"late"));
    assert_eq!(rejected, Err(ProposeError::NotLeader { term: old_term }));
    // Sequence numbers restart in the new term.
    let proposal = running.propose(b"second");
    assert_eq!((proposal.term, proposal.sequence), (running.term, 1));
    running.await_commit(proposal);
    assert_eq!(running.payloads(), [b"first".as_slice(), b"second"]);
}

#[test]
fn ended_leader_term_rejects_proposals() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let running = TestReplica::start(&options(dir.path())).expect("start");
    let (handle, term) = (running.handle.clone(), running.term);
    // Ending a different term has no effect.
    handle.end_leader_term(term + 1);
    let entry = bytes::Bytes::from_static(b"entry");
    assert!(handle.propose(term, entry.clone()).is_ok());
    handle.end_leader_term(term);
    let rejected = handle.propose(term, entry);
    assert_eq!(rejected, Err(ProposeError::NotLeader { term }));
}

#[test]
fn leadership_is_confirmed() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let mut running = TestReplica::start(&options(dir.path())).expect("start");
    running.propose(b"before");
    running.handle.confirm_leadership(running.term, 42);
    while running.next_event() != ListenerEvent::Confirmed(42) {}
}

#[test]
fn in_flight_limit_rejects_proposals() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let options = ReplicaOptions {
        max_bytes_in_flight: 1000,
        ..options(dir.path())
    };
    let mut running = TestReplica::start(&options).expect("start");
    // A single entry may exceed the limit.
    let large = running.propose(&[1; 5000]);
    let mut rejected = 0;
    let mut accepted = Vec::new();
    for n in 0..2000_u16 {
        let data = Bytes::from(vec![2; 400]);
        match running.handle.propose(running.term, data) {
            Ok(proposal) => accepted.push((n, proposal)),
            Err(ProposeError::Full) => rejected += 1,
            Err(other) => panic!("{other}"),
        }
        assert!(running.handle.bytes_in_flight() <= 5000);
    }
    assert!(rejected > 0);
    running.await_commit(large);
    if let Some((_, last)) = accepted.last() {
        running.await_commit(*last);
    }
    // All proposals are resolved: the capacity is free again, and no rejected entry was committed.
    running.commit(&[3; 900]);
    assert_eq!(running.handle.bytes_in_flight(), 0);
    assert_eq!(running.entries.len(), accepted.len() + 2);
}

#[test]
fn apply_error_is_fatal() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let mut running = TestReplica::start(&options(dir.path())).expect("start");
    running.commit(b"fine");
    running.propose(b"poison");
    let ListenerEvent::Fatal(message) = running.next_event() else {
        panic!("expected a fatal error");
    };
    assert!(message.contains("cannot apply"), "{message}");
    // The entry stays in the log, so the next start would fail the same way before becoming leader.
    let handle = running.handle.clone();
    drop(running);
    let rejected = handle.propose(1, Bytes::from_static(b"x"));
    assert_eq!(rejected, Err(ProposeError::NotLeader { term: 1 }));
}
