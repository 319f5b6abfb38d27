//! Tracks everything that one measurement starts, and removes it afterwards.
//!
//! The tasks of both systems outlive their agents, and Ctrl-C ends the agents too, so the cleanup
//! uses neither system. This process becomes a child subreaper instead: it inherits every orphan
//! among its descendants, and so can find and kill them all.

use super::{
    cgroups::CgroupSnapshot,
    system::{COMMAND, TaskKind},
};
use crate::{
    cluster_workloads::containers::LabeledContainers, cpu, docker::DEFAULT_IMAGE,
    harness::interrupt,
};
use anyhow::{Context as _, Result, ensure};
use procfs::process::{Process, all_processes};
use rustix::{
    mount::{UnmountFlags, unmount},
    process::{Pid, Signal, WaitOptions, getpid, kill_process, set_child_subreaper, waitpid},
};
use std::{
    path::Path,
    time::{Duration, Instant},
};
use tempfile::TempDir;

const KILL_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for the Docker engine to finish the requests of a killed agent.
const ENGINE_SETTLE_TIME: Duration = Duration::from_secs(3);

pub(super) struct RunScope {
    id: String,
    dir: TempDir,
    /// Children that this process already had, such as a shell's process substitution.
    earlier_children: Vec<i32>,
    cgroups: CgroupSnapshot,
    containers: Option<LabeledContainers>,
}

impl RunScope {
    /// Runs `body`, and then cleans up, even if it failed.
    pub(super) async fn run(
        kind: TaskKind,
        body: impl AsyncFnOnce(&RunScope) -> Result<()>,
    ) -> Result<()> {
        ensure!(!interrupt::is_requested(), "interrupted");
        let id = format!("tepui-bench-{}", uuid::Uuid::new_v4().simple());
        let scope = RunScope {
            dir: tempfile::Builder::new().prefix("tepui-bench-").tempdir()?,
            earlier_children: children()?,
            cgroups: CgroupSnapshot::take(&id)?,
            containers: match kind {
                TaskKind::Process | TaskKind::NativeImage => None,
                TaskKind::Docker => Some(LabeledContainers::connect(DEFAULT_IMAGE, &id).await?),
            },
            id,
        };
        set_child_subreaper(Some(getpid()))?;
        let outcome = body(&scope).await;
        let cleaned = scope.clean_up(outcome.is_err()).await;
        if let Err(error) = &cleaned {
            // The returned error is dropped after Ctrl-C, or if `body` failed too.
            eprintln!("warning: the cleanup is incomplete: {error:#}");
        }
        outcome.and(cleaned)
    }

    /// Returns a unique name, for Tepui's cgroup root and the label of containers.
    pub(super) fn id(&self) -> &str {
        &self.id
    }

    /// Returns the directory for all files and mounts.
    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the live processes that were started in this scope, directly or not.
    pub(super) fn processes(&self) -> Result<Vec<Process>> {
        let mut pids = cpu::descendants(std::process::id())?;
        for child in &self.earlier_children {
            let foreign = cpu::descendants(*child as u32)?;
            pids.retain(|it| *it != *child as u32 && !foreign.contains(it));
        }
        Ok(pids
            .iter()
            .flat_map(|it| Process::new(*it as i32))
            .collect())
    }

    /// Returns the number of tasks according to the kernel or the Docker engine.
    pub(super) async fn running_tasks(&self) -> Result<u64> {
        let is_task = |it: &&Process| it.cmdline().is_ok_and(|it| it == COMMAND);
        let count = match &self.containers {
            Some(containers) => containers.count_running().await?,
            None => self.processes()?.iter().filter(is_task).count(),
        };
        Ok(count as u64)
    }

    /// Tries every step, and returns the first error.
    async fn clean_up(self, was_aborted: bool) -> Result<()> {
        let mut outcomes = vec![self.kill_processes().await];
        outcomes.push(set_child_subreaper(None).map_err(Into::into));
        if let Some(containers) = &self.containers {
            if was_aborted {
                tokio::time::sleep(ENGINE_SETTLE_TIME).await;
            }
            outcomes.push(containers.remove_all().await);
        }
        outcomes.push(self.cgroups.remove_new());
        outcomes.push(self.unmount_all());
        outcomes.push(self.dir.close().map_err(Into::into));
        outcomes.into_iter().collect()
    }

    /// Kills one generation after the other. Only children are signaled, because their PIDs cannot
    /// be reused until this process reaps them.
    async fn kill_processes(&self) -> Result<()> {
        let start = Instant::now();
        loop {
            let mut pids = children()?;
            pids.retain(|it| !self.earlier_children.contains(it));
            if pids.is_empty() {
                return Ok(());
            }
            ensure!(
                start.elapsed() < KILL_TIMEOUT,
                "processes {pids:?} did not exit after SIGKILL"
            );
            for pid in pids.into_iter().filter_map(Pid::from_raw) {
                kill_process(pid, Signal::KILL)?;
                waitpid(Some(pid), WaitOptions::NOHANG)?;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    fn unmount_all(&self) -> Result<()> {
        let dir = self.dir().canonicalize()?;
        let mounts = Process::myself()?.mountinfo()?.0;
        let paths = mounts.iter().rev().map(|it| &it.mount_point);
        for path in paths.filter(|it| it.starts_with(&dir)) {
            unmount(path, UnmountFlags::DETACH)
                .with_context(|| format!("cannot unmount {}", path.display()))?;
        }
        Ok(())
    }
}

/// Returns the PIDs of this process's children, including those that are not yet reaped.
fn children() -> Result<Vec<i32>> {
    let parent = getpid().as_raw_pid();
    let stats = all_processes()?.flatten().flat_map(|it| it.stat());
    let children = stats.filter(|it| it.ppid == parent);
    Ok(children.map(|it| it.pid).collect())
}
