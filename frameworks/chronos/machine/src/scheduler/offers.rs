//! Offers: runs that can start get a place where there is one.

use super::{
    ChronosScheduler, STEP_WORK_BUDGET, completion::SHRINK_HISTORY_QUOTA_PERCENT,
    demand::RunDemand, queue::RunQueueKey, store::work_units,
};
use crate::{
    graph::JobName,
    launch::{self, RunLaunch},
    runs::{Attempt, RunId},
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque, btree_set},
    time::Duration,
};
use tepui_driver_machine::{
    Timestamp, call,
    offer_matching::{MatchContext, MismatchReason, OfferMatch, OfferRemainder},
};
use tepui_model::{
    hash,
    wire::{self, Filters, OfferId, TaskInfo},
};

/// An offer in hand.
struct PendingAccept {
    remainder: OfferRemainder,
    tasks: Vec<TaskInfo>,
}

/// Those who need the same look for a place. What is left of an offer only shrinks: who is refused once need not ask
/// again, and neither need those behind him.
struct PlacementSearch<'a> {
    demand: &'a RunDemand,
    runs: btree_set::Iter<'a, RunQueueKey>,
    /// Offers that may still have room, the next one first: tasks are spread over all of them.
    candidates: VecDeque<usize>,
    mismatches: BTreeMap<MismatchReason, u32>,
}

impl PlacementSearch<'_> {
    fn place_next(&mut self, accepts: &mut [PendingAccept]) -> Option<(usize, OfferMatch)> {
        while let Some(index) = self.candidates.pop_front() {
            match accepts[index]
                .remainder
                .place(&self.demand.resources, &self.demand.constraint_tracker)
            {
                Ok(placement) => {
                    self.candidates.push_back(index);
                    return Some((index, placement));
                }
                Err(reason) => *self.mismatches.entry(reason).or_default() += 1,
            }
        }
        None
    }
}

/// What was found: who gets a place, at which offer, and what is given there.
type RunPlacements = Vec<(RunId, usize, OfferMatch)>;

impl ChronosScheduler {
    /// Fills offers with what waits, and gives the rest back.
    pub(super) fn match_offers(&mut self, offers: Vec<wire::Offer>) {
        let context = MatchContext {
            now: self.now.wall,
            // Machines that are being taken down are left alone.
            draining_window: Some(Duration::ZERO),
            region: self.session.region.clone(),
            seed: hash::bytes(self.seed, &self.now.monotonic.as_nanos().to_le_bytes()),
        };
        let (mut accepts, mut to_decline) = (Vec::with_capacity(offers.len()), Vec::new());
        for offer in offers {
            match OfferRemainder::new(&offer, &context) {
                Ok(remainder) => accepts.push(PendingAccept {
                    remainder,
                    tasks: Vec::new(),
                }),
                Err(_) => to_decline.push(offer.id),
            }
        }
        let (placed, has_more) = self.place_queued_runs(&mut accepts);
        for (run, index, placement) in placed {
            if self
                .quota
                .launch_blocker(self.changes.estimated_bytes())
                .is_some()
            {
                self.is_launch_blocked = true;
                self.jobs_to_prune.insert(run.job);
                break;
            }
            let task = self.launch_run(&run, &accepts[index].remainder, placement);
            accepts[index].tasks.extend(task);
        }
        // When there was no time for all who wait, the rest is to come back at once.
        let filters = match has_more {
            true => Filters {
                refuse_seconds: Some(0.0),
            },
            false => self.offer_demand.filters(),
        };
        for pending in accepts {
            match pending.tasks.is_empty() {
                true => to_decline.push(pending.remainder.id),
                false => {
                    let launch = vec![call::launch(pending.tasks)];
                    let accept = call::accept(vec![pending.remainder.id], launch, Some(filters));
                    self.output.calls.push(accept);
                }
            }
        }
        self.decline(to_decline, filters);
    }

    fn decline(&mut self, offers: Vec<OfferId>, filters: Filters) {
        if !offers.is_empty() {
            self.output.calls.push(call::decline(offers, Some(filters)));
        }
    }

