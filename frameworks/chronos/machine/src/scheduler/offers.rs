//! Matches ready runs with offers and launches their tasks.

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
use tepui_framework_machine::{
    Timestamp, call,
    offer_matching::{MatchContext, MismatchReason, OfferMatch, OfferRemainder},
};
use tepui_model::{
    hash,
    wire::{self, Filters, OfferId, TaskInfo},
};

/// An offer being filled: its remaining resources and the tasks to launch on it.
struct PendingAccept {
    remainder: OfferRemainder,
    tasks: Vec<TaskInfo>,
}

/// The search for offers for runs with the same demand. An offer's remainder only shrinks, so an
/// offer that fails to match one run is not tried for the following ones.
struct PlacementSearch<'a> {
    demand: &'a RunDemand,
    runs: btree_set::Iter<'a, RunQueueKey>,
    /// Indexes of the offers that may still match. They are tried round robin, to spread tasks over
    /// all of them.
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

/// Each placed run with the index of its offer and the resources matched there.
type RunPlacements = Vec<(RunId, usize, OfferMatch)>;

impl ChronosScheduler {
    /// Launches queued runs on the offers and declines the unused offers.
    pub(super) fn match_offers(&mut self, offers: Vec<wire::Offer>) {
        let context = MatchContext {
            now: self.now.wall,
            // Do not launch on hosts that are being drained.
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
        // If the work budget ran out before every queued run was tried, have the remaining
        // resources re-offered immediately.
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

    /// Assigns queued runs to offers in priority order. Also returns whether the work budget ran
    /// out before every run was tried.
    fn place_queued_runs(&mut self, accepts: &mut [PendingAccept]) -> (RunPlacements, bool) {
        let groups = self.launch_queue.groups().map(|group| PlacementSearch {
            demand: &group.demand,
            runs: group.runs.iter(),
            candidates: (0..accepts.len()).collect(),
            mismatches: BTreeMap::new(),
        });
        let mut searches: Vec<PlacementSearch<'_>> = groups.collect();
        // Merge the groups in priority order, starting with the head of each.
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
            // Report mismatches only if no candidate offer is left.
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

    /// Starts an attempt of a placed run and returns its task.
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
        self.report_launch(&run);
        run.start_attempt(task_timestamp, attempt);
        if self.quota.exceeds_percent(SHRINK_HISTORY_QUOTA_PERCENT) {
            run.prune_attempts(1);
        }
        self.put_run(run);
        Some(task)
    }

    /// Returns a timestamp that no run ID or task ID of the job contains: the current time, or 1 ms
    /// after the latest one in use.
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
