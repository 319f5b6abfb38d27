//! Sandbox garbage collection. A sandbox is attached under `/files` while it exists, and deleted
//! some time after its container terminates, or sooner when the disk fills.

use super::group_members::LINK_DIRS;
use crate::{config::AgentSettings, resources::disk_usage};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tepui_agent_machine::{gc::SandboxGcSchedule, model::time::WallTime};
use tepui_containerizer::{results::ResultRecord, sandbox, sandbox_paths::SandboxView};
use tepui_service::{http::files::AttachedFiles, observability::settled_clock};

/// Directory in the work directory with the sandboxes of containers that belong to no executor.
pub(crate) const STANDALONE_DIR: &str = "containers";

#[derive(Debug)]
struct GcState {
    /// Sandboxes of live containers, by container ID.
    live: BTreeMap<String, PathBuf>,
    /// Sandboxes of terminated containers, with their termination times.
    ended: SandboxGcSchedule,
    /// Those of `ended` whose last deletion failed.
    undeletable: BTreeSet<String>,
    /// Mount points of the attached volumes, by sandbox.
    volume_paths: BTreeMap<PathBuf, Vec<PathBuf>>,
}

/// Tracks and garbage-collects all sandboxes in the work directory.
#[derive(Debug)]
pub(crate) struct SandboxCollector {
    work_dir: PathBuf,
    files: AttachedFiles,
    state: Mutex<GcState>,
    /// Number of sandboxes deleted.
    pub(crate) succeeded: AtomicU64,
    /// Number of failed deletions.
    pub(crate) failed: AtomicU64,
}

impl SandboxCollector {
    /// Creates an empty collector; [`SandboxCollector::scan`] finds the existing sandboxes.
    pub(crate) fn new(settings: &AgentSettings, files: AttachedFiles) -> SandboxCollector {
        let flags = &settings.flags;
        SandboxCollector {
            work_dir: settings.work_dir.clone(),
            files,
            state: Mutex::new(GcState {
                live: BTreeMap::new(),
                volume_paths: BTreeMap::new(),
                undeletable: BTreeSet::new(),
                ended: SandboxGcSchedule::new(flags.gc_delay, flags.gc_disk_headroom),
            }),
            succeeded: AtomicU64::new(0),
            failed: AtomicU64::new(0),
        }
    }

