//! Long work, done by threads that go behind those that somebody waits for.
//!
//! An answer about a whole cluster, or a body of megabytes, keeps a processor busy for many
//! milliseconds. Where all processors are, a launch should not wait for that: these threads run when no
//! others have anything to do, and a little all the same.

use std::sync::LazyLock;
use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::JoinHandle,
};

/// Nice value of the threads, beyond that of the process: about a tenth of the share of an ordinary one, which
/// goes first whenever it has something to do.
const NICE_INCREMENT: i32 = 10;
/// The least that Linux knows.
const MAX_NICE: i32 = 19;
/// Threads at most. What asks for much work at a time bounds that itself.
const MAX_THREADS: usize = 32;

/// Only its threads for blocking work are used.
static POOL: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let built = Builder::new_current_thread()
        .thread_name("aside")
        .max_blocking_threads(MAX_THREADS)
        .on_thread_start(lower_thread_priority)
        .build();
    built
        .inspect_err(|error| tracing::warn!(%error, "cannot create the background thread pool; using the default pool"))
        .ok()
});

/// Lets the calling thread go behind others of this machine.
fn lower_thread_priority() {
    // To Linux "this process" is the calling thread.
    let current_nice = rustix::process::getpriority_process(None).unwrap_or(0);
    let nice = (current_nice + NICE_INCREMENT).min(MAX_NICE);
    if let Err(error) = rustix::process::setpriority_process(None, nice) {
        tracing::debug!(%error, "cannot lower the priority of a background thread");
    }
}

/// Begins work where it delays nobody, as [`tokio::task::spawn_blocking`] does otherwise.
///
/// # Panics
/// Outside of a runtime.
pub fn spawn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let caller_runtime = Handle::current();
    match &*POOL {
        None => caller_runtime.spawn_blocking(work),
        Some(pool) => pool.spawn_blocking(move || {
            // What it begins itself belongs to who asked for it.
            let _guard = caller_runtime.enter();
            work()
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_runs_at_low_priority_in_the_callers_runtime() {
        let current_nice = rustix::process::getpriority_process(None).unwrap();
        let caller_runtime = Handle::current().id();
        let work = || {
            let priority = rustix::process::getpriority_process(None).unwrap();
            (priority, Handle::current().id())
        };
        let (priority, worker_runtime) = spawn(work).await.unwrap();
        assert_eq!(priority, (current_nice + NICE_INCREMENT).min(MAX_NICE));
        assert_eq!(worker_runtime, caller_runtime);
        assert!(spawn(|| panic!("reported to the caller")).await.is_err());
    }
}
