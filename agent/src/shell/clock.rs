//! The time source of the state machine.

use std::time::Duration;
use tepui_agent_machine::model::time::{Instant, WallTime};
use tepui_service::observability::system;

/// Monotonic clock that counts nanoseconds since the agent started.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AgentClock {
    origin: std::time::Instant,
}

impl AgentClock {
    /// Creates a clock that starts at the current instant.
    pub(crate) fn start() -> AgentClock {
        AgentClock {
            origin: std::time::Instant::now(),
        }
    }

    /// Returns the time since the start. The range covers five centuries.
    pub(crate) fn now(self) -> Instant {
        Instant::ZERO + self.origin.elapsed()
    }

    /// Returns the time left until `deadline`.
    pub(crate) fn until(self, deadline: Instant) -> Duration {
        deadline.saturating_since(self.now())
    }

    /// Returns the wall-clock time.
    pub(crate) fn wall(self) -> WallTime {
        WallTime(system::now())
    }
}
