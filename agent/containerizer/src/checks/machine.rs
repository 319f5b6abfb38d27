//! State machines for Mesos health checks and checks: when a check is due, and what its result
//! means. They do no I/O. Times are passed in as milliseconds since the epoch, so that a restarted
//! agent can resume the schedule.

use serde::{Deserialize, Serialize};
use std::time::Duration;
use tepui_model::wire;

/// The timing of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckSchedule {
    /// Time from the task's start to the first check.
    pub delay_ms: u64,
    /// Time from the end of one check to the start of the next.
    pub interval_ms: u64,
    /// Timeout of one check; `None` for no limit.
    pub timeout_ms: Option<u64>,
}

pub(super) fn seconds_to_ms(seconds: Option<f64>, default: f64) -> u64 {
    // Validation has rejected negative values, and the cast saturates for all others.
    (seconds.unwrap_or(default).max(0.0) * 1000.0) as u64
}

impl CheckSchedule {
    /// Creates a schedule from values in seconds. All kinds of checks have the same defaults.
    pub fn new(delay: Option<f64>, interval: Option<f64>, timeout: Option<f64>) -> CheckSchedule {
        CheckSchedule {
            delay_ms: seconds_to_ms(delay, 15.0),
            // Enforce a minimum: many checks start a process, and a task may have dozens of them.
            interval_ms: seconds_to_ms(interval, 10.0).max(100),
            timeout_ms: Some(seconds_to_ms(timeout, 20.0)).filter(|it| *it > 0),
        }
    }

    /// Returns the timeout of one check.
    pub fn timeout(&self) -> Option<Duration> {
        self.timeout_ms.map(Duration::from_millis)
    }

    /// Returns when the next check is due. `last_ms` is when the previous one ended, or 0 before
    /// the first.
    pub fn due_ms(&self, started_ms: u64, last_ms: u64) -> u64 {
        match last_ms {
            0 => started_ms.saturating_add(self.delay_ms),
            _ => last_ms.saturating_add(self.interval_ms),
        }
    }
}

/// Health check state that survives an agent restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthState {
    /// The last reported result.
    pub healthy: Option<bool>,
    /// Consecutive failures, excluding those ignored during the grace period.
    pub failures: u32,
    /// When the last check ended; 0 before the first.
    pub last_ms: u64,
}

/// A health check result that must be reported to the framework.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HealthCheckReport {
    /// Whether the check passed.
    pub healthy: bool,
    /// Number of consecutive failures.
    pub consecutive_failures: u32,
    /// Whether the task must be killed.
    pub kill: bool,
}

/// State machine for a task's health check.
#[derive(Clone, Debug)]
pub struct HealthCheckMachine {
    /// The timing of the check.
    pub schedule: CheckSchedule,
    /// The checkpointed state.
    pub state: HealthState,
    grace_ms: u64,
    failure_threshold: u32,
    started_ms: u64,
}

impl HealthCheckMachine {
    /// Creates the state machine from the task's health check and the recovered or default `state`.
    pub fn new(
        check: &wire::HealthCheck,
        started_ms: u64,
        state: HealthState,
    ) -> HealthCheckMachine {
        HealthCheckMachine {
            schedule: CheckSchedule::new(
                check.delay_seconds,
                check.interval_seconds,
                check.timeout_seconds,
            ),
            state,
            grace_ms: seconds_to_ms(check.grace_period_seconds, 10.0),
            failure_threshold: check.consecutive_failures.unwrap_or(3).max(1),
            started_ms,
        }
    }

    /// Returns when the next check is due.
    pub fn due_ms(&self) -> u64 {
        self.schedule.due_ms(self.started_ms, self.state.last_ms)
    }

    /// Returns the last success again after recovery, because the previous agent run may have died
    /// before reporting it. Failures need no replay, since each one is reported.
    pub fn report_after_recovery(&self) -> Option<HealthCheckReport> {
        (self.state.healthy == Some(true)).then_some(HealthCheckReport {
            healthy: true,
            consecutive_failures: 0,
            kill: false,
        })
    }

    /// Records a result at `now_ms` and returns the report to send, if any.
    ///
    /// The first success, each transition to healthy, and every failure are reported. Failures in
    /// the grace period before the first success are neither reported nor counted.
    pub fn handle_result(&mut self, now_ms: u64, success: bool) -> Option<HealthCheckReport> {
        self.state.last_ms = now_ms;
        if success {
            let changed = self.state.healthy != Some(true);
            self.state.healthy = Some(true);
            self.state.failures = 0;
            return changed.then_some(HealthCheckReport {
                healthy: true,
                consecutive_failures: 0,
                kill: false,
            });
        }
        let in_grace = now_ms < self.started_ms.saturating_add(self.grace_ms);
        if self.state.healthy.is_none() && in_grace {
            return None;
        }
        self.state.healthy = Some(false);
        self.state.failures = self.state.failures.saturating_add(1);
        Some(HealthCheckReport {
            healthy: false,
            consecutive_failures: self.state.failures,
            kill: self.state.failures >= self.failure_threshold,
        })
    }
}

