//! The instances of one app, counted and in order, so that a step need not look at each of them.

use super::rollout::Census;
use crate::{
    App, Version,
    definition::KillSelection,
    instance::{Condition, Goal, Instance},
};
use std::{collections::BTreeSet, iter};
use tepui_driver_machine::Timestamp;

/// How far an instance has come. Those that would be missed least come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// It has no task.
    Waiting,
    /// Its task is to end, and another one is to follow.
    Ending,
    /// Its agent is not reached, and has what is reserved for it.
    Bound,
    /// Its agent is not reached.
    Lost,
    /// Its task was launched.
    Launched,
    /// Its task gets ready.
    Starting,
    /// It runs; its checks do not say that it works, or not yet.
    Running,
    /// It works.
    Up,
}

const STAGES: usize = 8;

/// Who goes first: by stage, then by age as the app's definition says.
type Rank = (Stage, i64, u128);

/// Instances in order.
#[derive(Debug, Default)]
struct Lane {
    members: BTreeSet<Rank>,
    counts: [u32; STAGES],
}

/// The instances of one app.
#[derive(Debug)]
pub(super) struct Roster {
    renewed_at: Option<Version>,
    selection: KillSelection,
    /// They are to run on, and are not of the app's configuration.
    old: Lane,
    /// They are to run on, and are of the app's configuration.
    new: Lane,
    /// They are to run until others work in their place.
    sick: Lane,
    /// Not reached for so long that they were replaced.
    given_up: BTreeSet<u128>,
    /// They are to end, and what is reserved for them stays.
    stopping: BTreeSet<u128>,
    /// They are to end, and are not reached: they may have.
    absent: BTreeSet<u128>,
    /// They have ended, and what is reserved for them stays.
    parked: BTreeSet<u128>,
    /// They are to end for good.
    leaving: BTreeSet<u128>,
}

/// Where an instance belongs.
enum Spot {
    Old,
    New,
    Sick,
    GivenUp,
    Stopping,
    Absent,
    Parked,
    Leaving,
}

impl Roster {
    /// Without instances. Those of this definition's configuration are new; without one all are old.
    pub fn new(app: Option<&App>) -> Roster {
        Roster {
            renewed_at: app.map(|it| it.version_info.renewed_at),
            selection: app.map_or_else(KillSelection::default, |it| it.kill_selection),
            old: Lane::default(),
            new: Lane::default(),
            sick: Lane::default(),
            given_up: BTreeSet::new(),
            stopping: BTreeSet::new(),
            absent: BTreeSet::new(),
            parked: BTreeSet::new(),
            leaving: BTreeSet::new(),
        }
    }

    fn spot(&self, instance: &Instance) -> Spot {
        match instance.goal {
            Goal::Running if instance.condition == Condition::UnreachableInactive => Spot::GivenUp,
            Goal::Running if instance.is_sick() => Spot::Sick,
            Goal::Running => match self.renewed_at == Some(instance.app.version_info.renewed_at) {
                true => Spot::New,
                false => Spot::Old,
            },
            Goal::Stopped if instance.condition.is_lost() => Spot::Absent,
            Goal::Stopped if instance.condition.has_task() => Spot::Stopping,
            Goal::Stopped => Spot::Parked,
            Goal::Decommissioned => Spot::Leaving,
        }
    }

    fn rank(&self, instance: &Instance) -> Rank {
        let begun = instance.started_at.or(instance.staged_at);
        let Timestamp(begun) = begun.unwrap_or(instance.since);
        let age = match self.selection {
            KillSelection::Youngest => begun.saturating_neg(),
            KillSelection::Oldest => begun,
        };
        (Stage::of(instance), age, instance.id.uuid)
    }

    /// An instance is as it is now.
    pub fn add(&mut self, instance: &Instance) {
        let (uuid, rank) = (instance.id.uuid, self.rank(instance));
        let is_new = match self.spot(instance) {
            Spot::Old => self.old.enter(rank),
            Spot::New => self.new.enter(rank),
            Spot::Sick => self.sick.enter(rank),
            Spot::GivenUp => self.given_up.insert(uuid),
            Spot::Stopping => self.stopping.insert(uuid),
            Spot::Absent => self.absent.insert(uuid),
            Spot::Parked => self.parked.insert(uuid),
            Spot::Leaving => self.leaving.insert(uuid),
        };
        debug_assert!(is_new, "{} is counted twice", instance.id);
    }

    /// An instance is not any more what it was when it was added.
    pub fn remove(&mut self, instance: &Instance) {
        let (uuid, rank) = (&instance.id.uuid, self.rank(instance));
        let was_there = match self.spot(instance) {
            Spot::Old => self.old.leave(&rank),
            Spot::New => self.new.leave(&rank),
            Spot::Sick => self.sick.leave(&rank),
            Spot::GivenUp => self.given_up.remove(uuid),
            Spot::Stopping => self.stopping.remove(uuid),
            Spot::Absent => self.absent.remove(uuid),
            Spot::Parked => self.parked.remove(uuid),
            Spot::Leaving => self.leaving.remove(uuid),
        };
        debug_assert!(was_there, "{} was not counted", instance.id);
    }

