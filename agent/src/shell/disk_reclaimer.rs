//! Frees disk space. Under disk pressure it deletes old sandboxes, the fetcher cache, unused images
//! and released volumes, in this order, and as a last resort has a task evicted. With
//! `--image_gc_config` it also removes images earlier. It purges released volumes when their
//! retention ends.

use crate::{
    image_gc_config::ImageGcConfig,
    resources::{disk_space, disk_usage},
    shell::{
        conditions::{DISK_INTERVAL, HostConditions},
        disk_watcher::ScanRequest,
        gc::SandboxCollector,
        volumes::VolumeManager,
    },
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tepui_agent_machine::disk_pressure::DiskSpace;
use tepui_containerizer::Containerizer;
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};

/// How long an eviction waits for the removal of images. The engine may hang on a full disk.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the reclaimer waits for a scan of the containers and volumes.
const SCAN_TIMEOUT: Duration = Duration::from_secs(3);
/// A scan of the images and sandboxes is followed by a pause this many times as long, because pressure that
/// no task has caused can last for days.
const SCAN_PAUSE_FACTOR: u32 = 4;
const MAX_SCAN_PAUSE: Duration = Duration::from_secs(30);
/// Interval between checks of the released volumes' ages and PATH disks.
const VOLUME_INTERVAL: Duration = Duration::from_secs(1);

/// Frees disk space in the background.
pub(crate) struct DiskReclaimer {
    pub(crate) conditions: watch::Receiver<HostConditions>,
    pub(crate) containerizer: Containerizer,
    pub(crate) collector: Arc<SandboxCollector>,
    pub(crate) scan_requests: mpsc::Sender<ScanRequest>,
    pub(crate) volumes: Arc<VolumeManager>,
    pub(crate) work_dir: PathBuf,
    pub(crate) image_gc: Option<ImageGcConfig>,
}

impl DiskReclaimer {
    /// Runs until aborted.
    pub(crate) async fn run(self) {
        let this = Arc::new(self);
        tokio::join!(
            this.relieve_pressure(),
            this.keep_image_headroom(),
            this.purge_volumes()
        );
    }

    async fn relieve_pressure(self: &Arc<Self>) {
        let mut conditions = self.conditions.clone();
        let mut next_scan = Instant::now();
        // The condition does not say which file system is under pressure.
        let mut full_dirs = Vec::new();
        let mut has_just_begun = true;
        while conditions.wait_for(|it| it.disk_pressure).await.is_ok() {
            // A team that is above its limit goes before the others' old sandboxes and images.
            if has_just_begun && self.request_scan(Vec::new()).await {
                sleep(DISK_INTERVAL).await;
                continue;
            }
            // The panic hook has already reported any panic; do not propagate it.
            let this = self.clone();
            let free_files = move || {
                let spaces = this.monitored_dirs().into_iter();
                let spaces = spaces.filter_map(|dir| Some((disk_space(&dir)?, dir)));
                let dirs = dirs_under_pressure(spaces.collect(), &full_dirs);
                this.free_files();
                dirs
            };
            full_dirs = spawn_blocking(free_files).await.unwrap_or_default();
            let (this, start) = (self.clone(), Instant::now());
            if start >= next_scan {
                let _ = timeout(IMAGE_TIMEOUT, self.remove_images_until(has_room)).await;
                let dirs = full_dirs.clone();
                let purge = move || {
                    for dir in &dirs {
                        this.volumes.released.make_room(dir);
                    }
                };
                let _ = spawn_blocking(purge).await;
                self.request_scan(full_dirs.clone()).await;
                next_scan =
                    Instant::now() + (start.elapsed() * SCAN_PAUSE_FACTOR).min(MAX_SCAN_PAUSE);
            }
            sleep(DISK_INTERVAL).await;
            has_just_begun = !conditions.borrow().disk_pressure;
            if has_just_begun {
                full_dirs.clear();
            }
        }
    }

    /// Has the watcher scan the disk and evict. Returns whether an evicted container is about to
    /// free space.
    async fn request_scan(&self, exhausted_dirs: Vec<PathBuf>) -> bool {
        let (done, answer) = oneshot::channel();
        let request = ScanRequest {
            exhausted_dirs,
            done,
        };
        // A long scan must not keep the reclaimer from deleting what it can.
        let exchange = async {
            self.scan_requests.send(request).await.ok()?;
            answer.await.ok()
        };
        timeout(SCAN_TIMEOUT, exchange).await == Ok(Some(true))
    }

