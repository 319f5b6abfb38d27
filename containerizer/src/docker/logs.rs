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

use super::{create_request::Streams, engine::Client, events::Hub, relay::Relay};
use crate::{config::LogBounds, output, runtime};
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
use tepui_beneath::Beneath;
use tokio::sync::watch;

/// Pause before the engine is asked again after it broke off.
const PAUSE: Duration = Duration::from_millis(500);

/// How often an engine that breaks off is asked for the log of a container that has ended.
const LAST_TRIES: u32 = 10;

/// Quiet after which the cursor is written.
const QUIET: Duration = Duration::from_millis(50);
/// Bytes after which it is written even if there is no quiet.
const UNSAVED: u64 = 1 << 20;

/// How far one stream was copied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Position {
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
struct Cursor {
    stdout: Position,
    stderr: Position,
}

/// What there is to copy, and where to.
pub(super) struct Copy {
    pub client: Client,
    pub hub: Hub,
    /// Of the container.
    pub name: String,
    pub sandbox: PathBuf,
    pub cursor_file: PathBuf,
    pub bounds: LogBounds,
    pub streams: Streams,
}

/// Waits until everything that the container writes is in the sandbox. `ended` tells when the
/// container has ended, in milliseconds since the epoch.
pub(super) async fn copy(
    copy: Copy,
    relay: Option<Relay>,
    mut ended: watch::Receiver<Option<u64>>,
) {
    let cursor: Option<Cursor> = runtime::read_json(&copy.cursor_file).unwrap_or_default();
    let cursor = match (cursor, relay) {
        (None, Some(mut relay)) => {
            let closed = relay.ended().await;
            let end = end_of(&copy, &mut ended).await;
            // A stream that broke a moment before the end looks the same to a relay that had to
            // wait for a processor.
            let is_whole = closed
                .zip(end)
                .is_some_and(|(closed, end)| closed >= end && !copy.hub.broke_since(closed));
            if is_whole {
                return;
            }
            tracing::warn!(
                container = copy.name,
                "cut off from the engine: its log goes on"
            );
            after_relay(&copy).await
        }
        (cursor, _) => cursor.unwrap_or_default(),
    };
    let Copy {
        client,
        hub: _,
        name,
        sandbox,
        cursor_file,
        bounds,
        streams,
    } = copy;
    let mut sink = Sink {
        stdout: Output::resume(&sandbox, "stdout", cursor.stdout, bounds),
        stderr: Output::resume(&sandbox, "stderr", cursor.stderr, bounds),
        cursor_file,
        dirty: true,
    };
    // Before the first byte: a next reader without a cursor would not know what to cut.
    sink.save();
    let mut tries = LAST_TRIES;
    loop {
        // Only a pass that began after the end has certainly seen everything.
        let last = ended.borrow().is_some();
        let passed = pass(&client, &name, streams, &mut sink, !last).await;
        if let Err(error) = &passed {
            tracing::debug!(container = name, error, "docker log broke off");
        }
        sink.save();
        if last {
            tries -= 1;
            if passed.is_ok() || tries == 0 {
                return;
            }
            tokio::time::sleep(PAUSE).await;
            continue;
        }
        tokio::select! {
            _ = ended.wait_for(Option::is_some) => {}
            () = tokio::time::sleep(PAUSE) => {}
        }
    }
}

/// When the container ended, whose stream has; `None` when it runs on. The engine closes the
/// stream before it tells of the end, and answers no question about the container in between.
async fn end_of(copy: &Copy, ended: &mut watch::Receiver<Option<u64>>) -> Option<u64> {
    loop {
        if let Some(end) = *ended.borrow() {
            return Some(end);
        }
        let inspect = copy.client.inspect(&copy.name);
        let runs = inspect.await.ok().and_then(|it| it.state?.running);
        if runs == Some(true) {
            return None;
        }
        // An engine that is away, or news on its way.
        let _ = tokio::time::timeout(PAUSE, ended.wait_for(Option::is_some)).await;
    }
}

