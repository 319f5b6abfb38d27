//! Runs a few random plans and the named scenarios, and tests the simulator's determinism and
//! shrinking. `make sim` runs many more seeds.

use tepui_sim::{
    generate::PlanProfile,
    plan::{ClusterSpec, Fault, PlanStep, SimPlan},
    scenarios,
    shrink::shrink,
    world::{RunOptions, run, run_checked},
};

fn run_seeds(range: std::ops::RangeInclusive<u64>, profile: PlanProfile) {
    let mut tasks_run = 0;
    for seed in range {
        let outcome = run(SimPlan::draw(seed, profile), RunOptions::FAST);
        if let Some(violation) = outcome.violation {
            panic!("seed {seed} ({profile:?}): {violation}\nto replay: tepui-sim replay {seed}");
        }
        tasks_run += outcome.stats.tasks_run;
    }
    assert!(tasks_run > 60, "only {tasks_run} tasks ran");
}

#[test]
fn seeds_1_to_4_have_no_violations() {
    run_seeds(1..=4, PlanProfile::Small);
}

#[test]
fn seeds_5_to_8_have_no_violations() {
    run_seeds(5..=8, PlanProfile::Small);
}

#[test]
fn services_converge_for_the_first_seeds() {
    run_seeds(1..=3, PlanProfile::Services);
}

#[test]
fn job_runs_are_not_lost_or_duplicated_for_the_first_seeds() {
    run_seeds(1..=3, PlanProfile::Jobs);
}

#[test]
fn nodes_follow_the_demand_for_the_first_seeds() {
    // Seed 1 is a scenario.
    let (mut drains, mut deletes) = (0, 0);
    for seed in 2..=5 {
        let plan = SimPlan::draw(seed, PlanProfile::Autoscaler);
        let outcome = run_checked(plan, RunOptions::FAST, |world| {
            drains += world.core.checkers.nodes.counts.drains;
            deletes += world.core.checkers.nodes.counts.deletes;
            Ok(())
        });
        if let Some(violation) = outcome.violation {
            panic!("seed {seed}: {violation}\nto replay: tepui-sim replay {seed} --autoscaler");
        }
    }
    assert!(
        drains > 1 && deletes > 1,
        "{drains} drains, {deletes} deletes"
    );
}

fn run_scenarios(filter: impl Fn(usize) -> bool) {
    let all = scenarios::ALL.iter().enumerate();
    for (_, scenario) in all.filter(|(number, _)| filter(*number)) {
        let outcome = scenarios::run(scenario, 1, RunOptions::FAST);
        if let Some(violation) = outcome.violation {
            panic!(
                "{}: {}: {violation}\nto replay: tepui-sim scenarios {} 1 --trace",
                scenario.name, scenario.invariant, scenario.name
            );
        }
    }
}

#[test]
fn even_numbered_scenarios_pass() {
    run_scenarios(|number| number % 2 == 0);
}

#[test]
fn odd_numbered_scenarios_pass() {
    run_scenarios(|number| number % 2 == 1);
}

#[test]
fn a_seed_determines_the_trace_hash() {
    let hash = |seed| run(SimPlan::draw(seed, PlanProfile::Small), RunOptions::FAST).hash;
    let traced = RunOptions {
        record_lines: true,
        ..RunOptions::FAST
    };
    // Recording trace lines must not change the run.
    let outcome = run(SimPlan::draw(3, PlanProfile::Small), traced);
    assert_eq!(hash(3), outcome.hash);
    assert_ne!(hash(3), hash(4));
    let has_election_line = outcome
        .lines
        .iter()
        .any(|it| it.contains("is elected in term"));
    assert!(has_election_line, "the trace must record the election");
}

#[test]
fn shrinking_keeps_only_the_necessary_steps() {
    // The failure, a second term, is caused by exactly one of the faults.
    let cluster = ClusterSpec {
        agents: 1,
        frameworks: Vec::new(),
        duration: 7_000_000_000,
        ..ClusterSpec::healthy(5)
    };
    let irrelevant = |at: u64| (at, PlanStep::Fault(Fault::InvalidAgentMessage { agent: 0 }));
    let steps = vec![
        irrelevant(2_000_000_000),
        irrelevant(3_000_000_000),
        (4_000_000_000, PlanStep::Fault(Fault::StepDown)),
        irrelevant(5_000_000_000),
        irrelevant(6_000_000_000),
    ];
    let plan = SimPlan { cluster, steps };
    let terms = |plan: &SimPlan| {
        run_checked(plan.clone(), RunOptions::FAST, |world| {
            match world.core.checkers.history.term_count() {
                1 => Ok(()),
                terms => Err(format!("{terms} terms")),
            }
        })
    };
    let violation = terms(&plan)
        .violation
        .expect("stepping down starts a second term");
    let shrunk = shrink(&plan, violation, 40, |plan| terms(plan).violation);
    assert_eq!(shrunk.step_indices, [2], "{shrunk:?}");
    assert!(shrunk.duration < plan.cluster.duration);
}
