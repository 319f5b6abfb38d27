//! Tests that the journal releases no effect before its writes are durable, even if the leader
//! crashes.

use bytes::Bytes;
use proptest::prelude::*;
use std::{collections::BTreeMap, time::Duration};
use tepui_framework_machine::{
    Feature, InvalidRecord, Journal, JournalEffects, JournalOutput, Now, RecordWrite, RequestId,
    Scheduler, SchedulerInput, SchedulerOutput, StorageLimitError, StorageQuota, StoredRecord,
    Timestamp, call, feature_gate::Candidates,
};
use tepui_model::{
    time::Instant,
    wire::{self, TaskState, scheduler::call::Type},
};

/// A scheduler that counts commands. Each command writes the new count to `width` records and
/// removes the others.
#[derive(Debug)]
struct Counter {
    count: u64,
    width: usize,
    quota: StorageQuota,
}

/// The number of records that a command writes; 0 makes it read-only. From 5 on the records are
/// large, and from [`OVERSIZED_WIDTH`] on they exceed the size limit. Surplus records are removed.
type Width = usize;
const OVERSIZED_WIDTH: Width = 20;
const QUOTA: u64 = 30 << 20;

fn record_name(number: usize) -> String {
    format!("rows/{number}")
}

impl Scheduler for Counter {
    type Settings = ();
    type Command = Width;
    type Reply = u64;
    type Event = u64;
    type View = u64;

    fn recover(
        (): (),
        records: Vec<StoredRecord>,
        _: Now,
        _: u64,
    ) -> Result<Counter, InvalidRecord> {
        let values: Vec<&Bytes> = records.iter().map(|it| &it.value).collect();
        // All records must come from the same step.
        assert!(
            values.windows(2).all(|it| it[0][..8] == it[1][..8]),
            "a step was only partly stored"
        );
        let count = values
            .first()
            .map_or(0, |it| it[..8].try_into().map_or(0, u64::from_be_bytes));
        Ok(Counter {
            count,
            width: records.len(),
            quota: StorageQuota::new(QUOTA, &records),
        })
    }

    fn step(&mut self, _: Now, input: SchedulerInput<Width>) -> SchedulerOutput<u64, u64> {
        let mut output = SchedulerOutput::default();
        if let SchedulerInput::Rescind(_) = input {
            output.writes.push(RecordWrite::Put(StoredRecord {
                name: record_name(0),
                value: vec![0; (1 << 20) + 8].into(),
            }));
        }
        if let SchedulerInput::Disconnected = input {
            output.writes.extend((0..3).map(|it| {
                RecordWrite::Put(StoredRecord {
                    name: record_name(it),
                    value: vec![0; 900_000].into(),
                })
            }));
        }
        if let SchedulerInput::Offers(_) = &input {
            output.calls.push(call::decline(Vec::new(), None));
        }
        if let SchedulerInput::StatusUpdate(status) = &input
            && status.state() == TaskState::TaskFailed
        {
            output.calls.push(call::revive(Vec::new()));
        }
        // A status update causes a write only if it has a message.
        let width = match &input {
            SchedulerInput::Command(_, width) => *width,
            SchedulerInput::StatusUpdate(status) => usize::from(status.message.is_some()),
            _ => 0,
        };
        if width > 0 {
            self.count += 1;
            let size = match width {
                0..5 => 0,
                5..OVERSIZED_WIDTH => 900_000,
                _ => 1 << 20,
            };
            let value = [&self.count.to_be_bytes()[..], &vec![0; size]].concat();
            let value = Bytes::from(value);
            let put = |it| {
                RecordWrite::Put(StoredRecord {
                    name: record_name(it),
                    value: value.clone(),
                })
            };
            output.writes.extend((0..width).map(put));
            output
                .writes
                .extend((width..self.width).map(|it| RecordWrite::Remove(record_name(it))));
            self.width = width;
            output.events.push(self.count);
        }
        if let SchedulerInput::Command(request_id, _) = input {
            output.replies.push((request_id, self.count));
        }
        output
    }

    fn next_deadline(&self) -> Option<Instant> {
        None
    }

