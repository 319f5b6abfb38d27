//! The output of a container in its sandbox: by its [relay](super::relay), and where that was cut
//! off from the engine, from the engine's log.
//!
//! The log is copied neither lost nor doubled as far as the engine has kept it, which is some
//! 30 MB.
//! The cursor says how far `stdout` and `stderr` have been copied: the time stamp of the last
//! entry, how many entries of that very stamp were copied, and how long the file was
//! afterwards. After a restart the file is cut to that length and reading goes on behind that
//! entry, so it does not matter whether the agent died before or after writing the cursor.
//! A rotation changes which file that is; the cursor therefore names it by its inode.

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
use tepui_beneath::SafeDir;
use tokio::sync::watch;

/// Pause before the engine is asked again after it broke off.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// How often an engine that breaks off is asked for the log of a container that has ended.
const MAX_ATTEMPTS_AFTER_EXIT: u32 = 10;

/// Quiet after which the cursor is written.
const CHECKPOINT_IDLE_DELAY: Duration = Duration::from_millis(50);
/// Bytes after which it is written even if there is no quiet.
const CHECKPOINT_BYTES: u64 = 1 << 20;

/// How far one stream was copied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct StreamPosition {
    /// Stamp of the last entry, as the engine wrote it (fixed width, so texts compare).
    stamp: String,
    /// Entries of that stamp which were copied.
    same: u64,
    /// Length of the file then.
    length: u64,
    /// The file.
    inode: u64,
    /// Bytes at the beginning of the engine's log that the relay has copied already.
    #[serde(default)]
    skip: u64,
}

/// Both streams.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct LogCursor {
    stdout: StreamPosition,
    stderr: StreamPosition,
}

/// What there is to copy, and where to.
pub(super) struct LogCopier {
    pub client: EngineClient,
    pub events: EventHub,
    /// Of the container.
    pub name: String,
    pub sandbox: PathBuf,
    pub cursor_file: PathBuf,
    pub limits: LogLimits,
    pub streams: AttachedStreams,
}

/// Waits until everything that the container writes is in the sandbox. `ended` tells when the
/// container has ended, in milliseconds since the epoch.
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
            // A stream that broke a moment before the end looks the same to a relay that had to
            // wait for a processor.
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
    // Before the first byte: a next reader without a cursor would not know what to cut.
    sink.checkpoint();
    let mut attempts_left = MAX_ATTEMPTS_AFTER_EXIT;
    loop {
        // Only a pass that began after the end has certainly seen everything.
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

/// When the container ended, whose stream has; `None` when it runs on. The engine closes the
/// stream before it tells of the end, and answers no question about the container in between.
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
        // An engine that is away, or news on its way.
        let _ = tokio::time::timeout(RETRY_DELAY, ended.wait_for(Option::is_some)).await;
    }
}

/// Where in the engine's log that begins which the relay has not copied. When the engine has
/// dropped the log's beginning, that cannot be told: then the files say so, and what comes from
/// now on is copied.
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

/// What the engine's log holds of one stream.
#[derive(Default)]
struct StreamSummary {
    bytes: u64,
    /// Of the last entry, and how many have the same.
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

/// An entry is `<stamp> <bytes>`.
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
        // A checkpoint when nothing came for a moment, not with each of the engine's little
        // chunks: it costs far more than copying one, and a late one costs nothing but work.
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
        // On a full disk the older cursor stays: more is read again then, and the file is cut.
        let _ = runtime::write_json(&self.cursor_file, &cursor);
    }

    /// Whole seconds are all that the engine is asked for; the rest is skipped by stamp.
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

/// One file of the sandbox.
pub(super) struct LogFile {
    /// The sandbox; none when it is gone.
    sandbox: Option<SafeDir>,
    name: &'static str,
    limits: LogLimits,
    file: Option<File>,
    position: StreamPosition,
    /// Entries of the cursor's stamp that this pass has skipped.
    skipped: u64,
    /// Where this pass began.
    pass_start: (String, u64),
    rotated: bool,
    /// Bytes written since the cursor was.
    unsaved_bytes: u64,
    lost_bytes: u64,
}

impl LogFile {
    /// A file of which nothing but its name is known; what is in it stays.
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

    /// Brings back the file that the cursor names, if it was rotated after the cursor was
    /// written, and cuts it to the cursor's length.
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
        // The task has removed it: what comes next starts a new file.
        self.position.length = 0;
    }

    fn open(&mut self) {
        self.file = self.open_existing().or_else(|| self.create());
        let metadata = self.file.as_ref().and_then(|it| it.metadata().ok());
        self.position.inode = metadata.as_ref().map_or(0, |it| it.ino());
        self.position.length = metadata.map_or(0, |it| it.len());
    }

    /// The newest file, at its end.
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

    /// Gives a file another number. There may be none.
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

    /// Takes one entry unless it was copied before.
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
            // The clock went back: counted to the last stamp, so that none is skipped wrongly.
            self.position.same += 1;
        }
    }

    /// Writes as they come, rotating the file when it is full.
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
            // The name is occupied by something of the task's that would not move.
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

/// Milliseconds since the epoch of a time as the engine writes it.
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

/// Seconds since the epoch of `2026-11-21T06:15:00.123456789Z`.
fn parse_seconds(timestamp: &str) -> Option<i64> {
    let number = |range: std::ops::Range<usize>| timestamp.get(range)?.parse::<i64>().ok();
    let (year, month, day) = (number(0..4)?, number(5..7)?, number(8..10)?);
    let (hour, minute, second) = (number(11..13)?, number(14..16)?, number(17..19)?);
    // Days since 1970 in the calendar that begins its years in March.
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

    /// The engine's log, as entries.
    fn entries(count: usize) -> Vec<Vec<u8>> {
        (0..count)
            // Three entries of each stamp.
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
                    // A rotation is always followed by a checkpoint, as in `pass`, unless the
                    // death came in between.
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
                // The oldest lines may have been rotated away; the rest is in order, once.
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
