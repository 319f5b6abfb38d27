//! Tracks the active readers of the task's output and their positions, for backpressure.
//!
//! The agent atomically writes the file `readers` to the container's runtime directory. It has a
//! line `<stream> <position> <until> <name>` for each stream of each reader, followed by `owner` if
//! the task was started for that reader. `until` is the expiry of a lease, in milliseconds of the
//! host's monotonic clock: output after the reader's position is retained until then. The agent
//! renews the lease while the reader is connected, so a dead reader or agent blocks the task for a
//! few seconds at most. A live reader that is not an owner can block it only within the
//! [`WaitBudget`].

use crate::sys;
use std::{
    ffi::CStr,
    os::fd::{AsRawFd, RawFd},
};

/// Maximum number of bytes read from the file; more than the agent ever writes.
const MAX_FILE_SIZE: usize = 8 << 10;

/// Limits how long non-owning readers can block a task: one minute, plus a tenth of the time during
/// which it is not blocked. Otherwise any client that may read the output could stall the task.
pub struct WaitBudget {
    /// In tenths of a millisecond. Can be negative: a wait ends slightly late, and the overrun is
    /// charged.
    remaining: i64,
    updated_ms: u64,
    is_waiting: bool,
}

impl WaitBudget {
    const MAX: i64 = 600_000;

    /// Creates a full budget.
    pub fn new() -> WaitBudget {
        WaitBudget {
            remaining: WaitBudget::MAX,
            updated_ms: 0,
            is_waiting: false,
        }
    }

    /// Updates the budget to `now`, in milliseconds, and returns whether any is left. The time
    /// until the next update refills the budget, unless [`WaitBudget::start_waiting`] is called.
    pub fn update(&mut self, now: u64) -> bool {
        let elapsed = now
            .saturating_sub(self.updated_ms)
            .min(WaitBudget::MAX as u64) as i64;
        let change = if self.is_waiting {
            -10 * elapsed
        } else {
            elapsed
        };
        self.remaining = (self.remaining + change).clamp(-WaitBudget::MAX, WaitBudget::MAX);
        self.updated_ms = now;
        self.is_waiting = false;
        self.remaining > 0
    }

    /// Charges the time between the last update and the next one to the budget.
    pub fn start_waiting(&mut self) {
        self.is_waiting = true;
    }
}

/// A reader's position in a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputReader {
    pub position: u64,
    /// Whether the task was started for this reader.
    pub is_owner: bool,
}

/// Returns the slowest active reader of a stream, if any. Only owners count unless
/// `include_non_owners` is set.
pub fn slowest_reader(
    runtime_dir_fd: RawFd,
    stream: &CStr,
    include_non_owners: bool,
) -> Option<OutputReader> {
    let file = sys::openat(runtime_dir_fd, c"readers", libc::O_RDONLY, 0).ok()?;
    let mut buffer = [0; MAX_FILE_SIZE];
    let length = sys::read(file.as_raw_fd(), &mut buffer).ok()?;
    parse_slowest(
        &buffer[..length],
        stream.to_bytes(),
        include_non_owners,
        sys::monotonic_ms(),
    )
}

fn parse_slowest(
    content: &[u8],
    stream: &[u8],
    include_non_owners: bool,
    now: u64,
) -> Option<OutputReader> {
    let readers = content.split(|it| *it == b'\n').filter_map(|line| {
        let mut fields = line.split(|it| *it == b' ');
        let matches_stream = fields.next()? == stream;
        let mut number = || {
            std::str::from_utf8(fields.next()?)
                .ok()?
                .parse::<u64>()
                .ok()
        };
        let (position, expires_ms) = (number()?, number()?);
        let is_owner = fields.nth(1).is_some();
        (matches_stream && expires_ms > now && (is_owner || include_non_owners))
            .then_some(OutputReader { position, is_owner })
    });
    readers.min_by_key(|it| (it.position, !it.is_owner))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slowest_unexpired_reader_is_selected() {
        let text =
            b"stdout 70 100 a owner\nstdout 50 100 b\nstderr 3 100 b\nstdout 1 99 gone\nstdout\n";
        let slowest = |stream: &[u8], include_non_owners, now| {
            let reader = parse_slowest(text, stream, include_non_owners, now);
            reader.map(|it| (it.position, it.is_owner))
        };
        assert_eq!(slowest(b"stdout", true, 99), Some((50, false)));
        assert_eq!(slowest(b"stdout", false, 99), Some((70, true)));
        assert_eq!(slowest(b"stderr", true, 99), Some((3, false)));
        assert_eq!(slowest(b"stderr", false, 99), None);
        assert_eq!(slowest(b"stdout", true, 98), Some((1, false)));
        assert_eq!(slowest(b"stdout", true, 100), None);
        assert_eq!(parse_slowest(b"", b"stdout", true, 0), None);
    }

    #[test]
    fn wait_is_limited_to_one_minute_plus_a_tenth_of_run_time() {
        let mut budget = WaitBudget::new();
        let mut blocked_ms = |from: u64, to: u64| {
            // The shim polls every 5 ms.
            let waits = (from..to).step_by(5).filter(|now| {
                let waits = budget.update(*now);
                if waits {
                    budget.start_waiting();
                }
                waits
            });
            5 * waits.count()
        };
        let hour = 3_600_000;
        let first = blocked_ms(hour, 2 * hour);
        assert!((60_000..60_000 + 360_000).contains(&first), "{first}");
        let second = blocked_ms(2 * hour, 3 * hour);
        assert!((300_000..360_000).contains(&second), "{second}");
    }
}
