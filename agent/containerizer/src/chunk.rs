//! The agent's side of a task that runs [several indexes](tepui_workload::chunk): what its shim is told,
//! how far it has come, and where the results of its earlier indexes are.

use crate::{
    images::ImageContext,
    process::SpecWriter,
    runtime::{ContainerDir, now_ms},
    spec::ContainerSpec,
};
use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};
use tepui_safe_fs::{SafeDir, SafeFsError};
use tepui_workload::chunk::{ChunkPlan, ChunkReport, INDEXES_DIR, LONG_INDEX};

/// Returns the first index if the task is a chunk.
pub(crate) fn first_index(spec: &ContainerSpec) -> Option<u32> {
    spec.result.as_ref()?.chunk_start
}

/// Tells the shim the task's indexes, if it is a chunk.
pub(crate) fn put(out: &mut SpecWriter, spec: &ContainerSpec, image: Option<&ImageContext>) {
    let first = first_index(spec);
    let Some((first, plan)) =
        first.and_then(|first| Some((first, ChunkPlan::of(&spec.command, first)?)))
    else {
        return;
    };
    let sandbox = image.map_or(&*spec.sandbox, |image| Path::new(&image.sandbox));
    out.put(
        "chunk",
        format!("{first}:{}:{}", plan.last, LONG_INDEX.as_millis()),
    )
    .put("chunk_dir", sandbox.join(INDEXES_DIR));
    // Without an image, the working directory is the sandbox.
    let of_image = spec.result.iter().filter(|_| image.is_some());
    for pattern in of_image.flat_map(|record| &record.task.outputs) {
        out.put("chunk_output", pattern);
    }
    for (index, variables) in &plan.variables {
        for (name, value) in variables {
            out.put("chunk_env", format!("{index}:{name}={value}"));
        }
    }
}

/// The index that a chunk has started last.
pub(crate) struct ChunkProgress {
    pub report: ChunkReport,
    /// Whether no further one will start.
    pub is_last: bool,
}

impl ChunkProgress {
    /// Returns `None` if no shim has run the task as a chunk.
    pub fn read(dir: &ContainerDir) -> Option<ChunkProgress> {
        let line = fs::read_to_string(dir.file("chunk")).ok()?;
        let mut words = line.split_whitespace();
        let index = words.next()?.parse().ok()?;
        let age = Duration::from_millis(now_ms().saturating_sub(words.next()?.parse().ok()?));
        Some(ChunkProgress {
            report: ChunkReport { index, age },
            is_last: words.next()? == "last",
        })
    }
}

/// Returns the folder with the logs and files of an index before the last.
pub fn index_folder(sandbox: &Path, index: u32) -> PathBuf {
    sandbox.join(INDEXES_DIR).join(index.to_string())
}

/// Opens a sandbox or an [`index_folder`], whose path the task controls.
pub(crate) fn open_results_dir(dir: &Path) -> Result<SafeDir, SafeFsError> {
    let indexes = dir.parent().filter(|parent| parent.ends_with(INDEXES_DIR));
    match indexes.and_then(Path::parent).zip(dir.file_name()) {
        Some((sandbox, index)) => {
            SafeDir::open(sandbox)?.open_dir(&Path::new(INDEXES_DIR).join(index))
        }
        None => SafeDir::open(dir),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_link_in_place_of_a_folder_does_not_lead_out_of_the_sandbox() {
        let [sandbox, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let folder = |index| index_folder(sandbox.path(), index);
        fs::create_dir_all(folder(1)).unwrap();
        symlink(other.path(), folder(2)).unwrap();
        assert!(open_results_dir(&folder(1)).is_ok());
        assert!(open_results_dir(&folder(2)).is_err());

        fs::rename(sandbox.path().join(INDEXES_DIR), other.path().join("moved")).unwrap();
        symlink(other.path().join("moved"), sandbox.path().join(INDEXES_DIR)).unwrap();
        assert!(open_results_dir(&folder(1)).is_err());
    }
}
