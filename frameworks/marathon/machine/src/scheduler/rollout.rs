//! How many instances may start and end while old ones are replaced by new ones.

use crate::definition::Upgrade;

/// The instances of an app, counted. What is to run on is old or new; the rest is leaving.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Census {
    /// Old ones that work.
    pub old_up: u32,
    /// Old ones that run, but do not work by what their checks say.
    pub old_down: u32,
    /// Old ones that do not run: not yet, not any more, or nobody knows.
    pub old_idle: u32,
    /// Old ones that nobody reaches, and that come back to what is reserved for them.
    pub old_bound: u32,
    /// New ones, however far they have come.
    pub new: u32,
    /// Those of them that work.
    pub new_up: u32,
    /// Instances that were told to end and have not yet.
    pub leaving: u32,
}

/// What may be done now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Moves {
    /// So many new ones may be made.
    pub start: u32,
    /// So many old ones may end: those first that do not run, then those that do not work.
    pub end: u32,
}

/// The fewest that work and the most that exist meanwhile, of so many that are wanted.
///
/// Were they equal, nothing could ever move: then there may be one more. Where each can only be replaced in
/// its place there are never more, and it has to be one less.
pub(super) fn bounds(wanted: u32, upgrade: &Upgrade, in_place: bool) -> (u32, u32) {
    let over = if in_place { 0.0 } else { upgrade.maximum_over };
    // Floats saturate when they become integers.
    let least = (f64::from(wanted) * upgrade.minimum_health).ceil() as u32;
    let most = (f64::from(wanted) * (1.0 + over)).floor() as u32;
    match least < most {
        true => (least, most),
        false if in_place => (most.saturating_sub(1), most),
        false => (least, least.saturating_add(1)),
    }
}

impl Census {
    /// All that are of another configuration.
    pub fn old(&self) -> u32 {
        self.old_up + self.old_down + self.old_idle + self.old_bound
    }

    /// What may be done without leaving the bounds, and such that it comes to an end: whatever is there,
    /// either something may be done, or somebody starts, ends, is not healthy yet or has to come back.
    pub fn moves(&self, wanted: u32, (least, most): (u32, u32)) -> Moves {
        let old = self.old();
        let missing = wanted.saturating_sub(self.new);
        let start = missing.min(most.saturating_sub(old + self.new + self.leaving));
        // Who runs without working may be better than nothing: it goes when there are enough without it.
        let running = self.old_up + self.old_down + self.new_up;
        let down = self.old_down.min(running.saturating_sub(least));
        let up = match down == self.old_down {
            true => self
                .old_up
                .min((self.old_up + self.new_up).saturating_sub(least)),
            false => 0,
        };
        let end = self.old_idle + down + up;
        Moves { start, end }
    }

    /// Whether all that are wanted are new and work, and nothing else is left.
    pub fn is_done(&self, wanted: u32) -> bool {
        self.old() + self.leaving == 0 && self.new == wanted && self.new_up == wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn upgrade(minimum_health: f64, maximum_over: f64) -> Upgrade {
        Upgrade {
            minimum_health,
            maximum_over,
            in_place: false,
            deadline_seconds: None,
            max_failures: None,
        }
    }

    /// Replaces all, with everybody working at once: what was done in each round, as `+started -ended`.
    fn replace(before: u32, wanted: u32, strategy: (f64, f64), in_place: bool) -> String {
        let bounds = bounds(wanted, &upgrade(strategy.0, strategy.1), in_place);
        let mut census = Census {
            old_up: before,
            ..Census::default()
        };
        let mut rounds = Vec::new();
        while !census.is_done(wanted) {
            let Moves { start, end } = census.moves(wanted, bounds);
            assert!(start + end > 0, "nothing moves: {census:?} {bounds:?}");
            rounds.push(format!("+{start}-{end}"));
            census.old_up -= end;
            census.new += start;
            assert!(
                census.old_up + census.new_up >= bounds.0.min(before + census.new_up),
                "too few: {census:?} {bounds:?}"
            );
            assert!(
                census.old_up + end + census.new <= bounds.1.max(before),
                "too many: {census:?} {bounds:?}"
            );
            census.new_up = census.new;
        }
        rounds.join(" ")
    }

    #[test]
    fn strategies_move_as_marathons_do() {
        for (before, wanted, strategy, expected) in [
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
            let moves = replace(before, wanted, strategy, false);
            assert_eq!(moves, expected, "{before} to {wanted} with {strategy:?}");
        }
        assert_eq!(replace(2, 2, (1.0, 0.0), true), "+0-1 +1-0 +0-1 +1-0");
        assert_eq!(replace(4, 4, (0.5, 0.0), true), "+0-2 +2-0 +0-2 +2-0");
    }

    #[test]
    fn there_is_always_a_way_on() {
        let counts = 0..4_u32;
        let strategies = [(0.0, 0.0), (0.5, 0.0), (1.0, 0.0), (0.3, 0.3), (1.0, 1.0)];
        for (old_up, old_down) in counts
            .clone()
            .flat_map(|it| counts.clone().map(move |up| (it, up)))
        {
            for (new, wanted) in counts.clone().flat_map(|it| (it..5).map(move |n| (it, n))) {
                for (strategy, in_place) in
                    strategies.iter().flat_map(|it| [(it, false), (it, true)])
                {
                    let census = Census {
                        old_up,
                        old_down,
                        new,
                        new_up: new,
                        ..Census::default()
                    };
                    let bounds = bounds(wanted, &upgrade(strategy.0, strategy.1), in_place);
                    let Moves { start, end } = census.moves(wanted, bounds);
                    assert!(
                        census.is_done(wanted) || start + end > 0,
                        "{census:?} to {wanted} within {bounds:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn those_that_do_not_work_go_first_and_only_when_there_are_enough() {
        let census = Census {
            old_up: 2,
            old_down: 2,
            old_idle: 1,
            ..Census::default()
        };
        let moves = |least, most| census.moves(4, (least, most)).end;
        // The idle one always goes; four run, two of them work.
        assert_eq!((moves(4, 5), moves(3, 5), moves(2, 5)), (1, 2, 3));
        assert_eq!((moves(1, 5), moves(0, 5)), (4, 5));
    }
}
