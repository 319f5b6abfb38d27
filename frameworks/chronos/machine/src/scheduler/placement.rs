//! Assigns queued runs to offers: in fair order, each to the best offer that no hold keeps from it.

use super::{
    ChronosScheduler, STEP_WORK_BUDGET,
    demand::{DeclineReason, RunDemand},
    fair_order::{FairOrder, Turn},
    holds::{Backfill, HeldAgent, RoleHold},
    store::work_units,
    usage::RunningTask,
};
use crate::runs::RunId;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, VecDeque},
};
use tepui_framework_machine::offer_matching::{OfferMatch, OfferRemainder};
use tepui_workload::{
    placement::{BETTER_OFFER_WAIT, Candidate, Placement, Score},
    room::Room,
};

/// No further run gets a hold in a step that has examined this many agents for one.
const MAX_FORECASTS: usize = 4096;

/// An offer that is being filled.
#[derive(Clone)]
pub(super) struct OpenOffer {
    pub remainder: OfferRemainder,
    /// Whether a run fits but may not use it yet. Such an offer gets only a short filter.
    pub is_deferred: bool,
    /// Whether a gang needs it until further offers have arrived.
    pub is_kept: bool,
    pub agent: Candidate,
    /// The runs that this step has placed on it.
    pub placed: Vec<RunningTask>,
    pub holds: Vec<Backfill>,
}

/// The search for offers for runs with the same demand. An offer's remainder only shrinks, so an
/// offer that fails to match one run is not tried for the following ones.
pub(super) struct Search<'a> {
    pub demand: &'a RunDemand,
    pub needs: Room,
    /// The offers that may still match, best first. They are scored at the first run's turn.
    pub candidates: Option<BinaryHeap<Reverse<(Score, usize)>>>,
    /// The offers that only lack room.
    too_small: Vec<usize>,
    pub declines: BTreeMap<DeclineReason, u32>,
    has_failed: bool,
    /// Whether the latest run was kept from an agent only because its job has just failed there.
    has_rested: bool,
}

/// A role's part of the offers and of the queue.
#[derive(Default)]
pub(super) struct RoleOffers {
    indexes: Vec<usize>,
    /// Whether some agents are not among them.
    is_partial: bool,
    demands: usize,
    held: Option<HeldAgent>,
}

/// Each placed run with the index of each task's offer and the resources matched there.
type RunPlacements = Vec<(RunId, Vec<(usize, OfferMatch)>)>;

impl ChronosScheduler {
    pub(super) fn open_offer(&self, remainder: OfferRemainder) -> OpenOffer {
        let (free, tasks) = (
            Room::from(&remainder),
            self.usage.tasks_on(&remainder.agent_id.value),
        );
        let agent = Candidate {
            free,
            replicas: 0,
            tasks: tasks.len(),
        };
        let hold = remainder.hints.held.map(|held| {
            Backfill::forecast(held, free, tasks, self.now.wall)
                .unwrap_or(Backfill::beside(held, free))
        });
        OpenOffer {
            remainder,
            is_deferred: false,
            is_kept: false,
            agent,
            placed: Vec::new(),
            holds: Vec::from_iter(hold),
        }
    }

