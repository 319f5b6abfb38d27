//! Service autoscaling, modeled on Kubernetes' Horizontal Pod Autoscaler.
//!
//! The I/O shell sends the [`Measurements`] of each app that has `autoscale`. `load` compares them
//! with the targets, and `policy` chooses the instance count. Only that count is stored, so a new
//! leader starts a new stabilization window.

mod load;
mod policy;

pub use load::MetricKind;
pub(crate) use load::{MetricLoad, measure, targets};
pub use policy::AutoscaleState;
pub(crate) use policy::{Decision, Progress};

use crate::{PathId, Version};
use std::collections::BTreeMap;

/// A measured value, or why it is missing.
pub type Measured<T> = Result<T, String>;

/// What the I/O shell has just measured for one app. A field is `None` if no target needs it.
#[derive(Clone, Debug, PartialEq)]
pub struct Measurements {
    /// The app or pod.
    pub app: PathId,
    /// The version whose targets were measured.
    pub version: Version,
    /// The usage of its running tasks, by task ID.
    pub usage: Option<Measured<BTreeMap<String, TaskUsage>>>,
    /// The request rate, summed over all load balancers.
    pub requests_per_second: Option<Measured<f64>>,
    /// The number that the metric's URL returned.
    pub url: Option<Measured<f64>>,
}

/// The actual usage of one task, as far as its agent has reported it.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TaskUsage {
    /// CPU cores.
    pub cpus: Option<f64>,
    /// Memory in megabytes.
    pub mem: Option<f64>,
}
