//! Users by name or number, through the system's own databases.

use std::{
    collections::BTreeMap,
    ffi::{CStr, CString},
    io,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

/// A user that a task runs as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// User id.
    pub uid: u32,
    /// Primary group.
    pub gid: u32,
    /// All groups, the primary one included.
    pub groups: Vec<u32>,
    /// Home directory.
    pub home: String,
    /// Name.
    pub name: String,
}

impl User {
    /// Whoever has no rights of his own: in the place of a user that this machine does not know.
    pub(crate) fn unknown() -> User {
        // Systems give it to no account. Tasks may run as `nobody`, who would read what is fetched for others.
        const UNKNOWN: u32 = 65_533;
        User {
            uid: UNKNOWN,
            gid: UNKNOWN,
            groups: vec![UNKNOWN],
            home: "/".to_owned(),
            name: "unknown".to_owned(),
        }
    }
}

/// Largest answer of the user database that is taken; directory services can be wordy.
const MAX_PASSWD_ENTRY_BYTES: usize = 1 << 20;
/// Largest number of groups that is asked for: the limit of the Linux kernel.
const MAX_GROUPS: usize = 65_536;
/// How long a user who was found is not looked up again: tasks come in bursts, and each asks for
/// its user more than once.
const CACHE_TTL: Duration = Duration::from_secs(2);

/// Users who were found lately, and when.
static CACHE: Mutex<BTreeMap<String, (Instant, User)>> = Mutex::new(BTreeMap::new());

fn lock_cache() -> MutexGuard<'static, BTreeMap<String, (Instant, User)>> {
    // Nothing can panic half-way through a change.
    CACHE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A user whom [`find`] has found a moment ago. Asks nobody, so it never blocks.
pub fn cached(name: &str) -> Option<User> {
    let cache = lock_cache();
    let (cached_at, user) = cache.get(name)?;
    (cached_at.elapsed() < CACHE_TTL).then(|| user.clone())
}

/// Looks a user up; `None` when there is none of this name. May ask the network (LDAP), so
/// call it where blocking is allowed.
///
/// # Errors
/// When the database cannot be asked.
pub fn find(name: &str) -> io::Result<Option<User>> {
    if let Some(user) = cached(name) {
        return Ok(Some(user));
    }
    let user = lookup_uncached(name)?;
    if let Some(user) = &user {
        let mut cache = lock_cache();
        cache.retain(|_, (cached_at, _)| cached_at.elapsed() < CACHE_TTL);
        cache.insert(name.to_owned(), (Instant::now(), user.clone()));
    }
    Ok(user)
}

/// The same where others would wait for the network.
///
/// # Errors
/// As [`find`].
pub async fn find_async(name: &str) -> io::Result<Option<User>> {
    if let Some(user) = cached(name) {
        return Ok(Some(user));
    }
    let name = name.to_owned();
    tokio::task::spawn_blocking(move || find(&name)).await?
}

fn lookup_uncached(name: &str) -> io::Result<Option<User>> {
    let Ok(c_name) = CString::new(name) else {
        return Ok(None);
    };
    let mut buffer = vec![0; 4096];
    loop {
        // SAFETY: an all-zero passwd is a valid place for the answer; the buffer outlives every
        // use of the pointers that are put into it.
        unsafe {
            let mut entry: libc::passwd = std::mem::zeroed();
            let mut result = std::ptr::null_mut();
            let error = libc::getpwnam_r(
                c_name.as_ptr(),
                &mut entry,
                buffer.as_mut_ptr(),
                buffer.len(),
                &mut result,
            );
            match error {
                0 if result.is_null() => return Ok(None),
                0 => {
                    return Ok(Some(User {
                        uid: entry.pw_uid,
                        gid: entry.pw_gid,
                        groups: lookup_groups(&c_name, entry.pw_gid),
                        home: CStr::from_ptr(entry.pw_dir).to_string_lossy().into_owned(),
                        name: name.to_owned(),
                    }));
                }
                libc::ERANGE if buffer.len() < MAX_PASSWD_ENTRY_BYTES => {
                    buffer.resize(buffer.len() * 2, 0)
                }
                // Names that were never there answer with one of these on some systems.
                libc::ENOENT | libc::ESRCH => return Ok(None),
                other => return Err(io::Error::from_raw_os_error(other)),
            }
        }
    }
}

fn lookup_groups(name: &CStr, primary: u32) -> Vec<u32> {
    let mut capacity = 64;
    loop {
        let mut groups = vec![0; capacity];
        let mut count = capacity as libc::c_int;
        // SAFETY: `groups` has room for `count` numbers.
        let status =
            unsafe { libc::getgrouplist(name.as_ptr(), primary, groups.as_mut_ptr(), &mut count) };
        if status >= 0 {
            groups.truncate(count as usize);
            return groups;
        }
        if capacity >= MAX_GROUPS {
            return vec![primary];
        }
        capacity *= 4;
    }
}

/// Whether this process may become other users.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_root_but_not_unknown_or_invalid_names() {
        let root = find("root").ok().flatten();
        // On a machine that stands still for long it is not known any more.
        assert!(cached("root").is_none_or(|it| Some(it) == root));
        assert_eq!(root.map(|it| (it.uid, it.home)), Some((0, "/root".into())));
        for name in ["no-such-user-here", "a\0b", ""] {
            assert_eq!(find(name).ok().flatten(), None, "{name:?}");
            assert_eq!(cached(name), None, "{name:?}");
        }
    }
}
