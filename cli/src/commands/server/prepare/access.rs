//! Changes the owners and permissions of files for a unit's user, who may have planted links.
//!
//! Paths are resolved from descriptor to descriptor, and changes go through the descriptor. Only
//! symbolic links that root made and the user cannot move are followed. A file with several hard
//! links is changed only in a directory that the user cannot write to.

use super::{
    Account,
    acl::{Acl, READ, SEARCH, WRITE},
};
use anyhow::{Context as _, Result, ensure};
use rustix::{
    fs::{self, AtFlags, Gid, Mode, OFlags, Uid, XattrFlags},
    io::Errno,
};
use std::{
    ffi::{OsStr, OsString},
    fs::{File, Metadata},
    os::{
        fd::{AsFd, AsRawFd as _},
        unix::{ffi::OsStringExt as _, fs::MetadataExt as _},
    },
    path::{Path, PathBuf},
};

const ACL_ATTRIBUTE: &str = "system.posix_acl_access";
/// The most symbolic links in a path, and the most levels in a server's directory.
const MAX_DEPTH: usize = 40;

/// A file, directory or link, held open so that it cannot be swapped for another.
pub(super) struct Node<'a> {
    file: File,
    metadata: Metadata,
    account: &'a Account,
    /// Whether the user may have linked this file here from elsewhere.
    may_be_planted: bool,
}

impl<'a> Node<'a> {
    fn open(dir: impl AsFd, name: &OsStr, account: &'a Account) -> Result<Option<Node<'a>>> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = match fs::openat(dir, name, flags, Mode::empty()) {
            Err(Errno::NOENT | Errno::NOTDIR) => return Ok(None),
            opened => File::from(opened?),
        };
        Ok(Some(Node {
            metadata: file.metadata()?,
            file,
            account,
            may_be_planted: false,
        }))
    }

