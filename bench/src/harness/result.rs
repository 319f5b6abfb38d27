//! Results as they are written and read: one JSON file a run.

use super::{
    environment::{BenchHost, BuildInfo},
    statistics,
};
use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::{collections::BTreeMap, fs, os::unix::fs::PermissionsExt, path::Path};

/// Changes when older readers would misread newer files.
pub(crate) const FORMAT_VERSION: u32 = 1;
/// Larger files are no results: a million samples of twenty metrics fit.
const MAX_FILE_BYTES: u64 = 512 << 20;

/// What a metric counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MetricUnit {
    /// Time; less is better.
    Seconds,
    /// Memory; less is better.
    Bytes,
    /// A rate; more is better.
    PerSecond,
    /// How many; less is better.
    Count,
}

impl MetricUnit {
    /// Whether more of it is better.
    pub(crate) fn higher_is_better(self) -> bool {
        self == MetricUnit::PerSecond
    }
}

/// One thing that was measured, at one size.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct MetricSamples {
    /// What it is.
    pub(crate) name: String,
    /// What its samples count.
    pub(crate) unit: MetricUnit,
    /// Whether it is what the machine can do, which others are set in proportion to.
    #[serde(default)]
    pub(crate) is_denominator: bool,
    /// In the order in which they were taken.
    pub(crate) samples: Vec<f64>,
    /// What does not depend on the clock, for one sample.
    #[serde(default)]
    pub(crate) counts: BTreeMap<String, f64>,
}

impl MetricSamples {
    /// The middle of the samples.
    pub(crate) fn median(&self) -> f64 {
        statistics::median(&self.samples)
    }
}

/// What was measured at one size.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct SizeResult {
    /// The value of the parameter that makes the size; none where there is none.
    pub(crate) size: Option<u64>,
    /// All parameters.
    pub(crate) parameters: Map<String, Value>,
    /// In the order in which they were first measured.
    pub(crate) metrics: Vec<MetricSamples>,
    /// What else is to be said.
    #[serde(default)]
    pub(crate) notes: Vec<String>,
}

impl SizeResult {
    /// The metric of this name.
    pub(crate) fn metric(&self, name: &str) -> Option<&MetricSamples> {
        self.metrics.iter().find(|it| it.name == name)
    }
}

/// How a number stands to what is demanded of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum GoalStatus {
    /// As good as is aimed at.
    Aim,
    /// As good as it must be.
    Met,
    /// Not as good as it must be.
    Missed,
    /// Not measured in this run.
    Open,
}

/// A number that is demanded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct GoalResult {
    /// What of what.
    pub(crate) name: String,
    /// At which size; none for all together.
    pub(crate) size: Option<u64>,
    /// What the number counts; none for a ratio or an exponent.
    #[serde(default)]
    pub(crate) unit: Option<MetricUnit>,
    /// What was measured.
    pub(crate) value: Option<f64>,
    /// What it must be, at most (at least where more is better).
    pub(crate) must: f64,
    /// What is aimed at.
    pub(crate) aim: f64,
    /// Whether it is.
    pub(crate) standing: GoalStatus,
}

/// How a metric grows with the size.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct MetricGrowth {
    /// Which metric, or `metric: count` of it.
    pub(crate) metric: String,
    /// The exponent: 1 for twice as much at twice the size.
    pub(crate) exponent: f64,
    /// Its standard error; none for two sizes only.
    pub(crate) error: Option<f64>,
    /// The value at size one, by the fit.
    pub(crate) factor: f64,
}

/// A whole run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RunResults {
    /// [`FORMAT`].
    pub(crate) format: u32,
    /// Which workload.
    pub(crate) workload: String,
    /// What it does.
    pub(crate) about: String,
    /// What is drawn is drawn from it.
    pub(crate) seed: u64,
    /// Samples that were asked for.
    pub(crate) repeats: u64,
    /// The parameter that makes the size.
    pub(crate) size_parameter: Option<String>,
    /// Where.
    pub(crate) machine: BenchHost,
    /// With what.
    pub(crate) versions: BuildInfo,
    /// When it began, in seconds of the Unix epoch.
    pub(crate) started_at: u64,
    /// How long it took.
    pub(crate) seconds: f64,
    /// It was ended before all was measured; what is here is whole.
    pub(crate) interrupted: bool,
    /// By rising size.
    pub(crate) points: Vec<SizeResult>,
    /// Over the sizes.
    #[serde(default)]
    pub(crate) growth: Vec<MetricGrowth>,
    /// What is demanded.
    #[serde(default)]
    pub(crate) verdicts: Vec<GoalResult>,
}

impl RunResults {
    /// Reads a file.
    ///
    /// # Errors
    /// It is no result, or one of another format.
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

    /// Writes a file, whole or not at all.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        let contents = serde_json::to_string_pretty(self)?;
        write_atomically(path, &contents)
    }

    /// Fits a power law to each metric that was measured at several sizes, and to its counts.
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

/// Writes a file so that nobody ever sees half of it.
///
/// # Errors
/// The folder is not there, or may not be written.
pub(crate) fn write_atomically(path: &Path, contents: &str) -> Result<()> {
    let dir = match path.parent() {
        Some(it) if !it.as_os_str().is_empty() => it,
        _ => Path::new("."),
    };
    let result = (|| -> Result<()> {
        // As any other new file: temporary ones are for their owner alone.
        let mut file = tempfile::Builder::new()
            .permissions(fs::Permissions::from_mode(0o666))
            .tempfile_in(dir)?;
        std::io::Write::write_all(&mut file, contents.as_bytes())?;
        file.persist(path)?;
        Ok(())
    })();
    result.with_context(|| format!("cannot write {}", path.display()))
}
