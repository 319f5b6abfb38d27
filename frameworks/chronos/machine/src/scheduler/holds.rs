//! Each role holds room for its first run that does not fit, and later runs backfill around it. The
//! master holds room between roles and frameworks.

use super::{
    demand::DemandKey,
    fair_order::Turn,
    usage::{MAX_PATIENCE, RunningTask},
};
use crate::runs::RunId;
use std::time::Duration;
use tepui_framework_machine::{Instant, Timestamp};
use tepui_workload::room::Room;

/// A blind hold is followed by this many times its length without one.
const PAUSE_FACTOR: u32 = 4;
/// A blind hold gives up what it has collected only for a guess that is this many times better.
const SWITCH_FACTOR: u32 = 10;
/// Maximum number of times that the length of a blind hold is doubled.
const MAX_DOUBLINGS: u32 = 10;

/// What may start on an agent without delaying the work that it is held for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backfill {
    /// Whether `wait` depends on tasks of unknown duration.
    is_guess: bool,
    /// The time until the room is free.
    wait: Duration,
    /// What will be free beside it.
    spare: Room,
    /// Whether runs are also held back if a duration is unknown.
    is_blind: bool,
}

impl Backfill {
    /// Predicts when the end of `tasks` frees enough. Returns `None` if it never does.
    pub fn forecast<'a>(
        needs: Room,
        mut free: Room,
        tasks: impl Iterator<Item = &'a RunningTask>,
        now: Timestamp,
    ) -> Option<Backfill> {
        let mut ends = Vec::from_iter(tasks.map(|it| (it.remaining(now), it.room)));
        // Guesses are used only if the known ends are not enough.
        ends.sort_by_key(|((remaining, is_known), _)| (!is_known, *remaining));
        let (mut wait, mut is_guess) = (Duration::ZERO, false);
        for ((remaining, is_known), room) in ends {
            if free.covers(needs) && (remaining > wait || !is_known) {
                break;
            }
            (wait, is_guess, free) = (wait.max(remaining), !is_known, free + room);
        }
        free.covers(needs).then_some(Backfill {
            is_guess,
            wait,
            spare: free - needs,
            is_blind: true,
        })
    }

    /// Admits only what fits beside `needs` now.
    pub fn beside(needs: Room, free: Room) -> Backfill {
        Backfill {
            is_guess: true,
            wait: Duration::ZERO,
            spare: free - needs,
            is_blind: true,
        }
    }

    /// Returns the forecast for room that is of no use before that of `other` is free too.
    pub fn along_with(self, other: Backfill) -> Backfill {
        Backfill {
            is_guess: self.is_guess || other.is_guess,
            wait: self.wait.max(other.wait),
            spare: self.spare,
            is_blind: other.is_blind,
        }
    }

    /// Returns the key by which agents are compared; smaller is better.
    pub fn cost(&self, is_collecting: bool) -> Duration {
        if is_collecting && self.is_guess {
            self.wait / SWITCH_FACTOR
        } else {
            self.wait
        }
    }

    fn ends_in_time(&self, duration: Option<Duration>) -> bool {
        duration.is_some_and(|it| it <= self.wait)
    }

    pub fn admits(&self, room: Room, duration: Option<Duration>) -> bool {
        let applies = self.is_blind || !self.is_guess && duration.is_some();
        !applies || self.ends_in_time(duration) || self.spare.covers(room)
    }

    pub fn record_launch(&mut self, room: Room, duration: Option<Duration>) {
        if !self.ends_in_time(duration) {
            self.spare = self.spare - room;
        }
    }
}

/// The agent that a role holds.
#[derive(Clone, Debug)]
pub(super) struct HeldAgent {
    pub demand: DemandKey,
    pub agent_id: String,
    pub hostname: String,
    /// What its last offer had left.
    pub free: Room,
}

/// A role's hold. A blind hold also blocks runs when durations are unknown, so it can leave resources
/// idle for long, and is rate-limited.
#[derive(Debug, Default)]
pub(super) struct RoleHold {
    pub agent: Option<HeldAgent>,
    /// The run, the start and the latest end of the blind hold.
    blind: Option<(RunId, Instant, Instant)>,
    paused_until: Instant,
    /// The number of consecutive blind holds that ran out of time.
    failures: u32,
    /// The run of the last one.
    failed_run: Option<RunId>,
}

impl RoleHold {
    pub fn is_blind(&self) -> bool {
        self.blind.is_some()
    }

    /// Makes the hold for a run blind, if the run is entitled to that and the ration allows it.
    pub fn try_blind(
        &mut self,
        turn: &Turn<'_>,
        backfill: &mut Backfill,
        now: Instant,
        patience: Duration,
    ) {
        let is_entitled = turn.is_overdue || turn.has_precedence;
        let has_ration = self.paused_until <= now || turn.has_precedence && self.failures == 0;
        if self.blind.is_none() && is_entitled && has_ration {
            let length = patience
                .max(backfill.wait)
                .saturating_mul(1 << self.failures)
                .min(3 * MAX_PATIENCE);
            self.blind = Some((turn.run.clone(), now, now + length));
        }
        // Its own run keeps it even if the patience has grown since.
        backfill.is_blind =
            (self.blind.as_ref()).is_some_and(|(run, ..)| is_entitled || run == turn.run);
    }

    /// Ends the blind hold if its run has left the queue or its time is up.
    pub fn settle(&mut self, now: Instant, is_queued: impl Fn(&RunId) -> bool) {
        let is_over =
            |(run, _, end): &mut (RunId, Instant, Instant)| *end <= now || !is_queued(run);
        if let Some((run, start, end)) = self.blind.take_if(is_over) {
            let end = end.min(now);
            self.paused_until = end + end.saturating_since(start).saturating_mul(PAUSE_FACTOR);
            self.failures = MAX_DOUBLINGS.min(self.failures + 1);
            self.failed_run = Some(run);
        }
        if self.failed_run.take_if(|it| !is_queued(it)).is_some() {
            self.failures = 0;
        }
    }
}
