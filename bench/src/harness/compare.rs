//! `compare`: tests whether two result files, or two binaries, differ by more than noise.
//!
//! Two files hold samples from separate runs and are compared with a rank test. Host performance
//! drifts between runs, so a difference is not reported if it is below [`MIN_UNPAIRED_DIFFERENCE`]
//! or if the baselines, which run the same code on both sides, differ as much. Two binaries are run
//! alternately, so that background load affects both. Each round is then a pair, and differences
//! down to [`MIN_PAIRED_DIFFERENCE`] are reported.

use super::{
    format, interrupt,
    result::{MetricSamples, MetricUnit, RunResults},
    statistics::{self, ConfidenceInterval},
    table,
    workload::current_name,
};
use anyhow::{Context, Result, bail};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// Significance level: a difference is reported only if its p-value is below this.
const SIGNIFICANCE_LEVEL: f64 = 0.01;
/// Smallest relative difference reported between separate runs.
const MIN_UNPAIRED_DIFFERENCE: f64 = 0.05;
/// Smallest relative difference reported between interleaved runs.
const MIN_PAIRED_DIFFERENCE: f64 = 0.01;
/// Minimum samples per side for the rank test to be able to reach [`SIGNIFICANCE_LEVEL`].
const MIN_SAMPLES: usize = 5;
/// Minimum rounds for the paired test to be able to reach [`SIGNIFICANCE_LEVEL`].
const MIN_ROUNDS: usize = 8;

/// Options of `tepui-bench compare`.
#[derive(Debug, clap::Args)]
pub(crate) struct CompareOptions {
    /// Two result files or, with --a and --b, the workload to run
    #[arg(required = true, num_args = 1..=2, value_name = "A.json B.json | NAME")]
    what: Vec<String>,
    /// First `tepui-bench` binary; the two binaries are run alternately
    #[arg(long, requires = "b", value_name = "BINARY")]
    a: Option<PathBuf>,
    /// Second `tepui-bench` binary
    #[arg(long, requires = "a", value_name = "BINARY")]
    b: Option<PathBuf>,
    /// Number of runs per binary
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rounds: u32,
    /// Set a workload parameter; may be repeated
    #[arg(long = "param", short, value_name = "NAME=VALUE", requires = "a")]
    parameters: Vec<String>,
    /// Sizes to measure
    #[arg(long, requires = "a")]
    sizes: Option<String>,
    /// Number of samples per round
    #[arg(long, requires = "a")]
    repeats: Option<u64>,
    /// Write the comparison to this file as SVG
    #[arg(long, value_name = "FILE.svg")]
    out: Option<PathBuf>,
    /// Print the comparison as JSON
    #[arg(long)]
    json: bool,
}

/// The outcome of comparing one metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ComparisonOutcome {
    /// B has a lower cost or a higher rate.
    Better,
    /// B has a higher cost or a lower rate.
    Worse,
    /// No difference beyond noise.
    NoneSeen,
    /// Too few samples for a conclusion.
    TooFew,
}

/// The comparison of one metric between the two sides.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct MetricComparison {
    /// Metric name.
    pub(crate) metric: String,
    /// Size at which the metric was measured.
    pub(crate) size: Option<u64>,
    pub(crate) unit: MetricUnit,
    pub(crate) is_denominator: bool,
    /// Median of side A; `b` is that of side B.
    pub(crate) a: f64,
    pub(crate) b: f64,
    /// `b / a`.
    pub(crate) ratio: f64,
    /// Lower bound of the ratio's 95 % confidence interval; `high` is the upper bound.
    pub(crate) low: f64,
    pub(crate) high: f64,
    /// The p-value: the probability of a difference at least this large if the sides were equal.
    pub(crate) probability: f64,
    pub(crate) finding: ComparisonOutcome,
}

/// The comparisons of all metrics that both sides measured.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ComparisonReport {
    /// Name of side A; `b` is that of side B.
    pub(crate) a: String,
    pub(crate) b: String,
    pub(crate) workload: String,
    pub(crate) comparisons: Vec<MetricComparison>,
    /// Reasons why the two sides may not be comparable.
    pub(crate) warnings: Vec<String>,
}

