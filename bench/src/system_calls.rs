//! Counts the system calls of processes and their descendants with `perf`, if it is installed and
//! permitted.

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

/// If `perf` lacks permission, it exits within this time.
const PERF_STARTUP_WAIT: Duration = Duration::from_millis(500);

/// A running `perf stat` process.
pub(crate) struct SyscallCounter {
    perf: Child,
    output_path: PathBuf,
}

impl SyscallCounter {
    /// Starts counting, with the output file in `dir`. Returns `None` if `perf` is unavailable.
    pub(crate) fn start(processes: &[u32], dir: &Path) -> Result<Option<SyscallCounter>> {
        let mut pids = Vec::new();
        for pid in processes {
            collect_process_tree(*pid, &mut pids)?;
        }
        let pids: Vec<String> = pids.iter().map(u32::to_string).collect();
        let output_path = dir.join("system-calls");
        let perf = Command::new("perf")
            .args([
                "stat",
                "--event=raw_syscalls:sys_enter",
                "--field-separator=,",
            ])
            .arg(format!("--pid={}", pids.join(",")))
            .arg(format!("--output={}", output_path.display()))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let Ok(mut perf) = perf else { return Ok(None) };
        std::thread::sleep(PERF_STARTUP_WAIT);
        let has_exited = perf.try_wait()?.is_some();
        Ok((!has_exited).then_some(SyscallCounter { perf, output_path }))
    }

    /// Stops counting and returns the number of system calls.
    pub(crate) fn finish(mut self) -> Result<u64> {
        let pid = Pid::from_child(&self.perf);
        kill_process(pid, Signal::INT)?;
        self.perf.wait()?;
        let text = std::fs::read_to_string(&self.output_path)?;
        let line = text.lines().find(|it| it.contains("sys_enter"));
        let count = line.and_then(|it| it.split(',').next()?.parse().ok());
        count.with_context(|| format!("no system call count in the perf output: {text}"))
    }
}

impl Drop for SyscallCounter {
    fn drop(&mut self) {
        // `perf` has already exited if `finish` was called.
        let _ = self.perf.kill();
        let _ = self.perf.wait();
    }
}

/// Adds a process and its descendants to `pids`. `perf` follows future children, but not existing
/// ones.
fn collect_process_tree(pid: u32, pids: &mut Vec<u32>) -> Result<()> {
    pids.push(pid);
    for task in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        // The thread may have exited in the meantime.
        let children = std::fs::read_to_string(task?.path().join("children")).unwrap_or_default();
        for child in children.split_whitespace().filter_map(|it| it.parse().ok()) {
            // The child may have exited in the meantime.
            let _ = collect_process_tree(child, pids);
        }
    }
    Ok(())
}
