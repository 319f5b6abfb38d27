//! What the results of a probe mean: when they count, and which of them are news. Pure, as
//! [`machine`](super::machine).

use super::machine::Schedule;
use crate::runtime::wire_field;
use serde::{Deserialize, Serialize};
use tepui_model::{
    probes::{self, ProbeStatus, probe_status},
    truncate,
};

/// Bytes of what is said of a failure. An error quotes the path that was asked for, and every status of the task has
/// the messages of all its probes.
const MAX_MESSAGE: usize = 1 << 10;

/// What is kept over a restart of the agent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ProbeState {
    /// What was told last; `None` before the first result that counted.
    #[serde(with = "wire_field::option")]
    pub told: Option<ProbeStatus>,
    /// Failures in a row, also those that were not told.
    pub failures: u32,
    /// End of the last look; 0 before the first.
    pub last_ms: u64,
}

/// What one look has found.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Finding {
    /// `None` when it says neither.
    pub success: Option<bool>,
    /// Why it failed.
    pub message: String,
    /// The answer, if there was one.
    pub http: Option<probe_status::Http>,
    /// Of a command that ran to its end.
    pub exit_code: Option<i32>,
}

/// Something that the framework must hear of.
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    /// What the probe says now.
    pub status: ProbeStatus,
    /// The task has to be killed.
    pub kill: bool,
}

/// A probe of one task.
#[derive(Clone, Debug)]
pub struct Probe<'a> {
    /// Its times.
    pub schedule: Schedule,
    /// What is kept.
    pub state: ProbeState,
    wanted: &'a probes::Probe,
    started_ms: u64,
}