    fn lock(&self) -> MutexGuard<'_, GcState> {
        self.state.lock()
    }

    /// Finds the sandboxes on disk. Those of `live` containers are kept; the others are scheduled
    /// for deletion based on their modification time. Blocks on disk I/O.
    pub(crate) fn scan(&self, live: &[String]) {
        let mut runs = list_sandboxes(&self.work_dir);
        // The tasks of a group are attached below the group's paths.
        runs.sort_by_key(|it| sandbox::group_of(it).is_some());
        for run in runs {
            // Runs are listed in arbitrary order, so use the `latest` symlink to identify the
            // newest.
            let newest = run.parent().map(|it| fs::canonicalize(it.join("latest")));
            self.attach(&run, newest.and_then(Result::ok).as_deref().unwrap_or(&run));
            let container = container_of(&run);
            let mut state = self.lock();
            if live.contains(&container) {
                state.live.insert(container, run);
            } else if !state.live.contains_key(&container) {
                let modified = fs::metadata(&run).and_then(|it| it.modified());
                // Clamp the time: the task could have set it far in the future.
                let now = SystemTime::now();
                let modified = to_wall_time(modified.unwrap_or(now).min(now));
                state.ended.add(schedule_key(&run), modified);
            }
        }
    }

    /// Registers the sandbox of a starting container and attaches it under `/files`.
    pub(crate) fn register(&self, view: &SandboxView) {
        let run = view.sandbox();
        self.attach(run, run);
        self.attach_volumes(view);
        let mut state = self.lock();
        state.ended.cancel(&schedule_key(run));
        state.live.insert(container_of(run), run.to_owned());
    }

    /// Attaches a run's persistent volumes under `/files` at their mount points, until the run is
    /// released.
    pub(crate) fn attach_volumes(&self, view: &SandboxView) {
        if view.volumes().is_empty() {
            return;
        }
        let mount_points = view.volumes().iter().map(|it| it.mount_point.clone());
        let sandbox = view.sandbox().to_owned();
        self.lock()
            .volume_paths
            .insert(sandbox, mount_points.collect());
        for path in self.virtual_paths(view.sandbox()) {
            for volume in view.volumes() {
                let virtual_path = format!("{path}/{}", volume.mount_point.display());
                self.files.attach(virtual_path, &volume.host_dir);
            }
        }
    }

    /// Detaches a terminated run's volumes and schedules its sandbox for deletion.
    pub(crate) fn release(&self, sandbox: &Path) {
        let volumes = self.lock().volume_paths.remove(sandbox);
        for path in self.virtual_paths(sandbox) {
            for mount_point in volumes.iter().flatten() {
                let mount_point = mount_point.display();
                self.files.detach(&format!("{path}/{mount_point}"));
            }
        }
        let mut state = self.lock();
        if state.live.remove(&container_of(sandbox)).is_some() {
            state
                .ended
                .add(schedule_key(sandbox), WallTime(settled_clock::latest_now()));
        }
    }

    /// Returns the sandbox of a live container.
    pub(crate) fn sandbox_of(&self, container_id: &str) -> Option<PathBuf> {
        self.lock().live.get(container_id).cloned()
    }

    /// Returns all sandboxes, also those from the agent's earlier IDs.
    pub(crate) fn sandboxes(&self) -> Vec<PathBuf> {
        let state = self.lock();
        let ended = state.ended.oldest_first().into_iter().map(PathBuf::from);
        ended.chain(state.live.values().cloned()).collect()
    }

    /// Returns the number of sandboxes scheduled for deletion.
    pub(crate) fn pending(&self) -> usize {
        self.lock().ended.len()
    }

    /// Returns the maximum age of a terminated run's sandbox, which shrinks as the disk fills.
    pub(crate) fn allowed_age(&self) -> Duration {
        let usage = disk_usage(&self.work_dir).unwrap_or(0.0);
        self.lock().ended.max_age(usage)
    }

    /// Attaches `run` under its real path, and `newest` under the executor's two `latest` paths.
    fn attach(&self, run: &Path, newest: &Path) {
        let Some(path) = run.to_str() else { return };
        self.files.attach(path, run);
        if run.starts_with(self.work_dir.join(STANDALONE_DIR)) {
            return;
        }
        if sandbox::group_of(run).is_some() {
            for path in self.paths_in_group(run) {
                self.files.attach(path, run);
            }
            return;
        }
        for latest in run
            .parent()
            .and_then(Path::parent)
            .map_or(vec![], latest_virtual_paths)
        {
            // Detach the previous run's volumes.
            self.files.detach_below(&latest);
            self.files.attach(latest, newest);
        }
    }

    /// Returns the virtual paths that refer to a run.
    fn virtual_paths(&self, run: &Path) -> Vec<String> {
        let latest = run
            .parent()
            .and_then(Path::parent)
            .map_or(vec![], latest_virtual_paths);
        let latest = latest
            .into_iter()
            .filter(|it| self.files.real_path(it).is_some_and(|it| it == run));
        run.to_str()
            .map(str::to_owned)
            .into_iter()
            .chain(latest)
            .chain(self.paths_in_group(run))
            .collect()
    }

    /// Returns the virtual paths at which the sandbox of a group links to a run.
    fn paths_in_group(&self, run: &Path) -> Vec<String> {
        let Some(group) = sandbox::group_of(run) else {
            return Vec::new();
        };
        let group_paths = self.virtual_paths(&group);
        let links = member_links(&group).filter(|(_, target)| target == run);
        links
            .flat_map(|(link, _)| group_paths.iter().map(move |it| format!("{it}/{link}")))
            .collect()
    }

    fn detach(&self, run: &Path) {
        for path in self.virtual_paths(run) {
            self.files.detach_below(&path);
            self.files.detach(&path);
        }
    }

    /// Deletes the sandboxes that are due. Blocks on disk I/O.
    pub(crate) fn collect(&self) {
        let now = WallTime(settled_clock::earliest_now());
        let usage = disk_usage(&self.work_dir);
        let due = self.lock().ended.take_due(now, usage);
        let mut remover = sandbox::SandboxRemover::new();
        for run in due {
            self.delete(&mut remover, Path::new(&run));
        }
    }

    /// Deletes the sandboxes of terminated containers, oldest first, until `has_room`. Blocks on
    /// disk I/O.
    pub(crate) fn collect_until(&self, has_room: impl Fn() -> bool) {
        let runs = self.lock().ended.oldest_first();
        let mut remover = sandbox::SandboxRemover::new();
        for run in runs.iter().take_while(|_| !has_room()) {
            let mut state = self.lock();
            // This is called twice a second, so failures are left to the periodic collection.
            if !state.undeletable.contains(run) && state.ended.cancel(run) {
                drop(state);
                self.delete(&mut remover, Path::new(run));
            }
        }
    }

    /// Deletes a sandbox ahead of its time. Returns `false` while its container is live. Blocks on
    /// disk I/O.
    pub(crate) fn delete_if_ended(&self, run: &Path) -> bool {
        let mut state = self.lock();
        let is_live = state.live.contains_key(&container_of(run));
        if state.ended.cancel(&schedule_key(run)) {
            drop(state);
            self.delete(&mut sandbox::SandboxRemover::new(), run);
        }
        !is_live
    }

    fn delete(&self, remover: &mut sandbox::SandboxRemover, run: &Path) {
        self.detach(run);
        let key = schedule_key(run);
        if let Err(error) = remover.remove(run) {
            self.failed.fetch_add(1, Relaxed);
            tracing::warn!(sandbox = %run.display(), %error, "cannot delete the sandbox; will retry");
            // Reschedule. Unless the disk fills, the retry comes after another full GC delay.
            let mut state = self.lock();
            state.ended.add(&key, WallTime(settled_clock::latest_now()));
            state.undeletable.insert(key);
            return;
        }
        ResultRecord::remove(run);
        self.lock().undeletable.remove(&key);
        self.succeeded.fetch_add(1, Relaxed);
        tracing::info!(sandbox = %run.display(), "deleted sandbox");
        remove_empty_parents(run, &self.work_dir.join("slaves"));
    }

    /// Runs garbage collection at every `interval`, until aborted.
    pub(crate) async fn run(self: std::sync::Arc<Self>, interval: Duration) {
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let collector = self.clone();
            // The panic hook has already reported any panic; do not propagate it.
            let _ = tokio::task::spawn_blocking(move || collector.collect()).await;
        }
    }
}

