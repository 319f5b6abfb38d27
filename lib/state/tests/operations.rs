//! Tests of the client-visible effects of individual operations.

use bytes::Bytes;
use tepui_protocol::log::{self, operation::Kind};
use tepui_state::{
    ApplyError, ClusterState, LoadError, MAX_COMPLETED_FRAMEWORKS, MAX_COMPLETED_TASK_BYTES,
    MAX_COMPLETED_TASKS, MAX_UNREACHABLE_TASKS, SYNTHETIC_VERSION, decode_entry,
    model::wire::{TaskState, task_status::Reason},
};

fn apply(state: &mut ClusterState, kind: Kind) {
    let operation = log::Operation { kind: Some(kind) };
    state.apply(&operation).expect("known operation");
    state.check_invariants();
}

// Skips the invariant check, whose cost is proportional to the size of the state.
fn apply_unchecked(state: &mut ClusterState, kind: Kind) {
    let operation = log::Operation { kind: Some(kind) };
    state.apply(&operation).expect("known operation");
}

fn put_agent(id: &str) -> Kind {
    let agent = log::Agent {
        agent_id: id.into(),
        state: log::AgentState::Admitted.into(),
        ..log::Agent::default()
    };
    Kind::PutAgent(Box::new(log::PutAgent { agent: Some(agent) }))
}

fn put_framework(id: &str) -> Kind {
    let framework = log::Framework {
        framework_id: id.into(),
        ..log::Framework::default()
    };
    Kind::PutFramework(Box::new(log::PutFramework {
        framework: Some(framework),
    }))
}

fn launch(framework: &str, task: &str, agent: &str, sequence: u64) -> Kind {
    let run = log::RunTask {
        task_id: task.into(),
        ..log::RunTask::default()
    };
    Kind::LaunchTask(Box::new(log::LaunchTask {
        task: Some(log::Task {
            framework_id: framework.into(),
            task_id: task.into(),
            agent_id: agent.into(),
            state: TaskState::TaskStaging.into(),
            ..log::Task::default()
        }),
        executor: Some(log::Executor {
            framework_id: framework.into(),
            agent_id: agent.into(),
            executor_id: "e".into(),
            ..log::Executor::default()
        }),
        command: Some(log::Command {
            sequence,
            kind: Some(log::command::Kind::RunTask(run)),
        }),
    }))
}

fn update(framework: &str, task: &str, state: TaskState, uuid: u8, unreachable: bool) -> Kind {
    Kind::UpdateTask(Box::new(log::UpdateTask {
        framework_id: framework.into(),
        task_id: task.into(),
        status: Some(log::TaskStatus {
            state: state.into(),
            uuid: match uuid {
                0 => Bytes::new(),
                _ => Bytes::copy_from_slice(&[uuid; 16]),
            },
            ..log::TaskStatus::default()
        }),
        latest_state: None,
        unreachable,
    }))
}

fn state_with_running_task() -> ClusterState {
    let mut state = ClusterState::new();
    for kind in [
        put_agent("A"),
        put_framework("F"),
        launch("F", "T", "A", 1),
        update("F", "T", TaskState::TaskRunning, 1, false),
    ] {
        apply(&mut state, kind);
    }
    state
}

fn pending_sequences(state: &ClusterState, agent: &str) -> Vec<u64> {
    let commands = state.pending_commands(&agent.into());
    commands.map(|it| it.sequence).collect()
}

#[test]
fn task_lifecycle() {
    let mut state = state_with_running_task();
    let task = state.task(&"F".into(), &"T".into()).expect("task");
    assert_eq!(task.state, TaskState::TaskRunning as i32);
    assert_eq!(task.forwarded_state, Some(TaskState::TaskRunning as i32));
    assert_eq!(pending_sequences(&state, "A"), [1]);

    // An acknowledgement with a different uuid is ignored.
    for (uuid, waiting) in [(9, true), (1, false)] {
        let acknowledge = log::AcknowledgeTask {
            framework_id: "F".into(),
            task_id: "T".into(),
            uuid: Bytes::copy_from_slice(&[uuid; 16]),
        };
        apply(&mut state, Kind::AcknowledgeTask(acknowledge));
        let task = state.task(&"F".into(), &"T".into()).expect("task");
        assert_eq!(task.forwarded_state.is_some(), waiting);
    }

    // Of consecutive statuses with the same state, the history keeps only the newest.
    apply(
        &mut state,
        update("F", "T", TaskState::TaskRunning, 2, false),
    );
    apply(
        &mut state,
        update("F", "T", TaskState::TaskFinished, 3, false),
    );
    let task = state.task(&"F".into(), &"T".into()).expect("task");
    let uuids: Vec<_> = task.statuses().map(|it| it.uuid[0]).collect();
    assert_eq!(uuids, [2, 3]);

    let remove = log::RemoveTask {
        framework_id: "F".into(),
        task_id: "T".into(),
    };
    apply(&mut state, Kind::RemoveTask(remove));
    assert!(state.task(&"F".into(), &"T".into()).is_none());
    let completed: Vec<_> = state.completed_tasks(&"F".into()).collect();
    assert_eq!(completed.len(), 1);
    assert_eq!(completed[0].state, TaskState::TaskFinished as i32);

    // The task id can be reused.
    apply(&mut state, launch("F", "T", "A", 2));
    assert!(state.task(&"F".into(), &"T".into()).is_some());
}

