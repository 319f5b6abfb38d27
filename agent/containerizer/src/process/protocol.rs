//! Agent side of the shim protocol, which is documented in the shim's `protocol.rs`.

use crate::event::TotalUsage;
use std::{collections::BTreeMap, ffi::OsStr, fs, io, os::unix::ffi::OsStrExt, path::Path};

/// Serializes a shim spec.
pub(crate) struct SpecWriter {
    bytes: Vec<u8>,
    /// Key of the first value that contains a NUL byte, which `execve` could not pass on either.
    first_nul_key: Option<&'static str>,
}

impl SpecWriter {
    pub fn new() -> SpecWriter {
        SpecWriter {
            bytes: b"tepui-shim 1\0".to_vec(),
            first_nul_key: None,
        }
    }

    pub fn put(&mut self, key: &'static str, value: impl AsRef<OsStr>) -> &mut SpecWriter {
        let value = value.as_ref().as_bytes();
        if value.contains(&0) {
            self.first_nul_key = self.first_nul_key.or(Some(key));
        }
        self.bytes.extend_from_slice(key.as_bytes());
        self.bytes.push(b'=');
        self.bytes.extend_from_slice(value);
        self.bytes.push(0);
        self
    }

    /// Returns the path that the shim would take for `key` so far.
    pub fn last_path(&self, key: &str) -> Option<&Path> {
        let mut records = self.bytes.rsplit(|byte| *byte == 0);
        let value =
            records.find_map(|record| record.strip_prefix(key.as_bytes())?.strip_prefix(b"="));
        value.map(|bytes| Path::new(OsStr::from_bytes(bytes)))
    }

    /// Returns the serialized spec, or an error naming the first key whose value contains a NUL
    /// byte.
    pub fn finish(mut self) -> Result<Vec<u8>, String> {
        if let Some(key) = self.first_nul_key {
            return Err(format!("{key} must not contain a NUL byte"));
        }
        self.bytes.extend_from_slice(b"end\0");
        Ok(self.bytes)
    }
}

/// A PID and its process start time, as recorded by the shim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessIdentity {
    pub pid: i32,
    pub start_time: u64,
}

impl ProcessIdentity {
    /// Returns whether this process is still running. A later process with the same PID does not
    /// count.
    pub fn is_alive(self) -> bool {
        start_time(self.pid) == Some(self.start_time)
    }

    pub fn parse(text: &str) -> Option<ProcessIdentity> {
        let (pid, start) = text.split_once(' ')?;
        Some(ProcessIdentity {
            pid: pid.parse().ok()?,
            start_time: start.parse().ok()?,
        })
    }
}

/// Contents of the shim's `state` file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShimState {
    pub shim: ProcessIdentity,
    pub init: Option<ProcessIdentity>,
    pub task: ProcessIdentity,
    pub started_ms: u64,
}

impl ShimState {
    pub fn read(file: &Path) -> io::Result<Option<ShimState>> {
        let Some(text) = read_if_exists(file)? else {
            return Ok(None);
        };
        let invalid = || {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "the state file lacks a valid shim or task entry",
            )
        };
        ShimState::parse(&text).ok_or_else(invalid).map(Some)
    }

    /// Returns `None` if the `shim` or `task` entry is missing or malformed.
    pub fn parse(text: &str) -> Option<ShimState> {
        let entries = parse_key_values(text);
        let process = |key: &str| entries.get(key).and_then(|it| ProcessIdentity::parse(it));
        Some(ShimState {
            shim: process("shim")?,
            init: process("init"),
            task: process("task")?,
            started_ms: parse_number(&entries, "started_ms").unwrap_or(0),
        })
    }
}

/// Contents of the shim's `exit` file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExitFile {
    /// The wait status, or the error message if the task could not be executed.
    pub status: Result<i32, String>,
    pub killed: bool,
    pub completion: bool,
    pub finished_ms: u64,
    pub usage: TotalUsage,
}

impl ExitFile {
    pub fn read(file: &Path) -> io::Result<Option<ExitFile>> {
        let Some(text) = read_if_exists(file)? else {
            return Ok(None);
        };
        let entries = parse_key_values(&text);
        let status = match (entries.get("status"), entries.get("failed")) {
            (_, Some(text)) => Err((*text).to_owned()),
            (Some(text), None) => Ok(text.parse().map_err(|_| {
                io::Error::new(io::ErrorKind::InvalidData, "status is not a number")
            })?),
            (None, None) => {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "status is missing",
                ));
            }
        };
        let is_set = |key: &str| entries.get(key).is_some_and(|it| *it == "1");
        Ok(Some(ExitFile {
            status,
            killed: is_set("killed"),
            completion: is_set("completion"),
            finished_ms: parse_number(&entries, "finished_ms").unwrap_or(0),
            usage: TotalUsage {
                peak_memory_bytes: parse_number(&entries, "max_rss_bytes"),
                cpu_millis: parse_number(&entries, "cpu_ms"),
                ..TotalUsage::default()
            },
        }))
    }
}

fn read_if_exists(file: &Path) -> io::Result<Option<String>> {
    match fs::read_to_string(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn parse_key_values(text: &str) -> BTreeMap<&str, &str> {
    text.lines().filter_map(|it| it.split_once('=')).collect()
}

fn parse_number(entries: &BTreeMap<&str, &str>, key: &str) -> Option<u64> {
    entries.get(key)?.parse().ok()
}

/// Returns the start time of a process in clock ticks since boot (field 22 of `/proc/<pid>/stat`).
/// A zombie counts as exited.
pub(crate) fn start_time(pid: i32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, after) = stat.rsplit_once(')')?;
    let mut fields = after.split_ascii_whitespace();
    if fields.next()? == "Z" {
        return None;
    }
    fields.nth(18)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nul_byte_error_names_the_key() {
        let mut spec = SpecWriter::new();
        spec.put("env", "A=1").put("arg", "a\0b");
        assert_eq!(
            spec.finish(),
            Err("arg must not contain a NUL byte".to_owned())
        );
    }

    #[test]
    fn start_time_detects_pid_reuse() {
        let pid = std::process::id() as i32;
        let start = start_time(pid).unwrap_or(0);
        assert!(
            ProcessIdentity {
                pid,
                start_time: start
            }
            .is_alive()
        );
        assert!(
            !ProcessIdentity {
                pid,
                start_time: start + 1
            }
            .is_alive()
        );
    }
}
