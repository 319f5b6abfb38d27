//! `--backup_dir`: every master saves its own state at intervals, verifies the file, passes it to
//! `--backup_command` and deletes the oldest ones.

use crate::{
    api::context::AppContext,
    backup::{self, BackupReader},
    flags::MasterFlags,
    shell::replica::ReplicaHandle,
};
use anyhow::{Context as _, Result, anyhow, ensure};
use futures_util::StreamExt as _;
use jiff::{Timestamp, civil::DateTime, tz::TimeZone};
use std::{
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    pin::pin,
    process::Stdio,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering::Relaxed},
    },
    time::Duration,
};
use tepui_service::observability::{health, metrics::Metrics};
use tokio::{fs, io::AsyncWriteExt as _};

/// The end of a backup's name.
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ.backup";
const CLUSTER_ID_CHARS: usize = 8;
const PARTIAL_NAME: &str = "partial";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The longest wait before the next attempt after no file could be saved.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The outcome of this master's backups.
#[derive(Debug, Default)]
pub(crate) struct BackupStatus {
    /// When the newest one was taken, in seconds since the epoch.
    newest: AtomicI64,
    has_failed: AtomicBool,
}

impl BackupStatus {
    pub(crate) fn export_metrics(&self, flags: &MasterFlags, metrics: &mut Metrics) {
        let interval = flags.backup_dir.as_ref().map(|_| flags.backup_interval);
        for (name, value) in [
            (
                health::BACKUP_INTERVAL,
                interval.unwrap_or_default().as_secs_f64(),
            ),
            (health::BACKUP_TIME, self.newest.load(Relaxed) as f64),
            (health::BACKUP_FAILED, self.has_failed.load(Relaxed).into()),
        ] {
            metrics.insert(name.to_owned(), value);
        }
    }
}

/// Takes backups until shutdown.
pub(crate) async fn run(app: Arc<AppContext>, dir: PathBuf) {
    tokio::select! {
        () = repeat(&app, &dir) => {}
        () = app.stop.stopped() => {}
    }
}

/// Waits until this master's state is current, and returns the start of its backups' names. A master
/// that has lost its state and started an empty cluster then deletes none of the earlier cluster's.
async fn wait_for_state(app: &AppContext) -> String {
    loop {
        let state = app.replica.get().map(ReplicaHandle::committed_state);
        let id = state.map(|it| it.cluster().cluster_id.clone());
        let has_leader = app.leadership.borrow().leader.is_some();
        if let Some(id) = id.filter(|it| has_leader && !it.is_empty()) {
            let id = id.chars().filter(char::is_ascii_alphanumeric);
            return format!("tepui-{}-", String::from_iter(id.take(CLUSTER_ID_CHARS)));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn repeat(app: &AppContext, dir: &Path) {
    let (status, interval) = (&app.backups, app.settings.flags.backup_interval);
    let prefix = wait_for_state(app).await;
    // A restart does not take an extra backup, or a crash loop would push out all older ones.
    let newest = list(dir, &prefix).unwrap_or_default().pop();
    let mut delay = newest.map_or(Duration::ZERO, |(time, _)| {
        status.newest.store(time.as_second(), Relaxed);
        let age = Duration::try_from(Timestamp::now().duration_since(time));
        interval.saturating_sub(age.unwrap_or_default())
    });
    loop {
        tokio::time::sleep(delay).await;
        wait_for_state(app).await;
        let time = Timestamp::now();
        let path = dir.join(format!("{prefix}{}", time.strftime(TIME_FORMAT)));
        let outcome;
        (delay, outcome) = match save(app, dir, &path).await {
            Ok(()) => {
                status.newest.store(time.as_second(), Relaxed);
                (
                    interval,
                    finish(&app.settings.flags, dir, &prefix, &path).await,
                )
            }
            Err(error) => {
                let _ = fs::remove_file(dir.join(PARTIAL_NAME)).await;
                (interval.min(MAX_RETRY_DELAY), Err(error))
            }
        };
        status.has_failed.store(outcome.is_err(), Relaxed);
        if let Err(error) = outcome {
            tracing::error!(error = format!("{error:#}"), "the scheduled backup failed");
        }
    }
}

/// Returns the backups in a directory, the oldest first. Other files are not touched.
fn list(dir: &Path, prefix: &str) -> Result<Vec<(Timestamp, PathBuf)>> {
    let entries = std::fs::read_dir(dir)?.flatten();
    let backups = entries.filter_map(|entry| {
        let name = entry.file_name();
        let time = DateTime::strptime(TIME_FORMAT, name.to_str()?.strip_prefix(prefix)?).ok()?;
        Some((TimeZone::UTC.to_timestamp(time).ok()?, entry.path()))
    });
    let mut backups = Vec::from_iter(backups);
    backups.sort();
    Ok(backups)
}

/// Writes a backup, and gives it its name once its state can be loaded.
pub(crate) async fn save(app: &AppContext, dir: &Path, path: &Path) -> Result<()> {
    let partial = dir.join(PARTIAL_NAME);
    let write = async {
        fs::create_dir_all(dir).await?;
        let mut options = fs::File::options();
        let options = options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(&partial).await?;
        let mut chunks = pin!(backup::stream(&app.peers).map_err(|it| anyhow!(it))?);
        let work_dir = &app.settings.work_dir;
        let shares_disk = file.metadata().await?.dev() == fs::metadata(work_dir).await?.dev();
        while let Some(chunk) = chunks.next().await {
            // All masters would fill their disks at about the same time, and stop.
            ensure!(
                !shares_disk
                    || health::free_bytes(work_dir).is_none_or(|it| it >= health::MIN_FREE_BYTES),
                "the rest of its disk is kept for --work_dir; delete old backups, and lower --backup_keep"
            );
            file.write_all(&chunk?).await?;
        }
        file.flush().await?;
        anyhow::Ok(file.sync_all().await?)
    };
    let written = write.await;
    written.with_context(|| format!("--backup_dir: cannot write to {}", dir.display()))?;
    let (file, keys) = (partial.clone(), app.peers.keys.clone());
    let verify = move || BackupReader::open(&file, &keys)?.load_state().map(drop);
    let verified = tokio::task::spawn_blocking(verify).await?;
    verified.context("the new backup cannot be read")?;
    fs::rename(&partial, path).await?;
    Ok(fs::File::open(dir).await?.sync_all().await?)
}

/// Deletes the backups beyond `--backup_keep`, and runs `--backup_command` on the new one.
async fn finish(flags: &MasterFlags, dir: &Path, prefix: &str, new: &Path) -> Result<()> {
    let others = list(dir, prefix)?
        .into_iter()
        .rev()
        .filter(|it| it.1 != new);
    let kept = usize::try_from(flags.backup_keep - 1).unwrap_or(usize::MAX);
    for (_, old) in others.skip(kept) {
        let removed = fs::remove_file(&old).await;
        removed.with_context(|| format!("cannot delete {}", old.display()))?;
    }
    let Some(command) = &flags.backup_command else {
        return Ok(());
    };
    let mut shell = tokio::process::Command::new("/bin/sh");
    shell.args(["-c", command]).env("TEPUI_BACKUP", new);
    let running = shell.stdin(Stdio::null()).kill_on_drop(true).status();
    let status = tokio::time::timeout(COMMAND_TIMEOUT, running).await;
    let status = status.context("--backup_command did not end within 30 minutes")??;
    ensure!(status.success(), "--backup_command failed: {status}");
    Ok(())
}
