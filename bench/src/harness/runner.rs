//! `run`: validates the options, runs a workload and writes the results.

use super::{
    environment::{BenchHost, BuildInfo},
    format, interrupt,
    measurement::Measurement,
    memory,
    parameters::{self, ParameterKind, ParameterValues},
    result::{FORMAT_VERSION, GoalResult, GoalStatus, RunResults, SizeResult},
    statistics::quantile,
    table,
    workload::{GoalStatistic, NO_LIMIT, PerformanceGoal, Workload, current_name},
};
use anyhow::{Context, Result, bail};
use std::{
    path::PathBuf,
    time::{Instant, SystemTime, UNIX_EPOCH},
};
use tepui_cli_connection::ConnectionOptions;

/// Fraction of the available memory that a run may use. The rest is left for its child processes
/// and other programs.
const MAX_MEMORY_FRACTION: f64 = 0.85;
/// Maximum value of `--repeats`; more samples add time but no information.
const MAX_REPEATS: u64 = 1_000_000;

/// Options of `tepui-bench run`.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct WorkloadRunOptions {
    /// Workload to run; see `tepui-bench list`
    name: String,
    /// Set a workload parameter; may be repeated
    #[arg(long = "param", short, value_name = "NAME=VALUE")]
    parameters: Vec<String>,
    /// Values of the size parameter (marked in `list`) to measure, such as 1000,10k,1M
    #[arg(long, value_delimiter = ',')]
    sizes: Vec<String>,
    /// Number of samples per metric, except for metrics with a fixed number
    #[arg(long)]
    repeats: Option<u64>,
    /// Random seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Write the results to this file, even if the run is interrupted
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Print the results as JSON instead of tables
    #[arg(long)]
    json: bool,
    /// Exit with status 1 if a required goal is missed
    #[arg(long)]
    check: bool,
    #[command(
        flatten,
        next_help_heading = "Connection to an existing cluster (-p master=)"
    )]
    access: ConnectionOptions,
}

/// A validated run request.
struct RunPlan {
    /// The name as given, which may be an alias.
    name: String,
    workload: &'static Workload,
    points: Vec<(Option<u64>, ParameterValues)>,
    repeats: u64,
    access: ConnectionOptions,
}

