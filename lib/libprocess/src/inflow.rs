//! Lets the messages of a client take effect before its exit does.
//!
//! A driver writes its messages back to back and waits for no response. The server handles them
//! one at a time, so many can still be in the socket when it learns that the client is gone.

use std::time::Duration;
use tokio::{sync::watch, time::timeout};

/// A client has no more messages if none is handled for this long.
const QUIET_PERIOD: Duration = Duration::from_millis(500);
/// Limit for a client that keeps sending, or that a rate limit slows down.
const MAX_DRAIN_TIME: Duration = Duration::from_secs(60);

/// Counts the messages of one client that are being handled.
#[derive(Debug, Clone, Default)]
pub struct Inflow(watch::Sender<usize>);

impl Inflow {
    /// Runs the handler of a message.
    pub async fn handle<T>(&self, handler: impl Future<Output = T>) -> T {
        self.0.send_modify(|count| *count += 1);
        let result = handler.await;
        self.0.send_modify(|count| *count -= 1);
        result
    }

    /// Waits until the messages that the client has sent are handled.
    pub async fn drained(&self) {
        let mut count = self.0.subscribe();
        let quiet = async {
            while count.wait_for(|it| *it == 0).await.is_ok()
                && timeout(QUIET_PERIOD, count.changed()).await.is_ok()
            {}
        };
        let _ = timeout(MAX_DRAIN_TIME, quiet).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::pin::pin;
    use tokio::{sync::oneshot, time::sleep};

    #[tokio::test]
    async fn drain_waits_for_a_slow_message() {
        let inflow = Inflow::default();
        let (finish, finished) = oneshot::channel();
        let mut handled = pin!(inflow.handle(finished));
        assert!(handled.as_mut().now_or_never().is_none());
        let mut drained = pin!(inflow.drained());
        assert!(drained.as_mut().now_or_never().is_none());
        sleep(2 * QUIET_PERIOD).await;
        assert!(drained.as_mut().now_or_never().is_none());
        finish.send(()).unwrap();
        handled.await.unwrap();
        drained.await;
    }
}
