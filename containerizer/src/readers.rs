//! Who reads the output of which container at this moment.
//!
//! What a reader has not read yet is not rotated away while it is there: the task waits for it,
//! as it would for the reader of a pipe. The writers learn of readers from the file `readers` in
//! the container's folder, a line `<stream> <position> <until> <name>` for each stream, which
//! holds for [`LEASE`] and is renewed while the reader is connected. So neither a reader nor an
//! agent that died can hold a task up for long, and a restarted agent finds who was there.
//! Behind the name stands `owner` if the task was launched for this reader. For others the
//! writers wait a minute in all, and a tenth of the time from then on: they alone know when.

use crate::{output::Stream, runtime_dirs::Places, runtime::write_atomic};
use std::{
    collections::BTreeMap,
    fs,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// How long a reader counts as there after the last word of it: an agent that died may take so
/// long to come back.
const LEASE: Duration = Duration::from_secs(30);
/// The same for one without a connection: it may be about to come back, too.
const GRACE: Duration = Duration::from_secs(10);
/// How long a task waits for a reader that is there and reads nothing, unless the task was
/// launched for this reader.
const PATIENCE: Duration = Duration::from_secs(60);
/// Readers of one container that are waited for; others may miss something.
const MOST: usize = 32;

/// The readers of all containers.
#[derive(Debug)]
pub struct Readers {
    places: Arc<Places>,
    containers: Mutex<BTreeMap<String, Vec<Reader>>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Reader {
    stream: Stream,
    /// The first byte that it has not got.
    position: u64,
    /// On the monotonic clock, in milliseconds.
    until: u64,
    name: String,
    /// The task was launched for it.
    owns: bool,
    /// When it asked for something the last time.
    asked: u64,
    /// It holds a connection; others are forgotten when their time is up.
    connected: bool,
}

impl Readers {
    pub(crate) fn new(places: Arc<Places>) -> Readers {
        Readers {
            places,
            containers: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Vec<Reader>>> {
        // Nothing can panic half-way through a change.
        self.containers
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the readers of a container and tells its writer.
    fn change(&self, container: &str, change: impl FnOnce(&mut Vec<Reader>, u64)) {
        let now = monotonic_ms();
        let file = self.places.find(container).file("readers");
        let mut containers = self.lock();
        let readers = containers
            .entry(container.to_owned())
            .or_insert_with(|| parse(&fs::read_to_string(&file).unwrap_or_default(), now));
        let before = print(readers);
        readers.retain(|it| it.connected || it.until > now);
        change(readers, now);
        // Gone with its container, or on a full disk: then nobody is waited for.
        let text = print(readers);
        if text != before && write_atomic(&file, text.as_bytes()).is_err() {
            readers.clear();
        }
        if readers.is_empty() {
            containers.remove(container);
        }
    }

    /// The reader of one stream, made where it is new.
    fn reader(
        &self,
        container: &str,
        name: &str,
        stream: Stream,
        change: impl FnOnce(&mut Reader, u64),
    ) {
        self.change(container, |readers, now| {
            let same = |it: &Reader| it.name == name && it.stream == stream;
            let index = readers.iter().position(same).unwrap_or(readers.len());
            if index == readers.len() {
                if index == MOST {
                    return;
                }
                readers.push(Reader {
                    stream,
                    position: 0,
                    until: 0,
                    name: name.to_owned(),
                    owns: false,
                    asked: now,
                    connected: false,
                });
            }
            change(&mut readers[index], now);
        });
    }

    /// Somebody launches a container in order to read what it writes, from the first byte on.
    pub fn expect(&self, container: &str, name: &str) {
        // The launch finds the folder.
        let _ = fs::create_dir_all(self.places.find(container).path());
        for stream in [Stream::Stdout, Stream::Stderr] {
            self.reader(container, name, stream, |reader, now| {
                reader.owns = true;
                reader.until = now + millis(LEASE);
            });
        }
    }

    /// A reader is connected, or is so still, and has got everything before `position`.
    pub fn hold(&self, container: &str, name: &str, stream: Stream, position: u64) {
        self.reader(container, name, stream, |reader, now| {
            reader.connected = true;
            reader.position = reader.position.max(position);
            if reader.owns || now < reader.asked + millis(PATIENCE) {
                reader.until = now + millis(LEASE);
            }
        });
    }

    /// A reader asks for what begins at `position`, so it has got everything before.
    pub fn moved(&self, container: &str, name: &str, stream: Stream, position: u64) {
        self.reader(container, name, stream, |reader, now| {
            reader.asked = now;
            reader.position = reader.position.max(position);
            let lease = if reader.connected { LEASE } else { GRACE };
            reader.until = reader.until.max(now + millis(lease));
        });
    }

    /// The connection of a reader has ended.
    pub fn leave(&self, container: &str, name: &str) {
        self.change(container, |readers, now| {
            for reader in readers.iter_mut().filter(|it| it.name == name) {
                reader.connected = false;
                reader.until = reader.until.min(now + millis(GRACE));
            }
        });
    }

    /// The container is removed.
    pub(crate) fn forget(&self, container: &str) {
        self.lock().remove(container);
    }
}

fn print(readers: &[Reader]) -> String {
    let lines = readers.iter().map(|it| {
        let stream = it.stream.name();
        let owns = if it.owns { " owner" } else { "" };
        format!("{stream} {} {} {}{owns}\n", it.position, it.until, it.name)
    });
    lines.collect()
}

fn parse(text: &str, now: u64) -> Vec<Reader> {
    let reader = |line: &str| {
        let mut words = line.split(' ');
        Some(Reader {
            stream: match words.next()? {
                "stdout" => Stream::Stdout,
                "stderr" => Stream::Stderr,
                _ => return None,
            },
            position: words.next()?.parse().ok()?,
            until: words.next()?.parse().ok()?,
            name: words.next()?.to_owned(),
            owns: words.next().is_some(),
            asked: now,
            connected: false,
        })
    };
    text.lines().filter_map(reader).collect()
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX / 2)
}

/// The machine's clock that nobody sets, which the shims go by as well.
fn monotonic_ms() -> u64 {
    let mut now = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: `now` is a valid place for the answer.
    unsafe { libc::clock_gettime(libc::CLOCK_MONOTONIC, &mut now) };
    now.tv_sec as u64 * 1000 + now.tv_nsec as u64 / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_are_told_to_the_writer_and_found_after_a_restart() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let file = || fs::read_to_string(folder.path().join("c/readers")).unwrap_or_default();
        let words = || -> Vec<(String, String)> {
            let lines = file();
            let word = |line: &str, at| line.split(' ').nth(at).unwrap_or_default().to_owned();
            lines.lines().map(|it| (word(it, 0), word(it, 1))).collect()
        };
        let readers = Readers::new(Arc::new(Places::on_disk(folder.path())));
        readers.expect("c", "one");
        readers.moved("c", "one", Stream::Stdout, 70);
        let pair = |stream: &str, position: &str| (stream.to_owned(), position.to_owned());
        assert_eq!(words(), [pair("stdout", "70"), pair("stderr", "0")]);

        let readers = Readers::new(Arc::new(Places::on_disk(folder.path())));
        readers.hold("c", "one", Stream::Stdout, 60);
        assert!(readers.lock()["c"].iter().all(|it| it.owns));
        assert_eq!(words(), [pair("stdout", "70"), pair("stderr", "0")]);
        let until = |text: &str| -> u64 {
            let last = text.split(' ').nth(2).unwrap_or_default();
            last.parse().unwrap_or(0)
        };
        let leased = until(&file());
        readers.leave("c", "one");
        assert!(until(&file()) < leased, "{leased}, then {}", file());
        readers.forget("c");
        assert!(readers.lock().is_empty());
    }

    #[test]
    fn who_reads_nothing_for_long_is_waited_for_no_more() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        fs::create_dir(folder.path().join("c")).expect("create");
        let readers = Readers::new(Arc::new(Places::on_disk(folder.path())));
        let later = |time: Duration| {
            // As if the time had passed since it asked.
            readers.change("c", |all, now| {
                all[0].asked = now.saturating_sub(millis(time));
                all[0].until = now;
            });
            readers.hold("c", "one", Stream::Stdout, 0);
            readers.lock()["c"][0].until > monotonic_ms()
        };
        readers.hold("c", "one", Stream::Stdout, 0);
        assert!(later(PATIENCE / 2));
        assert!(!later(PATIENCE));
        readers.moved("c", "one", Stream::Stdout, 1);
        assert!(readers.lock()["c"][0].until > monotonic_ms());
        readers.expect("c", "one");
        assert!(later(PATIENCE), "the task is there for it alone");
        // Nor for one whose container is gone.
        readers.hold("gone", "one", Stream::Stdout, 0);
        assert!(!readers.lock().contains_key("gone"));
    }
}
