//! Reads the local files of `--file`. They travel in each task's definition.

use super::options::RunOptions;
use anyhow::{Context as _, Result, anyhow, ensure};
use std::{collections::BTreeSet, fs::File, io::Read, os::unix::fs::MetadataExt, path::Path};
use tepui_framework_machine::files::{MAX_FILES, upload_volume};
use tepui_scheduler_api::v1;

/// The size of all files. The masters accept 2 MB for a whole task.
const MAX_TASK_BYTES: usize = 1536 << 10;
/// The size of all their copies, each of which the masters store.
const MAX_RUN_BYTES: usize = 32 << 20;

/// Returns a volume for each file.
pub(super) fn read_volumes(options: &RunOptions) -> Result<Vec<v1::Volume>> {
    ensure!(
        options.files.len() <= MAX_FILES,
        "expected at most {MAX_FILES} files: send an archive"
    );
    let limit = MAX_TASK_BYTES.min(MAX_RUN_BYTES / usize::from(options.instances));
    let (mut total, mut paths) = (0, BTreeSet::new());
    let volumes = options.files.iter().map(|argument| {
        let name = argument.rsplit('/').next().unwrap_or_default();
        let (local, path) = argument.rsplit_once(':').unwrap_or((argument, name));
        let (data, is_executable) = read(local, limit + 1).with_context(|| local.to_owned())?;
        total += data.len();
        ensure!(
            total <= limit,
            "{local}: the files exceed {limit} bytes (1.5 MB for a task, and 32 MB for all \
             instances): put large files into an image, or mount them with --volume"
        );
        ensure!(
            paths.insert(Path::new("/").join(path)),
            "two files have the path {path}: name another with LOCAL:PATH"
        );
        upload_volume(path, is_executable, data.into()).map_err(|it| anyhow!("{path:?} {it}"))
    });
    volumes.collect()
}

/// Returns up to `limit` bytes of a file, and whether it is executable.
fn read(path: &str, limit: usize) -> Result<(Vec<u8>, bool)> {
    let (file, mut data) = (File::open(path)?, Vec::new());
    let metadata = file.metadata()?;
    ensure!(!metadata.is_dir(), "is a directory: send an archive of it");
    file.take(limit as u64).read_to_end(&mut data)?;
    Ok((data, metadata.mode() & 0o111 != 0))
}