/// Runs the `compare` command and returns the exit status.
///
/// # Errors
/// Fails if the sides have no metric in common or a binary fails.
pub(crate) fn run(options: &CompareOptions) -> Result<i32> {
    let report = match (&options.a, &options.b, options.what.as_slice()) {
        (Some(a), Some(b), [name]) => compare_binaries(a, b, name, options)?,
        (None, None, [a, b]) => {
            let read = |path: &String| RunResults::read(Path::new(path));
            compare_results(&read(a)?, &read(b)?, a, b)?
        }
        (None, None, _) => bail!("expected two result files, or a workload name with --a and --b"),
        _ => bail!("expected exactly one workload name with --a and --b"),
    };
    if let Some(path) = &options.out {
        super::result::write_atomically(path, &super::plot::comparison(&report))?;
    }
    if options.json {
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        print!("{}", format_report(&report));
    }
    Ok(if interrupt::is_requested() {
        interrupt::EXIT_INTERRUPTED
    } else {
        0
    })
}

/// Compares the results of two separate runs.
///
/// # Errors
/// Fails if they are from different workloads or share no metric at any size.
pub(crate) fn compare_results(
    a: &RunResults,
    b: &RunResults,
    a_name: &str,
    b_name: &str,
) -> Result<ComparisonReport> {
    if current_name(&a.workload) != current_name(&b.workload) {
        bail!(
            "cannot compare different workloads: {a_name} is from {}, {b_name} from {}",
            a.workload,
            b.workload
        );
    }
    let mut warnings = Vec::new();
    let mut warn = |differs: bool, message: String| {
        if differs {
            warnings.push(message);
        }
    };
    let (host_a, host_b) = (&a.machine, &b.machine);
    let is_same = (
        &host_a.cpu,
        host_a.cores,
        host_a.memory_bytes,
        &host_a.kernel,
    ) == (
        &host_b.cpu,
        host_b.cores,
        host_b.memory_bytes,
        &host_b.kernel,
    );
    warn(!is_same, "the runs were measured on different hosts".into());
    let profiles = (&a.versions.profile, &b.versions.profile);
    warn(
        profiles.0 != profiles.1,
        format!(
            "one is a {} build, the other a {} build",
            profiles.0, profiles.1
        ),
    );
    warn(
        a.seed != b.seed,
        format!("the seeds differ: {} and {}", a.seed, b.seed),
    );
    for (it, name) in [(a, a_name), (b, b_name)] {
        warn(it.interrupted, format!("{name} was interrupted"));
    }
    let mut comparisons = Vec::new();
    for point in &a.points {
        let Some(other) = b.points.iter().find(|it| it.size == point.size) else {
            continue;
        };
        if point.parameters != other.parameters {
            let names = point.parameters.keys().chain(other.parameters.keys());
            let differs =
                |name: &&String| point.parameters.get(*name) != other.parameters.get(*name);
            let mut names: Vec<&str> = names.filter(differs).map(String::as_str).collect();
            names.dedup();
            warnings.push(format!("the parameters differ: {}", names.join(", ")));
        }
        for metric in &point.metrics {
            let counterpart = other.metric(&metric.name);
            if let Some(counterpart) = counterpart.filter(|it| it.unit == metric.unit) {
                comparisons.push(compare_unpaired(metric, counterpart, point.size));
            }
        }
    }
    if comparisons.is_empty() {
        bail!("{a_name} and {b_name} share no metric at any size");
    }
    let drift = baseline_drift(&comparisons);
    if drift > MIN_UNPAIRED_DIFFERENCE {
        warnings.push(format!(
            "the baselines differ by {:.0} %, so host performance changed between the runs; \
             smaller differences are not reported",
            drift * 100.0
        ));
        for it in &mut comparisons {
            let is_significant = matches!(
                it.finding,
                ComparisonOutcome::Better | ComparisonOutcome::Worse
            );
            if is_significant && !it.is_denominator && relative_difference(it.ratio) <= drift {
                it.finding = ComparisonOutcome::NoneSeen;
            }
        }
    }
    warnings.push(format!(
        "separate runs: differences under {:.0} % are treated as host noise; pass the binaries \
         with --a and --b to detect smaller ones",
        MIN_UNPAIRED_DIFFERENCE * 100.0
    ));
    Ok(ComparisonReport::new(
        a_name,
        b_name,
        &a.workload,
        comparisons,
        warnings,
    ))
}

