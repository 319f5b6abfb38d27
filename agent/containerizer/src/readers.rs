//! Tracks the active readers of each container's output, for backpressure on log rotation.
//!
//! Output that an active reader has not read is not rotated away: the task blocks instead, as it
//! would on a full pipe. The writers learn about readers from the `readers` file in the container
//! directory, which has a line `<stream> <position> <until> <name>` per reader and stream. Each
//! line is a lease that lasts for [`LEASE`] and is renewed while the reader is connected. A dead
//! reader or agent therefore cannot block a task for long, and a restarted agent recovers the
//! readers.
//!
//! The name is followed by `owner` if the task was launched for this reader. For other readers, the
//! writers block for at most one minute in total, and after that for a tenth of the time. The
//! writers enforce this, because only they know when they block.

use crate::{output::OutputStream, runtime::write_atomic, runtime_dirs::RuntimeDirs};
use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeMap, fs, sync::Arc, time::Duration};

/// Duration of a reader's lease. It is long enough for a crashed agent to restart.
const LEASE: Duration = Duration::from_secs(30);
/// Duration of the lease of a disconnected reader, which may be about to reconnect.
const DISCONNECTED_LEASE: Duration = Duration::from_secs(10);
/// How long the lease of a connected reader that reads nothing is renewed. Does not apply if the
/// task was launched for this reader.
const IDLE_READER_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of leases per container. Further readers may miss output.
const MAX_LEASES: usize = 32;

/// The output readers of all containers.
#[derive(Debug)]
pub struct OutputReaders {
    runtime_dirs: Arc<RuntimeDirs>,
    containers: Mutex<BTreeMap<String, Vec<ReaderLease>>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ReaderLease {
    stream: OutputStream,
    /// Position of the first byte that the reader has not received.
    position: u64,
    /// Lease expiry, on the monotonic clock.
    expires_at_ms: u64,
    name: String,
    /// Whether the task was launched for this reader.
    is_owner: bool,
    /// Time of the reader's last request, on the monotonic clock.
    last_request_ms: u64,
    /// Whether the reader is connected. Disconnected readers are dropped when their lease expires.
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
        self.containers.lock()
    }

    /// Applies `update` to a container's leases and rewrites its `readers` file if they changed.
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
        // The write fails if the container was removed or the disk is full. All leases are then
        // dropped.
        let text = format_leases(leases);
        if text != before && write_atomic(&file, text.as_bytes()).is_err() {
            leases.clear();
        }
        if leases.is_empty() {
            containers.remove(container);
        }
    }

    /// Applies `update` to a reader's lease on one stream, creating the lease if necessary.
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

    /// Registers the reader that a container is launched for, so that it gets the output from the
    /// first byte.
    pub fn register_owner(&self, container: &str, name: &str) {
        // The launch reuses this directory.
        let _ = fs::create_dir_all(self.runtime_dirs.find(container).path());
        for stream in [OutputStream::Stdout, OutputStream::Stderr] {
            self.update_lease(container, name, stream, |reader, now| {
                reader.is_owner = true;
                reader.expires_at_ms = now + millis(LEASE);
            });
        }
    }

    /// Renews the lease of a connected reader that has received everything before `position`.
    pub fn renew(&self, container: &str, name: &str, stream: OutputStream, position: u64) {
        self.update_lease(container, name, stream, |reader, now| {
            reader.connected = true;
            reader.position = reader.position.max(position);
            if reader.is_owner || now < reader.last_request_ms + millis(IDLE_READER_TIMEOUT) {
                reader.expires_at_ms = now + millis(LEASE);
            }
        });
    }

    /// Records a read request at `position`, which acknowledges everything before it.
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

    /// Marks a reader as disconnected and shortens its leases.
    pub fn disconnect(&self, container: &str, name: &str) {
        self.update_leases(container, |leases, now| {
            for reader in leases.iter_mut().filter(|it| it.name == name) {
                reader.connected = false;
                reader.expires_at_ms = reader.expires_at_ms.min(now + millis(DISCONNECTED_LEASE));
            }
        });
    }

    /// Drops the leases of a removed container.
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

/// Returns `CLOCK_MONOTONIC` in milliseconds. The shims use the same clock.
fn monotonic_ms() -> u64 {
    let mut now = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: `now` is a valid, writable `timespec`.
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
            // Simulate that `time` has passed since the last request.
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
        // No lease is kept for a container that has been removed.
        readers.renew("gone", "one", OutputStream::Stdout, 0);
        assert!(!readers.lock().contains_key("gone"));
    }
}
