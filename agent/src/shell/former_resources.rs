//! A copy of the agent's reservations, beside the data of its volumes. With it, a host that has lost
//! or discarded its checkpoints still gets the volumes back.

use super::{container_spec::volume_path, disk_wipes::remove_durably};
use anyhow::{Context as _, Result};
use prost::Message as _;
use std::{fs, io, path::Path};
use tepui_agent_machine::model::{Resource, wire};
use tepui_protocol::{link::FormerResources, volumes::VolumeInfo};

const FILE: &str = "volumes/.reservations";

/// Returns the copy, without the volumes whose directory is gone.
///
/// # Errors
/// The file cannot be read.
pub(crate) fn load(work_dir: &Path) -> Result<Option<FormerResources>> {
    let file = work_dir.join(FILE);
    let bytes = match fs::read(&file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        result => result.with_context(|| format!("cannot read {}", file.display()))?,
    };
    let mut former = FormerResources::decode(&bytes[..])
        .with_context(|| crate::first_start::invalid_message(&file))?;
    let has_lost_data = |resource: &wire::Resource| {
        let resource = Resource::from_wire(resource).ok();
        let path = resource.and_then(|volume| volume_path(&volume, work_dir));
        path.is_some_and(|path| !path.exists())
    };
    former.total.retain(|resource| !has_lost_data(resource));
    Ok(Some(former))
}

/// Replaces the copy. An agent without volumes needs none. A failure is also logged.
pub(crate) fn save(work_dir: &Path, current: &FormerResources) -> io::Result<()> {
    let (file, bytes) = (work_dir.join(FILE), current.encode_to_vec());
    let mut volumes = current.total.iter().filter_map(VolumeInfo::from_wire);
    let result = match volumes.next() {
        None if file.exists() => remove_durably(&file),
        None => Ok(()),
        Some(_) if fs::read(&file).is_ok_and(|saved| saved == bytes) => Ok(()),
        Some(_) => tepui_safe_fs::replace_file(&file, &bytes),
    };
    if let Err(error) = &result {
        tracing::error!(%error, "cannot write {FILE} in the work directory");
    }
    result
}
