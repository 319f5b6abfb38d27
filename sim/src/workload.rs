//! Workloads: the behavior of simulated frameworks and their tasks.

use crate::{
    clock::{MILLI, SECOND},
    random::SimRng,
};
use tepui_model::wire;

/// The workload of a framework. The `Debug` form of a variant is used as its default role name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkloadKind {
    /// Runs as many short tasks as fit.
    Batch,
    /// Keeps this many tasks running and occasionally replaces some.
    Service(usize),
    /// Holds offers for a long time before responding.
    Hoarder,
    /// Reserves resources, creates volumes, runs tasks on them and destroys them.
    Reserver,
    /// Never responds to an offer.
    Silent,
    /// Declines every offer with a long filter.
    Picky,
    /// Runs tasks and task groups on custom executors, and task groups on the default executor.
    Executors,
    /// Runs short tasks and sends nonsensical calls.
    Hostile,
    /// Runs short tasks and sends every kind of invalid request.
    Careless,
    /// Launches short tasks in every way that the API allows and some that it does not: several
    /// offers in one call (also from different agents), more resources than offered, duplicate task
    /// IDs and other frameworks' offers. Sometimes suppresses offers.
    Rough,
    /// The production Marathon scheduler, driven by random user commands.
    Services {
        /// Whether one app has persistent volumes, which must exist only where its instances are.
        has_volumes: bool,
    },
    /// The production Marathon scheduler, whose users define pods.
    Pods,
    /// The production Chronos scheduler, with jobs due every few seconds.
    Jobs,
}

impl WorkloadKind {
    /// Returns whether the framework runs a built-in scheduler's production state machine.
    pub fn is_built_in(self) -> bool {
        matches!(
            self,
            WorkloadKind::Services { .. } | WorkloadKind::Pods | WorkloadKind::Jobs
        )
    }

    /// Returns whether the framework launches task groups on the default executor.
    pub fn launches_groups(self) -> bool {
        matches!(self, WorkloadKind::Executors | WorkloadKind::Pods)
    }
}

/// The configuration of a simulated framework.
#[derive(Clone, Debug)]
pub struct FrameworkSpec {
    /// The workload.
    pub kind: WorkloadKind,
    /// The framework's role.
    pub role: String,
    /// Whether it has the `PARTITION_AWARE` capability.
    pub partition_aware: bool,
    /// The failover timeout in seconds.
    pub failover_timeout_secs: u64,
    /// Whether calls are sent on the subscription's stream, as with gRPC.
    pub streams_calls: bool,
    /// Maximum number of concurrent tasks.
    pub max_tasks: usize,
    /// Maximum delay before acknowledging a status update.
    pub max_ack_delay: u64,
    /// If set, restricts offers to agents in this rack.
    pub rack: Option<usize>,
    /// Whether the users of a built-in scheduler make its demand rise and fall by whole nodes.
    pub is_elastic: bool,
    /// Whether the users of a service scheduler create every service, and then rarely change one.
    pub is_calm: bool,
    /// If set, the users of a built-in scheduler submit only this work, and nothing of it fails.
    pub contest: Option<Contest>,
    /// If there are any, the users of a service scheduler define only these services.
    pub released: &'static [ReleasedService],
    /// Whether those users also move instances, with their volumes.
    pub moves_instances: bool,
    /// Whether those users often delete a service, and create it again.
    pub recreates_services: bool,
    /// Whether the users of a job scheduler also run arrays and gangs.
    pub has_task_sets: bool,
}

/// A service whose users release one build after another. Any build may have a `preDeploy` command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleasedService {
    /// It is stateful.
    Members,
    /// Most of its builds have a `preDeploy` command.
    Migrating,
    /// It has canaries.
    Canaried,
    /// It is stateful, and has a volume that grows.
    Database,
    /// It has a volume that grows.
    Cache,
}

impl ReleasedService {
    /// All of them. The last two have volumes.
    pub const ALL: &[ReleasedService] = {
        use ReleasedService::*;
        &[Members, Migrating, Canaried, Database, Cache]
    };

    /// Returns whether its instances have a volume.
    pub fn has_volume(self) -> bool {
        matches!(self, ReleasedService::Database | ReleasedService::Cache)
    }

    /// Returns the service's ID.
    pub fn id(self) -> &'static str {
        match self {
            ReleasedService::Members => "/members",
            ReleasedService::Migrating => "/shop/back",
            ReleasedService::Canaried => "/shop/front",
            ReleasedService::Database => "/dev/db",
            ReleasedService::Cache => "/dev/cache",
        }
    }
}

