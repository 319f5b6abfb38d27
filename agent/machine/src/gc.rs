//! Sandbox garbage collection: decides when the sandboxes of terminated containers are deleted.
//!
//! A sandbox is kept for `--gc_delay` after its last modification. Disk usage shortens this: the
//! maximum age is `gc_delay * max(0, 1 - gc_disk_headroom - usage)`, so with the default headroom
//! of 0.1, nothing is kept on a disk that is 90% full.

use core::time::Duration;
use std::collections::BTreeMap;
use tepui_model::time::WallTime;

/// The paths scheduled for deletion, with their modification times.
#[derive(Clone, Debug)]
pub struct SandboxGcSchedule {
    delay: Duration,
    headroom: f64,
    paths: BTreeMap<String, WallTime>,
}

impl SandboxGcSchedule {
    /// Creates an empty schedule. `headroom` is a fraction of the disk, from 0 to 1.
    pub fn new(delay: Duration, headroom: f64) -> SandboxGcSchedule {
        SandboxGcSchedule {
            delay,
            headroom,
            paths: BTreeMap::new(),
        }
    }

    /// Schedules a path for deletion, replacing any modification time recorded for it.
    pub fn add(&mut self, path: impl Into<String>, modified: WallTime) {
        self.paths.insert(path.into(), modified);
    }

    /// Unschedules a path, and returns whether it was scheduled.
    pub fn cancel(&mut self, path: &str) -> bool {
        self.paths.remove(path).is_some()
    }

    /// Returns the number of scheduled paths.
    pub fn len(&self) -> usize {
        self.paths.len()
    }

    /// Returns whether no path is scheduled.
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Returns the maximum age of a sandbox when the fraction `usage` of the disk is in use.
    pub fn max_age(&self, usage: f64) -> Duration {
        let fraction = (1.0 - self.headroom - usage).clamp(0.0, 1.0);
        self.delay.mul_f64(fraction)
    }

    /// Returns the scheduled paths, oldest first.
    pub fn oldest_first(&self) -> Vec<String> {
        let mut paths: Vec<_> = self.paths.iter().collect();
        paths.sort_by(|a, b| a.1.as_secs().total_cmp(&b.1.as_secs()));
        paths.into_iter().map(|it| it.0.clone()).collect()
    }

    /// Removes and returns the paths that are due for deletion. Without `usage`, the full
    /// `--gc_delay` applies.
    pub fn take_due(&mut self, now: WallTime, usage: Option<f64>) -> Vec<String> {
        let max_age = usage.map_or(self.delay, |it| self.max_age(it));
        let is_expired =
            |modified: &WallTime| now.as_secs() - modified.as_secs() >= max_age.as_secs_f64();
        let due: Vec<String> = self
            .paths
            .iter()
            .filter(|(_, modified)| is_expired(modified))
            .map(|(path, _)| path.clone())
            .collect();
        for path in &due {
            self.paths.remove(path);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: f64 = 86_400.0;

    fn schedule() -> SandboxGcSchedule {
        let mut schedule = SandboxGcSchedule::new(Duration::from_secs(7 * 86_400), 0.1);
        schedule.add("old", WallTime(0.0));
        schedule.add("new", WallTime(5.0 * DAY));
        schedule
    }

    #[test]
    fn sandbox_is_due_gc_delay_after_last_modification() {
        let mut schedule = schedule();
        assert!(
            schedule
                .take_due(WallTime(7.0 * DAY - 1.0), None)
                .is_empty()
        );
        assert_eq!(schedule.take_due(WallTime(7.0 * DAY), None), ["old"]);
        assert_eq!(schedule.take_due(WallTime(12.0 * DAY), None), ["new"]);
        assert!(schedule.is_empty());
    }

    #[test]
    fn disk_usage_shortens_gc_delay() {
        // At 40% usage, the maximum age is half a week.
        let mut schedule = schedule();
        assert_eq!(schedule.take_due(WallTime(6.0 * DAY), Some(0.4)), ["old"]);
        // At 90% usage, nothing is kept.
        assert_eq!(schedule.take_due(WallTime(6.0 * DAY), Some(0.9)), ["new"]);
        assert_eq!(schedule.max_age(2.0), Duration::ZERO);
    }

    #[test]
    fn canceled_or_modified_sandbox_is_kept() {
        let mut schedule = schedule();
        assert_eq!(schedule.oldest_first(), ["old", "new"]);
        schedule.cancel("old");
        schedule.add("new", WallTime(20.0 * DAY));
        assert!(schedule.take_due(WallTime(21.0 * DAY), None).is_empty());
        assert_eq!(schedule.len(), 1);
    }
}
