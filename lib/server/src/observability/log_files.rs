//! Rotating log files in `--log_dir`, named like those of Mesos.
//!
//! Each severity has its own series of files, named like
//! `tepui-master.HOST.USER.log.INFO.20260131-120000.PID`. A line is written to the series of its
//! severity and to those of all lower severities. Two symlinks point to the newest file:
//! `tepui-master.INFO`, and `mesos-master.INFO` for tools that read Mesos logs.

use crate::{http::files::UserDatabase, observability::system::hostname};
use parking_lot::Mutex;
use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// File size in bytes at which the log is rotated.
const MAX_FILE_SIZE: u64 = 64 << 20;
/// Number of files retained per severity.
const MAX_FILES: usize = 10;
/// Interval between checks for external changes to the open file, such as by logrotate.
const ROTATION_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Severities in ascending order. A line is written to every series up to its own.
const SEVERITIES: [&str; 3] = ["INFO", "WARNING", "ERROR"];

/// Returns the Mesos program names for which compatibility symlinks are maintained.
fn mesos_program_names(program: &str) -> &'static [&'static str] {
    match program {
        "tepui-master" => &["mesos-master"],
        "tepui-agent" => &["mesos-agent", "mesos-slave"],
        _ => &[],
    }
}

/// Writer for the log files. Clones share the files.
#[derive(Debug, Clone)]
pub(crate) struct LogFiles(Arc<Mutex<RotatingLog>>);

#[derive(Debug)]
struct RotatingLog {
    dir: PathBuf,
    program: String,
    max_file_size: u64,
    /// Maximum time that lines below WARNING stay buffered.
    flush_interval: Duration,
    open_files: [Option<OpenLogFile>; SEVERITIES.len()],
}

#[derive(Debug)]
struct OpenLogFile {
    file: BufWriter<File>,
    path: PathBuf,
    size: u64,
    flushed_at: Instant,
    checked_at: Instant,
}

/// Returns the path of the symlink to the current INFO file, which receives all severities.
pub(crate) fn current_log_path(dir: &Path, program: &str) -> PathBuf {
    dir.join(format!("{program}.{}", SEVERITIES[0]))
}

impl LogFiles {
    /// Creates the directory and the first log file.
    pub(crate) fn start(
        dir: &Path,
        program: &str,
        flush_interval: Duration,
    ) -> io::Result<LogFiles> {
        tepui_safe_fs::create_shared_dir(dir)?;
        let mut log = RotatingLog {
            dir: dir.to_owned(),
            program: program.to_owned(),
            max_file_size: MAX_FILE_SIZE,
            flush_interval,
            open_files: Default::default(),
        };
        log.open_files[0] = Some(log.open_next_file(SEVERITIES[0])?);
        let files = LogFiles(Arc::new(Mutex::new(log)));
        if !flush_interval.is_zero() {
            // Flush periodically, so that a buffered line is written even if no other follows it.
            let log = Arc::downgrade(&files.0);
            let flush = move || {
                while let Some(log) = log.upgrade() {
                    lock(&log).flush();
                    drop(log);
                    std::thread::sleep(flush_interval);
                }
            };
            std::thread::Builder::new()
                .name("log".into())
                .spawn(flush)?;
        }
        Ok(files)
    }
}

fn lock(log: &Mutex<RotatingLog>) -> parking_lot::MutexGuard<'_, RotatingLog> {
    log.lock()
}

impl RotatingLog {
    fn write(&mut self, severity: usize, line: &[u8]) {
        for (index, name) in SEVERITIES.iter().enumerate().take(severity + 1) {
            let open = self.open_files[index].as_mut();
            if open.is_none_or(|it| it.is_moved_or_deleted() || it.size >= self.max_file_size) {
                // If rotation fails, keep using the old file: a full disk may have space again
                // later.
                if let Ok(next) = self.open_next_file(name) {
                    self.open_files[index] = Some(next);
                }
            }
            let flush_interval = self.flush_interval;
            let Some(open) = &mut self.open_files[index] else {
                continue;
            };
            // A failure to write the log cannot be logged.
            let _ = open.file.write_all(line);
            open.size += line.len() as u64;
            if severity > 0
                || flush_interval.is_zero()
                || open.flushed_at.elapsed() >= flush_interval
            {
                open.flush();
            }
        }
    }

    fn flush(&mut self) {
        self.open_files
            .iter_mut()
            .flatten()
            .for_each(OpenLogFile::flush);
    }

