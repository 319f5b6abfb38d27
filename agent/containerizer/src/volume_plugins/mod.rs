//! External volumes, mounted through Docker volume plugins without the Docker engine.
//!
//! A mount is recorded on disk before the plugin is asked for it, and the record is deleted only
//! after the plugin has unmounted it. A restarted agent therefore releases every volume that a
//! crash or a reboot left behind.

mod client;
mod request;

use crate::{
    blocking_io::run_blocking_with_timeout, process::LaunchError, runtime::read_json,
    spec::ContainerSpec, users::User,
};
use client::{Plugin, PluginError};
use parking_lot::Mutex;
use request::VolumeRequest;
use serde::{Deserialize, Serialize};
use std::{
    borrow::Cow,
    collections::{BTreeMap, btree_map::Entry},
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    time::Duration,
};

/// How long the end of a container waits for its volumes. Slower ones are released afterwards.
const RELEASE_WAIT: Duration = Duration::from_secs(60);

/// Delay between attempts to release a volume: the first, and the maximum.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(60)];

/// Number of times that a plugin may refuse to unmount a volume. Its error does not say whether the
/// volume is busy or was never mounted. The attempts outlast a mount that was in progress when the
/// agent crashed.
const MAX_REFUSALS: u32 = 14;

/// The stored record of one mount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MountRecord {
    /// Identifies the mount to the plugin, and names the record's file.
    id: String,
    container_id: String,
    driver: String,
    name: String,
}

/// Mounts and releases the external volumes of this agent's containers.
pub(crate) struct VolumePlugins {
    store: MountStore,
    /// The mounts of each container, until their release begins.
    mounts: Mutex<BTreeMap<String, Vec<MountRecord>>>,
}

/// The directories of the records and of the plugins.
#[derive(Clone)]
struct MountStore {
    dir: PathBuf,
    plugin_dirs: Vec<PathBuf>,
}

impl VolumePlugins {
    /// Loads the mounts that an earlier run of the agent recorded.
    pub fn new(records_dir: &Path, plugin_dirs: &[PathBuf]) -> VolumePlugins {
        let dir = records_dir.to_owned();
        let mut mounts: BTreeMap<String, Vec<MountRecord>> = BTreeMap::new();
        for entry in fs::read_dir(&dir).into_iter().flatten().flatten() {
            match read_json::<MountRecord>(&entry.path()) {
                Ok(Some(it)) => mounts.entry(it.container_id.clone()).or_default().push(it),
                // The record was never completed, so the plugin was not called.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    let _ = fs::remove_file(entry.path());
                }
                other => {
                    tracing::warn!(?other, file = ?entry.path(), "cannot read a volume record")
                }
            }
        }
        let plugin_dirs = plugin_dirs.to_vec();
        VolumePlugins {
            store: MountStore { dir, plugin_dirs },
            mounts: Mutex::new(mounts),
        }
    }

    /// Mounts the container's external volumes, and returns the spec in which host paths replace
    /// them. Call [`release`](Self::release) afterwards, whether or not this succeeds. `owner`
    /// becomes the owner of the mount points.
    pub async fn mount<'a>(
        &self,
        spec: Cow<'a, ContainerSpec>,
        owner: Option<&User>,
    ) -> Result<Cow<'a, ContainerSpec>, LaunchError> {
        // The engine mounts a volume as the container starts, which is too late to change its owner.
        let bypasses_engine =
            |driver: &str| owner.is_some() && Plugin::find(&self.store.plugin_dirs, driver).is_ok();
        let requests = request::collect(&spec, bypasses_engine).map_err(LaunchError::invalid)?;
        if requests.is_empty() {
            return Ok(spec);
        }
        let mut spec = spec.into_owned();
        let mut mount_points: BTreeMap<(&str, &str), String> = BTreeMap::new();
        for request in &requests {
            let key = (request.driver.as_str(), request.name.as_str());
            if let Entry::Vacant(entry) = mount_points.entry(key) {
                let mounted = self.mount_one(&spec.container_id, request).await;
                let mount_point = mounted.map_err(|error| {
                    LaunchError::runtime(format!(
                        "cannot mount volume {:?} of driver {:?}: {error}",
                        request.name, request.driver
                    ))
                })?;
                if let Some(owner) = owner {
                    chown(&mount_point, owner).await.map_err(|error| {
                        LaunchError::runtime(format!(
                            "cannot change the owner of volume {:?} for --docker_volume_chown: {error}",
                            request.name
                        ))
                    })?;
                }
                entry.insert(mount_point);
            }
            request.bind(&mut spec, &mount_points[&key]);
        }
        Ok(Cow::Owned(spec))
    }

    async fn mount_one(&self, container_id: &str, it: &VolumeRequest) -> Result<String, String> {
        let plugin = Plugin::find(&self.store.plugin_dirs, &it.driver);
        let plugin = plugin.map_err(|error| error.to_string())?;
        let created = plugin.ensure_volume(it).await;
        created.map_err(|error| error.to_string())?;
        let record = MountRecord {
            id: uuid::Uuid::new_v4().simple().to_string(),
            container_id: container_id.to_owned(),
            driver: it.driver.clone(),
            name: it.name.clone(),
        };
        let (store, stored) = (self.store.clone(), record.clone());
        let written = tokio::task::spawn_blocking(move || store.write(&stored)).await;
        let written = written.unwrap_or_else(|error| Err(io::Error::other(error)));
        written.map_err(|error| format!("cannot record the mount: {error}"))?;
        let mounted = plugin.mount(&record.name, &record.id).await;
        match &mounted {
            // Nothing is mounted, and an unmount could take the volume from another task.
            Err(PluginError::Refused(_)) => self.store.delete(&record),
            _ => {
                let mut mounts = self.mounts.lock();
                mounts
                    .entry(container_id.to_owned())
                    .or_default()
                    .push(record);
            }
        }
        mounted.map_err(|error| error.to_string())
    }

    /// Unmounts the volumes of a container that is not running. Returns after the first attempt; a
    /// failed one is repeated in the background.
    pub async fn release(&self, container_id: &str) {
        let records = self.mounts.lock().remove(container_id);
        let attempts = records.into_iter().flatten().map(|record| {
            let (attempted, first_attempt) = tokio::sync::oneshot::channel();
            tokio::spawn(self.store.clone().unmount(record, attempted));
            tokio::time::timeout(RELEASE_WAIT, first_attempt)
        });
        futures_util::future::join_all(attempts).await;
    }

    /// Releases the volumes of all containers that are not running.
    pub async fn retain(&self, is_running: impl Fn(&str) -> bool) {
        let mut ended: Vec<String> = self.mounts.lock().keys().cloned().collect();
        ended.retain(|it| !is_running(it));
        futures_util::future::join_all(ended.iter().map(|it| self.release(it))).await;
    }
}

