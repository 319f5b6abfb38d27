//! State machine for probes: which results count, and which are reported. Like
//! [`machine`](super::machine), it does no I/O.

use super::machine::CheckSchedule;
use crate::runtime::wire_field;
use serde::{Deserialize, Serialize};
use tepui_model::{
    probes::{self, ProbeStatus, probe_status},
    truncate,
};

/// Maximum length of a failure message, in bytes. An error quotes the requested path, and every
/// status update of the task carries the messages of all its probes.
const MAX_MESSAGE_LEN: usize = 1 << 10;

/// Probe state that survives an agent restart.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ProbeState {
    /// The last reported status; `None` until a result has counted.
    #[serde(with = "wire_field::option")]
    pub told: Option<ProbeStatus>,
    /// Consecutive failures, including unreported ones.
    pub failures: u32,
    /// When the probe last finished; 0 before the first run.
    pub last_ms: u64,
}

/// The outcome of one probe run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProbeOutcome {
    /// `None` if the run was inconclusive.
    pub success: Option<bool>,
    /// The reason for a failure.
    pub message: String,
    /// The HTTP response, if one was received.
    pub http: Option<probe_status::Http>,
    /// The exit code, if a command ran to completion.
    pub exit_code: Option<i32>,
}

/// A probe result that must be reported to the framework.
#[derive(Clone, Debug, PartialEq)]
pub struct ProbeReport {
    /// The current status of the probe.
    pub status: ProbeStatus,
    /// Whether the task must be killed.
    pub kill: bool,
}

/// State machine for one probe of a task.
#[derive(Clone, Debug)]
pub struct ProbeMachine<'a> {
    /// The timing of the probe.
    pub schedule: CheckSchedule,
    /// The checkpointed state.
    pub state: ProbeState,
    config: &'a probes::Probe,
    started_ms: u64,
}