#[test]
fn commands_stay_pending_until_confirmed() {
    let mut state = state_with_running_task();
    let kill = |sequence| {
        Kind::KillTask(Box::new(log::KillTask {
            framework_id: "F".into(),
            task_id: "T".into(),
            command: Some(log::Command {
                sequence,
                kind: Some(log::command::Kind::Kill(log::Kill::default())),
            }),
        }))
    };
    apply(&mut state, kill(2));
    apply(&mut state, kill(3));
    assert_eq!(pending_sequences(&state, "A"), [1, 2, 3]);
    let confirm = |up_to| {
        let agent_id = "A".into();
        Kind::ConfirmCommands(log::ConfirmCommands { agent_id, up_to })
    };
    apply(&mut state, confirm(2));
    assert_eq!(pending_sequences(&state, "A"), [3]);
    apply(&mut state, confirm(u64::MAX));
    assert_eq!(state.pending_command_count(&"A".into()), 0);

    // Registering again replaces the record, but must not reset the command sequence number.
    apply(&mut state, put_agent("A"));
    assert_eq!(state.agent(&"A".into()).expect("agent").last_command, 3);
}

#[test]
fn framework_removal_cascades() {
    let mut state = state_with_running_task();
    apply(&mut state, launch("F", "done", "A", 2));
    apply(
        &mut state,
        update("F", "done", TaskState::TaskFailed, 4, false),
    );
    let remove = log::RemoveFramework {
        framework_id: "F".into(),
        wall_time: 5.0,
    };
    apply(&mut state, Kind::RemoveFramework(remove));
    assert_eq!(state.frameworks().count(), 0);
    let (_, record) = state.completed_frameworks().next().expect("completed");
    assert_eq!(record.wall_unregistered, Some(5.0));
    assert_eq!(state.executors().count(), 0);
    let tasks: Vec<_> = state.completed_tasks(&"F".into()).cloned().collect();
    let find_task = |id: &str| {
        tasks
            .iter()
            .find(|it| it.task_id.as_str() == id)
            .expect("task")
    };
    let killed = find_task("T");
    assert_eq!(killed.state, TaskState::TaskKilled as i32);
    let last = killed.last_status().expect("status");
    assert_eq!(last.reason, Some(Reason::FrameworkRemoved as i32));
    // A task that was already terminal keeps its state.
    assert_eq!(find_task("done").state, TaskState::TaskFailed as i32);
    // The launch commands stay pending for the agent.
    assert_eq!(pending_sequences(&state, "A"), [1, 2]);
}

#[test]
fn agent_unreachable_gone_and_removed() {
    let wall_time = 7.0;
    let agent_id = || "A".to_owned();

    let mut state = state_with_running_task();
    let unreachable = log::MarkUnreachable {
        agent_id: agent_id(),
        wall_time,
    };
    apply(&mut state, Kind::MarkUnreachable(unreachable));
    assert_eq!(state.tasks_of_agent(&"A".into()).count(), 1);
    apply(
        &mut state,
        update("F", "T", TaskState::TaskUnreachable, 0, true),
    );
    assert_eq!(state.unreachable_tasks(&"F".into()).count(), 1);
    let connected = log::AgentConnected {
        agent_id: agent_id(),
        wall_time,
    };
    apply(&mut state, Kind::AgentConnected(connected));
    let agent = state.agent(&"A".into()).expect("agent");
    assert_eq!(agent.state(), log::AgentState::Admitted);
    apply(
        &mut state,
        update("F", "T", TaskState::TaskRunning, 0, false),
    );
    assert_eq!(state.unreachable_tasks(&"F".into()).count(), 0);

    for (kind, is_retained, final_state) in [
        (
            Kind::MarkGone(log::MarkGone {
                absence: None,
                agent_id: agent_id(),
                wall_time,
            }),
            true,
            TaskState::TaskGoneByOperator,
        ),
        (
            Kind::RemoveAgent(log::RemoveAgent {
                agent_id: agent_id(),
                wall_time,
            }),
            false,
            TaskState::TaskLost,
        ),
    ] {
        let mut state = state.clone();
        apply(&mut state, kind);
        assert_eq!(state.agent(&"A".into()).is_some(), is_retained);
        assert_eq!(state.pending_command_count(&"A".into()), 0);
        assert_eq!(state.tasks().count() + state.executors().count(), 0);
        let completed = state.completed_tasks(&"F".into()).next().expect("task");
        assert_eq!(completed.state, final_state as i32);
    }
}

