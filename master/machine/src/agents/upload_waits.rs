//! An agent that has output to upload stays draining after its last task, for a bounded time.

use crate::{machine::Machine, timers::Timers};
use core::time::Duration;
use std::collections::BTreeMap;
use tepui_model::{id::AgentId, time::Instant};

const MAX_WAIT: Duration = Duration::from_secs(5 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    NotStarted,
    Running,
    Over,
}

/// The agents that have reported pending uploads in this term.
#[derive(Debug)]
pub(crate) struct UploadWaits {
    agents: BTreeMap<AgentId, Wait>,
    deadlines: Timers<AgentId>,
}

impl UploadWaits {
    pub(crate) fn new() -> UploadWaits {
        UploadWaits {
            agents: BTreeMap::new(),
            deadlines: Timers::new(),
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.next_deadline()
    }

    /// Returns whether a drain that has nothing else left must wait. The first call starts that wait.
    pub(super) fn holds_back(&mut self, agent_id: &AgentId, now: Instant) -> bool {
        let Some(wait) = self.agents.get_mut(agent_id) else {
            return false;
        };
        if *wait == Wait::NotStarted {
            *wait = Wait::Running;
            self.deadlines.set(agent_id.clone(), now + MAX_WAIT);
        }
        *wait == Wait::Running
    }

    /// Gives the agent's next drain the whole time again.
    pub(crate) fn reset(&mut self, agent_id: &AgentId) {
        if let Some(wait) = self.agents.get_mut(agent_id) {
            *wait = Wait::NotStarted;
            self.deadlines.clear(agent_id);
        }
    }

    /// Returns whether the agent had uploads.
    pub(super) fn forget(&mut self, agent_id: &AgentId) -> bool {
        self.deadlines.clear(agent_id);
        self.agents.remove(agent_id).is_some()
    }
}

impl Machine {
    pub(crate) fn set_pending_uploads(&mut self, agent_id: &AgentId, is_pending: bool) {
        if is_pending {
            self.upload_waits
                .agents
                .entry(agent_id.clone())
                .or_insert(Wait::NotStarted);
        } else if self.upload_waits.forget(agent_id) {
            self.finish_drain_if_empty(agent_id);
        }
    }

    pub(crate) fn expire_upload_waits(&mut self) {
        while let Some(agent_id) = self.upload_waits.deadlines.pop_due(self.now) {
            self.upload_waits
                .agents
                .insert(agent_id.clone(), Wait::Over);
            self.finish_drain_if_empty(&agent_id);
        }
    }
}