    fn framework_info(&self) -> wire::FrameworkInfo {
        wire::FrameworkInfo::default()
    }

    fn view(&self) -> u64 {
        self.count
    }

    fn storage_quota(&mut self) -> &mut StorageQuota {
        &mut self.quota
    }
}

/// A fake state service, and everything that clients have observed.
#[derive(Default)]
struct Harness {
    records: BTreeMap<String, Bytes>,
    in_flight: Option<Vec<RecordWrite>>,
    highest_visible: u64,
    replies: Vec<RequestId>,
    rejected: Vec<(RequestId, StorageLimitError)>,
}

const NOW: Now = Now {
    monotonic: Instant::ZERO,
    wall: Timestamp(0),
};

impl Harness {
    fn recover(&mut self) -> Journal<Counter> {
        self.in_flight = None;
        let records = self.records.iter().map(|(name, value)| StoredRecord {
            name: name.clone(),
            value: value.clone(),
        });
        let (journal, output) = Journal::<Counter>::recover((), records.collect(), NOW, 1).unwrap();
        assert!(
            journal.machine().count >= self.highest_visible,
            "a value that was visible has been lost"
        );
        self.apply_output(output);
        journal
    }

    fn apply_output(&mut self, output: JournalOutput<Counter>) {
        let JournalOutput {
            commit: next_commit,
            effects:
                JournalEffects {
                    replies,
                    events,
                    view,
                    ..
                },
            poisoned,
            dropped_writes,
        } = output;
        assert_eq!(dropped_writes, []);
        if let Some(poisoned) = poisoned {
            assert!(next_commit.is_none() && self.in_flight.is_none());
            self.rejected.push((poisoned.request_id, poisoned.error));
        }
        for (request_id, count) in replies {
            assert!(count >= self.highest_visible, "replies are out of order");
            self.highest_visible = count;
            self.replies.push(request_id);
        }
        for it in events.into_iter().chain(view) {
            self.highest_visible = self.highest_visible.max(it);
        }
        if let Some(commit) = next_commit {
            assert!(
                self.in_flight.replace(commit).is_none(),
                "two commits are in flight"
            );
        }
    }

    /// Makes the in-flight commit durable without notifying the journal. Returns whether there was
    /// one.
    fn complete_commit(&mut self) -> bool {
        let commit = self.in_flight.take();
        let size: usize = commit
            .iter()
            .flatten()
            .map(|it| match it {
                RecordWrite::Put(record) => 200 + record.name.len() + record.value.len(),
                RecordWrite::Remove(name) => 200 + name.len(),
            })
            .sum();
        assert!(
            size <= 4 << 20,
            "the state service would reject {size} bytes"
        );
        let used = self.used();
        for write in commit.iter().flatten() {
            match write {
                RecordWrite::Put(record) => drop(
                    self.records
                        .insert(record.name.clone(), record.value.clone()),
                ),
                RecordWrite::Remove(name) => drop(self.records.remove(name)),
            }
        }
        let used_after = self.used();
        assert!(
            used_after <= QUOTA.max(used),
            "{used_after} bytes exceed the quota"
        );
        commit.is_some()
    }

    fn used(&self) -> u64 {
        let records = self.records.iter();
        records
            .map(|(name, value)| (160 + name.len() + value.len()) as u64)
            .sum()
    }
}

/// Returns the time `ms` milliseconds after [`NOW`].
fn after_ms(ms: u64) -> Now {
    Now {
        monotonic: NOW.monotonic + Duration::from_millis(ms),
        ..NOW
    }
}

fn status(state: TaskState, task: &str, message: Option<&str>) -> SchedulerInput<Width> {
    SchedulerInput::StatusUpdate(Box::new(wire::TaskStatus {
        task_id: wire::TaskId {
            value: task.to_owned(),
        },
        agent_id: Some(wire::AgentId {
            value: "a".to_owned(),
        }),
        state: state as i32,
        message: message.map(str::to_owned),
        uuid: Some(Bytes::copy_from_slice(task.as_bytes())),
        ..wire::TaskStatus::default()
    }))
}

