//! The results of health checks.

use crate::Timestamp;
use std::time::Duration;

/// The results of one health check for one instance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthCheckState {
    /// Whether the last counted result was a success; `None` before the first.
    pub alive: Option<bool>,
    /// The number of failures since the last success.
    pub consecutive_failures: u32,
    /// The time of the first success.
    pub first_success: Option<Timestamp>,
    /// The time of the last success.
    pub last_success: Option<Timestamp>,
    /// The time of the last failure.
    pub last_failure: Option<Timestamp>,
    /// The cause of the last failure.
    pub last_failure_cause: Option<String>,
}

impl HealthCheckState {
    /// Records a successful check.
    pub fn record_success(&mut self, now: Timestamp) {
        self.alive = Some(true);
        self.consecutive_failures = 0;
        self.first_success.get_or_insert(now);
        self.last_success = Some(now);
    }

    /// Records a failed check. `failures` is the number of consecutive failures, including this
    /// one.
    pub fn record_failure(&mut self, now: Timestamp, failures: u32, cause: impl Into<String>) {
        self.alive = Some(false);
        self.consecutive_failures = failures;
        self.last_failure = Some(now);
        self.last_failure_cause = Some(cause.into());
    }

    /// Returns whether failures are still ignored: the check has never succeeded, and the task is
    /// younger than the grace period. `started_at` is `None` if the task is not running yet.
    pub fn is_in_grace_period(
        &self,
        now: Timestamp,
        started_at: Option<Timestamp>,
        grace: Duration,
    ) -> bool {
        let is_within_grace = started_at.is_none_or(|it| it.after(grace) > now);
        self.first_success.is_none() && is_within_grace
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grace_period_ends_with_the_first_success() {
        let mut health = HealthCheckState::default();
        let grace = Duration::from_millis(100);
        let started_at = Some(Timestamp(1000));
        assert!(health.is_in_grace_period(Timestamp(9000), None, grace));
        assert!(health.is_in_grace_period(Timestamp(1099), started_at, grace));
        assert!(!health.is_in_grace_period(Timestamp(1100), started_at, grace));
        health.record_success(Timestamp(1010));
        assert!(!health.is_in_grace_period(Timestamp(1020), started_at, grace));
        health.record_failure(Timestamp(1030), 1, "timeout");
        health.record_success(Timestamp(1040));
        assert_eq!(
            (health.first_success, health.consecutive_failures),
            (Some(Timestamp(1010)), 0)
        );
    }
}
