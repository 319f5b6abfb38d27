//! The result file format: one JSON file per run.

use super::{
    environment::{BenchHost, BuildInfo},
    statistics,
};
use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::{collections::BTreeMap, fs, os::unix::fs::PermissionsExt, path::Path};

/// Version of the file format. Incremented when older readers would misread newer files.
pub(crate) const FORMAT_VERSION: u32 = 1;
/// Maximum size of a result file. A million samples of twenty metrics fit.
const MAX_FILE_BYTES: u64 = 512 << 20;

/// The unit of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MetricUnit {
    /// Time; lower is better.
    Seconds,
    /// Memory; lower is better.
    Bytes,
    /// A rate; higher is better.
    PerSecond,
    /// A count; lower is better.
    Count,
}

impl MetricUnit {
    /// Returns whether higher values are better.
    pub(crate) fn higher_is_better(self) -> bool {
        self == MetricUnit::PerSecond
    }
}

/// The samples of one metric at one size.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct MetricSamples {
    /// Metric name.
    pub(crate) name: String,
    /// Unit of the samples.
    pub(crate) unit: MetricUnit,
    /// Whether this is a host baseline, used as the denominator in ratios.
    #[serde(default)]
    pub(crate) is_denominator: bool,
    /// Samples in measurement order.
    pub(crate) samples: Vec<f64>,
    /// Timing-independent counters for one sample.
    #[serde(default)]
    pub(crate) counts: BTreeMap<String, f64>,
}

impl MetricSamples {
    /// Returns the median of the samples.
    pub(crate) fn median(&self) -> f64 {
        statistics::median(&self.samples)
    }
}

/// All metrics measured at one size.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct SizeResult {
    /// Value of the size parameter; `None` if the workload has none.
    pub(crate) size: Option<u64>,
    /// Values of all parameters.
    pub(crate) parameters: Map<String, Value>,
    /// Metrics in the order of their first sample.
    pub(crate) metrics: Vec<MetricSamples>,
    /// Free-form notes from the workload.
    #[serde(default)]
    pub(crate) notes: Vec<String>,
}

impl SizeResult {
    /// Returns the metric with the given name.
    pub(crate) fn metric(&self, name: &str) -> Option<&MetricSamples> {
        self.metrics.iter().find(|it| it.name == name)
    }
}

/// How a measured value compares with its goal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum GoalStatus {
    /// Reaches the target (`aim`).
    Aim,
    /// Meets the requirement (`must`) but not the target.
    Met,
    /// Misses the requirement.
    Missed,
    /// Not measured in this run.
    Open,
}

/// The evaluation of one goal.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct GoalResult {
    /// Goal name, derived from the metric and the statistic.
    pub(crate) name: String,
    /// Size at which the goal was evaluated; `None` if it covers all sizes.
    pub(crate) size: Option<u64>,
    /// Unit of the value; `None` for a ratio or an exponent.
    #[serde(default)]
    pub(crate) unit: Option<MetricUnit>,
    /// Measured value.
    pub(crate) value: Option<f64>,
    /// Required value: an upper limit, or a lower limit if higher is better.
    pub(crate) must: f64,
    /// Target value.
    pub(crate) aim: f64,
    /// Whether the goal was met.
    pub(crate) standing: GoalStatus,
}

/// A power-law fit of a metric against the size.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct MetricGrowth {
    /// Metric name, or `metric: counter` for one of its counters.
    pub(crate) metric: String,
    /// Growth exponent; 1 means linear.
    pub(crate) exponent: f64,
    /// Standard error of the exponent; `None` with only two sizes.
    pub(crate) error: Option<f64>,
    /// Fitted value at size 1.
    pub(crate) factor: f64,
}

