//! The checkpoint log: all state that the agent needs to recover after a restart.
//!
//! `<work_dir>/meta/checkpoint.log` is a sequence of [frames](crate::checkpoint_frames). A frame is
//! synced before the next one is written, so only the last frame can be torn. It is truncated at
//! the next start, which is safe because no output that depends on it was sent.
//!
//! A log alone cannot show that it has lost its end, so each frame is also written to
//! `checkpoint.mirror`, and either file repairs the other. The mirror is written second, and is not
//! synced: it can only fall behind in a crash of the host, which no task survives.
//!
//! If the two files differ, records may be missing from both. The agent then changes nothing until
//! [`StoredLog::check_complete`] has compared the records with what is on the host.

use crate::{
    checkpoint_frames::{self, MAGIC, RecoveredLog, Unreadable, encode_frame},
    shell::agent_reserve::AgentReserve,
};
use prost::Message;
use std::{
    collections::BTreeSet,
    fs::{File, OpenOptions},
    io::{self, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};
use tepui_protocol::link::{Record, record::Kind};
use tepui_safe_fs::ensure_private_dir;

const LOG_FILE: &str = "checkpoint.log";
const MIRROR_FILE: &str = "checkpoint.mirror";
/// Maximum size of the records in one frame of a compacted log. A larger record gets its own frame.
const MAX_FRAME_BYTES: usize = 16 << 20;
/// Logs smaller than this are not compacted.
const MIN_COMPACTION_BYTES: u64 = 1 << 20;
/// Disk space reserved for checkpoints on a full disk; enough for thousands of status updates.
const RESERVE_BYTES: usize = 1 << 20;
/// The log is compacted when it has grown by this factor.
const COMPACTION_GROWTH_FACTOR: u64 = 4;

/// Error opening the checkpoint log.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckpointError {
    /// A file system operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The failed operation, as a verb.
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// Another process holds the lock.
    #[error("{} is in use by another agent: each agent needs its own --work_dir", .0.display())]
    InUse(PathBuf),
    /// The file is not a checkpoint log, or has a newer format.
    #[error(
        "{} is not a checkpoint log, or was written by a newer release: install that release, or, \
         if the file is damaged, move it away to recover from {MIRROR_FILE}",
        .0.display()
    )]
    UnknownFormat(PathBuf),
    /// Records are lost.
    #[error(
        "{dir}/{LOG_FILE} {problem}. No task or volume was touched. To keep the tasks, restore the \
         file from a copy; to start as a new agent, which stops them and leaves the data of \
         volumes on disk, move {dir} away",
        dir = dir.display()
    )]
    Damaged { dir: PathBuf, problem: String },
}

fn file_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> CheckpointError {
    let path = path.to_owned();
    move |source| CheckpointError::Io {
        action,
        path,
        source,
    }
}

/// The checkpoints as they were found at startup, and the exclusive lock on the work directory.
#[derive(Debug)]
pub(crate) struct StoredLog {
    work_dir: PathBuf,
    dir: PathBuf,
    /// Contents of the log file.
    found: Vec<u8>,
    recovered: RecoveredLog,
    is_confirmed: bool,
    lock: File,
}

