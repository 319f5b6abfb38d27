//! Decides whether and when a failed request is repeated.

use super::exchange::RemoteError;
use std::time::Duration;

/// As in Docker.
const MAX_ATTEMPTS: u32 = 5;
/// Doubles with each failure.
const FIRST_DELAY: Duration = Duration::from_millis(500);
/// A registry that asks for more has set a quota, and the task is better off on another agent.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

/// The failures of one request.
#[derive(Default)]
pub(super) struct Backoff {
    failures: u32,
}

impl Backoff {
    /// Counts a failure, and returns how long to wait, or `None` to give up. A registry that has not
    /// responded during this pull is not waited for, so that the next mirror gets its turn at once.
    pub fn delay_after(&mut self, error: &RemoteError, has_responded: bool) -> Option<Duration> {
        let asked = match error {
            RemoteError::Interrupted(_) => Duration::ZERO,
            RemoteError::Unreachable(_) if has_responded => Duration::ZERO,
            RemoteError::Refused {
                status,
                retry_after,
                ..
            } if matches!(status.as_u16(), 408 | 429 | 500 | 502..=504) => {
                retry_after.unwrap_or_default()
            }
            _ => return None,
        };
        self.failures += 1;
        let is_worth_waiting = self.failures < MAX_ATTEMPTS && asked <= MAX_RETRY_AFTER;
        is_worth_waiting.then(|| asked.max(FIRST_DELAY * (1 << (self.failures - 1))))
    }
}
