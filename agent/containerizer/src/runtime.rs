//! The containerizer's runtime files: one directory per container under the runtime directory.
//!
//! | file | written by | contents |
//! |---|---|---|
//! | `launch.json` | containerizer, before anything else | the parts of the [`ContainerSpec`] that are needed after launch |
//! | `launch.mirror` | containerizer | a copy, except for process tasks, whose files are normally in memory |
//! | `control` | containerizer | commands for the shim; see its protocol |
//! | `restrictions` | containerizer | a process task's capabilities and seccomp filter, for its sessions and checks |
//! | `state`, `exit` | shim | process IDs and exit status |
//! | `socket` | shim | requests for the task's standard input and environment |
//! | `session.<marker>` | containerizer | ID of the Docker exec of a running session |
//! | `started` | containerizer | start time of a Docker task; whether a kill was requested |
//! | `checks` | containerizer | times and counters for resuming checks |
//! | `cursor` | Docker log reader | how much of the engine's log has been copied |
//! | `relay`, `drain` | containerizer | input for a Docker container's output relay |
//! | `relay.state`, `relay.end` | relay | the relay's status |
//! | `readers` | containerizer | leases of output readers, for the shim and the relay |
//!
//! Files are written under a temporary name and then renamed, so a reader never sees a partial
//! file. The exception is the first write of `launch.json`, when nothing is running yet.

use crate::{
    error::ContainerizerError,
    spec::{ContainerSpec, ContainerizerKind},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

/// Maximum length of a container ID. With a short suffix, it must fit in a file name.
pub(crate) const MAX_ID_LEN: usize = 200;

/// Suffix of a finished container's directory that awaits deletion; see `trash.rs`.
pub(crate) const TRASH_SUFFIX: &str = ".gone";

/// Rejects IDs that could escape the runtime directory, are invalid as cgroup names, or end in
/// [`TRASH_SUFFIX`].
pub(crate) fn validate_id(id: &str) -> Result<(), ContainerizerError> {
    let is_valid = !id.is_empty()
        && id.len() <= MAX_ID_LEN
        && !id.starts_with('.')
        && !id.ends_with(TRASH_SUFFIX)
        && id
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || matches!(it, b'-' | b'_' | b'.'));
    if is_valid {
        Ok(())
    } else {
        Err(ContainerizerError::InvalidId(
            id.chars().take(MAX_ID_LEN).collect(),
        ))
    }
}

/// Returns the current time in milliseconds since the epoch.
pub(crate) fn now_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |it| it.as_millis() as u64)
}

/// Deletes a runtime directory recursively. Succeeds if it does not exist.
pub(crate) fn remove_dir_recursive(path: &Path) -> io::Result<()> {
    loop {
        match fs::remove_dir_all(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            // Raced with a final write into the directory; retry.
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
            other => return other,
        }
    }
}

/// Writes a file atomically, by renaming a temporary file.
pub(crate) fn write_atomic(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = PathBuf::from(temporary);
    fs::write(&temporary, content)?;
    fs::rename(&temporary, path)
}

/// Writes a value as JSON, atomically.
pub(crate) fn write_json<T: Serialize>(path: &Path, value: &T) -> io::Result<()> {
    write_atomic(path, &serde_json::to_vec(value)?)
}