/// Returns the IDs of the tasks whose updates are acknowledged.
fn acknowledged_tasks(output: &JournalOutput<Counter>) -> Vec<&str> {
    let calls = output.effects.calls.iter();
    let acknowledged = calls.filter_map(|it| it.acknowledge.as_ref());
    acknowledged.map(|it| &*it.task_id.value).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn no_effect_is_visible_before_it_is_durable(
        steps in prop::collection::vec(0..15usize, 1..60),
    ) {
        let mut harness = Harness::default();
        let mut journal = harness.recover();
        let (mut command_count, mut now) = (0, NOW);
        for step in steps {
            match step {
                // The commit succeeds, and the leader is notified.
                0..=3 => if harness.complete_commit() {
                    let output = journal.handle_committed(now.monotonic);
                    harness.apply_output(output);
                },
                // The leader crashes, after or before its last commit is applied.
                4 => { harness.complete_commit(); journal = harness.recover(); }
                5 => journal = harness.recover(),
                // A read-only command, small commands, and one that exceeds a commit.
                6..=11 => {
                    command_count += 1;
                    let command = SchedulerInput::Command(RequestId(command_count), [0, 1, 1, 2, 3, 9][step - 6]);
                    let output = journal.step(now, command);
                    harness.apply_output(output);
                }
                // Steps that no client waits on.
                _ => {
                    now.monotonic = now.monotonic + Duration::from_millis(4);
                    let input = match step {
                        12 => SchedulerInput::Tick,
                        _ => status(TaskState::TaskRunning, "t", Some("new")),
                    };
                    let output = journal.step(now, input);
                    harness.apply_output(output);
                }
            }
        }
        // A leader that stays up eventually replies.
        journal = harness.recover();
        let output = journal.step(NOW, SchedulerInput::Command(RequestId(0), 7));
        harness.apply_output(output);
        while harness.complete_commit() {
            let output = journal.handle_committed(NOW.monotonic);
            harness.apply_output(output);
        }
        prop_assert_eq!(harness.replies.last(), Some(&RequestId(0)));
        prop_assert_eq!(harness.highest_visible, journal.machine().count);
        prop_assert_eq!(harness.records.len(), 7, "no redo log records should remain");
    }
}

#[test]
fn steps_count_as_durable_only_after_their_commit() {
    let mut harness = Harness::default();
    let mut journal = harness.recover();
    // A write, and then a write and a read that wait behind its commit.
    for (request, width) in [(1, 1), (2, 1), (3, 0)] {
        let command = SchedulerInput::Command(RequestId(request), width);
        harness.apply_output(journal.step(NOW, command));
    }
    assert_eq!((journal.steps(), journal.durable_steps()), (3, 0));
    for durable in [1, 3] {
        assert!(harness.complete_commit());
        harness.apply_output(journal.handle_committed(NOW.monotonic));
        assert_eq!(journal.durable_steps(), durable);
    }
}

#[test]
fn steps_are_batched_until_backpressure_applies() {
    let mut harness = Harness::default();
    let mut journal = harness.recover();
    let mut commits = 0;
    for request_id in 0..2000 {
        if journal.is_full() {
            break;
        }
        let output = journal.step(NOW, SchedulerInput::Command(RequestId(request_id), 1));
        harness.apply_output(output);
    }
    let command_count = journal.machine().count;
    assert!((1000..2000).contains(&command_count), "{command_count}");
    while harness.complete_commit() {
        commits += 1;
        let output = journal.handle_committed(NOW.monotonic);
        harness.apply_output(output);
    }
    assert_eq!((commits, harness.replies.len() as u64), (2, command_count));
    assert!(!journal.is_full());
}

#[test]
fn repeated_writes_to_a_record_are_coalesced() {
    let mut journal = Harness::default().recover();
    for _ in 0..100 {
        let _ = journal.step(NOW, SchedulerInput::Disconnected);
    }
    assert!(
        !journal.is_full(),
        "all steps but the first should share one commit"
    );
}

#[test]
fn status_update_is_acknowledged_after_its_commit() {
    let mut journal = Harness::default().recover();
    let stored = journal
        .step(NOW, SchedulerInput::Command(RequestId(1), 1))
        .commit;
    assert!(stored.is_some());
    let held = journal.step(NOW, status(TaskState::TaskRunning, "t", None));
    assert!(held.effects.is_empty());
    let output = journal.handle_committed(NOW.monotonic);
    assert_eq!(acknowledged_tasks(&output), ["t"]);
}

