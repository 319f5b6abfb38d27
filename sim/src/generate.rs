//! Generates plans from a seed: a cluster configuration, faults and operator actions.

use crate::{
    autoscaler,
    clock::{MILLI, SECOND},
    disk::HUNG_DISK_FACTOR,
    network::{NetworkQuality, SimHost},
    plan::{ClusterSpec, ClusterTiming, Fault, OperatorAction, PlanStep, ShellLimits, SimPlan},
    random::SimRng,
    workload::{FrameworkSpec, ReleasedService, WorkloadKind},
};
use std::collections::BTreeSet;

/// The kind of cluster for which a plan is generated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanProfile {
    /// A small cluster; hundreds of runs take a few seconds.
    Small,
    /// Five masters, a hundred agents, ten frameworks.
    Large,
    /// A small cluster with the Marathon scheduler.
    Services,
    /// A small cluster with the Chronos scheduler, whose host's wall clock is changed.
    Jobs,
    /// A small cluster with the Marathon scheduler, whose users define pods.
    Pods,
    /// A small cluster with a framework that uses custom executors and task groups.
    Executors,
    /// A cluster with both built-in schedulers, whose agents the cluster autoscaler creates.
    Autoscaler,
}

impl SimPlan {
    /// Generates a plan with faults of every kind.
    pub fn draw(seed: u64, profile: PlanProfile) -> SimPlan {
        let mut plan = SimPlan::draw_without_releases(seed, profile);
        if matches!(profile, PlanProfile::Services | PlanProfile::Pods) {
            add_releases(&mut plan);
        }
        if profile == PlanProfile::Jobs && seed.is_multiple_of(2) {
            // The feature gate refuses gangs at older versions.
            plan.cluster.initial_version = tepui_state::VERSION;
            plan.cluster.frameworks[0].has_task_sets = true;
        }
        plan
    }

    /// Generates a plan in which users define no [`ReleasedService`].
    pub(crate) fn draw_without_releases(seed: u64, profile: PlanProfile) -> SimPlan {
        let mut random = SimRng::new(seed, "plan");
        let mut cluster = draw_cluster(seed, profile, &mut random);
        if profile == PlanProfile::Autoscaler {
            cluster = autoscaler::plan::draw_cluster(cluster, &mut random);
        }
        let mut steps = Vec::new();
        // Half of a run's faults come from three kinds, so that rare faults also overlap with
        // themselves.
        let favorites: Vec<u64> = (0..3).map(|_| random.below(FAULT_KINDS)).collect();
        let mean = *random.pick(&[SECOND / 2, SECOND, 2 * SECOND, 4 * SECOND]);
        let mut at = 2 * SECOND;
        loop {
            at += random.between(mean / 4, mean * 2);
            if at >= cluster.duration {
                break;
            }
            let kind = if random.chance(500) {
                *random.pick(&favorites)
            } else {
                random.below(FAULT_KINDS)
            };
            steps.push((at, PlanStep::Fault(draw_fault(kind, &cluster, &mut random))));
        }
        let mut at = 3 * SECOND;
        loop {
            at += random.between(SECOND, 8 * SECOND);
            if at >= cluster.duration {
                break;
            }
            steps.push((at, PlanStep::Action(draw_action(&cluster, &mut random))));
        }
        if profile == PlanProfile::Jobs {
            steps.extend(draw_clock_changes(&cluster, &mut random));
        }
        if matches!(
            profile,
            PlanProfile::Services | PlanProfile::Pods | PlanProfile::Jobs
        ) {
            add_control_plane_faults(&mut cluster, &mut steps);
        }
        steps.sort_by_key(|(at, _)| *at);
        add_graceful_drains(&mut steps, seed);
        let leaps = steps
            .iter()
            .filter(|(_, it)| matches!(it, PlanStep::Fault(Fault::ClockJump { .. })));
        cluster.clock_jumps = leaps.count() as u64;
        let mut plan = SimPlan { cluster, steps };
        if profile == PlanProfile::Autoscaler {
            autoscaler::plan::add_faults(&mut plan, &mut random);
        }
        plan
    }
}

