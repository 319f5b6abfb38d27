//! Copies a container's output into its sandbox: through its [relay](super::relay), or from the
//! engine's log if the relay lost its connection to the engine.
//!
//! The log is copied exactly once, as far as the engine retains it (about 30 MB).
//!
//! The cursor records the progress of `stdout` and `stderr`: the timestamp of the last entry, the
//! number of entries copied with that timestamp, and the resulting file length. After a restart the
//! file is truncated to that length and reading resumes after that entry, so it does not matter
//! whether the agent crashed before or after writing the cursor. Rotation renames the file, so the
//! cursor identifies it by inode.

use super::{
    create_request::AttachedStreams, engine::EngineClient, events::EventHub, relay::OutputRelay,
};
use crate::{config::LogLimits, output, runtime};
use bollard::{container::LogOutput, query_parameters::LogsOptions};
use futures_util::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    io::Write,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};
use tepui_safe_fs::SafeDir;
use tokio::sync::watch;

/// Delay before the log is requested again after the stream ended or failed.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Maximum number of attempts to read the log of a container that has exited.
const MAX_ATTEMPTS_AFTER_EXIT: u32 = 10;

/// Idle time after which the cursor is checkpointed.
const CHECKPOINT_IDLE_DELAY: Duration = Duration::from_millis(50);
/// Number of bytes after which the cursor is checkpointed even if output keeps arriving.
const CHECKPOINT_BYTES: u64 = 1 << 20;

/// Copy progress of one output stream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct StreamPosition {
    /// Timestamp of the last entry, as the engine formats it. It has a fixed width, so string order
    /// is time order.
    stamp: String,
    /// Number of entries copied with that timestamp.
    same: u64,
    /// Length of the file after that entry.
    length: u64,
    /// Inode of the file.
    inode: u64,
    /// Number of bytes at the start of the engine's log that the relay has already copied.
    #[serde(default)]
    skip: u64,
}

/// Checkpointed copy progress of both streams.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct LogCursor {
    stdout: StreamPosition,
    stderr: StreamPosition,
}

/// Source and destination of a container's output.
pub(super) struct LogCopier {
    pub client: EngineClient,
    pub events: EventHub,
    /// Name of the Docker container.
    pub name: String,
    pub sandbox: PathBuf,
    pub cursor_file: PathBuf,
    pub limits: LogLimits,
    pub streams: AttachedStreams,
}

/// Returns once all of the container's output is in the sandbox. `ended` delivers the container's
/// exit time in milliseconds since the epoch.
pub(super) async fn copy_output(
    copier: LogCopier,
    relay: Option<OutputRelay>,
    mut ended: watch::Receiver<Option<u64>>,
) {
    let cursor: Option<LogCursor> = runtime::read_json(&copier.cursor_file).unwrap_or_default();
    let cursor = match (cursor, relay) {
        (None, Some(mut relay)) => {
            let closed_ms = relay.wait_for_exit().await;
            let exit_ms = wait_for_exit_time(&copier, &mut ended).await;
            // A relay that was waiting for CPU cannot tell a disconnect just before the exit from a
            // normal close, so check the event stream too.
            let is_complete = closed_ms.zip(exit_ms).is_some_and(|(closed_ms, exit_ms)| {
                closed_ms >= exit_ms && !copier.events.disconnected_since(closed_ms)
            });
            if is_complete {
                return;
            }
            tracing::warn!(
                container = copier.name,
                "output relay lost its connection to Docker; continuing from the Docker log"
            );
            cursor_after_relay(&copier).await
        }
        (cursor, _) => cursor.unwrap_or_default(),
    };
    let LogCopier {
        client,
        events: _,
        name,
        sandbox,
        cursor_file,
        limits,
        streams,
    } = copier;
    let mut sink = LogSink {
        stdout: LogFile::resume(&sandbox, "stdout", cursor.stdout, limits),
        stderr: LogFile::resume(&sandbox, "stderr", cursor.stderr, limits),
        cursor_file,
        dirty: true,
    };
    // Checkpoint before the first write: without a cursor, a restarted agent would not know where
    // to truncate.
    sink.checkpoint();
    let mut attempts_left = MAX_ATTEMPTS_AFTER_EXIT;
    loop {
        // Only a pass that starts after the exit is guaranteed to see all output.
        let is_final_pass = ended.borrow().is_some();
        let result = copy_pass(&client, &name, streams, &mut sink, !is_final_pass).await;
        if let Err(error) = &result {
            tracing::debug!(container = name, error, "Docker log stream failed");
        }
        sink.checkpoint();
        if is_final_pass {
            attempts_left -= 1;
            if result.is_ok() || attempts_left == 0 {
                return;
            }
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        }
        tokio::select! {
            _ = ended.wait_for(Option::is_some) => {}
            () = tokio::time::sleep(RETRY_DELAY) => {}
        }
    }
}

