//! CPU time and memory of processes, from `/proc`.

use anyhow::{Context, Result, bail};
use std::time::Duration;

/// CPU time that a process has used so far, user and system.
pub(crate) fn process_cpu_time(pid: u32) -> Result<Duration> {
    let process = procfs::process::Process::new(i32::try_from(pid)?)
        .with_context(|| format!("cannot inspect process {pid}"))?;
    let stat = process.stat()?;
    let ticks = stat.utime + stat.stime;
    Ok(Duration::from_secs_f64(
        ticks as f64 / procfs::ticks_per_second() as f64,
    ))
}

/// CPU time that everything on the machine has used so far, the kernel too.
pub(crate) fn host_cpu_time() -> Result<Duration> {
    let contents = std::fs::read_to_string("/proc/stat")?;
    let line = contents.lines().next().unwrap_or_default();
    let ticks = line.split_whitespace().skip(1).map(str::parse::<u64>);
    let ticks = ticks.collect::<Result<Vec<_>, _>>()?;
    // user, nice, system, idle, waiting for disks, interrupts of two kinds.
    let [user, nice, system, _, _, irq, softirq, ..] = ticks[..] else {
        bail!("unexpected first line in /proc/stat: {line:?}");
    };
    let busy_ticks = user + nice + system + irq + softirq;
    Ok(Duration::from_secs_f64(
        busy_ticks as f64 / procfs::ticks_per_second() as f64,
    ))
}

/// Memory that belongs to this process alone, bytes.
pub(crate) fn private_memory(pid: u32) -> Result<u64> {
    let contents = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup"))?;
    let kilobytes: u64 = contents
        .lines()
        .filter(|line| line.starts_with("Private_"))
        .filter_map(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok())
        .sum();
    Ok(kilobytes * 1024)
}
