//! Temporarily switches one thread to another user's credentials.

use rustix::{
    fs::{Gid, Uid},
    io::Errno,
    process::{getegid, getgroups},
    thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid},
};
use std::marker::PhantomData;

/// Limits the file access of a root thread to that of another user until dropped. On Linux,
/// credentials are per thread. Only the effective IDs change, so the user can neither signal nor
/// trace the thread.
#[derive(Debug)]
pub struct CredentialsGuard {
    saved_groups: Vec<Gid>,
    saved_gid: Gid,
    /// The guard must be dropped on the thread that created it.
    _not_send: PhantomData<*const ()>,
}

impl CredentialsGuard {
    /// Switches the current thread to the given user, group and supplementary groups.
    ///
    /// # Errors
    /// Fails if a system call fails, usually because the process is not root. The credentials are
    /// then unchanged.
    pub fn switch_to(uid: u32, gid: u32, groups: &[u32]) -> Result<CredentialsGuard, Errno> {
        let guard = CredentialsGuard {
            saved_groups: getgroups()?,
            saved_gid: getegid(),
            _not_send: PhantomData,
        };
        let groups: Vec<Gid> = groups.iter().map(|it| Gid::from_raw(*it)).collect();
        set_thread_groups(&groups)?;
        set_thread_res_gid(None, Gid::from_raw(gid), None)?;
        // Change the UID last: only root may change the groups.
        set_thread_res_uid(None, Uid::from_raw(uid), None)?;
        Ok(guard)
    }
}

impl Drop for CredentialsGuard {
    fn drop(&mut self) {
        let restored = set_thread_res_uid(None, Uid::ROOT, None)
            .and_then(|()| set_thread_res_gid(None, self.saved_gid, None))
            .and_then(|()| set_thread_groups(&self.saved_groups));
        // This cannot fail, because only the effective UID differs from root. If it did, the thread
        // would keep running as the other user, so abort.
        if restored.is_err() {
            std::process::abort();
        }
    }
}
