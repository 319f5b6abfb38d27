//! Simulation plans. A plan holds the cluster configuration and all faults and operator actions,
//! and is drawn from the seed before the first event. Shrinking removes steps from it.

use crate::{
    autoscaler::plan::{AutoscalerFault, AutoscalerSpec},
    clock::{MILLI, SECOND},
    network::{NetworkQuality, SimHost},
    workload::FrameworkSpec,
};
use std::collections::BTreeSet;

/// The configuration of a simulated cluster.
#[derive(Clone, Debug)]
pub struct ClusterSpec {
    /// The seed of all random choices.
    pub seed: u64,
    /// The initial number of masters, all of them voters.
    pub masters: usize,
    /// The newest cluster version that masters support until they are upgraded.
    pub initial_version: u64,
    /// The number of agents.
    pub agents: usize,
    /// The behavior of each framework.
    pub frameworks: Vec<FrameworkSpec>,
    /// The number of forward clock jumps in the plan, each of at most one second.
    pub clock_jumps: u64,
    /// The number of state service clients.
    pub state_clients: usize,
    /// Duration of the phase with faults and new work, in nanoseconds.
    pub duration: u64,
    /// Time allowed for the cluster to converge afterward.
    pub convergence_timeout: u64,
    /// Network latency and loss.
    pub network: NetworkQuality,
    /// Minimum and maximum fsync latency.
    pub sync_latency: (u64, u64),
    /// Maximum clock drift, in nanoseconds per second.
    pub drift: i64,
    /// Timeouts and intervals of the state machines.
    pub timing: ClusterTiming,
    /// Limits of the I/O shells.
    pub limits: ShellLimits,
    /// The cluster autoscaler, if there is one. An agent then runs only while its host has a node.
    pub autoscaler: Option<AutoscalerSpec>,
}

/// Timeouts and intervals of the state machines, which flags set in production.
#[derive(Clone, Copy, Debug)]
pub struct ClusterTiming {
    /// Interval between HEARTBEAT events.
    pub heartbeat_interval: u64,
    /// Interval between agent pings.
    pub ping_timeout: u64,
    /// Number of unanswered pings after which an agent is unreachable.
    pub max_ping_timeouts: u32,
    /// Time within which a disconnected agent must reregister.
    pub reregister_timeout: u64,
    /// Age at which an offer is rescinded.
    pub offer_timeout: Option<u64>,
    /// The allocation interval, which is also the minimum duration of a decline filter.
    pub allocation_interval: u64,
    /// Initial and maximum time that an agent waits for an acknowledgement.
    pub update_retry_backoff: (u64, u64),
}

impl ClusterTiming {
    /// The Mesos defaults divided by about six, so that short runs reach the timeouts.
    pub const QUICK: ClusterTiming = ClusterTiming {
        heartbeat_interval: 2 * SECOND,
        ping_timeout: 2 * SECOND,
        max_ping_timeouts: 5,
        reregister_timeout: 30 * SECOND,
        offer_timeout: Some(20 * SECOND),
        allocation_interval: SECOND,
        update_retry_backoff: (2 * SECOND, 20 * SECOND),
    };
}

/// Limits of the I/O shells. Small values make runs reach them.
#[derive(Clone, Copy, Debug)]
pub struct ShellLimits {
    /// Maximum number of messages queued for a slow reader.
    pub stream_queue: usize,
    /// Maximum number of steps in one log entry.
    pub max_entry_steps: usize,
    /// Uncommitted bytes at which the leader pauses stepping.
    pub max_in_flight_bytes: usize,
    /// Bytes of log retained behind the state store.
    pub log_retention_bytes: u64,
    /// Interval between flushes of the state store.
    pub flush_interval: u64,
    /// Maximum bytes of entries in one Raft message.
    pub max_message_bytes: u64,
    /// Number of records at which an agent's checkpoint log is compacted.
    pub compaction_records: usize,
    /// Number of records that an agent buffers for a failing disk before it pauses inputs.
    pub max_held_records: usize,
    /// Number of records that fit in an agent's reserved disk space.
    pub reserve_records: usize,
    /// Maximum number of agents that a new leader invites at a time.
    pub max_invitations: usize,
    /// Work budget of one allocation slice.
    pub allocation_budget: u32,
}

