//! A plan: what is simulated, and everything that is done to it, drawn from the seed before the
//! first event. A shorter history is a plan with fewer of its parts.

use crate::{
    clock::{MILLI, SECOND},
    network::{NetworkQuality, SimHost},
    workload::FrameworkSpec,
};
use std::collections::BTreeSet;

/// What is simulated.
#[derive(Clone, Debug)]
pub struct ClusterSpec {
    /// Of everything that is drawn.
    pub seed: u64,
    /// Masters at the beginning, all of them voters.
    pub masters: usize,
    /// The newest cluster version that masters support until they are upgraded.
    pub initial_version: u64,
    /// Agents.
    pub agents: usize,
    /// What each framework does.
    pub frameworks: Vec<FrameworkSpec>,
    /// How often a clock leaps forward, by a second at most.
    pub clock_jumps: u64,
    /// Clients of the state service.
    pub state_clients: usize,
    /// How long there are faults and new work, in nanoseconds.
    pub duration: u64,
    /// How long there is time afterwards to bring everything to its end.
    pub convergence_timeout: u64,
    /// The network.
    pub network: NetworkQuality,
    /// Shortest and longest sync of a disk.
    pub sync_latency: (u64, u64),
    /// Clocks gain or lose up to this many nanoseconds a second.
    pub drift: i64,
    /// Clocks of the machines.
    pub timing: ClusterTiming,
    /// Limits inside of the shells.
    pub limits: ShellLimits,
}

/// Clocks of the machines, as the flags of the same names set them.
#[derive(Clone, Copy, Debug)]
pub struct ClusterTiming {
    /// Between two HEARTBEATs.
    pub heartbeat_interval: u64,
    /// Between two pings of an agent.
    pub ping_timeout: u64,
    /// Pings without an answer until an agent is unreachable.
    pub max_ping_timeouts: u32,
    /// How long an agent may stay away.
    pub reregister_timeout: u64,
    /// Age at which an offer is taken back.
    pub offer_timeout: Option<u64>,
    /// Shortest time that a refusal holds.
    pub allocation_interval: u64,
    /// First and last wait of an agent for an acknowledgement.
    pub update_retry_backoff: (u64, u64),
}

impl ClusterTiming {
    /// Mesos' values divided by about six, so that minutes hold what hours would.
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

/// Limits inside of the shells; small, so that they are met.
#[derive(Clone, Copy, Debug)]
pub struct ShellLimits {
    /// Messages that may wait for a slow reader.
    pub stream_queue: usize,
    /// Steps of one drain.
    pub max_entry_steps: usize,
    /// Bytes proposed and not committed before stepping pauses.
    pub max_in_flight_bytes: usize,
    /// Bytes of the log kept behind the rows.
    pub log_retention_bytes: u64,
    /// Between two flushes of rows.
    pub flush_interval: u64,
    /// Bytes of entries in one message between masters.
    pub max_message_bytes: u64,
    /// Records of an agent's log until it is written anew.
    pub compaction_records: usize,
    /// Records that an agent holds for a disk that refuses until inputs wait.
    pub max_held_records: usize,
    /// Records that fit into the reserve of an agent.
    pub reserve_records: usize,
    /// Agents that are invited to a new leader at a time.
    pub max_invitations: usize,
    /// Work of one slice of an allocation.
    pub allocation_budget: u32,
}

impl ShellLimits {
    /// Of production, roughly.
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