/// Gives half of the plans users who release builds, and the faults that test them. Half of those with
/// apps have volumes.
fn add_releases(SimPlan { cluster, steps }: &mut SimPlan) {
    let mut random = SimRng::new(cluster.seed, "released services");
    if random.chance(500) {
        return;
    }
    // The feature gate refuses these services at older versions.
    cluster.initial_version = tepui_state::VERSION;
    let scheduler = &mut cluster.frameworks[0];
    scheduler.released = &ReleasedService::ALL[..3];
    scheduler.moves_instances = SimRng::new(cluster.seed, "moves").chance(500);
    scheduler.recreates_services = SimRng::new(cluster.seed, "deletions").chance(250);
    if scheduler.kind != WorkloadKind::Pods && random.chance(500) {
        scheduler.kind = WorkloadKind::Services { has_volumes: true };
        scheduler.released = ReleasedService::ALL;
        // The reservations of a removed framework would stay for ever.
        steps
            .retain(|(_, step)| !matches!(step, PlanStep::Action(OperatorAction::Teardown { .. })));
    }
    for _ in 0..random.below(4) {
        let agent = random.index(cluster.agents);
        let at = random.between(8 * SECOND, cluster.duration);
        if random.chance(300) {
            // The agent does not hear of its removal, or the masters do not.
            let cut = Fault::Partition {
                from: [SimHost::Agent(agent)].into(),
                to: (0..cluster.masters).map(SimHost::Master).collect(),
                symmetric: true,
                duration: random.between(SECOND, 25 * SECOND),
            };
            steps.push((at - random.below(2 * SECOND), PlanStep::Fault(cut)));
        }
        let removal = *random.pick(AgentRemoval::ALL);
        steps.extend(removal.steps(agent, at, draw_duration(&mut random)));
    }
    if random.chance(300) {
        let (host, at) = (SimHost::Framework(0), random.below(cluster.duration));
        let error = *random.pick(&[20, 7200, 30 * 3600]) * *random.pick(&[-1, 1]);
        let corrected_at = (at + draw_duration(&mut random)).min(cluster.duration - 1);
        for (at, error) in [(at, error), (corrected_at, 0)] {
            steps.push((at, PlanStep::Fault(Fault::SetWallClock { host, error })));
        }
    }
    if random.chance(200) {
        let slow = slow_leader_disk(cluster, random.between(5 * SECOND, 20 * SECOND));
        steps.push((random.below(cluster.duration), PlanStep::Fault(slow)));
    }
    steps.retain(|(at, _)| *at < cluster.duration);
    steps.sort_by_key(|(at, _)| *at);
}

/// Returns a fault with which the leader's syncs take 1.5 seconds on average.
pub(crate) fn slow_leader_disk(cluster: &ClusterSpec, duration: u64) -> Fault {
    let (low, high) = cluster.sync_latency;
    Fault::SlowDisk {
        master: 0,
        target_leader: true,
        factor: 3 * SECOND / (low + high),
        duration,
    }
}

/// A way to take an agent out of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AgentRemoval {
    Maintenance,
    Signal,
    DrainAndSignal,
    LostCheckpoints,
    MarkedGone,
    WipedDisk,
}

impl AgentRemoval {
    /// All of them. The last two give the agent's volumes up.
    pub(crate) const ALL: &[AgentRemoval] = {
        use AgentRemoval::*;
        &[
            Maintenance,
            Signal,
            DrainAndSignal,
            LostCheckpoints,
            MarkedGone,
            WipedDisk,
        ]
    };