/// Runs the workload and returns the exit status.
///
/// # Errors
/// Fails if the options are invalid, the run would not fit in memory, or the workload fails.
pub(crate) fn run(workloads: &[&'static Workload], options: &WorkloadRunOptions) -> Result<i32> {
    let plan = build_plan(workloads, options, memory::available_bytes())?;
    let out = options.out.as_deref();
    if let Some(path) = out {
        check_writable(path)?;
    }
    let (results, failure) = execute_plan(&plan, options.seed, |partial_results| match out {
        Some(path) => partial_results.write(path),
        None => Ok(()),
    })?;
    if options.json {
        println!("{}", serde_json::to_string_pretty(&results)?);
    } else {
        print!("{}", table::format_results(&results));
    }
    if let Some(error) = failure {
        return Err(
            error.context("the workload failed; the results measured before the failure are valid")
        );
    }
    let missed = results
        .verdicts
        .iter()
        .any(|it| it.standing == GoalStatus::Missed);
    Ok(if results.interrupted {
        interrupt::EXIT_INTERRUPTED
    } else {
        i32::from(options.check && missed)
    })
}

/// Runs a workload for a report, with the given parameters and sizes and defaults otherwise.
///
/// # Errors
/// See [`run`].
pub(crate) fn run_with(
    workload: &'static Workload,
    parameters: &[&str],
    sizes: &[&str],
    repeats: Option<u64>,
) -> Result<RunResults> {
    let options = options_for(workload, parameters, sizes, repeats);
    let plan = build_plan(&[workload], &options, memory::available_bytes())?;
    let (results, failure) = execute_plan(&plan, options.seed, |_| Ok(()))?;
    match failure {
        Some(error) => Err(error),
        None => Ok(results),
    }
}

fn options_for(
    workload: &Workload,
    parameters: &[&str],
    sizes: &[&str],
    repeats: Option<u64>,
) -> WorkloadRunOptions {
    let owned = |strings: &[&str]| strings.iter().map(|it| (*it).to_owned()).collect();
    WorkloadRunOptions {
        name: workload.name.to_owned(),
        parameters: owned(parameters),
        sizes: owned(sizes),
        repeats,
        seed: 1,
        ..WorkloadRunOptions::default()
    }
}

/// Checks that a workload accepts these parameters and sizes, and that it fits in the `available`
/// bytes of memory.
pub(crate) fn validate_arguments(
    workload: &'static Workload,
    parameters: &[&str],
    sizes: &[&str],
    available: Option<u64>,
) -> Result<()> {
    build_plan(
        &[workload],
        &options_for(workload, parameters, sizes, None),
        available,
    )
    .map(drop)
}

fn check_writable(path: &std::path::Path) -> Result<()> {
    let dir = match path.parent() {
        Some(it) if !it.as_os_str().is_empty() => it,
        _ => std::path::Path::new("."),
    };
    tempfile::NamedTempFile::new_in(dir)
        .with_context(|| format!("cannot write {}", path.display()))?;
    if path.is_dir() {
        bail!(
            "{} is a directory; --out requires a file name",
            path.display()
        );
    }
    Ok(())
}

fn build_plan(
    workloads: &[&'static Workload],
    options: &WorkloadRunOptions,
    available: Option<u64>,
) -> Result<RunPlan> {
    let name = current_name(&options.name);
    let Some(workload) = workloads.iter().find(|workload| workload.name == name) else {
        let names: Vec<&str> = workloads.iter().map(|it| it.name).collect();
        bail!(
            "unknown workload {:?}; available workloads: {}",
            options.name,
            names.join(", ")
        );
    };
    let repeats = options.repeats.unwrap_or(workload.repeats);
    if !(1..=MAX_REPEATS).contains(&repeats) {
        bail!("invalid value {repeats} for --repeats: expected 1 to {MAX_REPEATS}");
    }
    let values = ParameterValues::parse(workload.parameters, &options.parameters)?;
    let points = resolve_sizes(workload, options, &values)?;
    if let Some(available) = available {
        for (size, values) in &points {
            check_memory(workload, *size, values, available)?;
        }
    }
    Ok(RunPlan {
        name: options.name.clone(),
        workload,
        points,
        repeats,
        access: options.access.clone(),
    })
}

fn resolve_sizes(
    workload: &'static Workload,
    options: &WorkloadRunOptions,
    values: &ParameterValues,
) -> Result<Vec<(Option<u64>, ParameterValues)>> {
    let Some(parameter) = workload.size_parameter() else {
        if !options.sizes.is_empty() {
            bail!(
                "{} has no size parameter; use --param instead of --sizes",
                workload.name
            );
        }
        return Ok(vec![(None, values.clone())]);
    };
    let is_given = |it: &String| it.split('=').next().map(str::trim) == Some(parameter.name);
    let is_given = options.parameters.iter().any(is_given);
    if is_given && !options.sizes.is_empty() {
        bail!(
            "{} is given twice, by --param and by --sizes",
            parameter.name
        );
    }
    let mut sizes = match (options.sizes.is_empty(), is_given) {
        (true, true) => vec![values.number(parameter.name)],
        (true, false) => workload.default_sizes(),
        (false, _) => {
            let read = |text: &String| {
                parameters::parse_integer(text.trim()).with_context(|| {
                    format!("invalid value {text:?} for --sizes: expected integers")
                })
            };
            options
                .sizes
                .iter()
                .map(read)
                .collect::<Result<Vec<u64>>>()?
        }
    };
    sizes.sort_unstable();
    sizes.dedup();
    let point = |size: u64| Ok((Some(size), values.with_number(parameter, size)?));
    sizes.into_iter().map(point).collect()
}

/// Rejects a run that would exceed the memory budget. The error suggests the largest size that
/// fits.
fn check_memory(
    workload: &Workload,
    size: Option<u64>,
    values: &ParameterValues,
    available: u64,
) -> Result<()> {
    let budget = (available as f64 * MAX_MEMORY_FRACTION) as u64;
    let required = (workload.estimate_memory)(values);
    if required <= budget {
        return Ok(());
    }
    let mut message = format!(
        "{}{} needs about {} of memory; {} is available, of which a run may use {}",
        workload.name,
        size.map_or(String::new(), |it| format!(" at size {it}")),
        format::bytes(required as f64),
        format::bytes(available as f64),
        format::bytes(budget as f64),
    );
    if let Some(parameter) = workload.size_parameter()
        && let ParameterKind::Number { min, .. } = parameter.kind
        && let Some(size) = size
    {
        let fits = |size: u64| {
            let values = values.with_number(parameter, size);
            values.is_ok_and(|it| (workload.estimate_memory)(&it) <= budget)
        };
        let (mut low, mut high) = (min, size);
        if fits(min) {
            while high - low > 1 {
                let middle = low + (high - low) / 2;
                if fits(middle) {
                    low = middle
                } else {
                    high = middle
                }
            }
            message += &format!("; {}={low} would fit", parameter.name);
        }
    }
    bail!(message)
}

/// Measures every size and calls `save` with the results so far after each. A workload error ends
/// the run and is returned together with the earlier results, or as `Err` if there are none.
fn execute_plan(
    plan: &RunPlan,
    seed: u64,
    mut save: impl FnMut(&RunResults) -> Result<()>,
) -> Result<(RunResults, Option<anyhow::Error>)> {
    interrupt::install_handler();
    let workload = plan.workload;
    let started = Instant::now();
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    let mut results = RunResults {
        format: FORMAT_VERSION,
        workload: plan.name.clone(),
        about: workload.description.to_owned(),
        seed,
        repeats: plan.repeats,
        size_parameter: workload.size.map(str::to_owned),
        machine: BenchHost::current(),
        versions: BuildInfo::current(),
        started_at: since_epoch.map_or(0, |it| it.as_secs()),
        ..RunResults::default()
    };
    for (size, values) in &plan.points {
        let mut measure = Measurement::new(values.clone(), *size, seed, plan.repeats);
        measure.access.clone_from(&plan.access);
        let outcome = (workload.run)(&mut measure);
        let point = measure.finish();
        if !point.metrics.is_empty() {
            results.points.push(point);
        }
        results.interrupted = interrupt::is_requested() || outcome.is_err();
        results.seconds = started.elapsed().as_secs_f64();
        results.fit_growth();
        results.verdicts = evaluate_goals(workload.goals, &results);
        if !results.points.is_empty() {
            save(&results)?;
        }
        if let Err(error) = outcome {
            return if results.points.is_empty() {
                Err(error)
            } else {
                Ok((results, Some(error)))
            };
        }
        if results.interrupted {
            break;
        }
    }
    Ok((results, None))
}

fn evaluate_goals(goals: &[PerformanceGoal], results: &RunResults) -> Vec<GoalResult> {
    let mut goal_results = Vec::new();
    for goal in goals {
        let verdict = |size: Option<u64>, value: Option<f64>| {
            let metric = results.points.iter().find_map(|it| it.metric(goal.metric));
            let by_value = matches!(
                goal.statistic,
                GoalStatistic::Median | GoalStatistic::MedianRatio(_) | GoalStatistic::P99Ratio(_)
            );
            let higher_is_better = by_value && metric.is_some_and(|it| it.unit.higher_is_better());
            let reaches = |bound: f64, it: f64| {
                if higher_is_better {
                    it >= bound || bound == NO_LIMIT
                } else {
                    it <= bound
                }
            };
            let standing = match value {
                None => GoalStatus::Open,
                Some(_) if goal.aim == NO_LIMIT => GoalStatus::Met,
                Some(it) if reaches(goal.aim, it) => GoalStatus::Aim,
                Some(it) if reaches(goal.must, it) => GoalStatus::Met,
                Some(_) => GoalStatus::Missed,
            };
            GoalResult {
                name: goal.name(),
                size,
                unit: metric
                    .map(|it| it.unit)
                    .filter(|_| matches!(goal.statistic, GoalStatistic::Median)),
                value,
                must: goal.must,
                aim: goal.aim,
                standing,
            }
        };
        if let GoalStatistic::GrowthExponent = goal.statistic {
            let growth = results.growth.iter().find(|it| it.metric == goal.metric);
            goal_results.push(verdict(None, growth.map(|it| it.exponent)));
            continue;
        }
        let is_in_range = |it: &&SizeResult| {
            it.size
                .is_none_or(|it| (goal.sizes.0..=goal.sizes.1).contains(&it))
        };
        for point in results.points.iter().filter(is_in_range) {
            let median = |name| point.metric(name).map(|it| it.median());
            let tail = |name| point.metric(name).map(|it| quantile(&it.samples, 0.99));
            let value = match goal.statistic {
                GoalStatistic::MedianRatio(other) => {
                    median(goal.metric).and_then(|it| Some(it / median(other)?))
                }
                GoalStatistic::P99Ratio(other) => {
                    tail(goal.metric).and_then(|it| Some(it / tail(other)?))
                }
                _ => median(goal.metric),
            };
            goal_results.push(verdict(point.size, value.filter(|it| it.is_finite())));
        }
    }
    goal_results
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::{parameters::number, result::MetricUnit, workload::ALL_SIZES};

    static SQUARES: Workload = Workload {
        name: "squares",
        description: "for tests",
        parameters: &[number("edge", 4, 1, 1000, "how long")],
        size: Some("edge"),
        sizes: &[2, 4, 8],
        repeats: 3,
        goals: &[
            PerformanceGoal {
                metric: "area",
                statistic: GoalStatistic::GrowthExponent,
                must: 1.0,
                aim: 0.5,
                sizes: ALL_SIZES,
            },
            PerformanceGoal {
                metric: "area",
                statistic: GoalStatistic::MedianRatio("edge"),
                must: 4.0,
                aim: 2.0,
                sizes: ALL_SIZES,
            },
        ],
        estimate_memory: |values| values.number("edge") * 1000,
        run: |measure| {
            let edge = measure.number("edge") as f64;
            for _ in 0..measure.repeats {
                measure.record_sample("area", MetricUnit::Count, edge * edge);
                measure.record_sample("edge", MetricUnit::Count, edge);
            }
            if edge == 13.0 {
                bail!("bad luck")
            } else {
                Ok(())
            }
        },
    };

    fn options(parameters: &[&str], sizes: &[&str]) -> WorkloadRunOptions {
        let owned = |strings: &[&str]| strings.iter().map(|it| (*it).to_owned()).collect();
        WorkloadRunOptions {
            name: "squares".into(),
            parameters: owned(parameters),
            sizes: owned(sizes),
            ..WorkloadRunOptions::default()
        }
    }

    fn rejection_message(options: &WorkloadRunOptions) -> String {
        match build_plan(&[&SQUARES], options, Some(100_000)) {
            Ok(_) => String::new(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn invalid_options_are_rejected_before_running() {
        for (options, expected) in [
            (options(&[], &["x"]), "expected integers"),
            (options(&[], &["0"]), "from 1 to 1000"),
            (options(&[], &["1M"]), "from 1 to 1000"),
            (options(&["edge=3"], &["4"]), "given twice"),
            (options(&["edge=200"], &[]), "edge=85 would fit"),
            (
                options(&[], &["1", "100"]),
                "at size 100 needs about 100 kB",
            ),
            (
                WorkloadRunOptions {
                    repeats: Some(0),
                    ..options(&[], &[])
                },
                "expected 1 to",
            ),
            (
                WorkloadRunOptions {
                    name: "circles".into(),
                    ..options(&[], &[])
                },
                "available workloads: squares",
            ),
        ] {
            let message = rejection_message(&options);
            assert!(message.contains(expected), "{options:?}: {message:?}");
        }
        assert_eq!(rejection_message(&options(&[], &["85"])), "");
    }

    #[test]
    fn goals_are_evaluated_by_ratio_and_growth() {
        let plan = build_plan(&[&SQUARES], &options(&[], &[]), None).unwrap();
        let (results, _) = execute_plan(&plan, 1, |_| Ok(())).unwrap();
        let statuses: Vec<_> = results.verdicts.iter().map(|it| it.standing).collect();
        use GoalStatus::{Aim, Met, Missed};
        assert_eq!(statuses, [Missed, Aim, Met, Missed]);
        assert!((results.growth[0].exponent - 2.0).abs() < 1e-9);
    }

    #[test]
    fn results_before_a_failure_are_saved() {
        let plan = build_plan(&[&SQUARES], &options(&[], &["2", "13", "14"]), None).unwrap();
        let mut saved_counts = Vec::new();
        let (results, failure) = execute_plan(&plan, 1, |it| {
            saved_counts.push(it.points.len());
            Ok(())
        })
        .unwrap();
        assert!(failure.is_some() && results.interrupted);
        assert_eq!(saved_counts, [1, 2]);
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("it.json");
        results.write(&path).unwrap();
        assert_eq!(RunResults::read(&path).unwrap(), results);
        std::fs::write(&path, "{").unwrap();
        assert!(RunResults::read(&path).is_err());
    }
}