/// Returns the exit time of a container whose output stream has closed, or `None` if it is still
/// running. The engine closes the stream before it reports the exit, and does not respond to
/// inspect requests in between.
async fn wait_for_exit_time(
    copier: &LogCopier,
    ended: &mut watch::Receiver<Option<u64>>,
) -> Option<u64> {
    loop {
        if let Some(end) = *ended.borrow() {
            return Some(end);
        }
        let inspect = copier.client.inspect(&copier.name);
        let running = inspect.await.ok().and_then(|it| it.state?.running);
        if running == Some(true) {
            return None;
        }
        // Either the engine is unreachable or the exit is about to be reported.
        let _ = tokio::time::timeout(RETRY_DELAY, ended.wait_for(Option::is_some)).await;
    }
}

/// Returns the position in the engine's log up to which the relay has copied. If the engine has
/// already dropped the start of its log, that position is unknown: a notice is then written to the
/// file, and only new output is copied.
async fn cursor_after_relay(copier: &LogCopier) -> LogCursor {
    let summary = summarize_log(copier).await.unwrap_or_default();
    let position = |name: &'static str, summary: StreamSummary| {
        let copied = output::StreamFiles::open(&copier.sandbox, name).map_or(0, |it| it.end());
        let mut position = StreamPosition {
            skip: copied,
            ..StreamPosition::default()
        };
        if summary.bytes < copied {
            let mut output = LogFile::append_to(&copier.sandbox, name, copier.limits);
            output.write(b"\n[output may be missing here: the Docker engine was unreachable]\n");
            position = StreamPosition {
                stamp: summary.timestamp,
                same: summary.entries_at_timestamp,
                skip: 0,
                ..output.position
            };
        }
        position
    };
    let [stdout, stderr] = summary;
    LogCursor {
        stdout: position("stdout", stdout),
        stderr: position("stderr", stderr),
    }
}

/// Size and last entry of one stream in the engine's log.
#[derive(Default)]
struct StreamSummary {
    bytes: u64,
    /// Timestamp of the last entry. The next field counts the entries that share it.
    timestamp: String,
    entries_at_timestamp: u64,
}

async fn summarize_log(copier: &LogCopier) -> Option<[StreamSummary; 2]> {
    let docker = copier.client.docker().await.ok()?;
    let mut summary = <[StreamSummary; 2]>::default();
    let mut stream = pin!(docker.logs(&copier.name, Some(logs_options(copier.streams, false, 0))));
    while let Some(entry) = stream.next().await {
        let (stream, message) = match entry.ok()? {
            LogOutput::StdErr { message } => (1, message),
            LogOutput::StdOut { message } | LogOutput::Console { message } => (0, message),
            LogOutput::StdIn { .. } => continue,
        };
        let Some((timestamp, bytes)) = split_entry(&message) else {
            continue;
        };
        let summary = &mut summary[stream];
        summary.bytes += bytes.len() as u64;
        summary.entries_at_timestamp = if summary.timestamp == timestamp {
            summary.entries_at_timestamp + 1
        } else {
            1
        };
        summary.timestamp = timestamp;
    }
    Some(summary)
}

fn logs_options(streams: AttachedStreams, follow: bool, since: i32) -> LogsOptions {
    LogsOptions {
        follow,
        stdout: streams.stdout,
        stderr: streams.stderr,
        since,
        until: 0,
        timestamps: true,
        tail: "all".into(),
    }
}

/// Splits a log entry, `<timestamp> <bytes>`.
fn split_entry(entry: &[u8]) -> Option<(String, &[u8])> {
    let at = entry.iter().position(|it| *it == b' ')?;
    let timestamp = String::from_utf8_lossy(&entry[..at]).into_owned();
    Some((timestamp, &entry[at + 1..]))
}

