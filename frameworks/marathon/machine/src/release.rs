//! What a service's deployment waits for before it replaces instances, and the rules by which
//! canaries are judged.

use crate::{DeploymentId, Version, definition::Canary};
use serde::{Deserialize, Serialize};
use std::{fmt, time::Duration};

/// A deployment that holds the replacement of a service's instances.
#[derive(Clone, Debug, PartialEq)]
pub struct Release {
    /// The deployment.
    pub deployment: DeploymentId,
    /// What it waits for.
    pub phase: ReleasePhase,
}

/// What a [`Release`] waits for.
#[derive(Clone, Debug, PartialEq)]
pub enum ReleasePhase {
    /// The `preDeploy` command, with its task's ID once it is launched.
    PreDeploy(Option<String>),
    /// The promotion of the canaries.
    Canary(CanaryStatus),
    /// Room on the agent of an instance with volumes. The text says what is missing.
    Resize(String),
}

/// The canaries of a service.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CanaryStatus {
    /// Their settings, with `instances` limited to the service's.
    pub rules: Canary,
    /// Instances of this version or a later one are canaries.
    pub version: Version,
    /// The version that the other instances run.
    pub stable_version: Version,
    /// When the deployment's step began. Requests count from then.
    pub since: Version,
    /// The number of canaries that are up.
    pub up: u32,
    /// The latest report of the balancers.
    pub traffic: CanaryTraffic,
}

/// The requests that the balancers have sent to each side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CanaryTraffic {
    /// Those of the canaries.
    pub canary: RequestCounts,
    /// Those of the other instances.
    pub stable: RequestCounts,
}

/// A number of requests, and how many of them failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestCounts {
    /// All requests.
    pub requests: u64,
    /// Those that ended with a status of 500 or more, or without a response.
    pub errors: u64,
}

impl RequestCounts {
    fn error_percent(self) -> f64 {
        100.0 * self.errors as f64 / self.requests.max(1) as f64
    }
}

impl fmt::Display for RequestCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (errors, requests, percent) = (self.errors, self.requests, self.error_percent());
        write!(f, "{errors} of {requests} requests ({percent:.1} %)")
    }
}

impl fmt::Display for CanaryTraffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the canaries failed {}, the old version {}",
            self.canary, self.stable
        )
    }
}

/// An automatic decision on canaries.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Verdict {
    Promote,
    /// Their share of errors exceeds the old version's by more than these percentage points.
    RollBack(f64),
}

impl Canary {
    /// Decides on canaries that have all been up for `up_for`, or are not all up.
    pub(crate) fn judge(
        &self,
        traffic: CanaryTraffic,
        up_for: Option<Duration>,
    ) -> Option<Verdict> {
        if traffic.canary.requests < self.min_requests.into() {
            return None;
        }
        let increase = traffic.canary.error_percent() - traffic.stable.error_percent();
        if let Some(margin) = self.max_error_increase.filter(|it| increase > *it) {
            return Some(Verdict::RollBack(margin));
        }
        (up_for?.as_secs() >= self.promote_after_seconds?.into()).then_some(Verdict::Promote)
    }
}

impl CanaryStatus {
    /// Returns a sentence on what the canaries wait for.
    pub fn describe(&self) -> String {
        let (rules, up, requests) = (self.rules, self.up, self.traffic.canary.requests);
        let wanted = rules.instances;
        let outlook = match rules.promote_after_seconds {
            None => "waiting for `tepui service promote` or `rollback`".to_owned(),
            Some(_) if requests < rules.min_requests.into() => {
                format!(
                    "waiting for {} requests, of which they have had {requests}",
                    rules.min_requests
                )
            }
            Some(seconds) => format!("they are promoted once they have been up for {seconds} s"),
        };
        format!(
            "{up} of {wanted} canaries are up with {} % of the requests; {outlook}",
            rules.weight
        )
    }
}