    /// Assigns queued runs to offers. Also returns whether the work budget ran out before every run
    /// was tried.
    pub(super) fn place_queued_runs(&mut self, offers: &mut [OpenOffer]) -> (RunPlacements, bool) {
        let mut roles: BTreeMap<String, RoleOffers> = BTreeMap::new();
        for (index, OpenOffer { remainder, .. }) in offers.iter().enumerate() {
            let role = roles.entry(remainder.role.to_string()).or_default();
            role.indexes.push(index);
            role.is_partial |= remainder.hints.agents.is_some();
        }
        let (mut groups, mut searches) = (Vec::new(), Vec::new());
        for group in self.launch_queue.groups() {
            if let Some(role) = roles.get_mut(&group.demand.key.role) {
                role.demands += 1;
                groups.push(group);
                searches.push(Search {
                    demand: &group.demand,
                    needs: Room::from(&group.demand.resources),
                    candidates: None,
                    too_small: Vec::new(),
                    declines: BTreeMap::new(),
                    has_failed: false,
                    has_rested: false,
                });
            }
        }
        let mut holds = std::mem::take(&mut self.holds);
        let mut order = FairOrder::new(&groups, &self.usage.of_owners(), self.now);
        let (mut placed, mut budget, mut forecasts) = (RunPlacements::new(), STEP_WORK_BUDGET, 0);
        let (mut gangs, mut waiting_gangs) = (std::mem::take(&mut self.gangs), Vec::new());
        let mut entries = BTreeMap::new();
        while budget > 0
            && let Some(turn) = order.next_turn()
            && let Some(role) = roles.get_mut(&turn.lane.owner.0)
        {
            let search = &mut searches[turn.group];
            let (key, needs) = (&search.demand.key, search.needs);
            let found = match key.gang_size {
                Some(size) => self.place_gang(size, &turn, search, role, offers),
                None => Vec::from_iter(self.place_run(&turn, search, role, offers)),
            };
            let has_rested = std::mem::take(&mut search.has_rested);
            if found.is_empty() && has_rested && key.gang_size.is_none() {
                // The other jobs in its lane can use that agent.
                budget -= 1;
                order.end_turn(&turn, Some(0));
                continue;
            }
            if found.is_empty() {
                order.end_turn(&turn, None);
                if std::mem::replace(&mut search.has_failed, true) {
                    continue;
                }
                if key.gang_size.is_some() {
                    waiting_gangs.push((key, needs));
                    if gangs.collect(search, &turn, offers, self.now.monotonic) {
                        self.offer_demand
                            .request_offers(&key.role, self.now.monotonic);
                    }
                }
                if role.demands > 1 && role.held.is_none() && forecasts < MAX_FORECASTS {
                    forecasts += search.too_small.len();
                    let hold = holds.entry(key.role.clone()).or_default();
                    role.held = match gangs.rooms.get_mut(key) {
                        Some(room) => self.hold_gang_room(&turn, search, hold, room, offers),
                        None => self.hold_room(&turn, search, hold, offers),
                    };
                }
                if role.held.is_some() {
                    order.wait_for(&turn);
                }
                continue;
            }
            gangs.record_launch(
                key,
                needs,
                &waiting_gangs,
                found.iter().map(|(index, _)| &offers[*index]),
            );
            self.scorer.record(needs);
            budget = budget.saturating_sub(found.len() * self.launch_work_units(turn.run));
            let size = (needs * found.len() as u32).size();
            let entry = *entries.entry(turn.run).or_insert_with(|| {
                placed.push((turn.run.clone(), Vec::new()));
                placed.len() - 1
            });
            placed[entry].1.extend(found);
            let position = self.launch_queue.positions().get(turn.run);
            if position.is_some_and(|it| placed[entry].1.len() < it.launches as usize) {
                order.repeat_turn(&turn, size)
            } else {
                order.end_turn(&turn, Some(size))
            }
        }
        let has_more = order.next_turn().is_some();
        for search in searches {
            let declines = if search.has_failed {
                search.declines
            } else {
                BTreeMap::new()
            };
            self.demands
                .record_mismatches(&search.demand.key, &declines, self.now.wall);
        }
        for (name, hold) in &mut holds {
            if let Some(role) = roles.remove(name) {
                let [old, new] =
                    [&hold.agent, &role.held].map(|it| it.as_ref().map(|it| &it.agent_id));
                self.launch_queue.has_changed |= old != new;
                hold.agent = role.held;
            }
        }
        (self.holds, self.gangs) = (holds, gangs);
        (placed, has_more)
    }

    fn launch_work_units(&self, id: &RunId) -> usize {
        let override_bytes = self
            .state
            .runs
            .get(id)
            .map_or(0, |it| it.given.encoded_len());
        // A task gets only one set of the parameters, which make up most of such a job.
        let array = self
            .state
            .jobs
            .get(&id.job)
            .and_then(|it| it.array.as_ref().filter(|_| it.files.is_empty()));
        let sets = array.map_or(1, |it| it.parameters.len().max(1));
        1 + work_units(override_bytes) + self.job_work_units(&id.job) / sets
    }

    pub(super) fn placement_of(&self, demand: &RunDemand) -> Placement {
        // The default says nothing about what a job really uses.
        if demand.resources.cpus.as_f64() == self.settings.defaults.cpus {
            Placement::Spread
        } else {
            self.settings.placement
        }
    }