/// Converts a ratio to the relative difference of the larger value over the smaller.
fn relative_difference(ratio: f64) -> f64 {
    ratio.ln().abs().exp() - 1.0
}

/// Returns the drift in host performance between two runs: the largest significant difference among
/// baselines that take long enough to time reliably.
fn baseline_drift(comparisons: &[MetricComparison]) -> f64 {
    const MIN_SECONDS: f64 = 1e-5;
    let differs = |it: &&MetricComparison| {
        it.is_denominator
            && it.a > MIN_SECONDS
            && matches!(
                it.finding,
                ComparisonOutcome::Better | ComparisonOutcome::Worse
            )
    };
    let drift = comparisons
        .iter()
        .filter(differs)
        .map(|it| relative_difference(it.ratio));
    drift.fold(0.0, f64::max)
}

impl ComparisonReport {
    fn new(
        a: &str,
        b: &str,
        workload: &str,
        comparisons: Vec<MetricComparison>,
        warnings: Vec<String>,
    ) -> ComparisonReport {
        ComparisonReport {
            a: a.to_owned(),
            b: b.to_owned(),
            workload: workload.to_owned(),
            comparisons,
            warnings,
        }
    }
}

fn compare_unpaired(a: &MetricSamples, b: &MetricSamples, size: Option<u64>) -> MetricComparison {
    let probability = statistics::mann_whitney(&a.samples, &b.samples);
    let has_enough_samples = a.samples.len().min(b.samples.len()) >= MIN_SAMPLES;
    let interval = statistics::median_ratio_interval(&a.samples, &b.samples);
    let ratio = b.median() / a.median();
    build_comparison(
        a,
        b,
        size,
        (ratio, interval, probability),
        has_enough_samples,
        MIN_UNPAIRED_DIFFERENCE,
    )
}

/// Compares per-round medians as paired samples.
fn compare_paired(a: &MetricSamples, b: &MetricSamples, size: Option<u64>) -> MetricComparison {
    let pairs = a.samples.iter().zip(&b.samples);
    let ratios: Vec<f64> = pairs
        .map(|(a, b)| b / a)
        .filter(|it| it.is_finite() && *it > 0.0)
        .collect();
    let logarithms: Vec<f64> = ratios.iter().map(|it| it.ln()).collect();
    let probability = statistics::wilcoxon(&logarithms);
    let interval = statistics::median_interval(&ratios);
    let ratio = statistics::median(&ratios);
    let has_enough_samples = ratios.len() >= MIN_ROUNDS;
    build_comparison(
        a,
        b,
        size,
        (ratio, interval, probability),
        has_enough_samples,
        MIN_PAIRED_DIFFERENCE,
    )
}

fn build_comparison(
    a: &MetricSamples,
    b: &MetricSamples,
    size: Option<u64>,
    (ratio, ConfidenceInterval { low, high }, probability): (f64, ConfidenceInterval, f64),
    has_enough_samples: bool,
    min_difference: f64,
) -> MetricComparison {
    let is_same = a.samples == b.samples;
    let excludes_one = low > 1.0 || high < 1.0;
    let finding = if is_same {
        ComparisonOutcome::NoneSeen
    } else if !has_enough_samples || !ratio.is_finite() {
        ComparisonOutcome::TooFew
    } else if probability >= SIGNIFICANCE_LEVEL
        || !excludes_one
        || (ratio - 1.0).abs() < min_difference
    {
        ComparisonOutcome::NoneSeen
    } else if (ratio > 1.0) == a.unit.higher_is_better() {
        ComparisonOutcome::Better
    } else {
        ComparisonOutcome::Worse
    };
    MetricComparison {
        metric: a.name.clone(),
        size,
        unit: a.unit,
        is_denominator: a.is_denominator,
        a: a.median(),
        b: b.median(),
        ratio,
        low,
        high,
        probability,
        finding,
    }
}

