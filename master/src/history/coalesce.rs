//! The same failure, again and again, becomes few events: the first is told at once, those that follow
//! within a minute are one event with a count.

use super::event::Event;
use std::collections::BTreeMap;

/// How long repetitions are counted, in seconds.
pub(super) const WHILE: f64 = 60.0;
/// Different failures that are remembered; all are forgotten when there are more.
const REMEMBERED: usize = 1000;

/// What tells one failure from another: its kind, the framework, and the task's name.
type Same = (Box<str>, Box<str>, Box<str>);

#[derive(Debug)]
struct Repeated {
    /// When it was last told.
    told: f64,
    count: u32,
    newest: Option<Event>,
}

/// Failures of the last minute.
#[derive(Debug, Default)]
pub(super) struct Repeats(BTreeMap<Same, Repeated>);

impl Repeats {
    /// What is to be written down because of `event`: itself, or nothing as yet.
    pub(super) fn take(&mut self, event: Event, out: &mut Vec<Event>) {
        if !event.is_failure() {
            out.push(event);
            return;
        }
        let same = (
            event.event.clone(),
            event.framework.clone(),
            event.name.clone(),
        );
        if let Some(known) = self.0.get_mut(&same) {
            known.count += 1;
            known.newest = Some(event);
            return;
        }
        if self.0.len() >= REMEMBERED {
            self.finish(f64::INFINITY, out);
        }
        let first = Repeated {
            told: event.at,
            count: 0,
            newest: None,
        };
        self.0.insert(same, first);
        out.push(event);
    }

    /// Tells what has repeated itself, where a minute has passed.
    pub(super) fn finish(&mut self, now: f64, out: &mut Vec<Event>) {
        self.0.retain(|(_, _, name), it| {
            if it.told + WHILE > now {
                return true;
            }
            let Some(mut event) = it.newest.take() else {
                return false;
            };
            if it.count > 1 {
                let text = format!(
                    "{name} did so {} more times within a minute; the last: {}",
                    it.count, event.text
                );
                event.text = text.into();
                event.count = Some(it.count);
            }
            (it.told, it.count) = (event.at, 0);
            out.push(event);
            now.is_finite()
        });
    }

    /// Whether anything is remembered.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Level;

    fn failure(name: &str, at: f64) -> Event {
        Event {
            at,
            event: "task_failed".into(),
            level: Level::Error,
            task: format!("{name}.1").into(),
            name: name.into(),
            text: format!("{name} failed").into(),
            ..Event::default()
        }
    }

    fn counts(events: &[Event]) -> Vec<(&str, Option<u32>)> {
        events.iter().map(|it| (&*it.name, it.count)).collect()
    }

    #[test]
    fn the_first_is_told_and_the_others_are_counted() {
        let (mut repeats, mut out) = (Repeats::default(), Vec::new());
        for at in 0..50 {
            repeats.take(failure("web", f64::from(at)), &mut out);
        }
        repeats.take(failure("db", 50.0), &mut out);
        assert_eq!(counts(&out), [("web", None), ("db", None)]);
        out.clear();
        repeats.finish(59.0, &mut out);
        assert_eq!(out, []);
        repeats.finish(61.0, &mut out);
        assert_eq!(counts(&out), [("web", Some(49))]);
        assert!(out[0].text.contains("49 more times"), "{}", out[0].text);
        out.clear();
        // Nothing more of either.
        repeats.finish(1000.0, &mut out);
        assert!(out.is_empty() && repeats.is_empty());
    }

    #[test]
    fn many_different_failures_are_all_told() {
        let (mut repeats, mut out) = (Repeats::default(), Vec::new());
        for number in 0..3 * REMEMBERED {
            repeats.take(failure(&number.to_string(), 1.0), &mut out);
        }
        assert_eq!(out.len(), 3 * REMEMBERED);
        assert!(repeats.0.len() <= REMEMBERED);
    }
}
