//! Folders of containers that are done, until there is time to delete them.
//!
//! Deleting costs more than renaming, and goes on costing: an ext4 without a journal looks at each inode that
//! was freed within the last minute before it makes a new one nearby. So a folder is only put aside, as
//! `<id>.gone`, and deleted when nothing was launched for a while. What an agent has not come to, the next one
//! finds.

use crate::runtime::{Folder, GONE};
use std::{
    collections::VecDeque,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{sync::Notify, task::AbortHandle, time::Instant};

/// Without a launch for so long, there is time.
const PAUSE: Duration = Duration::from_secs(5);
/// Folders that may wait for that, of some 16 KiB each. Beyond it the older half goes in one go.
const MOST: usize = 10_000;
/// Deleted between two looks whether something is launched.
const AT_ONCE: usize = 100;

/// Puts folders aside and has them deleted, as long as it lives.
pub(crate) struct Attic {
    shared: Arc<Shared>,
    worker: AbortHandle,
}

struct Shared {
    runtime_dir: PathBuf,
    pause: Duration,
    most: usize,
    state: Mutex<State>,
    /// The first one waits, or too many do.
    wake: Notify,
}

#[derive(Default)]
struct State {
    /// Names, the oldest first; at most twice [`MOST`] and what was found at the start.
    waiting: VecDeque<String>,
    launched: Option<Instant>,
}

/// When something is to be deleted.
enum Due {
    Now(Vec<String>),
    At(Instant),
    Never,
}

impl Attic {
    pub fn new(runtime_dir: &Path) -> Attic {
        Attic::with(runtime_dir, PAUSE, MOST)
    }

    fn with(runtime_dir: &Path, pause: Duration, most: usize) -> Attic {
        let shared = Arc::new(Shared {
            runtime_dir: runtime_dir.to_owned(),
            pause,
            most,
            state: Mutex::default(),
            wake: Notify::new(),
        });
        Attic {
            worker: tokio::spawn(shared.clone().work()).abort_handle(),
            shared,
        }
    }

    /// Something is launched, and not to be disturbed.
    pub fn launched(&self) {
        self.shared.lock().launched = Some(Instant::now());
    }

    /// Takes the folder of a container away from its place; may run twice.
    pub fn put(&self, id: &str) -> io::Result<()> {
        let folder = Folder::of(&self.shared.runtime_dir, id);
        let name = format!("{id}{GONE}");
        // A disk may be slower than the tasks.
        let is_full = self.shared.lock().waiting.len() >= 2 * self.shared.most;
        // Fails where one of the same id is still there.
        if is_full || fs::rename(folder.path(), self.shared.runtime_dir.join(&name)).is_err() {
            return folder.remove();
        }
        self.add(name);
        Ok(())
    }

    /// A folder that waits to be deleted: put aside just now, or by an earlier agent.
    pub fn add(&self, name: String) {
        let mut state = self.shared.lock();
        state.waiting.push_back(name);
        let count = state.waiting.len();
        if count == 1 || count > self.shared.most {
            self.shared.wake.notify_one();
        }
    }
}

impl Drop for Attic {
    fn drop(&mut self) {
        self.worker.abort();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        // Nothing can panic half-way through a change.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn due(&self) -> Due {
        let mut state = self.lock();
        let count = state.waiting.len();
        let many = match state.launched.map(|it| it + self.pause) {
            _ if count == 0 => {
                // A burst needed more room than the next tasks will.
                state.waiting = VecDeque::new();
                return Due::Never;
            }
            _ if count > self.most => count - self.most / 2,
            Some(quiet) if quiet > Instant::now() => return Due::At(quiet),
            _ => count.min(AT_ONCE),
        };
        Due::Now(state.waiting.drain(..many).collect())
    }

    async fn work(self: Arc<Self>) {
        loop {
            match self.due() {
                Due::Now(names) => {
                    let shared = self.clone();
                    let deleted = tokio::task::spawn_blocking(move || shared.delete(&names));
                    let _ = deleted.await;
                }
                Due::Never => self.wake.notified().await,
                Due::At(at) => {
                    let _ = tokio::time::timeout_at(at, self.wake.notified()).await;
                }
            }
        }
    }

    fn delete(&self, names: &[String]) {
        for name in names {
            if let Err(error) = Folder::of(&self.runtime_dir, name).remove() {
                // The next start tries again.
                tracing::warn!(folder = name, %error, "delete what is left of a container");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn make(runtime_dir: &Path, id: &str) {
        fs::create_dir(runtime_dir.join(id)).expect("create");
        for name in ["launch.json", "state", "exit", "control"] {
            fs::write(runtime_dir.join(id).join(name), id).expect("write");
        }
    }

    fn names(runtime_dir: &Path) -> Vec<String> {
        let all = fs::read_dir(runtime_dir).expect("read").flatten();
        let mut all: Vec<_> = all
            .map(|it| it.file_name().to_string_lossy().into_owned())
            .collect();
        all.sort();
        all
    }

    async fn until(runtime_dir: &Path, left: &[&str]) {
        let wait = async {
            while names(runtime_dir) != left {
                tokio::task::yield_now().await;
            }
        };
        let done = tokio::time::timeout(Duration::from_secs(60), wait).await;
        done.unwrap_or_else(|_| panic!("{:?}, not {left:?}", names(runtime_dir)));
    }

    #[tokio::test]
    async fn folders_wait_until_nothing_is_launched() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let place = folder.path();
        let attic = Attic::with(place, HOUR, 10);
        attic.launched();
        make(place, "a");
        attic.put("a").expect("put aside");
        attic.put("a").expect("again");
        assert_eq!(names(place), ["a.gone"]);
        // Launched anew, it ends before the first one is deleted.
        make(place, "a");
        attic.put("a").expect("delete");
        assert_eq!(names(place), ["a.gone"]);
        assert!(matches!(attic.shared.due(), Due::At(_)));
        drop(attic);

        let attic = Attic::with(place, Duration::ZERO, 10);
        attic.launched();
        make(place, "b");
        attic.put("b").expect("put aside");
        until(place, &["a.gone"]).await;
        attic.add("a.gone".into());
        until(place, &[]).await;
    }

    #[tokio::test]
    async fn the_older_half_goes_when_too_many_wait() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let place = folder.path();
        let attic = Attic::with(place, HOUR, 4);
        attic.launched();
        for id in ["e", "d", "c", "b"] {
            make(place, id);
            attic.put(id).expect("put aside");
        }
        assert_eq!(names(place), ["b.gone", "c.gone", "d.gone", "e.gone"]);
        make(place, "a");
        attic.put("a").expect("put aside");
        until(place, &["a.gone", "b.gone"]).await;
    }
}