/// Where in the engine's log that begins which the relay has not copied. When the engine has
/// dropped the log's beginning, that cannot be told: then the files say so, and what comes from
/// now on is copied.
async fn after_relay(copy: &Copy) -> Cursor {
    let logged = count(copy).await.unwrap_or_default();
    let position = |name: &'static str, logged: Logged| {
        let copied = output::Files::open(&copy.sandbox, name).map_or(0, |it| it.end());
        let mut position = Position {
            skip: copied,
            ..Position::default()
        };
        if logged.bytes < copied {
            let mut output = Output::append_to(&copy.sandbox, name, copy.bounds);
            output.write(b"\n[output may be missing here: the Docker engine was away]\n");
            position = Position {
                stamp: logged.stamp,
                same: logged.same,
                skip: 0,
                ..output.position
            };
        }
        position
    };
    let [stdout, stderr] = logged;
    Cursor {
        stdout: position("stdout", stdout),
        stderr: position("stderr", stderr),
    }
}

/// What the engine's log holds of one stream.
#[derive(Default)]
struct Logged {
    bytes: u64,
    /// Of the last entry, and how many have the same.
    stamp: String,
    same: u64,
}

async fn count(copy: &Copy) -> Option<[Logged; 2]> {
    let docker = copy.client.docker().await.ok()?;
    let mut logged = <[Logged; 2]>::default();
    let mut stream = pin!(docker.logs(&copy.name, Some(options(copy.streams, false, 0))));
    while let Some(entry) = stream.next().await {
        let (stream, message) = match entry.ok()? {
            LogOutput::StdErr { message } => (1, message),
            LogOutput::StdOut { message } | LogOutput::Console { message } => (0, message),
            LogOutput::StdIn { .. } => continue,
        };
        let Some((stamp, bytes)) = split(&message) else {
            continue;
        };
        let logged = &mut logged[stream];
        logged.bytes += bytes.len() as u64;
        logged.same = if logged.stamp == stamp {
            logged.same + 1
        } else {
            1
        };
        logged.stamp = stamp;
    }
    Some(logged)
}

