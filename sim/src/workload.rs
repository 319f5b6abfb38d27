//! What frameworks do, and what their tasks are.

use crate::{
    clock::{MILLI, SECOND},
    random::SimRng,
};

/// What a framework is after.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkloadKind {
    /// Short tasks, as many as fit.
    Batch,
    /// Keeps this many tasks running, and replaces some now and then.
    Service(usize),
    /// Keeps offers for a long time before it answers.
    Hoarder,
    /// Reserves, makes volumes, runs tasks on them, destroys them.
    Reserver,
    /// Never answers an offer.
    Silent,
    /// Takes nothing and refuses for a long time.
    Picky,
    /// Tasks under executors of its own.
    Executors,
    /// Short tasks, and calls that make no sense.
    Hostile,
    /// Short tasks, and every mistake that there is.
    Careless,
    /// Short tasks asked for in every way that the API allows, and in some that it does not: several
    /// offers in one call, of several agents too, more than is offered, one task twice, offers of
    /// others. It does not always want offers.
    Rough,
    /// Our scheduler of services: the machine of production decides, and people change their minds.
    Services {
        /// One of them has volumes, which are where its instances are, or nowhere.
        has_volumes: bool,
    },
    /// Our scheduler of jobs, which have something to do every few seconds.
    Jobs,
}

impl WorkloadKind {
    /// Whether a machine of production decides.
    pub fn is_built_in(self) -> bool {
        matches!(self, WorkloadKind::Services { .. } | WorkloadKind::Jobs)
    }
}

/// A framework's ways.
#[derive(Clone, Debug)]
pub struct FrameworkSpec {
    /// What it is after.
    pub kind: WorkloadKind,
    /// Its role.
    pub role: String,
    /// Whether it knows the states of partitions.
    pub partition_aware: bool,
    /// Seconds that it may be away.
    pub failover_timeout_secs: u64,
    /// Its calls ride on the stream of its subscription.
    pub streams_calls: bool,
    /// Tasks alive at a time, at most.
    pub max_tasks: usize,
    /// Longest wait before an acknowledgement.
    pub max_ack_delay: u64,
    /// It wants offers of agents in this rack alone.
    pub rack: Option<usize>,
}

impl FrameworkSpec {
    /// Short tasks.
    pub fn batch() -> FrameworkSpec {
        FrameworkSpec {
            kind: WorkloadKind::Batch,
            role: "batch".to_owned(),
            partition_aware: true,
            failover_timeout_secs: 1_000,
            streams_calls: false,
            max_tasks: 12,
            max_ack_delay: 0,
            rack: None,
        }
    }

    /// Tasks that stay.
    pub fn service(count: usize) -> FrameworkSpec {
        FrameworkSpec {
            kind: WorkloadKind::Service(count),
            role: "service".to_owned(),
            ..FrameworkSpec::batch()
        }
    }

    /// Our scheduler of services.
    pub fn services(has_volumes: bool) -> FrameworkSpec {
        FrameworkSpec {
            role: "services".to_owned(),
            ..FrameworkSpec::with_kind(WorkloadKind::Services { has_volumes })
        }
    }

    /// Our scheduler of jobs.
    pub fn jobs() -> FrameworkSpec {
        FrameworkSpec::with_kind(WorkloadKind::Jobs)
    }

    /// Of another kind.
    pub fn with_kind(kind: WorkloadKind) -> FrameworkSpec {
        FrameworkSpec {
            kind,
            role: format!("{kind:?}").to_lowercase().replace(['(', ')'], ""),
            ..FrameworkSpec::batch()
        }
    }

    /// Drawn.
    pub fn draw(random: &mut SimRng, number: usize) -> FrameworkSpec {
        let kinds = [
            WorkloadKind::Batch,
            WorkloadKind::Batch,
            WorkloadKind::Service(3),
            WorkloadKind::Service(8),
            WorkloadKind::Hoarder,
            WorkloadKind::Reserver,
            WorkloadKind::Silent,
            WorkloadKind::Picky,
            WorkloadKind::Hostile,
            WorkloadKind::Careless,
            WorkloadKind::Executors,
            WorkloadKind::Rough,
        ];
        let kind = match number {
            // Somebody works in every cluster.
            0 => WorkloadKind::Batch,
            1 => WorkloadKind::Service(4),
            _ => *random.pick(&kinds),
        };
        let roles = ["a", "b", "c", "a/x", "a/y"];
        FrameworkSpec {
            kind,
            role: (*random.pick(&roles)).to_owned(),
            partition_aware: random.chance(700),
            failover_timeout_secs: *random.pick(&[1_000, 1_000, 1_000, 25]),
            streams_calls: random.chance(400),
            max_tasks: random.between(4, 16) as usize,
            max_ack_delay: *random.pick(&[0, 0, 50 * MILLI, 3 * SECOND]),
            // Who changes its roles would have to say it again.
            rack: (kind != WorkloadKind::Rough && random.chance(150)).then(|| random.index(RACKS)),
        }
    }
}

/// Racks that agents stand in, one after the other.
pub const RACKS: usize = 2;

/// Thousandths of a cpu of an executor.
pub const EXECUTOR_CPUS: i64 = 200;
/// Megabytes of an executor.
pub const EXECUTOR_MEM: i64 = 64;

/// A task as its framework means it, which is all that the checkers believe.
#[derive(Clone, Debug)]
pub struct TaskPlan {
    /// Its id; no other task of the run has it.
    pub id: String,
    /// Whose.
    pub framework: usize,
    /// On which agent.
    pub agent: usize,
    /// Thousandths of a cpu.
    pub cpus: i64,
    /// Megabytes.
    pub mem: i64,
    /// A port.
    pub port: Option<u64>,
    /// A persistent volume.
    pub volume: Option<String>,
    /// An executor of its own, which has something, too.
    pub executor: Option<String>,
    /// For ever when there is none.
    pub runs_for: Option<u64>,
    /// How it ends when it is left alone.
    pub succeeds: bool,
    /// Its container does not come up.
    pub fails_to_launch: bool,
    /// When its health check first has a result.
    pub first_health_result: Option<u64>,
}

impl TaskPlan {
    /// A task that fits into what is free.
    pub fn draw(random: &mut SimRng, id: String, framework: usize, agent: usize) -> TaskPlan {
        TaskPlan {
            id,
            framework,
            agent,
            cpus: random.between(1, 20) as i64 * 100,
            mem: random.between(1, 16) as i64 * 64,
            port: None,
            volume: None,
            executor: None,
            runs_for: Some(random.between(50 * MILLI, 8 * SECOND)),
            succeeds: random.chance(850),
            fails_to_launch: random.chance(20),
            first_health_result: random
                .chance(100)
                .then(|| random.between(SECOND, 5 * SECOND)),
        }
    }
}
