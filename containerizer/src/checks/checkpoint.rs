//! The file `checks`: what the next agent has to know of a task's checks.
//!
//! It has the last answer to each probe, and changes with each look, of which there may be hundreds in a second.
//! So it is written once a second at most, and before anything is told: the next agent must not tell again what has
//! changed since. What an agent that is killed had neither told nor written, the next one finds out anew.

use super::{machine::HealthState, probe::ProbeState};
use crate::{
    containerizer::lock,
    runtime::{read_json, write_json},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    sync::Mutex,
    time::{Duration, Instant},
};
use tokio::sync::Notify;

/// Time between two writes.
const MIN_WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// What is in the file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct CheckCheckpoint {
    pub health: HealthState,
    pub check_last_ms: u64,
    #[serde(default)]
    pub probes: BTreeMap<String, ProbeState>,
}

/// Keeps the file.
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
    /// Of a file that may be there; one that cannot be read costs a first delay, no more.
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

    /// What an earlier agent has left.
    pub fn current(&self) -> CheckCheckpoint {
        lock(&self.state).checkpoint.clone()
    }

    /// Changes it; the file follows at once, or within a second.
    pub fn update(&self, change: impl FnOnce(&mut CheckCheckpoint)) {
        let mut state = lock(&self.state);
        change(&mut state.checkpoint);
        state.is_flushed = false;
        match state
            .last_write
            .is_some_and(|it| it.elapsed() < MIN_WRITE_INTERVAL)
        {
            true => self.flush_needed.notify_one(),
            false => self.write_if_dirty(&mut state),
        }
    }

    /// Writes what waits now.
    pub fn flush(&self) {
        self.write_if_dirty(&mut lock(&self.state));
    }

    /// Writes what waits, again and again. Never ends.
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
            // Its container is removed.
            _ => {}
        }
        state.last_write = Some(Instant::now());
        state.is_flushed = true;
    }
}

/// An agent that stops leaves the newest.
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
