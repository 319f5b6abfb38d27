//! Property tests over random operation histories: replicas agree, the records rebuild the state,
//! and flushing dirty records keeps the disk in sync.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use proptest::prelude::*;
use tepui_protocol::log::{self, operation::Kind};
use tepui_state::{
    ClusterState,
    model::{
        hash,
        time::ClusterTime,
        wire::{self, quota::QuotaConfig},
    },
};

// Few ids, so that operations often affect the same records.
const ID_COUNT: u8 = 4;

fn agent(n: u8) -> String {
    format!("A{}", n % ID_COUNT)
}

fn framework(n: u8) -> String {
    format!("F{}", n % ID_COUNT)
}

fn task(n: u8) -> String {
    format!("T{}", n % (2 * ID_COUNT))
}

fn command(sequence: u8) -> log::Command {
    let shutdown = log::ShutdownFramework {
        framework_id: framework(sequence),
    };
    log::Command {
        sequence: sequence.into(),
        kind: Some(log::command::Kind::ShutdownFramework(shutdown)),
    }
}

fn status(state: u8, uuid: u8) -> log::TaskStatus {
    log::TaskStatus {
        state: (state % 14).into(),
        uuid: match uuid {
            0..64 => Bytes::new(),
            _ => Bytes::copy_from_slice(&[uuid % 4; 16]),
        },
        timestamp: f64::from(uuid),
        ..log::TaskStatus::default()
    }
}

