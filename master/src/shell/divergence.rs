//! Recovery of a master whose applied state differs from the leader's.
//!
//! Log entries periodically carry the leader's state hash. On a mismatch this master must not apply,
//! serve or flush anything more. It writes a marker file and stops, and the binary executes itself
//! again. The next start consumes the marker and replaces the applied state with a snapshot from
//! a master that has applied the entry, and so has passed the same check. The Raft log, term and vote
//! are kept.
//!
//! The marker is not needed for safety: without it, replaying the log detects the mismatch again. It
//! lasts for one start only, so that a restart with another release gets to replay the log.

use crate::shell::peers::PeerContext;
use std::{
    os::unix::process::CommandExt,
    path::Path,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tepui_replication::FatalReplicaError;
use tepui_state::ApplyError;

/// Name of the marker file in the store directory.
const MARKER_FILE: &str = "DIVERGED";

/// Metrics of the recovery.
#[derive(Debug, Default)]
pub(crate) struct DivergenceMetrics {
    /// The state has diverged, and this master waits for a snapshot.
    pub(crate) is_diverged: AtomicBool,
    /// Diverged states that were replaced. The marker carries the count across the restart.
    pub(crate) replacements: AtomicU64,
}

impl DivergenceMetrics {
    /// Returns the delay before fetching a snapshot: a second for each earlier replacement, up to a
    /// minute. A bug that diverges again at once must not keep the leader sending snapshots.
    pub(crate) fn backoff(&self) -> Duration {
        Duration::from_secs(self.replacements.load(Ordering::Relaxed).min(60))
    }

    /// Records that a snapshot was installed. It counts as a replacement only if the state had
    /// diverged, not if it was corrupted.
    pub(crate) fn snapshot_installed(&self) {
        let was_diverged = self.is_diverged.swap(false, Ordering::Relaxed);
        self.replacements
            .fetch_add(u64::from(was_diverged), Ordering::Relaxed);
    }
}

/// Handler of the replica's fatal errors: stops the master on divergence, and passes any other error
/// to `fallback`.
pub(crate) fn on_fatal(
    peers: Arc<PeerContext>,
    fallback: Arc<dyn Fn(&FatalReplicaError) + Send + Sync>,
) -> impl Fn(&FatalReplicaError) + Send + Sync {
    move |fatal| {
        let FatalReplicaError::Apply { index, source } = fatal else {
            return fallback(fatal);
        };
        let Some(ApplyError::Diverged { .. }) = source.downcast_ref() else {
            return fallback(fatal);
        };
        let cause = format!("log entry {index}: {source}");
        if peers.members.borrow().ids().len() < 2 {
            return peers.stop_with_error(format!("{cause}. {MANUAL_RECOVERY}"));
        }
        let replacements = peers.divergence.replacements.load(Ordering::Relaxed);
        match std::fs::write(
            peers.store_dir.join(MARKER_FILE),
            format!("{index} {replacements}"),
        ) {
            Ok(()) => peers.stop_with_error(format!(
                "{cause}; after a restart this master replaces its state with a snapshot"
            )),
            Err(error) => peers.stop_with_error(format!(
                "{cause}; cannot write {MARKER_FILE} in {}: {error}",
                peers.store_dir.display()
            )),
        }
    }
}

/// The remedy when no other master can send a snapshot.
pub(crate) const MANUAL_RECOVERY: &str = "If no other master has a valid state, restore a backup, \
     or stop all masters and keep the state of one with `tepui master recover`";

/// Removes the marker, and returns the index of the entry whose hash did not match.
pub(crate) fn take_marker(peers: &PeerContext) -> Option<u64> {
    let path = peers.store_dir.join(MARKER_FILE);
    let marker = std::fs::read_to_string(&path).ok()?;
    // If removal fails, the next start merely fetches an unnecessary snapshot.
    let _ = std::fs::remove_file(path);
    let (index, replacements) = marker.split_once(' ')?;
    let counter = &peers.divergence.replacements;
    counter.store(replacements.parse().ok()?, Ordering::Relaxed);
    index.parse().ok()
}

/// Replaces this process with a new master if it stopped because of divergence. Returns otherwise, or
/// when that fails.
pub(crate) fn restart_if_marked(store: &Path) {
    if !store.join(MARKER_FILE).exists() {
        return;
    }
    // The path keeps the process name. It is gone if the file was replaced by an upgrade.
    let program = std::env::current_exe().ok().filter(|it| it.exists());
    let mut arguments = std::env::args_os();
    let error = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()))
        .arg0(arguments.next().unwrap_or_default())
        .args(arguments)
        .exec();
    tracing::error!(%error, "cannot restart automatically: start this master again");
}