/// Runs both binaries in each round, alternating which goes first, and compares them.
fn compare_binaries(
    a: &Path,
    b: &Path,
    name: &str,
    options: &CompareOptions,
) -> Result<ComparisonReport> {
    interrupt::install_handler();
    let progress = ProgressBar::new(u64::from(options.rounds));
    let style = "{msg:30} {bar:30} {pos}/{len} {per_sec:12} {eta} remaining";
    progress.set_style(ProgressStyle::with_template(style)?);
    progress.set_message(format!("rounds of {name}"));
    let mut medians: [Vec<(Option<u64>, MetricSamples)>; 2] = Default::default();
    'rounds: for round in 0..options.rounds {
        let mut pair = [None, None];
        for turn in 0..2 {
            let side = (turn + round as usize) % 2;
            let results = run_binary([a, b][side], name, options)?;
            if results.interrupted || interrupt::is_requested() {
                break 'rounds;
            }
            pair[side] = Some(results);
        }
        for (medians, results) in medians.iter_mut().zip(pair.into_iter().flatten()) {
            collect_medians(medians, &results);
        }
        progress.inc(1);
    }
    progress.finish_and_clear();
    let [medians_a, medians_b] = medians;
    let mut comparisons = Vec::new();
    for (size, metric) in &medians_a {
        let mut others = medians_b.iter();
        let is_same =
            |(other, it): &&(Option<u64>, MetricSamples)| other == size && it.name == metric.name;
        if let Some((_, other)) = others.find(is_same) {
            comparisons.push(compare_paired(metric, other, *size));
        }
    }
    if comparisons.is_empty() {
        bail!("no round completed, or the binaries share no metric");
    }
    let name_of = |it: &Path| it.display().to_string();
    Ok(ComparisonReport::new(
        &name_of(a),
        &name_of(b),
        name,
        comparisons,
        Vec::new(),
    ))
}

/// Appends the median of each metric in one run to `medians`.
fn collect_medians(medians: &mut Vec<(Option<u64>, MetricSamples)>, results: &RunResults) {
    for point in &results.points {
        for metric in &point.metrics {
            let median = metric.median();
            let mut existing = medians.iter_mut();
            match existing.find(|(size, it)| *size == point.size && it.name == metric.name) {
                Some((_, it)) => it.samples.push(median),
                None => {
                    let samples = vec![median];
                    let metric = MetricSamples {
                        samples,
                        ..metric.clone()
                    };
                    medians.push((point.size, metric));
                }
            }
        }
    }
}

fn run_binary(binary: &Path, name: &str, options: &CompareOptions) -> Result<RunResults> {
    let mut command = Command::new(binary);
    command.args(["run", name, "--json"]);
    for it in &options.parameters {
        command.args(["--param", it]);
    }
    if let Some(it) = &options.sizes {
        command.args(["--sizes", it]);
    }
    if let Some(it) = options.repeats {
        command.args(["--repeats", &it.to_string()]);
    }
    let output = command
        .stdin(Stdio::null())
        .stderr(Stdio::piped())
        .output()
        .with_context(|| format!("failed to start {}", binary.display()))?;
    serde_json::from_slice(&output.stdout).with_context(|| {
        let stderr = String::from_utf8_lossy(&output.stderr);
        format!(
            "{} run {name} produced no valid results: {}",
            binary.display(),
            stderr.trim()
        )
    })
}

fn format_report(report: &ComparisonReport) -> String {
    let mut rows = table::new_table(&["metric", "size", "a", "b", "b / a", "95 %", "p", "finding"]);
    for entry in &report.comparisons {
        rows.add_row([
            entry.metric.clone(),
            entry
                .size
                .map_or("-".to_owned(), |it| format::number(it as f64)),
            format::value(entry.a, entry.unit),
            format::value(entry.b, entry.unit),
            format!("{:.3}", entry.ratio),
            format!("{:.3} to {:.3}", entry.low, entry.high),
            format!("{:.4}", entry.probability),
            describe_outcome(entry),
        ]);
    }
    let mut output = format!(
        "{}: a = {}, b = {}\n{rows}\n",
        report.workload, report.a, report.b
    );
    for entry in &report.warnings {
        output += &format!("note: {entry}\n");
    }
    output
}

