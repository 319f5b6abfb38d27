//! Sandboxes: shown below `/files` while they exist, deleted some time after their end,
//! earlier when the disk fills.

use crate::{config::AgentSettings, resources::disk_usage};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tepui_agent_machine::{gc::SandboxGcSchedule, model::time::WallTime};
use tepui_containerizer::{sandbox, sandbox_paths::SandboxView};
use tepui_server::files::AttachedFiles;

#[derive(Debug)]
struct GcState {
    /// Runs that are not over, by their containers.
    live: BTreeMap<String, PathBuf>,
    /// Ended runs with the time of their end.
    ended: SandboxGcSchedule,
}

/// Knows every sandbox of the work folder.
#[derive(Debug)]
pub(crate) struct SandboxCollector {
    work_dir: PathBuf,
    files: AttachedFiles,
    state: Mutex<GcState>,
    /// Sandboxes deleted.
    pub(crate) succeeded: AtomicU64,
    /// Sandboxes that could not be deleted.
    pub(crate) failed: AtomicU64,
}

impl SandboxCollector {
    /// Knows nothing yet.
    pub(crate) fn new(settings: &AgentSettings, files: AttachedFiles) -> SandboxCollector {
        let flags = &settings.flags;
        SandboxCollector {
            work_dir: settings.work_dir.clone(),
            files,
            state: Mutex::new(GcState {
                live: BTreeMap::new(),
                ended: SandboxGcSchedule::new(flags.gc_delay, flags.gc_disk_headroom),
            }),
            succeeded: AtomicU64::new(0),
            failed: AtomicU64::new(0),
        }
    }

    fn lock(&self) -> MutexGuard<'_, GcState> {
        // Nothing can panic half-way through a change.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Finds the sandboxes on the disk: those of `live` containers are kept, the others ended
    /// when they were changed last. Reads the disk.
    pub(crate) fn scan(&self, live: &[String]) {
        for run in list_sandboxes(&self.work_dir) {
            // Runs come in no order at start; later ones replace earlier ones.
            let newest = run.parent().map(|it| fs::canonicalize(it.join("latest")));
            self.attach(&run, newest.and_then(Result::ok).as_deref().unwrap_or(&run));
            let container = container_of(&run);
            let mut state = self.lock();
            if live.contains(&container) {
                state.live.insert(container, run);
            } else if !state.live.contains_key(&container) {
                let modified = fs::metadata(&run).and_then(|it| it.modified());
                // Its task may have said that this will be in a hundred years.
                let now = SystemTime::now();
                let modified = to_wall_time(modified.unwrap_or(now).min(now));
                state.ended.add(schedule_key(&run), modified);
            }
        }
    }

    /// A run begins.
    pub(crate) fn register(&self, view: &SandboxView) {
        let run = view.sandbox();
        self.attach(run, run);
        self.attach_volumes(view);
        let mut state = self.lock();
        state.ended.cancel(&schedule_key(run));
        state.live.insert(container_of(run), run.to_owned());
    }

    /// Shows the persistent volumes of a run where its task sees them, until the run is over.
    pub(crate) fn attach_volumes(&self, view: &SandboxView) {
        for path in self.virtual_paths(view.sandbox()) {
            for volume in view.volumes() {
                let virtual_path = format!("{path}/{}", volume.mount_point.display());
                self.files.attach(virtual_path, &volume.host_dir);
            }
        }
    }

    /// A run is over.
    pub(crate) fn release(&self, sandbox: &Path) {
        for path in self.virtual_paths(sandbox) {
            self.files.detach_below(&path);
        }
        let mut state = self.lock();
        if state.live.remove(&container_of(sandbox)).is_some() {
            state
                .ended
                .add(schedule_key(sandbox), to_wall_time(SystemTime::now()));
        }
    }

    /// The sandbox of a container that runs.
    pub(crate) fn sandbox_of(&self, container_id: &str) -> Option<PathBuf> {
        self.lock().live.get(container_id).cloned()
    }

