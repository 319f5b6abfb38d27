//! Our own files: a folder per container below the runtime directory.
//!
//! | file | written by | holds |
//! |---|---|---|
//! | `launch.json` | containerizer, before anything else | of the [`ContainerSpec`] what counts once it runs |
//! | `control` | containerizer | for the shim, see its protocol |
//! | `state`, `exit` | shim | for us |
//! | `started` | containerizer | start of a Docker task; whether a kill was asked for |
//! | `checks` | containerizer | times and counts that re-arm the checks |
//! | `cursor` | log reader of Docker | how far the engine's log has been copied |
//! | `relay`, `drain` | containerizer | for the relay of a Docker container |
//! | `relay.state`, `relay.end` | relay | for us |
//! | `readers` | containerizer | who reads the output, for shim and relay |
//!
//! Every file is written under another name and renamed, so a reader sees all of it or none.

use crate::{error::ContainerizerError, spec::ContainerSpec};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

/// Longest container id: it has to fit a file name beside a few letters of our own.
pub(crate) const MAX_ID_LEN: usize = 200;

/// Ends the name of a folder whose container is done, see `attic.rs`.
pub(crate) const TRASH_SUFFIX: &str = ".gone";

/// Refuses ids that could leave the runtime directory, that cgroups would not take, or that look
/// like a folder to delete.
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

/// Milliseconds since the epoch.
pub(crate) fn now_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |it| it.as_millis() as u64)
}

/// Deletes a folder of ours; no error when it is gone.
pub(crate) fn remove_dir_recursive(path: &Path) -> io::Result<()> {
    loop {
        match fs::remove_dir_all(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            // Somebody wrote into it in the same moment, for the last time.
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
            other => return other,
        }
    }
}

/// Writes all of a file or nothing: temporary name, then rename.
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

/// Reads what [`write_json`] wrote; `None` when the file is not there.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::read(path) {
        Ok(content) => Ok(Some(serde_json::from_slice(&content)?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// What must be known of a started container beyond the shim's and the engine's own records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContainerProgress {
    /// Start of a Docker task, milliseconds since the epoch; 0 before. That of a process is in its
    /// shim's `state`.
    pub started_ms: u64,
    /// A kill was asked for.
    #[serde(default)]
    pub killed: bool,
    /// When the grace of a kill ends, milliseconds since the epoch.
    #[serde(default)]
    pub grace_until_ms: Option<u64>,
    /// The limit that the containerizer itself enforced.
    #[serde(default)]
    pub limitation: Option<crate::event::Limitation>,
}

/// The folder of one container.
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

    /// Makes the folder with the launch record in it. What only the launch needs is not there:
    /// secrets would be on the disk, and a launch that died with its agent begins anew.
    pub fn create(&self, spec: &ContainerSpec) -> Result<(), ContainerizerError> {
        fs::create_dir_all(&self.path).map_err(ContainerizerError::file("create", &self.path))?;
        let file = self.file("launch.json");
        // Without a second name: nothing runs yet, so one that was cut off is as good as none.
        let write = || fs::write(&file, serde_json::to_vec(&spec.without_launch_data())?);
        write().map_err(ContainerizerError::file("write", &file))
    }

    /// Forgets what older agents have written down though only the launch needed it.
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

    pub fn read_spec(&self) -> io::Result<Option<ContainerSpec>> {
        read_json(&self.file("launch.json"))
    }

    pub fn read_progress(&self) -> ContainerProgress {
        read_json(&self.file("started"))
            .unwrap_or_default()
            .unwrap_or_default()
    }

    pub fn write_progress(&self, progress: &ContainerProgress) -> io::Result<()> {
        write_json(&self.file("started"), progress)
    }

    /// Deletes the folder; may run twice.
    pub fn remove(&self) -> io::Result<()> {
        // What most processes leave. To look what is there costs more, and is for the others.
        for name in ["launch.json", "state", "exit"] {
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

/// Messages of the wire inside our JSON: their protobuf bytes in base64, so that fields that
/// this version does not know of are at least not misread.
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
