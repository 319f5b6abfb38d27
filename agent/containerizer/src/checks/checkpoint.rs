//! Checkpoints the state of a task's checks in the runtime file `checks`, for agent recovery.
//!
//! The file holds the last result of each probe and changes with every check, which can be hundreds
//! of times per second. It is therefore written at most once per second, and also before any event
//! is emitted, so that a restarted agent never repeats an outdated result. Results that were
//! neither reported nor written before a crash are rediscovered by the next check.

use super::{machine::HealthState, probe::ProbeState};
use crate::runtime::{read_json, write_json};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    time::{Duration, Instant},
};
use tokio::sync::Notify;

/// Minimum time between two writes, unless flushed explicitly.
const MIN_WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// The content of the `checks` file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct CheckCheckpoint {
    pub health: HealthState,
    pub check_last_ms: u64,
    #[serde(default)]
    pub probes: BTreeMap<String, ProbeState>,
}

/// Holds the check state and coalesces writes to its file.
pub(super) struct CheckCheckpointer {
    file: PathBuf,
    state: Mutex<CheckpointerState>,
    flush_needed: Notify,
}

struct CheckpointerState {
    checkpoint: CheckCheckpoint,
    last_write: Option<Instant>,
    is_flushed: bool,
}

impl CheckCheckpointer {
    /// Loads the file if it exists. An unreadable file only causes the initial delay to be
    /// repeated.
    pub fn new(file: PathBuf) -> CheckCheckpointer {
        let state = CheckpointerState {
            checkpoint: read_json(&file).unwrap_or_default().unwrap_or_default(),
            last_write: None,
            is_flushed: true,
        };
        CheckCheckpointer {
            file,
            state: Mutex::new(state),
            flush_needed: Notify::new(),
        }
    }

    /// Returns a copy of the current state, which initially is the recovered one.
    pub fn current(&self) -> CheckCheckpoint {
        self.state.lock().checkpoint.clone()
    }

    /// Updates the state. The file is written immediately or within a second.
    pub fn update(&self, change: impl FnOnce(&mut CheckCheckpoint)) {
        let mut state = self.state.lock();
        change(&mut state.checkpoint);
        state.is_flushed = false;
        if state
            .last_write
            .is_some_and(|it| it.elapsed() < MIN_WRITE_INTERVAL)
        {
            self.flush_needed.notify_one()
        } else {
            self.write_if_dirty(&mut state)
        }
    }

    /// Writes any pending changes now.
    pub fn flush(&self) {
        self.write_if_dirty(&mut self.state.lock());
    }

    /// Writes deferred changes in a loop. Never returns.
    pub async fn run_flush_loop(&self) {
        loop {
            self.flush_needed.notified().await;
            tokio::time::sleep(MIN_WRITE_INTERVAL).await;
            self.flush();
        }
    }

    fn write_if_dirty(&self, state: &mut CheckpointerState) {
        if state.is_flushed {
            return;
        }
        match write_json(&self.file, &state.checkpoint) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(file = %self.file.display(), %error, "cannot checkpoint the state of the task's checks");
            }
            // `NotFound` means that the container has been removed.
            _ => {}
        }
        state.last_write = Some(Instant::now());
        state.is_flushed = true;
    }
}

/// Flushes the latest state when the agent shuts down.
impl Drop for CheckCheckpointer {
    fn drop(&mut self) {
        self.flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn rapid_updates_are_coalesced() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join("checks");
        let read_from_file = || CheckCheckpointer::new(file.clone()).current().check_last_ms;
        let checkpointer = CheckCheckpointer::new(file.clone());
        for time_ms in 1..=1000 {
            checkpointer.update(|it| it.check_last_ms = time_ms);
        }
        assert!(read_from_file() < 1000);
        checkpointer.flush();
        assert_eq!(read_from_file(), 1000);
        checkpointer.update(|it| it.check_last_ms = 1001);
        let _ = tokio::time::timeout(MIN_WRITE_INTERVAL * 2, checkpointer.run_flush_loop()).await;
        assert_eq!(read_from_file(), 1001);
        checkpointer.update(|it| it.check_last_ms = 1002);
        drop(checkpointer);
        assert_eq!(read_from_file(), 1002);
    }
}