#[test]
fn ring_buffers_evict_the_oldest() {
    let mut state = ClusterState::new();
    apply(&mut state, put_agent("A"));
    for n in 0..=MAX_COMPLETED_FRAMEWORKS {
        let framework = format!("F{n:03}");
        apply_unchecked(&mut state, put_framework(&framework));
        apply_unchecked(&mut state, launch(&framework, "T", "A", n as u64 + 1));
        let remove = log::RemoveFramework {
            framework_id: framework,
            wall_time: 1.0,
        };
        apply_unchecked(&mut state, Kind::RemoveFramework(remove));
    }
    state.check_invariants();
    let (oldest, _) = state.completed_frameworks().next().expect("full ring");
    assert_eq!(oldest.as_str(), "F001");
    assert_eq!(
        state.completed_frameworks().count(),
        MAX_COMPLETED_FRAMEWORKS
    );
    assert!(state.framework(&"F000".into()).is_none());
    assert_eq!(state.completed_tasks(&"F000".into()).len(), 0);

    let mut state = ClusterState::new();
    apply(&mut state, put_framework("F"));
    for n in 0..=MAX_UNREACHABLE_TASKS {
        let task = format!("T{n:04}");
        apply_unchecked(&mut state, launch("F", &task, "A", 1));
        let kind = update("F", &task, TaskState::TaskUnreachable, 0, true);
        apply_unchecked(&mut state, kind);
    }
    state.check_invariants();
    assert_eq!(
        state.unreachable_tasks(&"F".into()).count(),
        MAX_UNREACHABLE_TASKS
    );
    assert!(state.task(&"F".into(), &"T0000".into()).is_none());
    for n in 0..=MAX_COMPLETED_TASKS {
        let task = format!("C{n:04}");
        apply_unchecked(&mut state, launch("F", &task, "A", 1));
        let remove = log::RemoveTask {
            framework_id: "F".into(),
            task_id: task,
        };
        apply_unchecked(&mut state, Kind::RemoveTask(remove));
    }
    state.check_invariants();
    let mut completed = state.completed_tasks(&"F".into());
    assert_eq!(completed.len(), MAX_COMPLETED_TASKS);
    assert_eq!(
        completed.next().expect("full ring").task_id.as_str(),
        "C0001"
    );
}

#[test]
fn with_teams_a_full_ring_evicts_from_whoever_has_the_most() {
    let mut state = ClusterState::new();
    let version = log::SetClusterVersion {
        version: tepui_state::DIRECTORY_RECORDS_VERSION,
        wall_time: 1.0,
    };
    apply(&mut state, Kind::SetClusterVersion(version));
    let team = log::directory_record::Kind::Team(Default::default());
    let team = log::DirectoryRecord::new("shop", team);
    let change = log::ChangeDirectory {
        put: vec![team],
        ..log::ChangeDirectory::default()
    };
    apply(&mut state, Kind::ChangeDirectory(change));
    apply(&mut state, put_agent("A"));
    apply(&mut state, put_framework("F"));
    let complete = |state: &mut ClusterState, task: &str, role: &str, bytes: usize| {
        let mut kind = launch("F", task, "A", 1);
        if let Kind::LaunchTask(launch) = &mut kind {
            let record = launch.task.as_mut().expect("a task");
            (record.role, record.task_info_payload) = (role.into(), vec![7; bytes].into());
        }
        apply_unchecked(state, kind);
        let remove = log::RemoveTask {
            framework_id: "F".into(),
            task_id: task.into(),
        };
        apply_unchecked(state, Kind::RemoveTask(remove));
    };
    complete(&mut state, "nightly", "shop", 1);
    for n in 0..MAX_COMPLETED_TASKS + 20 {
        let bytes = if n > MAX_COMPLETED_TASKS { 1 << 20 } else { 1 };
        complete(&mut state, &format!("T{n}"), &format!("lab/{n}"), bytes);
    }
    let oldest = state.completed_tasks(&"F".into()).next().expect("a task");
    assert_eq!(oldest.task_id.as_str(), "nightly");

    for n in 0..2 * MAX_COMPLETED_FRAMEWORKS {
        let info = tepui_state::model::wire::FrameworkInfo {
            user: if n == 0 { "shop" } else { "lab" }.into(),
            ..Default::default()
        };
        let mut kind = put_framework(&format!("F{n}"));
        if let Kind::PutFramework(put) = &mut kind {
            let record = put.framework.as_mut().expect("a framework");
            record.info_payload = prost::Message::encode_to_vec(&info).into();
        }
        apply_unchecked(&mut state, kind);
        let remove = log::RemoveFramework {
            framework_id: format!("F{n}"),
            wall_time: 1.0,
        };
        apply_unchecked(&mut state, Kind::RemoveFramework(remove));
    }
    state.check_invariants();
    let oldest = state.completed_frameworks().map(|(id, _)| id.as_str());
    assert_eq!(Vec::from_iter(oldest.take(2)), ["F0", "F51"]);
}

