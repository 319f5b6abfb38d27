//! The data of destroyed volumes, which is kept for `--volume_retention`.
//!
//! Each released volume has a record, `volumes/.released/KEY.json` in the work directory. Its
//! directory moves to `volumes/.released/KEY` on its own disk, which only the agent can enter. A
//! MOUNT disk keeps its data in place and gets the agent as its owner. It also gets the
//! [wipe marker](super::disk_wipes) `KEY`, so an agent that does not know the record wipes it.
//!
//! The record is written first. If the agent crashes before the data is set aside, it drops the
//! record and executes the DESTROY again. A purge first renames the record to `KEY.purged`, so that
//! partly deleted data is never restored.

use crate::{
    resources::disk_space,
    shell::disk_wipes::{DiskWipes, remove_durably, sync_dir},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, VecDeque},
    fs, io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, chown},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_containerizer::sandbox;
use tepui_protocol::volumes::{ReleasedVolume, VolumeChange, VolumeEvent, VolumeInfo};
use tepui_service::observability::system;
use tokio::sync::Notify;

/// The directory under `volumes` with the records, and with the data.
const RELEASED_DIR: &str = ".released";
/// Maximum number of events that wait for a master. The oldest is dropped first.
const MAX_EVENTS: usize = 1000;

/// How long after its start the agent purges nothing for its age. The clock may not have been set yet.
const CLOCK_SETTLING_TIME: Duration = Duration::from_secs(10 * 60);

/// The stored record of a released volume.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Record {
    key: String,
    volume: VolumeInfo,
    /// Where the volume was.
    path: PathBuf,
    /// Seconds since the epoch.
    released_at: f64,
    /// The former owner and mode of a MOUNT disk; `None` for any other volume.
    mount: Option<(u32, u32)>,
    #[serde(skip)]
    used_bytes: Option<u64>,
    /// Set while the record cannot be written, as on a full disk.
    #[serde(skip)]
    is_unsaved: bool,
    /// Its age when this process first saw it, and when that was.
    #[serde(skip)]
    first_seen: Option<(Duration, Instant)>,
}

impl Record {
    /// Returns whether both the wall clock and the elapsed time say that it is older than `retention`.
    fn has_expired(&self, retention: Duration) -> bool {
        let has_elapsed =
            |(age, seen_at): (Duration, Instant)| age + seen_at.elapsed() >= retention;
        self.released_at + retention.as_secs_f64() <= system::now()
            && self.first_seen.is_some_and(has_elapsed)
    }

    /// Returns the directory that holds the data now.
    fn data_dir(&self) -> PathBuf {
        match self.mount {
            Some(_) => self.path.clone(),
            None => released_dir(&self.path).join(&self.key),
        }
    }

    /// Returns the file system of the data, unless that is a MOUNT disk, which no one else needs.
    fn shared_device(&self) -> Option<u64> {
        device_of(&self.data_dir()).filter(|_| self.mount.is_none())
    }
}

/// The released volumes of this agent. All methods but those for events block on disk I/O.
#[derive(Debug)]
pub(crate) struct ReleasedVolumes {
    records_dir: PathBuf,
    retention: Duration,
    wipes: Arc<DiskWipes>,
    /// Oldest first. Locked while a volume is moved, but not while it is measured or deleted.
    records: Mutex<Vec<Record>>,
    events: Mutex<VecDeque<VolumeEvent>>,
    /// Notified when there is something new to report.
    pub(super) changed: Notify,
}

