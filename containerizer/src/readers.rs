//! Who reads the output of which container at this moment.
//!
//! What a reader has not read yet is not rotated away while it is there: the task waits for it,
//! as it would for the reader of a pipe. The writers learn of readers from the file `readers` in
//! the container's folder, a line `<stream> <position> <until> <name>` for each stream, which
//! holds for [`LEASE`] and is renewed while the reader is connected. So neither a reader nor an
//! agent that died can hold a task up for long, and a restarted agent finds who was there.
//! Behind the name stands `owner` if the task was launched for this reader. For others the
//! writers wait a minute in all, and a tenth of the time from then on: they alone know when.

use crate::{output::OutputStream, runtime::write_atomic, runtime_dirs::RuntimeDirs};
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
const DISCONNECTED_LEASE: Duration = Duration::from_secs(10);
/// How long a task waits for a reader that is there and reads nothing, unless the task was
/// launched for this reader.
const IDLE_READER_TIMEOUT: Duration = Duration::from_secs(60);
/// Readers of one container that are waited for; others may miss something.
const MAX_LEASES: usize = 32;

/// The readers of all containers.
#[derive(Debug)]
pub struct OutputReaders {
    runtime_dirs: Arc<RuntimeDirs>,
    containers: Mutex<BTreeMap<String, Vec<ReaderLease>>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ReaderLease {
    stream: OutputStream,
    /// The first byte that it has not got.
    position: u64,
    /// On the monotonic clock, in milliseconds.
    expires_at_ms: u64,
    name: String,
    /// The task was launched for it.
    is_owner: bool,
    /// When it asked for something the last time.
    last_request_ms: u64,
    /// It holds a connection; others are forgotten when their time is up.
    connected: bool,
}

impl OutputReaders {
    pub(crate) fn new(runtime_dirs: Arc<RuntimeDirs>) -> OutputReaders {
        OutputReaders {
            runtime_dirs,
            containers: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Vec<ReaderLease>>> {
        // Nothing can panic half-way through a change.
        self.containers
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the readers of a container and tells its writer.
    fn update_leases(&self, container: &str, update: impl FnOnce(&mut Vec<ReaderLease>, u64)) {
        let now = monotonic_ms();
        let file = self.runtime_dirs.find(container).file("readers");
        let mut containers = self.lock();
        let leases = containers
            .entry(container.to_owned())
            .or_insert_with(|| parse_leases(&fs::read_to_string(&file).unwrap_or_default(), now));
        let before = format_leases(leases);
        leases.retain(|it| it.connected || it.expires_at_ms > now);
        update(leases, now);
        // Gone with its container, or on a full disk: then nobody is waited for.
        let text = format_leases(leases);
        if text != before && write_atomic(&file, text.as_bytes()).is_err() {
            leases.clear();
        }
        if leases.is_empty() {
            containers.remove(container);
        }
    }

    /// The reader of one stream, made where it is new.
    fn update_lease(
        &self,
        container: &str,
        name: &str,
        stream: OutputStream,
        update: impl FnOnce(&mut ReaderLease, u64),
    ) {
        self.update_leases(container, |leases, now| {
            let is_match = |it: &ReaderLease| it.name == name && it.stream == stream;
            let index = leases.iter().position(is_match).unwrap_or(leases.len());
            if index == leases.len() {
                if index == MAX_LEASES {
                    return;
                }
                leases.push(ReaderLease {
                    stream,
                    position: 0,
                    expires_at_ms: 0,
                    name: name.to_owned(),
                    is_owner: false,
                    last_request_ms: now,
                    connected: false,
                });
            }
            update(&mut leases[index], now);
        });
    }

    /// Somebody launches a container in order to read what it writes, from the first byte on.
    pub fn register_owner(&self, container: &str, name: &str) {
        // The launch finds the folder.
        let _ = fs::create_dir_all(self.runtime_dirs.find(container).path());
        for stream in [OutputStream::Stdout, OutputStream::Stderr] {
            self.update_lease(container, name, stream, |reader, now| {
                reader.is_owner = true;
                reader.expires_at_ms = now + millis(LEASE);
            });
        }
    }

    /// A reader is connected, or is so still, and has got everything before `position`.
    pub fn renew(&self, container: &str, name: &str, stream: OutputStream, position: u64) {
        self.update_lease(container, name, stream, |reader, now| {
            reader.connected = true;
            reader.position = reader.position.max(position);
            if reader.is_owner || now < reader.last_request_ms + millis(IDLE_READER_TIMEOUT) {
                reader.expires_at_ms = now + millis(LEASE);
            }
        });
    }

    /// A reader asks for what begins at `position`, so it has got everything before.
    pub fn advance(&self, container: &str, name: &str, stream: OutputStream, position: u64) {
        self.update_lease(container, name, stream, |reader, now| {
            reader.last_request_ms = now;
            reader.position = reader.position.max(position);
            let lease = if reader.connected {
                LEASE
            } else {
                DISCONNECTED_LEASE
            };
            reader.expires_at_ms = reader.expires_at_ms.max(now + millis(lease));
        });
    }

    /// The connection of a reader has ended.
    pub fn disconnect(&self, container: &str, name: &str) {
        self.update_leases(container, |leases, now| {
            for reader in leases.iter_mut().filter(|it| it.name == name) {
                reader.connected = false;
                reader.expires_at_ms = reader.expires_at_ms.min(now + millis(DISCONNECTED_LEASE));
            }
        });
    }

    /// The container is removed.
    pub(crate) fn remove_container(&self, container: &str) {
        self.lock().remove(container);
    }
}

fn format_leases(leases: &[ReaderLease]) -> String {
    let lines = leases.iter().map(|it| {
        let stream = it.stream.name();
        let owner_suffix = if it.is_owner { " owner" } else { "" };
        format!(
            "{stream} {} {} {}{owner_suffix}\n",
            it.position, it.expires_at_ms, it.name
        )
    });
    lines.collect()
}

fn parse_leases(text: &str, now: u64) -> Vec<ReaderLease> {
    let parse_line = |line: &str| {
        let mut fields = line.split(' ');
        Some(ReaderLease {
            stream: match fields.next()? {
                "stdout" => OutputStream::Stdout,
                "stderr" => OutputStream::Stderr,
                _ => return None,
            },
            position: fields.next()?.parse().ok()?,
            expires_at_ms: fields.next()?.parse().ok()?,
            name: fields.next()?.to_owned(),
            is_owner: fields.next().is_some(),
            last_request_ms: now,
            connected: false,
        })
    };
    text.lines().filter_map(parse_line).collect()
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
    fn leases_are_written_and_recovered_after_restart() {
        let dir = tempfile::tempdir().expect("create temp dir");
        let file = || fs::read_to_string(dir.path().join("c/readers")).unwrap_or_default();
        let positions = || -> Vec<(String, String)> {
            let lines = file();
            let field = |line: &str, at| line.split(' ').nth(at).unwrap_or_default().to_owned();
            lines
                .lines()
                .map(|it| (field(it, 0), field(it, 1)))
                .collect()
        };
        let readers = OutputReaders::new(Arc::new(RuntimeDirs::on_disk(dir.path())));
        readers.register_owner("c", "one");
        readers.advance("c", "one", OutputStream::Stdout, 70);
        let pair = |stream: &str, position: &str| (stream.to_owned(), position.to_owned());
        assert_eq!(positions(), [pair("stdout", "70"), pair("stderr", "0")]);

        let readers = OutputReaders::new(Arc::new(RuntimeDirs::on_disk(dir.path())));
        readers.renew("c", "one", OutputStream::Stdout, 60);
        assert!(readers.lock()["c"].iter().all(|it| it.is_owner));
        assert_eq!(positions(), [pair("stdout", "70"), pair("stderr", "0")]);
        let expiry = |text: &str| -> u64 {
            let last = text.split(' ').nth(2).unwrap_or_default();
            last.parse().unwrap_or(0)
        };
        let initial_expiry = expiry(&file());
        readers.disconnect("c", "one");
        assert!(
            expiry(&file()) < initial_expiry,
            "{initial_expiry}, then {}",
            file()
        );
        readers.remove_container("c");
        assert!(readers.lock().is_empty());
    }

    #[test]
    fn idle_reader_lease_is_not_renewed() {
        let dir = tempfile::tempdir().expect("create temp dir");
        fs::create_dir(dir.path().join("c")).expect("create");
        let readers = OutputReaders::new(Arc::new(RuntimeDirs::on_disk(dir.path())));
        let is_renewed_after = |time: Duration| {
            // As if the time had passed since it asked.
            readers.update_leases("c", |leases, now| {
                leases[0].last_request_ms = now.saturating_sub(millis(time));
                leases[0].expires_at_ms = now;
            });
            readers.renew("c", "one", OutputStream::Stdout, 0);
            readers.lock()["c"][0].expires_at_ms > monotonic_ms()
        };
        readers.renew("c", "one", OutputStream::Stdout, 0);
        assert!(is_renewed_after(IDLE_READER_TIMEOUT / 2));
        assert!(!is_renewed_after(IDLE_READER_TIMEOUT));
        readers.advance("c", "one", OutputStream::Stdout, 1);
        assert!(readers.lock()["c"][0].expires_at_ms > monotonic_ms());
        readers.register_owner("c", "one");
        assert!(
            is_renewed_after(IDLE_READER_TIMEOUT),
            "an owner's lease is always renewed"
        );
        // Nor for one whose container is gone.
        readers.renew("gone", "one", OutputStream::Stdout, 0);
        assert!(!readers.lock().contains_key("gone"));
    }
}
