//! The checkpoint log: all state that the agent needs to recover after a restart.
//!
//! `<work_dir>/meta/checkpoint.log` is a sequence of frames. Each has the length and the CRC-32 of
//! its payload (both little-endian `u32`), followed by the payload: length-delimited
//! `tepui.agent.v1.Record` messages. A frame is synced before the next one is written, so only the
//! last frame can be torn. It is truncated at the next start, which is safe because no output that
//! depends on it was sent. A corrupt frame followed by a valid one indicates a disk fault rather
//! than a crash, and the agent refuses to start.

use prost::Message;
use std::{
    fs::{File, OpenOptions},
    io::{self, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};
use tepui_agent_machine::model::link::Record;
use tepui_safe_fs::ensure_private_dir;

/// Magic bytes at the start of the file, including the format version.
pub(crate) const MAGIC: &[u8; 8] = b"TEPUIAG1";
/// Size of the length and checksum that precede each payload.
const FRAME_HEADER_LEN: usize = 8;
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
    #[error("{} is not a checkpoint log, or was written by a newer release", .0.display())]
    UnknownFormat(PathBuf),
    /// A frame is corrupt in a way that a crash cannot explain.
    #[error(
        "{} is corrupt at byte {offset}: restore it from a backup, or move the work directory \
         away to start as a new agent (its tasks are lost)",
        path.display()
    )]
    Corrupt {
        path: PathBuf,
        /// Offset of the corrupt frame.
        offset: usize,
    },
}

fn file_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> CheckpointError {
    let path = path.to_owned();
    move |source| CheckpointError::Io {
        action,
        path,
        source,
    }
}