impl ShellLimits {
    /// Approximately the production limits.
    pub const PRODUCTION: ShellLimits = ShellLimits {
        stream_queue: 32_768,
        max_entry_steps: 512,
        max_in_flight_bytes: 16 << 20,
        log_retention_bytes: 16 << 20,
        flush_interval: SECOND,
        max_message_bytes: 1 << 20,
        compaction_records: 10_000,
        max_held_records: 100_000,
        reserve_records: 1000,
        max_invitations: 1024,
        allocation_budget: 20_000,
    };

    /// Limits that are reached constantly.
    pub const TIGHT: ShellLimits = ShellLimits {
        stream_queue: 400,
        max_entry_steps: 4,
        max_in_flight_bytes: 4 << 10,
        log_retention_bytes: 2 << 10,
        flush_interval: SECOND / 4,
        max_message_bytes: 2 << 10,
        compaction_records: 40,
        max_held_records: 100,
        reserve_records: 10,
        max_invitations: 1,
        allocation_budget: 8,
    };
}

/// An injected fault.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    /// A master's process crashes and is restarted later.
    CrashMaster {
        /// The master to crash, unless the leader is targeted.
        master: usize,
        /// Crash the current leader instead, if there is one.
        target_leader: bool,
        /// The host loses power, so peers and clients are not notified.
        power_loss: bool,
        /// The downtime.
        duration: u64,
    },
    /// A process is paused.
    Pause {
        /// The host of the process.
        host: SimHost,
        /// Pause the current leader instead, if there is one.
        target_leader: bool,
        /// The length of the pause.
        duration: u64,
    },
    /// Several hosts freeze at once, with all their processes.
    Freeze {
        /// The hosts.
        hosts: BTreeSet<SimHost>,
        /// Their monotonic clocks stop too, as on a suspended host.
        suspended: bool,
        /// The length of the freeze.
        duration: u64,
    },
    /// A master's timers fire late, as on a host with saturated CPUs. Network input is still read
    /// on time.
    LateTimers {
        /// The affected master, unless the leader is targeted.
        master: usize,
        /// Target the current leader instead, if there is one.
        target_leader: bool,
        /// The maximum delay.
        by: u64,
        /// How long the fault lasts.
        duration: u64,
    },
    /// An agent's process crashes; its containers keep running.
    CrashAgent {
        /// The agent's number.
        agent: usize,
        /// The downtime.
        duration: u64,
    },
    /// An agent's host reboots, which kills its containers.
    RebootAgent {
        /// The agent's number.
        agent: usize,
        /// The downtime.
        duration: u64,
    },
    /// An agent's containers are removed while its process is down.
    PruneAgent {
        /// The agent's number.
        agent: usize,
        /// The downtime.
        duration: u64,
    },
    /// An agent's work directory and containers are deleted.
    WipeAgent {
        /// The agent's number.
        agent: usize,
        /// The downtime.
        duration: u64,
    },
    /// An agent's checkpoints are deleted while it is down. Its containers and volumes remain.
    LoseCheckpoints {
        /// The agent's number.
        agent: usize,
        /// The downtime.
        duration: u64,
    },
    /// An agent gets SIGUSR1. It leaves the cluster, and later joins under a new ID.
    AgentLeaves {
        /// The agent's number.
        agent: usize,
        /// The downtime.
        duration: u64,
    },
    /// A scheduler crashes and is restarted later.
    CrashFramework {
        /// The framework's number.
        framework: usize,
        /// The downtime.
        duration: u64,
    },
    /// A second scheduler of the same framework subscribes while the first is still running.
    SchedulerFailover {
        /// The framework's number.
        framework: usize,
    },
    /// A scheduler stops reading its events.
    SlowReader {
        /// The framework's number.
        framework: usize,
        /// How long the fault lasts.
        duration: u64,
    },
    /// A network partition blocks traffic from one group of hosts to another.
    Partition {
        /// The sending hosts.
        from: BTreeSet<SimHost>,
        /// The receiving hosts.
        to: BTreeSet<SimHost>,
        /// Block the reverse direction too.
        symmetric: bool,
        /// How long the partition lasts.
        duration: u64,
    },
    /// The current leader is partitioned from the other masters.
    PartitionLeader {
        /// Partition it from all other hosts too.
        clients: bool,
        /// The leader still receives messages.
        one_way: bool,
        /// How long the partition lasts.
        duration: u64,
    },
    /// All connections of a host are reset.
    ResetConnections {
        /// The affected host.
        host: SimHost,
    },
    /// A master's disk becomes slow.
    SlowDisk {
        /// The affected master, unless the leader is targeted.
        master: usize,
        /// Target the current leader instead, if there is one.
        target_leader: bool,
        /// The slowdown factor; [`crate::disk::HUNG_DISK_FACTOR`] makes the disk hang.
        factor: u64,
        /// How long the fault lasts.
        duration: u64,
    },
    /// A master's next fsync fails.
    FailSync {
        /// The master's number.
        master: usize,
        /// The downtime after the failure.
        duration: u64,
    },
    /// A disk is full.
    FullDisk {
        /// The affected master or agent.
        host: SimHost,
        /// How long the disk stays full.
        duration: u64,
    },
    /// A master crashes and loses its disk, then rejoins as a new node.
    LoseDisk {
        /// The master's number.
        master: usize,
        /// The downtime.
        duration: u64,
    },
    /// A host's clock jumps forward.
    ClockJump {
        /// The affected host.
        host: SimHost,
        /// The size of the jump.
        by: u64,
    },
    /// A host's clock changes its rate.
    ClockDrift {
        /// The affected host.
        host: SimHost,
        /// The drift in nanoseconds per second.
        drift: i64,
    },
    /// A host's wall clock is set.
    SetWallClock {
        /// The affected host.
        host: SimHost,
        /// The resulting offset from true time, in seconds.
        error: i64,
    },
    /// The leader is asked to transfer leadership.
    TransferLeadership {
        /// The number of the target master.
        to: usize,
    },
    /// The leader steps down.
    StepDown,
    /// The next step of the leader's state machine panics.
    Panic,
    /// The operator takes a backup.
    Backup,
    /// All masters lose their disks. One restores the backup and the others join it.
    Restore {
        /// The downtime of all masters.
        duration: u64,
    },
    /// An agent sends a message that violates the protocol.
    InvalidAgentMessage {
        /// The agent's number.
        agent: usize,
    },
    /// A master restarts with a newer release.
    Upgrade {
        /// The master's number.
        master: usize,
        /// The downtime.
        duration: u64,
    },
    /// The cluster autoscaler or its provider fails.
    Autoscaler(AutoscalerFault),
}

