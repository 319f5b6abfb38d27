//! Writes the files that `tepui run --file` sends into the sandbox. They arrive as secret volumes,
//! but cannot be mounted like those: most hosts forbid programs on the tmpfs that holds secrets.

use crate::{blocking_io::run_blocking_with_timeout, process::LaunchError, spec::ContainerSpec};
use std::{
    borrow::Cow,
    io::{self, Read},
    path::Path,
};
use tepui_config_file::Upload;
use tepui_model::wire::Volume;
use tepui_safe_fs::SafeDir;

/// Writes the files, and returns a spec without their volumes.
///
/// # Errors
/// A file cannot be written.
pub(crate) async fn write(
    spec: Cow<'_, ContainerSpec>,
) -> Result<Cow<'_, ContainerSpec>, LaunchError> {
    let mut volumes = spec.container.iter().flat_map(|it| &it.volumes);
    if !volumes.any(|it| upload_of(it).is_some()) {
        return Ok(spec);
    }
    let mut spec = spec.into_owned();
    let written = run_blocking_with_timeout(move || {
        let volumes = &mut spec.container.get_or_insert_default().volumes;
        for (upload, data) in volumes.iter().filter_map(upload_of) {
            write_file(&spec.sandbox, upload, data)
                .map_err(|it| format!("cannot write the file {}: {it}", upload.path))?;
        }
        volumes.retain(|it| upload_of(it).is_none());
        Ok(spec)
    });
    written
        .await
        .flatten()
        .map(Cow::Owned)
        .map_err(LaunchError::runtime)
}

fn upload_of(volume: &Volume) -> Option<(Upload<'_>, &[u8])> {
    let value = volume.source.as_ref()?.secret.as_ref()?.value.as_ref()?;
    Some((
        Upload::from_volume_path(&volume.container_path)?,
        &value.data,
    ))
}

/// Writes a file as the sandbox's owner.
pub(crate) fn write_file(
    sandbox: &Path,
    upload: Upload<'_>,
    mut data: impl Read,
) -> io::Result<()> {
    let mode = if upload.is_executable { 0o755 } else { 0o644 };
    let mut file = SafeDir::open(sandbox)?.create_file(Path::new(upload.path), mode)?;
    io::copy(&mut data, &mut file).map(drop)
}
