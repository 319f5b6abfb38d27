//! The rights of another user, for one thread and a while.

use rustix::{
    fs::{Gid, Uid},
    io::Errno,
    process::{getegid, getgroups},
    thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid},
};
use std::marker::PhantomData;

/// While it lives, this thread of root's may do to files what a user may, and no more. In Linux
/// rights belong to threads; only the effective ones change, so that the user can neither signal
/// the thread nor look into it.
#[derive(Debug)]
pub struct CredentialsGuard {
    saved_groups: Vec<Gid>,
    saved_gid: Gid,
    /// It stays in its thread.
    _not_send: PhantomData<*const ()>,
}

impl CredentialsGuard {
    /// Takes the rights of a user with these groups.
    ///
    /// # Errors
    /// What the system says, above all to who is not root. The rights are as before then.
    pub fn switch_to(uid: u32, gid: u32, groups: &[u32]) -> Result<CredentialsGuard, Errno> {
        let guard = CredentialsGuard {
            saved_groups: getgroups()?,
            saved_gid: getegid(),
            _not_send: PhantomData,
        };
        let groups: Vec<Gid> = groups.iter().map(|it| Gid::from_raw(*it)).collect();
        set_thread_groups(&groups)?;
        set_thread_res_gid(None, Gid::from_raw(gid), None)?;
        // The last: who is not root may not change the others.
        set_thread_res_uid(None, Uid::from_raw(uid), None)?;
        Ok(guard)
    }
}

impl Drop for CredentialsGuard {
    fn drop(&mut self) {
        let restored = set_thread_res_uid(None, Uid::ROOT, None)
            .and_then(|()| set_thread_res_gid(None, self.saved_gid, None))
            .and_then(|()| set_thread_groups(&self.saved_groups));
        // The kernel cannot refuse it to a thread that is root's but for its effective user. One
        // that stayed somebody else would do all that follows as him.
        if restored.is_err() {
            std::process::abort();
        }
    }
}