/// Builds an operation of any kind, deriving its ids and values from four random numbers.
fn operation((kind, a, b, c): (u8, u8, u8, u8)) -> log::Operation {
    let wall_time = f64::from(c);
    let framework_id = framework(a);
    let agent_id = agent(b);
    let kind = match kind % 36 {
        0 => Kind::FormCluster(log::FormCluster {
            cluster_id: format!("c{c}"),
            incarnation: b.into(),
            wall_time,
        }),
        1 => Kind::BeginTerm(log::BeginTerm {
            term: c.into(),
            master_id: format!("m{c}"),
            wall_time,
            address: String::new(),
        }),
        2 | 3 => Kind::PutAgent(Box::new(log::PutAgent {
            agent: Some(log::Agent {
                agent_id,
                address: format!("host{c}:5051"),
                state: log::AgentState::Admitted.into(),
                ..log::Agent::default()
            }),
        })),
        4 => Kind::AgentConnected(log::AgentConnected {
            agent_id,
            wall_time,
        }),
        5 => Kind::AgentDisconnected(log::AgentDisconnected {
            agent_id,
            cluster_time_ns: c.into(),
        }),
        6 => Kind::MarkUnreachable(log::MarkUnreachable {
            agent_id,
            wall_time,
        }),
        7 if c % 3 == 0 => Kind::MarkGone(log::MarkGone {
            absence: None,
            agent_id,
            wall_time,
        }),
        7 if c % 3 == 1 => Kind::RemoveAgent(log::RemoveAgent {
            agent_id,
            wall_time,
        }),
        7 => Kind::SetAgentResources(log::SetAgentResources {
            agent_id,
            total: vec![wire::Resource {
                name: format!("r{a}"),
                ..wire::Resource::default()
            }],
        }),
        8 => Kind::ConfirmCommands(log::ConfirmCommands {
            agent_id,
            up_to: c.into(),
        }),
        9 => Kind::SetAgentActivation(log::SetAgentActivation {
            agent_id,
            deactivated: c % 2 == 0,
            drain: (c % 3 == 0).then(log::DrainInfo::default),
        }),
        10 => Kind::AddCommand(Box::new(log::AddCommand {
            agent_id,
            command: Some(command(c)),
        })),
        11 | 12 => Kind::PutFramework(Box::new(log::PutFramework {
            framework: Some(log::Framework {
                framework_id,
                info_payload: Bytes::copy_from_slice(&[c]),
                ..log::Framework::default()
            }),
        })),
        13 => Kind::FrameworkConnected(log::FrameworkConnected {
            framework_id,
            wall_time,
        }),
        14 => Kind::FrameworkDisconnected(log::FrameworkDisconnected {
            framework_id,
            cluster_time_ns: c.into(),
            wall_time,
        }),
        15 if c % 2 == 0 => Kind::RemoveFramework(log::RemoveFramework {
            framework_id,
            wall_time,
        }),
        15 => Kind::SetSuppressed(log::SetSuppressed {
            framework_id,
            suppressed_roles: vec![format!("role{b}")],
        }),
        16..=18 => Kind::LaunchTask(Box::new(log::LaunchTask {
            task: Some(log::Task {
                framework_id: framework_id.clone(),
                task_id: task(c),
                agent_id: agent_id.clone(),
                state: wire::TaskState::TaskStaging.into(),
                name: "n".repeat((a % 3).into()),
                task_info_payload: vec![b; c.into()].into(),
                resources: vec![wire::Resource::default(); (b % 3).into()],
                wall_launched: wall_time,
                ..log::Task::default()
            }),
            executor: (c % 2 == 0).then(|| log::Executor {
                framework_id,
                agent_id,
                executor_id: format!("E{}", c % ID_COUNT),
                ..log::Executor::default()
            }),
            command: Some(command(c)),
        })),
        19 | 20 => Kind::UpdateTask(Box::new(log::UpdateTask {
            framework_id,
            task_id: task(b),
            status: (c % 5 > 0).then(|| status(c, b)),
            latest_state: (c % 7 == 0).then_some(2),
            unreachable: c % 3 == 0,
        })),
        21 => Kind::AcknowledgeTask(log::AcknowledgeTask {
            framework_id,
            task_id: task(b),
            uuid: Bytes::copy_from_slice(&[c % 4; 16]),
        }),
        22 => Kind::RemoveTask(log::RemoveTask {
            framework_id,
            task_id: task(b),
        }),
        23 => Kind::KillTask(Box::new(log::KillTask {
            framework_id,
            task_id: task(b),
            command: Some(command(c)),
        })),
        24 => Kind::RemoveExecutor(log::RemoveExecutor {
            framework_id,
            agent_id,
            executor_id: format!("E{}", c % ID_COUNT),
        }),
        25 => Kind::PutOperation(Box::new(log::PutOperation {
            operation: Some(log::OfferOperation {
                uuid: format!("{:02x}", c % 8),
                framework_id,
                agent_id,
                ..log::OfferOperation::default()
            }),
        })),
        26 if a % 2 == 0 => Kind::UpdateOperation(log::UpdateOperation {
            operation_uuid: format!("{:02x}", c % 8),
            status_payload: Bytes::copy_from_slice(&[b]),
            state: b.into(),
        }),
        26 => Kind::RemoveOperation(log::RemoveOperation {
            operation_uuid: format!("{:02x}", c % 8),
        }),
        27 => Kind::SetWeights(log::SetWeights {
            weights: vec![log::Weight {
                role: format!("role{}", a % ID_COUNT),
                micro: u64::from(c % 3) * 1_000_000,
            }],
        }),
        28 | 29 => Kind::PutVariable(Box::new(log::PutVariable {
            variable: Some(log::Variable {
                principal: format!("p{}", a % 2),
                name: format!("n{}", b % ID_COUNT),
                value: Bytes::copy_from_slice(&[c]),
                version: c.into(),
                lease_id: (b % 3).into(),
            }),
            write_id: Bytes::copy_from_slice(&[7; 2][..usize::from(c % 2)]),
        })),
        30 => Kind::RemoveVariable(log::RemoveVariable {
            principal: format!("p{}", a % 2),
            name: format!("n{}", b % ID_COUNT),
            revision: c.into(),
            write_id: Bytes::copy_from_slice(&[b]),
        }),
        31 => Kind::PutLease(log::PutLease {
            lease: Some(log::Lease {
                principal: format!("p{}", a % 2),
                lease_id: (1 + b % 2).into(),
                ttl_ns: c.into(),
            }),
            write_id: Bytes::copy_from_slice(&[c]),
        }),
        32 => Kind::RemoveLease(log::RemoveLease {
            principal: format!("p{}", a % 2),
            lease_id: (1 + b % 2).into(),
            revision: c.into(),
            write_id: Bytes::new(),
        }),
        33 => Kind::SetClusterVersion(log::SetClusterVersion {
            version: (1 + c % 2).into(),
            wall_time,
        }),
        _ if c % 2 == 0 => Kind::SetQuotas(log::SetQuotas {
            quotas: vec![QuotaConfig {
                role: format!("role{}", a % ID_COUNT),
                guarantees: (0..b % 2)
                    .map(|it| (format!("cpus{it}"), wire::value::Scalar { value: 1.0 }))
                    .collect(),
                ..QuotaConfig::default()
            }],
        }),
        _ => Kind::SetMaintenance(log::SetMaintenance {
            schedules: Vec::new(),
            machines: vec![log::Machine {
                hostname: agent(a),
                ..log::Machine::default()
            }],
        }),
    };
    log::Operation { kind: Some(kind) }
}

