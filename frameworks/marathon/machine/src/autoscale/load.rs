//! Turns measurements into the load of each metric, and a load into the instance count it needs.

use super::{Measured, Measurements, TaskUsage};
use crate::{App, Instance, definition::Autoscale, instance::Goal};
use serde::Serialize;
use std::{collections::BTreeMap, fmt, time::Duration};
use tepui_framework_machine::Timestamp;

/// A load within this fraction of the target changes nothing.
const TOLERANCE: f64 = 0.1;

/// How long the usage of a new instance is ignored, unless the stabilization window is shorter. It
/// includes the cost of starting, and the other instances' usage may predate it.
const STARTUP_PERIOD: Duration = Duration::from_secs(60);

/// What a target refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum MetricKind {
    /// CPU usage in percent of the request.
    Cpu,
    /// Memory usage in percent of the request.
    Mem,
    /// Requests a second.
    Requests,
    /// The number that a URL returns.
    Url,
}

/// One metric of an app at one time.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct MetricLoad {
    pub kind: MetricKind,
    /// The target for one instance.
    pub target: f64,
    pub load: Measured<Load>,
}

/// The load on an app, in the unit of the metric's target.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Load {
    pub total: f64,
    /// The number of instances that share `total`.
    pub measured: u32,
    /// The number of instances whose share of `total` may be too low: they are starting, or they
    /// fail their health checks and get no requests.
    pub ignored: u32,
    /// The number of instances whose usage their agents have not reported.
    pub unreported: u32,
}

impl Load {
    pub fn per_instance(&self) -> f64 {
        round(self.total / f64::from(self.measured.max(1)))
    }
}

fn round(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

impl MetricLoad {
    /// Returns the instance count that meets the target. Ignored instances count as idle for a
    /// scale-out and as on target for a scale-in, so that they never cause either. Unreported usage
    /// prevents a scale-in.
    pub fn needed_instances(&self, current: u32) -> Measured<u32> {
        let load = self.load.clone()?;
        let at_least = load.total / self.target;
        let at_most = at_least + f64::from(load.ignored);
        // The margin absorbs rounding errors. Float-to-integer casts saturate.
        let round_up = |count: f64| (count * (1.0 - 1e-12)).ceil() as u32;
        Ok(if at_least > f64::from(current) * (1.0 + TOLERANCE) {
            round_up(at_least)
        } else if load.unreported == 0 && at_most < f64::from(current) * (1.0 - TOLERANCE) {
            round_up(at_most)
        } else {
            current
        })
    }
}

impl fmt::Display for MetricLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.kind {
            MetricKind::Cpu => "CPU usage",
            MetricKind::Mem => "memory usage",
            MetricKind::Requests => "the request rate",
            MetricKind::Url => "the metric",
        };
        let load = match &self.load {
            Ok(load) => load,
            Err(reason) => return write!(f, "{name} is unknown: {reason}"),
        };
        let (value, total, target) = (load.per_instance(), round(load.total), self.target);
        match self.kind {
            MetricKind::Cpu | MetricKind::Mem if load.unreported > 0 => {
                let (unreported, all) = (load.unreported, load.unreported + load.measured);
                write!(
                    f,
                    "{name} is {value}% (target {target}%), and unknown for {unreported} of {all} instances"
                )
            }
            MetricKind::Cpu | MetricKind::Mem => write!(f, "{name} is {value}% (target {target}%)"),
            MetricKind::Requests => {
                write!(f, "{name} is {total}/s (target {target}/s per instance)")
            }
            MetricKind::Url => write!(f, "{name} is {total} (target {target} per instance)"),
        }
    }
}

/// Returns the metrics that have a target, with the targets.
pub(crate) fn targets(autoscale: &Autoscale) -> impl Iterator<Item = (MetricKind, f64)> + use<> {
    let all = [
        (MetricKind::Cpu, autoscale.cpu_percent),
        (MetricKind::Mem, autoscale.mem_percent),
        (MetricKind::Requests, autoscale.requests_per_second),
        (
            MetricKind::Url,
            autoscale.metric.as_ref().map(|it| it.target),
        ),
    ];
    all.into_iter().filter_map(|(kind, it)| Some((kind, it?)))
}