impl ReleasedVolumes {
    /// Reads the records, and resumes the purges and wipes that the previous run did not finish.
    pub(super) fn load(work_dir: &Path, retention: Duration, wipes: Arc<DiskWipes>) -> Self {
        let records_dir = work_dir.join("volumes").join(RELEASED_DIR);
        let files = fs::read_dir(&records_dir).into_iter().flatten().flatten();
        let mut records = Vec::new();
        for file in files.map(|it| it.path()) {
            let is_purged = match file.extension().and_then(|it| it.to_str()) {
                Some("json") => false,
                Some("purged") => true,
                _ => continue,
            };
            match fs::read(&file).and_then(|it| Ok(serde_json::from_slice::<Record>(&it)?)) {
                Ok(record) if is_purged => Deletion::of(&record, file).spawn(),
                Ok(record) if has_data(&record, &wipes) => records.push(record),
                Ok(_) => log_failure(&file, remove_durably(&file)),
                Err(error) => log_failure(&file, Err(error)),
            }
        }
        for record in &mut records {
            let age = Duration::try_from_secs_f64(system::now() - record.released_at);
            let limit = retention.saturating_sub(CLOCK_SETTLING_TIME);
            record.first_seen = Some((age.unwrap_or_default().min(limit), Instant::now()));
        }
        records.sort_by(|one, other| one.released_at.total_cmp(&other.released_at));
        wipes.resume(|marker| records.iter().any(|it| it.key == marker));
        ReleasedVolumes {
            records_dir,
            retention,
            wipes,
            records: Mutex::new(records),
            events: Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// Sets aside the data at `path`. Returns false if retention is off.
    pub(super) fn keep(&self, volume: VolumeInfo, path: &Path, is_mount: bool) -> io::Result<bool> {
        if self.retention.is_zero() {
            self.push_event(volume, VolumeChange::NotKept);
            return Ok(false);
        }
        let metadata = fs::metadata(path)?;
        let mut record = Record {
            key: uuid::Uuid::new_v4().to_string(),
            volume: volume.clone(),
            path: path.to_owned(),
            released_at: tepui_service::observability::settled_clock::latest_now(),
            mount: is_mount.then(|| (metadata.uid(), metadata.mode() & 0o7777)),
            used_bytes: None,
            is_unsaved: false,
            first_seen: Some((Duration::ZERO, Instant::now())),
        };
        let mut records = self.records.lock();
        let saved = self.save(&record);
        record.is_unsaved = saved.is_err();
        log_failure(path, saved);
        if is_mount {
            // Whatever fails, the record in memory keeps other volumes from this data.
            log_failure(path, self.wipes.mark(path, &record.key));
            let agent = rustix::process::geteuid().as_raw();
            log_failure(path, set_access(path, (agent, 0o700)));
        } else {
            prepare_release(path)?;
            fs::rename(path, record.data_dir())?;
            log_failure(path, sync_dir(&released_dir(path)));
        }
        records.push(record);
        self.push_event(volume, VolumeChange::Released(self.retention.as_secs()));
        Ok(true)
    }

    fn record_file(&self, record: &Record) -> PathBuf {
        self.records_dir.join(&record.key).with_extension("json")
    }

    fn save(&self, record: &Record) -> io::Result<()> {
        create_private_dir(&self.records_dir)?;
        tepui_safe_fs::replace_file(&self.record_file(record), &serde_json::to_vec(record)?)
    }

    /// Puts the latest data of `volume` back at `path`, whose parent must exist. Returns false if
    /// there is none.
    pub(super) fn restore(&self, volume: &VolumeInfo, path: &Path) -> io::Result<bool> {
        let mut records = self.records.lock();
        let Some(index) = records.iter().rposition(|it| volume.restores(&it.volume)) else {
            return Ok(false);
        };
        let record = &records[index];
        if let Some(access) = record.mount {
            set_access(path, access)?;
            self.wipes.unmark(&record.key)?;
        } else {
            // Fails, and keeps both, if there is other data at `path`.
            fs::rename(record.data_dir(), path)?;
            log_failure(path, path.parent().map_or(Ok(()), sync_dir));
        }
        let record = records.remove(index);
        log_failure(path, remove_durably(&self.record_file(&record)));
        self.changed.notify_one();
        Ok(true)
    }

    /// Returns whether a volume that was at `path` is kept.
    pub(super) fn has(&self, path: &Path) -> bool {
        self.records.lock().iter().any(|it| it.path == path)
    }

    /// Returns whether `path` is a MOUNT disk that holds the data of a released volume.
    pub(super) fn occupies(&self, path: &Path) -> bool {
        self.records.lock().iter().any(|it| it.data_dir() == path)
    }

    /// Starts to wipe a MOUNT disk for a new volume, if it holds the data of a released one.
    pub(super) fn vacate(&self, disk: &Path) -> io::Result<()> {
        let is_on_disk = |it: &Record| it.data_dir() == disk;
        self.purge(is_on_disk, VolumeChange::DiskReused).map(drop)
    }

    /// Purges a volume for a client, in the background. Returns false if none has this key.
    pub(crate) fn purge_on_request(&self, key: &str, by: Option<String>) -> io::Result<bool> {
        let deletion = self.purge(|it| it.key == key, VolumeChange::Requested(by))?;
        Ok(deletion.map(Deletion::spawn).is_some())
    }

    /// Purges the volumes whose retention has ended, and writes the records that are unsaved.
    pub(super) fn expire(&self) {
        let has_expired = |record: &Record| record.has_expired(self.retention);
        while self.purge_now(has_expired, VolumeChange::Expired) {}
        for record in self.records.lock().iter_mut().filter(|it| it.is_unsaved) {
            let mark = |()| match record.mount {
                Some(_) => self.wipes.mark(&record.path, &record.key),
                None => Ok(()),
            };
            record.is_unsaved = self.save(record).and_then(mark).is_err();
        }
    }

    /// Purges the volumes on the file system of `dir`, oldest first, until its pressure ends. If all of
    /// them together would not end it, none is purged.
    pub(super) fn make_room(&self, dir: &Path) {
        let Some(device) = device_of(dir) else { return };
        let is_on_device = |it: &Record| it.shared_device() == Some(device);
        self.measure();
        let Some(mut space) = disk_space(dir) else {
            return;
        };
        for record in self
            .records
            .lock()
            .iter()
            .filter(|record| is_on_device(record))
        {
            let freed = record.used_bytes.unwrap_or_default();
            space.free.bytes = space.free.bytes.saturating_add(freed);
        }
        // The volumes' files are not counted, so they may be what has used up the inodes.
        space.free.inodes = space.total.inodes;
        if !space.has_room() {
            return;
        }
        while disk_space(dir).is_some_and(|it| !it.has_room())
            && self.purge_now(is_on_device, VolumeChange::DiskPressure)
        {}
    }

    /// Returns one directory for each file system with released volumes, other than MOUNT disks and
    /// the file systems of `except`.
    pub(super) fn file_systems(&self, except: &[PathBuf]) -> Vec<PathBuf> {
        let records = self.records.lock();
        let dirs = records.iter();
        let dirs = dirs.filter_map(|it| Some((it.shared_device()?, it.data_dir())));
        let mut dirs: BTreeMap<_, _> = dirs.collect();
        for device in except.iter().filter_map(|it| device_of(it)) {
            dirs.remove(&device);
        }
        let parents = dirs.values().filter_map(|it| it.parent());
        parents.map(Path::to_owned).collect()
    }

    /// Purges the oldest matching volume on this thread, and returns whether there was one.
    fn purge_now(&self, matches: impl Fn(&Record) -> bool, reason: VolumeChange) -> bool {
        let deletion = self.purge(matches, reason).unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot purge a released volume; retrying");
            None
        });
        deletion.map(Deletion::run).is_some()
    }

