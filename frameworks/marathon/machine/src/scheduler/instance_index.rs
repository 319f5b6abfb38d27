//! Index of one app's instances: counted by stage and sorted in kill order, so that a step does not
//! have to scan them all.

use super::rollout::InstanceCounts;
use crate::{
    App, Version,
    definition::KillSelection,
    instance::{Condition, Goal, Instance},
};
use std::{collections::BTreeSet, iter};
use tepui_framework_machine::Timestamp;

/// Lifecycle stage of an instance, in kill order: the instances whose loss matters least come
/// first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum InstanceStage {
    /// The instance has no task.
    Waiting,
    /// Its task is being killed and will be relaunched.
    Restarting,
    /// Its agent is unreachable, and it holds a reservation or must not run twice.
    UnreachablePinned,
    /// Its agent is unreachable.
    Unreachable,
    /// Its task has been launched.
    Launched,
    /// Its task is starting.
    Starting,
    /// Its task is running but does not pass its health or readiness checks, or not yet.
    Running,
    /// Its task is running, healthy and ready.
    Up,
}

const STAGE_COUNT: usize = 8;

/// Sort key for the kill order: stage, then age according to the app's `killSelection`, then UUID.
type KillOrderKey = (InstanceStage, i64, u128);

/// A set of instances in kill order, with a count per stage.
#[derive(Debug, Default)]
struct RankedInstances {
    members: BTreeSet<KillOrderKey>,
    counts: [u32; STAGE_COUNT],
}

/// The instances of one app, by category.
#[derive(Debug)]
pub(super) struct InstanceIndex {
    renewed_at: Option<Version>,
    kill_selection: KillSelection,
    /// Instances that should keep running and have an outdated configuration.
    old: RankedInstances,
    /// Instances that should keep running and have the app's current configuration.
    new: RankedInstances,
    /// Unhealthy or migrating instances that keep running until their replacements are up.
    outgoing: RankedInstances,
    /// Instances that have been unreachable long enough to be replaced.
    inactive: BTreeSet<u128>,
    /// Instances that are being stopped and keep their reservation.
    stopping: BTreeSet<u128>,
    /// Instances that are being stopped but are unreachable, so they may have terminated already.
    stopping_unreachable: BTreeSet<u128>,
    /// Instances that have terminated and keep their reservation.
    stopped: BTreeSet<u128>,
    /// Instances that are being removed permanently.
    decommissioned: BTreeSet<u128>,
    /// How many of them are unreachable.
    unreachable_decommissioned: usize,
}

/// The set of [`InstanceIndex`] that an instance belongs to.
enum InstanceCategory {
    Old,
    New,
    Outgoing,
    Inactive,
    Stopping,
    StoppingUnreachable,
    Stopped,
    Decommissioned,
}

fn is_unreachable_leftover(instance: &Instance) -> bool {
    instance.goal == Goal::Decommissioned && instance.condition.is_unreachable()
}

impl InstanceIndex {
    /// Creates an empty index. Instances with the configuration of `app` count as new; if `app` is
    /// `None`, all count as old.
    pub fn new(app: Option<&App>) -> InstanceIndex {
        InstanceIndex {
            renewed_at: app.map(|it| it.version_info.renewed_at),
            kill_selection: app.map_or_else(KillSelection::default, |it| it.kill_selection),
            old: RankedInstances::default(),
            new: RankedInstances::default(),
            outgoing: RankedInstances::default(),
            unreachable_decommissioned: 0,
            inactive: BTreeSet::new(),
            stopping: BTreeSet::new(),
            stopping_unreachable: BTreeSet::new(),
            stopped: BTreeSet::new(),
            decommissioned: BTreeSet::new(),
        }
    }

    fn category(&self, instance: &Instance) -> InstanceCategory {
        match instance.goal {
            Goal::Running if instance.condition == Condition::UnreachableInactive => {
                InstanceCategory::Inactive
            }
            Goal::Running if instance.needs_replacement() => InstanceCategory::Outgoing,
            Goal::Running if instance.is_leftover() => InstanceCategory::Old,
            Goal::Running => {
                if self.renewed_at == Some(instance.app.version_info.renewed_at) {
                    InstanceCategory::New
                } else {
                    InstanceCategory::Old
                }
            }
            Goal::Stopped if instance.condition.is_unreachable() => {
                InstanceCategory::StoppingUnreachable
            }
            Goal::Stopped if instance.condition.has_task() => InstanceCategory::Stopping,
            Goal::Stopped => InstanceCategory::Stopped,
            Goal::Decommissioned => InstanceCategory::Decommissioned,
        }
    }

