//! Rolling upgrades: computes how many instances may be started and stopped while old instances are
//! replaced by new ones.

use crate::definition::UpgradeStrategy;

/// Instance counts of one app. An instance that should keep running is old or new, by its
/// configuration; the others are terminating. An instance is "up" if it is running, healthy and
/// ready.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct InstanceCounts {
    /// Old instances that are up.
    pub old_up: u32,
    /// Old instances that are running but do not pass their health or readiness checks.
    pub old_unhealthy: u32,
    /// Old instances that are not running: not yet, not anymore, or unreachable.
    pub old_not_running: u32,
    /// Old instances that are unreachable and are waited for.
    pub old_unreachable_pinned: u32,
    /// New instances in any state.
    pub new: u32,
    /// New instances that are up.
    pub new_up: u32,
    /// Instances that are being stopped and have not terminated yet.
    pub terminating: u32,
}

/// The starts and stops that a rollout may perform now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RolloutStep {
    /// Number of new instances that may be created.
    pub start: u32,
    /// Number of old instances that may be stopped: first those that are not running, then the
    /// unhealthy ones.
    pub stop: u32,
}

/// Returns the minimum number of instances that must be up, and the maximum number that may exist,
/// during a rollout to `target` instances.
///
/// If the two were equal, the rollout could make no progress, so the maximum is raised by one.
/// Instances that can only be replaced `in_place` never exceed `target`; for them the minimum is
/// lowered by one instead.
pub(super) fn capacity_limits(
    target: u32,
    upgrade: &UpgradeStrategy,
    in_place: bool,
) -> (u32, u32) {
    let max_over_capacity = if in_place {
        0.0
    } else {
        upgrade.maximum_over_capacity
    };
    // Float-to-integer casts saturate.
    let min_up = (f64::from(target) * upgrade.minimum_health_capacity).ceil() as u32;
    let max_total = (f64::from(target) * (1.0 + max_over_capacity)).floor() as u32;
    match min_up < max_total {
        true => (min_up, max_total),
        false if in_place => (max_total.saturating_sub(1), max_total),
        false => (min_up, min_up.saturating_add(1)),
    }
}

impl InstanceCounts {
    /// Returns the number of instances with an outdated configuration.
    pub fn old(&self) -> u32 {
        self.old_up + self.old_unhealthy + self.old_not_running + self.old_unreachable_pinned
    }

    /// Returns the starts and stops that stay within the capacity limits.
    ///
    /// The rollout always terminates: in any unfinished state, either an action is allowed, or it
    /// waits for an instance to start, terminate, become healthy or become reachable again.
    pub fn next_step(&self, target: u32, (min_up, max_total): (u32, u32)) -> RolloutStep {
        let old = self.old();
        let missing = target.saturating_sub(self.new);
        let start = missing.min(max_total.saturating_sub(old + self.new + self.terminating));
        // An unhealthy instance may be better than none, so it is stopped only when enough others
        // are running.
        let running = self.old_up + self.old_unhealthy + self.new_up;
        let unhealthy_to_stop = self.old_unhealthy.min(running.saturating_sub(min_up));
        let healthy_to_stop = if unhealthy_to_stop == self.old_unhealthy {
            self.old_up
                .min((self.old_up + self.new_up).saturating_sub(min_up))
        } else {
            0
        };
        let stop = self.old_not_running + unhealthy_to_stop + healthy_to_stop;
        RolloutStep { start, stop }
    }

