//! Holds room for the first demand in DRF order that fits nowhere, so that smaller tasks cannot pass
//! it forever. Nothing is killed, and clients that come earlier may still use the room.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use tepui_allocator::{Claim, Hold};
use tepui_model::id::{AgentId, FrameworkId};
use tepui_model::resources::Quantities;
use tepui_model::role::Role;
use tepui_model::time::Instant;
use tepui_workload::constraint::ConstraintTracker;
use tepui_workload::scheduler::Feature;

use crate::counters::Counter;
use crate::machine::{Machine, holds_resources};
use crate::offers::demand::{Demand, DemandId};

/// How long a demand waits before room is held for it, and between two searches that find none.
pub(crate) const HOLD_DELAY: Duration = Duration::from_secs(2);

/// Bounds on the length of a hold. They double each time that one expires.
const MIN_HOLD: Duration = Duration::from_secs(60);
const MAX_HOLD: Duration = Duration::from_secs(3600);
const MAX_DOUBLINGS: u32 = 5;

/// How long a hold lasts once its room is free.
const LAUNCH_TIME: Duration = Duration::from_secs(15);

/// A hold that expires is followed by this many times its length without one.
const PAUSE_FACTOR: u32 = 4;

/// The cluster has one hold, and one more for each this many agents, up to the maximum.
const AGENTS_PER_HOLD: usize = 10;
const MAX_HOLDS: usize = 32;

pub(super) const MAX_SEARCHES_PER_SCAN: usize = 4;
pub(super) const MAX_AGENTS_PER_SEARCH: usize = 64;

/// Room that is held for one instance of a demand, or for the members of a gang on one agent.
#[derive(Debug)]
pub(crate) struct TimedHold {
    pub(super) room: Claim,
    pub(super) demand: DemandId,
    /// For a gang, the number of all its members, on any agent.
    pub(super) gang_size: Option<u32>,
    length: Duration,
    pub(super) expires_at: Instant,
    /// The clients of job schedulers that are offered the room for backfill only.
    backfillers: BTreeSet<(FrameworkId, Role)>,
}

impl TimedHold {
    /// Creates a hold for room that is expected to be free after `wait`.
    pub(super) fn new(demand: &Demand, amounts: Quantities, wait: Duration, now: Instant) -> Self {
        let factor = 1 << demand.progress.hold.failures;
        let length = (wait.saturating_mul(2)).clamp(MIN_HOLD * factor, MAX_HOLD * factor);
        TimedHold {
            room: Claim {
                amounts,
                ..demand.room.clone()
            },
            demand: demand.progress.id,
            gang_size: demand.is_gang().then_some(demand.count),
            length,
            expires_at: now + length,
            backfillers: BTreeSet::new(),
        }
    }

    /// Leaves only the time for a launch, because the room is free.
    pub(super) fn await_launch(&mut self, now: Instant) {
        self.expires_at = self.expires_at.min(now + LAUNCH_TIME);
    }
}

/// The hold on each agent that has one.
pub(crate) type HoldTable = BTreeMap<AgentId, TimedHold>;

/// The backoff between a demand's holds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HoldProgress {
    pub(crate) search_at: Instant,
    /// The searches since a hold was last used. Each examines other agents.
    pub(crate) vain_searches: usize,
    failures: u32,
}

/// Returns the agent that a demand wants its room on.
fn named_agent(demand: &Demand) -> Option<AgentId> {
    let held = demand.workload.as_ref().and_then(|it| it.held.as_deref());
    demand.agent_id.clone().or(held.map(AgentId::from))
}

impl Machine {
    /// Gives the holds to the first clients that need them.
    pub(crate) fn update_holds(&mut self) {
        if self.holds.is_empty() && !self.demands.may_need_hold(self.now) {
            return;
        }
        let held_before = Vec::from_iter(self.holds.keys().cloned());
        let (gang, singles) = (std::mem::take(&mut self.holds).into_iter())
            .partition(|(_, it)| it.gang_size.is_some());
        let mut before = self.keep_needed_holds(singles);
        let order = self.allocator.clients_in_order();
        self.holds = self.update_gang(gang, &order);
        let max_holds = self.holds.len() + MAX_HOLDS.min(1 + self.agents.len() / AGENTS_PER_HOLD);
        let mut searches = MAX_SEARCHES_PER_SCAN;
        // A hold binds only later clients, so the last client needs none.
        for client @ (framework_id, role) in order.split_last().map_or(&[][..], |it| it.1) {
            let slots = max_holds - self.holds.len();
            if slots == 0 {
                break;
            }
            let own = before.extract_if(.., |agent_id, it| {
                it.room.framework == *framework_id
                    && it.room.role == *role
                    && !self.holds.contains_key(agent_id)
            });
            let mut own = Vec::from_iter(own.take(slots));
            while own.is_empty()
                && searches > 0
                && let Some(demand) = self.demands.next_to_hold(client, false, self.now)
            {
                searches -= 1;
                own = self.find_holds(&demand, slots);
            }
            self.holds.extend(own);
        }
        for agent_id in
            BTreeSet::from_iter(held_before.into_iter().chain(self.holds.keys().cloned()))
        {
            self.publish_hold(&agent_id, &order);
        }
    }

