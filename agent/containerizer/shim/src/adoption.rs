//! Kills the processes that a killed shim leaves behind.
//!
//! A shim without a pid namespace cannot take its task's descendants with it, and an agent that is
//! not root has no cgroup to find them in. The fork server is therefore a subreaper: it adopts
//! them, and every descendant that is not below a living shim is such a leftover.

use crate::{
    process_tree,
    sys::{self, ReapResult},
};
use libc::{c_int, pid_t};
use std::io;

/// Delay between scans for leftovers. One may fork between a scan and its signal.
const KILL_RETRY_MS: c_int = 20;

/// The fork server's children.
pub struct Children {
    /// The pid of each living shim, and whether it is the init of a pid namespace.
    shims: Vec<(pid_t, bool)>,
    has_leftovers: bool,
}

impl Children {
    /// Makes this process a subreaper.
    pub fn adopt() -> io::Result<Children> {
        // SAFETY: the call takes no pointers.
        sys::check_errno(unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1) })?;
        Ok(Children {
            shims: Vec::new(),
            has_leftovers: false,
        })
    }

    pub fn add_shim(&mut self, pid: pid_t, is_init: bool) {
        self.shims.push((pid, is_init));
    }

    /// Returns whether there are leftovers, or shims that could leave some.
    pub fn need_guard(&self) -> bool {
        self.has_leftovers || self.shims.iter().any(|(_, is_init)| !is_init)
    }

    /// Returns how long to wait at most before the next [`reap`](Children::reap).
    pub fn timeout_ms(&self) -> c_int {
        if self.has_leftovers {
            KILL_RETRY_MS
        } else {
            -1
        }
    }

    /// Reaps the children that have exited, and kills any leftovers.
    pub fn reap(&mut self) {
        while let ReapResult::Exited(pid, status) = sys::reap() {
            if let Some(index) = self.shims.iter().position(|it| it.0 == pid) {
                let (_, is_init) = self.shims.swap_remove(index);
                self.has_leftovers |= !is_init && status != 0;
            }
        }
        if self.has_leftovers {
            let is_shim = |pid| self.shims.iter().any(|it| it.0 == pid);
            self.has_leftovers = process_tree::kill_descendants_outside(is_shim);
        }
    }
}