    /// Counted for a replacement: those that are sick are as good as old.
    pub fn census(&self) -> Census {
        use Stage::*;
        Census {
            old_up: self.old.count(&[Up]),
            old_down: self.old.count(&[Running]) + self.sick.len() - self.sick.count(&[Bound]),
            old_idle: self.old.count(&[Waiting, Ending, Lost, Launched, Starting]),
            old_bound: self.old.count(&[Bound]) + self.sick.count(&[Bound]),
            new: self.new.len(),
            new_up: self.new.count(&[Up]),
            leaving: self.leaving(),
        }
    }

    /// How many are to run on, whatever their configuration.
    pub fn staying(&self) -> u32 {
        self.old.len() + self.new.len()
    }

    /// How many of them work.
    pub fn up(&self) -> u32 {
        self.old.count(&[Stage::Up]) + self.new.count(&[Stage::Up])
    }

    /// How many have to end and have not.
    pub fn leaving(&self) -> u32 {
        count(self.leaving.len() + self.stopping.len())
    }

    /// How many wait for an offer.
    pub fn waiting(&self) -> u32 {
        self.old.count(&[Stage::Waiting]) + self.new.count(&[Stage::Waiting])
    }

    /// Whether there is none of any kind.
    pub fn is_empty(&self) -> bool {
        self.leaving.is_empty() && self.remaining().next().is_none()
    }

    /// Those that do not work, and are to end when others do.
    pub fn sick(&self) -> Vec<u128> {
        self.sick.members.iter().map(|(.., uuid)| *uuid).collect()
    }

    /// Those of an old configuration that go first, and the sick among them. Who comes back to its volume is waited for:
    /// another one would begin without it.
    pub fn old_victims(&self, count: u32) -> Vec<u128> {
        let all = merged(&self.old, &self.sick).filter(|(stage, ..)| *stage != Stage::Bound);
        all.take(count as usize).map(|(.., uuid)| uuid).collect()
    }

    /// All that are to run on, with those first that go first.
    pub fn by_preference(&self) -> impl Iterator<Item = u128> {
        merged(&self.old, &self.new).map(|(.., uuid)| uuid)
    }

    /// Those that were replaced since nobody reached them.
    pub fn given_up(&self) -> impl Iterator<Item = u128> {
        self.given_up.iter().copied()
    }

    /// Those that wait for an offer: new ones first, and of equals the one that was made first.
    pub fn waiting_members(&self) -> impl Iterator<Item = u128> {
        let all = self.waiting_in(&self.new).chain(self.waiting_in(&self.old));
        all.map(|(.., uuid)| *uuid)
    }

    fn waiting_in<'a>(&'a self, lane: &'a Lane) -> impl Iterator<Item = &'a Rank> {
        let mut ranks = lane.members.range(..(Stage::Ending, i64::MIN, 0));
        iter::from_fn(move || match self.selection {
            KillSelection::Youngest => ranks.next_back(),
            KillSelection::Oldest => ranks.next(),
        })
    }

    /// Those that have ended, and for which something is still reserved.
    pub fn parked(&self) -> impl Iterator<Item = u128> {
        self.parked.iter().copied()
    }

    /// All that were not told to end for good.
    pub fn remaining(&self) -> impl Iterator<Item = u128> {
        let lanes = [&self.old, &self.new, &self.sick].into_iter();
        let members = lanes.flat_map(|it| &it.members).map(|(.., uuid)| uuid);
        let others = [&self.given_up, &self.stopping, &self.absent, &self.parked];
        members.chain(others.into_iter().flatten()).copied()
    }
}

impl Stage {
    fn of(instance: &Instance) -> Stage {
        match instance.condition {
            it if !it.has_task() => Stage::Waiting,
            it if it.is_lost() && instance.reservation.is_some() => Stage::Bound,
            it if it.is_lost() => Stage::Lost,
            Condition::Killing => Stage::Ending,
            _ if instance.is_ending => Stage::Ending,
            Condition::Starting => Stage::Starting,
            Condition::Running if instance.is_up() => Stage::Up,
            Condition::Running => Stage::Running,
            _ => Stage::Launched,
        }
    }
}

impl Lane {
    fn enter(&mut self, rank: Rank) -> bool {
        self.counts[rank.0 as usize] += 1;
        self.members.insert(rank)
    }

    fn leave(&mut self, rank: &Rank) -> bool {
        let count = &mut self.counts[rank.0 as usize];
        *count = count.saturating_sub(1);
        self.members.remove(rank)
    }

    fn count(&self, stages: &[Stage]) -> u32 {
        stages.iter().map(|it| self.counts[*it as usize]).sum()
    }

    fn len(&self) -> u32 {
        self.counts.iter().sum()
    }
}

/// The members of both in one order.
fn merged<'a>(a: &'a Lane, b: &'a Lane) -> impl Iterator<Item = Rank> + 'a {
    let (mut a, mut b) = (a.members.iter().peekable(), b.members.iter().peekable());
    iter::from_fn(move || {
        let from_a = match (a.peek(), b.peek()) {
            (Some(a), Some(b)) => a < b,
            (it, _) => it.is_some(),
        };
        if from_a { a.next() } else { b.next() }.copied()
    })
}

fn count(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}
