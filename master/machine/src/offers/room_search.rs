//! Makes room for stated demand that free resources cannot meet: rescinds idle offers, preempts
//! tasks if the role may, and claims what that frees.

use core::cmp::Reverse;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tepui_model::id::AgentId;
use tepui_model::resources::Quantities;
use tepui_model::time::Instant;

use crate::machine::Machine;
use crate::offers::claims::{CLAIM_MARGIN, ClaimPurpose, TimedClaim};
use crate::offers::demand::Demand;
use crate::offers::room_plan::RoomPlan;

/// Time between two scans, and between two searches for the same demand.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// Minimum time between two scans, however often demand changes.
const MIN_SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum number of agents examined per search; the next one resumes after them.
const MAX_AGENTS_PER_SEARCH: usize = 512;

/// Maximum number of instances that one search finds room for.
const MAX_INSTANCES_PER_SEARCH: u32 = 256;

/// No further search starts in a scan that has made this many plans.
const MAX_PLANS_PER_SCAN: usize = 512;

/// Looking at the claims of this many agents counts as one plan.
const CLAIMS_PER_PLAN: usize = 32;

/// When demand and claims are next scanned.
#[derive(Debug, Default)]
pub(crate) struct RoomSearch {
    next_scan_at: Instant,
    earliest_scan_at: Instant,
}

impl RoomSearch {
    /// Brings the next scan forward, because demand has changed.
    pub(crate) fn hurry(&mut self, now: Instant) {
        self.next_scan_at = self.earliest_scan_at.max(now);
    }
}

/// The state of one scan.
#[derive(Debug, Default)]
struct Scan {
    /// Free room that instances are expected to take. It is not claimed, because DRF decides who is
    /// offered it.
    expected: BTreeMap<AgentId, Quantities>,
    /// The resources that guarantees withhold from the instance that is being planned.
    withheld: Vec<Arc<str>>,
    plans: usize,
}

impl Machine {
    pub(crate) fn next_room_scan(&self) -> Option<Instant> {
        let has_work = !self.demands.is_empty()
            || !self.claims.is_empty()
            || !self.victims.is_empty()
            || !self.holds.is_empty()
            || self.may_reclaim_guarantees();
        has_work.then_some(self.room_search.next_scan_at.max(self.now))
    }

    /// Scans demand and claims if that is due. Called after each allocation cycle, when all free
    /// resources that a framework wants have been offered.
    pub(crate) fn make_room(&mut self) {
        let now = self.now;
        if self.next_room_scan().is_none_or(|it| now < it) {
            return;
        }
        self.room_search = RoomSearch {
            next_scan_at: now + SCAN_INTERVAL,
            earliest_scan_at: now + MIN_SCAN_INTERVAL,
        };
        self.demands.prune(now);
        self.prune_claims();
        self.scan_victims();
        self.update_holds();
        self.reclaim_guarantees();
        self.allocator.update_shares();
        let has_idle_offers = self.offers.iter().any(|(_, it)| self.is_unanswered(it));
        let priority = |it: &Demand| self.preemption_rank(it);
        let due = self.demands.due(now);
        let due = due.filter(|it| has_idle_offers || priority(it).is_some());
        let mut due: Vec<Demand> = due.cloned().collect();
        // A demand that earlier scans had no time for comes first.
        let recently = |it: &Demand| (it.progress.search_at + SCAN_INTERVAL * 2).min(now);
        due.sort_by_key(|it| (recently(it), Reverse(priority(it))));
        let mut scan = Scan::default();
        for mut demand in due {
            if scan.plans >= MAX_PLANS_PER_SCAN {
                self.room_search.hurry(now);
                break;
            }
            let agents = self.agents_to_search(&mut demand);
            self.search_room(&demand, &agents, &mut scan);
            demand.progress.search_at = now + SCAN_INTERVAL;
            if let Some(stored) = self
                .demands
                .progress_mut(&demand.room.framework, demand.progress.id)
            {
                *stored = demand.progress;
            }
        }
    }

    /// Returns the next agents on which room could be made, and those that the framework is being
    /// offered.
    fn agents_to_search(&self, demand: &mut Demand) -> BTreeSet<AgentId> {
        if let Some(agent_id) = &demand.agent_id {
            return [agent_id.clone()].into();
        }
        if demand.is_gang() {
            // Room for a part of a gang is of use only where the rest is being collected.
            let held = self
                .holds
                .iter()
                .filter(|(_, it)| it.demand == demand.progress.id);
            return held.map(|(agent_id, _)| agent_id.clone()).collect();
        }
        let cursor = demand.progress.cursor.take();
        let preempts = self.preemption_rank(demand).is_some();
        let ids = self.agents.iter().map(|(id, _)| id);
        let ids = ids.skip_while(|id| cursor.as_ref().is_some_and(|it| *id <= it));
        let ids = ids.filter(|it| preempts || self.offers.has_offer_on(it));
        let mut agents: BTreeSet<AgentId> = ids.take(MAX_AGENTS_PER_SEARCH).cloned().collect();
        if agents.len() == MAX_AGENTS_PER_SEARCH {
            demand.progress.cursor = agents.last().cloned();
        }
        let own = self.offers.numbers_for_framework(&demand.room.framework);
        let own = own.into_iter().filter_map(|it| self.offers.get(it));
        agents.extend(
            own.take(MAX_AGENTS_PER_SEARCH)
                .map(|it| it.agent_id.clone()),
        );
        agents
    }

