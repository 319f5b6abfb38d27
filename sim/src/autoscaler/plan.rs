//! The configuration and the faults of a cluster with an autoscaler, and how a seed draws them.

use crate::{
    agent::{CPUS, DISK, MEM},
    clock::SECOND,
    generate::draw_duration,
    network::SimHost,
    plan::{ClusterSpec, Fault, OperatorAction, PlanStep, SimPlan},
    random::SimRng,
    workload::{FrameworkSpec, RACKS, WorkloadKind},
};
use std::time::Duration;
use tepui_autoscaler_machine::{Amounts, Capacity, Config, Pool};
use tepui_workload::demand::WorkloadDemand;

/// The pools, one for each rack.
pub(super) const POOLS: [&str; RACKS] = ["rack0", "rack1"];
const MAX_NODES: u32 = 3;
/// The number of hosts: one for an agent that the autoscaler does not own, and in each pool one
/// more than its maximum.
pub const HOSTS: usize = 1 + RACKS * (MAX_NODES as usize + 1);

/// The pools' `idle_timeout`.
pub const IDLE_TIMEOUT: u64 = 6 * SECOND;
/// The pools' `lost_timeout`.
pub const LOST_TIMEOUT: u64 = 15 * SECOND;

/// The part of the autoscaler's configuration that varies between runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct AutoscalerSpec {
    /// The minimum of the first pool.
    pub min: u32,
    /// The CPUs to keep free on one agent.
    pub spare_cpus: Option<f64>,
    /// Whether agent 0 runs, on a node of the provider that the autoscaler did not create.
    pub has_foreign_node: bool,
}

/// A fault of the autoscaler or its provider.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum AutoscalerFault {
    /// The process crashes at once.
    Crash {
        /// The downtime.
        duration: u64,
    },
    /// The process is interrupted while it executes the output of a step.
    Interrupt {
        /// What it is about to do.
        at: InterruptionPoint,
        /// What happens to it.
        with: Interruption,
    },
    /// The provider misbehaves.
    Provider {
        /// What it does.
        fault: ProviderFault,
        /// How long the fault lasts.
        duration: u64,
    },
    /// The provider destroys a node on its own, like a spot instance.
    LoseNode {
        /// The number of the node's agent.
        agent: usize,
    },
}

/// A part of a step's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InterruptionPoint {
    /// Storing a record.
    Commit,
    /// Creating a node.
    Create,
    /// Deleting a node.
    Delete,
    /// Draining an agent.
    Drain,
    /// Canceling a drain.
    Reactivate,
    /// Marking an agent gone.
    MarkGone,
}

impl InterruptionPoint {
    /// Draws a point.
    pub fn draw(random: &mut SimRng) -> InterruptionPoint {
        use InterruptionPoint::*;
        *random.pick(&[Commit, Commit, Create, Delete, Drain, Reactivate, MarkGone])
    }
}

/// What interrupts an autoscaler process, and for how long.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Interruption {
    /// It crashes.
    Crash(u64),
    /// It pauses and another takes over. It then executes the rest of its step's output.
    Pause(u64),
}

/// A way in which the provider misbehaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProviderFault {
    /// Calls fail without an effect.
    Fails,
    /// Calls take effect and then fail.
    FailsAfterEffect,
    /// Calls time out without an effect.
    Hangs,
    /// Calls take effect long after they have returned or timed out.
    ActsLate,
    /// Calls succeed without an effect.
    DoesNothing,
    /// The agents of new nodes never start.
    NodesNeverJoin,
    /// Lists are empty.
    ListsNothing,
    /// Lists show the nodes as they were when the fault began.
    ListsStale,
    /// Lists also have malformed names, duplicates and the nodes of other pools.
    ListsForeign,
}

impl ProviderFault {
    /// All faults.
    pub const ALL: [ProviderFault; 9] = [
        ProviderFault::Fails,
        ProviderFault::FailsAfterEffect,
        ProviderFault::Hangs,
        ProviderFault::ActsLate,
        ProviderFault::DoesNothing,
        ProviderFault::NodesNeverJoin,
        ProviderFault::ListsNothing,
        ProviderFault::ListsStale,
        ProviderFault::ListsForeign,
    ];
}

impl AutoscalerSpec {
    /// Returns the configuration, with timeouts that short runs reach.
    pub(super) fn config(&self) -> Config {
        let pool = |(rack, name): (usize, &&str)| {
            let resources = Capacity {
                unreserved: Amounts::new(CPUS as f64, MEM as f64, DISK as f64, 0.0),
                reserved: Vec::new(),
                ports: vec![(31_000, 31_019)],
            };
            let mut pool = Pool {
                min: if rack == 0 { self.min } else { 0 },
                idle_timeout: Duration::from_nanos(IDLE_TIMEOUT),
                lost_timeout: Duration::from_nanos(LOST_TIMEOUT),
                join_timeout: Duration::from_secs(12),
                drain_timeout: Duration::from_secs(12),
                backoff: Duration::from_secs(1),
                parallelism: 2,
                ..Pool::new(name, resources, MAX_NODES)
            };
            let attributes = &mut pool.fields.attributes;
            attributes.insert("rack".to_owned(), rack.to_string());
            pool
        };
        let spare = self.spare_cpus.map(|cpus| WorkloadDemand {
            cpus,
            mem: 32.0,
            pending: 1,
            ..WorkloadDemand::default()
        });
        Config {
            pools: POOLS.iter().enumerate().map(pool).collect(),
            spare: spare.into_iter().collect(),
        }
    }

