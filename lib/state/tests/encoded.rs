//! Compares the records and operations that stay encoded with prost's encoding and decoding.

use bytes::Bytes;
use proptest::{collection::vec, option, prelude::*};
use prost::Message;
use tepui_protocol::log::{self, operation::Kind};
use tepui_state::{
    AgentRecord, ApplyError, ClusterState, EncodedEntry, RecordKey, TaskRecord,
    model::{
        probes::ProbeStatus,
        wire::{self, TaskState},
    },
};

/// A string that is empty, short, or long enough for a two-byte length prefix.
fn string() -> impl Strategy<Value = String> {
    prop_oneof![Just(String::new()), "\\PC{1,6}", "[a-z]{130}"]
}

fn bytes() -> impl Strategy<Value = Bytes> {
    string().prop_map(Bytes::from)
}

/// Covers the encoding's edge cases: zero is omitted, and negative numbers take ten bytes.
fn number() -> impl Strategy<Value = i32> {
    prop_oneof![Just(0), 1..14, any::<i32>()]
}

fn time() -> impl Strategy<Value = f64> {
    prop_oneof![Just(0.0), -1e10..1e10]
}

prop_compose! {
    fn status()(
        (state, reason, source) in (number(), option::of(number()), option::of(number())),
        (uuid, payload, message, executor_id) in (bytes(), bytes(), string(), string()),
        (healthy, unreachable_time_ns, timestamp) in (any::<Option<bool>>(), any::<Option<u64>>(), time()),
        probes in 0..2_usize,
    ) -> log::TaskStatus {
        log::TaskStatus {
            state, uuid, reason, source, healthy, timestamp, message, unreachable_time_ns, executor_id,
            container_status_payload: payload.clone(),
            labels_payload: payload.clone(),
            check_status_payload: payload.clone(),
            limitation_payload: payload,
            probe_statuses: vec![ProbeStatus::default(); probes],
        }
    }
}

prop_compose! {
    // Lists every field, so that a field added to the message fails to compile until the record has
    // it too.
    fn task()(
        [framework_id, task_id, agent_id, executor_id, container_id, role, name] in [(); 7].map(|()| string()),
        (task_info_payload, forwarded_uuid) in (bytes(), bytes()),
        (state, forwarded_state, wall_launched) in (number(), option::of(number()), time()),
        (unreachable, kill_intended, completed) in any::<(bool, bool, bool)>(),
        ring_sequence in prop_oneof![Just(0), any::<u64>()],
        resources in vec(string(), 0..3),
        statuses in vec(status(), 0..3),
    ) -> log::Task {
        let resources = resources.into_iter().map(|name| wire::Resource { name, ..Default::default() });
        log::Task {
            framework_id, task_id, agent_id, executor_id, container_id, task_info_payload, role, state, statuses,
            forwarded_state, forwarded_uuid, unreachable, kill_intended, wall_launched, completed, name, ring_sequence,
            resources: resources.collect(),
        }
    }
}

prop_compose! {
    // Lists every field, for the same reason as `task`.
    fn agent()(
        [agent_id, address, version, boot_id, resource_version_uuid, principal] in [(); 6].map(|()| string()),
        (state, info_payload, wall_registered) in (number(), bytes(), time()),
        [wall_reregistered, wall_unreachable, wall_gone] in [(); 3].map(|()| option::of(time())),
        disconnected_at_ns in option::of(prop_oneof![Just(0), any::<u64>()]),
        last_command in prop_oneof![Just(0), any::<u64>()],
        (deactivated, drain) in (any::<bool>(), option::of(number())),
        (capabilities, total) in (vec(string(), 0..3), vec(string(), 0..3)),
    ) -> log::Agent {
        log::Agent {
            absence: Some(log::Absence { reason: 3, may_run_tasks: true }),
            is_awaited: true,
            agent_id, state, info_payload, address, version, capabilities, boot_id, wall_registered, wall_reregistered,
            disconnected_at_ns, wall_unreachable, wall_gone, deactivated, last_command, resource_version_uuid, principal,
            total: total.into_iter().map(|name| wire::Resource { name, ..Default::default() }).collect(),
            drain: drain.map(|state| log::DrainInfo { state, ..Default::default() }),
        }
    }
}

fn encode_entry(kinds: impl IntoIterator<Item = Kind>) -> Vec<u8> {
    let operations = kinds
        .into_iter()
        .map(|it| log::Operation { kind: Some(it) });
    let entry = log::Entry {
        cluster_time_ns: 7,
        operations: operations.collect(),
        ..Default::default()
    };
    entry.encode_to_vec()
}

/// Applies an entry and returns the indexes of the operations passed to the observer.
fn apply(state: &mut ClusterState, entry: &[u8]) -> Result<Vec<usize>, ApplyError> {
    let mut observed = Vec::new();
    state.apply_encoded(&EncodedEntry::parse(entry)?, |_, it, _| observed.push(it))?;
    Ok(observed)
}

fn update(state: TaskState) -> Kind {
    Kind::UpdateTask(Box::new(log::UpdateTask {
        framework_id: "F".into(),
        task_id: "t".into(),
        status: Some(log::TaskStatus {
            state: state.into(),
            ..Default::default()
        }),
        ..Default::default()
    }))
}