fn options(streams: Streams, follow: bool, since: i32) -> LogsOptions {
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
fn split(entry: &[u8]) -> Option<(String, &[u8])> {
    let at = entry.iter().position(|it| *it == b' ')?;
    let stamp = String::from_utf8_lossy(&entry[..at]).into_owned();
    Some((stamp, &entry[at + 1..]))
}

async fn pass(
    client: &Client,
    name: &str,
    streams: Streams,
    sink: &mut Sink,
    follow: bool,
) -> Result<(), String> {
    let docker = client.docker().await.map_err(|it| it.to_string())?;
    sink.stdout.start_pass();
    sink.stderr.start_pass();
    let mut stream = pin!(docker.logs(name, Some(options(streams, follow, sink.since()))));
    loop {
        // A checkpoint when nothing came for a moment, not with each of the engine's little
        // chunks: it costs far more than copying one, and a late one costs nothing but work.
        let item = match stream.next().now_or_never() {
            Some(item) => item,
            None if sink.dirty => match tokio::time::timeout(QUIET, stream.next()).await {
                Ok(item) => item,
                Err(_) => {
                    sink.save();
                    continue;
                }
            },
            None => stream.next().await,
        };
        match item {
            None => return Ok(()),
            Some(Ok(LogOutput::StdErr { message })) => sink.stderr.entry(&message),
            Some(Ok(LogOutput::StdOut { message } | LogOutput::Console { message })) => {
                sink.stdout.entry(&message)
            }
            Some(Ok(LogOutput::StdIn { .. })) => {}
            Some(Err(error)) => return Err(super::engine::words(error)),
        }
        sink.dirty = true;
        let unsaved = sink.stdout.unsaved + sink.stderr.unsaved;
        if sink.stdout.rotated || sink.stderr.rotated || unsaved > UNSAVED {
            sink.save();
        }
    }
}

struct Sink {
    stdout: Output,
    stderr: Output,
    cursor_file: PathBuf,
    dirty: bool,
}

impl Sink {
    fn save(&mut self) {
        if !self.dirty {
            return;
        }
        self.dirty = false;
        for output in [&mut self.stdout, &mut self.stderr] {
            output.rotated = false;
            output.unsaved = 0;
        }
        let cursor = Cursor {
            stdout: self.stdout.position.clone(),
            stderr: self.stderr.position.clone(),
        };
        // On a full disk the older cursor stays: more is read again then, and the file is cut.
        let _ = runtime::write_json(&self.cursor_file, &cursor);
    }

    /// Whole seconds are all that the engine is asked for; the rest is skipped by stamp.
    fn since(&self) -> i32 {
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
pub(super) struct Output {
    /// The sandbox; none when it is gone.
    folder: Option<Beneath>,
    name: &'static str,
    bounds: LogBounds,
    file: Option<File>,
    position: Position,
    /// Entries of the cursor's stamp that this pass has skipped.
    skipped: u64,
    /// Where this pass began.
    from: (String, u64),
    rotated: bool,
    /// Bytes written since the cursor was.
    unsaved: u64,
    lost: u64,
}

impl Output {
    /// A file of which nothing but its name is known; what is in it stays.
    pub fn append_to(folder: &Path, name: &'static str, bounds: LogBounds) -> Output {
        Output::resume(folder, name, Position::default(), bounds)
    }

    fn resume(folder: &Path, name: &'static str, position: Position, bounds: LogBounds) -> Output {
        let mut output = Output {
            folder: Beneath::open(folder).ok(),
            name,
            bounds,
            file: None,
            position,
            skipped: 0,
            from: (String::new(), 0),
            rotated: false,
            unsaved: 0,
            lost: 0,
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
        let wanted = Some(self.position.inode);
        for number in 0..=self.bounds.rotated {
            if self.inode(number) != wanted {
                continue;
            }
            for target in 0..=self.bounds.rotated.saturating_sub(number) {
                if number > 0 {
                    self.rename(number + target, target);
                }
            }
            if let Some(file) = self.existing() {
                let _ = file.set_len(self.position.length);
            }
            return;
        }
        // The task has removed it: what comes next starts a new file.
        self.position.length = 0;
    }

    fn open(&mut self) {
        self.file = self.existing().or_else(|| self.create());
        let metadata = self.file.as_ref().and_then(|it| it.metadata().ok());
        self.position.inode = metadata.as_ref().map_or(0, |it| it.ino());
        self.position.length = metadata.map_or(0, |it| it.len());
    }

    /// The newest file, at its end.
    fn existing(&self) -> Option<File> {
        self.folder.as_ref()?.append(Path::new(self.name)).ok()
    }

    fn create(&self) -> Option<File> {
        self.folder.as_ref()?.new_log(Path::new(self.name)).ok()
    }

    fn inode(&self, number: u32) -> Option<u64> {
        let name = output::file_name(self.name, number);
        let file = self.folder.as_ref()?.existing(Path::new(&name))?;
        Some(file.metadata().ok()?.ino())
    }

    /// Gives a file another number. There may be none.
    fn rename(&self, from: u32, to: u32) {
        let [from, to] = [from, to].map(|it| output::file_name(self.name, it));
        if let Some(folder) = &self.folder {
            let _ = folder.rename(Path::new(&from), Path::new(&to));
        }
    }

    fn start_pass(&mut self) {
        self.skipped = 0;
        self.from = (self.position.stamp.clone(), self.position.same);
    }

    /// Takes one entry unless it was copied before.
    fn entry(&mut self, entry: &[u8]) {
        let Some((stamp, bytes)) = split(entry) else {
            return;
        };
        if stamp < self.from.0 {
            return;
        }
        if stamp == self.from.0 && self.skipped < self.from.1 {
            self.skipped += 1;
            return;
        }
        let skipped = self.position.skip.min(bytes.len() as u64);
        self.position.skip -= skipped;
        if let Some(rest @ [_, ..]) = bytes.get(skipped as usize..) {
            self.write(rest);
        }
        if stamp == self.position.stamp {
            self.position.same += 1;
        } else if stamp > self.position.stamp {
            self.position.stamp = stamp;
            self.position.same = 1;
        } else {
            // The clock went back: counted to the last stamp, so that none is skipped wrongly.
            self.position.same += 1;
        }
    }

    /// Writes as they come, rotating the file when it is full.
    pub fn write(&mut self, mut bytes: &[u8]) {
        if self.position.length > 0 && self.position.length + bytes.len() as u64 > self.bounds.bytes
        {
            self.rotate();
        }
        if self.lost > 0 {
            let note = format!("\n[{} bytes of output were lost: no room]\n", self.lost);
            if self.append(note.as_bytes()) == note.len() {
                self.lost = 0;
            }
        }
        while !bytes.is_empty() {
            match self.append(bytes) {
                0 => {
                    self.lost += bytes.len() as u64;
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
        self.unsaved += count as u64;
        count
    }

    fn rotate(&mut self) {
        let files = self.folder.as_ref();
        let files = files.and_then(|it| output::Files::within(it, self.name));
        let end = files.map_or(0, |it| it.end());
        for number in (0..self.bounds.rotated).rev() {
            self.rename(number, number + 1);
        }
        if let Some(folder) = self.folder.as_ref().filter(|_| self.bounds.rotated == 0) {
            let _ = folder.remove(Path::new(self.name));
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
        if let Some(folder) = &self.folder {
            let _ = output::record(folder, self.name, self.position.inode, end);
        }
    }
}

/// Milliseconds since the epoch of a time as the engine writes it.
pub(super) fn parse_millis(stamp: &str) -> Option<u64> {
    let seconds = u64::try_from(parse_seconds(stamp)?).ok()?;
    let fraction = stamp.get(19..)?.strip_prefix('.').unwrap_or_default();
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
fn parse_seconds(stamp: &str) -> Option<i64> {
    let number = |range: std::ops::Range<usize>| stamp.get(range)?.parse::<i64>().ok();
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

    const BOUNDS: LogBounds = LogBounds {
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

    fn read(folder: &Path) -> String {
        (0..=BOUNDS.rotated)
            .rev()
            .map(|it| match it {
                0 => folder.join("stdout"),
                _ => folder.join(format!("stdout.{it}")),
            })
            .filter_map(|it| fs::read_to_string(it).ok())
            .collect()
    }

    #[test]
    fn nothing_is_lost_or_doubled_wherever_the_agent_dies() {
        let all = entries(14);
        for death in 0..=all.len() {
            for saved in 0..=death {
                let folder = tempfile::tempdir().expect("a temporary directory");
                let mut first =
                    Output::resume(folder.path(), "stdout", Position::default(), BOUNDS);
                first.start_pass();
                let mut cursor = first.position.clone();
                for (at, entry) in all[..death].iter().enumerate() {
                    first.entry(entry);
                    // A rotation is always followed by a checkpoint, as in `pass`, unless the
                    // death came in between.
                    if at < saved || (first.rotated && at + 1 < death) {
                        cursor = first.position.clone();
                        first.rotated = false;
                    }
                }
                drop(first);
                let mut second = Output::resume(folder.path(), "stdout", cursor, BOUNDS);
                second.start_pass();
                all.iter().for_each(|it| second.entry(it));
                let text = read(folder.path());
                // The oldest lines may have been rotated away; the rest is in order, once.
                let wanted: String = all
                    .iter()
                    .map(|it| String::from_utf8_lossy(&it[31..]).into_owned())
                    .collect();
                assert!(
                    wanted.ends_with(&text),
                    "died at {death}, saved {saved}: {text}"
                );
                assert!(text.len() >= 100, "died at {death}, saved {saved}: {text}");
            }
        }
    }

    #[test]
    fn stamps_are_seconds() {
        for (stamp, seconds) in [
            ("1970-01-01T00:00:01.000000000Z", 1),
            ("2000-03-01T00:00:00.000000000Z", 951_868_800),
            ("2024-02-29T12:00:00.000000000Z", 1_709_208_000),
        ] {
            assert_eq!(parse_seconds(stamp), Some(seconds), "{stamp}");
        }
        for (stamp, millis) in [
            ("1970-01-01T00:00:01Z", 1000),
            ("1970-01-01T00:00:01.5Z", 1500),
            ("1970-01-01T00:00:01.012999999Z", 1012),
        ] {
            assert_eq!(parse_millis(stamp), Some(millis), "{stamp}");
        }
        assert_eq!(parse_seconds("nonsense"), None);
        assert_eq!(parse_seconds(""), None);
    }

    #[test]
    fn a_link_put_in_the_place_of_the_file_is_not_followed() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let target = folder.path().join("elsewhere");
        fs::write(&target, "precious").expect("write");
        std::os::unix::fs::symlink(&target, folder.path().join("stdout")).expect("link");
        let mut output = Output::resume(folder.path(), "stdout", Position::default(), BOUNDS);
        output.start_pass();
        entries(20).iter().for_each(|it| output.entry(it));
        assert_eq!(fs::read_to_string(&target).unwrap_or_default(), "precious");
    }
}

#[cfg(test)]
#[path = "stored_format_tests.rs"]
mod stored_format_tests;