    /// How many sandboxes wait for their deletion.
    pub(crate) fn pending(&self) -> usize {
        self.lock().ended.len()
    }

    /// The greatest age of an ended run: less when the disk fills.
    pub(crate) fn allowed_age(&self) -> Duration {
        let usage = disk_usage(&self.work_dir).unwrap_or(0.0);
        self.lock().ended.max_age(usage)
    }

    /// Under its own path, and the newest of its executor by two paths.
    fn attach(&self, run: &Path, newest: &Path) {
        let Some(path) = run.to_str() else { return };
        self.files.attach(path, run);
        for latest in run
            .parent()
            .and_then(Path::parent)
            .map_or(vec![], latest_virtual_paths)
        {
            // Volumes of the run before.
            self.files.detach_below(&latest);
            self.files.attach(latest, newest);
        }
    }

    /// The virtual paths that lead to a run.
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
            .collect()
    }

    fn detach(&self, run: &Path) {
        for path in self.virtual_paths(run) {
            self.files.detach(&path);
        }
    }

    /// Deletes what is old enough. Writes to the disk.
    pub(crate) fn collect(&self) {
        let now = to_wall_time(SystemTime::now());
        let usage = disk_usage(&self.work_dir);
        let due = self.lock().ended.take_due(now, usage);
        let mut remover = sandbox::SandboxRemover::new();
        for run in due.into_iter().map(PathBuf::from) {
            self.detach(&run);
            match remover.remove(&run) {
                Err(error) => {
                    self.failed.fetch_add(1, Relaxed);
                    tracing::warn!(sandbox = %run.display(), %error, "cannot delete the sandbox; will retry");
                    // Tried again an age later at the earliest when the disk has room.
                    self.lock().ended.add(schedule_key(&run), now);
                    continue;
                }
                Ok(()) => {
                    self.succeeded.fetch_add(1, Relaxed);
                    tracing::info!(sandbox = %run.display(), "deleted sandbox");
                }
            }
            remove_empty_parents(&run, &self.work_dir.join("slaves"));
        }
    }

    /// Collects at intervals, for ever.
    pub(crate) async fn run(self: std::sync::Arc<Self>, interval: Duration) {
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let collector = self.clone();
            // A panic there would be reported and is not ours to repeat.
            let _ = tokio::task::spawn_blocking(move || collector.collect()).await;
        }
    }
}

/// Sandboxes are named by Mesos' ids, which are texts, below a folder that a flag named.
fn schedule_key(run: &Path) -> String {
    run.to_string_lossy().into_owned()
}

/// The container whose sandbox it is. No two have the same.
fn container_of(run: &Path) -> String {
    let name = run.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

fn to_wall_time(time: SystemTime) -> WallTime {
    let since = time.duration_since(UNIX_EPOCH);
    WallTime(since.map_or(0.0, |it| it.as_secs_f64()))
}

/// The virtual paths of an executor's latest run.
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

fn subdirectories(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else {
        return Vec::new();
    };
    // Links, such as `latest`, are not followed.
    let dirs = entries
        .flatten()
        .filter(|it| it.file_type().is_ok_and(|it| it.is_dir()));
    dirs.map(|it| it.path()).collect()
}

/// Every sandbox below the work folder.
fn list_sandboxes(work_dir: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for agent in subdirectories(&work_dir.join("slaves")) {
        for framework in subdirectories(&agent.join("frameworks")) {
            for executor in subdirectories(&framework.join("executors")) {
                paths.extend(subdirectories(&executor.join("runs")));
            }
        }
    }
    paths
}

/// Removes the folders above a run that hold nothing any more.
fn remove_empty_parents(run: &Path, top: &Path) {
    let parents = run.ancestors().skip(1);
    for parent in parents.take_while(|it| it.starts_with(top) && *it != top) {
        if parent.file_name().is_some_and(|it| it == "runs") && subdirectories(parent).is_empty() {
            // It dangles.
            let _ = fs::remove_file(parent.join("latest"));
        }
        // Refused while anything is in it.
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
        // The next run begins before the agent lets go of the first one.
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