    /// Returns the steps that remove an agent at `at`, and let its host return after `duration`.
    pub(crate) fn steps(self, agent: usize, at: u64, duration: u64) -> Vec<(u64, PlanStep)> {
        let action = |at, action| (at, PlanStep::Action(action));
        let fault = |fault| (at, PlanStep::Fault(fault));
        let (agents, mark_gone) = ([agent].into(), false);
        match self {
            AgentRemoval::Maintenance => vec![
                action(at - SECOND, OperatorAction::Schedule { agents }),
                action(at, OperatorAction::MachineDown { agent }),
                action(at + duration, OperatorAction::MachineUp { agent }),
            ],
            AgentRemoval::Signal => vec![fault(Fault::AgentLeaves { agent, duration })],
            AgentRemoval::DrainAndSignal => vec![
                action(at - 3 * SECOND, OperatorAction::Drain { agent, mark_gone }),
                fault(Fault::AgentLeaves { agent, duration }),
            ],
            AgentRemoval::LostCheckpoints => {
                vec![fault(Fault::LoseCheckpoints { agent, duration })]
            }
            AgentRemoval::MarkedGone => vec![action(at, OperatorAction::MarkGone { agent })],
            AgentRemoval::WipedDisk => vec![fault(Fault::WipeAgent { agent, duration })],
        }
    }
}

/// Adds faults that hit most of the cluster at once to a plan with a built-in scheduler.
fn add_control_plane_faults(cluster: &mut ClusterSpec, steps: &mut Vec<(u64, PlanStep)>) {
    let mut random = SimRng::new(cluster.seed, "control plane faults");
    let mut add = |at, fault| steps.push((at, PlanStep::Fault(fault)));
    let masters: BTreeSet<SimHost> = (0..cluster.masters).map(SimHost::Master).collect();
    let agents = || (0..cluster.agents).map(SimHost::Agent);
    let draw_time = |random: &mut SimRng| random.between(8 * SECOND, cluster.duration - SECOND);
    if random.chance(500) {
        // It outlasts the ping timeout, and usually the scheduler's timeouts too.
        let spared = random.chance(400).then(|| random.index(cluster.agents));
        let cut_off = agents().filter(|it| Some(*it) != spared.map(SimHost::Agent));
        let partition = Fault::Partition {
            from: cut_off.collect(),
            to: masters.clone(),
            symmetric: random.chance(700),
            duration: random.between(12 * SECOND, 40 * SECOND),
        };
        let at = random.between(6 * SECOND, cluster.duration / 2);
        add(at, partition);
    }
    if random.chance(300) {
        let (at, duration) = (draw_time(&mut random), random.between(SECOND, 20 * SECOND));
        let hosts = if random.chance(700) {
            agents().collect()
        } else {
            masters
        };
        for host in hosts {
            add(at, Fault::FullDisk { host, duration });
        }
    }
    // A restore repeats the job runs since the backup, which the checker of jobs forbids.
    if !cluster.frameworks[0].has_balancer() {
        return;
    }
    if random.chance(350) {
        let (at, duration) = (draw_time(&mut random), draw_duration(&mut random));
        add(random.between(3 * SECOND, at - SECOND), Fault::Backup);
        add(at, Fault::Restore { duration });
        // A restore takes acknowledged writes back, and would bring a removed framework back to life.
        cluster.state_clients = 0;
        steps.retain(|(_, it)| !matches!(it, PlanStep::Action(OperatorAction::Teardown { .. })));
    }
    cluster.frameworks[0].is_calm = random.chance(500);
}

/// Turns half of the deactivations into graceful drains, unless a master's wall clock is wrong: a
/// new leader reads the deadline by its own clock.
fn add_graceful_drains(steps: &mut [(u64, PlanStep)], seed: u64) {
    let is_clock_wrong = steps.iter().any(|(_, it)| {
        matches!(
            it,
            PlanStep::Fault(Fault::SetWallClock {
                host: SimHost::Master(_),
                ..
            })
        )
    });
    if is_clock_wrong {
        return;
    }
    let mut random = SimRng::new(seed, "graceful drains");
    for (_, step) in steps {
        if let PlanStep::Action(OperatorAction::Deactivate { agent }) = *step
            && random.chance(500)
        {
            let deadline = random.between(0, 10);
            *step = PlanStep::Action(OperatorAction::DrainGracefully { agent, deadline });
        }
    }
}

