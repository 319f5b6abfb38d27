//! Holds room for the first demand in DRF order that fits nowhere, so that smaller tasks cannot pass
//! it forever. Nothing is killed, and clients that come earlier may still use the room.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use tepui_allocator::{Claim, Hold};
use tepui_model::id::{AgentId, FrameworkId};
use tepui_model::resources::Quantities;
use tepui_model::role::Role;
use tepui_model::time::Instant;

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

const MAX_SEARCHES_PER_SCAN: usize = 4;
const MAX_AGENTS_PER_SEARCH: usize = 64;

/// Room that is held for one instance of a demand.
#[derive(Debug)]
pub(crate) struct TimedHold {
    room: Claim,
    demand: DemandId,
    length: Duration,
    expires_at: Instant,
    /// The clients of job schedulers that are offered the room for backfill only.
    backfillers: BTreeSet<(FrameworkId, Role)>,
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
        let mut before = self.take_needed_holds();
        let order = self.allocator.clients_in_order();
        let max_holds = MAX_HOLDS.min(1 + self.agents.len() / AGENTS_PER_HOLD);
        let mut searches = MAX_SEARCHES_PER_SCAN;
        // A hold binds only later clients, so the last client needs none.
        for (framework_id, role) in order.split_last().map_or(&[][..], |it| it.1) {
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
                && let Some(demand) = self.demands.next_to_hold(framework_id, role, self.now)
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

    /// Empties the table, and returns the holds that have time left and an instance that waits.
    fn take_needed_holds(&mut self) -> HoldTable {
        let (mut holds, mut wanted) = (std::mem::take(&mut self.holds), self.demands.counts());
        holds.retain(|agent_id, hold| {
            let is_expired = hold.expires_at <= self.now;
            if is_expired
                && let Some(progress) = self.demands.progress_mut(&hold.room.framework, hold.demand)
            {
                self.counters.increment(Counter::HoldsExpired);
                progress.hold.failures = MAX_DOUBLINGS.min(progress.hold.failures + 1);
                self.demands
                    .pause_holds(&hold.room, self.now + hold.length * PAUSE_FACTOR);
            }
            match wanted.get_mut(&hold.demand) {
                Some(count @ 1..) => *count -= 1,
                _ => return false,
            }
            let demand = self.demands.get(&hold.room.framework, hold.demand);
            let demand = demand.filter(|it| named_agent(it).is_none_or(|it| it == *agent_id));
            let wait = demand.and_then(|it| self.guess_wait(it, agent_id));
            if wait == Some(Duration::ZERO) {
                hold.expires_at = hold.expires_at.min(self.now + LAUNCH_TIME);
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
                let yields = is_later
                    && self.preemption_priority(role) <= self.preemption_priority(&room.role);
                is_later |= *framework_id == room.framework && *role == room.role;
                let kind = self.built_in_kind(framework_id);
                if yields && kind == Some("jobs") {
                    hold.backfillers.insert(client.clone());
                }
                // A service never waits beside idle room.
                if !yields || kind.is_some() {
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

    /// Chooses the agents on which a demand's instances will probably fit soonest.
    fn find_holds(&mut self, demand: &Demand, slots: usize) -> Vec<(AgentId, TimedHold)> {
        let HoldProgress {
            vain_searches,
            failures,
            ..
        } = demand.progress.hold;
        if let Some(progress) = self
            .demands
            .progress_mut(&demand.room.framework, demand.progress.id)
        {
            (progress.hold.search_at, progress.hold.vain_searches) =
                (self.now + HOLD_DELAY, vain_searches + 1);
        }
        if !self
            .allocator
            .is_within_limits(&demand.room.role, &demand.room.amounts)
        {
            return Vec::new();
        }
        let workload = demand.workload.as_deref();
        let mut constraints = demand.progress.constraints.clone();
        let placed = workload.iter().flat_map(|it| &it.demand.placed);
        for fields in placed.filter_map(|it| self.agent_fields(&it.as_str().into())) {
            constraints.add(&fields);
        }
        let named = named_agent(demand);
        let page = (demand.progress.id as usize + vain_searches)
            % self.agents.len().div_ceil(MAX_AGENTS_PER_SEARCH).max(1);
        let all = self
            .agents
            .iter()
            .map(|(id, _)| id)
            .skip(page * MAX_AGENTS_PER_SEARCH);
        let agents = named.iter().chain(all.take(if named.is_some() {
            0
        } else {
            MAX_AGENTS_PER_SEARCH
        }));
        let agents = agents.filter(|it| !self.holds.contains_key(*it));
        let waits =
            BTreeSet::from_iter(agents.filter_map(|it| Some((self.guess_wait(demand, it)?, it))));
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
            let length = wait
                .saturating_mul(2)
                .clamp(MIN_HOLD * (1 << failures), MAX_HOLD * (1 << failures));
            let hold = TimedHold {
                room: demand.room.clone(),
                demand: demand.progress.id,
                length,
                expires_at: self.now + length,
                backfillers: BTreeSet::new(),
            };
            (agent_id.clone(), hold)
        }));
        holds
            .iter()
            .for_each(|_| self.counters.increment(Counter::HoldsStarted));
        holds
    }

    /// Returns the time until an instance fits on the agent, if each task has run half of its time and
    /// services never end.
    fn guess_wait(&self, demand: &Demand, agent_id: &AgentId) -> Option<Duration> {
        let Claim {
            framework,
            role,
            amounts,
        } = &demand.room;
        let mut free = demand.usable(&self.allocator.available_for(agent_id, framework, role)?);
        for number in self.offers.numbers_for_agent(agent_id) {
            free.add(&demand.usable(&self.offers.get(number)?.resources));
        }
        if self.is_unsuitable(demand, agent_id) || !demand.has_ports_in(&free.ports()) {
            return None;
        }
        let tasks = self.state.tasks_of_agent(agent_id);
        let tasks = tasks.filter(|(id, _, it)| {
            holds_resources(it) && self.built_in_kind(id) != Some("services")
        });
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
        if let Some(TimedHold { room, demand, .. }) = self.holds.get(agent_id)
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
