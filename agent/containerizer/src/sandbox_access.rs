//! Opens a sandbox to every account of an image, and to no other user of the host.
//!
//! An entry point that starts as root may switch to any user, and drops all groups when it does. Only
//! the mode of the sandbox can admit that user. The task sees its sandbox as a mount, so the directory
//! `runs` above it keeps the host's users out. The owners of the other sandboxes in `runs`, which are
//! tasks of the same executor, get through by an ACL.

use parking_lot::Mutex;
use rustix::fs::{XattrFlags, setxattr};
use std::{
    collections::BTreeSet,
    fs::{self, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::Path,
};

/// Held while `runs` is read and changed, because the tasks of a group start at the same time.
static RUNS_LOCK: Mutex<()> = Mutex::new(());

const CLOSED_MODE: u32 = 0o750;

/// Lets all users in a container use its sandbox. Blocks on disk I/O.
pub(crate) fn open_to_container(sandbox: &Path) -> io::Result<()> {
    let Some(runs) = runs_of(sandbox) else {
        return Ok(());
    };
    let _lock = RUNS_LOCK.lock();
    close(runs)?;
    fs::set_permissions(sandbox, Permissions::from_mode(0o777))
}

/// Lets the owner of a new sandbox reach it, if the directory above it is closed.
pub(crate) fn admit_owner(sandbox: &Path) -> io::Result<()> {
    let Some(runs) = runs_of(sandbox) else {
        return Ok(());
    };
    let _lock = RUNS_LOCK.lock();
    match fs::metadata(runs)?.mode() & 0o777 {
        CLOSED_MODE => close(runs),
        _ => Ok(()),
    }
}

fn runs_of(sandbox: &Path) -> Option<&Path> {
    sandbox.parent().filter(|parent| parent.ends_with("runs"))
}

/// Closes `runs` to everyone but root and the owners of its sandboxes.
fn close(runs: &Path) -> io::Result<()> {
    let sandboxes = fs::read_dir(runs)?.flatten();
    let owners = sandboxes.filter_map(|entry| Some(entry.metadata().ok()?.uid()));
    let owners: BTreeSet<u32> = owners.filter(|uid| *uid != 0).collect();
    if owners.is_empty() {
        return fs::set_permissions(runs, Permissions::from_mode(CLOSED_MODE));
    }
    let acl = encode_acl(&owners);
    Ok(setxattr(
        runs,
        "system.posix_acl_access",
        &acl,
        XattrFlags::empty(),
    )?)
}

/// Encodes, for the kernel, an ACL that equals [`CLOSED_MODE`] and lets `users` read and search.
fn encode_acl(users: &BTreeSet<u32>) -> Vec<u8> {
    const VERSION: u32 = 2;
    const OWNER: u16 = 0x01;
    const USER: u16 = 0x02;
    const OWNING_GROUP: u16 = 0x04;
    const MASK: u16 = 0x10;
    const OTHERS: u16 = 0x20;
    const NO_ID: u32 = u32::MAX;
    let mut entries: Vec<(u16, u16, u32)> = vec![(OWNER, 0o7, NO_ID)];
    entries.extend(users.iter().map(|uid| (USER, 0o5, *uid)));
    entries.extend([
        (OWNING_GROUP, 0o5, NO_ID),
        (MASK, 0o5, NO_ID),
        (OTHERS, 0, NO_ID),
    ]);
    let mut bytes = VERSION.to_le_bytes().to_vec();
    for (tag, permissions, id) in entries {
        bytes.extend(tag.to_le_bytes());
        bytes.extend(permissions.to_le_bytes());
        bytes.extend(id.to_le_bytes());
    }
    bytes
}