fn draw_cluster(seed: u64, profile: PlanProfile, random: &mut SimRng) -> ClusterSpec {
    let (masters, agents, frameworks) = match profile {
        PlanProfile::Small
        | PlanProfile::Services
        | PlanProfile::Jobs
        | PlanProfile::Pods
        | PlanProfile::Executors
        | PlanProfile::Autoscaler => (
            *random.pick(&[3, 3, 3, 5, 1]),
            random.between(2, 5) as usize,
            random.between(2, 4) as usize,
        ),
        PlanProfile::Large => (5, 100, 10),
    };
    let frameworks = match profile {
        PlanProfile::Services => with_other_frameworks(FrameworkSpec::services(false), random),
        PlanProfile::Jobs => with_other_frameworks(FrameworkSpec::jobs(), random),
        PlanProfile::Pods => {
            with_other_frameworks(FrameworkSpec::with_kind(WorkloadKind::Pods), random)
        }
        PlanProfile::Executors => {
            let spec = FrameworkSpec {
                kind: WorkloadKind::Executors,
                max_tasks: 20,
                ..FrameworkSpec::draw(random, 0)
            };
            with_other_frameworks(spec, random)
        }
        PlanProfile::Autoscaler => Vec::new(),
        PlanProfile::Small | PlanProfile::Large => (0..frameworks)
            .map(|number| FrameworkSpec::draw(random, number))
            .collect(),
    };
    ClusterSpec {
        seed,
        masters,
        initial_version: initial_version(seed),
        agents,
        frameworks,
        clock_jumps: 0,
        state_clients: random.between(0, 3) as usize,
        duration: random.between(20, 60) * SECOND,
        convergence_timeout: 120 * SECOND,
        network: NetworkQuality {
            delay_min: MILLI / 20,
            delay_max: *random.pick(&[MILLI / 2, 2 * MILLI, 20 * MILLI]),
            loss: *random.pick(&[0, 10, 50]),
            duplication: *random.pick(&[0, 10, 50]),
            delay_spikes: *random.pick(&[0, 10, 50]),
        },
        sync_latency: *random.pick(&[
            (MILLI / 5, 2 * MILLI),
            (MILLI, 10 * MILLI),
            (MILLI / 10, 50 * MILLI),
        ]),
        drift: *random.pick(&[0, 1_000_000, 100_000_000]),
        timing: ClusterTiming {
            offer_timeout: *random.pick(&[None, Some(5 * SECOND), Some(20 * SECOND)]),
            ..ClusterTiming::QUICK
        },
        limits: if random.chance(500) {
            ShellLimits::TIGHT
        } else {
            ShellLimits {
                log_retention_bytes: *random.pick(&[0, 64 << 10, 16 << 20]),
                stream_queue: *random.pick(&[400, 32_768]),
                ..ShellLimits::PRODUCTION
            }
        },
        autoscaler: None,
    }
}

/// A quarter of the clusters start at an older version, at which the leader omits newer fields from the log.
fn initial_version(seed: u64) -> u64 {
    let mut random = SimRng::new(seed, "cluster version");
    if random.chance(250) {
        random.between(1, tepui_state::VERSION - 1)
    } else {
        tepui_state::VERSION
    }
}

/// Returns the framework under test plus other frameworks that eventually release their resources.
fn with_other_frameworks(tested: FrameworkSpec, random: &mut SimRng) -> Vec<FrameworkSpec> {
    let others = [
        WorkloadKind::Batch,
        WorkloadKind::Hoarder,
        WorkloadKind::Silent,
        WorkloadKind::Hostile,
        WorkloadKind::Rough,
    ];
    let other = FrameworkSpec::with_kind(*random.pick(&others));
    vec![tested, FrameworkSpec::batch(), other]
}

