//! The resource demand of runs, and the reasons why offers did not match it.

use crate::{ChronosSettings, Job, graph::JobName, launch};
use imbl::OrdMap;
use std::{collections::BTreeMap, sync::Arc};
use tepui_framework_machine::{
    Timestamp,
    offer_matching::{MismatchReason, PortRequest, ResourceRequirements},
};
use tepui_model::Scalar;
use tepui_workload::{
    constraint::{Constraint, ConstraintTracker},
    runtimes::RuntimeNeed,
};

/// The resources and constraints of a run, shared by all jobs with the same key.
#[derive(Debug)]
pub(super) struct RunDemand {
    pub key: DemandKey,
    pub resources: ResourceRequirements,
    pub constraint_tracker: ConstraintTracker,
}

/// Identifies a demand. Runs with equal keys match the same offers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DemandKey {
    pub role: String,
    /// `cpus`, `mem`, `disk` and `gpus`.
    amounts: [Scalar; 4],
    scalars: std::collections::BTreeMap<String, Scalar>,
    ports: Vec<PortRequest>,
    runtime: RuntimeNeed,
    networks: Vec<String>,
    pub gang_size: Option<u32>,
    constraints: Vec<Constraint>,
}

/// Why a run did not get an offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeclineReason {
    /// The offer does not match.
    Mismatch(MismatchReason),
    /// It is too small, and the role's quota allows no more.
    Quota,
    /// It matches, but is held for work that comes first.
    Held,
    /// There is room for only some members of a gang.
    Gang,
}

impl DeclineReason {
    /// Returns the name that appears in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            DeclineReason::Mismatch(reason) => reason.as_str(),
            DeclineReason::Quota => "QuotaLimit",
            DeclineReason::Held => "HeldForOtherWork",
            DeclineReason::Gang => "InsufficientRoomForGang",
        }
    }
}

/// Why the most recent offers did not match a demand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OfferMismatch {
    /// A hold, or else the most frequent reason.
    pub reason: DeclineReason,
    /// Number of offers that were rejected for this reason.
    pub offers: u32,
    /// When the offers were evaluated.
    pub at: Timestamp,
}

/// Caches the demand of each job that has had a run to launch. Jobs with equal demands share one
/// entry.
#[derive(Clone, Debug, Default)]
pub struct DemandCache {
    by_job: OrdMap<JobName, Arc<RunDemand>>,
    by_key: OrdMap<DemandKey, Arc<RunDemand>>,
    mismatches: OrdMap<DemandKey, OfferMismatch>,
    /// The size of `by_key` at which entries that no job uses are evicted.
    eviction_threshold: usize,
}

/// No entries are evicted while the cache has fewer keys than this.
const MIN_EVICTION_THRESHOLD: usize = 1000;

impl DemandCache {
    /// Returns why the latest offers did not match the job. `None` if there were no offers yet or
    /// the job was placed.
    pub fn last_mismatch(&self, job: &str) -> Option<&OfferMismatch> {
        self.mismatches.get(&self.by_job.get(job)?.key)
    }

    /// Returns the role of a job, if its demand is cached.
    pub fn role(&self, job: &str) -> Option<&str> {
        Some(&self.by_job.get(job)?.key.role)
    }

    /// Returns the cached demand of a job.
    pub(super) fn get(&self, job: &JobName) -> Option<&Arc<RunDemand>> {
        self.by_job.get(job)
    }

    /// Returns the demand of a job, and whether it was newly cached.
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
            scalars: resources.scalars.clone(),
            ports: resources.ports.clone(),
            runtime: resources.runtime,
            networks: resources.networks.clone(),
            gang_size: job.gang.map(|it| it.count),
            constraints,
        };
        let run_demand = self.by_key.get(&key).cloned().unwrap_or_else(|| {
            Arc::new(RunDemand {
                // Definitions are validated, so their constraints compile.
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

    /// Invalidates the demand of a changed or deleted job.
    pub(super) fn remove(&mut self, job: &JobName) {
        self.by_job.remove(job);
    }

    /// Records the most frequent reason why the latest offers did not match a demand. Empty
    /// `reasons` clears it.
    pub(super) fn record_mismatches(
        &mut self,
        key: &DemandKey,
        reasons: &BTreeMap<DeclineReason, u32>,
        at: Timestamp,
    ) {
        let most_frequent = reasons
            .iter()
            .max_by_key(|(reason, count)| (**reason == DeclineReason::Held, **count));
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