    fn monitored_dirs(&self) -> Vec<PathBuf> {
        monitored_dirs(&self.containerizer, &self.work_dir)
    }

    /// Purges released volumes when they expire, or when a PATH disk is nearly full. Such a disk
    /// has nothing else to delete first.
    async fn purge_volumes(self: &Arc<Self>) {
        loop {
            let this = self.clone();
            let purge = move || {
                let released = &this.volumes.released;
                released.expire();
                for dir in released.file_systems(&this.monitored_dirs()) {
                    if disk_space(&dir).is_some_and(|it| it.is_nearly_full()) {
                        released.make_room(&dir);
                    }
                }
            };
            let _ = spawn_blocking(purge).await;
            sleep(VOLUME_INTERVAL).await;
        }
    }

    async fn keep_image_headroom(&self) {
        let Some(config) = &self.image_gc else { return };
        let max_usage = 1.0 - config.headroom;
        loop {
            sleep(config.interval).await;
            self.remove_images_until(move |dir| disk_usage(dir).is_none_or(|it| it <= max_usage))
                .await;
        }
    }

    /// Deletes old sandboxes and then the fetcher cache, as far as needed. Blocks on disk I/O.
    fn free_files(&self) {
        self.collector.collect_until(|| has_room(&self.work_dir));
        if !has_room(&self.work_dir) {
            self.containerizer.clear_fetcher_cache();
        }
    }

    /// Removes unused images until `is_enough` holds for the directory that stores them.
    async fn remove_images_until(&self, is_enough: impl Fn(&Path) -> bool + Copy + Send + 'static) {
        let holds_for = |dir: PathBuf| {
            move || {
                let dir = dir.clone();
                async move {
                    spawn_blocking(move || is_enough(&dir))
                        .await
                        .unwrap_or(true)
                }
            }
        };
        let containerizer = &self.containerizer;
        if let Some(dir) = containerizer.image_store_dir()
            && let Err(error) = containerizer.prune_image_store(&[], holds_for(dir)).await
        {
            tracing::debug!(%error, "cannot remove unused images");
        }
        let is_engine_up = !self.conditions.borrow().engine_down;
        if let Some(root) = containerizer.engine_data_root().filter(|_| is_engine_up)
            && let Err(error) = containerizer.prune_images(&[], holds_for(root)).await
        {
            tracing::debug!(%error, "cannot remove unused images");
        }
    }
}

/// Returns the directories whose file systems set the disk pressure condition.
pub(super) fn monitored_dirs(containerizer: &Containerizer, work_dir: &Path) -> Vec<PathBuf> {
    let dirs = [
        containerizer.engine_data_root(),
        containerizer.image_store_dir(),
        Some(work_dir.to_owned()),
    ];
    dirs.into_iter().flatten().collect()
}

/// Returns the directories that cause the agent's disk pressure, given those that did before.
fn dirs_under_pressure(mut spaces: Vec<(DiskSpace, PathBuf)>, before: &[PathBuf]) -> Vec<PathBuf> {
    let is_full =
        |(space, dir): &(DiskSpace, PathBuf)| space.is_under_pressure(before.contains(dir));
    if spaces.iter().any(is_full) {
        spaces.retain(is_full);
    } else {
        // Some space was freed before the first look, such as the agent's reserve, but not enough.
        spaces.retain(|(space, _)| !space.has_room());
    }
    spaces.into_iter().map(|(_, dir)| dir).collect()
}

/// Returns whether the file system of `dir` is clear of pressure, or cannot be measured.
pub(super) fn has_room(dir: &Path) -> bool {
    disk_space(dir).is_none_or(|it| it.has_room())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_agent_machine::disk_pressure::DiskAmount;

    fn under_pressure(free_percents: [u64; 2]) -> Vec<PathBuf> {
        let spaces = free_percents.map(|free| {
            let (total, free_space) = (DiskAmount::of_bytes(100), DiskAmount::of_bytes(free));
            let space = DiskSpace {
                total,
                free: free_space,
            };
            (space, PathBuf::from(free.to_string()))
        });
        dirs_under_pressure(spaces.into(), &[])
    }

    #[test]
    fn a_disk_that_has_partly_recovered_is_still_found() {
        assert_eq!(under_pressure([5, 12]), [Path::new("5")]);
        assert_eq!(under_pressure([50, 12]), [Path::new("12")]);
    }
}
