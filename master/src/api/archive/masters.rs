//! The leader stores a backup of the masters' state in the archive, at `--backup_interval`.

use super::{Archive, next_turn, now};
use crate::{api::context::AppContext, scheduled_backups};
use anyhow::{Result, ensure};
use futures_util::TryStreamExt as _;
use jiff::Timestamp;
use std::{
    path::Path,
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};
use tepui_archive::{Kind, layout};
use tepui_archive_store::{Object, StoreError};
use tokio::{fs, io::AsyncWriteExt as _};

/// The directory in the work directory in which a backup is verified.
const STAGING_DIR: &str = "archive-backup";
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// How the masters' backups in an archive stand.
#[derive(Debug, Default)]
pub(super) struct BackupState {
    /// In seconds since the epoch.
    pub newest_at: Option<u64>,
    pub problem: Option<String>,
    next_at: Option<Instant>,
}

pub(super) async fn run(app: &AppContext) {
    loop {
        let archive = next_turn(app).await;
        if archive
            .masters_backup
            .lock()
            .next_at
            .is_some_and(|time| Instant::now() < time)
        {
            continue;
        }
        let (interval, dir) = (
            app.settings.flags.backup_interval,
            app.settings.work_dir.join(STAGING_DIR),
        );
        let outcome = back_up_if_due(app, &archive, &dir, interval).await;
        let _ = fs::remove_dir_all(&dir).await;
        let mut state = archive.masters_backup.lock();
        let wait = match outcome {
            Ok(newest_at) => {
                (state.newest_at, state.problem) = (Some(newest_at), None);
                interval.saturating_sub(Duration::from_secs(now().saturating_sub(newest_at)))
            }
            Err(error) => {
                state.problem = Some(format!("{error:#}"));
                tracing::error!(
                    error = state.problem,
                    "cannot store a backup in the archive"
                );
                interval.min(RETRY_INTERVAL)
            }
        };
        state.next_at = Some(Instant::now() + wait);
    }
}

/// Returns the time of the newest backup.
async fn back_up_if_due(
    app: &AppContext,
    archive: &Archive,
    dir: &Path,
    interval: Duration,
) -> Result<u64> {
    ensure!(
        app.peers.keys.current.is_some(),
        "only encrypted backups are stored there, and the masters have no --encryption_key_file"
    );
    let newest = archive.newest_masters_backup().await?.map(|(time, _)| time);
    if let Some(time) = newest.filter(|time| now().abs_diff(*time) < interval.as_secs()) {
        return Ok(time);
    }
    let name = format!(
        "{}{}",
        Timestamp::now().strftime(layout::TIME_FORMAT),
        layout::MASTERS_SUFFIX
    );
    scheduled_backups::save(app, dir, &dir.join(&name)).await?;
    let mut file = fs::File::open(dir.join(&name)).await?;
    let (key, bytes) = (
        format!("{}/{name}", Kind::Masters.name()),
        file.metadata().await?.len(),
    );
    let mut object = archive.store.writer(&key, bytes)?;
    if let Err(error) = tokio::io::copy(&mut file, &mut object).await {
        let _ = object.abort().await;
        return Err(error.into());
    }
    object.shutdown().await?;
    archive.new_bytes.fetch_add(bytes, Relaxed);
    Ok(now())
}

impl Archive {
    /// Returns its time and its key.
    pub(super) async fn newest_masters_backup(&self) -> Result<Option<(u64, String)>, StoreError> {
        let objects: Vec<Object> = self.store.list(Kind::Masters.name()).try_collect().await?;
        let backups = objects
            .into_iter()
            .filter_map(|object| Some((layout::masters_backup_time(&object.key)?, object.key)));
        Ok(backups.max())
    }
}
