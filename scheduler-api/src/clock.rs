//! The machines' time: nanoseconds of this process.

use std::future::Future;
use tepui_scheduler_machine::Instant;

/// A clock, from when it was started.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock(tokio::time::Instant);

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock(tokio::time::Instant::now())
    }

    pub(crate) fn now(&self) -> Instant {
        Instant::ZERO + self.0.elapsed()
    }

    /// When tokio's clock shows this time.
    pub(crate) fn to_tokio_instant(&self, instant: Instant) -> tokio::time::Instant {
        self.0 + (instant - Instant::ZERO)
    }

    /// Waits until then, or for ever.
    pub(crate) fn sleep_until(
        &self,
        deadline: Option<Instant>,
    ) -> impl Future<Output = ()> + use<> {
        let deadline = deadline.map(|it| self.to_tokio_instant(it));
        async move {
            match deadline {
                Some(deadline) => tokio::time::sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        }
    }
}
