//! App strategies for upgrades, unreachable instances, unhealthy instances and kill selection.

use serde::Serialize;
use std::time::Duration;

/// `upgradeStrategy`: limits on the number of instances during a rolling upgrade.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct UpgradeStrategy {
    /// Fraction of the desired instances that must stay healthy, from 0 to 1.
    pub minimum_health_capacity: f64,
    /// Maximum surge above the desired instance count, as a fraction from 0 to 1.
    pub maximum_over_capacity: f64,
    /// Tepui-specific: apply changes that do not affect a running task (labels, checks, backoff,
    /// strategies, dependencies) without replacing instances.
    pub in_place: bool,
    /// Tepui-specific: roll back a deployment that has not completed after this many seconds.
    pub deadline_seconds: Option<u32>,
    /// Tepui-specific: roll back a deployment once more than this many new instances have failed.
    pub max_failures: Option<u32>,
    /// Tepui-specific: how long a new instance without health or readiness checks must run before
    /// it replaces another. `None` selects the scheduler's `--min_ready_seconds`.
    pub min_ready_seconds: Option<u32>,
    /// Tepui-specific: try a new version beside the old one first.
    pub canary: Option<Canary>,
}

/// `upgradeStrategy.canary`: the instances that try a new version, and how they are judged.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Canary {
    /// The number of canaries, up to the app's instance count.
    pub instances: u32,
    /// The percentage of the balancers' requests that they get together.
    pub weight: u8,
    /// How long they must all be up before they are promoted. `None` waits for a client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promote_after_seconds: Option<u32>,
    /// The percentage points by which their share of 5xx responses may exceed the old version's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_error_increase: Option<f64>,
    /// The number of requests that they must get before any automatic decision.
    pub min_requests: u32,
}

impl UpgradeStrategy {
    /// Returns the default for resident apps. They cannot surge, because each instance is tied to
    /// its volumes.
    pub(super) fn resident_default() -> UpgradeStrategy {
        UpgradeStrategy {
            minimum_health_capacity: 0.5,
            maximum_over_capacity: 0.0,
            ..UpgradeStrategy::default()
        }
    }
}

impl Default for UpgradeStrategy {
    /// Starts a complete set of new instances alongside the old ones.
    fn default() -> UpgradeStrategy {
        UpgradeStrategy {
            minimum_health_capacity: 1.0,
            maximum_over_capacity: 1.0,
            in_place: false,
            deadline_seconds: None,
            max_failures: None,
            min_ready_seconds: None,
            canary: None,
        }
    }
}

/// `unreachableStrategy`: how instances on unreachable agents are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnreachableStrategy {
    /// `"disabled"`: wait for the instance indefinitely.
    Disabled,
    /// Replace the instance, and later expunge it.
    Replace {
        /// Time after which a replacement is launched.
        inactive_after: Duration,
        /// Time after which the instance is expunged.
        expunge_after: Duration,
    },
}

impl UnreachableStrategy {
    /// Returns whether both times are 0, which leaves the timing to the scheduler.
    pub fn is_default(self) -> bool {
        self == UnreachableStrategy::Replace {
            inactive_after: Duration::ZERO,
            expunge_after: Duration::ZERO,
        }
    }
}

/// `unhealthyStrategy`: how instances that fail their health checks are handled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UnhealthyStrategy {
    /// `KILL_FIRST`: kill the instance, then replace it.
    #[default]
    KillFirst,
    /// `REPLACE_FIRST` (Tepui-specific): kill the instance once its replacement is healthy.
    ReplaceFirst,
}

/// `killSelection`: which instances are killed first when there are too many.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KillSelection {
    /// `YOUNGEST_FIRST`
    #[default]
    YoungestFirst,
    /// `OLDEST_FIRST`
    OldestFirst,
}