async fn copy_pass(
    client: &EngineClient,
    name: &str,
    streams: AttachedStreams,
    sink: &mut LogSink,
    follow: bool,
) -> Result<(), String> {
    let docker = client.docker().await.map_err(|it| it.to_string())?;
    sink.stdout.start_pass();
    sink.stderr.start_pass();
    let mut stream = pin!(docker.logs(
        name,
        Some(logs_options(streams, follow, sink.since_seconds()))
    ));
    loop {
        // Checkpoint when the stream goes idle, not after each small chunk. A checkpoint costs far
        // more than copying a chunk, and a late one only means repeated work after a restart.
        let item = match stream.next().now_or_never() {
            Some(item) => item,
            None if sink.dirty => {
                match tokio::time::timeout(CHECKPOINT_IDLE_DELAY, stream.next()).await {
                    Ok(item) => item,
                    Err(_) => {
                        sink.checkpoint();
                        continue;
                    }
                }
            }
            None => stream.next().await,
        };
        match item {
            None => return Ok(()),
            Some(Ok(LogOutput::StdErr { message })) => sink.stderr.write_entry(&message),
            Some(Ok(LogOutput::StdOut { message } | LogOutput::Console { message })) => {
                sink.stdout.write_entry(&message)
            }
            Some(Ok(LogOutput::StdIn { .. })) => {}
            Some(Err(error)) => return Err(super::engine::error_message(error)),
        }
        sink.dirty = true;
        let unsaved = sink.stdout.unsaved_bytes + sink.stderr.unsaved_bytes;
        if sink.stdout.rotated || sink.stderr.rotated || unsaved > CHECKPOINT_BYTES {
            sink.checkpoint();
        }
    }
}

struct LogSink {
    stdout: LogFile,
    stderr: LogFile,
    cursor_file: PathBuf,
    dirty: bool,
}

impl LogSink {
    fn checkpoint(&mut self) {
        if !self.dirty {
            return;
        }
        self.dirty = false;
        for output in [&mut self.stdout, &mut self.stderr] {
            output.rotated = false;
            output.unsaved_bytes = 0;
        }
        let cursor = LogCursor {
            stdout: self.stdout.position.clone(),
            stderr: self.stderr.position.clone(),
        };
        // On a full disk the old cursor remains; a restart then truncates the file and copies more
        // again.
        let _ = runtime::write_json(&self.cursor_file, &cursor);
    }

    /// Returns the `since` parameter of the logs request, in whole seconds. Entries already copied
    /// within that second are skipped by timestamp.
    fn since_seconds(&self) -> i32 {
        let earliest = self
            .stdout
            .position
            .stamp
            .as_str()
            .min(&self.stderr.position.stamp);
        parse_seconds(earliest)
            .and_then(|it| i32::try_from(it).ok())
            .unwrap_or(0)
    }
}

/// A rotating output file in the sandbox.
pub(super) struct LogFile {
    /// `None` if the sandbox no longer exists.
    sandbox: Option<SafeDir>,
    name: &'static str,
    limits: LogLimits,
    file: Option<File>,
    position: StreamPosition,
    /// Number of entries with the cursor's timestamp that this pass has skipped.
    skipped: u64,
    /// Timestamp and entry count at the start of this pass.
    pass_start: (String, u64),
    rotated: bool,
    /// Bytes written since the last checkpoint.
    unsaved_bytes: u64,
    lost_bytes: u64,
}

impl LogFile {
    /// Opens a file for appending without a cursor, keeping its content.
    pub fn append_to(dir: &Path, name: &'static str, limits: LogLimits) -> LogFile {
        LogFile::resume(dir, name, StreamPosition::default(), limits)
    }

    fn resume(
        dir: &Path,
        name: &'static str,
        position: StreamPosition,
        limits: LogLimits,
    ) -> LogFile {
        let mut output = LogFile {
            sandbox: SafeDir::open(dir).ok(),
            name,
            limits,
            file: None,
            position,
            skipped: 0,
            pass_start: (String::new(), 0),
            rotated: false,
            unsaved_bytes: 0,
            lost_bytes: 0,
        };
        if output.position.inode != 0 {
            output.undo_rotation();
        }
        output.open();
        output
    }

    /// Restores the file that the cursor refers to, if it was rotated after the checkpoint, and
    /// truncates it to the cursor's length.
    fn undo_rotation(&mut self) {
        let cursor_inode = Some(self.position.inode);
        for number in 0..=self.limits.rotated {
            if self.inode(number) != cursor_inode {
                continue;
            }
            for target in 0..=self.limits.rotated.saturating_sub(number) {
                if number > 0 {
                    self.rename(number + target, target);
                }
            }
            if let Some(file) = self.open_existing() {
                let _ = file.set_len(self.position.length);
            }
            return;
        }
        // The task has deleted the file, so further output starts a new one.
        self.position.length = 0;
    }

    fn open(&mut self) {
        self.file = self.open_existing().or_else(|| self.create());
        let metadata = self.file.as_ref().and_then(|it| it.metadata().ok());
        self.position.inode = metadata.as_ref().map_or(0, |it| it.ino());
        self.position.length = metadata.map_or(0, |it| it.len());
    }

