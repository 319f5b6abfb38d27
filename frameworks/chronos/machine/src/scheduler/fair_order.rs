//! The order in which queued runs get offers. Within a role and a priority, the oldest run comes first
//! if it is overdue, whoever owns it. The others follow by their owner's recent usage, then the
//! shortest, then the oldest.
//!
//! Only one waiting run is ahead for its age, since it gets the role's hold. If all overdue runs were,
//! a long queue would be served in the order of arrival.

use super::{
    queue::{DemandGroup, Lane, QueuedRun, RunPriority},
    usage::OwnerUsages,
};
use crate::runs::RunId;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, btree_set},
    time::Duration,
};
use tepui_framework_machine::{Now, Timestamp};

/// The first run of a lane, ordered among those of its owner.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Head<'a> {
    priority: Reverse<RunPriority>,
    duration: Duration,
    run: &'a QueuedRun,
    cursor: usize,
}

struct LaneCursor<'a> {
    group: usize,
    owner: usize,
    lane: &'a Lane,
    runs: btree_set::Iter<'a, QueuedRun>,
}

struct OwnerQueue<'a> {
    usage: i64,
    heads: BTreeSet<Head<'a>>,
}

/// The overdue heads of a role and a priority, oldest first.
#[derive(Default)]
struct Overdue<'a> {
    heads: BTreeSet<(&'a QueuedRun, Head<'a>)>,
    /// Whether the oldest run has had its turn, and still waits.
    is_blocked: bool,
}

/// The run that is next.
pub(super) struct Turn<'a> {
    pub run: &'a RunId,
    pub lane: &'a Lane,
    /// The index of the run's group.
    pub group: usize,
    pub is_overdue: bool,
    /// Whether its role has queued runs of a lower priority.
    pub has_precedence: bool,
    head: Head<'a>,
}

/// One pass over the queue.
pub(super) struct FairOrder<'a> {
    cursors: Vec<LaneCursor<'a>>,
    owners: Vec<OwnerQueue<'a>>,
    /// The first head of each owner.
    next: BTreeSet<(Reverse<RunPriority>, i64, Head<'a>)>,
    overdue: BTreeMap<(&'a str, RunPriority), Overdue<'a>>,
    lowest_priorities: BTreeMap<&'a str, RunPriority>,
    now: Timestamp,
    patience: Duration,
}

impl<'a> OwnerQueue<'a> {
    fn first(&self) -> Option<(Reverse<RunPriority>, i64, Head<'a>)> {
        let head = self.heads.first()?;
        Some((head.priority, self.usage, *head))
    }
}

impl<'a> FairOrder<'a> {
    pub fn new(groups: &[&'a DemandGroup], usage: &OwnerUsages, now: Now) -> FairOrder<'a> {
        let mut order = FairOrder {
            cursors: Vec::new(),
            owners: Vec::new(),
            next: BTreeSet::new(),
            overdue: BTreeMap::new(),
            lowest_priorities: BTreeMap::new(),
            now: now.wall,
            patience: usage.patience,
        };
        let mut owners = BTreeMap::new();
        for (group, DemandGroup { lanes, .. }) in groups.iter().enumerate() {
            for (lane, runs) in lanes {
                let owner = *owners.entry(&lane.owner).or_insert_with(|| {
                    order.owners.push(OwnerQueue {
                        usage: usage.of_owner(&lane.owner, now.monotonic),
                        heads: BTreeSet::new(),
                    });
                    order.owners.len() - 1
                });
                let lowest = order
                    .lowest_priorities
                    .entry(&lane.owner.0)
                    .or_insert(lane.priority);
                *lowest = lane.priority.min(*lowest);
                order.cursors.push(LaneCursor {
                    group,
                    owner,
                    lane,
                    runs: runs.iter(),
                });
                let head = order.advance_lane(order.cursors.len() - 1);
                order.owners[owner].heads.extend(head);
            }
        }
        order.next = order.owners.iter().filter_map(OwnerQueue::first).collect();
        order
    }

    fn is_overdue(&self, run: &QueuedRun) -> bool {
        self.now.since(run.0) >= self.patience
    }

    fn overdue_beside(&mut self, cursor: usize) -> &mut Overdue<'a> {
        let lane = self.cursors[cursor].lane;
        let class = (lane.owner.0.as_str(), lane.priority);
        self.overdue.entry(class).or_default()
    }

    /// Returns the lane's new head, if it has runs left.
    fn advance_lane(&mut self, cursor: usize) -> Option<Head<'a>> {
        let LaneCursor { lane, runs, .. } = &mut self.cursors[cursor];
        let head = Head {
            priority: Reverse(lane.priority),
            duration: lane.duration.unwrap_or(Duration::MAX),
            run: runs.next()?,
            cursor,
        };
        if self.is_overdue(head.run) {
            self.overdue_beside(cursor).heads.insert((head.run, head));
        }
        Some(head)
    }

    /// Changes the owner of a lane, and its place among the owners.
    fn change_owner(&mut self, cursor: usize, change: impl FnOnce(&mut OwnerQueue<'a>)) {
        let owner = &mut self.owners[self.cursors[cursor].owner];
        if let Some(first) = owner.first() {
            self.next.remove(&first);
        }
        change(owner);
        self.next.extend(owner.first());
    }

    /// Returns the next run. Call [`Self::end_turn`] or [`Self::repeat_turn`] before the next one.
    pub fn next_turn(&mut self) -> Option<Turn<'a>> {
        let (.., by_usage) = *self.next.first()?;
        let overdue = self.overdue_beside(by_usage.cursor);
        let oldest = (!overdue.is_blocked).then(|| overdue.heads.pop_first());
        let head = oldest.flatten().map_or(by_usage, |(_, head)| head);
        self.change_owner(head.cursor, |owner| {
            owner.heads.remove(&head);
        });
        let LaneCursor { group, lane, .. } = self.cursors[head.cursor];
        Some(Turn {
            run: &head.run.1,
            lane,
            group,
            is_overdue: self.is_overdue(head.run),
            has_precedence: self.lowest_priorities.get(&*lane.owner.0) < Some(&lane.priority),
            head,
        })
    }

    /// Charges the owner for one task of an array, which gets another turn by its owner's usage.
    pub fn repeat_turn(&mut self, turn: &Turn<'a>, placed_size: i64) {
        self.charge(turn.head.cursor, placed_size, Some(turn.head));
    }

    /// Charges the owner for a placed run. If it was not placed, the rest of its lane is skipped.
    pub fn end_turn(&mut self, turn: &Turn<'_>, placed_size: Option<i64>) {
        if let Some(size) = placed_size {
            let head = self.advance_lane(turn.head.cursor);
            self.charge(turn.head.cursor, size, head);
        }
    }

    /// Records that the run of `turn` waits for room. The remaining overdue runs of its role and priority
    /// then follow by their owners' usage. Do not call it for a run that fits on no agent.
    pub fn wait_for(&mut self, turn: &Turn<'_>) {
        self.overdue_beside(turn.head.cursor).is_blocked = true;
    }

    fn charge(&mut self, cursor: usize, size: i64, head: Option<Head<'a>>) {
        self.change_owner(cursor, |owner| {
            owner.usage = owner.usage.saturating_add(size);
            owner.heads.extend(head);
        });
    }
}
