//! Work on files of others, whose disk may not answer.

use std::time::Duration;
use tokio::{sync::Semaphore, time::timeout};

/// Mounts of one container: each volume that is mounted once more brings those within it along.
pub(crate) const MAX_MOUNTS: usize = 1000;

/// So long a launch waits for a disk.
const PATIENCE: Duration = Duration::from_secs(30);

/// So many wait at a time. A thread that waits for a disk that is gone cannot be ended, and others need theirs.
static PLACES: Semaphore = Semaphore::const_new(64);

/// Does something that blocks for as long as a disk likes, on a thread of its own.
///
/// # Errors
/// It did not come to its end in time, and may still do so.
pub(crate) async fn patiently<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    let work = async {
        let place = PLACES.acquire().await.map_err(|error| error.to_string())?;
        let work = move || {
            let _place = place;
            work()
        };
        let done = tokio::task::spawn_blocking(work).await;
        done.map_err(|error| error.to_string())
    };
    let late = |_| {
        let seconds = PATIENCE.as_secs();
        Err(format!(
            "the disk of one of its volumes, or that of another task's, has not answered within {seconds} s"
        ))
    };
    timeout(PATIENCE, work).await.unwrap_or_else(late)
}
