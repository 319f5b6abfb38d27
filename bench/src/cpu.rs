//! Reads the CPU time and memory usage of processes from `/proc`.

use anyhow::{Context, Result, bail};
use std::time::Duration;

/// Returns the CPU time (user and system) that a process has used.
pub(crate) fn process_cpu_time(pid: u32) -> Result<Duration> {
    let process = procfs::process::Process::new(i32::try_from(pid)?)
        .with_context(|| format!("cannot inspect process {pid}"))?;
    let stat = process.stat()?;
    let ticks = stat.utime + stat.stime;
    Ok(Duration::from_secs_f64(
        ticks as f64 / procfs::ticks_per_second() as f64,
    ))
}

/// Returns the CPU time used by the whole host, including the kernel.
pub(crate) fn host_cpu_time() -> Result<Duration> {
    let contents = std::fs::read_to_string("/proc/stat")?;
    let line = contents.lines().next().unwrap_or_default();
    let ticks = line.split_whitespace().skip(1).map(str::parse::<u64>);
    let ticks = ticks.collect::<Result<Vec<_>, _>>()?;
    // Fields: user, nice, system, idle, iowait, irq, softirq.
    let [user, nice, system, _, _, irq, softirq, ..] = ticks[..] else {
        bail!("unexpected first line in /proc/stat: {line:?}");
    };
    let busy_ticks = user + nice + system + irq + softirq;
    Ok(Duration::from_secs_f64(
        busy_ticks as f64 / procfs::ticks_per_second() as f64,
    ))
}

/// Returns the private (unshared) memory of a process, in bytes.
pub(crate) fn private_memory(pid: u32) -> Result<u64> {
    let contents = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup"))?;
    let kilobytes: u64 = contents
        .lines()
        .filter(|line| line.starts_with("Private_"))
        .filter_map(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok())
        .sum();
    Ok(kilobytes * 1024)
}