/// An action of the simulated operator.
#[derive(Clone, Debug, PartialEq)]
pub enum OperatorAction {
    /// Sets or removes a quota.
    Quota {
        /// The role.
        role: String,
        /// The limit in whole CPUs.
        limit: Option<u64>,
        /// The guarantee in whole CPUs.
        guarantee: Option<u64>,
        /// Apply the quota even if it is below the role's current usage.
        force: bool,
    },
    /// Reserves half a CPU on an agent.
    Reserve {
        /// The agent's number.
        agent: usize,
        /// The role of the reservation.
        role: String,
    },
    /// Unreserves half a CPU on an agent.
    Unreserve {
        /// The agent's number.
        agent: usize,
        /// The role of the reservation.
        role: String,
    },
    /// Sets a weight.
    Weight {
        /// The role.
        role: String,
        /// The weight in millionths.
        millionths: u64,
    },
    /// Drains an agent.
    Drain {
        /// The agent's number.
        agent: usize,
        /// Mark the agent gone once it is drained.
        mark_gone: bool,
    },
    /// Drains an agent gracefully.
    DrainGracefully {
        /// The agent's number.
        agent: usize,
        /// Seconds until the remaining tasks are killed.
        deadline: u64,
    },
    /// Stops offering an agent's resources.
    Deactivate {
        /// The agent's number.
        agent: usize,
    },
    /// Resumes offering an agent's resources.
    Reactivate {
        /// The agent's number.
        agent: usize,
    },
    /// Marks an agent gone.
    MarkGone {
        /// The agent's number.
        agent: usize,
    },
    /// Removes a framework.
    Teardown {
        /// The framework's number.
        framework: usize,
    },
    /// Kills a task of a framework.
    Kill {
        /// The framework's number.
        framework: usize,
    },
    /// Replaces the maintenance schedule with one for these agents' hosts.
    Schedule {
        /// The agents' numbers.
        agents: BTreeSet<usize>,
    },
    /// Starts maintenance on an agent's host.
    MachineDown {
        /// The agent's number.
        agent: usize,
    },
    /// Ends maintenance on an agent's host.
    MachineUp {
        /// The agent's number.
        agent: usize,
    },
    /// Requests an explanation of the allocator's decisions.
    Explain {
        /// The framework to explain.
        framework: Option<usize>,
        /// The role to explain.
        role: Option<String>,
    },
    /// Sends the invalid request with this index.
    InvalidRequest(usize),
    /// Raises the cluster version to the newest that all masters support.
    RaiseVersion,
    /// Lets the role `winner` preempt the role `loser`.
    AllowPreemption {
        /// The role with the higher priority.
        winner: &'static str,
        /// The role whose tasks are killed.
        loser: &'static str,
    },
    /// Changes teams or grants. It has the body of `/tepui/v1/teams/update`.
    ChangeTeams(serde_json::Value),
}