    /// Returns whether a hold has expired. If so, its client's next one comes after a pause.
    pub(super) fn settle_expiry(&mut self, hold: &TimedHold) -> bool {
        let is_expired = hold.expires_at <= self.now;
        if is_expired
            && let Some(progress) = self.demands.progress_mut(&hold.room.framework, hold.demand)
        {
            self.counters.increment(Counter::HoldsExpired);
            progress.hold.failures = MAX_DOUBLINGS.min(progress.hold.failures + 1);
            self.demands
                .pause_holds(&hold.room, self.now + hold.length * PAUSE_FACTOR);
        }
        is_expired
    }

    /// Returns the holds that have time left and an instance that waits.
    fn keep_needed_holds(&mut self, mut holds: HoldTable) -> HoldTable {
        let mut wanted = self.demands.counts();
        holds.retain(|agent_id, hold| {
            let is_expired = self.settle_expiry(hold);
            match wanted.get_mut(&hold.demand) {
                Some(count @ 1..) => *count -= 1,
                _ => return false,
            }
            let demand = self.demands.get(&hold.room.framework, hold.demand);
            let demand = demand.filter(|it| named_agent(it).is_none_or(|it| it == *agent_id));
            let wait = demand.and_then(|it| self.guess_wait(it, &it.room.amounts, agent_id));
            if wait == Some(Duration::ZERO) {
                hold.await_launch(self.now);
            }
            !is_expired && wait.is_some()
        });
        holds
    }

    /// Tells the allocator who may be offered the room that is held on an agent.
    fn publish_hold(&mut self, agent_id: &AgentId, order: &[(FrameworkId, Role)]) {
        let hold = self.holds.remove(agent_id).map(|mut hold| {
            let (room, mut open_to, mut is_later) = (hold.room.clone(), BTreeSet::new(), false);
            hold.backfillers.clear();
            for client @ (framework_id, role) in order {
                let is_own = *framework_id == room.framework && *role == room.role;
                let is_rival =
                    hold.gang_size.is_some() && !is_own && self.demands.has_gang(framework_id);
                let yields = is_rival
                    || is_later
                        && self.preemption_priority(role) <= self.preemption_priority(&room.role);
                is_later |= is_own;
                if yields && self.has_feature(framework_id, Feature::Backfill) {
                    hold.backfillers.insert(client.clone());
                }
                // A service never waits beside idle room.
                if !yields || self.has_feature(framework_id, Feature::HeldRoom) {
                    open_to.insert(client.clone());
                }
            }
            self.holds.insert(agent_id.clone(), hold);
            Hold { room, open_to }
        });
        if self.allocator.set_hold(agent_id, hold) {
            self.allocation_schedule.trigger(self.now);
        }
    }

    /// Records a search for a hold. Returns the constraints with the instances that are placed, and
    /// the page of agents to search, or `None` if a quota would not allow `amounts`.
    pub(super) fn start_hold_search(
        &mut self,
        demand: &Demand,
        amounts: &Quantities,
    ) -> Option<(ConstraintTracker, usize)> {
        let (room, id) = (&demand.room, demand.progress.id);
        let hold = &mut self.demands.progress_mut(&room.framework, id)?.hold;
        let page = id as usize + hold.vain_searches;
        (hold.search_at, hold.vain_searches) = (self.now + HOLD_DELAY, hold.vain_searches + 1);
        let mut constraints = demand.progress.constraints.clone();
        let placed = demand.workload.iter().flat_map(|it| &it.demand.placed);
        for fields in placed.filter_map(|it| self.agent_fields(&it.as_str().into())) {
            constraints.add(&fields);
        }
        (self.allocator.is_within_limits(&room.role, amounts)).then_some((constraints, page))
    }

