//! Static definitions of workloads and their performance goals.

use super::{
    measurement::Measurement,
    parameters::{ParameterKind, ParameterValues, WorkloadParameter},
};
use anyhow::Result;

/// A performance goal of a workload.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PerformanceGoal {
    /// Name of the metric.
    pub(crate) metric: &'static str,
    /// The statistic of the metric that is evaluated.
    pub(crate) statistic: GoalStatistic,
    /// Required value.
    pub(crate) must: f64,
    /// Target value.
    pub(crate) aim: f64,
    /// Inclusive range of sizes to which the goal applies.
    pub(crate) sizes: (u64, u64),
}

/// The statistic of a metric that a goal applies to.
#[derive(Clone, Copy, Debug)]
pub(crate) enum GoalStatistic {
    /// The median.
    Median,
    /// The median divided by that of the named metric.
    MedianRatio(&'static str),
    /// The 99th percentile divided by that of the named metric.
    P99Ratio(&'static str),
    /// The exponent of the metric's growth with the size.
    GrowthExponent,
}

/// Value of `must` for a goal that has a target but no requirement. With this `aim` too, the
/// statistic is only reported.
pub(crate) const NO_LIMIT: f64 = f64::MAX;

/// Size range of a goal that applies to all sizes.
pub(crate) const ALL_SIZES: (u64, u64) = (0, u64::MAX);

/// Defines a goal that applies to all sizes.
pub(crate) const fn goal(
    metric: &'static str,
    statistic: GoalStatistic,
    must: f64,
    aim: f64,
) -> PerformanceGoal {
    PerformanceGoal {
        metric,
        statistic,
        must,
        aim,
        sizes: ALL_SIZES,
    }
}

/// The old and the current name of each renamed workload. Results have the name that was used.
const RENAMED: [(&str, &str); 1] = [("picky", "constraints")];

/// Returns the current name of a workload, given either name.
pub(crate) fn current_name(name: &str) -> &str {
    let renamed = RENAMED.iter().find(|(old, _)| *old == name);
    renamed.map_or(name, |(_, current)| current)
}

/// Returns the old name of a workload, or `name` if it has none.
pub(crate) fn old_name(name: &str) -> &str {
    let renamed = RENAMED.iter().find(|(_, current)| *current == name);
    renamed.map_or(name, |(old, _)| old)
}

/// The definition of a workload.
pub(crate) struct Workload {
    /// The name used in `run NAME`.
    pub(crate) name: &'static str,
    /// One-sentence description.
    pub(crate) description: &'static str,
    /// Configurable parameters.
    pub(crate) parameters: &'static [WorkloadParameter],
    /// Name of the parameter that `--sizes` sets.
    pub(crate) size: Option<&'static str>,
    /// Default sizes. If empty, only the size parameter's default value is measured.
    pub(crate) sizes: &'static [u64],
    /// Default number of samples per metric.
    pub(crate) repeats: u64,
    /// Performance goals.
    pub(crate) goals: &'static [PerformanceGoal],
    /// Estimates the peak memory usage, in bytes.
    pub(crate) estimate_memory: fn(&ParameterValues) -> u64,
    /// Runs the workload at one size.
    pub(crate) run: fn(&mut Measurement) -> Result<()>,
}

impl Workload {
    /// Returns the parameter that `--sizes` sets.
    pub(crate) fn size_parameter(&self) -> Option<&'static WorkloadParameter> {
        let name = self.size?;
        self.parameters.iter().find(|it| it.name == name)
    }

    /// Returns the sizes to measure when `--sizes` is not given.
    pub(crate) fn default_sizes(&self) -> Vec<u64> {
        match self.size_parameter().map(|it| it.kind) {
            Some(ParameterKind::Number { default, .. }) if self.sizes.is_empty() => vec![default],
            _ => self.sizes.to_vec(),
        }
    }
}

impl PerformanceGoal {
    /// Returns the goal's display name.
    pub(crate) fn name(&self) -> String {
        match self.statistic {
            GoalStatistic::Median => self.metric.to_owned(),
            GoalStatistic::MedianRatio(other) => format!("{} / {other}", self.metric),
            GoalStatistic::P99Ratio(other) => format!("{} / {other}, p99", self.metric),
            GoalStatistic::GrowthExponent => format!("growth of {}", self.metric),
        }
    }
}
