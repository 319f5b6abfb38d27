//! Starts each pid namespace at another PID. Tasks share `/tmp`, where programs name their files
//! after their PID.

use libc::pid_t;
use std::fs;

/// The kernel reuses no PIDs below this.
const RESERVED_PIDS: u64 = 300;
const DEFAULT_PID_MAX: u64 = 32_768;

/// Sets the next PID of this process's namespace. Best effort: `/proc/sys` may be read-only.
pub fn choose_next_pid(host_pid: pid_t) {
    let pid_max = fs::read_to_string("/proc/sys/kernel/pid_max").ok();
    let pid_max = pid_max.and_then(|it| it.trim().parse().ok());
    let last = last_pid(host_pid.unsigned_abs(), pid_max.unwrap_or(DEFAULT_PID_MAX));
    let _ = fs::write("/proc/sys/kernel/ns_last_pid", last.to_string());
}

/// Steps of the golden ratio keep the results for nearby shims far apart, so that the children of
/// two tasks get different PIDs too.
fn last_pid(host_pid: u32, pid_max: u64) -> u64 {
    let fraction = u64::from(host_pid.wrapping_mul(0x9e37_79b9));
    RESERVED_PIDS + ((fraction * pid_max.saturating_sub(RESERVED_PIDS + 1)) >> 32)
}
