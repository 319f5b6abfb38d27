//! Coalesces repeated task failures. The first is emitted immediately; repeats within a minute are
//! merged into one event with a count.

use super::event::HistoryEvent;
use std::collections::BTreeMap;

/// Length of the coalescing window.
pub(super) const WINDOW_SECS: f64 = 60.0;
/// Maximum number of distinct failures tracked. At the limit, all are flushed and forgotten.
const MAX_TRACKED_FAILURES: usize = 1000;

/// Identifies repeats of a failure: event type, framework ID and task name.
type FailureKey = (Box<str>, Box<str>, Box<str>);

#[derive(Debug)]
struct FailureWindow {
    /// Timestamp of the last event emitted for this failure.
    last_emitted_at: f64,
    suppressed: u32,
    latest_suppressed: Option<HistoryEvent>,
}

/// Tracks the task failures of the last minute.
#[derive(Debug, Default)]
pub(super) struct FailureCoalescer(BTreeMap<FailureKey, FailureWindow>);

impl FailureCoalescer {
    /// Appends `event` to `out`, unless it repeats a tracked failure, in which case it is only
    /// counted.
    pub(super) fn push(&mut self, event: HistoryEvent, out: &mut Vec<HistoryEvent>) {
        if !event.is_task_failure() {
            out.push(event);
            return;
        }
        let key = (
            event.event.clone(),
            event.framework.clone(),
            event.name.clone(),
        );
        if let Some(window) = self.0.get_mut(&key) {
            window.suppressed += 1;
            window.latest_suppressed = Some(event);
            return;
        }
        if self.0.len() >= MAX_TRACKED_FAILURES {
            self.flush_expired(f64::INFINITY, out);
        }
        let window = FailureWindow {
            last_emitted_at: event.at,
            suppressed: 0,
            latest_suppressed: None,
        };
        self.0.insert(key, window);
        out.push(event);
    }

    /// Emits one event for each failure that has repeats and whose window has expired at `now`.
    /// Expired failures without repeats are forgotten.
    pub(super) fn flush_expired(&mut self, now: f64, out: &mut Vec<HistoryEvent>) {
        self.0.retain(|(_, _, name), window| {
            if window.last_emitted_at + WINDOW_SECS > now {
                return true;
            }
            let Some(mut event) = window.latest_suppressed.take() else {
                return false;
            };
            if window.suppressed > 1 {
                let names = [&*event.service, &*event.job, &**name];
                let name = names.iter().find(|it| !it.is_empty()).unwrap_or(&"a task");
                let text = format!(
                    "{name} failed {} more times within a minute; latest: {}",
                    window.suppressed, event.text
                );
                event.text = text.into();
                event.count = Some(window.suppressed);
            }
            (window.last_emitted_at, window.suppressed) = (event.at, 0);
            out.push(event);
            now.is_finite()
        });
    }

    /// Returns whether no failure is being tracked.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::EventLevel;

    fn failure(name: &str, at: f64) -> HistoryEvent {
        HistoryEvent {
            at,
            event: "task_failed".into(),
            level: EventLevel::Error,
            task: format!("{name}.1").into(),
            name: name.into(),
            text: format!("{name} failed").into(),
            ..HistoryEvent::default()
        }
    }

    fn counts(events: &[HistoryEvent]) -> Vec<(&str, Option<u32>)> {
        events.iter().map(|it| (&*it.name, it.count)).collect()
    }

    #[test]
    fn first_failure_is_emitted_and_repeats_are_coalesced() {
        let (mut coalescer, mut out) = (FailureCoalescer::default(), Vec::new());
        for at in 0..50 {
            coalescer.push(failure("web", f64::from(at)), &mut out);
        }
        coalescer.push(failure("db", 50.0), &mut out);
        assert_eq!(counts(&out), [("web", None), ("db", None)]);
        out.clear();
        coalescer.flush_expired(59.0, &mut out);
        assert_eq!(out, []);
        coalescer.flush_expired(61.0, &mut out);
        assert_eq!(counts(&out), [("web", Some(49))]);
        assert!(out[0].text.contains("49 more times"), "{}", out[0].text);
        out.clear();
        // Neither task has failed again, so both are forgotten.
        coalescer.flush_expired(1000.0, &mut out);
        assert!(out.is_empty() && coalescer.is_empty());
    }

    #[test]
    fn distinct_failures_are_all_emitted_with_bounded_memory() {
        let (mut coalescer, mut out) = (FailureCoalescer::default(), Vec::new());
        for number in 0..3 * MAX_TRACKED_FAILURES {
            coalescer.push(failure(&number.to_string(), 1.0), &mut out);
        }
        assert_eq!(out.len(), 3 * MAX_TRACKED_FAILURES);
        assert!(coalescer.0.len() <= MAX_TRACKED_FAILURES);
    }
}
