//! Agents of releases that cannot run task groups. An offer does not tell, so they are known from a
//! refused launch. Pods avoid them for a while, and the refusal does not count as the pod's failure.

use super::MarathonScheduler;
use crate::Instance;
use std::{collections::BTreeMap, time::Duration};
use tepui_model::{time::Instant, wire::TaskStatus};

/// Parts of the messages with which the master, or such an agent, refuses each task of a group.
const REFUSALS: [&str; 2] = [
    "does not support task groups",
    "task groups are not supported",
];

/// How long an agent is avoided. It keeps its ID when it is upgraded.
const AVOID_FOR: Duration = Duration::from_secs(60);

/// The end of the avoidance, by agent ID.
#[derive(Debug, Default)]
pub(super) struct OutdatedAgents(BTreeMap<String, Instant>);

impl OutdatedAgents {
    pub fn contains(&self, agent: &str, now: Instant) -> bool {
        self.0.get(agent).is_some_and(|it| *it > now)
    }
}

impl MarathonScheduler {
    /// Notes an agent's refusal to run a pod instance. Returns whether `status` is one, and the
    /// instance can go elsewhere: it has no volume that an earlier task has used.
    pub(super) fn note_group_refusal(&mut self, instance: &Instance, status: &TaskStatus) -> bool {
        let is_refusal =
            instance.app.is_pod() && REFUSALS.iter().any(|it| status.message().contains(it));
        let Some(location) = instance.location.as_ref().filter(|_| is_refusal) else {
            return false;
        };
        let (agents, now) = (&mut self.outdated_agents.0, self.now.monotonic);
        agents.retain(|_, until| *until > now);
        agents.insert(location.agent_id.clone(), now + AVOID_FOR);
        instance.reservation.is_none() || instance.incarnation == 1
    }
}