#[test]
fn background_steps_wait_for_group_commit() {
    let mut journal = Harness::default().recover();
    let running = |task| status(TaskState::TaskRunning, task, Some("new"));
    let first = journal.step(after_ms(100), running("a"));
    assert!(
        first.commit.is_some(),
        "the first step should be committed immediately"
    );
    let held = journal.step(after_ms(101), running("b"));
    assert!(held.commit.is_none());
    let output = journal.handle_committed(after_ms(102).monotonic);
    assert_eq!(acknowledged_tasks(&output), ["a"]);
    assert!(output.commit.is_none());
    assert_eq!(journal.next_deadline(), Some(after_ms(110).monotonic));
    for (ms, task) in [(105, "c"), (109, "d")] {
        let output = journal.step(after_ms(ms), running(task));
        assert!(output.commit.is_none() && output.effects.is_empty());
    }
    let output = journal.step(after_ms(110), SchedulerInput::Tick);
    assert!(output.commit.is_some() && output.effects.is_empty());
    assert_eq!(journal.next_deadline(), None);
    let output = journal.handle_committed(after_ms(112).monotonic);
    assert_eq!(acknowledged_tasks(&output), ["b", "c", "d"]);
    // A client command flushes the batch immediately.
    let held = journal.step(after_ms(113), running("e"));
    assert!(held.commit.is_none());
    let output = journal.step(after_ms(114), SchedulerInput::Command(RequestId(1), 1));
    assert!(output.commit.is_some());
    let output = journal.handle_committed(after_ms(116).monotonic);
    assert_eq!(acknowledged_tasks(&output), ["e"]);
    assert_eq!(output.effects.replies.len(), 1);
}

#[test]
fn task_starting_without_writes_is_acknowledged_immediately() {
    let mut journal = Harness::default().recover();
    let starting = |task, message| status(TaskState::TaskStarting, task, message);
    let first = journal.step(NOW, SchedulerInput::Command(RequestId(1), 1));
    assert!(first.commit.is_some());
    let output = journal.step(NOW, starting("a", None));
    assert_eq!(acknowledged_tasks(&output), ["a"]);
    // If the update causes a write, it is acknowledged after the commit, and so is its retry.
    for message in [Some("new"), None] {
        let output = journal.step(NOW, starting("b", message));
        assert!(output.effects.is_empty());
    }
    let output = journal.handle_committed(NOW.monotonic);
    assert!(output.commit.is_some() && acknowledged_tasks(&output).is_empty());
    let output = journal.handle_committed(NOW.monotonic);
    assert_eq!(acknowledged_tasks(&output), ["b", "b"]);
}

#[test]
fn command_over_storage_limits_is_rejected_without_partial_writes() {
    // Two steps with oversized records, and one that exceeds the quota.
    for width in [OVERSIZED_WIDTH, 2 * OVERSIZED_WIDTH, OVERSIZED_WIDTH - 1] {
        let mut harness = Harness::default();
        let mut journal = harness.recover();
        for (request_id, width) in [(1, 2), (2, 3), (3, width)] {
            let output = journal.step(NOW, SchedulerInput::Command(RequestId(request_id), width));
            harness.apply_output(output);
        }
        assert!(
            journal.is_full(),
            "a poisoned journal should accept no input"
        );
        assert_eq!(journal.next_deadline(), None);
        while harness.complete_commit() {
            let output = journal.handle_committed(NOW.monotonic);
            harness.apply_output(output);
        }
        assert_eq!(harness.replies, [RequestId(1), RequestId(2)]);
        let [(RequestId(3), error)] = &harness.rejected[..] else {
            panic!("{:?}", harness.rejected);
        };
        let is_full = matches!(error, StorageLimitError::QuotaExceeded { .. });
        assert_eq!(is_full, width < OVERSIZED_WIDTH, "{error}");
        let names: Vec<&String> = harness.records.keys().collect();
        assert_eq!(names, ["rows/0", "rows/1", "rows/2"]);
        // The next leader term works normally.
        let mut journal = harness.recover();
        let output = journal.step(NOW, SchedulerInput::Command(RequestId(4), 1));
        harness.apply_output(output);
        assert!(harness.complete_commit());
        let output = journal.handle_committed(NOW.monotonic);
        harness.apply_output(output);
        assert_eq!(harness.replies.last(), Some(&RequestId(4)));
    }
}