    /// Creates the next file for `severity`, updates the symlinks and removes the oldest files.
    fn open_next_file(&self, severity: &str) -> io::Result<OpenLogFile> {
        let (program, pid) = (&self.program, std::process::id());
        let user = UserDatabase::load().user_name(rustix::process::geteuid().as_raw());
        let host = hostname();
        let (time, mut number) = (format_timestamp(SystemTime::now()), 0);
        let (name, file) = loop {
            let suffix = match number {
                0 => String::new(),
                number => format!("-{number}"),
            };
            let name = format!("{program}.{host}.{user}.log.{severity}.{time}{suffix}.{pid}");
            // Use append mode, so that writes continue at the new end if another process truncates
            // the file.
            let path = self.dir.join(&name);
            match File::options().append(true).create_new(true).open(path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
                file => break (name, file?),
            }
        };
        // World-readable as in Mesos, because log collectors run as a different user.
        file.set_permissions(fs::Permissions::from_mode(0o644))?;
        for link in [program.as_str()]
            .iter()
            .chain(mesos_program_names(program))
        {
            self.update_symlink(&format!("{link}.{severity}"), &name);
        }
        self.remove_old_files(severity);
        Ok(OpenLogFile {
            file: BufWriter::new(file),
            path: self.dir.join(&name),
            size: 0,
            flushed_at: Instant::now(),
            checked_at: Instant::now(),
        })
    }

    /// Points the symlink `link` to the file `name`, unless it belongs to another running program.
    fn update_symlink(&self, link: &str, name: &str) {
        let link = self.dir.join(link);
        if let Ok(target) = fs::read_link(&link) {
            let target = target.to_string_lossy().into_owned();
            let pid = target.rsplit('.').next().unwrap_or_default();
            let is_running = pid.parse::<u32>().is_ok() && Path::new("/proc").join(pid).exists();
            if is_running && !target.starts_with(&format!("{}.", self.program)) {
                return;
            }
        }
        // Replace the symlink atomically, so that readers always find either the old or the new
        // file.
        let temp_link = self.dir.join(format!(".{name}.link"));
        let linked = std::os::unix::fs::symlink(name, &temp_link)
            .and_then(|()| fs::rename(&temp_link, &link));
        if linked.is_err() {
            let _ = fs::remove_file(&temp_link);
        }
    }

    fn remove_old_files(&self, severity: &str) {
        let (prefix, marker) = (format!("{}.", self.program), format!(".log.{severity}."));
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let mut files: Vec<(SystemTime, PathBuf)> = entries
            .filter(|it| {
                let name = it.file_name().to_string_lossy().into_owned();
                // Match only `TIME.PID`, not files to which other tools have added a suffix such as
                // `.gz`.
                let suffix = name.split_once(&marker).map_or("", |(_, suffix)| suffix);
                name.starts_with(&prefix) && suffix.split('.').count() == 2
            })
            .filter_map(|it| Some((it.metadata().ok()?.modified().ok()?, it.path())))
            .collect();
        files.sort();
        let excess = files.len().saturating_sub(MAX_FILES);
        for (_, path) in files.drain(..excess) {
            // Another master that logs to this directory may have removed it already.
            let _ = fs::remove_file(path);
        }
    }
}

impl OpenLogFile {
    /// Returns whether the file has been renamed or deleted, and refreshes `size`. Checks at most
    /// once per [`ROTATION_CHECK_INTERVAL`].
    fn is_moved_or_deleted(&mut self) -> bool {
        if self.checked_at.elapsed() < ROTATION_CHECK_INTERVAL {
            return false;
        }
        self.checked_at = Instant::now();
        let (Ok(open_metadata), path_metadata) =
            (self.file.get_ref().metadata(), fs::metadata(&self.path))
        else {
            return false;
        };
        self.size = open_metadata.len() + self.file.buffer().len() as u64;
        path_metadata.map_or(true, |it| {
            (it.dev(), it.ino()) != (open_metadata.dev(), open_metadata.ino())
        })
    }

    fn flush(&mut self) {
        // A failure to write the log cannot be logged.
        let _ = self.file.flush();
        self.flushed_at = Instant::now();
    }
}

/// Formats `time` in UTC, as in `20260131-120000`.
fn format_timestamp(time: SystemTime) -> String {
    let seconds = time
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs();
    let (day, second) = ((seconds / 86_400) as i64, seconds % 86_400);
    // Convert days to a Gregorian date, using years that start in March and 400-year eras.
    let day = day + 719_468;
    let (era, day_of_era) = (day / 146_097, day % 146_097);
    let year = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month + 2) / 5 + 1;
    let month = if month < 10 { month + 3 } else { month - 9 };
    let year = year + era * 400 + i64::from(month <= 2);
    let (hour, minute) = (second / 3_600, second / 60 % 60);
    format!(
        "{year:04}{month:02}{day:02}-{hour:02}{minute:02}{:02}",
        second % 60
    )
}

/// Writer for one log line, which must be passed in a single `write` call.
#[derive(Debug)]
pub(crate) struct LogLineWriter<'a> {
    files: &'a LogFiles,
    severity: usize,
}

