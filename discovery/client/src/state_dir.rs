//! The directory in which a DNS server or a Consul bridge saves its table.

use crate::Cluster;
use anyhow::{Result, ensure};
use std::{
    fs::{self, File, TryLockError},
    path::{Path, PathBuf},
};

/// A directory that no other process uses for as long as this value exists.
#[derive(Debug)]
pub struct StateDir {
    /// The directory.
    pub path: PathBuf,
    /// `None` if it cannot be opened. That is no reason not to serve, and saving reports it.
    _lock: Option<File>,
}

impl StateDir {
    /// Opens `--work_dir`, or else a directory in the user's state directory. Its name follows from
    /// the `program`, the cluster's masters and principal, and whatever else tells the `instance`
    /// from others on the host. Returns `None` if the user has no home.
    ///
    /// # Errors
    /// Another process uses `work_dir`.
    pub fn open(
        work_dir: Option<&Path>,
        program: &str,
        instance: &str,
        cluster: &Cluster,
    ) -> Result<Option<StateDir>> {
        if let Some(path) = work_dir {
            let dir = StateDir::lock(path.to_owned());
            ensure!(
                dir.is_some(),
                "another process uses {}; give each its own --work_dir",
                path.display()
            );
            return Ok(dir);
        }
        let variable = |name| std::env::var_os(name).map(PathBuf::from);
        let variable = |name| variable(name).filter(|it| it.is_absolute());
        let home = || Some(variable("HOME")?.join(".local/state"));
        let Some(base) = variable("XDG_STATE_HOME").or_else(home) else {
            tracing::warn!(
                "the endpoint table is not saved, since neither --work_dir nor HOME is set"
            );
            return Ok(None);
        };
        let principal = cluster.state.credentials.as_ref().map(|it| &it.principal);
        let instance = format!("{instance} {}", principal.map_or("", |it| it));
        let instance = crc32fast::hash(instance.as_bytes());
        let name = format!("tepui/{program}-{}-{instance:08x}", cluster.fingerprint());
        Ok(StateDir::first_free(&base.join(name)))
    }

    /// Processes with equal flags, as in two network namespaces, get different numbers.
    pub(crate) fn first_free(stem: &Path) -> Option<StateDir> {
        (1..).find_map(|it: u32| StateDir::lock(stem.with_added_extension(it.to_string())))
    }

    fn lock(path: PathBuf) -> Option<StateDir> {
        let file = fs::create_dir_all(&path).and_then(|()| File::open(&path));
        let lock = file.ok();
        match lock.as_ref().map(File::try_lock) {
            Some(Err(TryLockError::WouldBlock)) => None,
            _ => Some(StateDir { path, _lock: lock }),
        }
    }
}
