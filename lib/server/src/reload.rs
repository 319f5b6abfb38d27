//! Hot reloading of configuration files: accounts, ACLs and certificates.
//!
//! Each such value is a [`Reloadable`]. A consumer reads the [current](Reloadable::current) value
//! once per decision, or waits for a [change](Reloadable::changed). A process has one [`Reloader`],
//! which polls the files every few seconds and reloads immediately [on
//! request](Reloader::request_reload). The binaries request a reload on SIGHUP.
//!
//! ```
//! # fn read(path: &std::path::Path) -> std::io::Result<String> { std::fs::read_to_string(path) }
//! use tepui_service::reload::Reloader;
//!
//! let reloader = Reloader::default();
//! let path = std::path::PathBuf::from("/proc/version");
//! let contents = reloader.watch("--file", vec![path.clone()], move || read(&path))?;
//! assert!(contents.current().contains("Linux"));
//! // Later: tokio::spawn(reloader.run(stop));
//! # Ok::<(), std::io::Error>(())
//! ```
//!
//! # Invariants
//!
//! - A value is replaced atomically. While its files are invalid, the previous value stays in
//!   effect, and one error is logged per change.
//! - Changed files are reloaded only once they are identical in two consecutive polls, so that a
//!   new certificate is not loaded before its key has been written.

use crate::http::listener::ShutdownSignal;
use parking_lot::Mutex;
use std::{
    error::Error,
    fmt, fs,
    io::IsTerminal as _,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{Notify, watch},
};

/// Interval at which the files are polled for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A value that can be replaced while the process runs. Clones share the value.
#[derive(Debug)]
pub struct Reloadable<T>(watch::Receiver<Arc<T>>, watch::Sender<Arc<T>>);

impl<T> Clone for Reloadable<T> {
    fn clone(&self) -> Self {
        Reloadable(self.0.clone(), self.1.clone())
    }
}

impl<T> Reloadable<T> {
    /// Creates a value that no file changes.
    pub fn fixed(value: T) -> Reloadable<T> {
        let (sender, receiver) = watch::channel(Arc::new(value));
        Reloadable(receiver, sender)
    }

    /// Replaces the value with one that is derived from it.
    pub fn update(&self, derive: impl FnOnce(&T) -> T) {
        self.1.send_modify(|it| *it = Arc::new(derive(it)));
    }

    /// Returns the current value.
    pub fn current(&self) -> Arc<T> {
        self.0.borrow().clone()
    }

    /// Waits until the value has been replaced since the previous call, and returns it.
    pub async fn changed(&mut self) -> Arc<T> {
        // Cannot fail: this holds a sender.
        let _ = self.0.changed().await;
        self.0.borrow_and_update().clone()
    }
}

/// Registry of all files that the process reloads. Clones share the registry.
#[derive(Clone, Default)]
pub struct Reloader(Arc<ReloaderState>);

#[derive(Default)]
struct ReloaderState {
    sources: Mutex<Vec<WatchedFiles>>,
    reload_requested: Notify,
}

impl fmt::Debug for Reloader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sources = self.0.sources.lock();
        f.debug_set()
            .entries(sources.iter().map(|it| it.label))
            .finish()
    }
}

/// The files from which one value is loaded.
struct WatchedFiles {
    label: &'static str,
    files: Vec<PathBuf>,
    /// Stamps of the files at the last load; `polled_stamps` has those of the last poll.
    loaded_stamps: Vec<Option<FileStamp>>,
    polled_stamps: Vec<Option<FileStamp>>,
    reload: Box<dyn Fn() -> Result<(), String> + Send>,
}

/// File metadata used to detect changes: device, inode, mtime and ctime, and size.
type FileStamp = (u64, u64, [i64; 4], u64);

fn file_stamp(path: &Path) -> Option<FileStamp> {
    let metadata = fs::metadata(path).ok()?;
    let times = [
        metadata.mtime(),
        metadata.mtime_nsec(),
        metadata.ctime(),
        metadata.ctime_nsec(),
    ];
    Some((metadata.dev(), metadata.ino(), times, metadata.size()))
}

fn file_stamps(files: &[PathBuf]) -> Vec<Option<FileStamp>> {
    files.iter().map(|it| file_stamp(it)).collect()
}