impl<'a> Probe<'a> {
    /// From the task's description; `state` is what was kept, or the default.
    pub fn new(wanted: &'a probes::Probe, started_ms: u64, state: ProbeState) -> Probe<'a> {
        Probe {
            schedule: Schedule::new(
                wanted.delay_seconds,
                wanted.interval_seconds,
                wanted.timeout_seconds,
            ),
            state,
            wanted,
            started_ms,
        }
    }

    /// When the next look is due.
    pub fn due_ms(&self) -> u64 {
        self.schedule.due_ms(self.started_ms, self.state.last_ms)
    }

    /// Whether there is nothing more to look for.
    pub fn is_done(&self) -> bool {
        let succeeded = self.state.told.as_ref().is_some_and(|it| it.success);
        self.wanted.until_success() && succeeded
    }

    /// What an earlier agent has told, or was about to: it may have died in between.
    pub fn again(&self) -> Option<Report> {
        self.state.told.clone().map(|it| self.report(it))
    }

    /// Takes what was found at `now_ms`. It is news when
    /// - it differs from what was told: success or failure, the answer, the exit status;
    /// - it is a failure that somebody counts, or one that doubles their number.
    ///
    /// Failures before the first success within the grace period are not even counted.
    pub fn result(&mut self, now_ms: u64, found: Finding) -> Option<Report> {
        self.state.last_ms = now_ms;
        let success = found.success?;
        let grace = super::machine::ms(self.wanted.grace_period_seconds, 10.0);
        let in_grace = now_ms < self.started_ms.saturating_add(grace);
        let told = self.state.told.as_ref();
        if !success && told.is_none() && in_grace {
            return None;
        }
        self.state.failures = match success {
            true => 0,
            false => self.state.failures.saturating_add(1),
        };
        let failures = self.state.failures;
        let same = told.is_some_and(|it| {
            (it.success, &it.http, it.exit_code) == (success, &found.http, found.exit_code)
        });
        let counts = !success && (failures <= self.threshold() || failures.is_power_of_two());
        if same && !counts {
            return None;
        }
        let now = now_ms as f64 / 1000.0;
        let mut status = ProbeStatus {
            name: self.wanted.name.clone(),
            success,
            consecutive_failures: Some(failures),
            http: found.http,
            exit_code: found.exit_code,
            ..told.cloned().unwrap_or_default()
        };
        if success {
            status.first_success.get_or_insert(now);
            status.last_success = Some(now);
        } else {
            status.last_failure = Some(now);
            status.message = Some(truncate::cut(&found.message, MAX_MESSAGE).into_owned());
        }
        self.state.told = Some(status.clone());
        Some(self.report(status))
    }

    fn threshold(&self) -> u32 {
        self.wanted.consecutive_failures()
    }

    fn report(&self, status: ProbeStatus) -> Report {
        let enough = self.state.failures >= self.threshold().max(1);
        Report {
            status,
            kill: self.wanted.kill() && enough,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted() -> probes::Probe {
        probes::Probe {
            name: "web".into(),
            grace_period_seconds: Some(10.0),
            interval_seconds: Some(1.0),
            consecutive_failures: Some(3),
            kill: Some(true),
            ..Default::default()
        }
    }

    fn found(success: bool) -> Finding {
        Finding {
            success: Some(success),
            ..Default::default()
        }
    }

    fn answered(status_code: u32) -> Finding {
        Finding {
            http: Some(probe_status::Http {
                status_code,
                ..Default::default()
            }),
            ..found(status_code < 400)
        }
    }

    /// Success, failures and whether to kill.
    fn told(report: Option<Report>) -> Option<(bool, u32, bool)> {
        let it = report?;
        let failures = it.status.consecutive_failures?;
        Some((it.status.success, failures, it.kill))
    }

    #[test]
    fn failures_count_after_the_grace_and_kill_when_there_are_enough() {
        let wanted = wanted();
        let mut it = Probe::new(&wanted, 100_000, ProbeState::default());
        assert_eq!(told(it.result(109_000, found(false))), None);
        let failures: Vec<_> = (0..20)
            .filter_map(|at| told(it.result(110_000 + at * 1000, found(false))))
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
    fn a_long_message_is_cut() {
        let wanted = wanted();
        let mut it = Probe::new(&wanted, 0, ProbeState::default());
        let failure = Finding {
            message: "x".repeat(1 << 20),
            ..found(false)
        };
        let report = it.result(20_000, failure).expect("news");
        let message = report.status.message.expect("a message");
        assert!(message.len() < 1100 && message.ends_with("(1048576 bytes)"));
    }

    #[test]
    fn successes_are_told_once_and_changed_answers_each_time() {
        let wanted = wanted();
        let mut it = Probe::new(&wanted, 0, ProbeState::default());
        let first = it.result(1000, answered(200)).map(|it| it.status);
        let first = first.expect("news");
        assert_eq!((first.first_success, first.last_failure), (Some(1.0), None));
        assert_eq!(it.result(2000, answered(200)), None);
        assert!(it.result(3000, answered(204)).is_some());
        // Neither a success nor a failure.
        assert_eq!(it.result(4000, Finding::default()), None);
        assert!(it.result(5000, answered(500)).is_some());
        let last = it.result(6000, answered(200)).map(|it| it.status);
        let last = last.expect("news");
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
    fn the_next_agent_goes_on_and_says_again_what_it_may_have_missed() {
        let wanted = probes::Probe {
            until_success: Some(true),
            ..wanted()
        };
        let mut first = Probe::new(&wanted, 0, ProbeState::default());
        assert_eq!(first.again(), None);
        first.result(10_000, found(false));
        first.result(11_000, found(false));
        let kept = serde_json::to_string(&first.state).expect("JSON");
        let kept = serde_json::from_str(&kept).expect("what was written");
        let mut second = Probe::new(&wanted, 0, kept);
        assert_eq!(told(second.again()), Some((false, 2, false)));
        assert_eq!(second.due_ms(), 12_000);
        assert_eq!(
            told(second.result(12_000, found(false))),
            Some((false, 3, true))
        );
        assert!(!second.is_done());
        second.result(13_000, found(true));
        assert!(second.is_done());
    }
}