    /// Opens the current file for appending, if it exists.
    fn open_existing(&self) -> Option<File> {
        self.sandbox
            .as_ref()?
            .open_append(Path::new(self.name))
            .ok()
    }

    fn create(&self) -> Option<File> {
        self.sandbox
            .as_ref()?
            .create_log_file(Path::new(self.name))
            .ok()
    }

    fn inode(&self, number: u32) -> Option<u64> {
        let name = output::file_name(self.name, number);
        let file = self.sandbox.as_ref()?.open_no_follow(Path::new(&name))?;
        Some(file.metadata().ok()?.ino())
    }

    /// Changes a file's rotation number. A missing file is ignored.
    fn rename(&self, from: u32, to: u32) {
        let [from, to] = [from, to].map(|it| output::file_name(self.name, it));
        if let Some(dir) = &self.sandbox {
            let _ = dir.rename(Path::new(&from), Path::new(&to));
        }
    }

    fn start_pass(&mut self) {
        self.skipped = 0;
        self.pass_start = (self.position.stamp.clone(), self.position.same);
    }

    /// Writes a log entry unless it was already copied.
    fn write_entry(&mut self, entry: &[u8]) {
        let Some((timestamp, bytes)) = split_entry(entry) else {
            return;
        };
        if timestamp < self.pass_start.0 {
            return;
        }
        if timestamp == self.pass_start.0 && self.skipped < self.pass_start.1 {
            self.skipped += 1;
            return;
        }
        let skipped = self.position.skip.min(bytes.len() as u64);
        self.position.skip -= skipped;
        if let Some(rest @ [_, ..]) = bytes.get(skipped as usize..) {
            self.write(rest);
        }
        if timestamp == self.position.stamp {
            self.position.same += 1;
        } else if timestamp > self.position.stamp {
            self.position.stamp = timestamp;
            self.position.same = 1;
        } else {
            // The clock went backwards. Count the entry under the latest timestamp, so that none is
            // wrongly skipped.
            self.position.same += 1;
        }
    }

    /// Appends `bytes`, first rotating the file if they do not fit.
    pub fn write(&mut self, mut bytes: &[u8]) {
        if self.position.length > 0 && self.position.length + bytes.len() as u64 > self.limits.bytes
        {
            self.rotate();
        }
        if self.lost_bytes > 0 {
            let note = format!(
                "\n[{} bytes of output were lost: disk full]\n",
                self.lost_bytes
            );
            if self.append(note.as_bytes()) == note.len() {
                self.lost_bytes = 0;
            }
        }
        while !bytes.is_empty() {
            match self.append(bytes) {
                0 => {
                    self.lost_bytes += bytes.len() as u64;
                    return;
                }
                count => bytes = &bytes[count..],
            }
        }
    }

    fn append(&mut self, bytes: &[u8]) -> usize {
        let Some(file) = &mut self.file else { return 0 };
        let count = file.write(bytes).unwrap_or(0);
        self.position.length += count as u64;
        self.unsaved_bytes += count as u64;
        count
    }

    fn rotate(&mut self) {
        let files = self.sandbox.as_ref();
        let files = files.and_then(|it| output::StreamFiles::open_in(it, self.name));
        let end = files.map_or(0, |it| it.end());
        for number in (0..self.limits.rotated).rev() {
            self.rename(number, number + 1);
        }
        if let Some(dir) = self.sandbox.as_ref().filter(|_| self.limits.rotated == 0) {
            let _ = dir.remove(Path::new(self.name));
        }
        self.rotated = true;
        match self.create() {
            Some(file) => {
                self.position.inode = file.metadata().map_or(0, |it| it.ino());
                self.file = Some(file);
            }
            // The task put something at this name that could not be renamed, so reuse the open
            // file.
            None => {
                if let Some(file) = &self.file {
                    let _ = file.set_len(0);
                }
            }
        }
        self.position.length = 0;
        if let Some(dir) = &self.sandbox {
            let _ = output::write_position(dir, self.name, self.position.inode, end);
        }
    }
}

/// Parses an engine timestamp into milliseconds since the epoch.
pub(super) fn parse_millis(timestamp: &str) -> Option<u64> {
    let seconds = u64::try_from(parse_seconds(timestamp)?).ok()?;
    let fraction = timestamp.get(19..)?.strip_prefix('.').unwrap_or_default();
    let digits = fraction.chars().take_while(char::is_ascii_digit).take(3);
    let millis = digits.fold((0, 100), |(sum, unit), it| {
        (
            sum + u64::from(it.to_digit(10).unwrap_or(0)) * unit,
            unit / 10,
        )
    });
    Some(seconds * 1000 + millis.0)
}