#[test]
fn large_removal_succeeds_when_quota_is_nearly_full() {
    let value = Bytes::from([&1u64.to_be_bytes()[..], &[0; 300]].concat());
    let mut harness = Harness::default();
    while harness.used() < QUOTA / 100 * 99 {
        let records = harness.records.len()..harness.records.len() + 500;
        harness
            .records
            .extend(records.map(|it| (record_name(it), value.clone())));
    }
    assert!(harness.used() <= QUOTA);
    let mut journal = harness.recover();
    let output = journal.step(NOW, SchedulerInput::Command(RequestId(1), 1));
    harness.apply_output(output);
    // The next leader finishes the step.
    assert!(harness.complete_commit());
    let mut journal = harness.recover();
    assert_eq!((journal.machine().count, journal.machine().width), (2, 1));
    while harness.complete_commit() {
        let output = journal.handle_committed(NOW.monotonic);
        harness.apply_output(output);
    }
    assert_eq!(harness.records.len(), 1);
}

#[test]
fn oversized_write_without_a_client_is_dropped() {
    let mut journal = Harness::default().recover();
    let output = journal.step(NOW, SchedulerInput::Rescind(wire::OfferId::default()));
    let [StorageLimitError::ValueTooLarge { bytes, .. }] = &output.dropped_writes[..] else {
        panic!("{output:?}");
    };
    assert_eq!(*bytes, (1 << 20) + 8);
    // The journal keeps running.
    assert!(output.commit.is_none() && output.poisoned.is_none() && !journal.is_full());
}

#[test]
fn revive_is_immediate_but_never_overtakes_a_decline() {
    let mut journal = Harness::default().recover();
    let failed = |task| status(TaskState::TaskFailed, task, Some("new"));
    let call_types = |output: &JournalOutput<Counter>| -> Vec<Type> {
        output
            .effects
            .calls
            .iter()
            .map(wire::scheduler::Call::r#type)
            .collect()
    };
    use Type::{Acknowledge, Decline, Revive};
    let output = journal.step(NOW, failed("a"));
    assert!(output.commit.is_some());
    assert_eq!(call_types(&output), [Revive]);
    let held = journal.step(NOW, SchedulerInput::Offers(Vec::new()));
    assert!(held.effects.is_empty());
    let held = journal.step(NOW, failed("b"));
    assert!(held.effects.is_empty());
    let output = journal.handle_committed(NOW.monotonic);
    assert_eq!(call_types(&output), [Acknowledge]);
    let output = journal.handle_committed(NOW.monotonic);
    assert_eq!(call_types(&output), [Decline, Revive, Acknowledge]);
}

#[test]
fn gated_write_is_refused_or_stored_together_with_its_format_version() {
    let features = [Feature {
        name: "counting",
        format_version: 2,
        cluster_version: 4,
        is_used_by: |_| true,
    }];
    let step_at = |cluster_version| {
        let (mut journal, _) =
            Journal::<Counter>::recover_with_features(&features, (), Vec::new(), NOW, 1).unwrap();
        let candidates = Candidates {
            complete: true,
            cluster_version,
            ..Candidates::default()
        };
        journal.feature_gate().observe(Ok(candidates));
        journal.step(NOW, SchedulerInput::Command(RequestId(1), 1))
    };
    // `Counter` checks nothing itself.
    let refused = step_at(3);
    assert_eq!(refused.commit, None);
    assert!(matches!(
        refused.poisoned.unwrap().error,
        StorageLimitError::Feature(_)
    ));

    let version = StoredRecord {
        name: "~format".to_owned(),
        value: "2".into(),
    };
    assert_eq!(step_at(4).commit.unwrap()[1..], [RecordWrite::Put(version)]);
}