fn history() -> impl Strategy<Value = Vec<log::Operation>> {
    let operation = any::<(u8, u8, u8, u8)>().prop_map(operation);
    proptest::collection::vec(operation, 0..200)
}

fn records(state: &ClusterState) -> BTreeMap<Bytes, Bytes> {
    state.records().collect()
}

// Writes the dirty records, as the disk thread does.
fn flush_dirty(state: &mut ClusterState, disk: &mut BTreeMap<Bytes, Bytes>) {
    for (key, record) in state.take_dirty().encode() {
        match record {
            Some(record) => disk.insert(key, record),
            None => disk.remove(&key),
        };
    }
}

// During a rolling upgrade, masters of two releases compare hashes. The expected value comes from a
// release that keeps all records decoded.
#[test]
fn hashes_of_a_long_history_are_stable() {
    let (mut state, mut digest, mut random) = (ClusterState::new(), hash::SEED, hash::SEED);
    for _ in 0..20_000 {
        random = hash::bytes(random, &[]);
        let [kind, a, b, c, ..] = random.to_le_bytes();
        state.apply(&operation((kind, a, b, c))).expect("known");
        digest = hash::bytes(digest, &state.hash().to_le_bytes());
    }
    assert_eq!(digest, 15_094_131_545_556_610_249);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    // One replica computes the hash after every operation, the other only at the end.
    #[test]
    fn replicas_agree(history in history()) {
        let (mut left, mut right) = (ClusterState::new(), ClusterState::new());
        for (stamp, operation) in history.iter().enumerate() {
            left.apply(operation).expect("known");
            right.apply(operation).expect("known");
            left.advance_time(ClusterTime(stamp as u64));
            right.advance_time(ClusterTime(stamp as u64));
            left.hash();
        }
        prop_assert_eq!(left.hash(), right.hash());
        prop_assert_eq!(records(&left), records(&right));
        left.check_invariants();
        right.check_invariants();
    }

    #[test]
    fn loading_records_rebuilds_the_state(history in history(), tail in history()) {
        let mut state = ClusterState::new();
        for operation in &history {
            state.apply(operation).expect("known");
        }
        // Loading must work in any order.
        let mut stored: Vec<_> = state.records().collect();
        stored.reverse();
        let mut loaded = ClusterState::load(stored).expect("valid records");
        loaded.check_invariants();
        prop_assert_eq!(loaded.dirty_len(), 0);
        prop_assert_eq!(loaded.hash(), state.hash());
        // State that is missing from the records would show up as a divergence in later operations.
        for operation in &tail {
            state.apply(operation).expect("known");
            loaded.apply(operation).expect("known");
        }
        prop_assert_eq!(records(&loaded), records(&state));
        prop_assert_eq!(loaded.hash(), state.hash());
    }

    #[test]
    fn dirty_records_keep_the_disk_in_sync(batches in proptest::collection::vec(history(), 1..4)) {
        let mut state = ClusterState::new();
        let mut disk = BTreeMap::new();
        for batch in &batches {
            for operation in batch {
                state.apply(operation).expect("known");
            }
            for (key, record) in state.take_dirty().encode() {
                match record {
                    Some(record) => drop(disk.insert(key, record)),
                    // A record that was created and deleted since the last flush must not be
                    // reported as deleted.
                    None => prop_assert!(disk.remove(&key).is_some()),
                };
            }
            prop_assert_eq!(&disk, &records(&state));
        }
    }

    // As on a leader, sharing and flushing of records happen independently of each other.
    #[test]
    fn no_change_is_lost_between_sharing_and_flushing(
        batches in proptest::collection::vec((history(), any::<bool>(), any::<bool>()), 1..8)
    ) {
        let mut committed = ClusterState::new();
        let mut machine = committed.clone();
        let mut disk = BTreeMap::new();
        for (batch, shares, writes) in &batches {
            for operation in batch {
                machine.apply(operation).expect("known");
            }
            let entry = log::Entry {
                operations: batch.clone(),
                ..log::Entry::default()
            };
            let bytes = prost::Message::encode_to_vec(&entry);
            let entry = tepui_state::EncodedEntry::parse(&bytes).expect("a valid entry");
            committed.apply_encoded(&entry, |_, _, _| {}).expect("known");
            if *shares {
                committed.share_records(machine.clone());
            }
            if *writes {
                flush_dirty(&mut committed, &mut disk);
                prop_assert_eq!(&disk, &records(&machine));
            }
            prop_assert_eq!(committed.hash(), machine.hash());
        }
        committed.check_invariants();
    }

    // The committed state shares the records of the leader's state machine, which runs ahead of it,
    // and still flushes every change.
    #[test]
    fn shared_records_are_stored_once(batches in proptest::collection::vec(history(), 1..4)) {
        let mut committed = ClusterState::new();
        let mut machine = committed.clone();
        let mut disk = BTreeMap::new();
        for batch in &batches {
            for operation in batch {
                machine.apply(operation).expect("known");
            }
            if !disk.is_empty() {
                prop_assert_eq!(&disk, &records(&committed));
            }
            for operation in batch {
                committed.apply(operation).expect("known");
            }
            committed.share_records(machine.clone());
            committed.check_invariants();
            for (id, record) in committed.agents() {
                prop_assert!(machine.agent(id).is_some_and(|it| Arc::ptr_eq(it, record)));
            }
            flush_dirty(&mut committed, &mut disk);
            prop_assert_eq!(&disk, &records(&machine));
            prop_assert_eq!(committed.hash(), machine.hash());
        }
    }

    // A consumer that applies only the diffs ends up with the same records.
    #[test]
    fn applying_diffs_reproduces_the_state(batches in proptest::collection::vec(history(), 1..4)) {
        let mut state = ClusterState::new();
        let (mut agents, mut tasks) = (BTreeMap::new(), BTreeMap::new());
        for batch in &batches {
            let before = state.clone();
            for operation in batch {
                state.apply(operation).expect("known");
            }
            for it in state.changed_agents(&before) {
                let known = match it.after {
                    Some(record) => agents.insert(it.key.clone(), record.clone()),
                    None => agents.remove(it.key),
                };
                prop_assert_eq!(known.as_ref(), it.before);
            }
            for (framework, it) in state.changed_tasks(&before) {
                let key = (framework.clone(), it.key.clone());
                let known = match it.after {
                    Some(record) => tasks.insert(key, record.clone()),
                    None => tasks.remove(&key),
                };
                prop_assert_eq!(known.as_ref(), it.before);
            }
            let all = state.agents().map(|(id, record)| (id.clone(), record.clone()));
            prop_assert_eq!(&agents, &all.collect());
            let all = state.tasks();
            let all = all.map(|(framework, id, record)| ((framework.clone(), id.clone()), record.clone()));
            prop_assert_eq!(&tasks, &all.collect());
        }
    }

    // The leader's state machine works on a clone, which must not affect the original.
    #[test]
    fn clones_are_independent(history in history(), tail in history()) {
        let mut state = ClusterState::new();
        for operation in &history {
            state.apply(operation).expect("known");
        }
        let before = records(&state);
        let mut copy = state.clone();
        for operation in &tail {
            copy.apply(operation).expect("known");
        }
        prop_assert_eq!(records(&state), before);
        prop_assert!(copy.take_dirty().is_empty());
        state.check_invariants();
        copy.check_invariants();
    }
}
