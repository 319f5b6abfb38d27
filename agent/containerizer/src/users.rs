//! User lookup in the system's user and group databases (NSS), with a short-lived cache.

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    ffi::{CStr, CString},
    io,
    time::{Duration, Instant},
};
use tepui_auth::teams;

/// A user that a task runs as.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// User ID.
    pub uid: u32,
    /// Primary group ID.
    pub gid: u32,
    /// All group IDs, including the primary one.
    pub groups: Vec<u32>,
    /// Home directory.
    pub home: String,
    /// Login name.
    pub name: String,
}

impl User {
    fn of_team(name: &str) -> Option<User> {
        let id = teams::unix_id(teams::team_of_unix_user(name)?);
        Some(User {
            uid: id,
            gid: id,
            groups: vec![id],
            home: "/".to_owned(),
            name: name.to_owned(),
        })
    }

    /// Returns an unprivileged stand-in for a user that does not exist on this host.
    pub(crate) fn unknown() -> User {
        User {
            uid: UNKNOWN,
            gid: UNKNOWN,
            groups: vec![UNKNOWN],
            home: "/".to_owned(),
            name: "unknown".to_owned(),
        }
    }

    /// Returns whether this is the result of [`User::unknown`].
    pub(crate) fn is_unknown(&self) -> bool {
        self.uid == UNKNOWN && self.name == "unknown"
    }
}

/// The ID of [`User::unknown`], which no system assigns to an account. `nobody` is unsuitable, because
/// tasks that run as `nobody` could read the files fetched for other users.
const UNKNOWN: u32 = 65_533;

/// Maximum size of a passwd entry. Directory services can return large ones.
const MAX_PASSWD_ENTRY_BYTES: usize = 1 << 20;
/// Maximum number of groups to look up: the Linux kernel's limit.
const MAX_GROUPS: usize = 65_536;
/// How long a successful lookup is cached. Tasks arrive in bursts, and each looks up its user
/// several times.
const CACHE_TTL: Duration = Duration::from_secs(2);

/// Recently found users, with the time of the lookup.
static CACHE: Mutex<BTreeMap<String, (Instant, User)>> = Mutex::new(BTreeMap::new());

fn lock_cache() -> MutexGuard<'static, BTreeMap<String, (Instant, User)>> {
    CACHE.lock()
}

/// Returns a user that [`find`] has looked up recently. Never blocks.
pub fn cached(name: &str) -> Option<User> {
    let cache = lock_cache();
    let (cached_at, user) = cache.get(name)?;
    (cached_at.elapsed() < CACHE_TTL).then(|| user.clone())
}

/// Looks up a user by name. A team's user needs no account. Returns `None` if there is no such user.
/// May block on the network (LDAP).
///
/// # Errors
/// The user database cannot be queried.
pub fn find(name: &str) -> io::Result<Option<User>> {
    if let Some(user) = cached(name) {
        return Ok(Some(user));
    }
    let user = lookup_uncached(name)?.or_else(|| User::of_team(name));
    if let Some(user) = &user {
        let mut cache = lock_cache();
        cache.retain(|_, (cached_at, _)| cached_at.elapsed() < CACHE_TTL);
        cache.insert(name.to_owned(), (Instant::now(), user.clone()));
    }
    Ok(user)
}

/// Like [`find`], but runs the lookup on a blocking thread.
///
/// # Errors
/// The same as [`find`].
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
        // SAFETY: an all-zero `passwd` is a valid output struct, and the buffer outlives every use
        // of the pointers into it.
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
                // Some systems report an unknown name with one of these errors.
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
        // SAFETY: `groups` has space for `count` entries.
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

/// Returns whether this process runs as root, and can therefore switch users.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_root_but_not_unknown_or_invalid_names() {
        let root = find("root").ok().flatten();
        // The cache entry may have expired if the host stalled.
        assert!(cached("root").is_none_or(|it| Some(it) == root));
        assert_eq!(root.map(|it| (it.uid, it.home)), Some((0, "/root".into())));
        for name in ["no-such-user-here", "a\0b", ""] {
            assert_eq!(find(name).ok().flatten(), None, "{name:?}");
            assert_eq!(cached(name), None, "{name:?}");
        }
    }
}