    /// Met all the time.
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

/// Something that goes wrong.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    /// A master's process dies; `lead` for whoever leads then. It is started again after a while.
    CrashMaster {
        /// Which, unless the leader is meant.
        master: usize,
        /// Whoever leads.
        target_leader: bool,
        /// With its machine: its peers and clients hear nothing.
        power_loss: bool,
        /// For how long.
        duration: u64,
    },
    /// A process stands still.
    Pause {
        /// Whose.
        host: SimHost,
        /// Whoever leads, in its place.
        target_leader: bool,
        /// For how long.
        duration: u64,
    },
    /// Whole machines stand still together, with everything that runs on them.
    Freeze {
        /// The hosts.
        hosts: BTreeSet<SimHost>,
        /// Their steady clocks stand still as well, as those of a suspended machine do.
        suspended: bool,
        /// For how long.
        duration: u64,
    },
    /// A master's timers ring late, as on a machine whose cores are all busy; what comes through the
    /// network is read in time.
    LateTimers {
        /// Whose, unless the leader is meant.
        master: usize,
        /// Whoever leads.
        target_leader: bool,
        /// At most by so much.
        by: u64,
        /// For how long.
        duration: u64,
    },
    /// An agent's process dies; its containers live on.
    CrashAgent {
        /// Which.
        agent: usize,
        /// For how long.
        duration: u64,
    },
    /// An agent's machine is booted: its containers are dead.
    RebootAgent {
        /// Which.
        agent: usize,
        /// For how long.
        duration: u64,
    },
    /// An agent's containers are removed while its process is down.
    PruneAgent {
        /// Which.
        agent: usize,
        /// For how long.
        duration: u64,
    },
    /// An agent's work folder and containers are deleted.
    WipeAgent {
        /// Which.
        agent: usize,
        /// For how long it is down.
        duration: u64,
    },
    /// A scheduler dies and another one takes its place.
    CrashFramework {
        /// Which.
        framework: usize,
        /// For how long there is none.
        duration: u64,
    },
    /// A second scheduler of the same framework subscribes while the first one lives.
    SchedulerFailover {
        /// Which.
        framework: usize,
    },
    /// A scheduler stops reading its events.
    SlowReader {
        /// Which.
        framework: usize,
        /// For how long.
        duration: u64,
    },
    /// Nothing gets from one group of hosts to the other.
    Partition {
        /// From these.
        from: BTreeSet<SimHost>,
        /// To these.
        to: BTreeSet<SimHost>,
        /// And not back either.
        symmetric: bool,
        /// For how long.
        duration: u64,
    },
    /// Whoever leads is cut off from the other masters, and from the clients if `clients`.
    PartitionLeader {
        /// From clients as well.
        clients: bool,
        /// Messages still come in.
        one_way: bool,
        /// For how long.
        duration: u64,
    },
    /// Every connection of a host breaks.
    ResetConnections {
        /// Whose.
        host: SimHost,
    },
    /// A master's disk becomes slow; `lead` for whoever leads then.
    SlowDisk {
        /// Whose, unless the leader's is meant.
        master: usize,
        /// Whoever leads.
        target_leader: bool,
        /// How many times as slow; [`crate::disk::HANGS`] when it hangs.
        factor: u64,
        /// For how long.
        duration: u64,
    },
    /// A master's next sync fails.
    FailSync {
        /// Whose.
        master: usize,
        /// How long it is down then.
        duration: u64,
    },
    /// A disk is full.
    FullDisk {
        /// Whose: a master's or an agent's.
        host: SimHost,
        /// For how long.
        duration: u64,
    },
    /// A master dies, and its disk turns out to be damaged: it joins anew as somebody else.
    LoseDisk {
        /// Whose.
        master: usize,
        /// For how long it is down.
        duration: u64,
    },
    /// A process' clock leaps forward.
    ClockJump {
        /// Whose.
        host: SimHost,
        /// By how much.
        by: u64,
    },
    /// A process' clock runs at another speed.
    ClockDrift {
        /// Whose.
        host: SimHost,
        /// Nanoseconds a second.
        drift: i64,
    },
    /// Somebody sets a wall clock.
    SetWallClock {
        /// Whose.
        host: SimHost,
        /// Seconds by which it is wrong then.
        error: i64,
    },
    /// The leader is asked to hand its leadership over.
    TransferLeadership {
        /// To which master.
        to: usize,
    },
    /// The leader gives up.
    StepDown,
    /// The next step of the leader's machine panics.
    Panic,
    /// The operator makes a backup.
    Backup,
    /// Every master and its disk is lost; the backup is restored, and other masters join.
    Restore {
        /// How long nobody is there.
        duration: u64,
    },
    /// An agent says what no agent should.
    InvalidAgentMessage {
        /// Which.
        agent: usize,
    },
    /// A master is started again with a newer release.
    Upgrade {
        /// Which.
        master: usize,
        /// For how long it is down.
        duration: u64,
    },
}

/// Something that the operator does.
#[derive(Clone, Debug, PartialEq)]
pub enum OperatorAction {
    /// Sets or removes a quota.
    Quota {
        /// Of which role.
        role: String,
        /// Limit in whole cpus.
        limit: Option<u64>,
        /// Whole cpus that are kept for it.
        guarantee: Option<u64>,
        /// Also below what the role has.
        force: bool,
    },
    /// Reserves half a cpu of an agent.
    Reserve {
        /// Which.
        agent: usize,
        /// For which role.
        role: String,
    },
    /// Gives a reserved half of a cpu back.
    Unreserve {
        /// Which.
        agent: usize,
        /// Of which role.
        role: String,
    },
    /// Sets a weight.
    Weight {
        /// Of which role.
        role: String,
        /// Millionths.
        millionths: u64,
    },
    /// Drains an agent.
    Drain {
        /// Which.
        agent: usize,
        /// Marks it gone at the end.
        mark_gone: bool,
    },
    /// Takes no more offers of an agent.
    Deactivate {
        /// Which.
        agent: usize,
    },
    /// Offers an agent again.
    Reactivate {
        /// Which.
        agent: usize,
    },
    /// Marks an agent gone.
    MarkGone {
        /// Which.
        agent: usize,
    },
    /// Removes a framework.
    Teardown {
        /// Which.
        framework: usize,
    },
    /// Kills a task of a framework.
    Kill {
        /// Of which.
        framework: usize,
    },
    /// Schedules maintenance of the machines of some agents, and of no others.
    Schedule {
        /// Which.
        agents: BTreeSet<usize>,
    },
    /// Takes the machine of an agent down.
    MachineDown {
        /// Which.
        agent: usize,
    },
    /// The machine of an agent is up again.
    MachineUp {
        /// Which.
        agent: usize,
    },
    /// Asks why offers are made as they are.
    Explain {
        /// To which framework.
        framework: Option<usize>,
        /// For which role.
        role: Option<String>,
    },
    /// Makes the mistake of this number.
    InvalidRequest(usize),
    /// Raises the version of the cluster, if every master knows the next one.
    RaiseVersion,
}

/// One part of a plan.
#[derive(Clone, Debug, PartialEq)]
pub enum PlanStep {
    /// Goes wrong.
    Fault(Fault),
    /// Is done.
    Action(OperatorAction),
}

/// A whole plan.
#[derive(Clone, Debug)]
pub struct SimPlan {
    /// What is simulated.
    pub cluster: ClusterSpec,
    /// What is done to it and when, by time.
    pub steps: Vec<(u64, PlanStep)>,
}

impl SimPlan {
    /// The same with some of its parts only.
    #[must_use]
    pub fn retain_steps(mut self, indices: &[usize]) -> SimPlan {
        let steps = std::mem::take(&mut self.steps).into_iter().enumerate();
        let is_kept = |(number, step)| indices.contains(&number).then_some(step);
        self.steps = steps.filter_map(is_kept).collect();
        self
    }

    /// The same, ending earlier.
    #[must_use]
    pub fn truncate(mut self, duration: u64) -> SimPlan {
        self.cluster.duration = self.cluster.duration.min(duration);
        self.steps.retain(|(at, _)| *at < duration);
        self
    }

    /// The same on a good network with good disks and clocks.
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
    /// A quiet cluster in which everything is as it should be.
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
        }
    }
}