    /// Gives up the oldest matching volume, and returns what is left to delete.
    fn purge(
        &self,
        matches: impl Fn(&Record) -> bool,
        reason: VolumeChange,
    ) -> io::Result<Option<Deletion>> {
        let mut records = self.records.lock();
        let Some(index) = records.iter().position(matches) else {
            return Ok(None);
        };
        let file = self.record_file(&records[index]);
        let tombstone = file.with_extension("purged");
        // On a full disk, even a rename can fail.
        match fs::rename(&file, &tombstone) {
            Ok(()) => sync_dir(&self.records_dir)?,
            Err(_) => remove_durably(&file)?,
        }
        let record = records.remove(index);
        let deletion = Deletion::of(&record, tombstone);
        tracing::info!(volume = %record.path.display(), ?reason, "purging a released volume");
        if let Some(access) = record.mount {
            log_failure(&record.path, set_access(&record.path, access));
            self.wipes.start(&record.path, &record.key);
        }
        self.push_event(record.volume, reason);
        Ok(Some(deletion))
    }

    /// Measures the volumes that have no size yet. Nothing can write to them, so once is enough.
    pub(super) fn measure(&self) {
        let unmeasured: Vec<_> = {
            let records = self.records.lock();
            let records = records.iter().filter(|it| it.used_bytes.is_none());
            records.map(|it| (it.key.clone(), it.data_dir())).collect()
        };
        for (key, dir) in unmeasured {
            let used_bytes = sandbox::disk_usage(&dir, u64::MAX);
            if let Some(record) = self.records.lock().iter_mut().find(|it| it.key == key) {
                record.used_bytes = Some(used_bytes);
                self.changed.notify_one();
            }
        }
    }

