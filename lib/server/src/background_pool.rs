//! Low-priority thread pool for CPU-heavy work.
//!
//! Rendering a cluster-wide response or decoding a body of several megabytes occupies a CPU for
//! many milliseconds. When all CPUs are busy, a task launch should not wait for such work. These
//! threads therefore run when other threads are idle, and otherwise get only a small share.

use std::sync::LazyLock;
use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::JoinHandle,
};

/// Added to the process's nice value. It gives a pool thread about a tenth of the CPU share of a
/// normal thread, which runs first whenever it has work.
const NICE_INCREMENT: i32 = 10;
/// The highest nice value (lowest priority) on Linux.
const MAX_NICE: i32 = 19;
/// Maximum number of threads. Callers that submit a lot of work limit their own concurrency.
const MAX_THREADS: usize = 32;

/// A runtime that is used only for its blocking thread pool.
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

/// Lowers the scheduling priority of the calling thread.
fn lower_thread_priority() {
    // On Linux, `PRIO_PROCESS` with ID 0 refers to the calling thread only.
    let current_nice = rustix::process::getpriority_process(None).unwrap_or(0);
    let nice = (current_nice + NICE_INCREMENT).min(MAX_NICE);
    if let Err(error) = rustix::process::setpriority_process(None, nice) {
        tracing::debug!(%error, "cannot lower the priority of a background thread");
    }
}

/// Like [`tokio::task::spawn_blocking`], but runs `work` on a low-priority thread.
///
/// # Panics
/// If called outside a Tokio runtime.
pub fn spawn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let caller_runtime = Handle::current();
    match &*POOL {
        None => caller_runtime.spawn_blocking(work),
        Some(pool) => pool.spawn_blocking(move || {
            // Tasks spawned by `work` must run on the caller's runtime.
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
