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
const PAUSE: Duration = Duration::from_secs(1);

/// What is in the file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Kept {
    pub health: HealthState,
    pub check_last_ms: u64,
    #[serde(default)]
    pub probes: BTreeMap<String, ProbeState>,
}

/// Keeps the file.
pub(super) struct Keeper {
    file: PathBuf,
    state: Mutex<State>,
    waits: Notify,
}

struct State {
    kept: Kept,
    written: Option<Instant>,
    is_written: bool,
}

impl Keeper {
    /// Of a file that may be there; one that cannot be read costs a first delay, no more.
    pub fn new(file: PathBuf) -> Keeper {
        let state = State {
            kept: read_json(&file).unwrap_or_default().unwrap_or_default(),
            written: None,
            is_written: true,
        };
        Keeper {
            file,
            state: Mutex::new(state),
            waits: Notify::new(),
        }
    }

    /// What an earlier agent has left.
    pub fn kept(&self) -> Kept {
        lock(&self.state).kept.clone()
    }

    /// Changes it; the file follows at once, or within a second.
    pub fn keep(&self, change: impl FnOnce(&mut Kept)) {
        let mut state = lock(&self.state);
        change(&mut state.kept);
        state.is_written = false;
        match state.written.is_some_and(|it| it.elapsed() < PAUSE) {
            true => self.waits.notify_one(),
            false => self.write(&mut state),
        }
    }

    /// Writes what waits now.
    pub fn flush(&self) {
        self.write(&mut lock(&self.state));
    }

    /// Writes what waits, again and again. Never ends.
    pub async fn follow(&self) {
        loop {
            self.waits.notified().await;
            tokio::time::sleep(PAUSE).await;
            self.flush();
        }
    }

    fn write(&self, state: &mut State) {
        if state.is_written {
            return;
        }
        match write_json(&self.file, &state.kept) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(file = %self.file.display(), %error, "keep check times");
            }
            // Its container is removed.
            _ => {}
        }
        state.written = Some(Instant::now());
        state.is_written = true;
    }
}

/// An agent that stops leaves the newest.
impl Drop for Keeper {
    fn drop(&mut self) {
        self.flush();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn many_looks_are_written_once() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let file = folder.path().join("checks");
        let in_file = || Keeper::new(file.clone()).kept().check_last_ms;
        let keeper = Keeper::new(file.clone());
        for look in 1..=1000 {
            keeper.keep(|it| it.check_last_ms = look);
        }
        assert!(in_file() < 1000);
        keeper.flush();
        assert_eq!(in_file(), 1000);
        keeper.keep(|it| it.check_last_ms = 1001);
        let _ = tokio::time::timeout(PAUSE * 2, keeper.follow()).await;
        assert_eq!(in_file(), 1001);
        keeper.keep(|it| it.check_last_ms = 1002);
        drop(keeper);
        assert_eq!(in_file(), 1002);
    }
}