    /// Finds the cheapest room for each instance that has no claim yet.
    fn search_room(&mut self, demand: &Demand, agents: &BTreeSet<AgentId>, scan: &mut Scan) {
        let mut constraints = demand.progress.constraints.clone();
        let placed = demand.workload.iter().flat_map(|it| &it.demand.placed);
        let mut placed: Vec<AgentId> = placed.map(|it| it.as_str().into()).collect();
        let (mut missing, mut promised) = (demand.count, demand.room.amounts.clone());
        for (agent_id, claims) in &self.claims {
            for claim in claims.iter().filter(|it| it.room.role == demand.room.role) {
                let ClaimPurpose::Demand(id) = claim.purpose else {
                    continue;
                };
                promised.add(&claim.room.amounts);
                if id == demand.progress.id {
                    missing = missing.saturating_sub(1);
                    placed.push(agent_id.clone());
                }
            }
        }
        missing = missing.min(MAX_INSTANCES_PER_SEARCH);
        scan.plans += 1 + self.claims.len() / CLAIMS_PER_PLAN;
        if missing == 0
            || !self
                .allocator
                .is_within_limits(&demand.room.role, &promised)
        {
            return;
        }
        for fields in placed.iter().filter_map(|it| self.agent_fields(it)) {
            constraints.add(&fields);
        }
        let plan_on = |machine: &Machine, agent_id: &AgentId, scan: &mut Scan| {
            scan.plans += 1;
            machine.plan_room(
                demand,
                agent_id,
                scan.expected.get(agent_id),
                &scan.withheld,
            )
        };
        let role = &demand.room.role;
        scan.withheld = self.allocator.withheld_names(role, &promised);
        // Among agents of equal cost, instances are spread.
        let costs = agents.iter();
        let costs = costs.filter_map(|it| Some((plan_on(self, it, scan)?.cost(), 0, it)));
        let mut cheapest: BTreeSet<_> = costs.collect();
        while missing > 0
            && self
                .allocator
                .is_within_limits(&demand.room.role, &promised)
            && let Some((cost, instances, agent_id)) = cheapest.pop_first()
        {
            let fields = self.agent_fields(agent_id);
            let fields = fields.filter(|it| constraints.first_violated(it).is_none());
            let (Some(fields), Some(plan)) = (fields, plan_on(self, agent_id, scan)) else {
                continue;
            };
            if plan.cost() > cost {
                cheapest.insert((plan.cost(), instances, agent_id));
                continue;
            }
            let is_vain = || {
                self.allocator.is_withheld_after_preemption(role, &promised)
                    || self.awaits_agent_of_victim()
            };
            if !plan.victims.is_empty() && is_vain() {
                break;
            }
            let ends_a_gang = plan.victims.iter().any(|victim| victim.gang.is_some());
            self.carry_out(demand, agent_id, plan, scan);
            missing -= 1;
            promised.add(&demand.room.amounts);
            scan.withheld = self.allocator.withheld_names(role, &promised);
            constraints.add(&fields);
            if ends_a_gang && missing > 0 {
                // The room of its other members now costs nothing.
                let others = std::mem::take(&mut cheapest).into_iter();
                cheapest.extend(others.filter_map(|(_, instances, other)| {
                    Some((plan_on(self, other, scan)?.cost(), instances, other))
                }));
            }
            let next = plan_on(self, agent_id, scan);
            cheapest.extend(next.map(|it| (it.cost(), instances + 1, agent_id)));
        }
    }

    fn carry_out(&mut self, demand: &Demand, agent_id: &AgentId, plan: RoomPlan, scan: &mut Scan) {
        if plan.is_free() {
            let expected = scan.expected.entry(agent_id.clone());
            return expected.or_default().add(&demand.room.amounts);
        }
        let wait = if plan.waits_for_kills {
            self.preemption_time()
        } else {
            Duration::ZERO
        };
        let claim = TimedClaim {
            room: demand.room.clone(),
            purpose: ClaimPurpose::Demand(demand.progress.id),
            expires_at: self.now + wait + CLAIM_MARGIN,
        };
        self.edit_claims(agent_id, |_, claims| claims.push(claim));
        for number in plan.offers {
            if self
                .offers
                .get(number)
                .is_some_and(|it| self.is_unanswered(it))
            {
                self.rescind_idle_offer(number)
            } else {
                self.rescind_offer(number)
            }
        }
        for victim in plan.victims {
            self.preempt(victim, demand);
        }
    }
}