    /// Chooses the agents on which a demand's instances will probably fit soonest.
    fn find_holds(&mut self, demand: &Demand, slots: usize) -> Vec<(AgentId, TimedHold)> {
        let amounts = &demand.room.amounts;
        let Some((mut constraints, page)) = self.start_hold_search(demand, amounts) else {
            return Vec::new();
        };
        let named = named_agent(demand);
        let others = self.agents.page(page, MAX_AGENTS_PER_SEARCH);
        let agents = named.iter().chain(others.filter(|_| named.is_none()));
        let agents = agents.filter(|it| !self.holds.contains_key(*it));
        let waits = agents.filter_map(|it| Some((self.guess_wait(demand, amounts, it)?, it)));
        let waits = BTreeSet::from_iter(waits);
        let allowed = waits.into_iter().filter(|(_, agent_id)| {
            let fields = self.agent_fields(agent_id);
            let fields = fields.filter(|it| constraints.first_violated(it).is_none());
            fields.inspect(|it| constraints.add(it)).is_some()
        });
        // An instance that fits already needs no hold.
        let waiting = allowed
            .take(demand.count as usize)
            .filter(|(wait, _)| !wait.is_zero());
        let holds = Vec::from_iter(waiting.take(slots).map(|(wait, agent_id)| {
            let hold = TimedHold::new(demand, amounts.clone(), wait, self.now);
            (agent_id.clone(), hold)
        }));
        holds
            .iter()
            .for_each(|_| self.counters.increment(Counter::HoldsStarted));
        holds
    }

    /// Returns the time until `amounts` are free for a demand on the agent, if each task has run half of
    /// its time and services never end.
    pub(super) fn guess_wait(
        &self,
        demand: &Demand,
        amounts: &Quantities,
        agent_id: &AgentId,
    ) -> Option<Duration> {
        let (framework, role) = (&demand.room.framework, &demand.room.role);
        let mut free = demand.usable(&self.allocator.available_for(agent_id, framework, role)?);
        for number in self.offers.numbers_for_agent(agent_id) {
            free.add(&demand.usable(&self.offers.get(number)?.resources));
        }
        if self.is_unsuitable(demand, agent_id) || !demand.has_ports_in(&free.ports()) {
            return None;
        }
        let tasks = self.state.tasks_of_agent(agent_id);
        let tasks = tasks
            .filter(|(id, _, it)| holds_resources(it) && !self.has_feature(id, Feature::KeptRoom));
        let mut tasks = Vec::from_iter(tasks.map(|(.., it)| it));
        tasks.sort_by(|one, other| one.wall_launched.total_cmp(&other.wall_launched));
        let (mut free, mut wait) = (free.quantities(), Duration::ZERO);
        while !free.contains(amounts) {
            let youngest = tasks.pop()?;
            free.add(&demand.usable(&youngest.allocated_resources()).quantities());
            let age = self.wall.as_nanos() as f64 / 1e9 - youngest.wall_launched;
            wait = Duration::try_from_secs_f64(age.max(0.001)).ok()?;
        }
        // Older tasks are probably the services of another framework.
        (wait <= MAX_HOLD * (1 << MAX_DOUBLINGS)).then_some(wait)
    }

    /// Returns the room that a client of a job scheduler may only backfill.
    pub(crate) fn held_against(
        &self,
        framework_id: &FrameworkId,
        role: &Role,
        agent_id: &AgentId,
    ) -> Option<&Quantities> {
        let hold = self.holds.get(agent_id)?;
        let applies = hold
            .backfillers
            .contains(&(framework_id.clone(), role.clone()));
        applies.then_some(&hold.room.amounts)
    }

    /// Ends the hold whose room a client has taken.
    pub(crate) fn use_hold(
        &mut self,
        client: (&FrameworkId, &Role),
        agent_id: &AgentId,
        used: &Quantities,
    ) {
        // A gang's holds end together, with its demand.
        if let Some(TimedHold {
            room,
            demand,
            gang_size: None,
            ..
        }) = self.holds.get(agent_id)
            && (&room.framework, &room.role) == client
            && used.contains(&room.amounts)
        {
            if let Some(progress) = self.demands.progress_mut(client.0, *demand) {
                (progress.hold.failures, progress.hold.vain_searches) = (0, 0);
            }
            self.holds.remove(agent_id);
            self.allocator.set_hold(agent_id, None);
        }
    }
}