/// Returns the load for each of the app's targets.
pub(crate) fn measure<'a>(
    app: &App,
    autoscale: &Autoscale,
    instances: impl Iterator<Item = &'a Instance>,
    measurements: &Measurements,
    now: Timestamp,
) -> Vec<MetricLoad> {
    let window = Duration::from_secs(autoscale.stabilization_seconds.into());
    let has_settled = |instance: &&Instance| {
        let age = instance.started_at.map(|it| now.since(it));
        // Overload can be the reason for which an instance fails its checks.
        let has_started = instance.is_up() || instance.is_healthy() == Some(false);
        has_started && age.is_some_and(|it| it >= STARTUP_PERIOD.min(window))
    };
    let launched = instances.filter(|it| it.goal == Goal::Running);
    let launched = launched.filter(|it| it.reachable_location().is_some());
    let (settled, starting): (Vec<&Instance>, Vec<&Instance>) = launched.partition(has_settled);
    let usage = |percent: fn(&TaskUsage, &App) -> Option<f64>| {
        let mut load = total_usage(&settled, required(&measurements.usage)?, percent)?;
        load.ignored += u32::try_from(starting.len()).unwrap_or_default();
        Ok(load)
    };
    let shared = |total: f64| Load {
        total,
        measured: app.instances,
        ..Load::default()
    };
    let load = |kind| match kind {
        MetricKind::Url => required(&measurements.url).map(|it| shared(*it)),
        // Only the URL can start an app that has no instances.
        _ if app.instances == 0 => Ok(shared(0.0)),
        MetricKind::Requests => required(&measurements.requests_per_second).map(|it| shared(*it)),
        MetricKind::Cpu => usage(|it, app| percent_of(it.cpus?, app.cpus)),
        MetricKind::Mem => usage(|it, app| percent_of(it.mem?, app.mem)),
    };
    let metrics = targets(autoscale).map(|(kind, target)| MetricLoad {
        kind,
        target,
        load: load(kind),
    });
    metrics.collect()
}

fn required<T>(value: &Option<Measured<T>>) -> Measured<&T> {
    let value = value.as_ref().ok_or("it was not measured")?;
    value.as_ref().map_err(String::clone)
}

fn percent_of(used: f64, requested: f64) -> Option<f64> {
    (requested > 0.0).then(|| 100.0 * used / requested)
}

/// Sums the usage of the instances. It is missing if that of every instance is.
fn total_usage(
    instances: &[&Instance],
    usage: &BTreeMap<String, TaskUsage>,
    percent: fn(&TaskUsage, &App) -> Option<f64>,
) -> Measured<Load> {
    let mut load = Load::default();
    let mut reason = "no instance has been ready for long enough".to_owned();
    for instance in instances {
        let values = instance.live_task_ids().map(|task| {
            let value = usage.get(&task).and_then(|it| percent(it, &instance.app));
            value.ok_or(task)
        });
        match values.sum::<Result<f64, _>>() {
            Ok(value) => {
                load.total += value;
                load.measured += 1;
                load.ignored += u32::from(!instance.is_up());
            }
            Err(task) => {
                load.unreported += 1;
                reason = format!("the agent has not reported it for {task}");
            }
        }
    }
    match load.measured {
        0 => Err(reason),
        _ => Ok(load),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needed_instances_follow_the_load_outside_the_tolerance() {
        for (current, total, ignored, expected) in [
            (10, 1090.0, 0, 10),
            (10, 910.0, 0, 10),
            (10, 1110.0, 0, 12),
            (10, 890.0, 0, 9),
            (1, 100.0 * (0.1 + 0.2) / 0.1, 0, 3),
            (0, 0.001, 0, 1),
            (0, 0.0, 0, 0),
            (1, 0.0, 0, 0),
            (1, f64::MAX, 0, u32::MAX),
            // Two instances were just added for this load, or have already taken half of it.
            (4, 400.0, 2, 4),
            (4, 200.0, 2, 4),
            (4, 50.0, 2, 3),
        ] {
            let metric = MetricLoad {
                kind: MetricKind::Cpu,
                target: 100.0,
                load: Ok(Load {
                    total,
                    measured: current - ignored,
                    ignored,
                    unreported: 0,
                }),
            };
            let needed = metric.needed_instances(current);
            assert_eq!(needed, Ok(expected), "{current} instances, {metric}");
        }
    }
}
