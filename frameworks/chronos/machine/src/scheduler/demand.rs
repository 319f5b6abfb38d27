//! What runs need of an agent, and why offers were of no use to them.

use crate::{Job, Settings, graph::JobName, launch};
use imbl::OrdMap;
use std::{collections::BTreeMap, sync::Arc};
use tepui_driver_machine::{
    Timestamp,
    constraint::{Constraint, Spread},
    offer_matching::{Demand, Port, Reason},
};
use tepui_model::Scalar;

/// What a run of some jobs needs.
#[derive(Debug)]
pub(super) struct Need {
    pub kind: Kind,
    pub demand: Demand,
    pub spread: Spread,
}

/// What tells needs apart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Kind {
    pub role: String,
    /// cpus, mem, disk and gpus.
    amounts: [Scalar; 4],
    ports: Vec<Port>,
    constraints: Vec<Constraint>,
}

/// Why offers were of no use, when they were looked at last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The most frequent reason.
    pub reason: Reason,
    /// Of so many offers.
    pub offers: u32,
    /// When.
    pub at: Timestamp,
}

/// The needs of all jobs that had something to launch. Jobs that need the same share it.
#[derive(Clone, Debug, Default)]
pub struct AllNeeds {
    jobs: OrdMap<JobName, Arc<Need>>,
    kinds: OrdMap<Kind, Arc<Need>>,
    refusals: OrdMap<Kind, Refusal>,
    /// So many kinds there may be before those are forgotten that nobody needs any more.
    most: usize,
}

/// Kinds are not looked at before there are so many.
const KINDS: usize = 1000;

impl AllNeeds {
    /// Why the last offers were of no use to a job; `None`: there were none since, or it got its place.
    pub fn refusal(&self, job: &str) -> Option<&Refusal> {
        self.refusals.get(&self.jobs.get(job)?.kind)
    }

    /// The role under which a job runs that has had something to launch.
    pub fn role(&self, job: &str) -> Option<&str> {
        Some(&self.jobs.get(job)?.kind.role)
    }

    /// What a run of a job needs, if somebody asked before.
    pub(super) fn get(&self, job: &JobName) -> Option<&Arc<Need>> {
        self.jobs.get(job)
    }

    /// What a job needs, and whether that was not known.
    pub(super) fn learn(
        &mut self,
        name: &JobName,
        job: &Job,
        settings: &Settings,
    ) -> (Arc<Need>, bool) {
        if let Some(need) = self.jobs.get(name) {
            return (need.clone(), false);
        }
        let (demand, constraints) = launch::demand(job, settings);
        let kind = Kind {
            role: demand.role.to_string(),
            amounts: [demand.cpus, demand.mem, demand.disk, demand.gpus],
            ports: demand.ports.clone(),
            constraints,
        };
        let need = self.kinds.get(&kind).cloned().unwrap_or_else(|| {
            Arc::new(Need {
                // Definitions are checked: their constraints can be used.
                spread: Spread::new(&kind.constraints).unwrap_or_default(),
                kind: kind.clone(),
                demand,
            })
        });
        if self.kinds.len() >= self.most.max(KINDS) {
            self.kinds = self
                .jobs
                .values()
                .map(|it| (it.kind.clone(), it.clone()))
                .collect();
            self.refusals = OrdMap::new();
            self.most = 2 * self.kinds.len();
        }
        self.kinds.insert(kind, need.clone());
        self.jobs.insert(name.clone(), need.clone());
        (need, true)
    }

    /// A job needs something else from now on, or nothing.
    pub(super) fn remove(&mut self, job: &JobName) {
        self.jobs.remove(job);
    }

    /// What came of the last offers for those who need this: why some were of no use, if there was no place
    /// for all.
    pub(super) fn judge(&mut self, kind: &Kind, reasons: &BTreeMap<Reason, u32>, at: Timestamp) {
        let most = reasons.iter().max_by_key(|(_, count)| **count);
        match most {
            Some((reason, offers)) => {
                let refusal = Refusal {
                    reason: *reason,
                    offers: *offers,
                    at,
                };
                self.refusals.insert(kind.clone(), refusal);
            }
            None => drop(self.refusals.remove(kind)),
        }
    }
}