    /// Turns a cluster into one whose agents come from the provider, with both built-in schedulers.
    pub fn apply_to(self, cluster: ClusterSpec, has_volumes: bool) -> ClusterSpec {
        let elastic = |spec| FrameworkSpec {
            is_elastic: true,
            ..spec
        };
        ClusterSpec {
            agents: HOSTS,
            frameworks: vec![
                elastic(FrameworkSpec::services(has_volumes)),
                elastic(FrameworkSpec::jobs()),
            ],
            // Older versions have no graceful drain.
            initial_version: tepui_state::VERSION,
            state_clients: 0,
            duration: cluster.duration + 30 * SECOND,
            convergence_timeout: 300 * SECOND,
            autoscaler: Some(self),
            ..cluster
        }
    }
}

/// Draws the autoscaler's configuration and the frameworks of a cluster.
pub(crate) fn draw_cluster(cluster: ClusterSpec, random: &mut SimRng) -> ClusterSpec {
    let spec = AutoscalerSpec {
        min: *random.pick(&[0, 0, 1]),
        spare_cpus: *random.pick(&[None, None, Some(1.0), Some(5.0)]),
        has_foreign_node: random.chance(300),
    };
    let mut cluster = spec.apply_to(cluster, random.chance(300));
    if random.chance(400) {
        // A framework that reports no demand and ignores drains.
        cluster.frameworks.push(FrameworkSpec {
            role: "a".to_owned(),
            ..FrameworkSpec::service(2)
        });
    }
    cluster
}

/// Adds faults of the autoscaler and its provider to a plan, and removes the steps after which the
/// demand could never be met.
pub(crate) fn add_faults(plan: &mut SimPlan, random: &mut SimRng) {
    let cluster = &plan.cluster;
    let mean = *random.pick(&[2 * SECOND, 4 * SECOND, 8 * SECOND]);
    let mut at = random.below(mean);
    while at < cluster.duration {
        let fault = draw_fault(cluster, random);
        plan.steps.push((at, PlanStep::Fault(fault)));
        at += random.between(mean / 4, mean * 2);
    }
    let has_volumes = cluster.frameworks[0].kind == WorkloadKind::Services { has_volumes: true };
    plan.steps.retain(|(_, step)| match step {
        // An instance waits for its volume forever. A late deletion may hit a node that has joined
        // since it was decided, and has got a volume.
        PlanStep::Fault(
            Fault::WipeAgent { .. }
            | Fault::Autoscaler(
                AutoscalerFault::LoseNode { .. }
                | AutoscalerFault::Provider {
                    fault: ProviderFault::ActsLate,
                    ..
                },
            ),
        )
        | PlanStep::Action(OperatorAction::MarkGone { .. }) => !has_volumes,
        // The node would take no tasks and still count toward its pool's maximum.
        PlanStep::Action(
            OperatorAction::Drain { .. }
            | OperatorAction::DrainGracefully { .. }
            | OperatorAction::Deactivate { .. },
        ) => false,
        // The operator would interfere with a removal or kill the tasks itself.
        PlanStep::Action(
            OperatorAction::Reactivate { .. }
            | OperatorAction::MachineDown { .. }
            | OperatorAction::Teardown { .. },
        ) => false,
        // The service scheduler would wait for days until a drain starts by its own clock.
        PlanStep::Fault(Fault::SetWallClock { host, .. }) => !matches!(host, SimHost::Master(_)),
        _ => true,
    });
    plan.steps.sort_by_key(|(at, _)| *at);
}

fn draw_fault(cluster: &ClusterSpec, random: &mut SimRng) -> Fault {
    let duration = draw_duration(random);
    Fault::Autoscaler(match random.below(12) {
        0 => AutoscalerFault::Crash { duration },
        1..=3 => AutoscalerFault::Interrupt {
            at: InterruptionPoint::draw(random),
            with: Interruption::Crash(duration),
        },
        4 | 5 => AutoscalerFault::Interrupt {
            at: InterruptionPoint::draw(random),
            with: Interruption::Pause(2 * SECOND + duration),
        },
        6 => AutoscalerFault::LoseNode {
            agent: random.index(cluster.agents),
        },
        7 => {
            return Fault::Partition {
                from: [SimHost::Autoscaler].into(),
                to: (0..cluster.masters).map(SimHost::Master).collect(),
                symmetric: random.chance(500),
                duration,
            };
        }
        _ => AutoscalerFault::Provider {
            fault: *random.pick(&ProviderFault::ALL),
            duration: 5 * SECOND + duration,
        },
    })
}
