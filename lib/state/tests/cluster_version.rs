//! A leader writes no field or operation that is newer than the cluster version.

use prost::Message;
use tepui_model::{probes::ProbeStatus, wire};
use tepui_protocol::log::{self, command::Kind as CommandKind, operation::Kind};
use tepui_state::{ApplyError, ClusterState};

fn operation(kind: Kind) -> log::Operation {
    log::Operation { kind: Some(kind) }
}

fn at_version(version: u64) -> ClusterState {
    let mut state = ClusterState::new();
    let raise = Kind::SetClusterVersion(log::SetClusterVersion {
        version,
        wall_time: 0.0,
    });
    state.apply(&operation(raise)).unwrap();
    state
}

/// Applies and appends an operation on a leader, and returns what a follower decodes from the log.
fn replicate(leader: &mut ClusterState, kind: Kind) -> Kind {
    let mut follower = leader.clone();
    let (mut operation, mut bytes) = (operation(kind), Vec::new());
    leader.apply_and_append(&mut operation, &mut bytes).unwrap();
    let entry = log::Entry::decode(bytes.as_slice()).unwrap();
    assert_eq!(entry.operations, [operation.clone()]);
    follower.apply_entry(&entry).unwrap();
    assert_eq!(follower.hash(), leader.hash());
    operation.kind.unwrap()
}

fn put_agent(principal: &str, boot_id: &str) -> Kind {
    let agent = log::Agent {
        agent_id: "a".into(),
        boot_id: boot_id.into(),
        principal: principal.into(),
        disconnected_at_ns: Some(0),
        ..Default::default()
    };
    Kind::PutAgent(Box::new(log::PutAgent { agent: Some(agent) }))
}

fn launch_group(executor_runs: bool) -> Kind {
    let run = log::RunTask {
        task_id: "t".into(),
        executor_runs,
        ..Default::default()
    };
    let group = log::RunTaskGroup {
        framework_id: "f".into(),
        tasks: vec![run; 2],
    };
    launch(CommandKind::RunTaskGroup(group))
}

fn launch(command: CommandKind) -> Kind {
    Kind::LaunchTask(Box::new(log::LaunchTask {
        task: Some(log::Task {
            framework_id: "f".into(),
            task_id: "t".into(),
            agent_id: "a".into(),
            ..Default::default()
        }),
        executor: None,
        command: Some(log::Command {
            sequence: 1,
            kind: Some(command),
        }),
    }))
}

fn update(probes: usize) -> Kind {
    Kind::UpdateTask(Box::new(log::UpdateTask {
        framework_id: "f".into(),
        task_id: "t".into(),
        status: Some(log::TaskStatus {
            healthy: Some(false),
            probe_statuses: vec![ProbeStatus::default(); probes],
            ..Default::default()
        }),
        ..Default::default()
    }))
}

#[test]
fn fields_of_version_2_are_written_from_version_2_on() {
    let (mut old, mut new) = (at_version(1), at_version(2));
    for (full, without_new_fields) in [
        (put_agent("agents", "b"), put_agent("", "b")),
        (launch_group(true), launch_group(false)),
        (update(2), update(0)),
    ] {
        assert_eq!(replicate(&mut old, full.clone()), without_new_fields);
        assert_eq!(replicate(&mut new, full.clone()), full);
    }
}

#[test]
fn a_launch_at_version_1_keeps_executor_runs_without_writing_the_field() {
    let executor = wire::ExecutorInfo {
        name: Some("e".into()),
        ..Default::default()
    };
    let run = |executor_runs| log::RunTask {
        executor_info_payload: executor.encode_to_vec().into(),
        executor_runs,
        ..Default::default()
    };
    let single: fn(log::RunTask) -> CommandKind = CommandKind::RunTask;
    let group: fn(log::RunTask) -> CommandKind = |first| {
        CommandKind::RunTaskGroup(log::RunTaskGroup {
            framework_id: "f".into(),
            tasks: vec![first, log::RunTask::default()],
        })
    };
    for (command, executor_runs) in [(single, true), (single, false), (group, true)] {
        let mut state = at_version(1);
        replicate(&mut state, put_agent("", "b"));
        let command = command(run(executor_runs));
        let Kind::LaunchTask(logged) = replicate(&mut state, launch(command.clone())) else {
            panic!("expected a launch");
        };
        // What an older master stores, and resends to the agent.
        let logged = match logged.command.and_then(|it| it.kind) {
            Some(CommandKind::RunTask(it)) => it,
            Some(CommandKind::RunTaskGroup(mut it)) => it.tasks.remove(0),
            other => panic!("{other:?}"),
        };
        assert!(!logged.executor_runs);
        let decoded = wire::ExecutorInfo::decode(logged.executor_info_payload);
        assert_eq!(decoded.unwrap(), executor);

        let pending = state.pending_commands(&"a".into());
        let pending: Vec<_> = pending.map(|it| it.decode().kind).collect();
        assert_eq!(pending, [Some(command)]);
    }
}

#[test]
fn a_newer_operation_is_rejected_and_changes_nothing() {
    let mut state = at_version(1);
    let (hash, mut bytes) = (state.hash(), Vec::new());
    let mut newer = operation(Kind::Synthetic(log::Synthetic {}));
    let result = state.apply_and_append(&mut newer, &mut bytes);
    assert!(matches!(result, Err(ApplyError::NotEnabled { .. })));
    assert_eq!((state.hash(), bytes.len()), (hash, 0));
}

#[test]
fn values_stored_at_version_1_are_applied_and_kept() {
    let mut state = at_version(1);
    for kind in [put_agent("agents", "b1"), launch_group(true), update(2)] {
        state.apply(&operation(kind)).unwrap();
    }
    let task = state.task_by_str("f", "t").unwrap();
    assert_eq!(task.last_status().unwrap().decode().probe_statuses.len(), 2);
    let rebooted = put_agent("agents", "b2");
    assert_eq!(replicate(&mut state, rebooted.clone()), rebooted);
}
