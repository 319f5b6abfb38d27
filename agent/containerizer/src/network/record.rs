//! The durable record from which a container's network is recovered or released.

use super::cni_config::Attachment;
use crate::runtime::{read_json, write_json};
use serde::{Deserialize, Serialize};
use std::{fs::File, io, path::Path};

const FILE_NAME: &str = "network.json";

/// What has been, or is about to be, set up for a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct NetworkRecord {
    /// The interfaces on CNI networks. Empty on a Docker network.
    pub attachments: Vec<Attachment>,
    /// Whether a pause container may exist.
    pub has_pause: bool,
    /// The container's addresses, once the network is complete.
    pub addresses: Vec<String>,
}

impl NetworkRecord {
    /// Reads the record. Without one, nothing has been set up.
    pub fn read(dir: &Path) -> io::Result<NetworkRecord> {
        Ok(read_json(&dir.join(FILE_NAME))?.unwrap_or_default())
    }

    /// Writes a record that holds nothing to release after a reboot.
    pub fn write_volatile(&self, dir: &Path) -> io::Result<()> {
        write_json(&dir.join(FILE_NAME), self)
    }

    /// Replaces the record, so that it survives a power failure as the plugins' own files may.
    pub async fn write(&self, dir: &Path) -> io::Result<()> {
        let (content, dir) = (serde_json::to_vec(self)?, dir.to_owned());
        let write = move || {
            tepui_safe_fs::replace_file(&dir.join(FILE_NAME), &content)?;
            // The directory is new, and its parent may be.
            let mut dirs = dir.ancestors().skip(1).take(2);
            dirs.try_for_each(|it| File::open(it)?.sync_all())
        };
        tokio::task::spawn_blocking(write).await?
    }
}
