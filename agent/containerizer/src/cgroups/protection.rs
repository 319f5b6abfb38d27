//! Keeps `memory.low` of the tasks' parent cgroups at the sum of their children's (cgroup v2).
//!
//! A cgroup is protected only as far as its ancestors are. An unlimited `memory.low` there would
//! not do: systemd mounts the hierarchy with `memory_recursiveprot`, under which a parent's surplus
//! also protects the memory that tasks use beyond their requests.
//!
//! The sums are read from the hierarchy, so they cover Docker tasks, recovered tasks and the tasks
//! of other agents without any bookkeeping.

use super::{
    CgroupError, read_number,
    slice::{SLICE, TaskSlice},
    subdirectories, write_value,
};
use std::{
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};
use tokio::{process::Command, sync::Notify, task::JoinHandle, time};

/// Minimum interval between updates. A burst of launches costs one update.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum interval between updates, which repairs the changes of other programs.
const MAX_INTERVAL: Duration = Duration::from_secs(10);
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(10);

/// Updates the parents in the background until it is dropped.
pub(crate) struct MemoryProtection {
    changed: Arc<Notify>,
    task: JoinHandle<()>,
}

impl Drop for MemoryProtection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl MemoryProtection {
    /// Starts to update the slice and `parents`, which lists children before their ancestors.
    /// Returns `None` if there is nothing to update.
    pub fn start(slice: Option<TaskSlice>, parents: Vec<PathBuf>) -> Option<MemoryProtection> {
        (slice.is_some() || !parents.is_empty()).then(|| {
            let changed = Arc::new(Notify::new());
            let task = tokio::spawn(run(slice, parents, changed.clone()));
            MemoryProtection { changed, task }
        })
    }

    /// Requests an update, after a task has started, ended or changed its size.
    pub fn refresh(&self) {
        self.changed.notify_one();
    }
}

async fn run(slice: Option<TaskSlice>, parents: Vec<PathBuf>, changed: Arc<Notify>) {
    let mut last_error = None;
    loop {
        let error = update_all(slice.clone(), parents.clone()).await.err();
        if error.is_some() && error != last_error {
            tracing::warn!(error, "failed to protect the tasks' memory from reclaim");
        }
        last_error = error;
        time::sleep(MIN_INTERVAL).await;
        let _ = time::timeout(MAX_INTERVAL - MIN_INTERVAL, changed.notified()).await;
    }
}

async fn update_all(slice: Option<TaskSlice>, parents: Vec<PathBuf>) -> Result<(), String> {
    let slice_update = tokio::task::spawn_blocking(move || {
        parents.iter().try_for_each(|it| update(it).map(drop))?;
        let Some(slice) = slice else { return Ok(None) };
        slice.pin_controllers()?;
        update(slice.dir())
    });
    let updated = slice_update.await.map_err(|error| error.to_string())?;
    match updated.map_err(|error| error.to_string())? {
        Some(bytes) if Path::new("/run/systemd/system").is_dir() => tell_systemd(bytes).await,
        _ => Ok(()),
    }
}

/// Sets a cgroup's `memory.low` to the sum of its children's. Returns the value if it changed.
fn update(dir: &Path) -> Result<Option<u64>, CgroupError> {
    let file = dir.join("memory.low");
    let children = subdirectories(dir).into_iter();
    let lows = children.filter_map(|it| read_number(&dir.join(it).join("memory.low")));
    let sum = lows.fold(0, u64::saturating_add);
    // There is no number if the cgroup has been removed, or if an operator has written `max`.
    match read_number(&file) {
        Some(current) if current != sum => write_value(file, sum).map(|()| Some(sum)),
        _ => Ok(None),
    }
}

/// Stores the slice's `memory.low` in systemd, which otherwise resets it at each `daemon-reload`.
async fn tell_systemd(bytes: u64) -> Result<(), String> {
    let output = Command::new("systemctl")
        .args(["set-property", "--runtime", SLICE])
        .arg(format!("MemoryLow={bytes}"))
        // Otherwise systemctl reports its own exit as the agent's.
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let problem = match time::timeout(SYSTEMCTL_TIMEOUT, output).await {
        Ok(Ok(output)) if output.status.success() => return Ok(()),
        Ok(Ok(output)) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "timed out".to_owned(),
    };
    Err(format!("systemctl set-property {SLICE}: {problem}"))
}

/// Returns `dir` and its ancestors below `hierarchy`, up to the first one that is a systemd unit.
/// Units are configured by the operator.
pub(super) fn managed_ancestors(hierarchy: &Path, dir: &Path) -> Vec<PathBuf> {
    let is_unit = |dir: &Path| {
        let extension = dir.extension().and_then(|it| it.to_str());
        matches!(extension, Some("slice" | "service" | "scope"))
    };
    let ancestors = dir.ancestors();
    let managed = ancestors.take_while(|it| it.starts_with(hierarchy) && *it != hierarchy);
    let managed = managed.take_while(|it| !is_unit(it));
    managed.map(Path::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[tokio::test]
    async fn parents_get_the_sum_of_their_children() {
        let mount = tempfile::tempdir().expect("a temporary directory");
        let file = |dir: &str| mount.path().join(dir).join("memory.low");
        for (dir, low) in [
            ("tepui/a/1", "4096"),
            ("tepui/a/2", "8192"),
            ("tepui/a", "0"),
            ("tepui/b", "16384"),
            ("tepui", "0"),
        ] {
            fs::create_dir_all(mount.path().join(dir)).expect("create");
            fs::write(file(dir), low).expect("write");
        }
        let parents = managed_ancestors(mount.path(), &mount.path().join("tepui/a"));
        let lows = || ["tepui/a", "tepui"].map(|it| read_number(&file(it)).expect("a number"));
        update_all(None, parents.clone()).await.expect("update");
        assert_eq!(lows(), [12288, 28672]);
        fs::remove_dir_all(mount.path().join("tepui/a")).expect("remove");
        update_all(None, parents).await.expect("update");
        assert_eq!(read_number(&file("tepui")), Some(16384));
    }

    #[test]
    fn systemd_units_are_not_managed() {
        let managed = |dir: &str| managed_ancestors(Path::new("/cg"), Path::new(dir));
        assert_eq!(managed("/cg/a.slice/b/owner").len(), 2);
        assert_eq!(managed("/cg/x/a.service/owner").len(), 1);
        assert!(managed("/cg/tepui.slice").is_empty());
    }
}
