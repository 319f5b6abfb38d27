//! Deferred deletion of the runtime directories of finished containers.
//!
//! Deleting is slower than renaming, and also slows down later launches: before it allocates an
//! inode, ext4 without a journal examines every nearby inode that was freed in the last minute. A
//! directory is therefore renamed to `<id>.gone`, and deleted once no container has been launched
//! for a while. Directories left over by one agent run are found by the next.

use crate::runtime::{ContainerDir, TRASH_SUFFIX};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::VecDeque,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::Notify, task::AbortHandle, time::Instant};

/// Time without a launch after which deletion starts.
const IDLE_DELAY: Duration = Duration::from_secs(5);
/// Maximum number of directories pending deletion, about 16 KiB each. Above it, the older half is
/// deleted at once.
const MAX_PENDING: usize = 10_000;
/// Number of directories deleted before checking for new launches again.
const BATCH_SIZE: usize = 100;

/// Renames directories and deletes them in a background task, which stops when this is dropped.
pub(crate) struct Trash {
    shared: Arc<TrashShared>,
    worker: AbortHandle,
}

struct TrashShared {
    runtime_dir: PathBuf,
    idle_delay: Duration,
    max_pending: usize,
    state: Mutex<TrashState>,
    /// Notified when the queue becomes non-empty or exceeds its limit.
    wake: Notify,
}

#[derive(Default)]
struct TrashState {
    /// Directory names, oldest first. At most twice [`MAX_PENDING`], plus those found at startup.
    pending: VecDeque<String>,
    last_launch: Option<Instant>,
}

/// When the worker should next delete directories.
enum NextDeletion {
    Now(Vec<String>),
    At(Instant),
    Never,
}

impl Trash {
    pub fn new(runtime_dir: &Path) -> Trash {
        Trash::with_limits(runtime_dir, IDLE_DELAY, MAX_PENDING)
    }

    fn with_limits(runtime_dir: &Path, idle_delay: Duration, max_pending: usize) -> Trash {
        let shared = Arc::new(TrashShared {
            runtime_dir: runtime_dir.to_owned(),
            idle_delay,
            max_pending,
            state: Mutex::default(),
            wake: Notify::new(),
        });
        Trash {
            worker: tokio::spawn(shared.clone().run_worker()).abort_handle(),
            shared,
        }
    }

    /// Records a launch, which postpones deletion.
    pub fn record_launch(&self) {
        self.shared.lock().last_launch = Some(Instant::now());
    }

    /// Moves a container's directory to the trash. Idempotent.
    pub fn discard(&self, id: &str) -> io::Result<()> {
        let dir = ContainerDir::new(&self.shared.runtime_dir, id);
        let name = format!("{id}{TRASH_SUFFIX}");
        // The disk may delete more slowly than tasks finish.
        let is_full = self.shared.lock().pending.len() >= 2 * self.shared.max_pending;
        // The rename fails if a directory with the same id is still pending deletion.
        if is_full || fs::rename(dir.path(), self.shared.runtime_dir.join(&name)).is_err() {
            return dir.remove();
        }
        self.enqueue(name);
        Ok(())
    }

    /// Queues a directory for deletion that was renamed just now or by an earlier agent run.
    pub fn enqueue(&self, name: String) {
        let mut state = self.shared.lock();
        state.pending.push_back(name);
        let count = state.pending.len();
        if count == 1 || count > self.shared.max_pending {
            self.shared.wake.notify_one();
        }
    }
}

impl Drop for Trash {
    fn drop(&mut self) {
        self.worker.abort();
    }
}