/// Reads a file written by [`write_json`]. Returns `None` if it does not exist.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::read(path) {
        Ok(content) => Ok(Some(serde_json::from_slice(&content)?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Checkpointed state of a started container that neither the shim nor the Docker engine records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContainerProgress {
    /// Start time of a Docker task in milliseconds since the epoch, or 0 before it starts. For a
    /// process task, the shim's `state` file has it.
    pub started_ms: u64,
    /// Whether a kill was requested.
    #[serde(default)]
    pub killed: bool,
    /// End of the kill grace period, in milliseconds since the epoch.
    #[serde(default)]
    pub grace_until_ms: Option<u64>,
    /// The limit that the containerizer itself enforced.
    #[serde(default)]
    pub limitation: Option<crate::event::Limitation>,
}

/// The runtime directory of one container.
#[derive(Clone, Debug)]
pub(crate) struct ContainerDir {
    path: PathBuf,
}

impl ContainerDir {
    pub fn new(runtime_dir: &Path, id: &str) -> ContainerDir {
        ContainerDir {
            path: runtime_dir.join(id),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Creates the directory and writes the launch record. Data that only the launch needs is
    /// omitted: it would put secrets on disk, and a launch that an agent crash interrupts starts
    /// over anyway.
    pub fn create(&self, spec: &ContainerSpec) -> Result<(), ContainerizerError> {
        fs::create_dir_all(&self.path).map_err(ContainerizerError::file("create", &self.path))?;
        let mirror = (spec.kind != ContainerizerKind::Process).then_some("launch.mirror");
        let record = spec.without_launch_data();
        for name in std::iter::once("launch.json").chain(mirror) {
            let file = self.file(name);
            // No temporary file is needed: nothing is running yet, so a truncated record is
            // equivalent to none.
            let write = || fs::write(&file, serde_json::to_vec(&record)?);
            write().map_err(ContainerizerError::file("write", &file))?;
        }
        Ok(())
    }

    /// Removes launch-only data that agents of older releases stored.
    pub fn strip_launch_data(&self, spec: &ContainerSpec) -> io::Result<()> {
        let stripped = spec.without_launch_data();
        if stripped != *spec {
            write_json(&self.file("launch.json"), &stripped)?;
        }
        match fs::remove_file(self.file("spec")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    /// Reads the launch record, or its mirror if it is damaged.
    pub fn read_spec(&self) -> io::Result<Option<ContainerSpec>> {
        read_json(&self.file("launch.json")).or_else(|error| {
            let Ok(Some(spec)) = read_json(&self.file("launch.mirror")) else {
                return Err(error);
            };
            let dir = self.path.display();
            tracing::warn!(%dir, %error, "the launch record is damaged; using its mirror; check the disk");
            Ok(Some(spec))
        })
    }

    pub fn read_progress(&self) -> ContainerProgress {
        read_json(&self.file("started"))
            .unwrap_or_default()
            .unwrap_or_default()
    }

    pub fn write_progress(&self, progress: &ContainerProgress) -> io::Result<()> {
        write_json(&self.file("started"), progress)
    }

    /// Deletes the directory. Idempotent.
    pub fn remove(&self) -> io::Result<()> {
        // Fast path: most process tasks leave only these files, and unlinking them is cheaper than
        // listing the directory.
        for name in ["launch.json", "state", "exit", "socket"] {
            let _ = fs::remove_file(self.file(name));
        }
        match fs::remove_dir(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {
                remove_dir_recursive(&self.path)
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

/// Serde adapter that stores protobuf messages in JSON as base64-encoded bytes, so that fields
/// unknown to this release are not misread.
pub(crate) mod wire_field {
    use base64::{Engine, engine::general_purpose::STANDARD};
    use prost::Message;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<M: Message, S: Serializer>(
        message: &M,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(message.encode_to_vec()))
    }

    pub fn deserialize<'de, M: Message + Default, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<M, D::Error> {
        let encoded = String::deserialize(deserializer)?;
        decode(&encoded).map_err(D::Error::custom)
    }

    fn decode<M: Message + Default>(encoded: &str) -> Result<M, String> {
        let bytes = STANDARD.decode(encoded).map_err(|it| it.to_string())?;
        M::decode(bytes.as_slice()).map_err(|it| it.to_string())
    }

    pub mod list {
        use super::*;

        pub fn serialize<M: Message, S: Serializer>(
            messages: &[M],
            serializer: S,
        ) -> Result<S::Ok, S::Error> {
            serializer.collect_seq(
                messages
                    .iter()
                    .map(|it| STANDARD.encode(it.encode_to_vec())),
            )
        }

        pub fn deserialize<'de, M: Message + Default, D: Deserializer<'de>>(
            deserializer: D,
        ) -> Result<Vec<M>, D::Error> {
            let items = Vec::<String>::deserialize(deserializer)?;
            let items = items
                .iter()
                .map(|it| super::decode(it).map_err(D::Error::custom));
            items.collect()
        }
    }

    pub mod option {
        use super::*;

        pub fn serialize<M: Message, S: Serializer>(
            message: &Option<M>,
            serializer: S,
        ) -> Result<S::Ok, S::Error> {
            match message {
                Some(it) => super::serialize(it, serializer),
                None => serializer.serialize_none(),
            }
        }

        pub fn deserialize<'de, M: Message + Default, D: Deserializer<'de>>(
            deserializer: D,
        ) -> Result<Option<M>, D::Error> {
            Option::<String>::deserialize(deserializer)?
                .map(|it| super::decode(&it).map_err(D::Error::custom))
                .transpose()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsafe_container_ids_are_rejected() {
        let long = "x".repeat(201);
        for id in ["", "..", ".", ".a", "a/b", "a\0", "é", "a.gone", &long] {
            assert!(validate_id(id).is_err(), "{id:?}");
        }
        for id in ["a", "5f0e-11.child_2", &"x".repeat(200)] {
            assert!(validate_id(id).is_ok(), "{id:?}");
        }
    }
}
