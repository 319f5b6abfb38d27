//! Waiting work, as a framework states it to the master in a REQUEST call.
//!
//! A Mesos `Request` has no labels, so a [`WorkloadRequest`] travels as JSON in a set resource. A
//! master that does not know it sees a request for no amounts, and ignores it.

use crate::{
    demand::{DEMAND_LABEL, WorkloadDemand},
    placement::{Placement, Scorer},
    runtimes::RuntimeNeed,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tepui_model::{
    time::Instant,
    wire::{
        self,
        scheduler::{Call, call},
    },
};

/// The task label that ranks victims within a role: an integer, 0 if absent. The lowest go first.
pub const PRIORITY_LABEL: &str = "priority";

/// How long the room of a service's ended task is kept at most.
pub const KEPT_ROOM_TIME: Duration = Duration::from_secs(60);

/// Maximum number of requests in one call.
pub const MAX_REQUESTS: usize = 256;
/// Maximum total size of the workloads in one call.
pub const MAX_WORKLOAD_BYTES: usize = 1 << 20;
/// Maximum total number of their constraints.
pub const MAX_CONSTRAINTS: usize = 256;
/// Maximum number of instances in a gang.
pub const MAX_GANG_SIZE: u32 = 10_000;

/// A role gets a shortlist for at most this many instances,
pub const MAX_SHORTLISTED_INSTANCES: u64 = 32;
/// in at most this many workloads.
pub const MAX_SHORTLISTED_WORKLOADS: usize = 8;

/// The time from a change of demand to its REQUEST. No room is made for work that is placed sooner.
const REQUEST_DELAY: Duration = Duration::from_millis(250);

/// A workload that waits for room.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkloadRequest {
    /// Its size, count and constraints. `placed` is needed only with constraints.
    #[serde(flatten)]
    pub demand: WorkloadDemand,
    /// Whether it runs an image. Older releases state and read only this.
    pub needs_engine: bool,
    /// What runs its images.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runtime: Option<RuntimeNeed>,
    /// The named networks that it joins.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<String>,
    /// Whether its launches are paused. It keeps its claims, but gets no new ones.
    pub is_delayed: bool,
    /// Whether it wants the first offer of every new agent.
    pub is_daemon: bool,
    /// The agent ID of each ended instance whose room is still needed.
    pub kept: Vec<String>,
    /// The agent on which the scheduler expects room soonest, and holds it from its other work.
    pub held: Option<String>,
    /// The label [`PRIORITY_LABEL`] that its tasks will have.
    pub priority: i64,
    /// Whether the cluster autoscaler should add nodes for it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub wants_nodes: bool,
    /// Asks that the next REVIVE of its role bring only the best few agents. All of the role's
    /// workloads must have it, and `placed` must be complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shortlist: Option<Ranking>,
}

/// How a framework chooses among the agents on which an instance fits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ranking {
    /// Whether it fills agents or spreads over them.
    pub placement: Placement,
    /// What it has learned about its GPU tasks.
    pub scorer: Scorer,
}

/// Returns whether a role's waiting workloads, given by their numbers of instances, are few enough for
/// a shortlist.
pub fn fits_shortlist(counts: impl IntoIterator<Item = u64>) -> bool {
    let counts = counts.into_iter().take(MAX_SHORTLISTED_WORKLOADS + 1);
    let (workloads, instances) = counts.fold((0, 0), |(workloads, instances), count| {
        (workloads + 1, count.saturating_add(instances))
    });
    workloads <= MAX_SHORTLISTED_WORKLOADS && (1..=MAX_SHORTLISTED_INSTANCES).contains(&instances)
}

impl WorkloadRequest {
    /// Returns what the workload needs to run its images.
    pub fn runtime_need(&self) -> RuntimeNeed {
        let of_older_release = self.needs_engine.then_some(RuntimeNeed::DockerImage);
        self.runtime.or(of_older_release).unwrap_or_default()
    }
}

/// Returns the JSON of the workload that a request carries, if it carries one.
pub fn workload_json(request: &wire::Request) -> Option<&str> {
    let resource = request
        .resources
        .iter()
        .find(|it| it.name == DEMAND_LABEL)?;
    let item = resource.set.as_ref().and_then(|it| it.item.first());
    Some(item.map_or("", String::as_str))
}

/// Builds the REQUEST that replaces a framework's demand. The most urgent workloads must come first:
/// those beyond the limits of a call are left for a later one.
pub fn request_call(workloads: impl IntoIterator<Item = WorkloadRequest>) -> Call {
    let (mut bytes, mut constraints) = (MAX_WORKLOAD_BYTES, MAX_CONSTRAINTS);
    let requests = workloads.into_iter().take(MAX_REQUESTS).filter_map(|it| {
        let json = serde_json::to_string(&it).ok()?;
        (bytes, constraints) = (
            bytes.checked_sub(json.len())?,
            constraints.checked_sub(it.demand.constraints.len())?,
        );
        let resource = wire::Resource {
            name: DEMAND_LABEL.to_owned(),
            r#type: wire::value::Type::Set as i32,
            set: Some(wire::value::Set { item: vec![json] }),
            ..wire::Resource::default()
        };
        Some(wire::Request {
            agent_id: None,
            resources: vec![resource],
        })
    });
    Call {
        r#type: Some(call::Type::Request as i32),
        request: Some(call::Request {
            requests: requests.collect(),
        }),
        ..Call::default()
    }
}

/// Decides when a scheduler sends REQUEST.
#[derive(Clone, Debug, Default)]
pub struct RequestSchedule {
    due_at: Option<Instant>,
    /// Whether the last REQUEST stated any demand.
    has_stated: bool,
}

impl RequestSchedule {
    /// Records that the demand has changed, or that a new subscription has cleared it.
    pub fn mark_changed(&mut self, now: Instant, has_demand: bool) {
        let due_at = self.due_at.unwrap_or(now + REQUEST_DELAY);
        self.due_at = (has_demand || self.has_stated).then_some(due_at);
    }

    /// Returns when the next REQUEST is due.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.due_at
    }

    /// Returns whether [`Self::state`] must be called.
    pub fn is_due(&self, now: Instant) -> bool {
        self.due_at.is_some_and(|it| it <= now)
    }

    /// Returns the REQUEST for the current demand, unless the master knows that there is none.
    pub fn state(&mut self, workloads: Vec<WorkloadRequest>) -> Option<Call> {
        self.due_at = None;
        let had_stated = std::mem::replace(&mut self.has_stated, !workloads.is_empty());
        (had_stated || self.has_stated).then(|| request_call(workloads))
    }

    /// Returns the REQUEST that asks for shortlists before a REVIVE. The usual one still follows it.
    pub fn state_early(&mut self, workloads: Vec<WorkloadRequest>, now: Instant) -> Call {
        self.has_stated = true;
        self.mark_changed(now, true);
        request_call(workloads)
    }
}