    /// Opens an entry of this directory, without following a symbolic link.
    pub(super) fn child(&self, name: &OsStr) -> Result<Option<Node<'a>>> {
        let mut child = Node::open(&self.file, name, self.account)?;
        if let Some(child) = &mut child {
            let has_other_names = !child.metadata.is_dir() && child.metadata.nlink() > 1;
            child.may_be_planted = has_other_names && self.is_writable()?;
        }
        Ok(child)
    }

    /// Opens an absolute path, and lets the user pass through the directories on the way. With
    /// `create`, missing components become directories of root.
    pub(super) fn reach(path: &Path, account: &'a Account, create: bool) -> Result<Option<Self>> {
        let names = |path: &Path| path.iter().rev().map(OsStr::to_owned).collect::<Vec<_>>();
        let (mut pending, mut links) = (names(path), 0);
        let mut node = Node::open(fs::CWD, "/".as_ref(), account)?.context("/ is missing")?;
        while let Some(name) = pending.pop() {
            if create && node.child(&name)?.is_none() {
                match fs::mkdirat(&node.file, &name, Mode::from_raw_mode(0o755)) {
                    Err(Errno::EXIST) => {}
                    created => created?,
                }
            }
            let Some(child) = node.child(&name)? else {
                return Ok(None);
            };
            node.grant(SEARCH)?;
            if !child.metadata.is_symlink() {
                node = child;
                continue;
            }
            links += 1;
            ensure!(links < MAX_DEPTH, "too many symbolic links");
            ensure!(
                child.metadata.uid() == 0 && !child.may_be_planted && !node.allows_renaming()?,
                "the symbolic link {name:?} is not controlled by root"
            );
            let target = fs::readlinkat(&child.file, "", Vec::new())?;
            pending.extend(names(OsString::from_vec(target.into_bytes()).as_ref()));
        }
        Ok(Some(node))
    }

    /// Returns a path to the open file, for the calls that take no `O_PATH` descriptor.
    fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.file.as_raw_fd()).into()
    }

    /// Returns the names in a directory, and none for a file.
    pub(super) fn names(&self) -> Result<Vec<OsString>> {
        if !self.metadata.is_dir() {
            return Ok(Vec::new());
        }
        let entries = std::fs::read_dir(self.path())?;
        entries.map(|it| Ok(it?.file_name())).collect()
    }

    /// Returns the text of a regular file.
    pub(super) fn text(&self) -> Option<String> {
        (self.metadata.is_file()).then(|| tepui_text_file::read(&self.path()).ok())?
    }

    fn acl(&self) -> Result<Acl> {
        let mut attribute = vec![0u8; 1 << 16];
        let length = match fs::getxattr(self.path(), ACL_ATTRIBUTE, &mut attribute[..]) {
            Err(Errno::NODATA | Errno::NOTSUP) => 0,
            length => length?,
        };
        let now = self.file.metadata()?;
        Ok(Acl::new(
            now.uid(),
            now.gid(),
            now.mode(),
            &attribute[..length],
        ))
    }

    pub(super) fn is_writable(&self) -> Result<bool> {
        Ok(self.metadata.uid() == self.account.uid || self.acl()?.permits(self.account, WRITE))
    }

    /// Returns whether the user can rename the entries of others in this directory.
    pub(super) fn allows_renaming(&self) -> Result<bool> {
        let is_sticky = Mode::from_raw_mode(self.metadata.mode()).contains(Mode::SVTX);
        Ok(self.metadata.uid() == self.account.uid || (!is_sticky && self.is_writable()?))
    }

    fn grant(&self, wanted: u16) -> Result<()> {
        let acl = self.acl()?;
        if acl.permits(self.account, wanted) {
            return Ok(());
        }
        ensure!(!self.may_be_planted, "it has other hard links");
        let attribute = acl.with_grant(self.account, wanted);
        fs::setxattr(self.path(), ACL_ATTRIBUTE, &attribute, XattrFlags::empty())
            .context("cannot set an ACL")
    }

    pub(super) fn allow_reading(&self) -> Result<()> {
        match self.metadata.file_type() {
            kind if kind.is_dir() => self.grant(READ | SEARCH),
            kind if kind.is_file() => self.grant(READ),
            _ => Ok(()),
        }
    }

    /// Lets the user create entries in this directory, but not rename or remove those of others.
    pub(super) fn share(&self) -> Result<()> {
        ensure!(self.metadata.is_dir(), "not a directory");
        if !self.acl()?.permits(self.account, READ | WRITE | SEARCH) {
            let mode = Mode::from_raw_mode(self.file.metadata()?.mode());
            fs::chmod(self.path(), mode | Mode::SVTX)?;
            self.grant(READ | WRITE | SEARCH)?;
        }
        Ok(())
    }

    /// Gives this file or tree to the user, without what symbolic links point to. A directory comes
    /// after its entries, so the user cannot change them meanwhile.
    pub(super) fn hand_over(&self, depth: usize) -> Result<()> {
        ensure!(depth < MAX_DEPTH, "too many levels of directories");
        for name in self.names()? {
            if let Some(child) = self.child(&name)? {
                child.hand_over(depth + 1)?;
            }
        }
        let Account { uid, gid, .. } = *self.account;
        if self.metadata.uid() != uid && !self.may_be_planted {
            let (uid, gid) = (Uid::from_raw(uid), Gid::from_raw(gid));
            fs::chownat(&self.file, "", Some(uid), Some(gid), AtFlags::EMPTY_PATH)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        fs::{Permissions, create_dir, hard_link, set_permissions, write},
        os::unix::{
            fs::{PermissionsExt as _, chown, lchown, symlink},
            process::CommandExt as _,
        },
        process::Command,
    };

    const USER: u32 = 54321;

    /// Returns a private directory of root with a private file `secret`, and another user.
    fn setup() -> (tempfile::TempDir, Account) {
        let dir = tempfile::tempdir().unwrap();
        set_permissions(dir.path(), Permissions::from_mode(0o700)).unwrap();
        write(dir.path().join("secret"), "x").unwrap();
        set_permissions(dir.path().join("secret"), Permissions::from_mode(0o600)).unwrap();
        let (uid, gid, groups) = (USER, USER, vec![USER]);
        (dir, Account { uid, gid, groups })
    }

    fn succeeds(uid: u32, program: &str, path: &Path) -> bool {
        let output = Command::new(program).arg(path).uid(uid).gid(uid).output();
        output.expect("run this test as root").status.success()
    }

    fn reach<'a>(path: &Path, account: &'a Account) -> Node<'a> {
        Node::reach(path, account, false).unwrap().unwrap()
    }

    #[test]
    fn only_the_user_can_read_a_secret_behind_a_link_of_root() {
        let (dir, account) = setup();
        let link = dir.path().join("link");
        symlink(dir.path().join("secret"), &link).unwrap();
        assert!(!succeeds(USER, "cat", &link));
        reach(&link, &account).allow_reading().unwrap();
        assert!(succeeds(USER, "cat", &link));
        assert!(!succeeds(USER, "touch", &link));
        assert!(!succeeds(USER + 1, "cat", &link));
    }

    #[test]
    fn a_shared_directory_protects_the_entries_of_others() {
        let (dir, account) = setup();
        reach(dir.path(), &account).share().unwrap();
        assert!(succeeds(USER, "mkdir", &dir.path().join("replica")));
        assert!(!succeeds(USER, "unlink", &dir.path().join("secret")));
    }

    #[test]
    fn links_in_a_directory_of_the_user_are_not_followed() {
        let (dir, account) = setup();
        let path = |name: &str| dir.path().join(name);
        create_dir(path("work")).unwrap();
        chown(path("work"), Some(USER), None).unwrap();
        write(path("work/data"), "").unwrap();
        hard_link(path("secret"), path("work/hard")).unwrap();
        symlink("../secret", path("work/soft")).unwrap();
        lchown(path("work/soft"), Some(USER), None).unwrap();

        assert!(Node::reach(&path("work/soft"), &account, false).is_err());
        assert!(reach(&path("work/hard"), &account).allow_reading().is_err());
        reach(&path("work"), &account).hand_over(0).unwrap();
        assert_eq!(path("work/data").metadata().unwrap().uid(), USER);
        assert!(!succeeds(USER, "cat", &path("secret")));
    }
}
