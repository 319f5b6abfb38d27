//! Work on files of others, whose disk may not answer.

use std::time::Duration;
use tokio::{sync::Semaphore, time::timeout};

/// Mounts of one container: each volume that is mounted once more brings those within it along.
pub(crate) const MAX_MOUNTS: usize = 1000;

/// So long a launch waits for a disk.
const BLOCKING_IO_TIMEOUT: Duration = Duration::from_secs(30);

/// So many wait at a time. A thread that waits for a disk that is gone cannot be ended, and others need theirs.
static BLOCKING_IO_PERMITS: Semaphore = Semaphore::const_new(64);

/// Does something that blocks for as long as a disk likes, on a thread of its own.
///
/// # Errors
/// It did not come to its end in time, and may still do so.
pub(crate) async fn run_blocking_with_timeout<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    let work = async {
        let permit = BLOCKING_IO_PERMITS
            .acquire()
            .await
            .map_err(|error| error.to_string())?;
        let work = move || {
            let _permit = permit;
            work()
        };
        let result = tokio::task::spawn_blocking(work).await;
        result.map_err(|error| error.to_string())
    };
    let timed_out = |_| {
        let seconds = BLOCKING_IO_TIMEOUT.as_secs();
        Err(format!(
            "disk I/O timed out after {seconds} s: a volume of this task or of another task is \
             not responding"
        ))
    };
    timeout(BLOCKING_IO_TIMEOUT, work)
        .await
        .unwrap_or_else(timed_out)
}