/// Parses a timestamp such as `2026-11-21T06:15:00.123456789Z` into seconds since the epoch.
fn parse_seconds(timestamp: &str) -> Option<i64> {
    let number = |range: std::ops::Range<usize>| timestamp.get(range)?.parse::<i64>().ok();
    let (year, month, day) = (number(0..4)?, number(5..7)?, number(8..10)?);
    let (hour, minute, second) = (number(11..13)?, number(14..16)?, number(17..19)?);
    // Days since 1970, computed with years that start in March so that the leap day comes last.
    let shifted = if month <= 2 { year - 1 } else { year };
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let days = shifted * 365 + shifted.div_euclid(4) - shifted.div_euclid(100)
        + shifted.div_euclid(400)
        + day_of_year
        - 719_468;
    Some(((days * 24 + hour) * 60 + minute) * 60 + second)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    const LIMITS: LogLimits = LogLimits {
        bytes: 60,
        rotated: 2,
    };

    /// Returns `count` entries in the format of the engine's log.
    fn entries(count: usize) -> Vec<Vec<u8>> {
        (0..count)
            // Three entries share each timestamp.
            .map(|it| format!("2026-11-21T06:15:00.{:09}Z line {it:04}\n", it / 3).into_bytes())
            .collect()
    }

    fn read_all_files(dir: &Path) -> String {
        (0..=LIMITS.rotated)
            .rev()
            .map(|it| match it {
                0 => dir.join("stdout"),
                _ => dir.join(format!("stdout.{it}")),
            })
            .filter_map(|it| fs::read_to_string(it).ok())
            .collect()
    }

    #[test]
    fn output_is_copied_exactly_once_across_any_crash_point() {
        let log = entries(14);
        for crash_at in 0..=log.len() {
            for saved in 0..=crash_at {
                let dir = tempfile::tempdir().expect("a temporary directory");
                let mut first =
                    LogFile::resume(dir.path(), "stdout", StreamPosition::default(), LIMITS);
                first.start_pass();
                let mut cursor = first.position.clone();
                for (index, entry) in log[..crash_at].iter().enumerate() {
                    first.write_entry(entry);
                    // As in `copy_pass`, a checkpoint follows every rotation unless the crash comes
                    // in between.
                    if index < saved || (first.rotated && index + 1 < crash_at) {
                        cursor = first.position.clone();
                        first.rotated = false;
                    }
                }
                drop(first);
                let mut second = LogFile::resume(dir.path(), "stdout", cursor, LIMITS);
                second.start_pass();
                log.iter().for_each(|it| second.write_entry(it));
                let text = read_all_files(dir.path());
                // Rotation may have dropped the oldest lines; the rest must appear once and in
                // order.
                let expected: String = log
                    .iter()
                    .map(|it| String::from_utf8_lossy(&it[31..]).into_owned())
                    .collect();
                assert!(
                    expected.ends_with(&text),
                    "crashed at {crash_at}, saved {saved}: {text}"
                );
                assert!(
                    text.len() >= 100,
                    "crashed at {crash_at}, saved {saved}: {text}"
                );
            }
        }
    }

    #[test]
    fn parses_timestamps() {
        for (timestamp, seconds) in [
            ("1970-01-01T00:00:01.000000000Z", 1),
            ("2000-03-01T00:00:00.000000000Z", 951_868_800),
            ("2024-02-29T12:00:00.000000000Z", 1_709_208_000),
        ] {
            assert_eq!(parse_seconds(timestamp), Some(seconds), "{timestamp}");
        }
        for (timestamp, millis) in [
            ("1970-01-01T00:00:01Z", 1000),
            ("1970-01-01T00:00:01.5Z", 1500),
            ("1970-01-01T00:00:01.012999999Z", 1012),
        ] {
            assert_eq!(parse_millis(timestamp), Some(millis), "{timestamp}");
        }
        assert_eq!(parse_seconds("nonsense"), None);
        assert_eq!(parse_seconds(""), None);
    }

    #[test]
    fn symlink_in_place_of_log_file_is_not_followed() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let target = dir.path().join("elsewhere");
        fs::write(&target, "precious").expect("write");
        std::os::unix::fs::symlink(&target, dir.path().join("stdout")).expect("link");
        let mut output = LogFile::resume(dir.path(), "stdout", StreamPosition::default(), LIMITS);
        output.start_pass();
        entries(20).iter().for_each(|it| output.write_entry(it));
        assert_eq!(fs::read_to_string(&target).unwrap_or_default(), "precious");
    }
}

#[cfg(test)]
#[path = "stored_format_tests.rs"]
mod stored_format_tests;
