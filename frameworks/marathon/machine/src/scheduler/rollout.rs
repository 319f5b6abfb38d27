//! How many instances may start and end while old ones are replaced by new ones.

use crate::definition::UpgradeStrategy;

/// The instances of an app, counted. What is to run on is old or new; the rest is leaving.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct InstanceCounts {
    /// Old ones that work.
    pub old_up: u32,
    /// Old ones that run, but do not work by what their checks say.
    pub old_unhealthy: u32,
    /// Old ones that do not run: not yet, not any more, or nobody knows.
    pub old_not_running: u32,
    /// Old ones that nobody reaches, and that come back to what is reserved for them.
    pub old_unreachable_resident: u32,
    /// New ones, however far they have come.
    pub new: u32,
    /// Those of them that work.
    pub new_up: u32,
    /// Instances that were told to end and have not yet.
    pub terminating: u32,
}

/// What may be done now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RolloutStep {
    /// So many new ones may be made.
    pub start: u32,
    /// So many old ones may end: those first that do not run, then those that do not work.
    pub stop: u32,
}

/// The fewest that work and the most that exist meanwhile, of so many that are wanted.
///
/// Were they equal, nothing could ever move: then there may be one more. Where each can only be replaced in
/// its place there are never more, and it has to be one less.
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
    // Floats saturate when they become integers.
    let min_up = (f64::from(target) * upgrade.minimum_health_capacity).ceil() as u32;
    let max_total = (f64::from(target) * (1.0 + max_over_capacity)).floor() as u32;
    match min_up < max_total {
        true => (min_up, max_total),
        false if in_place => (max_total.saturating_sub(1), max_total),
        false => (min_up, min_up.saturating_add(1)),
    }
}

impl InstanceCounts {
    /// All that are of another configuration.
    pub fn old(&self) -> u32 {
        self.old_up + self.old_unhealthy + self.old_not_running + self.old_unreachable_resident
    }

    /// What may be done without leaving the bounds, and such that it comes to an end: whatever is there,
    /// either something may be done, or somebody starts, ends, is not healthy yet or has to come back.
    pub fn next_step(&self, target: u32, (min_up, max_total): (u32, u32)) -> RolloutStep {
        let old = self.old();
        let missing = target.saturating_sub(self.new);
        let start = missing.min(max_total.saturating_sub(old + self.new + self.terminating));
        // Who runs without working may be better than nothing: it goes when there are enough without it.
        let running = self.old_up + self.old_unhealthy + self.new_up;
        let unhealthy_to_stop = self.old_unhealthy.min(running.saturating_sub(min_up));
        let healthy_to_stop = match unhealthy_to_stop == self.old_unhealthy {
            true => self
                .old_up
                .min((self.old_up + self.new_up).saturating_sub(min_up)),
            false => 0,
        };
        let stop = self.old_not_running + unhealthy_to_stop + healthy_to_stop;
        RolloutStep { start, stop }
    }

    /// Whether all that are wanted are new and work, and nothing else is left.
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
            in_place: false,
            deadline_seconds: None,
            max_failures: None,
        }
    }

    /// Replaces all, with everybody working at once: what was done in each round, as `+started -ended`.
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
        // The idle one always goes; four run, two of them work.
        assert_eq!(
            (stop_count(4, 5), stop_count(3, 5), stop_count(2, 5)),
            (1, 2, 3)
        );
        assert_eq!((stop_count(1, 5), stop_count(0, 5)), (4, 5));
    }
}
