//! `tepui-sim`: runs simulator seeds, shrinks the plans of failing seeds, and replays plans.

#![allow(clippy::disallowed_types)] // The simulation reads no real clock; the runner uses one to measure elapsed time.

mod arguments;
mod mutations;

use arguments::{SimArguments, SimCommand, USAGE};
use parking_lot::Mutex;
use std::{
    process::ExitCode,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};
use tepui_sim::{
    core::InvariantCheckMode,
    plan::SimPlan,
    scenarios,
    shrink::shrink,
    world::{RunOptions, RunOutcome, run},
};

/// Maximum number of runs spent on shrinking a failing plan.
const MAX_SHRINK_RUNS: usize = 250;

fn main() -> ExitCode {
    // Panics are caught and reported as violations, so the default hook is silenced.
    std::panic::set_hook(Box::new(|_| {}));
    let arguments = match SimArguments::parse(std::env::args().skip(1)) {
        Ok(parsed) => parsed,
        Err(error) => {
            eprintln!("{error}\n\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    let failed = match &arguments.command {
        SimCommand::Run => run_seeds(&arguments),
        SimCommand::Replay => replay(&arguments),
        SimCommand::Scenarios => run_scenarios(&arguments),
        SimCommand::Mutations => {
            mutations::run(arguments.name.as_deref(), arguments.source_tree.as_deref())
        }
        SimCommand::Help => {
            println!("{USAGE}");
            false
        }
    };
    if failed {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}

#[derive(Default)]
struct RunTotals {
    seeds: u64,
    failed: u64,
    simulated_time: Duration,
    compute_time: Duration,
    tasks_run: usize,
    events: u64,
    longest_recovery_ms: u64,
}

fn run_seeds(arguments: &SimArguments) -> bool {
    let first = arguments.seeds.clone().next().unwrap_or_else(random_seed);
    let last = arguments.seeds.clone().next_back();
    let next = AtomicU64::new(first);
    let totals = Mutex::new(RunTotals::default());
    let deadline = arguments.time_limit.map(|it| Instant::now() + it);
    std::thread::scope(|scope| {
        for _ in 0..arguments.threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    let failed = || totals.lock().failed;
                    let should_stop = deadline.is_some_and(|it| Instant::now() >= it)
                        || arguments.stop_at_first_failure && failed() > 0;
                    if should_stop || last.is_some_and(|it| seed > it) {
                        return;
                    }
                    run_seed(arguments, seed, &totals);
                }
            });
        }
    });
    let totals = totals.into_inner();
    let compute_secs = totals.compute_time.as_secs_f64().max(1e-9);
    println!(
        "{} seeds from {first}: {} failed; {:.0} s simulated in {compute_secs:.0} s of run time \
         ({:.0} times real time), {:.0} seeds per CPU minute, {} tasks ran, {} events, \
         longest recovery {:.0} s",
        totals.seeds,
        totals.failed,
        totals.simulated_time.as_secs_f64(),
        totals.simulated_time.as_secs_f64() / compute_secs,
        totals.seeds as f64 * 60.0 / compute_secs,
        totals.tasks_run,
        totals.events,
        totals.longest_recovery_ms as f64 / 1000.0,
    );
    totals.failed > 0
}

fn random_seed() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    // Keep the seed short enough to type.
    now.map_or(1, |it| it.as_nanos() as u64 % 1_000_000_007)
}

fn run_seed(arguments: &SimArguments, seed: u64, totals: &Mutex<RunTotals>) {
    let plan = SimPlan::draw(seed, arguments.size);
    let started_at = Instant::now();
    let outcome = run(plan.clone(), RunOptions::FAST);
    let elapsed = started_at.elapsed();
    {
        let mut totals = totals.lock();
        totals.seeds += 1;
        totals.failed += u64::from(outcome.violation.is_some());
        totals.simulated_time += Duration::from_nanos(outcome.stats.simulated_ns);
        totals.compute_time += elapsed;
        totals.tasks_run += outcome.stats.tasks_run;
        totals.events += outcome.stats.events;
        totals.longest_recovery_ms = totals.longest_recovery_ms.max(outcome.stats.recovery_ms);
    }
    if arguments.verbose {
        println!(
            "seed {seed}: {:016x} {:?} in {elapsed:?}",
            outcome.hash, outcome.stats
        );
    }
    let Some(violation) = outcome.violation else {
        return;
    };
    println!("seed {seed} FAILED: {violation}");
    if arguments.no_shrink {
        return;
    }
    let fails = |plan: &SimPlan| run(plan.clone(), RunOptions::FAST).violation;
    let minimized = shrink(&plan, violation, MAX_SHRINK_RUNS, fails);
    let mut text = format!(
        "  minimized plan for seed {seed} ({} of {} parts, {} runs): {}\n",
        minimized.step_indices.len(),
        plan.steps.len(),
        minimized.runs,
        minimized.violation
    );
    for index in &minimized.step_indices {
        if let Some((at, part)) = plan.steps.get(*index) {
            text += &format!("    {:8.3} s  {part:?}\n", *at as f64 / 1e9);
        }
    }
    let kept: Vec<String> = minimized
        .step_indices
        .iter()
        .map(usize::to_string)
        .collect();
    text += &format!(
        "  to replay: tepui-sim replay {seed}{} --keep {} --length {}ns{}",
        arguments.size_flag(),
        if kept.is_empty() {
            "none".to_owned()
        } else {
            kept.join(",")
        },
        minimized.duration,
        if minimized.reliable_environment {
            " --calm"
        } else {
            ""
        },
    );
    println!("{text}");
}

fn replay(arguments: &SimArguments) -> bool {
    let Some(seed) = arguments.seeds.clone().next() else {
        eprintln!("replay requires a seed: tepui-sim replay SEED");
        return true;
    };
    let mut plan = SimPlan::draw(seed, arguments.size);
    if let Some(kept) = &arguments.keep {
        plan = plan.retain_steps(kept);
    }
    if let Some(length) = arguments.length {
        plan = plan.truncate(length);
    }
    if arguments.calm {
        plan = plan.with_reliable_environment();
    }
    let options = RunOptions {
        record_lines: !arguments.quiet,
        thoroughness: if arguments.thorough {
            InvariantCheckMode::EveryStep
        } else {
            InvariantCheckMode::Sampled
        },
    };
    print_outcome(&format!("seed {seed}"), &run(plan, options))
}

fn run_scenarios(arguments: &SimArguments) -> bool {
    let mut failed = false;
    for scenario in scenarios::ALL {
        if arguments
            .name
            .as_deref()
            .is_some_and(|it| it != scenario.name)
        {
            continue;
        }
        let seeds = arguments.seeds.clone();
        let seeds = if seeds.is_empty() { 1..=1 } else { seeds };
        for seed in seeds {
            let options = RunOptions {
                record_lines: arguments.trace,
                thoroughness: InvariantCheckMode::Sampled,
            };
            let outcome = scenarios::run(scenario, seed, options);
            failed |= print_outcome(&format!("{} (seed {seed})", scenario.name), &outcome);
        }
    }
    failed
}

fn print_outcome(label: &str, outcome: &RunOutcome) -> bool {
    for line in &outcome.lines {
        println!("{line}");
    }
    match &outcome.violation {
        Some(violation) => println!("{label} FAILED: {violation}"),
        None => println!("{label}: {:016x}, {:?}", outcome.hash, outcome.stats),
    }
    outcome.violation.is_some()
}