/// One step of a plan.
#[derive(Clone, Debug, PartialEq)]
pub enum PlanStep {
    /// A fault to inject.
    Fault(Fault),
    /// An operator action.
    Action(OperatorAction),
}

/// A complete simulation plan.
#[derive(Clone, Debug)]
pub struct SimPlan {
    /// The cluster configuration.
    pub cluster: ClusterSpec,
    /// The steps with their times, in chronological order.
    pub steps: Vec<(u64, PlanStep)>,
}

impl SimPlan {
    /// Returns the plan with only the steps at the given indices.
    #[must_use]
    pub fn retain_steps(mut self, indices: &[usize]) -> SimPlan {
        let steps = std::mem::take(&mut self.steps).into_iter().enumerate();
        let is_kept = |(number, step)| indices.contains(&number).then_some(step);
        self.steps = steps.filter_map(is_kept).collect();
        self
    }

    /// Returns the plan cut off at `duration`.
    #[must_use]
    pub fn truncate(mut self, duration: u64) -> SimPlan {
        self.cluster.duration = self.cluster.duration.min(duration);
        self.steps.retain(|(at, _)| *at < duration);
        self
    }

    /// Returns the plan with a reliable network, fast disks and accurate clocks.
    #[must_use]
    pub fn with_reliable_environment(mut self) -> SimPlan {
        let healthy = ClusterSpec::healthy(self.cluster.seed);
        self.cluster.network = healthy.network;
        self.cluster.sync_latency = healthy.sync_latency;
        self.cluster.drift = healthy.drift;
        self
    }
}

impl ClusterSpec {
    /// Returns a cluster with a reliable network, fast disks and accurate clocks.
    pub fn healthy(seed: u64) -> ClusterSpec {
        ClusterSpec {
            seed,
            masters: 3,
            initial_version: tepui_state::VERSION,
            agents: 4,
            frameworks: vec![FrameworkSpec::batch(), FrameworkSpec::service(4)],
            clock_jumps: 0,
            state_clients: 0,
            duration: 30 * SECOND,
            convergence_timeout: 90 * SECOND,
            network: NetworkQuality::RELIABLE,
            sync_latency: (MILLI / 5, 2 * MILLI),
            drift: 0,
            timing: ClusterTiming::QUICK,
            limits: ShellLimits::PRODUCTION,
            autoscaler: None,
        }
    }
}
