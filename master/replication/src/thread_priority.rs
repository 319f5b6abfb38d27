//! Scheduling priority of the Raft threads.
//!
//! Even when clients and agents saturate every core, a master must respond to its peers within the
//! election timeout, or they consider it dead. The work of the Raft threads is short and bounded by
//! the proposals, so a higher priority is safe.

/// Amount by which the nice value is lowered. It gives a Raft thread four to nine times the CPU
/// share of an ordinary thread, and immediate wakeups.
const NICE_DECREMENT: i32 = 10;
/// The lowest nice value (highest priority) on Linux.
const MIN_NICE: i32 = -20;

/// Raises the scheduling priority of the calling thread.
///
/// Requires `CAP_SYS_NICE` (root has it; in systemd use `LimitNICE=-10`, in Docker
/// `cap_add: SYS_NICE`). Without it the priority is unchanged, and spurious leader elections are
/// more likely when all cores of the host are busy.
pub fn raise_thread_priority() {
    // On Linux these calls apply to the calling thread, not the process. The change is relative,
    // because all other threads inherit the nice value that the master was started with.
    let current_nice = rustix::process::getpriority_process(None).unwrap_or(0);
    let target_nice = (current_nice - NICE_DECREMENT).max(MIN_NICE);
    if let Err(error) = rustix::process::setpriority_process(None, target_nice) {
        tracing::debug!(%error, "cannot raise the priority of a Raft thread; this requires CAP_SYS_NICE");
    }
}