#[test]
fn completed_tasks_have_a_size_limit_from_version_2() {
    let complete = |state: &mut ClusterState, n: usize, payload_len: usize| {
        let task = format!("C{n:04}");
        let mut kind = launch("F", &task, "A", 1);
        if let Kind::LaunchTask(it) = &mut kind {
            let record = it.task.as_mut().expect("a task");
            record.task_info_payload = vec![7; payload_len].into();
        }
        apply_unchecked(state, kind);
        let remove = log::RemoveTask {
            framework_id: "F".into(),
            task_id: task,
        };
        apply_unchecked(state, Kind::RemoveTask(remove));
    };
    let raise = || {
        Kind::SetClusterVersion(log::SetClusterVersion {
            version: 2,
            wall_time: 1.0,
        })
    };
    let completed = |state: &ClusterState| state.completed_tasks(&"F".into()).len();
    const LARGE: usize = 1 << 20;
    let fitting = MAX_COMPLETED_TASK_BYTES / LARGE - 1;

    // At version 1 the cluster may include masters without the size limit, so no master enforces
    // it.
    let mut state = state_with_running_task();
    for n in 0..20 {
        complete(&mut state, n, LARGE);
    }
    assert_eq!(completed(&state), 20);
    let mut loaded = ClusterState::load(state.records()).expect("valid records");
    for state in [&mut state, &mut loaded] {
        apply_unchecked(state, raise());
        state.check_invariants();
        assert_eq!(completed(state), fitting);
        complete(state, 20, LARGE);
        assert_eq!(completed(state), fitting);
        state.check_invariants();
    }
    assert_eq!(state.hash(), loaded.hash());

    // Tasks of normal size all fit. A task that exceeds the limit by itself is kept alone.
    for n in 21..21 + MAX_COMPLETED_TASKS {
        complete(&mut state, n, 8000);
    }
    assert_eq!(completed(&state), MAX_COMPLETED_TASKS);
    complete(&mut state, 2000, MAX_COMPLETED_TASK_BYTES);
    assert_eq!(completed(&state), 1);
    state.check_invariants();
    complete(&mut state, 2001, 0);
    let newest = state
        .completed_tasks(&"F".into())
        .next()
        .expect("a completed task");
    assert_eq!(newest.task_id.as_str(), "C2001");
}

#[test]
fn bulk_completion_keeps_the_last_tasks() {
    let mut state = state_with_running_task();
    let many = MAX_COMPLETED_TASKS + 5;
    for n in 0..many {
        apply_unchecked(&mut state, launch("F", &format!("C{n:04}"), "A", 1));
    }
    let tasks = state.tasks_of_framework(&"F".into()).count();
    let before = state.completed_tasks(&"F".into()).last();
    let before = before.map_or(0, |it| it.ring_sequence);
    let remove = log::RemoveFramework {
        framework_id: "F".into(),
        ..Default::default()
    };
    apply_unchecked(&mut state, Kind::RemoveFramework(remove));
    state.check_invariants();
    let completed: Vec<_> = state.completed_tasks(&"F".into()).collect();
    assert_eq!(completed.len(), MAX_COMPLETED_TASKS);
    // The sequence numbers are as if the tasks had completed one by one, to match other releases.
    let newest = completed.last().expect("a full ring");
    assert_eq!(newest.ring_sequence, before + tasks as u64);
    assert_eq!(state.tasks_of_framework(&"F".into()).count(), 0);
}

