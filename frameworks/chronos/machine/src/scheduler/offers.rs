//! Matches ready runs with offers and launches their tasks.

use super::{ChronosScheduler, completion::SHRINK_HISTORY_QUOTA_PERCENT};
use crate::{
    graph::JobName,
    launch::{self, RunLaunch},
    runs::{Attempt, RunId},
};
use std::time::Duration;
use tepui_framework_machine::{
    Timestamp, call,
    offer_matching::{MatchContext, OfferMatch, OfferRemainder},
    placement::BETTER_OFFER_WAIT,
};
use tepui_model::{
    hash,
    wire::{self, Filters, OfferId, TaskInfo},
};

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
                Ok(remainder) => accepts.push(self.open_offer(remainder)),
                Err(_) => to_decline.push(offer.id),
            }
        }
        let (placed, has_more) = self.place_queued_runs(&mut accepts);
        let mut tasks = vec![Vec::new(); accepts.len()];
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
            tasks[index].extend(task);
        }
        // If the work budget ran out before every queued run was tried, have the remaining
        // resources re-offered immediately.
        let filters = match has_more {
            true => Filters {
                refuse_seconds: Some(0.0),
            },
            false => self.offer_demand.filters(),
        };
        let brief = Filters {
            refuse_seconds: Some(
                filters
                    .refuse_seconds()
                    .min(BETTER_OFFER_WAIT.as_secs_f64()),
            ),
        };
        let mut deferred = Vec::new();
        for (offer, tasks) in accepts.into_iter().zip(tasks) {
            let (unused, filters) = match offer.is_deferred {
                true => (&mut deferred, brief),
                false => (&mut to_decline, filters),
            };
            match tasks.is_empty() {
                true => unused.push(offer.remainder.id),
                false => {
                    let accept = call::accept(
                        vec![offer.remainder.id],
                        vec![call::launch(tasks)],
                        Some(filters),
                    );
                    self.output.calls.push(accept);
                }
            }
        }
        self.decline(deferred, brief);
        self.decline(to_decline, filters);
    }

    fn decline(&mut self, offers: Vec<OfferId>, filters: Filters) {
        if !offers.is_empty() {
            self.output.calls.push(call::decline(offers, Some(filters)));
        }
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