/// Returns a short description of the comparison's outcome.
pub(crate) fn describe_outcome(comparison: &MetricComparison) -> String {
    let percent = (comparison.ratio - 1.0).abs() * 100.0;
    let (less, more) = match comparison.unit {
        MetricUnit::Seconds => ("faster", "slower"),
        MetricUnit::Bytes | MetricUnit::Count => ("less", "more"),
        MetricUnit::PerSecond => ("lower", "higher"),
    };
    let direction = if comparison.ratio < 1.0 { less } else { more };
    match comparison.finding {
        ComparisonOutcome::Better => format!("b is {percent:.1} % {direction} (better)"),
        ComparisonOutcome::Worse => format!("b is {percent:.1} % {direction} (worse)"),
        ComparisonOutcome::NoneSeen => "no significant difference".to_owned(),
        ComparisonOutcome::TooFew => "too few samples".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::{random::WorkloadRng, result::SizeResult};

    fn sample_results(median: f64, count: usize, stream: u64) -> RunResults {
        let mut random = WorkloadRng::new(5, stream);
        let samples = (0..count).map(|_| random.log_normal(median, 0.1)).collect();
        let metric = MetricSamples {
            name: "cycle".into(),
            unit: MetricUnit::Seconds,
            is_denominator: false,
            samples,
            counts: Default::default(),
        };
        RunResults {
            workload: "w".into(),
            points: vec![SizeResult {
                metrics: vec![metric],
                ..SizeResult::default()
            }],
            ..RunResults::default()
        }
    }

    fn first_outcome(a: &RunResults, b: &RunResults) -> ComparisonOutcome {
        compare_results(a, b, "a", "b").unwrap().comparisons[0].finding
    }

    #[test]
    fn distinguishes_real_differences_from_noise() {
        let a = sample_results(1.0, 30, 1);
        assert_eq!(first_outcome(&a, &a), ComparisonOutcome::NoneSeen);
        assert_eq!(
            first_outcome(&a, &sample_results(1.0, 30, 2)),
            ComparisonOutcome::NoneSeen
        );
        assert_eq!(
            first_outcome(&a, &sample_results(2.0, 30, 3)),
            ComparisonOutcome::Worse
        );
        assert_eq!(
            first_outcome(&a, &sample_results(0.5, 30, 4)),
            ComparisonOutcome::Better
        );
        assert_eq!(
            first_outcome(&a, &sample_results(2.0, 3, 5)),
            ComparisonOutcome::TooFew
        );
        let mut other = sample_results(1.0, 30, 1);
        other.workload = "v".into();
        assert!(compare_results(&a, &other, "a", "b").is_err());
    }

    #[test]
    fn ignores_differences_explained_by_baseline_drift() {
        let with_loop = |cycle: f64, loop_median: f64, stream: u64| {
            let mut it = sample_results(cycle, 30, stream);
            let mut denominator =
                sample_results(loop_median, 30, stream + 10).points[0].metrics[0].clone();
            denominator.name = "loop".into();
            denominator.is_denominator = true;
            it.points[0].metrics.push(denominator);
            it
        };
        let a = with_loop(1.0, 1.0, 1);
        assert_eq!(
            first_outcome(&a, &with_loop(1.5, 1.6, 2)),
            ComparisonOutcome::NoneSeen
        );
        assert_eq!(
            first_outcome(&a, &with_loop(1.5, 1.0, 3)),
            ComparisonOutcome::Worse
        );
        assert_eq!(
            first_outcome(&a, &with_loop(3.0, 1.6, 4)),
            ComparisonOutcome::Worse
        );
    }

    #[test]
    fn paired_comparison_detects_difference_despite_drift() {
        // The host slows down by a factor of two during the run; b is 5 % faster throughout.
        let metric = |scale: f64| MetricSamples {
            samples: (0..12)
                .map(|it| scale * (1.0 + f64::from(it) / 12.0))
                .collect(),
            ..sample_results(1.0, 1, 1).points[0].metrics[0].clone()
        };
        let (a, b) = (metric(1.0), metric(0.95));
        assert_eq!(
            compare_unpaired(&a, &b, None).finding,
            ComparisonOutcome::NoneSeen
        );
        assert_eq!(
            compare_paired(&a, &b, None).finding,
            ComparisonOutcome::Better
        );
    }
}
