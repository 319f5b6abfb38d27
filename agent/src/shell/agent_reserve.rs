//! The disk space that an agent takes in advance. On a full disk, it keeps the checkpoints writable,
//! and gives the running tasks room once whoever filled the disk has been stopped.

use crate::{resources::disk_space, shell::counters::AgentCounters};
use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tepui_safe_fs::DiskReserve;
use tokio::{task::spawn_blocking, time::sleep};

/// Longer than the checkpoint barrier's retry interval, so that it uses one piece before the next.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// One part in this many of the reserve is only for checkpoints.
const CHECKPOINT_DIVISOR: u64 = 4;

pub(crate) struct AgentReserve {
    reserve: DiskReserve,
    work_dir: PathBuf,
}

impl AgentReserve {
    pub(crate) fn new(work_dir: &Path) -> AgentReserve {
        AgentReserve {
            reserve: DiskReserve::new(work_dir.join("agent-reserve")),
            work_dir: work_dir.to_owned(),
        }
    }

    /// Keeps the reserve complete while the disk has room, until aborted.
    pub(crate) async fn run(
        self: Arc<Self>,
        checkpoints_failing: Arc<AtomicBool>,
        counters: Arc<AgentCounters>,
    ) {
        // Any other agent is a guest on its host, and its tasks could delete the reserve.
        if !tepui_containerizer::users::is_root() {
            return;
        }
        let mut has_warned = false;
        loop {
            let (this, is_failing) = (self.clone(), checkpoints_failing.load(Relaxed));
            let adjust = move || (this.adjust(is_failing), this.reserve.bytes());
            let Ok((result, bytes)) = spawn_blocking(adjust).await else {
                return;
            };
            counters.disk_reserve_bytes.store(bytes, Relaxed);
            if let Err(error) = result
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!(%error, "cannot reserve disk space in --work_dir");
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn adjust(&self, are_checkpoints_failing: bool) -> std::io::Result<()> {
        if are_checkpoints_failing {
            self.reserve.release(DiskReserve::PIECE_BYTES);
            return Ok(());
        }
        let space = disk_space(&self.work_dir).unwrap_or_default();
        self.reserve.fill(space.room().bytes)
    }

    /// On a full disk, frees the space for a start that rewrites checkpoints of `log_bytes`.
    pub(crate) fn make_room_to_start(&self, log_bytes: u64) {
        let needed = log_bytes.saturating_add(DiskReserve::PIECE_BYTES);
        self.reserve.make_room(needed);
    }

    /// On a full disk, frees all but the checkpoints' part. Blocks on disk I/O.
    pub(super) fn share_if_full(&self) {
        let reserve = &self.reserve;
        let spare = (reserve.bytes()).saturating_sub(reserve.capacity() / CHECKPOINT_DIVISOR);
        let is_full = (reserve.free_bytes()).is_some_and(|free| free < spare / CHECKPOINT_DIVISOR);
        if is_full && reserve.release(spare) {
            tracing::warn!(
                mebibytes = spare >> 20,
                "the disk is full: releasing reserved space for the running tasks"
            );
        }
    }
}
