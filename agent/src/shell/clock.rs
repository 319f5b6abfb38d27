//! The machine's time.

use std::time::Duration;
use tepui_agent_machine::model::time::{Instant, WallTime};
use tepui_server::system;

/// Nanoseconds since the start of the agent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AgentClock {
    origin: std::time::Instant,
}

impl AgentClock {
    /// Starts now.
    pub(crate) fn start() -> AgentClock {
        AgentClock {
            origin: std::time::Instant::now(),
        }
    }

    /// Time since the start. Five centuries fit.
    pub(crate) fn now(self) -> Instant {
        Instant::ZERO + self.origin.elapsed()
    }

    /// How long it is until then.
    pub(crate) fn until(self, deadline: Instant) -> Duration {
        deadline.saturating_since(self.now())
    }

    /// Time of day.
    pub(crate) fn wall(self) -> WallTime {
        WallTime(system::now())
    }
}