    pub(super) fn place_run(
        &self,
        turn: &Turn<'_>,
        search: &mut Search<'_>,
        role: &RoleOffers,
        offers: &mut [OpenOffer],
    ) -> Option<(usize, OfferMatch)> {
        let RunDemand {
            resources,
            constraint_tracker,
            ..
        } = search.demand;
        let (needs, duration) = (search.needs, turn.lane.duration);
        let placement = self.placement_of(search.demand);
        let rank = |offer: &OpenOffer, index| {
            Reverse((self.scorer.score(needs, offer.agent, placement), index))
        };
        let all = role.indexes.iter().map(|it| rank(&offers[*it], *it));
        let candidates = search.candidates.get_or_insert_with(|| all.collect());
        let awaits_better = role.is_partial
            && (turn.run.at..turn.run.at.after(BETTER_OFFER_WAIT)).contains(&self.now.wall);
        let (mut found, mut still_open) = (None, Vec::new());
        // The agents on which the job has just failed come last. Other jobs share the search.
        let mut avoided = VecDeque::new();
        let now = self.now.monotonic;
        while found.is_none() {
            let is_last_resort = candidates.is_empty();
            let Some(candidate) = candidates.pop().or_else(|| avoided.pop_front()) else {
                break;
            };
            let Reverse((score, index)) = candidate;
            let offer = &mut offers[index];
            let agent_id = &offer.remainder.agent_id.value;
            let failure = self.avoided_agents.get(&turn.run.job, agent_id, now);
            if failure.is_some() && !is_last_resort {
                avoided.push_back(candidate);
                continue;
            }
            let is_resting = role.is_partial && failure.is_some_and(|last| last.is_resting(now));
            let is_held = offer.holds.iter().any(|it| !it.admits(needs, duration));
            let outcome = if is_held || is_resting || score.crowds_gpus && awaits_better {
                Err(offer
                    .remainder
                    .mismatch_reason(resources, constraint_tracker))
            } else {
                offer
                    .remainder
                    .place(resources, constraint_tracker)
                    .map_err(Some)
            };
            match outcome {
                Ok(matched) => {
                    offer
                        .holds
                        .iter_mut()
                        .for_each(|it| it.record_launch(needs, duration));
                    (offer.agent.free, offer.agent.tasks) =
                        (offer.agent.free - needs, offer.agent.tasks + 1);
                    offer.placed.push(RunningTask {
                        owner: turn.lane.owner.clone(),
                        room: needs,
                        launched_at: self.now.wall,
                        duration,
                    });
                    found = Some((index, matched));
                }
                Err(None) => {
                    offer.is_deferred = true;
                    search.has_rested |= is_resting;
                    search
                        .declines
                        .extend(is_held.then_some((DeclineReason::Held, 1)));
                }
                Err(Some(reason)) => {
                    if reason.lacking_resource().is_some() && !offer.agent.free.covers(needs) {
                        search.too_small.push(index);
                    }
                    let reason = if reason.blames_quota(&offer.remainder.hints) {
                        DeclineReason::Quota
                    } else {
                        DeclineReason::Mismatch(reason)
                    };
                    *search.declines.entry(reason).or_default() += 1;
                    continue;
                }
            }
            still_open.push(rank(offer, index));
        }
        candidates.extend(still_open.into_iter().chain(avoided));
        found
    }

    /// Holds the agent on which the end of the role's own runs makes room soonest: one of those on
    /// offer, or the one that is held already.
    fn hold_room(
        &self,
        turn: &Turn<'_>,
        search: &Search<'_>,
        hold: &mut RoleHold,
        offers: &mut [OpenOffer],
    ) -> Option<HeldAgent> {
        let demand = &search.demand.key;
        let is_offered = |id: &str| {
            let mut offers = offers.iter().map(|it| &it.remainder);
            offers.any(|it| it.agent_id.value == id && it.role.as_str() == demand.role)
        };
        let before = hold
            .agent
            .iter()
            .filter(|it| it.demand == *demand && !is_offered(&it.agent_id));
        let offered = search.too_small.iter().map(|index| {
            let it = &offers[*index];
            (&it.remainder.agent_id.value, it.agent.free, Some(*index))
        });
        let agents = before
            .map(|it| (&it.agent_id, it.free, None))
            .chain(offered);
        let forecasts = agents.filter_map(|(agent_id, free, index)| {
            let placed = index.into_iter().flat_map(|it| &offers[it].placed);
            let tasks = self.usage.tasks_on(agent_id).chain(placed);
            let own = tasks.filter(|it| it.owner.0 == demand.role);
            let backfill = Backfill::forecast(search.needs, free, own, self.now.wall)?;
            Some((backfill, agent_id, free, index))
        });
        let is_held = |id: &String| hold.agent.as_ref().is_some_and(|it| it.agent_id == *id);
        let (mut backfill, agent_id, free, index) =
            forecasts.min_by_key(|it| it.0.cost(hold.is_blind() && is_held(it.1)))?;
        let agent_id = agent_id.clone();
        let hostname = match index {
            Some(index) => offers[index].remainder.agent.hostname.to_string(),
            None => hold.agent.as_ref()?.hostname.clone(),
        };
        hold.try_blind(
            turn,
            &mut backfill,
            self.now.monotonic,
            self.usage.patience(),
        );
        if let Some(index) = index {
            offers[index].holds.push(backfill);
        }
        Some(HeldAgent {
            demand: demand.clone(),
            agent_id,
            hostname,
            free,
        })
    }

    /// Ends the holds whose runs have left the queue, and the blind holds whose time is up.
    pub(super) fn settle_holds(&mut self) {
        let queue = &self.launch_queue;
        self.gangs.rooms.retain(|key, _| queue.has_demand(key));
        self.holds.retain(|role, hold| {
            hold.settle(self.now.monotonic, |it| queue.contains(it));
            queue.has_runs_for_role(role)
        });
    }
}