/// Returns a sandbox path as a string. It consists of `--work_dir` and Mesos IDs, all of which are
/// strings.
fn schedule_key(run: &Path) -> String {
    run.to_string_lossy().into_owned()
}

/// Returns the container ID of a sandbox, which is its directory name and unique.
fn container_of(run: &Path) -> String {
    let name = run.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

fn to_wall_time(time: SystemTime) -> WallTime {
    let since = time.duration_since(UNIX_EPOCH);
    WallTime(since.map_or(0.0, |it| it.as_secs_f64()))
}

/// Returns the virtual paths of an executor's latest run.
fn latest_virtual_paths(executor: &Path) -> Vec<String> {
    let name = |path: Option<&Path>| Some(path?.file_name()?.to_str()?.to_owned());
    let framework = executor.parent().and_then(Path::parent);
    let mut paths = Vec::new();
    if let Some(path) = executor.join("runs/latest").to_str() {
        paths.push(path.to_owned());
    }
    if let (Some(framework), Some(executor)) = (name(framework), name(Some(executor))) {
        paths.push(format!(
            "/frameworks/{framework}/executors/{executor}/runs/latest"
        ));
    }
    paths
}

/// Iterates over the links in a group's sandbox, such as `tasks/web`, and the sandboxes of the
/// group's tasks that they lead to.
fn member_links(group: &Path) -> impl Iterator<Item = (String, PathBuf)> {
    LINK_DIRS.into_iter().flat_map(move |dir| {
        let entries = fs::read_dir(group.join(dir))
            .into_iter()
            .flatten()
            .flatten();
        entries.filter_map(move |entry| {
            let member = group.with_file_name(fs::read_link(entry.path()).ok()?.file_name()?);
            let link = format!("{dir}/{}", entry.file_name().to_str()?);
            (sandbox::group_of(&member)? == group).then_some((link, member))
        })
    })
}

fn subdirectories(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else {
        return Vec::new();
    };
    // Symlinks, such as `latest`, are not followed.
    let dirs = entries
        .flatten()
        .filter(|it| it.file_type().is_ok_and(|it| it.is_dir()));
    dirs.map(|it| it.path()).collect()
}

/// Returns all sandboxes under the work directory.
fn list_sandboxes(work_dir: &Path) -> Vec<PathBuf> {
    let mut paths = subdirectories(&work_dir.join(STANDALONE_DIR));
    for agent in subdirectories(&work_dir.join("slaves")) {
        for framework in subdirectories(&agent.join("frameworks")) {
            for executor in subdirectories(&framework.join("executors")) {
                paths.extend(subdirectories(&executor.join("runs")));
            }
        }
    }
    paths
}

/// Removes the empty directories between a run and `top`.
fn remove_empty_parents(run: &Path, top: &Path) {
    let parents = run.ancestors().skip(1);
    for parent in parents.take_while(|it| it.starts_with(top) && *it != top) {
        if parent.file_name().is_some_and(|it| it == "runs") && subdirectories(parent).is_empty() {
            // The symlink is now dangling.
            let _ = fs::remove_file(parent.join("latest"));
        }
        // Fails if the directory is not empty.
        if fs::remove_dir(parent).is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn collector(work_dir: &Path, delay: Duration) -> SandboxCollector {
        SandboxCollector {
            work_dir: work_dir.to_owned(),
            files: AttachedFiles::new(),
            state: Mutex::new(GcState {
                live: BTreeMap::new(),
                volume_paths: BTreeMap::new(),
                undeletable: BTreeSet::new(),
                ended: SandboxGcSchedule::new(delay, 0.0),
            }),
            succeeded: AtomicU64::new(0),
            failed: AtomicU64::new(0),
        }
    }

    fn sandbox(work_dir: &Path, run: &str) -> PathBuf {
        let path = work_dir
            .join("slaves/a/frameworks/f/executors/e/runs")
            .join(run);
        fs::create_dir_all(&path).unwrap();
        fs::write(path.join("stdout"), "hello").unwrap();
        path
    }

    #[test]
    fn ended_runs_are_deleted_and_live_ones_are_not() {
        let dir = tempfile::tempdir().unwrap();
        let (live, ended) = (sandbox(dir.path(), "live"), sandbox(dir.path(), "ended"));
        let collector = collector(dir.path(), Duration::ZERO);
        collector.scan(&["live".to_owned()]);
        assert_eq!(collector.pending(), 1);
        collector.collect();
        assert!(live.exists() && !ended.exists());
        assert!(
            collector
                .files
                .attached()
                .contains_key(live.to_str().unwrap())
        );
        assert!(
            !collector
                .files
                .attached()
                .contains_key(ended.to_str().unwrap())
        );

        assert_eq!(collector.sandbox_of("live"), Some(live.clone()));
        collector.release(&live);
        collector.collect();
        assert!(
            !dir.path().join("slaves/a").exists(),
            "empty parent directories are removed too"
        );
        assert_eq!(collector.succeeded.load(Relaxed), 2);
    }

    #[test]
    fn volumes_are_attached_while_their_run_is_live() {
        let dir = tempfile::tempdir().unwrap();
        let collector = collector(dir.path(), Duration::ZERO);
        let volume = dir.path().join("volumes/v");
        fs::create_dir_all(&volume).unwrap();
        fs::write(volume.join("row"), "1").unwrap();
        let view = |run: &Path, mount_point: &str| {
            fs::create_dir_all(run.join("data/db")).unwrap();
            SandboxView::new(run, &[(volume.clone(), mount_point.to_owned(), false)]).unwrap()
        };
        let latest = "/frameworks/f/executors/e/runs/latest";
        let read = |path: String| {
            let part = collector.files.read(&path, 0, 9);
            part.map(|it| it.data).unwrap_or_default()
        };
        let (first, second) = (sandbox(dir.path(), "first"), sandbox(dir.path(), "second"));
        collector.register(&view(&first, "data/"));
        assert_eq!(read(format!("{latest}/data/row")), "1");
        assert_eq!(read(format!("{}/data/row", first.display())), "1");
        assert_eq!(read(format!("{latest}/stdout")), "hello");
        // The next run starts before the first one is released.
        collector.register(&view(&second, "./data/db"));
        assert_eq!(read(format!("{latest}/data/row")), "");
        collector.release(&first);
        assert_eq!(read(format!("{}/data/row", first.display())), "");
        assert_eq!(read(format!("{latest}/data/db/row")), "1");
        collector.release(&second);
        collector.collect();
        assert!(!first.exists() && !second.exists());
        assert_eq!(fs::read_to_string(volume.join("row")).unwrap(), "1");
        assert!(collector.files.attached().is_empty());
    }

    #[test]
    fn recently_ended_runs_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let run = sandbox(dir.path(), "run");
        let collector = collector(dir.path(), Duration::from_secs(1 << 30));
        collector.register(&SandboxView::new(&run, &[]).unwrap());
        collector.release(&run);
        collector.collect();
        assert!(run.exists() && collector.pending() == 1);
    }
}
