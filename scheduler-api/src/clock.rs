//! The monotonic clock that drives the state machines.

use std::future::Future;
use tepui_scheduler_machine::Instant;

/// A clock that counts nanoseconds since it was started.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock(tokio::time::Instant);

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock(tokio::time::Instant::now())
    }

    pub(crate) fn now(&self) -> Instant {
        Instant::ZERO + self.0.elapsed()
    }

    /// Converts a time of this clock to a tokio instant.
    pub(crate) fn tokio_instant(&self, instant: Instant) -> tokio::time::Instant {
        self.0 + (instant - Instant::ZERO)
    }

    /// Sleeps until `deadline`, or forever if it is `None`.
    pub(crate) fn sleep_until(
        &self,
        deadline: Option<Instant>,
    ) -> impl Future<Output = ()> + use<> {
        let deadline = deadline.map(|it| self.tokio_instant(it));
        async move {
            match deadline {
                Some(deadline) => tokio::time::sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        }
    }
}