impl StoredLog {
    /// Reads the checkpoints in `work_dir` without changing them. A new directory gets empty ones.
    ///
    /// # Errors
    /// See [`CheckpointError`].
    pub(crate) fn read(work_dir: &Path) -> Result<StoredLog, CheckpointError> {
        let dir = work_dir.join("meta");
        let is_new = !["lock", LOG_FILE, MIRROR_FILE]
            .iter()
            .any(|it| dir.join(it).exists());
        // Checkpointed tasks contain secrets, and other users run processes on this host.
        ensure_private_dir(&dir).map_err(file_error("create", &dir))?;
        let lock = lock_work_dir(&dir, work_dir)?;
        let read = |name: &str| {
            let path = dir.join(name);
            if is_new {
                std::fs::write(&path, MAGIC).map_err(file_error("write", &path))?;
            }
            match std::fs::read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
                other => other.map_err(file_error("read", &path)),
            }
        };
        let found = read(LOG_FILE)?;
        AgentReserve::new(work_dir).make_room_to_start(found.len() as u64);
        let mirror = read(MIRROR_FILE).unwrap_or_else(|error| {
            tracing::warn!(%error, "ignoring the mirror of the checkpoint log");
            Vec::new()
        });
        let recovered = checkpoint_frames::recover(&found, &mirror).map_err(|it| match it {
            Unreadable::UnknownFormat => CheckpointError::UnknownFormat(dir.join(LOG_FILE)),
            Unreadable::Corrupt(offset) => CheckpointError::Damaged {
                dir: dir.clone(),
                problem: format!("is corrupt at byte {offset}"),
            },
        })?;
        Ok(StoredLog {
            work_dir: work_dir.to_owned(),
            dir,
            is_confirmed: found == recovered.bytes && mirror == found,
            found,
            recovered,
            lock,
        })
    }

    /// Returns whether both files are intact and equal, so that no record can be missing.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    /// Checks an unconfirmed log against the host. `running` has the IDs of the running containers
    /// of tasks and executors, each of which was checkpointed before it was launched.
    ///
    /// # Errors
    /// Fails if records are missing, so that recovery would kill containers or forget volumes.
    pub(crate) fn check_complete(&self, running: &[String]) -> Result<(), CheckpointError> {
        let records = &self.recovered.records;
        let known = records.iter().filter_map(|it| match it.kind.as_ref()? {
            Kind::Task(it) => Some(&it.container_id),
            Kind::Executor(it) => Some(&it.container_id),
            Kind::Container(it) => Some(&it.container_id),
            _ => None,
        });
        let known: BTreeSet<&String> = known.collect();
        let has_id =
            |it: &Record| matches!(&it.kind, Some(Kind::Identity(it)) if !it.agent_id.is_empty());
        let problem = match running.iter().find(|it| !known.contains(it)) {
            Some(id) => format!("is incomplete: it lacks the running container {id}"),
            None if self.found != self.recovered.bytes
                && !records.iter().any(has_id)
                && has_volumes(&self.work_dir) =>
            {
                "is incomplete: it lacks the persistent volumes of this agent".to_owned()
            }
            None => return Ok(()),
        };
        let dir = self.dir.clone();
        Err(CheckpointError::Damaged { dir, problem })
    }

    /// Repairs the files if necessary, and returns the open log with its records.
    ///
    /// # Errors
    /// Fails if the log cannot be written.
    pub(crate) fn open(self) -> Result<(CheckpointLog, Vec<Record>), CheckpointError> {
        let RecoveredLog { bytes, records } = self.recovered;
        let (dir, synced_len) = (self.dir, bytes.len() as u64);
        // Remove the temporary file of a compaction that a crash interrupted.
        let _ = std::fs::remove_file(dir.join("checkpoint.new"));
        let path = dir.join(LOG_FILE);
        let open = || {
            let mut options = OpenOptions::new();
            options.write(true).create(true).truncate(false);
            let mut file = options.open(&path)?;
            if !self.found.starts_with(&bytes) {
                tracing::warn!("the checkpoint log is damaged; repairing it; check the disk");
                // In place, which needs no free space. Valid frames do not change.
                file.write_all(&bytes)?;
            } else if self.found.len() > bytes.len() {
                tracing::warn!(
                    bytes = self.found.len() - bytes.len(),
                    "discarding the last checkpoint, which a crash left incomplete; no sent \
                     message depends on it"
                );
            }
            file.set_len(synced_len)?;
            file.sync_all()?;
            sync_dir(&dir)?;
            file.seek(SeekFrom::Start(synced_len))?;
            Ok(file)
        };
        let mut log = CheckpointLog {
            file: open().map_err(file_error("write", &path))?,
            work_dir: self.work_dir,
            mirror: None,
            dir,
            synced_len,
            has_torn_tail: false,
            needs_dir_sync: false,
            compact_at: MIN_COMPACTION_BYTES.max(synced_len.saturating_mul(2)),
            _lock: self.lock,
        };
        if self.is_confirmed {
            let path = log.dir.join(MIRROR_FILE);
            log.mirror = OpenOptions::new().append(true).open(path).ok();
        }
        log.ensure_mirror();
        Ok((log, records))
    }
}

