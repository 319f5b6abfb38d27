//! Counts the system calls of processes and of everything that they start, where `perf` is there and may.

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

/// Within this time `perf` says that it must not, if that is so.
const PERF_STARTUP_WAIT: Duration = Duration::from_millis(500);

/// A `perf` that counts.
pub(crate) struct SyscallCounter {
    perf: Child,
    output_path: PathBuf,
}

impl SyscallCounter {
    /// Begins to count; nothing where that is not possible. Notes are written into `folder`.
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

    /// Ends it: how many there were.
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
        // It has ended after a count.
        let _ = self.perf.kill();
        let _ = self.perf.wait();
    }
}

/// What a process will start is counted with it, what it has started is not.
fn collect_process_tree(pid: u32, pids: &mut Vec<u32>) -> Result<()> {
    pids.push(pid);
    for task in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        // A thread may have ended meanwhile.
        let children = std::fs::read_to_string(task?.path().join("children")).unwrap_or_default();
        for child in children.split_whitespace().filter_map(|it| it.parse().ok()) {
            // So may a child.
            let _ = collect_process_tree(child, pids);
        }
    }
    Ok(())
}