    fn kill_order_key(&self, instance: &Instance) -> KillOrderKey {
        let start_time = instance.started_at.or(instance.staged_at);
        let Timestamp(start_time) = start_time.unwrap_or(instance.since);
        let age = match self.kill_selection {
            KillSelection::YoungestFirst => start_time.saturating_neg(),
            KillSelection::OldestFirst => start_time,
        };
        (
            InstanceStage::from_instance(instance),
            age,
            instance.id.uuid,
        )
    }

    /// Adds an instance in its current state.
    pub fn add(&mut self, instance: &Instance) {
        self.unreachable_decommissioned += usize::from(is_unreachable_leftover(instance));
        let (uuid, key) = (instance.id.uuid, self.kill_order_key(instance));
        let is_new = match self.category(instance) {
            InstanceCategory::Old => self.old.insert(key),
            InstanceCategory::New => self.new.insert(key),
            InstanceCategory::Outgoing => self.outgoing.insert(key),
            InstanceCategory::Inactive => self.inactive.insert(uuid),
            InstanceCategory::Stopping => self.stopping.insert(uuid),
            InstanceCategory::StoppingUnreachable => self.stopping_unreachable.insert(uuid),
            InstanceCategory::Stopped => self.stopped.insert(uuid),
            InstanceCategory::Decommissioned => self.decommissioned.insert(uuid),
        };
        debug_assert!(is_new, "{} is counted twice", instance.id);
    }

    /// Removes an instance, which must be in the state in which it was added.
    pub fn remove(&mut self, instance: &Instance) {
        self.unreachable_decommissioned -= usize::from(is_unreachable_leftover(instance));
        let (uuid, key) = (&instance.id.uuid, self.kill_order_key(instance));
        let was_present = match self.category(instance) {
            InstanceCategory::Old => self.old.remove(&key),
            InstanceCategory::New => self.new.remove(&key),
            InstanceCategory::Outgoing => self.outgoing.remove(&key),
            InstanceCategory::Inactive => self.inactive.remove(uuid),
            InstanceCategory::Stopping => self.stopping.remove(uuid),
            InstanceCategory::StoppingUnreachable => self.stopping_unreachable.remove(uuid),
            InstanceCategory::Stopped => self.stopped.remove(uuid),
            InstanceCategory::Decommissioned => self.decommissioned.remove(uuid),
        };
        debug_assert!(was_present, "{} was not counted", instance.id);
    }

    /// Returns the counts for a rollout. Unhealthy instances that await replacement count as old.
    pub fn instance_counts(&self) -> InstanceCounts {
        use InstanceStage::*;
        InstanceCounts {
            old_up: self.old.count(&[Up]),
            old_unhealthy: self.old.count(&[Running]) + self.outgoing.len()
                - self.outgoing.count(&[UnreachablePinned]),
            old_not_running: self.old.count(&[
                Waiting,
                Restarting,
                Unreachable,
                Launched,
                Starting,
            ]),
            old_unreachable_pinned: self.old.count(&[UnreachablePinned])
                + self.outgoing.count(&[UnreachablePinned]),
            new: self.new.len(),
            new_up: self.new.count(&[Up]),
            terminating: self.terminating_count(),
        }
    }

    /// Returns the number of old and new instances that should keep running.
    pub fn active_count(&self) -> u32 {
        self.old.len() + self.new.len()
    }

    /// Returns the number of old and new instances that are up.
    pub fn up_count(&self) -> u32 {
        self.old.count(&[InstanceStage::Up]) + self.new.count(&[InstanceStage::Up])
    }

    /// Returns the number of instances that are being stopped and have not terminated yet.
    pub fn terminating_count(&self) -> u32 {
        saturating_u32(self.decommissioned.len() + self.stopping.len())
    }

    /// Returns the number of instances that wait for an offer.
    pub fn waiting_count(&self) -> u32 {
        self.old.count(&[InstanceStage::Waiting]) + self.new.count(&[InstanceStage::Waiting])
    }

    /// Returns whether the index holds no instance in any category.
    pub fn is_empty(&self) -> bool {
        self.decommissioned.is_empty() && self.not_decommissioned().next().is_none()
    }

    /// Returns whether every instance is to be deleted, and only waits for news of its agent.
    pub fn has_only_unreachable_leftovers(&self) -> bool {
        self.not_decommissioned().next().is_none()
            && self.decommissioned.len() == self.unreachable_decommissioned
    }