/// Returns the readable records in `work_dir`, without its lock.
pub(crate) fn peek(work_dir: &Path) -> Vec<Record> {
    let read = |name| std::fs::read(work_dir.join("meta").join(name)).unwrap_or_default();
    // In this order, a running agent cannot have written more to the mirror.
    let (mirror, log) = (read(MIRROR_FILE), read(LOG_FILE));
    checkpoint_frames::recover(&log, &mirror).map_or_else(|_| Vec::new(), |it| it.records)
}

/// Returns whether the work directory has a `volumes/roles/<role>/<ID>`.
fn has_volumes(work_dir: &Path) -> bool {
    let entries = |dir: PathBuf| std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries(work_dir.join("volumes/roles")).any(|role| entries(role.path()).next().is_some())
}

/// An open checkpoint log. It also holds the exclusive lock on the work directory.
#[derive(Debug)]
pub(crate) struct CheckpointLog {
    work_dir: PathBuf,
    dir: PathBuf,
    file: File,
    /// `None` while the disk has no room for it.
    mirror: Option<File>,
    /// Length of the synced prefix. Any bytes beyond it are invalid.
    synced_len: u64,
    /// The last append failed and may have left bytes beyond `synced_len`.
    has_torn_tail: bool,
    /// The rename of the last compaction is not durable yet, so a crash could restore the old log.
    needs_dir_sync: bool,
    /// Length at which the next compaction is due.
    compact_at: u64,
    /// The lock is released when this file is closed.
    _lock: File,
}

impl CheckpointLog {
    /// Returns the work directory that contains the log.
    pub(crate) fn work_dir(&self) -> &Path {
        &self.work_dir
    }

    /// Appends the records as one frame and syncs it. After an error none of them count as written,
    /// and the call may be retried.
    ///
    /// # Errors
    /// Returns the I/O error, such as a full or failing disk.
    pub(crate) fn append(&mut self, records: &[Record]) -> io::Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        self.sync_rename()?;
        let frame = encode_frame(records);
        // Truncate only after a failure: even a no-op truncation costs as much as the write.
        if std::mem::replace(&mut self.has_torn_tail, true) {
            self.file.set_len(self.synced_len)?;
            self.file.seek(SeekFrom::Start(self.synced_len))?;
        }
        self.file.write_all(&frame)?;
        self.file.sync_data()?;
        self.has_torn_tail = false;
        self.synced_len += frame.len() as u64;
        if let Some(Err(error)) = self.mirror.as_mut().map(|it| it.write_all(&frame)) {
            tracing::warn!(%error, "cannot write the mirror of the checkpoint log; removing it");
            self.remove_mirror();
        }
        Ok(())
    }

    /// Removes the mirror, so that an outdated one is not mistaken for a copy of the log.
    fn remove_mirror(&mut self) {
        self.mirror = None;
        let _ = std::fs::remove_file(self.dir.join(MIRROR_FILE));
    }

    /// Copies the log to a new mirror, unless there is one. The log works without it.
    fn ensure_mirror(&mut self) {
        let copy = || {
            let mut log = io::Read::take(File::open(self.dir.join(LOG_FILE))?, self.synced_len);
            let mut mirror = File::create(self.dir.join(MIRROR_FILE))?;
            io::copy(&mut log, &mut mirror).map(|_| mirror)
        };
        if self.mirror.is_none() {
            match copy() {
                Ok(mirror) => self.mirror = Some(mirror),
                Err(error) => {
                    tracing::warn!(%error, "cannot write the mirror of the checkpoint log");
                    self.remove_mirror();
                }
            }
        }
    }

    /// Reserves space for checkpoints on a full disk. Writes real bytes, because a sparse file
    /// reserves no blocks.
    ///
    /// # Errors
    /// Fails if the disk is full.
    pub(crate) fn allocate_reserve(&mut self) -> io::Result<()> {
        let path = self.dir.join("reserve");
        let write = || {
            let mut file = File::create(&path)?;
            file.write_all(&vec![0xff; RESERVE_BYTES])?;
            file.sync_all()
        };
        write().inspect_err(|_| {
            let _ = std::fs::remove_file(&path);
        })?;
        self.ensure_mirror();
        Ok(())
    }

    /// Frees the reserved space.
    ///
    /// # Errors
    /// Fails if there is no reserve or it cannot be removed.
    pub(crate) fn release_reserve(&self) -> io::Result<()> {
        std::fs::remove_file(self.dir.join("reserve"))
    }

    /// Returns whether the log has grown enough to be compacted.
    pub(crate) fn needs_compaction(&self) -> bool {
        self.synced_len > self.compact_at
    }

    /// Replaces the log with one that contains only these records. After an error the log, old or
    /// new, remains valid, and the next compaction is due only once it has grown further.
    ///
    /// # Errors
    /// Returns the I/O error.
    pub(crate) fn compact(&mut self, records: &[Record]) -> io::Result<()> {
        // Raise the threshold first, so that a failure is not retried immediately.
        self.compact_at = self.synced_len.saturating_mul(2).max(MIN_COMPACTION_BYTES);
        self.remove_mirror();
        let replaced = replace_log(&self.dir, records);
        let result = replaced.and_then(|(file, length)| self.switch_to(file, length));
        self.ensure_mirror();
        result
    }

    /// Continues in the file that has replaced the log. This takes effect even if the directory
    /// sync fails, because the old file is already unlinked.
    fn switch_to(&mut self, file: File, length: u64) -> io::Result<()> {
        self.file = file;
        self.synced_len = length;
        self.has_torn_tail = false;
        self.compact_at = MIN_COMPACTION_BYTES.max(length.saturating_mul(COMPACTION_GROWTH_FACTOR));
        self.needs_dir_sync = true;
        self.sync_rename()
    }

    /// Makes the rename of the last compaction durable, unless it already is.
    fn sync_rename(&mut self) -> io::Result<()> {
        if self.needs_dir_sync {
            sync_dir(&self.dir)?;
            self.needs_dir_sync = false;
        }
        Ok(())
    }
}