impl<'a> ProbeMachine<'a> {
    /// Creates the state machine from the probe's definition and the recovered or default `state`.
    pub fn new(config: &'a probes::Probe, started_ms: u64, state: ProbeState) -> ProbeMachine<'a> {
        ProbeMachine {
            schedule: CheckSchedule::new(
                config.delay_seconds,
                config.interval_seconds,
                config.timeout_seconds,
            ),
            state,
            config,
            started_ms,
        }
    }

    /// Returns when the next run is due.
    pub fn due_ms(&self) -> u64 {
        self.schedule.due_ms(self.started_ms, self.state.last_ms)
    }

    /// Returns whether the probe is finished: it has `until_success` set and has succeeded.
    pub fn is_done(&self) -> bool {
        let succeeded = self.state.told.as_ref().is_some_and(|it| it.success);
        self.config.until_success() && succeeded
    }

    /// Returns the last report again after recovery, because the previous agent run may have died
    /// before sending it.
    pub fn report_after_recovery(&self) -> Option<ProbeReport> {
        self.state.told.clone().map(|it| self.report(it))
    }

    /// Records an outcome at `now_ms`. Returns a report if:
    /// - the success flag, HTTP response or exit code differs from the last report; or
    /// - it is a failure, and the failure count is within the threshold or a power of two.
    ///
    /// Failures in the grace period before the first success are neither reported nor counted.
    pub fn handle_result(&mut self, now_ms: u64, outcome: ProbeOutcome) -> Option<ProbeReport> {
        self.state.last_ms = now_ms;
        let success = outcome.success?;
        let grace = super::machine::seconds_to_ms(self.config.grace_period_seconds, 10.0);
        let in_grace = now_ms < self.started_ms.saturating_add(grace);
        let last_reported = self.state.told.as_ref();
        if !success && last_reported.is_none() && in_grace {
            return None;
        }
        self.state.failures = if success {
            0
        } else {
            self.state.failures.saturating_add(1)
        };
        let failures = self.state.failures;
        let unchanged = last_reported.is_some_and(|it| {
            (it.success, &it.http, it.exit_code) == (success, &outcome.http, outcome.exit_code)
        });
        let report_failure =
            !success && (failures <= self.failure_threshold() || failures.is_power_of_two());
        if unchanged && !report_failure {
            return None;
        }
        let now = now_ms as f64 / 1000.0;
        let mut status = ProbeStatus {
            name: self.config.name.clone(),
            success,
            consecutive_failures: Some(failures),
            http: outcome.http,
            exit_code: outcome.exit_code,
            ..last_reported.cloned().unwrap_or_default()
        };
        if success {
            status.first_success.get_or_insert(now);
            status.last_success = Some(now);
        } else {
            status.last_failure = Some(now);
            status.message =
                Some(truncate::truncate_str(&outcome.message, MAX_MESSAGE_LEN).into_owned());
        }
        self.state.told = Some(status.clone());
        Some(self.report(status))
    }

    fn failure_threshold(&self) -> u32 {
        self.config.consecutive_failures()
    }

    fn report(&self, status: ProbeStatus) -> ProbeReport {
        let threshold_reached = self.state.failures >= self.failure_threshold().max(1);
        ProbeReport {
            status,
            kill: self.config.kill() && threshold_reached,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn probe_config() -> probes::Probe {
        probes::Probe {
            name: "web".into(),
            grace_period_seconds: Some(10.0),
            interval_seconds: Some(1.0),
            consecutive_failures: Some(3),
            kill: Some(true),
            ..Default::default()
        }
    }

    fn outcome(success: bool) -> ProbeOutcome {
        ProbeOutcome {
            success: Some(success),
            ..Default::default()
        }
    }

    fn http_outcome(status_code: u32) -> ProbeOutcome {
        ProbeOutcome {
            http: Some(probe_status::Http {
                status_code,
                ..Default::default()
            }),
            ..outcome(status_code < 400)
        }
    }

    /// Returns a report's success flag, failure count and kill flag.
    fn summarize(report: Option<ProbeReport>) -> Option<(bool, u32, bool)> {
        let inner = report?;
        let failures = inner.status.consecutive_failures?;
        Some((inner.status.success, failures, inner.kill))
    }

    #[test]
    fn failures_count_after_grace_period_and_kill_at_threshold() {
        let config = probe_config();
        let mut machine = ProbeMachine::new(&config, 100_000, ProbeState::default());
        assert_eq!(
            summarize(machine.handle_result(109_000, outcome(false))),
            None
        );
        let failures: Vec<_> = (0..20)
            .filter_map(|second| {
                summarize(machine.handle_result(110_000 + second * 1000, outcome(false)))
            })
            .collect();
        assert_eq!(
            failures,
            [
                (false, 1, false),
                (false, 2, false),
                (false, 3, true),
                (false, 4, true),
                (false, 8, true),
                (false, 16, true)
            ]
        );
    }

    #[test]
    fn long_message_is_truncated() {
        let config = probe_config();
        let mut machine = ProbeMachine::new(&config, 0, ProbeState::default());
        let failure = ProbeOutcome {
            message: "x".repeat(1 << 20),
            ..outcome(false)
        };
        let report = machine.handle_result(20_000, failure).expect("a report");
        let message = report.status.message.expect("a message");
        assert!(message.len() < 1100 && message.ends_with("(1048576 bytes)"));
    }

    #[test]
    fn success_is_reported_once_and_again_when_response_changes() {
        let config = probe_config();
        let mut machine = ProbeMachine::new(&config, 0, ProbeState::default());
        let first = machine
            .handle_result(1000, http_outcome(200))
            .map(|it| it.status);
        let first = first.expect("a report");
        assert_eq!((first.first_success, first.last_failure), (Some(1.0), None));
        assert_eq!(machine.handle_result(2000, http_outcome(200)), None);
        assert!(machine.handle_result(3000, http_outcome(204)).is_some());
        // An inconclusive run.
        assert_eq!(machine.handle_result(4000, ProbeOutcome::default()), None);
        assert!(machine.handle_result(5000, http_outcome(500)).is_some());
        let last = machine
            .handle_result(6000, http_outcome(200))
            .map(|it| it.status);
        let last = last.expect("a report");
        assert_eq!(
            (last.first_success, last.last_success),
            (Some(1.0), Some(6.0))
        );
        assert_eq!(
            (last.last_failure, last.consecutive_failures),
            (Some(5.0), Some(0))
        );
    }

    #[test]
    fn restarted_agent_resumes_and_repeats_last_report() {
        let config = probes::Probe {
            until_success: Some(true),
            ..probe_config()
        };
        let mut first = ProbeMachine::new(&config, 0, ProbeState::default());
        assert_eq!(first.report_after_recovery(), None);
        first.handle_result(10_000, outcome(false));
        first.handle_result(11_000, outcome(false));
        let checkpoint = serde_json::to_string(&first.state).expect("JSON");
        let checkpoint = serde_json::from_str(&checkpoint).expect("valid JSON");
        let mut second = ProbeMachine::new(&config, 0, checkpoint);
        assert_eq!(
            summarize(second.report_after_recovery()),
            Some((false, 2, false))
        );
        assert_eq!(second.due_ms(), 12_000);
        assert_eq!(
            summarize(second.handle_result(12_000, outcome(false))),
            Some((false, 3, true))
        );
        assert!(!second.is_done());
        second.handle_result(13_000, outcome(true));
        assert!(second.is_done());
    }
}