impl Write for LogLineWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        lock(&self.files.0).write(self.severity, line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for LogFiles {
    type Writer = LogLineWriter<'a>;

    fn make_writer(&'a self) -> LogLineWriter<'a> {
        LogLineWriter {
            files: self,
            severity: 0,
        }
    }

    fn make_writer_for(&'a self, metadata: &Metadata<'_>) -> LogLineWriter<'a> {
        let severity = match *metadata.level() {
            Level::ERROR => 2,
            Level::WARN => 1,
            _ => 0,
        };
        LogLineWriter {
            files: self,
            severity,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_names_containing(dir: &Path, part: &str) -> Vec<String> {
        let entries = fs::read_dir(dir).unwrap().flatten();
        let names = entries.map(|it| it.file_name().to_string_lossy().into_owned());
        names.filter(|it| it.contains(part)).collect()
    }

    #[test]
    fn lines_are_readable_through_mesos_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("deep/log");
        let files = LogFiles::start(&dir, "tepui-master", Duration::ZERO).unwrap();
        lock(&files.0).write(0, b"one\n");
        lock(&files.0).write(2, b"two\n");
        let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap_or_default();
        assert_eq!(read("mesos-master.INFO"), "one\ntwo\n");
        assert_eq!(read("tepui-master.INFO"), "one\ntwo\n");
        assert_eq!(read("mesos-master.WARNING"), "two\n");
        assert_eq!(read("mesos-master.ERROR"), "two\n");
    }

    #[test]
    fn rotates_files_and_removes_oldest() {
        let dir = tempfile::tempdir().unwrap();
        let files = LogFiles::start(dir.path(), "tepui-agent", Duration::ZERO).unwrap();
        lock(&files.0).max_file_size = 10;
        let compressed = dir
            .path()
            .join("tepui-agent.h.u.log.INFO.20000101-000000.1.gz");
        File::create(&compressed).unwrap();
        for number in 0..40 {
            lock(&files.0).write(0, format!("line {number}\n").as_bytes());
        }
        assert_eq!(
            file_names_containing(dir.path(), ".log.INFO.").len(),
            MAX_FILES + 1
        );
        assert!(
            compressed.exists(),
            "files created by logrotate must be kept"
        );
        let newest = fs::read_to_string(dir.path().join("mesos-slave.INFO")).unwrap();
        assert!(newest.ends_with("line 39\n"), "{newest}");
    }

    #[test]
    fn survives_external_truncate_move_and_delete() {
        let dir = tempfile::tempdir().unwrap();
        let files = LogFiles::start(dir.path(), "tepui-agent", Duration::ZERO).unwrap();
        let newest = current_log_path(dir.path(), "tepui-agent");
        let write = |line: &str| {
            let mut log = lock(&files.0);
            // Pretend that the check interval has elapsed.
            let open = log.open_files[0].as_mut().unwrap();
            open.checked_at = open
                .checked_at
                .checked_sub(ROTATION_CHECK_INTERVAL)
                .unwrap();
            log.write(0, line.as_bytes());
        };
        write("one\n");
        File::create(&newest).unwrap();
        write("two\n");
        assert_eq!(fs::read_to_string(&newest).unwrap(), "two\n");
        let path = fs::canonicalize(&newest).unwrap();
        let moved = dir.path().join("moved");
        fs::rename(&path, &moved).unwrap();
        // Simulate logrotate's `create` option.
        File::create(&path).unwrap();
        write("three\n");
        assert_eq!(fs::read_to_string(&moved).unwrap(), "two\n");
        assert_eq!(fs::read_to_string(&newest).unwrap(), "three\n");
        fs::remove_file(fs::canonicalize(&newest).unwrap()).unwrap();
        write("four\n");
        assert_eq!(fs::read_to_string(&newest).unwrap(), "four\n");
    }

    #[test]
    fn keeps_symlink_of_running_mesos_process() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("mesos-master.INFO");
        let alive = format!("mesos-master.h.root.log.INFO.x.{}", std::process::id());
        std::os::unix::fs::symlink(&alive, &link).unwrap();
        LogFiles::start(dir.path(), "tepui-master", Duration::ZERO).unwrap();
        assert_eq!(fs::read_link(&link).unwrap(), Path::new(&alive));
        fs::remove_file(&link).unwrap();
        std::os::unix::fs::symlink("mesos-master.h.root.log.INFO.x.4194305", &link).unwrap();
        LogFiles::start(dir.path(), "tepui-master", Duration::ZERO).unwrap();
        let target = fs::read_link(&link).unwrap();
        assert!(target.to_string_lossy().starts_with("tepui-master."));
    }

    #[test]
    fn buffered_lines_are_flushed_in_background() {
        let dir = tempfile::tempdir().unwrap();
        let flush_interval = Duration::from_millis(20);
        let files = LogFiles::start(dir.path(), "x", flush_interval).unwrap();
        lock(&files.0).write(0, b"late\n");
        let read = || fs::read_to_string(current_log_path(dir.path(), "x")).unwrap();
        while read() != "late\n" {
            std::thread::yield_now();
        }
    }

    #[test]
    fn formats_timestamps_in_utc() {
        let format_seconds = |seconds| format_timestamp(UNIX_EPOCH + Duration::from_secs(seconds));
        assert_eq!(format_seconds(0), "19700101-000000");
        assert_eq!(format_seconds(951_827_696), "20000229-123456");
        assert_eq!(format_seconds(1_798_761_599), "20261231-235959");
    }
}
