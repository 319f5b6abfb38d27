//! Chooses an app's instance count: up at once, and down only to the highest count that was needed
//! within the stabilization window.

use super::MetricLoad;
use crate::{App, Version, definition::Autoscale};
use std::{collections::VecDeque, time::Duration};
use tepui_framework_machine::Timestamp;
use tepui_model::time::Instant;

/// The number of decisions that are kept for the API.
const MAX_DECISIONS: usize = 50;

/// The autoscaling state of one app in this leader term.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AutoscaleState {
    /// The version of the app at the last evaluation.
    pub(crate) version: Version,
    pub(crate) metrics: Vec<MetricLoad>,
    /// The count that the metrics ask for, within the bounds.
    pub(crate) desired: Option<u32>,
    /// Explains the last evaluation.
    pub(crate) reason: String,
    /// The latest decisions, oldest first.
    pub(crate) decisions: VecDeque<Decision>,
    /// The recommendations in the window that no later one has matched, so the first is the highest.
    recommendations: VecDeque<(Instant, u32)>,
}

/// A change of the instance count.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Decision {
    pub at: Timestamp,
    pub from: u32,
    pub to: u32,
    pub text: String,
}

/// How far an app is from running its definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Deploying,
    /// Instances wait to be launched, so more would only wait too.
    Waiting,
    Launched,
}

impl AutoscaleState {
    /// Evaluates new metrics, and returns the instance count that the app should have now.
    pub(crate) fn evaluate(
        &mut self,
        (app, autoscale): (&App, &Autoscale),
        metrics: Vec<MetricLoad>,
        progress: Progress,
        now: Instant,
    ) -> u32 {
        let (current, seconds) = (app.instances, autoscale.stabilization_seconds);
        let window = Duration::from_secs(seconds.into());
        if std::mem::replace(&mut self.version, app.version) != app.version {
            self.recommendations = [(now, current)].into();
        }
        let need = match progress {
            _ if app.is_autoscaling_suspended() => {
                Err("the service is suspended; scale it up to resume".to_owned())
            }
            Progress::Deploying => Err("a deployment is running".to_owned()),
            _ => highest_need(&metrics, current),
        };
        self.metrics = metrics;
        self.desired = need.as_ref().ok().map(|it| autoscale.bound(it.0));
        // A gap in the measurements is no evidence of low load, so it restarts the window.
        let highest = self.stabilize(self.desired.unwrap_or(current), window, now);
        let (needed, load) = match need {
            Ok(need) => need,
            Err(reason) => {
                self.reason = format!("paused: {reason}");
                return current;
            }
        };
        let desired = autoscale.bound(needed);
        let count = match progress {
            Progress::Waiting if desired > current => current,
            _ => highest.min(current).max(desired),
        };
        let remark = match count {
            _ if count < desired => "; instances are still waiting to be launched".to_owned(),
            _ if count > desired => {
                format!("; {count} instances stay until it has been low for {seconds} s")
            }
            _ if count < needed => format!("; limited by max {count}"),
            _ if count > needed => format!("; limited by min {count}"),
            _ => String::new(),
        };
        self.reason = load + &remark;
        count
    }

    /// Adds a recommendation, and returns the highest one in the window.
    fn stabilize(&mut self, count: u32, window: Duration, now: Instant) -> u32 {
        let recommendations = &mut self.recommendations;
        recommendations.retain(|(at, it)| *it > count && now.saturating_since(*at) < window);
        recommendations.push_back((now, count));
        recommendations[0].1
    }

    pub(crate) fn record(&mut self, decision: Decision) {
        if self.decisions.len() == MAX_DECISIONS {
            self.decisions.pop_front();
        }
        self.decisions.push_back(decision);
    }
}

/// Returns the highest count that a metric needs, and describes that metric. A missing metric is
/// the error, unless another needs more than `current`.
fn highest_need(metrics: &[MetricLoad], current: u32) -> Result<(u32, String), String> {
    let (mut highest, mut missing) = ((0, String::new()), None);
    for metric in metrics {
        match metric.needed_instances(current) {
            Ok(needed) if needed >= highest.0 => highest = (needed, metric.to_string()),
            Ok(_) => {}
            Err(_) => missing = missing.or(Some(metric)),
        }
    }
    match (highest, missing) {
        ((needed, load), Some(missing)) if needed > current => {
            Ok((needed, format!("{load}; {missing}")))
        }
        (_, Some(missing)) => Err(missing.to_string()),
        (highest, None) => Ok(highest),
    }
}