/// An open checkpoint log. It also holds the exclusive lock on the work directory.
#[derive(Debug)]
pub(crate) struct CheckpointLog {
    work_dir: PathBuf,
    dir: PathBuf,
    file: File,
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
    /// Opens the log in `work_dir`, creating it if necessary, and returns it with its records.
    ///
    /// # Errors
    /// See [`CheckpointError`].
    pub(crate) fn open(work_dir: &Path) -> Result<(CheckpointLog, Vec<Record>), CheckpointError> {
        let dir = work_dir.join("meta");
        // Checkpointed tasks contain secrets, and other users run processes on this host.
        ensure_private_dir(&dir).map_err(file_error("create", &dir))?;
        let lock = lock_work_dir(&dir, work_dir)?;
        // Remove the temporary file of a compaction that a crash interrupted.
        let _ = std::fs::remove_file(dir.join("checkpoint.new"));
        let path = dir.join("checkpoint.log");
        if !path.exists() {
            replace_log(&dir, &[])
                .and_then(|_| sync_dir(&dir))
                .map_err(file_error("write", &path))?;
        }
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .open(&path)
            .map_err(file_error("open", &path))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)
            .map_err(file_error("read", &path))?;
        if !bytes.starts_with(MAGIC) {
            return Err(CheckpointError::UnknownFormat(path));
        }
        let (records, valid_len) = parse(&bytes, &path)?;
        if valid_len < bytes.len() {
            tracing::warn!(
                bytes = bytes.len() - valid_len,
                "discarding the last checkpoint, which a crash left incomplete; no sent message \
                 depends on it"
            );
            file.set_len(valid_len as u64)
                .and_then(|()| file.sync_all())
                .map_err(file_error("truncate", &path))?;
        }
        let synced_len = valid_len as u64;
        file.seek(SeekFrom::Start(synced_len))
            .map_err(file_error("seek in", &path))?;
        let log = CheckpointLog {
            work_dir: work_dir.to_owned(),
            dir,
            file,
            synced_len,
            has_torn_tail: false,
            needs_dir_sync: false,
            compact_at: MIN_COMPACTION_BYTES.max(synced_len.saturating_mul(2)),
            _lock: lock,
        };
        Ok((log, records))
    }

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
        Ok(())
    }

    /// Reserves space for checkpoints on a full disk. Writes real bytes, because a sparse file
    /// reserves no blocks.
    ///
    /// # Errors
    /// Fails if the disk is full.
    pub(crate) fn allocate_reserve(&self) -> io::Result<()> {
        let path = self.dir.join("reserve");
        let write = || {
            let mut file = File::create(&path)?;
            file.write_all(&vec![0xff; RESERVE_BYTES])?;
            file.sync_all()
        };
        write().inspect_err(|_| {
            let _ = std::fs::remove_file(&path);
        })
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
        let (file, length) = replace_log(&self.dir, records)?;
        self.switch_to(file, length)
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
    std::fs::rename(&temp_path, dir.join("checkpoint.log"))?;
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

fn encode_frame(records: &[Record]) -> Vec<u8> {
    let mut frame = vec![0; FRAME_HEADER_LEN];
    for record in records {
        frame.extend_from_slice(&record.encode_length_delimited_to_vec());
    }
    let payload = &frame[FRAME_HEADER_LEN..];
    // A 4 GB batch would take millions of inputs at once.
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    let checksum = crc32fast::hash(payload);
    frame[..4].copy_from_slice(&length.to_le_bytes());
    frame[4..FRAME_HEADER_LEN].copy_from_slice(&checksum.to_le_bytes());
    frame
}

/// Returns the payload of the frame at `offset` and the offset of the next frame, or `None` if the
/// frame is incomplete or fails its checksum.
fn read_frame(bytes: &[u8], offset: usize) -> Option<(&[u8], usize)> {
    let read_u32 = |at: usize| -> Option<u32> {
        Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
    };
    let length = read_u32(offset)? as usize;
    let checksum = read_u32(offset + 4)?;
    let begin = offset + FRAME_HEADER_LEN;
    let payload = bytes.get(begin..begin.checked_add(length)?)?;
    (length > 0 && crc32fast::hash(payload) == checksum).then_some((payload, begin + length))
}

/// Parses a log. Returns its records and the length of the valid prefix.
pub(crate) fn parse(bytes: &[u8], path: &Path) -> Result<(Vec<Record>, usize), CheckpointError> {
    let corrupt = |offset: usize| CheckpointError::Corrupt {
        path: path.to_owned(),
        offset,
    };
    let mut records = Vec::new();
    let mut offset = MAGIC.len();
    while offset < bytes.len() {
        let Some((mut payload_bytes, next)) = read_frame(bytes, offset) else {
            // Only the last frame can be torn by a crash.
            return match is_followed_by_valid_frame(bytes, offset) {
                true => Err(corrupt(offset)),
                false => Ok((records, offset)),
            };
        };
        while !payload_bytes.is_empty() {
            let record = Record::decode_length_delimited(&mut payload_bytes);
            records.push(record.map_err(|_| corrupt(offset))?);
        }
        offset = next;
    }
    Ok((records, offset))
}

/// Returns whether a valid frame follows the invalid one at `offset`, going by the length in its
/// header.
fn is_followed_by_valid_frame(bytes: &[u8], offset: usize) -> bool {
    let Some(length) = bytes
        .get(offset..offset + 4)
        .and_then(|it| it.try_into().ok())
    else {
        return false;
    };
    let length = u32::from_le_bytes(length) as usize;
    let next = offset
        .saturating_add(FRAME_HEADER_LEN)
        .saturating_add(length);
    next < bytes.len() && read_frame(bytes, next).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_agent_machine::model::link::{Boot, record::Kind};

    fn record(text: &str) -> Record {
        let boot_id = text.to_owned();
        Record {
            kind: Some(Kind::Boot(Boot { boot_id })),
        }
    }

    fn log_path(dir: &tempfile::TempDir) -> PathBuf {
        dir.path().join("meta/checkpoint.log")
    }

    fn reopen(dir: &tempfile::TempDir) -> Vec<Record> {
        CheckpointLog::open(dir.path()).unwrap().1
    }

    #[test]
    fn crc32_matches_the_standard_check_value() {
        // The length, the IEEE 802.3 check value 0xcbf43926, and the payload.
        let frame = b"\x09\0\0\0\x26\x39\xf4\xcb123456789";
        assert_eq!(read_frame(frame, 0), Some((&b"123456789"[..], frame.len())));
    }

    #[test]
    fn records_are_read_back_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, records) = CheckpointLog::open(dir.path()).unwrap();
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
        let (mut log, _) = CheckpointLog::open(dir.path()).unwrap();
        let long = |it: &str| record(&it.repeat(MAX_FRAME_BYTES / 2 + 1));
        let records = [long("a"), long("b"), record("c"), long("d"), record("e")];
        log.compact(&records).unwrap();
        log.append(&[record("f")]).unwrap();
        drop(log);
        let bytes = std::fs::read(log_path(&dir)).unwrap();
        let (_, second) = read_frame(&bytes, MAGIC.len()).unwrap();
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
        let (mut log, _) = CheckpointLog::open(dir.path()).unwrap();
        log.append(&[record("kept")]).unwrap();
        let valid_len = log.synced_len as usize;
        log.append(&[record("torn, and rather long")]).unwrap();
        drop(log);
        let contents = std::fs::read(log_path(&dir)).unwrap();
        for end in valid_len..contents.len() {
            std::fs::write(log_path(&dir), &contents[..end]).unwrap();
            assert_eq!(reopen(&dir), [record("kept")], "truncated at {end}");
            let (mut log, _) = CheckpointLog::open(dir.path()).unwrap();
            log.append(&[record("later")]).unwrap();
            drop(log);
            assert_eq!(reopen(&dir), [record("kept"), record("later")]);
        }
        // Pages can reach the disk in any order, leaving the right length with wrong contents.
        let mut zeros = contents[..valid_len + FRAME_HEADER_LEN].to_vec();
        zeros.resize(contents.len(), 0);
        std::fs::write(log_path(&dir), zeros).unwrap();
        assert_eq!(reopen(&dir), [record("kept")]);
    }

    #[test]
    fn append_truncates_remains_of_a_failed_append() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, _) = CheckpointLog::open(dir.path()).unwrap();
        log.append(&[record("kept")]).unwrap();
        let part = b"a part, and longer than what follows it";
        log.file.write_all(part).unwrap();
        log.has_torn_tail = true;
        log.append(&[record("later")]).unwrap();
        drop(log);
        assert_eq!(reopen(&dir), [record("kept"), record("later")]);
    }

    #[test]
    fn corruption_before_a_valid_frame_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, _) = CheckpointLog::open(dir.path()).unwrap();
        log.append(&[record("first")]).unwrap();
        log.append(&[record("second")]).unwrap();
        drop(log);
        let mut bytes = std::fs::read(log_path(&dir)).unwrap();
        bytes[MAGIC.len() + FRAME_HEADER_LEN + 3] ^= 1;
        std::fs::write(log_path(&dir), bytes).unwrap();
        let error = CheckpointLog::open(dir.path()).unwrap_err();
        assert!(
            matches!(error, CheckpointError::Corrupt { offset: 8, .. }),
            "{error}"
        );
        std::fs::write(log_path(&dir), "something else").unwrap();
        assert!(matches!(
            CheckpointLog::open(dir.path()),
            Err(CheckpointError::UnknownFormat(_))
        ));
    }

    #[test]
    fn a_compacted_log_holds_the_snapshot_and_what_follows() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, _) = CheckpointLog::open(dir.path()).unwrap();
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
        let (mut log, _) = CheckpointLog::open(dir.path()).unwrap();
        log.append(&[record("old")]).unwrap();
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
        let (log, _) = CheckpointLog::open(dir.path()).unwrap();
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
        let _log = CheckpointLog::open(dir.path()).unwrap();
        assert!(matches!(
            CheckpointLog::open(dir.path()),
            Err(CheckpointError::InUse(_))
        ));
    }
}
