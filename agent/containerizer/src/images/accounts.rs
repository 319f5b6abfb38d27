//! The users and groups of an image.

use crate::users::User;
use std::{
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
};

/// How much of an image's `/etc/passwd` or `/etc/group` is read.
pub(crate) const MAX_ACCOUNT_FILE_BYTES: usize = 1 << 20;

/// The content of `/etc/passwd` and `/etc/group`.
pub(crate) struct Accounts {
    pub passwd: String,
    pub groups: String,
}

impl Accounts {
    /// Reads the files from unpacked layers, topmost first. Blocks on disk I/O.
    pub fn read(layers: &[PathBuf]) -> Accounts {
        let read = |path: &str| read_file(layers, path.into()).unwrap_or_default();
        Accounts {
            passwd: read("etc/passwd"),
            groups: read("etc/group"),
        }
    }

    /// Resolves `USER` or `USER:GROUP`, each a name or a number, as the Docker engine does.
    pub fn resolve(&self, text: &str) -> Option<User> {
        let (user, group) = text.split_once(':').unwrap_or((text, ""));
        // The kernel takes the highest number for "unchanged".
        let number = |it: &str| it.parse::<u32>().ok().filter(|it| *it < u32::MAX);
        let account = entries(&self.passwd).find(|it| it[0] == user || it[2] == user);
        let [name, _, uid, own_gid, _, home] = account.unwrap_or([user, "", user, "0", "", "/"]);
        let gid = match group {
            "" => own_gid,
            _ if number(group).is_some() => group,
            _ => entries(&self.groups).find(|it| it[0] == group)?[2],
        };
        let is_member = |it: &[&str; 6]| group.is_empty() && it[3].split(',').any(|it| it == name);
        let others = entries(&self.groups).filter(is_member).map(|it| it[2]);
        Some(User {
            uid: number(uid)?,
            gid: number(gid)?,
            groups: [gid].into_iter().chain(others).filter_map(number).collect(),
            home: home.to_owned(),
            name: name.to_owned(),
        })
    }
}

fn entries(file: &str) -> impl Iterator<Item = [&str; 6]> {
    file.lines().map(|line| {
        let mut fields = line.split(':');
        std::array::from_fn(|_| fields.next().unwrap_or_default())
    })
}

/// Reads a file as the overlay of the layers would show it.
fn read_file(layers: &[PathBuf], path: PathBuf) -> Option<String> {
    let file = File::open(find_file(layers, path)?).ok()?;
    let mut content = Vec::new();
    file.take(MAX_ACCOUNT_FILE_BYTES as u64)
        .read_to_end(&mut content)
        .ok()?;
    Some(String::from_utf8_lossy(&content).into_owned())
}

/// Like [`find_entry`], for a regular file.
pub(super) fn find_file(layers: &[PathBuf], path: PathBuf) -> Option<PathBuf> {
    find_entry(layers, path).filter(|file| file.is_file())
}

/// Returns the topmost entry that the overlay of the layers would show at `path`. Links are resolved
/// within the image.
pub(super) fn find_entry(layers: &[PathBuf], mut path: PathBuf) -> Option<PathBuf> {
    const MAX_LINKS: usize = 16;
    'restart: for _ in 0..MAX_LINKS {
        let (mut visible, mut walked) = (layers.to_vec(), PathBuf::new());
        let mut names = path.strip_prefix("/").unwrap_or(&path).iter();
        while let Some(name) = names.next() {
            if name == ".." {
                walked.pop();
                path = walked.join(names.as_path());
                continue 'restart;
            }
            visible = look_up(&visible, name.as_ref());
            if let Ok(target) = fs::read_link(visible.first()?) {
                path = walked.join(target).join(names.as_path());
                continue 'restart;
            }
            walked.push(name);
        }
        return visible.into_iter().next();
    }
    None
}

/// Returns what `name` is in the merged `dirs`: one file, or directories that are merged in turn.
fn look_up(dirs: &[PathBuf], name: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in dirs.iter().map(|it| it.join(name)) {
        let Ok(metadata) = fs::symlink_metadata(&path) else {
            continue;
        };
        let is_opaque = rustix::fs::lgetxattr(&path, "trusted.overlay.opaque", &mut [0]).is_ok();
        if metadata.is_dir() || found.is_empty() {
            found.push(path);
        }
        if !metadata.is_dir() || is_opaque {
            break;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_resolved_with_the_files_of_the_image() {
        let accounts = Accounts {
            passwd: "root:x:0:0::/:/bin/sh\n\ndb:x:70:71::/:/bin/sh".into(),
            groups: "staff:x:50:db".into(),
        };
        for (user, expected) in [
            ("db", Some((70, vec![71, 50]))),
            ("70", Some((70, vec![71, 50]))),
            ("db:staff", Some((70, vec![50]))),
            ("1001", Some((1001, vec![0]))),
            ("1001:1002", Some((1001, vec![1002]))),
            ("nobody", None),
            ("db:nogroup", None),
        ] {
            let found = accounts.resolve(user).map(|it| (it.uid, it.groups));
            assert_eq!(found, expected, "{user}");
        }
    }

    #[test]
    fn links_are_resolved_within_the_image() {
        let dir = tempfile::tempdir().unwrap();
        let layers = ["top", "base"].map(|it| dir.path().join(it));
        fs::create_dir_all(layers[0].join("etc")).unwrap();
        fs::create_dir_all(layers[1].join("lib")).unwrap();
        fs::write(layers[1].join("lib/passwd"), "image").unwrap();
        fs::write(dir.path().join("group"), "host").unwrap();
        let link = |to: &Path, at| std::os::unix::fs::symlink(to, layers[0].join(at)).unwrap();
        link(Path::new("../../lib/passwd"), "etc/passwd");
        link(&dir.path().join("group"), "etc/group");
        let accounts = Accounts::read(&layers);
        assert_eq!([accounts.passwd, accounts.groups], ["image", ""]);
    }
}
