//! Simulates a cluster without faults.

use tepui_sim::{
    core::InvariantCheckMode,
    plan::{ClusterSpec, SimPlan},
    world::{RunOptions, RunOutcome, World},
};

fn run(seed: u64, thoroughness: InvariantCheckMode) -> RunOutcome {
    let plan = SimPlan {
        cluster: ClusterSpec {
            agents: 2,
            duration: 12_000_000_000,
            ..ClusterSpec::healthy(seed)
        },
        steps: Vec::new(),
    };
    let options = RunOptions {
        record_lines: false,
        thoroughness,
    };
    World::new(plan, options).run()
}

#[test]
fn tasks_run_and_are_acknowledged() {
    let outcome = run(1, InvariantCheckMode::EveryStep);
    assert_eq!(outcome.violation, None);
    let stats = outcome.stats;
    assert!(stats.tasks_run > 25, "{stats:?}");
    assert_eq!(
        stats.terms, 1,
        "a fault-free run must have only one election"
    );
}