/// Draws changes to the wall clock by which jobs are scheduled.
fn draw_clock_changes(cluster: &ClusterSpec, random: &mut SimRng) -> Vec<(u64, PlanStep)> {
    let count = random.below(4);
    let clocks = (0..count).map(|_| {
        let clock = Fault::SetWallClock {
            host: SimHost::Framework(0),
            error: random.below(40) as i64 - 20,
        };
        (random.below(cluster.duration), PlanStep::Fault(clock))
    });
    clocks.collect()
}

/// The number of fault kinds.
const FAULT_KINDS: u64 = 30;

fn draw_host(cluster: &ClusterSpec, random: &mut SimRng) -> SimHost {
    match random.below(2) {
        0 => SimHost::Master(random.index(cluster.masters)),
        _ => SimHost::Agent(random.index(cluster.agents)),
    }
}

fn draw_partition(random: &mut SimRng, all: &[SimHost]) -> (BTreeSet<SimHost>, BTreeSet<SimHost>) {
    let (mut from, mut to) = (BTreeSet::new(), BTreeSet::new());
    for host in all {
        if random.chance(500) {
            from.insert(*host);
        } else {
            to.insert(*host);
        };
    }
    (from, to)
}

/// Draws a fault's duration: usually short compared with the timeouts, sometimes long.
pub(crate) fn draw_duration(random: &mut SimRng) -> u64 {
    match random.below(10) {
        0..=3 => random.between(50 * MILLI, SECOND),
        4..=7 => random.between(SECOND, 6 * SECOND),
        8 => random.between(6 * SECOND, 16 * SECOND),
        _ => random.between(16 * SECOND, 45 * SECOND),
    }
}

fn draw_fault(kind: u64, cluster: &ClusterSpec, random: &mut SimRng) -> Fault {
    let master = random.index(cluster.masters);
    let agent = random.index(cluster.agents);
    let framework = random.index(cluster.frameworks.len());
    let masters: Vec<SimHost> = (0..cluster.masters).map(SimHost::Master).collect();
    let duration = draw_duration(random);
    match kind {
        0 | 1 => Fault::CrashMaster {
            master,
            target_leader: random.chance(700),
            power_loss: random.chance(500),
            duration,
        },
        2 => Fault::Pause {
            host: SimHost::Master(master),
            target_leader: random.chance(700),
            duration: duration.min(20 * SECOND),
        },
        3 => Fault::Pause {
            host: SimHost::Agent(agent),
            target_leader: false,
            duration,
        },
        4 | 5 => Fault::CrashAgent { agent, duration },
        6 => Fault::RebootAgent { agent, duration },
        7 => Fault::WipeAgent { agent, duration },
        8 => Fault::CrashFramework {
            framework,
            duration,
        },
        9 => Fault::SchedulerFailover { framework },
        10 => Fault::SlowReader {
            framework,
            duration,
        },
        11 => {
            let (from, to) = draw_partition(random, &masters);
            Fault::Partition {
                from,
                to,
                symmetric: random.chance(500),
                duration,
            }
        }
        12 => {
            let mut all = masters;
            all.extend((0..cluster.agents).map(SimHost::Agent));
            all.extend((0..cluster.frameworks.len()).map(SimHost::Framework));
            let (from, to) = draw_partition(random, &all);
            Fault::Partition {
                from,
                to,
                symmetric: random.chance(700),
                duration,
            }
        }
        13 | 14 => Fault::PartitionLeader {
            clients: random.chance(400),
            one_way: random.chance(300),
            duration,
        },
        15 => {
            // Partition one agent from all masters, in one or both directions.
            let agents: BTreeSet<SimHost> = [SimHost::Agent(agent)].into();
            let masters: BTreeSet<SimHost> = masters.into_iter().collect();
            let (from, to) = if random.chance(500) {
                (agents, masters)
            } else {
                (masters, agents)
            };
            Fault::Partition {
                from,
                to,
                symmetric: random.chance(500),
                duration,
            }
        }
        16 => Fault::ResetConnections {
            host: draw_host(cluster, random),
        },
        17 => Fault::SlowDisk {
            master,
            target_leader: random.chance(500),
            factor: *random.pick(&[20, 200, HUNG_DISK_FACTOR]),
            duration,
        },
        18 => Fault::FailSync { master, duration },
        19 => Fault::FullDisk {
            host: draw_host(cluster, random),
            duration,
        },
        20 => Fault::LoseDisk { master, duration },
        21 => match random.below(3) {
            0 => Fault::ClockJump {
                host: SimHost::Master(master),
                by: random.between(SECOND / 10, SECOND),
            },
            1 => Fault::ClockDrift {
                host: draw_host(cluster, random),
                drift: random.below(2 * cluster.drift.unsigned_abs() + 1) as i64 - cluster.drift,
            },
            _ => Fault::SetWallClock {
                host: draw_host(cluster, random),
                error: random.below(20_000_000) as i64 - 10_000_000,
            },
        },
        22 => Fault::TransferLeadership { to: master },
        24 => Fault::InvalidAgentMessage { agent },
        26 => Fault::Panic,
        27 => {
            let mut hosts = draw_partition(random, &masters).0;
            hosts.insert(SimHost::Agent(agent));
            Fault::Freeze {
                hosts,
                suspended: random.chance(500),
                duration: duration.min(20 * SECOND),
            }
        }
        28 => Fault::LateTimers {
            master,
            target_leader: random.chance(500),
            by: random.between(10 * MILLI, SECOND),
            duration,
        },
        29 => Fault::PruneAgent { agent, duration },
        25 => Fault::Upgrade {
            master,
            duration: duration.min(SECOND),
        },
        _ => Fault::StepDown,
    }
}