    /// Returns the unhealthy and migrating instances, which are stopped once their replacements are up.
    pub fn outgoing_instances(&self) -> Vec<u128> {
        self.outgoing
            .members
            .iter()
            .map(|(.., uuid)| *uuid)
            .collect()
    }

    /// Returns the first `count` old or outgoing instances in kill order. Unreachable pinned
    /// instances are skipped, because a replacement would lack their volumes or run beside them.
    pub fn old_instances_to_kill(&self, count: u32) -> Vec<u128> {
        let candidates = merge_sorted(&self.old, &self.outgoing)
            .filter(|(stage, ..)| *stage != InstanceStage::UnreachablePinned);
        candidates
            .take(count as usize)
            .map(|(.., uuid)| uuid)
            .collect()
    }

    /// Returns the old and new instances in kill order.
    pub fn in_kill_order(&self) -> impl Iterator<Item = u128> {
        merge_sorted(&self.old, &self.new).map(|(.., uuid)| uuid)
    }

    /// Returns the instances that were replaced because they are unreachable.
    pub fn inactive_instances(&self) -> impl Iterator<Item = u128> {
        self.inactive.iter().copied()
    }

    /// Returns the instances that wait for an offer: new ones before old ones, each in order of
    /// creation.
    pub fn waiting_instances(&self) -> impl Iterator<Item = u128> {
        let waiting = self.waiting_in(&self.new).chain(self.waiting_in(&self.old));
        waiting.map(|(.., uuid)| *uuid)
    }

    fn waiting_in<'a>(
        &'a self,
        instances: &'a RankedInstances,
    ) -> impl Iterator<Item = &'a KillOrderKey> {
        let mut keys = instances
            .members
            .range(..(InstanceStage::Restarting, i64::MIN, 0));
        iter::from_fn(move || match self.kill_selection {
            KillSelection::YoungestFirst => keys.next_back(),
            KillSelection::OldestFirst => keys.next(),
        })
    }

    /// Returns the terminated instances that still hold a reservation.
    pub fn stopped_instances(&self) -> impl Iterator<Item = u128> {
        self.stopped.iter().copied()
    }

    /// Returns all instances that are not decommissioned.
    pub fn not_decommissioned(&self) -> impl Iterator<Item = u128> {
        let sets = [&self.old, &self.new, &self.outgoing].into_iter();
        let members = sets.flat_map(|it| &it.members).map(|(.., uuid)| uuid);
        let others = [
            &self.inactive,
            &self.stopping,
            &self.stopping_unreachable,
            &self.stopped,
        ];
        members.chain(others.into_iter().flatten()).copied()
    }
}

impl InstanceStage {
    fn from_instance(instance: &Instance) -> InstanceStage {
        match instance.condition {
            condition if !condition.has_task() => InstanceStage::Waiting,
            condition
                if condition.is_unreachable()
                    && (instance.reservation.is_some() || instance.waits_until_gone()) =>
            {
                InstanceStage::UnreachablePinned
            }
            condition if condition.is_unreachable() => InstanceStage::Unreachable,
            Condition::Killing => InstanceStage::Restarting,
            _ if instance.is_restarting => InstanceStage::Restarting,
            Condition::Starting => InstanceStage::Starting,
            Condition::Running if instance.is_up() => InstanceStage::Up,
            Condition::Running => InstanceStage::Running,
            _ => InstanceStage::Launched,
        }
    }
}

impl RankedInstances {
    fn insert(&mut self, key: KillOrderKey) -> bool {
        self.counts[key.0 as usize] += 1;
        self.members.insert(key)
    }

    fn remove(&mut self, key: &KillOrderKey) -> bool {
        let count = &mut self.counts[key.0 as usize];
        *count = count.saturating_sub(1);
        self.members.remove(key)
    }

    fn count(&self, stages: &[InstanceStage]) -> u32 {
        stages.iter().map(|it| self.counts[*it as usize]).sum()
    }

    fn len(&self) -> u32 {
        self.counts.iter().sum()
    }
}

/// Merges two sets into one sequence in kill order.
fn merge_sorted<'a>(
    a: &'a RankedInstances,
    b: &'a RankedInstances,
) -> impl Iterator<Item = KillOrderKey> + 'a {
    let (mut a, mut b) = (a.members.iter().peekable(), b.members.iter().peekable());
    iter::from_fn(move || {
        let from_a = match (a.peek(), b.peek()) {
            (Some(a), Some(b)) => a < b,
            (it, _) => it.is_some(),
        };
        if from_a { a.next() } else { b.next() }.copied()
    })
}

fn saturating_u32(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}