/// A built-in scheduler's part in a contest between small tasks and one that needs a whole agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contest {
    /// Keeps the cluster full of small jobs, with more of them queued.
    SmallJobs,
    /// Submits the large service, or the large job besides the small ones.
    LargeTask,
    /// Submits the large service, and deletes it before its room is free.
    WithdrawnService,
}

impl Contest {
    /// When the large task is submitted.
    pub const LARGE_AT: u64 = 15 * SECOND;
    /// When it is withdrawn.
    pub const WITHDRAWN_AT: u64 = Contest::LARGE_AT + 4 * SECOND;
    /// The shortest and the longest duration of a job.
    pub const JOB_DURATION: (u64, u64) = (2 * SECOND, 4 * SECOND);
}

impl FrameworkSpec {
    /// Returns a framework that runs short tasks.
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
            is_elastic: false,
            is_calm: false,
            contest: None,
            released: &[],
            moves_instances: false,
            recreates_services: false,
            has_task_sets: false,
        }
    }

    /// Returns a framework that keeps `count` tasks running.
    pub fn service(count: usize) -> FrameworkSpec {
        FrameworkSpec {
            kind: WorkloadKind::Service(count),
            role: "service".to_owned(),
            ..FrameworkSpec::batch()
        }
    }

    /// Returns the Marathon scheduler.
    pub fn services(has_volumes: bool) -> FrameworkSpec {
        FrameworkSpec {
            role: "services".to_owned(),
            ..FrameworkSpec::with_kind(WorkloadKind::Services { has_volumes })
        }
    }

    /// Returns the Chronos scheduler.
    pub fn jobs() -> FrameworkSpec {
        FrameworkSpec::with_kind(WorkloadKind::Jobs)
    }

    /// Returns a framework with the given workload and a role named after it.
    pub fn with_kind(kind: WorkloadKind) -> FrameworkSpec {
        FrameworkSpec {
            kind,
            role: format!("{kind:?}").to_lowercase().replace(['(', ')'], ""),
            ..FrameworkSpec::batch()
        }
    }

    /// Returns whether this is a service scheduler whose services a load balancer routes to.
    pub fn has_balancer(&self) -> bool {
        self.kind.is_built_in() && self.kind != WorkloadKind::Jobs && !self.is_elastic
    }

    /// Draws a random framework configuration.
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
            // Every cluster has frameworks that run tasks.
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
            // A framework that changes its roles would have to resend its offer constraints.
            rack: (kind != WorkloadKind::Rough && random.chance(150)).then(|| random.index(RACKS)),
            is_elastic: false,
            is_calm: false,
            contest: None,
            released: &[],
            moves_instances: false,
            recreates_services: false,
            has_task_sets: false,
        }
    }
}

/// The number of racks, to which agents are assigned round robin.
pub const RACKS: usize = 2;

/// An executor's CPUs, in thousandths.
pub const EXECUTOR_CPUS: i64 = 200;
/// An executor's memory, in megabytes.
pub const EXECUTOR_MEM: i64 = 64;
/// An executor's disk space, in megabytes.
pub const EXECUTOR_DISK: i64 = 10;

/// Returns the total of a scalar resource, in thousandths.
pub(crate) fn scalar_millis(resources: &[wire::Resource], name: &str) -> i64 {
    let named = resources.iter().filter(|it| it.name == name);
    let values = named.filter_map(|it| it.scalar);
    values.map(|it| it.value * 1000.0).sum::<f64>().round() as i64
}

/// The executor that a framework specified for a task.
#[derive(Clone, Debug)]
pub struct ExecutorPlan {
    /// The executor ID.
    pub id: String,
    /// Whether it is the default executor rather than a custom one.
    pub is_default: bool,
    /// The tasks of the task's group, in order, or only the task itself.
    pub launched_together: Vec<String>,
}

/// A task as its framework specified it: the checkers' source of truth.
#[derive(Clone, Debug)]
pub struct TaskPlan {
    /// The task ID, unique within the run.
    pub id: String,
    /// The framework's number.
    pub framework: usize,
    /// The agent's number.
    pub agent: usize,
    /// CPUs, in thousandths.
    pub cpus: i64,
    /// Memory, in megabytes.
    pub mem: i64,
    /// The task's port, if any.
    pub port: Option<u64>,
    /// The ID of its persistent volume, if any.
    pub volume: Option<String>,
    /// Its executor, which uses additional resources; `None` for a command task.
    pub executor: Option<ExecutorPlan>,
    /// How long the task runs; `None` means forever.
    pub runs_for: Option<u64>,
    /// Whether the task exits successfully if it is not killed.
    pub succeeds: bool,
    /// Whether its container fails to start.
    pub fails_to_launch: bool,
    /// The delay until its health check's first result, if it has one.
    pub first_health_result: Option<u64>,
}

impl TaskPlan {
    /// Draws a task with random resources, duration and outcome.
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