/// Locks the work directory with `flock`. The lock is released at the latest when the process
/// exits.
fn lock_work_dir(dir: &Path, work_dir: &Path) -> Result<File, CheckpointError> {
    use rustix::fs::{FlockOperation, flock};
    let path = dir.join("lock");
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(file_error("open", &path))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(CheckpointError::InUse(work_dir.to_owned())),
        Err(error) => Err(file_error("lock", &path)(error.into())),
    }
}

/// Atomically replaces the log: writes and syncs a temporary file, and renames it. The caller must
/// sync the directory.
fn replace_log(dir: &Path, records: &[Record]) -> io::Result<(File, u64)> {
    let temp_path = dir.join("checkpoint.new");
    let mut file = OpenOptions::new()
        .create(true)
        .truncate(true)
        .read(true)
        .write(true)
        .open(&temp_path)?;
    let length = match write_log(&mut file, records) {
        Ok(length) => length,
        Err(error) => {
            // Free the space that the partial file occupies.
            let _ = std::fs::remove_file(&temp_path);
            return Err(error);
        }
    };
    std::fs::rename(&temp_path, dir.join(LOG_FILE))?;
    Ok((file, length))
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Writes a complete log and returns its length. The file is still temporary, so one sync for all
/// frames is enough.
fn write_log(file: &mut File, records: &[Record]) -> io::Result<u64> {
    file.write_all(MAGIC)?;
    let mut length = MAGIC.len() as u64;
    let mut rest = records;
    while !rest.is_empty() {
        let mut bytes = 0;
        let fits = |it: &&Record| {
            bytes += it.encoded_len();
            bytes <= MAX_FRAME_BYTES
        };
        let count = rest.iter().take_while(fits).count().max(1);
        let (batch, remaining) = rest.split_at(count);
        let frame = encode_frame(batch);
        file.write_all(&frame)?;
        length += frame.len() as u64;
        rest = remaining;
    }
    file.sync_all()?;
    Ok(length)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint_frames::{
        FRAME_HEADER_LEN, read_frame,
        tests::{every_damage, record},
    };
    use tepui_protocol::link::LaunchedTask;

    fn open(work_dir: &Path) -> Result<(CheckpointLog, Vec<Record>), CheckpointError> {
        StoredLog::read(work_dir)?.open()
    }

    fn mirror_path(dir: &tempfile::TempDir) -> PathBuf {
        dir.path().join("meta/checkpoint.mirror")
    }

    fn log_path(dir: &tempfile::TempDir) -> PathBuf {
        dir.path().join("meta/checkpoint.log")
    }

    fn reopen(dir: &tempfile::TempDir) -> Vec<Record> {
        open(dir.path()).unwrap().1
    }

    #[test]
    fn records_are_read_back_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, records) = open(dir.path()).unwrap();
        assert!(records.is_empty());
        log.append(&[record("a"), record("b")]).unwrap();
        log.append(&[]).unwrap();
        log.append(&[record("c")]).unwrap();
        drop(log);
        assert_eq!(reopen(&dir), [record("a"), record("b"), record("c")]);
    }

    #[test]
    fn compaction_splits_a_large_log_into_frames() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, _) = open(dir.path()).unwrap();
        let long = |it: &str| record(&it.repeat(MAX_FRAME_BYTES / 2 + 1));
        let records = [long("a"), long("b"), record("c"), long("d"), record("e")];
        log.compact(&records).unwrap();
        log.append(&[record("f")]).unwrap();
        drop(log);
        let bytes = std::fs::read(log_path(&dir)).unwrap();
        let second = read_frame(&bytes, MAGIC.len()).unwrap().len();
        assert!(
            second < MAX_FRAME_BYTES + 100,
            "the first frame has {second} bytes"
        );
        let found = reopen(&dir);
        assert!(found[..5] == records && found[5..] == [record("f")]);
    }

    #[test]
    fn frame_torn_at_any_byte_is_truncated() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, _) = open(dir.path()).unwrap();
        log.append(&[record("kept")]).unwrap();
        let valid_len = log.synced_len as usize;
        log.append(&[record("torn, and rather long")]).unwrap();
        drop(log);
        let contents = std::fs::read(log_path(&dir)).unwrap();
        for end in valid_len..contents.len() {
            std::fs::write(log_path(&dir), &contents[..end]).unwrap();
            std::fs::write(mirror_path(&dir), &contents[..valid_len]).unwrap();
            assert_eq!(reopen(&dir), [record("kept")], "truncated at {end}");
            let (mut log, _) = open(dir.path()).unwrap();
            log.append(&[record("later")]).unwrap();
            drop(log);
            assert_eq!(reopen(&dir), [record("kept"), record("later")]);
        }
        // Pages can reach the disk in any order, leaving the right length with wrong contents.
        let mut zeros = contents[..valid_len + FRAME_HEADER_LEN].to_vec();
        zeros.resize(contents.len(), 0);
        std::fs::write(log_path(&dir), zeros).unwrap();
        std::fs::write(mirror_path(&dir), &contents[..valid_len]).unwrap();
        assert_eq!(reopen(&dir), [record("kept")]);
    }

    #[test]
    fn append_truncates_remains_of_a_failed_append() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, _) = open(dir.path()).unwrap();
        log.append(&[record("kept")]).unwrap();
        let part = b"a part, and longer than what follows it";
        log.file.write_all(part).unwrap();
        log.has_torn_tail = true;
        log.append(&[record("later")]).unwrap();
        drop(log);
        assert_eq!(reopen(&dir), [record("kept"), record("later")]);
    }

    #[test]
    fn either_file_repairs_the_other() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, _) = open(dir.path()).unwrap();
        log.append(&[record("old")]).unwrap();
        log.compact(&[record("a")]).unwrap();
        log.append(&[record("b")]).unwrap();
        drop(log);
        assert!(StoredLog::read(dir.path()).unwrap().is_confirmed());
        let intact = std::fs::read(log_path(&dir)).unwrap();
        for path in [log_path(&dir), mirror_path(&dir)] {
            for damaged in [None, Some(&intact[..20]), Some(&[0; 99])] {
                match damaged {
                    Some(bytes) => std::fs::write(&path, bytes).unwrap(),
                    None => std::fs::remove_file(&path).unwrap(),
                }
                assert_eq!(reopen(&dir), [record("a"), record("b")]);
                assert_eq!(std::fs::read(&path).unwrap(), intact);
            }
        }
    }

    #[test]
    fn without_a_good_mirror_no_damage_hides_a_running_container() {
        let dir = tempfile::tempdir().unwrap();
        let running = ["one".to_owned(), "two".to_owned()];
        let (mut log, _) = open(dir.path()).unwrap();
        let tasks = running.clone().map(|container_id| Record {
            kind: Some(Kind::Task(LaunchedTask {
                container_id,
                ..Default::default()
            })),
        });
        tasks.chunks(1).for_each(|it| log.append(it).unwrap());
        drop(log);
        let intact = std::fs::read(log_path(&dir)).unwrap();
        let start = || {
            let stored = StoredLog::read(dir.path())?;
            assert!(!stored.is_confirmed());
            stored.check_complete(&running)
        };
        std::fs::remove_file(mirror_path(&dir)).unwrap();
        start().unwrap();
        for damaged in every_damage(&intact) {
            std::fs::write(log_path(&dir), &damaged).unwrap();
            assert!(start().is_err(), "{damaged:?}");
            assert_eq!(std::fs::read(log_path(&dir)).unwrap(), damaged);
        }
        std::fs::remove_file(log_path(&dir)).unwrap();
        assert!(start().is_err() && !log_path(&dir).exists());
    }

    #[test]
    fn lost_log_does_not_make_a_new_agent_of_one_with_volumes() {
        let dir = tempfile::tempdir().unwrap();
        drop(open(dir.path()).unwrap());
        std::fs::remove_file(log_path(&dir)).unwrap();
        std::fs::remove_file(mirror_path(&dir)).unwrap();
        let check = || StoredLog::read(dir.path())?.check_complete(&[]);
        check().unwrap();
        std::fs::create_dir_all(dir.path().join("volumes/roles/db/data")).unwrap();
        assert!(check().unwrap_err().to_string().contains("persistent"));
    }

    #[test]
    fn mirror_that_cannot_be_written_is_dropped_until_there_is_space() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, _) = open(dir.path()).unwrap();
        log.mirror = Some(File::open(mirror_path(&dir)).unwrap());
        log.append(&[record("a")]).unwrap();
        assert!(!mirror_path(&dir).exists());
        log.allocate_reserve().unwrap();
        log.append(&[record("b")]).unwrap();
        drop(log);
        assert!(StoredLog::read(dir.path()).unwrap().is_confirmed());
    }

    #[test]
    fn a_compacted_log_holds_the_snapshot_and_what_follows() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, _) = open(dir.path()).unwrap();
        let large = record(&"x".repeat(MIN_COMPACTION_BYTES as usize));
        log.append(&[large]).unwrap();
        assert!(log.needs_compaction());
        log.compact(&[record("snapshot")]).unwrap();
        assert!(!log.needs_compaction());
        log.append(&[record("later")]).unwrap();
        drop(log);
        assert_eq!(reopen(&dir), [record("snapshot"), record("later")]);
    }

    #[test]
    fn appends_go_to_the_new_log_after_a_failed_directory_sync() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, _) = open(dir.path()).unwrap();
        log.append(&[record("old")]).unwrap();
        log.remove_mirror();
        let (file, length) = replace_log(&log.dir, &[record("snapshot")]).unwrap();
        // The directory cannot be synced while it has another name.
        let moved = dir.path().join("moved");
        std::fs::rename(&log.dir, &moved).unwrap();
        assert!(log.switch_to(file, length).is_err());
        assert!(log.append(&[record("not durable")]).is_err());
        std::fs::rename(&moved, &log.dir).unwrap();
        log.append(&[record("later")]).unwrap();
        drop(log);
        assert_eq!(reopen(&dir), [record("snapshot"), record("later")]);
    }

    #[test]
    fn reserve_file_occupies_space_until_released() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, _) = open(dir.path()).unwrap();
        let file = dir.path().join("meta/reserve");
        log.allocate_reserve().unwrap();
        assert_eq!(
            std::fs::metadata(&file).unwrap().len(),
            RESERVE_BYTES as u64
        );
        log.release_reserve().unwrap();
        assert!(!file.exists());
        assert!(log.release_reserve().is_err());
    }

    #[test]
    fn two_agents_cannot_share_a_work_dir() {
        let dir = tempfile::tempdir().unwrap();
        let _log = open(dir.path()).unwrap();
        assert!(matches!(open(dir.path()), Err(CheckpointError::InUse(_))));
    }
}
