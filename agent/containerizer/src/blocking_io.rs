//! Runs file I/O on user-supplied paths with a timeout, because their disk may hang.

use std::time::Duration;
use tokio::{sync::Semaphore, time::timeout};

/// Maximum number of mounts per container. Mounting a sandbox path again also mounts every volume
/// nested in it.
pub(crate) const MAX_MOUNTS: usize = 1000;

/// How long a launch waits for disk I/O.
const BLOCKING_IO_TIMEOUT: Duration = Duration::from_secs(30);

/// Limits concurrent operations. A thread that is blocked on a failed disk cannot be canceled, and
/// other work needs the blocking thread pool too.
static BLOCKING_IO_PERMITS: Semaphore = Semaphore::const_new(64);

/// Runs `work`, which may block on a disk indefinitely, on a blocking thread.
///
/// # Errors
/// Fails if `work` does not finish within [`BLOCKING_IO_TIMEOUT`]. It may still finish later.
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