    /// Returns the released volumes, newest first.
    pub(super) fn list(&self) -> Vec<ReleasedVolume> {
        let records = self.records.lock();
        let list = records.iter().rev().map(|it| ReleasedVolume {
            key: it.key.clone(),
            volume: it.volume.clone(),
            used_bytes: it.used_bytes,
            released_at: it.released_at,
            purge_at: it.released_at + self.retention.as_secs_f64(),
        });
        list.collect()
    }

    fn push_event(&self, volume: VolumeInfo, change: VolumeChange) {
        let mut events = self.events.lock();
        if events.len() == MAX_EVENTS {
            events.pop_front();
        }
        events.push_back(VolumeEvent { volume, change });
        self.changed.notify_one();
    }

    pub(super) fn has_events(&self) -> bool {
        !self.events.lock().is_empty()
    }

    /// Passes the oldest event to `send`, and forgets it if that returns true.
    pub(super) fn send_event(&self, send: impl FnOnce(&VolumeEvent) -> bool) -> bool {
        self.events.lock().pop_front_if(|it| send(it)).is_some()
    }
}

/// The slow part of a purge.
struct Deletion {
    /// `None` for a MOUNT disk, which is wiped instead.
    data_dir: Option<PathBuf>,
    tombstone: PathBuf,
}

impl Deletion {
    fn of(record: &Record, tombstone: PathBuf) -> Deletion {
        Deletion {
            data_dir: record.mount.is_none().then(|| record.data_dir()),
            tombstone,
        }
    }

    /// Deletes the data. If that fails, the agent tries again at its next start.
    fn run(self) {
        let data_dir = self.data_dir.filter(|it| it.exists());
        let deleted = data_dir.map_or(Ok(()), |it| tepui_safe_fs::remove_all(&it));
        let result = deleted.and_then(|()| remove_durably(&self.tombstone));
        log_failure(&self.tombstone, result);
    }

    fn spawn(self) {
        let builder = std::thread::Builder::new().name("volumes".to_owned());
        if let Err(error) = builder.spawn(move || self.run()) {
            tracing::warn!(%error, "cannot spawn a thread to delete a volume");
        }
    }
}

/// Returns whether a record's data was set aside, and has not been restored or wiped since.
fn has_data(record: &Record, wipes: &DiskWipes) -> bool {
    match record.mount {
        Some(_) => wipes.has_marker(&record.key),
        // Without the parent, the disk may only be unmounted.
        None => record.data_dir().exists() || !released_dir(&record.path).exists(),
    }
}

/// Returns the directory that the volume at `volumes/roles/ROLE/ID` moves to.
fn released_dir(path: &Path) -> PathBuf {
    path.ancestors().nth(3).unwrap_or(path).join(RELEASED_DIR)
}

/// Creates the directory that the volume at `path` will move to, while its disk has room for that.
pub(super) fn prepare_release(path: &Path) -> io::Result<()> {
    create_private_dir(&released_dir(path))
}

fn create_private_dir(dir: &Path) -> io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true).mode(0o700).create(dir)
}

fn set_access(dir: &Path, (owner, mode): (u32, u32)) -> io::Result<()> {
    chown(dir, Some(owner), None)?;
    fs::set_permissions(dir, fs::Permissions::from_mode(mode))
}

fn device_of(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|it| it.dev())
}

fn log_failure(path: &Path, result: io::Result<()>) {
    if let Err(error) = result {
        tracing::error!(path = %path.display(), %error, "I/O error on a released volume");
    }
}