async fn chown(mount_point: &str, owner: &User) -> Result<(), String> {
    let (path, uid, gid) = (mount_point.to_owned(), owner.uid, owner.gid);
    let change = move || std::os::unix::fs::chown(path, Some(uid), Some(gid));
    let changed = run_blocking_with_timeout(change).await?;
    changed.map_err(|error| error.to_string())
}

impl MountStore {
    /// Writes a record so that it survives a power failure: a cloud disk stays attached then.
    fn write(&self, record: &MountRecord) -> io::Result<()> {
        fs::create_dir_all(&self.dir)?;
        let mut file = fs::File::create(self.dir.join(&record.id))?;
        file.write_all(&serde_json::to_vec(record)?)?;
        file.sync_all()?;
        fs::File::open(&self.dir)?.sync_all()
    }

    fn delete(&self, record: &MountRecord) {
        // A record that remains causes one needless unmount after the next start.
        let _ = fs::remove_file(self.dir.join(&record.id));
    }

    /// Retries until the plugin has unmounted the volume or keeps refusing. Drops `attempted` after
    /// the first attempt.
    async fn unmount(self, record: MountRecord, attempted: tokio::sync::oneshot::Sender<()>) {
        let (mut delay, mut refusals) = (RETRY_DELAYS[0], 0);
        let mut attempted = Some(attempted);
        loop {
            let result = match Plugin::find(&self.plugin_dirs, &record.driver) {
                Ok(plugin) => plugin.unmount(&record.name, &record.id).await,
                Err(error) => Err(error),
            };
            let Err(error) = result else { break };
            refusals += u32::from(matches!(error, PluginError::Refused(_)));
            let (volume, driver) = (&record.name, &record.driver);
            if refusals == MAX_REFUSALS {
                tracing::error!(volume, driver, %error, "cannot unmount an external volume; if it is still attached, detach it with the driver's tools");
                break;
            }
            tracing::warn!(volume, driver, %error, "cannot unmount an external volume; retrying");
            drop(attempted.take());
            tokio::time::sleep(delay).await;
            delay = (delay * 2).min(RETRY_DELAYS[1]);
        }
        self.delete(&record);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_record_is_loaded_and_an_incomplete_one_is_deleted() {
        let records = tempfile::tempdir().unwrap();
        let dir = records.path();
        let stored = r#"{"id":"m1","container_id":"c","driver":"rexray","name":"data"}"#;
        fs::write(dir.join("m1"), stored).unwrap();
        fs::write(dir.join("m2"), &stored[..20]).unwrap();
        let plugins = VolumePlugins::new(dir, &[]);
        let mounts = plugins.mounts.lock();
        assert_eq!(mounts.len(), 1);
        assert_eq!(serde_json::to_string(&mounts["c"][0]).unwrap(), stored);
        assert!(!dir.join("m2").exists());
    }
}