fn kill(task_id: &str) -> log::command::Kind {
    log::command::Kind::Kill(log::Kill {
        task_id: task_id.into(),
        ..Default::default()
    })
}

/// Returns operations that add an agent and launch a task on it, leaving a command pending.
fn agent_and_task_operations() -> [Kind; 2] {
    let agent = log::Agent {
        agent_id: "A".into(),
        ..Default::default()
    };
    let launch = log::LaunchTask {
        task: Some(log::Task {
            framework_id: "F".into(),
            task_id: "t".into(),
            agent_id: "A".into(),
            ..Default::default()
        }),
        executor: None,
        command: Some(log::Command {
            sequence: 300,
            kind: Some(kill("t")),
        }),
    };
    [
        Kind::PutAgent(Box::new(log::PutAgent { agent: Some(agent) })),
        Kind::LaunchTask(Box::new(launch)),
    ]
}

proptest! {
    // The state hash covers these bytes, and is compared with replicas of other releases.
    #[test]
    fn task_encoding_matches_prost(task in task()) {
        let key = RecordKey::Task(task.framework_id.as_str().into(), task.task_id.as_str().into());
        let stored = (Bytes::from(key.to_bytes()), Bytes::from(task.encode_to_vec()));
        let state = ClusterState::load([stored.clone()]).expect("a valid record");
        prop_assert_eq!(state.records().last(), Some(stored));
    }

    #[test]
    fn agent_encoding_matches_prost(agent in agent()) {
        let key = RecordKey::Agent(agent.agent_id.as_str().into());
        let stored = (Bytes::from(key.to_bytes()), Bytes::from(agent.encode_to_vec()));
        let state = ClusterState::load([stored.clone()]).expect("a valid record");
        prop_assert_eq!(state.records().last(), Some(stored));
        let record = AgentRecord::from(&agent);
        prop_assert_eq!((&record.total(), record.state()), (&agent.total, agent.state()));
        prop_assert_eq!(record.decode(), agent);
    }

    #[test]
    fn task_accessors_match_the_message(task in task()) {
        let record = TaskRecord::from(&task);
        prop_assert_eq!(
            [record.executor_id(), record.container_id(), record.role(), record.name()],
            [&task.executor_id, &task.container_id, &task.role, &task.name]
        );
        prop_assert_eq!(record.info_payload(), &task.task_info_payload);
        prop_assert_eq!(&record.resources(), &task.resources);
        prop_assert_eq!(record.statuses().count(), task.statuses.len());
        for (read, status) in record.statuses().zip(&task.statuses) {
            prop_assert_eq!(
                (read.state, read.uuid, read.reason, read.healthy, read.timestamp, read.message()),
                (status.state, &*status.uuid, status.reason, status.healthy, status.timestamp, &*status.message)
            );
        }
        prop_assert_eq!(record.last_status().map(|it| it.decode()), task.statuses.last().cloned());
        prop_assert_eq!(record.decode(), task);
    }

    #[test]
    fn resource_cache_keys_differ_when_resources_differ(one in task(), other in task()) {
        let key = |task: &log::Task| TaskRecord::from(task).resources_cache_key().to_vec();
        prop_assert!(one.resources == other.resources || key(&one) != key(&other));
        let alike = log::Task { resources: one.resources.clone(), role: one.role.clone(), ..other };
        prop_assert_eq!(key(&one), key(&alike));
    }

    #[test]
    fn corrupt_entry_is_rejected_or_keeps_invariants(changes in vec(any::<(prop::sample::Index, u8)>(), 1..4)) {
        let mut bytes = encode_entry(agent_and_task_operations().into_iter().chain([update(TaskState::TaskRunning)]));
        for (at, byte) in changes {
            *at.get_mut(&mut bytes) = byte;
        }
        let mut state = ClusterState::new();
        if apply(&mut state, &bytes).is_ok() {
            state.check_invariants();
        }
    }
}

#[test]
fn truncated_entry_changes_nothing() {
    let bytes = encode_entry(agent_and_task_operations());
    let mut state = ClusterState::new();
    let outcome = apply(&mut state, &bytes[..bytes.len() - 1]);
    assert!(
        matches!(outcome, Err(ApplyError::Malformed(_))),
        "{outcome:?}"
    );
    assert_eq!(state.agents().len(), 0);
}

#[test]
fn observer_skips_normal_task_progress() {
    let updates = [TaskState::TaskRunning, TaskState::TaskFailed].map(update);
    let mut state = ClusterState::new();
    let observed = apply(
        &mut state,
        &encode_entry(agent_and_task_operations().into_iter().chain(updates)),
    );
    assert_eq!(observed.expect("a valid entry"), [0, 3]);
    let task = state.task_by_str("F", "t").expect("launched");
    assert_eq!(task.statuses().count(), 2);
    assert_eq!(state.cluster_time().0, 7);
}

#[test]
fn pending_command_is_found_by_content() {
    let mut state = ClusterState::new();
    apply(&mut state, &encode_entry(agent_and_task_operations())).expect("a valid entry");
    let agent = "A".into();
    let found = state.pending_command(&agent, &kill("t")).expect("pending");
    let command = log::Command {
        sequence: 300,
        kind: Some(kill("t")),
    };
    assert_eq!(found.decode(), command);
    assert!(state.records().any(|(_, it)| it == command.encode_to_vec()));
    assert!(state.pending_command(&agent, &kill("other")).is_none());
}
