//! Agents with a limited lifetime (`--lifetime`). Their offers carry its end as an unavailability,
//! and they are drained gracefully before it.
//!
//! The times are part of the agent's capabilities and thus of its replicated record. The agent
//! unregisters on its own.

use core::time::Duration;

use tepui_model::id::AgentId;
use tepui_model::time::WallTime;
use tepui_model::wire;
use tepui_state::GRACEFUL_DRAIN_VERSION;

use crate::agents::agent_table::AgentTableEntry;
use crate::machine::Machine;

/// The end of an agent's lifetime.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct AgentLifetime {
    /// When the graceful drain starts.
    drain_at: WallTime,
    /// When the agent kills its remaining tasks.
    kill_at: WallTime,
}

impl AgentLifetime {
    /// Parses the capability `TEPUI_LIFETIME:DRAIN:KILL`, whose times are in milliseconds since the
    /// Unix epoch.
    pub(crate) fn from_capability(name: &str) -> Option<AgentLifetime> {
        let (drain_at, kill_at) = name.strip_prefix("TEPUI_LIFETIME:")?.split_once(':')?;
        let parse = |millis: &str| Some(WallTime(millis.parse::<u64>().ok()? as f64 / 1e3));
        Some(AgentLifetime {
            drain_at: parse(drain_at)?,
            kill_at: parse(kill_at)?,
        })
    }
}

impl Machine {
    fn agent_lifetime(&self, agent_id: &AgentId) -> Option<AgentLifetime> {
        self.agents.get(agent_id)?.capabilities.lifetime
    }

    fn time_until(&self, time: WallTime) -> Duration {
        Duration::try_from_secs_f64(time.as_secs() - self.wall.as_secs()).unwrap_or_default()
    }

    /// Returns the unavailability for the agent's offers: the end of its lifetime, or its host's
    /// maintenance window if that starts earlier and is not over.
    pub(crate) fn offer_unavailability(
        &self,
        agent: &AgentTableEntry,
    ) -> Option<wire::Unavailability> {
        let window = self.scheduled_unavailability(&agent.host.hostname, &agent.address.ip);
        let Some(lifetime) = agent.capabilities.lifetime else {
            return window;
        };
        let earlier = window.filter(|window| {
            let start = window.start.nanoseconds;
            let length = window.duration.map_or(i64::MAX, |it| it.nanoseconds);
            start < lifetime.kill_at.as_nanos()
                && self.wall.as_nanos() < start.saturating_add(length)
        });
        earlier.or(Some(wire::Unavailability {
            start: lifetime.kill_at.to_wire(),
            duration: None,
        }))
    }

    /// Returns whether the time for the agent's final drain has come.
    pub(crate) fn is_lifetime_ending(&self, agent_id: &AgentId) -> bool {
        let lifetime = self.agent_lifetime(agent_id);
        lifetime.is_some_and(|it| it.drain_at <= self.wall)
    }

    /// Sets the timer for the final drain of an agent that has just connected.
    pub(crate) fn schedule_lifetime_drain(&mut self, agent_id: &AgentId) {
        if let Some(lifetime) = self.agent_lifetime(agent_id) {
            let at = self.now + self.time_until(lifetime.drain_at);
            self.lifetime_drains.set(agent_id.clone(), at);
        }
    }

    /// Starts the final drains that are due. A graceful drain in progress keeps its options, and
    /// its deadline if that is earlier.
    pub(crate) fn start_lifetime_drains(&mut self) {
        while let Some(agent_id) = self.lifetime_drains.pop_due(self.now) {
            let (Some(lifetime), Some(record)) =
                (self.agent_lifetime(&agent_id), self.state.agent(&agent_id))
            else {
                continue;
            };
            let (drain, deadline) = (record.drain, record.drain_deadline());
            // The tolerance covers rounding, so that a re-registration logs nothing.
            let is_too_late = deadline.is_some_and(|it| it > lifetime.kill_at.as_secs() + 1e-3);
            if self.state.cluster_version() < GRACEFUL_DRAIN_VERSION {
                if !record.deactivated {
                    self.set_agent_activation(&agent_id, true, drain);
                }
            } else if drain.is_none() || is_too_late {
                let drain = drain.unwrap_or_default();
                let started = self.drain_agent_gracefully(
                    &agent_id,
                    self.time_until(lifetime.kill_at),
                    drain.max_grace_period_ns,
                    drain.mark_gone,
                );
                debug_assert!(started.is_ok(), "the preconditions were checked");
            }
        }
    }
}