/// The results of one workload run, across all sizes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RunResults {
    /// File format version; see [`FORMAT_VERSION`].
    pub(crate) format: u32,
    /// Workload name.
    pub(crate) workload: String,
    /// Workload description.
    pub(crate) about: String,
    /// Seed for all random numbers.
    pub(crate) seed: u64,
    /// Requested number of samples per metric.
    pub(crate) repeats: u64,
    /// Name of the size parameter.
    pub(crate) size_parameter: Option<String>,
    /// Host on which the workload ran.
    pub(crate) machine: BenchHost,
    /// Build that ran the workload.
    pub(crate) versions: BuildInfo,
    /// Start time, in seconds since the Unix epoch.
    pub(crate) started_at: u64,
    /// Duration of the run.
    pub(crate) seconds: f64,
    /// Whether the run stopped early. The recorded data is still valid.
    pub(crate) interrupted: bool,
    /// Results in ascending order of size.
    pub(crate) points: Vec<SizeResult>,
    /// Growth of each metric with the size.
    #[serde(default)]
    pub(crate) growth: Vec<MetricGrowth>,
    /// Evaluation of the workload's goals.
    #[serde(default)]
    pub(crate) verdicts: Vec<GoalResult>,
}

impl RunResults {
    /// Reads a result file.
    ///
    /// # Errors
    /// Fails if the file is not a result file or has a different format version.
    pub(crate) fn read(path: &Path) -> Result<RunResults> {
        let name = path.display();
        let metadata = fs::metadata(path).with_context(|| format!("cannot read {name}"))?;
        if metadata.len() > MAX_FILE_BYTES {
            bail!(
                "{name} is too large: {} bytes; the limit for result files is {MAX_FILE_BYTES}",
                metadata.len()
            );
        }
        let contents = fs::read_to_string(path).with_context(|| format!("cannot read {name}"))?;
        let results: RunResults = serde_json::from_str(&contents)
            .with_context(|| format!("{name} is not a result file from `tepui-bench run`"))?;
        if results.format != FORMAT_VERSION {
            bail!(
                "{name} has format version {}; this tepui-bench supports version {FORMAT_VERSION}",
                results.format
            );
        }
        Ok(results)
    }

    /// Writes the results to a file atomically.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        let contents = serde_json::to_string_pretty(self)?;
        write_atomically(path, &contents)
    }

    /// Fits a power law to each metric and counter that was measured at several sizes.
    pub(crate) fn fit_growth(&mut self) {
        let mut series: Vec<(String, Vec<(f64, f64)>)> = Vec::new();
        let mut add =
            |name: String, size: f64, value: f64| match series.iter_mut().find(|it| it.0 == name) {
                Some((_, points)) => points.push((size, value)),
                None => series.push((name, vec![(size, value)])),
            };
        for point in &self.points {
            let Some(size) = point.size else { continue };
            for it in &point.metrics {
                add(it.name.clone(), size as f64, it.median());
                for (count, value) in &it.counts {
                    add(format!("{}: {count}", it.name), size as f64, *value);
                }
            }
        }
        let fit = |(metric, points): &(String, Vec<(f64, f64)>)| {
            let it = statistics::fit_power_law(points)?;
            Some(MetricGrowth {
                metric: metric.clone(),
                exponent: it.exponent,
                error: Some(it.error).filter(|it| it.is_finite()),
                factor: it.factor,
            })
        };
        self.growth = series.iter().filter_map(fit).collect();
    }
}

/// Writes a file atomically, so that readers never see partial contents.
///
/// # Errors
/// Fails if the directory does not exist or is not writable.
pub(crate) fn write_atomically(path: &Path, contents: &str) -> Result<()> {
    let dir = match path.parent() {
        Some(it) if !it.as_os_str().is_empty() => it,
        _ => Path::new("."),
    };
    let result = (|| -> Result<()> {
        // Use the default permissions for new files; temporary files are otherwise owner-only.
        let mut file = tempfile::Builder::new()
            .permissions(fs::Permissions::from_mode(0o666))
            .tempfile_in(dir)?;
        std::io::Write::write_all(&mut file, contents.as_bytes())?;
        file.persist(path)?;
        Ok(())
    })();
    result.with_context(|| format!("cannot write {}", path.display()))
}
