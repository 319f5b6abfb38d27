//! What runs need of an agent, and why offers were of no use to them.

use crate::{ChronosSettings, Job, graph::JobName, launch};
use imbl::OrdMap;
use std::{collections::BTreeMap, sync::Arc};
use tepui_driver_machine::{
    Timestamp,
    constraint::{Constraint, ConstraintTracker},
    offer_matching::{MismatchReason, PortRequest, ResourceRequirements},
};
use tepui_model::Scalar;

/// What a run of some jobs needs.
#[derive(Debug)]
pub(super) struct RunDemand {
    pub key: DemandKey,
    pub resources: ResourceRequirements,
    pub constraint_tracker: ConstraintTracker,
}

/// What tells needs apart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DemandKey {
    pub role: String,
    /// cpus, mem, disk and gpus.
    amounts: [Scalar; 4],
    ports: Vec<PortRequest>,
    constraints: Vec<Constraint>,
}

/// Why offers were of no use, when they were looked at last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OfferMismatch {
    /// The most frequent reason.
    pub reason: MismatchReason,
    /// Of so many offers.
    pub offers: u32,
    /// When.
    pub at: Timestamp,
}

/// The needs of all jobs that had something to launch. Jobs that need the same share it.
#[derive(Clone, Debug, Default)]
pub struct DemandCache {
    by_job: OrdMap<JobName, Arc<RunDemand>>,
    by_key: OrdMap<DemandKey, Arc<RunDemand>>,
    mismatches: OrdMap<DemandKey, OfferMismatch>,
    /// So many kinds there may be before those are forgotten that nobody needs any more.
    eviction_threshold: usize,
}

/// Kinds are not looked at before there are so many.
const MIN_EVICTION_THRESHOLD: usize = 1000;

impl DemandCache {
    /// Why the last offers were of no use to a job; `None`: there were none since, or it got its place.
    pub fn last_mismatch(&self, job: &str) -> Option<&OfferMismatch> {
        self.mismatches.get(&self.by_job.get(job)?.key)
    }

    /// The role under which a job runs that has had something to launch.
    pub fn role(&self, job: &str) -> Option<&str> {
        Some(&self.by_job.get(job)?.key.role)
    }

    /// What a run of a job needs, if somebody asked before.
    pub(super) fn get(&self, job: &JobName) -> Option<&Arc<RunDemand>> {
        self.by_job.get(job)
    }

    /// What a job needs, and whether that was not known.
    pub(super) fn get_or_compute(
        &mut self,
        name: &JobName,
        job: &Job,
        settings: &ChronosSettings,
    ) -> (Arc<RunDemand>, bool) {
        if let Some(run_demand) = self.by_job.get(name) {
            return (run_demand.clone(), false);
        }
        let (resources, constraints) = launch::requirements(job, settings);
        let key = DemandKey {
            role: resources.role.to_string(),
            amounts: [
                resources.cpus,
                resources.mem,
                resources.disk,
                resources.gpus,
            ],
            ports: resources.ports.clone(),
            constraints,
        };
        let run_demand = self.by_key.get(&key).cloned().unwrap_or_else(|| {
            Arc::new(RunDemand {
                // Definitions are checked: their constraints can be used.
                constraint_tracker: ConstraintTracker::new(&key.constraints).unwrap_or_default(),
                key: key.clone(),
                resources,
            })
        });
        if self.by_key.len() >= self.eviction_threshold.max(MIN_EVICTION_THRESHOLD) {
            self.by_key = self
                .by_job
                .values()
                .map(|it| (it.key.clone(), it.clone()))
                .collect();
            self.mismatches = OrdMap::new();
            self.eviction_threshold = 2 * self.by_key.len();
        }
        self.by_key.insert(key, run_demand.clone());
        self.by_job.insert(name.clone(), run_demand.clone());
        (run_demand, true)
    }

    /// A job needs something else from now on, or nothing.
    pub(super) fn remove(&mut self, job: &JobName) {
        self.by_job.remove(job);
    }

    /// What came of the last offers for those who need this: why some were of no use, if there was no place
    /// for all.
    pub(super) fn record_mismatches(
        &mut self,
        key: &DemandKey,
        reasons: &BTreeMap<MismatchReason, u32>,
        at: Timestamp,
    ) {
        let most_frequent = reasons.iter().max_by_key(|(_, count)| **count);
        match most_frequent {
            Some((reason, offers)) => {
                let mismatch = OfferMismatch {
                    reason: *reason,
                    offers: *offers,
                    at,
                };
                self.mismatches.insert(key.clone(), mismatch);
            }
            None => drop(self.mismatches.remove(key)),
        }
    }
}
