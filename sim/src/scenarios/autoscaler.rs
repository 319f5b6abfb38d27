//! Scenarios for the cluster autoscaler.

use super::{Scenario, check_at_least, cluster_spec, fault, plan};
use crate::{
    autoscaler::plan::{
        AutoscalerFault, AutoscalerSpec, Interruption, InterruptionPoint, ProviderFault,
    },
    clock::SECOND,
    generate::PlanProfile,
    plan::{Fault, SimPlan},
    random::SimRng,
    world::World,
};

/// Random faults of every kind for this seed.
pub(super) const AUTOSCALER: Scenario = Scenario {
    name: "autoscaler",
    invariant: "nodes follow the demand and none is leaked, under any fault",
    plan: |seed| SimPlan::draw(seed, PlanProfile::Autoscaler),
    check: |_| Ok(()),
};

/// The autoscaler crashes or is deposed before any of a step's writes and actions.
pub(super) const AUTOSCALER_FAILOVERS: Scenario = Scenario {
    name: "autoscaler_failovers",
    invariant: "an autoscaler failover at any moment neither leaks nor doubles a node",
    plan: |seed| {
        let mut random = SimRng::new(seed, "autoscaler failovers");
        let faults = (0..16).map(|it| {
            let duration = random.between(2 * SECOND, 20 * SECOND);
            let with = if random.chance(500) {
                Interruption::Crash(duration / 10)
            } else {
                Interruption::Pause(duration)
            };
            let at = InterruptionPoint::draw(&mut random);
            (3 * it * SECOND, AutoscalerFault::Interrupt { at, with })
        });
        autoscaler_plan(seed, true, faults)
    },
    check: check_nodes_created,
};

/// The provider has each of its faults in turn, starting with one that the seed selects.
pub(super) const PROVIDER_FAULTS: Scenario = Scenario {
    name: "provider_faults",
    invariant: "a faulty provider causes no leak and no wrong removal",
    plan: |seed| {
        let mut faults = ProviderFault::ALL;
        faults.rotate_left(seed as usize % ProviderFault::ALL.len());
        let duration = 7 * SECOND;
        let faults = faults.map(|fault| AutoscalerFault::Provider { fault, duration });
        autoscaler_plan(seed, false, (0..).map(|it| it * duration).zip(faults))
    },
    check: check_nodes_created,
};

fn autoscaler_plan(
    seed: u64,
    has_volumes: bool,
    faults: impl Iterator<Item = (u64, AutoscalerFault)>,
) -> SimPlan {
    let spec = AutoscalerSpec {
        has_foreign_node: !has_volumes,
        ..AutoscalerSpec::default()
    };
    let steps = faults.map(|(at, it)| fault(at, Fault::Autoscaler(it)));
    let cluster = spec.apply_to(cluster_spec(seed, Vec::new()), has_volumes);
    plan(cluster, steps.collect())
}

fn check_nodes_created(world: &World) -> Result<(), String> {
    let creates = world.core.checkers.nodes.counts.creates;
    check_at_least(creates, 2, "nodes were created")
}
