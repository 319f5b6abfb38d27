//! Folders of containers that are done, until there is time to delete them.
//!
//! Deleting costs more than renaming, and goes on costing: an ext4 without a journal looks at each inode that
//! was freed within the last minute before it makes a new one nearby. So a folder is only put aside, as
//! `<id>.gone`, and deleted when nothing was launched for a while. What an agent has not come to, the next one
//! finds.

use crate::runtime::{ContainerDir, TRASH_SUFFIX};
use std::{
    collections::VecDeque,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{sync::Notify, task::AbortHandle, time::Instant};

/// Without a launch for so long, there is time.
const IDLE_DELAY: Duration = Duration::from_secs(5);
/// Folders that may wait for that, of some 16 KiB each. Beyond it the older half goes in one go.
const MAX_PENDING: usize = 10_000;
/// Deleted between two looks whether something is launched.
const BATCH_SIZE: usize = 100;

/// Puts folders aside and has them deleted, as long as it lives.
pub(crate) struct Trash {
    shared: Arc<TrashShared>,
    worker: AbortHandle,
}

struct TrashShared {
    runtime_dir: PathBuf,
    idle_delay: Duration,
    max_pending: usize,
    state: Mutex<TrashState>,
    /// The first one waits, or too many do.
    wake: Notify,
}

#[derive(Default)]
struct TrashState {
    /// Names, the oldest first; at most twice [`MOST`] and what was found at the start.
    pending: VecDeque<String>,
    last_launch: Option<Instant>,
}

/// When something is to be deleted.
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

    /// Something is launched, and not to be disturbed.
    pub fn record_launch(&self) {
        self.shared.lock().last_launch = Some(Instant::now());
    }

    /// Takes the folder of a container away from its place; may run twice.
    pub fn discard(&self, id: &str) -> io::Result<()> {
        let dir = ContainerDir::new(&self.shared.runtime_dir, id);
        let name = format!("{id}{TRASH_SUFFIX}");
        // A disk may be slower than the tasks.
        let is_full = self.shared.lock().pending.len() >= 2 * self.shared.max_pending;
        // Fails where one of the same id is still there.
        if is_full || fs::rename(dir.path(), self.shared.runtime_dir.join(&name)).is_err() {
            return dir.remove();
        }
        self.enqueue(name);
        Ok(())
    }

    /// A folder that waits to be deleted: put aside just now, or by an earlier agent.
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
        // Nothing can panic half-way through a change.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn next_deletion(&self) -> NextDeletion {
        let mut state = self.lock();
        let count = state.pending.len();
        let batch_size = match state.last_launch.map(|it| it + self.idle_delay) {
            _ if count == 0 => {
                // A burst needed more room than the next tasks will.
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
                // The next start tries again.
                tracing::warn!(folder = name, %error, "cannot delete the runtime directory of a finished container");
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
        // Launched anew, it ends before the first one is deleted.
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