#[test]
fn unknown_malformed_or_diverged_entries_fail() {
    let mut state = state_with_running_task();
    // Field 900 stands for an operation of a future release.
    let newer = [0xa2, 0x38, 0x00];
    let entry = [&[0x1a, newer.len() as u8][..], &newer].concat();
    let entry = decode_entry(&entry).expect("well formed");
    assert_eq!(entry.operations.len(), 1);
    let outcome = state.apply_entry(&entry);
    assert!(matches!(outcome, Err(ApplyError::UnknownOperation)));

    assert!(matches!(
        decode_entry(&[0xff]),
        Err(ApplyError::Malformed(_))
    ));

    let mut entry = log::Entry {
        cluster_time_ns: 9,
        state_hash: Some(state.hash()),
        ..log::Entry::default()
    };
    state.apply_entry(&entry).expect("same hash");
    assert_eq!(state.cluster_time().0, 9);
    // Cluster time has advanced, so the same hash no longer matches.
    entry.cluster_time_ns = 1;
    let outcome = state.apply_entry(&entry);
    assert!(matches!(outcome, Err(ApplyError::Diverged { .. })));
}

#[test]
fn corrupt_records_are_rejected() {
    let state = state_with_running_task();
    let mut records: Vec<_> = state.records().collect();
    let (first, second) = (records[1].1.clone(), records[2].1.clone());
    assert_ne!(first, second);
    records[1].1 = second;
    assert!(ClusterState::load(records).is_err());

    let unknown_tag = [(Bytes::from_static(&[250]), Bytes::new())];
    assert!(matches!(
        ClusterState::load(unknown_tag),
        Err(LoadError::Key(_))
    ));
}

fn operation(kind: Kind) -> log::Operation {
    log::Operation { kind: Some(kind) }
}

#[test]
fn version_upgrade_fails_on_older_releases() {
    let raise = |version| {
        operation(Kind::SetClusterVersion(log::SetClusterVersion {
            version,
            wall_time: 1.0,
        }))
    };
    let synthetic = operation(Kind::Synthetic(log::Synthetic {}));
    let mut old = ClusterState::new();
    let mut new = ClusterState::new().with_supported_version(SYNTHETIC_VERSION);
    assert_eq!((old.cluster_version(), new.cluster_version()), (1, 1));
    assert!(old.apply(&raise(1)).is_ok() && new.apply(&raise(1)).is_ok());
    assert_eq!(
        old.hash(),
        new.hash(),
        "the supported version is not replicated"
    );

    let error = old.apply(&raise(SYNTHETIC_VERSION)).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the cluster was upgraded to version 6, but this release supports versions up to 5; run \
         a newer release"
    );
    let unknown = old.apply(&synthetic).unwrap_err();
    assert!(matches!(unknown, ApplyError::UnknownOperation), "{unknown}");

    new.apply(&raise(SYNTHETIC_VERSION)).unwrap();
    new.apply(&raise(1)).unwrap();
    assert_eq!(
        new.cluster_version(),
        SYNTHETIC_VERSION,
        "the cluster version never decreases"
    );
    new.apply(&synthetic).unwrap();
    let records: Vec<_> = new.records().collect();
    let error = ClusterState::load(records.clone()).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the stored state has cluster version 6, but this release supports versions up to 5; run \
         a newer release"
    );
    let mut loaded = ClusterState::load_supporting(SYNTHETIC_VERSION, records).unwrap();
    assert_eq!(loaded.unhashed_len(), 0);
    assert_eq!(loaded.hash(), new.hash());
}

#[test]
fn untracked_clone_applies_entries_without_tracking() {
    let mut original = ClusterState::new();
    let mut reader = original.clone();
    reader.stop_tracking();
    let entry = log::Entry {
        decided_term: 1,
        cluster_time_ns: 5,
        operations: vec![operation(Kind::FormCluster(log::FormCluster::default()))],
        state_hash: Some(original.hash()),
        ..log::Entry::default()
    };
    original.apply_entry(&entry).unwrap();
    reader.apply_entry(&entry).unwrap();
    assert_eq!(reader.cluster(), original.cluster());
    assert_eq!((reader.unhashed_len(), reader.dirty_len()), (0, 0));
    let wrong_hash = log::Entry {
        state_hash: Some(original.hash().wrapping_add(1)),
        ..log::Entry::default()
    };
    let error = original.apply_entry(&wrong_hash).unwrap_err();
    assert!(matches!(error, ApplyError::Diverged { .. }), "{error}");
}
