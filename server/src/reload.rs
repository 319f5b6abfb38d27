//! What files say, read again when they change: accounts, rules, certificates.
//!
//! Each is a [`Live`] value. Who needs it asks for what holds [now](Live::now), once for each
//! decision, or waits for a [change](Live::changed). A process has one [`Reload`], which looks at the
//! files every few seconds, and at once when it is [asked](Reload::ask), as binaries do at SIGHUP.
//!
//! ```
//! # fn read(path: &std::path::Path) -> std::io::Result<String> { std::fs::read_to_string(path) }
//! use tepui_server::reload::Reload;
//!
//! let reload = Reload::default();
//! let path = std::path::PathBuf::from("/proc/version");
//! let text = reload.live("--file", vec![path.clone()], move || read(&path))?;
//! assert!(text.now().contains("Linux"));
//! // Later: tokio::spawn(reload.run(stop));
//! # Ok::<(), std::io::Error>(())
//! ```
//!
//! # Invariants
//!
//! - A value is replaced as a whole or not at all: while its files are wrong, what was read before
//!   holds, and the log says so once for each change.
//! - Files are read when they have been the same at two looks: whoever writes a certificate and then
//!   its key is not caught in between.

use crate::listener::ShutdownSignal;
use std::{
    error::Error,
    fmt, fs,
    io::IsTerminal as _,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{Notify, watch},
};

/// Between two looks at the files.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A value that may be replaced while the process runs. Copies see the same.
#[derive(Debug)]
pub struct Reloadable<T>(watch::Receiver<Arc<T>>);

impl<T> Clone for Reloadable<T> {
    fn clone(&self) -> Self {
        Reloadable(self.0.clone())
    }
}

impl<T> Reloadable<T> {
    /// One that stays as it is.
    pub fn fixed(value: T) -> Reloadable<T> {
        Reloadable(watch::channel(Arc::new(value)).1)
    }

    /// What holds now.
    pub fn current(&self) -> Arc<T> {
        self.0.borrow().clone()
    }

    /// Waits until something else holds than when this was called last, and gives it. For a value that
    /// stays as it is, that is for ever.
    pub async fn changed(&mut self) -> Arc<T> {
        match self.0.changed().await {
            Ok(()) => self.0.borrow_and_update().clone(),
            Err(_) => std::future::pending().await,
        }
    }
}

/// Everything that a process reads again. Copies are the same.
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
        let sources = sources.unwrap_or_else(PoisonError::into_inner);
        f.debug_set()
            .entries(sources.iter().map(|it| it.label))
            .finish()
    }
}

/// Files that make one value.
struct WatchedFiles {
    label: &'static str,
    files: Vec<PathBuf>,
    /// As they were when they were read, and at the last look.
    loaded_stamps: Vec<Option<FileStamp>>,
    polled_stamps: Vec<Option<FileStamp>>,
    reload: Box<dyn Fn() -> Result<(), String> + Send>,
}

/// What changes with a file's content: the file itself (device, inode), its times and its length.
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
    /// Reads a value now, and again whenever one of its files has changed. `what` names it in the log:
    /// the flag, mostly. `read` may be called on any thread and may wait for the disk.
    ///
    /// # Errors
    /// Those of the first `read`.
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
        // Before it is read: a change in between is seen at the next look.
        let loaded_stamps = file_stamps(&files);
        let (sender, value) = watch::channel(Arc::new(read()?));
        let reload = move || match read() {
            Ok(value) => {
                sender.send_replace(Arc::new(value));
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
        Ok(Reloadable(value))
    }

    /// Has everything read again now, changed or not.
    pub fn request_reload(&self) {
        self.0.reload_requested.notify_one();
    }

    /// Has a binary do that at SIGHUP. One that was started from a terminal keeps that signal's older
    /// meaning: it ends with the terminal.
    ///
    /// # Errors
    /// The signal cannot be listened for.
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

    /// Looks at the files until told to stop.
    pub async fn run(self, stop: ShutdownSignal) {
        loop {
            let forced = tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => false,
                () = self.0.reload_requested.notified() => true,
                () = stop.stopped() => return,
            };
            let reloader = self.clone();
            // Its panics are logged, and the next look is another one.
            let _ = tokio::task::spawn_blocking(move || reloader.poll(forced)).await;
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<WatchedFiles>> {
        let sources = self.0.sources.lock();
        sources.unwrap_or_else(PoisonError::into_inner)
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

    /// A number in a file.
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

    /// Replaces a file, so that its time does not matter.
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
