//! How instances are replaced, ended and given up.

use std::time::Duration;

/// How many instances there are while they are replaced.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct UpgradeStrategy {
    /// Of those wanted, so many stay healthy: 0 to 1.
    pub minimum_health_capacity: f64,
    /// So many more than wanted there may be: 0 to 1.
    pub maximum_over_capacity: f64,
    /// Ours: changes that a running instance need not notice (labels, checks, back-off, strategies,
    /// dependencies) replace nothing.
    pub in_place: bool,
    /// Ours: a deployment that has lasted so many seconds goes back to what was before.
    pub deadline_seconds: Option<u32>,
    /// Ours: a deployment in which more new instances than this have failed goes back to what was
    /// before.
    pub max_failures: Option<u32>,
}

impl UpgradeStrategy {
    /// For an app that others cannot stand in for, since its volumes are with it.
    pub(super) fn resident_default() -> UpgradeStrategy {
        UpgradeStrategy {
            minimum_health_capacity: 0.5,
            maximum_over_capacity: 0.0,
            ..UpgradeStrategy::default()
        }
    }
}

impl Default for UpgradeStrategy {
    /// A whole new set beside the old one.
    fn default() -> UpgradeStrategy {
        UpgradeStrategy {
            minimum_health_capacity: 1.0,
            maximum_over_capacity: 1.0,
            in_place: false,
            deadline_seconds: None,
            max_failures: None,
        }
    }
}

/// What happens to instances whose agent is not reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnreachableStrategy {
    /// `"disabled"`: they are waited for.
    Disabled,
    /// They are replaced, and then forgotten.
    Replace {
        /// After this time there is a replacement.
        inactive_after: Duration,
        /// After this time it is killed if it comes back.
        expunge_after: Duration,
    },
}

/// What happens to instances whose health checks have failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UnhealthyStrategy {
    /// `KILL_FIRST`: they end, and are replaced then.
    #[default]
    KillFirst,
    /// Ours, `REPLACE_FIRST`: they end when their replacements are healthy.
    ReplaceFirst,
}

/// Who goes first when there are too many.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KillSelection {
    /// `YOUNGEST_FIRST`
    #[default]
    YoungestFirst,
    /// `OLDEST_FIRST`
    OldestFirst,
}