    /// Finds places. Answers also whether some could not even look for one.
    fn place_queued_runs(&mut self, accepts: &mut [PendingAccept]) -> (RunPlacements, bool) {
        let groups = self.launch_queue.groups().map(|group| PlacementSearch {
            demand: &group.demand,
            runs: group.runs.iter(),
            candidates: (0..accepts.len()).collect(),
            mismatches: BTreeMap::new(),
        });
        let mut searches: Vec<PlacementSearch<'_>> = groups.collect();
        // The first one of each line.
        let heads = searches.iter_mut().enumerate();
        let heads = heads.filter_map(|(group, search)| Some((search.runs.next()?, group)));
        let mut next: BTreeSet<(&RunQueueKey, usize)> = heads.collect();
        let (mut placed, mut budget) = (Vec::new(), STEP_WORK_BUDGET);
        while budget > 0
            && let Some((entry, group)) = next.pop_first()
        {
            let search = &mut searches[group];
            if let Some((index, placement)) = search.place_next(accepts) {
                let override_bytes = self
                    .state
                    .runs
                    .get(&entry.2)
                    .map_or(0, |it| it.given.encoded_len());
                let cost = 1 + work_units(override_bytes) + self.job_work_units(&entry.2.job);
                budget = budget.saturating_sub(cost);
                placed.push((entry.2.clone(), index, placement));
                next.extend(search.runs.next().map(|it| (it, group)));
            }
        }
        let has_more = !next.is_empty();
        let results = searches.into_iter().map(|search| {
            // As long as there is a place, nothing is in the way.
            let mismatches = match search.candidates.is_empty() {
                true => search.mismatches,
                false => BTreeMap::new(),
            };
            (search.demand.key.clone(), mismatches)
        });
        for (key, mismatches) in results.collect::<Vec<_>>() {
            self.demands
                .record_mismatches(&key, &mismatches, self.now.wall);
        }
        (placed, has_more)
    }

    /// Makes the task of a run that has its place.
    fn launch_run(
        &mut self,
        id: &RunId,
        remainder: &OfferRemainder,
        placement: OfferMatch,
    ) -> Option<TaskInfo> {
        let job = self.state.jobs.get(&id.job)?.clone();
        let mut run = (**self.state.runs.get(id)?).clone();
        let task_timestamp = match run.stamp {
            None => id.at,
            Some(_) => self.next_unique_timestamp(&id.job),
        };
        let attempt_number = run.failures;
        let task_id = launch::format_task_id(task_timestamp, attempt_number, &job, &run.given);
        let task = launch::build_task_info(RunLaunch {
            job: &job,
            overrides: &run.given,
            task_id: &task_id,
            task_timestamp,
            attempt_number,
            offer: remainder,
            resources: placement.resources,
            ports: placement.ports,
            settings: &self.settings,
        });
        let attempt = Attempt {
            task_id,
            number: attempt_number,
            agent_id: remainder.agent_id.value.clone(),
            hostname: remainder.agent.hostname.to_string(),
            launched_at: self.now.wall,
            started_at: None,
            last: None,
            last_lines: String::new(),
            report: None,
            processed: 0,
        };
        run.start_attempt(task_timestamp, attempt);
        if self.quota.exceeds_percent(SHRINK_HISTORY_QUOTA_PERCENT) {
            run.prune_attempts(1);
        }
        self.put_run(run);
        Some(task)
    }

    /// A time that no run and no task of a job has in its name: now, or a little later.
    pub(super) fn next_unique_timestamp(&self, job: &JobName) -> Timestamp {
        let runs = self.state.runs_of(job);
        let last = runs.map(|it| {
            it.stamp
                .map_or(it.id.at, |task_timestamp| task_timestamp.max(it.id.at))
        });
        let after_last = last.max().map(|it| it.after(Duration::from_millis(1)));
        after_last.map_or(self.now.wall, |it| it.max(self.now.wall))
    }
}