impl TrashShared {
    fn lock(&self) -> MutexGuard<'_, TrashState> {
        // No critical section can panic in the middle of an update.
        self.state.lock()
    }

    fn next_deletion(&self) -> NextDeletion {
        let mut state = self.lock();
        let count = state.pending.len();
        let batch_size = match state.last_launch.map(|it| it + self.idle_delay) {
            _ if count == 0 => {
                // Release the capacity left over from a burst.
                state.pending = VecDeque::new();
                return NextDeletion::Never;
            }
            _ if count > self.max_pending => count - self.max_pending / 2,
            Some(idle_at) if idle_at > Instant::now() => return NextDeletion::At(idle_at),
            _ => count.min(BATCH_SIZE),
        };
        NextDeletion::Now(state.pending.drain(..batch_size).collect())
    }

    async fn run_worker(self: Arc<Self>) {
        loop {
            match self.next_deletion() {
                NextDeletion::Now(names) => {
                    let shared = self.clone();
                    let deleted = tokio::task::spawn_blocking(move || shared.delete(&names));
                    let _ = deleted.await;
                }
                NextDeletion::Never => self.wake.notified().await,
                NextDeletion::At(deadline) => {
                    let _ = tokio::time::timeout_at(deadline, self.wake.notified()).await;
                }
            }
        }
    }

    fn delete(&self, names: &[String]) {
        for name in names {
            if let Err(error) = ContainerDir::new(&self.runtime_dir, name).remove() {
                // Retried when the agent next starts.
                tracing::warn!(dir = name, %error, "cannot delete the runtime directory of a finished container");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn create_container_dir(runtime_dir: &Path, id: &str) {
        fs::create_dir(runtime_dir.join(id)).expect("create");
        for name in ["launch.json", "state", "exit", "control"] {
            fs::write(runtime_dir.join(id).join(name), id).expect("write");
        }
    }

    fn list_dir(runtime_dir: &Path) -> Vec<String> {
        let entries = fs::read_dir(runtime_dir).expect("read").flatten();
        let mut entries: Vec<_> = entries
            .map(|it| it.file_name().to_string_lossy().into_owned())
            .collect();
        entries.sort();
        entries
    }

    async fn wait_for_entries(runtime_dir: &Path, expected: &[&str]) {
        let wait = async {
            while list_dir(runtime_dir) != expected {
                tokio::task::yield_now().await;
            }
        };
        let result = tokio::time::timeout(Duration::from_secs(60), wait).await;
        result
            .unwrap_or_else(|_| panic!("found {:?}, expected {expected:?}", list_dir(runtime_dir)));
    }

    #[tokio::test]
    async fn deletion_is_deferred_until_launches_stop() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let runtime_dir = dir.path();
        let trash = Trash::with_limits(runtime_dir, HOUR, 10);
        trash.record_launch();
        create_container_dir(runtime_dir, "a");
        trash.discard("a").expect("discard");
        trash.discard("a").expect("again");
        assert_eq!(list_dir(runtime_dir), ["a.gone"]);
        // A container with the same id finishes before the first directory is deleted.
        create_container_dir(runtime_dir, "a");
        trash.discard("a").expect("delete");
        assert_eq!(list_dir(runtime_dir), ["a.gone"]);
        assert!(matches!(trash.shared.next_deletion(), NextDeletion::At(_)));
        drop(trash);

        let trash = Trash::with_limits(runtime_dir, Duration::ZERO, 10);
        trash.record_launch();
        create_container_dir(runtime_dir, "b");
        trash.discard("b").expect("discard");
        wait_for_entries(runtime_dir, &["a.gone"]).await;
        trash.enqueue("a.gone".into());
        wait_for_entries(runtime_dir, &[]).await;
    }

    #[tokio::test]
    async fn older_half_is_deleted_when_limit_is_exceeded() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let runtime_dir = dir.path();
        let trash = Trash::with_limits(runtime_dir, HOUR, 4);
        trash.record_launch();
        for id in ["e", "d", "c", "b"] {
            create_container_dir(runtime_dir, id);
            trash.discard(id).expect("discard");
        }
        assert_eq!(
            list_dir(runtime_dir),
            ["b.gone", "c.gone", "d.gone", "e.gone"]
        );
        create_container_dir(runtime_dir, "a");
        trash.discard("a").expect("discard");
        wait_for_entries(runtime_dir, &["a.gone", "b.gone"]).await;
    }
}