    /// Returns whether exactly `target` instances remain, all of them new and up.
    pub fn is_done(&self, target: u32) -> bool {
        self.old() + self.terminating == 0 && self.new == target && self.new_up == target
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn upgrade(minimum_health_capacity: f64, maximum_over_capacity: f64) -> UpgradeStrategy {
        UpgradeStrategy {
            minimum_health_capacity,
            maximum_over_capacity,
            ..UpgradeStrategy::default()
        }
    }

    /// Simulates a rollout in which new instances are up immediately. Returns each round as
    /// `+started-stopped`.
    fn simulate_rollout(initial: u32, target: u32, strategy: (f64, f64), in_place: bool) -> String {
        let limits = capacity_limits(target, &upgrade(strategy.0, strategy.1), in_place);
        let mut instance_counts = InstanceCounts {
            old_up: initial,
            ..InstanceCounts::default()
        };
        let mut rounds = Vec::new();
        while !instance_counts.is_done(target) {
            let RolloutStep { start, stop } = instance_counts.next_step(target, limits);
            assert!(
                start + stop > 0,
                "rollout is stuck: {instance_counts:?} {limits:?}"
            );
            rounds.push(format!("+{start}-{stop}"));
            instance_counts.old_up -= stop;
            instance_counts.new += start;
            assert!(
                instance_counts.old_up + instance_counts.new_up
                    >= limits.0.min(initial + instance_counts.new_up),
                "below minimum capacity: {instance_counts:?} {limits:?}"
            );
            assert!(
                instance_counts.old_up + stop + instance_counts.new <= limits.1.max(initial),
                "above maximum capacity: {instance_counts:?} {limits:?}"
            );
            instance_counts.new_up = instance_counts.new;
        }
        rounds.join(" ")
    }

    #[test]
    fn upgrade_strategies_match_marathon() {
        for (initial, target, strategy, expected) in [
            (4, 4, (1.0, 1.0), "+4-0 +0-4"),
            (4, 4, (0.5, 0.0), "+0-2 +2-0 +0-2 +2-0"),
            (4, 4, (0.0, 0.0), "+0-4 +4-0"),
            (2, 2, (1.0, 0.0), "+1-0 +0-1 +1-0 +0-1"),
            (1, 1, (1.0, 1.0), "+1-0 +0-1"),
            (1, 1, (0.0, 0.0), "+0-1 +1-0"),
            (4, 2, (1.0, 0.0), "+0-2 +1-0 +0-1 +1-0 +0-1"),
            (2, 4, (1.0, 0.0), "+3-0 +0-1 +1-0 +0-1"),
            (0, 3, (1.0, 0.0), "+3-0"),
            (3, 0, (1.0, 1.0), "+0-3"),
        ] {
            let steps = simulate_rollout(initial, target, strategy, false);
            assert_eq!(steps, expected, "{initial} to {target} with {strategy:?}");
        }
        assert_eq!(
            simulate_rollout(2, 2, (1.0, 0.0), true),
            "+0-1 +1-0 +0-1 +1-0"
        );
        assert_eq!(
            simulate_rollout(4, 4, (0.5, 0.0), true),
            "+0-2 +2-0 +0-2 +2-0"
        );
    }

    #[test]
    fn rollout_always_makes_progress() {
        let counts = 0..4_u32;
        let strategies = [(0.0, 0.0), (0.5, 0.0), (1.0, 0.0), (0.3, 0.3), (1.0, 1.0)];
        for (old_up, old_unhealthy) in counts
            .clone()
            .flat_map(|it| counts.clone().map(move |up| (it, up)))
        {
            for (new, target) in counts.clone().flat_map(|it| (it..5).map(move |n| (it, n))) {
                for (strategy, in_place) in
                    strategies.iter().flat_map(|it| [(it, false), (it, true)])
                {
                    let instance_counts = InstanceCounts {
                        old_up,
                        old_unhealthy,
                        new,
                        new_up: new,
                        ..InstanceCounts::default()
                    };
                    let limits =
                        capacity_limits(target, &upgrade(strategy.0, strategy.1), in_place);
                    let RolloutStep { start, stop } = instance_counts.next_step(target, limits);
                    assert!(
                        instance_counts.is_done(target) || start + stop > 0,
                        "{instance_counts:?} to {target} within {limits:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn unhealthy_instances_stop_first_and_only_above_the_minimum() {
        let instance_counts = InstanceCounts {
            old_up: 2,
            old_unhealthy: 2,
            old_not_running: 1,
            ..InstanceCounts::default()
        };
        let stop_count = |min_up, max_total| instance_counts.next_step(4, (min_up, max_total)).stop;
        // The instance that is not running can always be stopped. Four are running, two of them up.
        assert_eq!(
            (stop_count(4, 5), stop_count(3, 5), stop_count(2, 5)),
            (1, 2, 3)
        );
        assert_eq!((stop_count(1, 5), stop_count(0, 5)), (4, 5));
    }
}