/// State machine for a task's `check`, which only reports results and never kills the task.
#[derive(Clone, Debug)]
pub struct CheckMachine {
    /// The timing of the check.
    pub schedule: CheckSchedule,
    started_ms: u64,
    /// When the last check ended; 0 before the first.
    pub last_ms: u64,
    last_status: Option<wire::CheckStatusInfo>,
}

impl CheckMachine {
    /// Creates the state machine from the task's check. The last result is not checkpointed, so the
    /// first result after a restart is always reported.
    pub fn new(check: &wire::CheckInfo, started_ms: u64, last_ms: u64) -> CheckMachine {
        CheckMachine {
            schedule: CheckSchedule::new(
                check.delay_seconds,
                check.interval_seconds,
                check.timeout_seconds,
            ),
            started_ms,
            last_ms,
            last_status: None,
        }
    }

    /// Returns when the next check is due.
    pub fn due_ms(&self) -> u64 {
        self.schedule.due_ms(self.started_ms, self.last_ms)
    }

    /// Records a result, and returns it if it differs from the previous one.
    pub fn handle_result(
        &mut self,
        now_ms: u64,
        status: wire::CheckStatusInfo,
    ) -> Option<wire::CheckStatusInfo> {
        self.last_ms = now_ms;
        if self.last_status.as_ref() == Some(&status) {
            return None;
        }
        self.last_status = Some(status);
        Some(status)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn health_machine(state: HealthState) -> HealthCheckMachine {
        let check = wire::HealthCheck {
            delay_seconds: Some(1.0),
            interval_seconds: Some(2.0),
            consecutive_failures: Some(2),
            grace_period_seconds: Some(10.0),
            ..Default::default()
        };
        HealthCheckMachine::new(&check, 100_000, state)
    }

    fn report(healthy: bool, consecutive_failures: u32, kill: bool) -> Option<HealthCheckReport> {
        Some(HealthCheckReport {
            healthy,
            consecutive_failures,
            kill,
        })
    }

    #[test]
    fn defaults_match_mesos() {
        let machine =
            HealthCheckMachine::new(&wire::HealthCheck::default(), 0, HealthState::default());
        assert_eq!(
            machine.schedule,
            CheckSchedule {
                delay_ms: 15_000,
                interval_ms: 10_000,
                timeout_ms: Some(20_000)
            }
        );
        assert_eq!((machine.grace_ms, machine.failure_threshold), (10_000, 3));
        let no_timeout = wire::HealthCheck {
            timeout_seconds: Some(0.0),
            ..Default::default()
        };
        let machine = HealthCheckMachine::new(&no_timeout, 0, HealthState::default());
        assert_eq!(machine.schedule.timeout_ms, None);
        assert_eq!(CheckSchedule::new(None, Some(0.0), None).interval_ms, 100);
    }

    #[test]
    fn grace_period_then_recovery_then_kill() {
        let mut machine = health_machine(HealthState::default());
        assert_eq!(machine.due_ms(), 101_000);
        // Failures in the grace period are not counted.
        assert_eq!(machine.handle_result(101_500, false), None);
        assert_eq!(machine.due_ms(), 103_500);
        assert_eq!(machine.handle_result(109_999, false), None);
        // Failures after the grace period are counted.
        assert_eq!(
            machine.handle_result(110_000, false),
            report(false, 1, false)
        );
        assert_eq!(machine.handle_result(112_000, true), report(true, 0, false));
        assert_eq!(machine.handle_result(114_000, true), None);
        assert_eq!(
            machine.handle_result(116_000, false),
            report(false, 1, false)
        );
        assert_eq!(
            machine.handle_result(118_000, false),
            report(false, 2, true)
        );
        // Every failure is reported, because the task may be slow to die.
        assert_eq!(
            machine.handle_result(120_000, false),
            report(false, 3, true)
        );
    }

    #[test]
    fn first_success_ends_grace_period() {
        let mut machine = health_machine(HealthState::default());
        assert_eq!(machine.handle_result(101_000, true), report(true, 0, false));
        assert_eq!(
            machine.handle_result(102_000, false),
            report(false, 1, false)
        );
    }

    #[test]
    fn failure_count_survives_agent_restart() {
        let mut first = health_machine(HealthState::default());
        first.handle_result(111_000, false);
        let checkpoint = first.state;
        let mut second = health_machine(checkpoint);
        assert_eq!(second.due_ms(), 113_000);
        assert_eq!(second.handle_result(113_000, false), report(false, 2, true));
    }

    #[test]
    fn check_reports_only_changes() {
        let status = |code| wire::CheckStatusInfo {
            command: Some(wire::check_status_info::Command {
                exit_code: Some(code),
            }),
            ..Default::default()
        };
        let mut machine = CheckMachine::new(&wire::CheckInfo::default(), 0, 0);
        assert_eq!(machine.due_ms(), 15_000);
        assert_eq!(machine.handle_result(15_000, status(0)), Some(status(0)));
        assert_eq!(machine.handle_result(25_000, status(0)), None);
        assert_eq!(machine.handle_result(35_000, status(1)), Some(status(1)));
        assert_eq!(machine.due_ms(), 45_000);
    }
}