fn draw_action(cluster: &ClusterSpec, random: &mut SimRng) -> OperatorAction {
    let roles = ["a", "b", "c"];
    let role = (*random.pick(&roles)).to_owned();
    let agent = random.index(cluster.agents);
    let framework = random.index(cluster.frameworks.len());
    match random.below(26) {
        20 | 21 => OperatorAction::Reserve { agent, role },
        22 => OperatorAction::Unreserve { agent, role },
        0..=3 => {
            let limit = random.chance(600).then(|| random.between(1, 12));
            let guarantee = random
                .chance(400)
                .then(|| random.between(1, limit.unwrap_or(8)));
            OperatorAction::Quota {
                role: if random.chance(200) {
                    format!("{role}/x")
                } else {
                    role
                },
                limit,
                guarantee,
                force: random.chance(700),
            }
        }
        23 => OperatorAction::Explain {
            framework: random.chance(500).then_some(framework),
            role: random.chance(500).then_some(role),
        },
        24 | 25 => OperatorAction::InvalidRequest(random.below(100) as usize),
        4 | 5 => OperatorAction::Weight {
            role,
            millionths: random.between(1, 5) * 1_000_000,
        },
        6 => OperatorAction::Drain {
            agent,
            mark_gone: random.chance(200),
        },
        7 => OperatorAction::Deactivate { agent },
        8..=10 => OperatorAction::Reactivate { agent },
        11 if random.chance(300) => OperatorAction::MarkGone { agent },
        12 if random.chance(300) => OperatorAction::Teardown { framework },
        13 => OperatorAction::RaiseVersion,
        16 | 17 => OperatorAction::Schedule {
            agents: (0..cluster.agents).filter(|_| random.chance(300)).collect(),
        },
        18 if random.chance(500) => OperatorAction::MachineDown { agent },
        18 | 19 => OperatorAction::MachineUp { agent },
        _ => OperatorAction::Kill { framework },
    }
}
