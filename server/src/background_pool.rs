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
const BEHIND: i32 = 10;
/// The least that Linux knows.
const LAST: i32 = 19;
/// Threads at most. What asks for much work at a time bounds that itself.
const THREADS: usize = 32;

/// Only its threads for blocking work are used.
static ASIDE: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let built = Builder::new_current_thread()
        .thread_name("aside")
        .max_blocking_threads(THREADS)
        .on_thread_start(go_behind)
        .build();
    built
        .inspect_err(|error| tracing::warn!(%error, "long work has no threads of its own"))
        .ok()
});

/// Lets the calling thread go behind others of this machine.
fn go_behind() {
    // To Linux "this process" is the calling thread.
    let own = rustix::process::getpriority_process(None).unwrap_or(0);
    let behind = (own + BEHIND).min(LAST);
    if let Err(error) = rustix::process::setpriority_process(None, behind) {
        tracing::debug!(%error, "long work has the priority of everything else");
    }
}

/// Begins work where it delays nobody, as [`tokio::task::spawn_blocking`] does otherwise.
///
/// # Panics
/// Outside of a runtime.
pub fn spawn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let here = Handle::current();
    match &*ASIDE {
        None => here.spawn_blocking(work),
        Some(aside) => aside.spawn_blocking(move || {
            // What it begins itself belongs to who asked for it.
            let _inside = here.enter();
            work()
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_aside_goes_behind_and_belongs_to_who_asked() {
        let own = rustix::process::getpriority_process(None).unwrap();
        let here = Handle::current().id();
        let work = || {
            let priority = rustix::process::getpriority_process(None).unwrap();
            (priority, Handle::current().id())
        };
        let (priority, there) = spawn(work).await.unwrap();
        assert_eq!(priority, (own + BEHIND).min(LAST));
        assert_eq!(there, here);
        assert!(spawn(|| panic!("it is told")).await.is_err());
    }
}