impl Reloader {
    /// Loads a value now, and reloads it whenever one of `files` changes.
    ///
    /// `label` identifies the value in the log and is usually the flag name. `read` may be called
    /// on any thread and may block.
    ///
    /// # Errors
    /// Returns the error of the initial `read`.
    pub fn watch<T, E>(
        &self,
        label: &'static str,
        files: Vec<PathBuf>,
        read: impl Fn() -> Result<T, E> + Send + 'static,
    ) -> Result<Reloadable<T>, E>
    where
        T: Send + Sync + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.watch_merging(label, files, read, |value, _| value)
    }

    /// Like [`watch`](Self::watch), for a value that is also [updated](Reloadable::update). `merge`
    /// combines what was read with the previous value.
    ///
    /// # Errors
    /// Returns the error of the initial `read`.
    pub fn watch_merging<T, E>(
        &self,
        label: &'static str,
        files: Vec<PathBuf>,
        read: impl Fn() -> Result<T, E> + Send + 'static,
        merge: fn(T, &T) -> T,
    ) -> Result<Reloadable<T>, E>
    where
        T: Send + Sync + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        // Take the stamps before reading, so that the next poll detects a concurrent change.
        let loaded_stamps = file_stamps(&files);
        let value = Reloadable::fixed(read()?);
        let shared = value.clone();
        let reload = move || match read() {
            Ok(value) => {
                shared.update(|previous| merge(value, previous));
                Ok(())
            }
            Err(error) => Err(tepui_errors::chain(&*error.into())),
        };
        let source = WatchedFiles {
            label,
            files,
            polled_stamps: loaded_stamps.clone(),
            loaded_stamps,
            reload: Box::new(reload),
        };
        self.lock().push(source);
        Ok(value)
    }

    /// Requests an immediate reload of all files, whether or not they have changed.
    pub fn request_reload(&self) {
        self.0.reload_requested.notify_one();
    }

    /// Installs a SIGHUP handler that requests a reload. Does nothing if stdin is a terminal, so
    /// that the process still exits when its terminal closes.
    ///
    /// # Errors
    /// The signal handler cannot be installed.
    pub fn reload_on_sighup(&self) -> std::io::Result<()> {
        if std::io::stdin().is_terminal() {
            return Ok(());
        }
        let mut hangup = signal(SignalKind::hangup())?;
        let reloader = self.clone();
        tokio::spawn(async move {
            while hangup.recv().await.is_some() {
                reloader.request_reload();
            }
        });
        Ok(())
    }

    /// Polls the files until `stop` is signaled.
    pub async fn run(self, stop: ShutdownSignal) {
        loop {
            let forced = tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => false,
                () = self.0.reload_requested.notified() => true,
                () = stop.stopped() => return,
            };
            let reloader = self.clone();
            // A panic is logged and does not affect the next poll.
            let _ = tokio::task::spawn_blocking(move || reloader.poll(forced)).await;
        }
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Vec<WatchedFiles>> {
        self.0.sources.lock()
    }

    fn poll(&self, forced: bool) {
        for source in self.lock().iter_mut() {
            let stamps = file_stamps(&source.files);
            let is_stable = stamps == source.polled_stamps;
            source.polled_stamps.clone_from(&stamps);
            if !forced && (stamps == source.loaded_stamps || !is_stable) {
                continue;
            }
            source.loaded_stamps = stamps;
            let what = source.label;
            match (source.reload)() {
                Ok(()) => tracing::info!(what, "reloaded from disk"),
                Err(error) => {
                    tracing::error!(what, error, "reload failed; keeping the previous value")
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Watches a temporary file that contains a number.
    fn watched_number() -> (tempfile::TempDir, PathBuf, Reloader, Reloadable<u32>) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("number");
        fs::write(&path, "1").unwrap();
        let reload = Reloader::default();
        let read = path.clone();
        let read = move || -> Result<u32, Box<dyn Error + Send + Sync>> {
            Ok(fs::read_to_string(&read)?.parse()?)
        };
        let value = reload.watch("--number", vec![path.clone()], read).unwrap();
        (dir, path, reload, value)
    }

    /// Replaces a file by renaming, so that the change is detected regardless of timestamp
    /// resolution.
    fn replace(path: &Path, contents: &str) {
        let temp = path.with_extension("new");
        fs::write(&temp, contents).unwrap();
        fs::rename(temp, path).unwrap();
    }

    #[test]
    fn changed_file_is_reloaded_once_stable() {
        let (_dir, path, reload, value) = watched_number();
        replace(&path, "2");
        reload.poll(false);
        assert_eq!(*value.current(), 1, "the file may still be incomplete");
        reload.poll(false);
        assert_eq!(*value.current(), 2);
    }

    #[test]
    fn invalid_file_keeps_previous_value() {
        let (_dir, path, reload, value) = watched_number();
        replace(&path, "x");
        reload.poll(true);
        fs::remove_file(&path).unwrap();
        reload.poll(true);
        assert_eq!(*value.current(), 1);
        replace(&path, "3");
        reload.poll(true);
        assert_eq!(*value.current(), 3);
    }

    #[tokio::test]
    async fn forced_reload_wakes_waiters() {
        let (_dir, path, reload, mut value) = watched_number();
        let stop = ShutdownSignal::new();
        let running = tokio::spawn(reload.clone().run(stop.clone()));
        replace(&path, "2");
        reload.request_reload();
        assert_eq!(*value.changed().await, 2);
        stop.stop();
        running.await.unwrap();
    }
}
