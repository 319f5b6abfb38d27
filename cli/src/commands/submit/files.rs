//! Finds out whether the agents see the submitter's directory, and reads the files to send if they do not.

use anyhow::{Context as _, Result, ensure};
use std::{
    fs::{self, File},
    io::Read as _,
    os::unix::fs::MetadataExt as _,
    path::{Component, Path, PathBuf},
};
use tepui_chronos::responses::{SentFile, Submission};

/// What `statfs` returns for NFS, Lustre, GPFS, Ceph, BeeGFS, CIFS, SMB 2, PanFS and Weka.
const NETWORK_FILE_SYSTEMS: [u32; 9] = [
    0x6969,
    0x0BD0_0BD0,
    0x4750_4653,
    0x00C3_6400,
    0x1983_0326,
    0xFF53_4D42,
    0xFE53_4D42,
    0xAAD7_AAEA,
    0x1803_1977,
];
/// A deeper directory is taken for a loop of links.
const MAX_DEPTH: usize = 32;

pub(super) fn is_on_network(dir: &Path) -> bool {
    let stats = rustix::fs::statfs(dir);
    stats.is_ok_and(|stats| NETWORK_FILE_SYSTEMS.contains(&(stats.f_type as u32)))
}

/// The files that go with a script.
pub(super) struct Parcel {
    pub files: Vec<SentFile>,
    /// Their size, with that of the script.
    pub bytes: usize,
}

impl Parcel {
    /// Reads the `chosen` files and directories, or else those of the current directory.
    pub(super) fn read(chosen: &[PathBuf], script_bytes: usize) -> Result<Parcel> {
        let mut parcel = Parcel {
            files: Vec::new(),
            bytes: script_bytes,
        };
        if chosen.is_empty() {
            parcel.add_directory(Path::new(""))?;
        }
        for path in chosen {
            let is_below = |part| matches!(part, Component::Normal(_) | Component::CurDir);
            ensure!(
                path.components().all(is_below),
                "--file {}: expected a path below the current directory",
                path.display()
            );
            parcel.add(path)?;
        }
        Ok(parcel)
    }

    /// Leaves out hidden files, and the output of earlier scripts.
    fn add_directory(&mut self, dir: &Path) -> Result<()> {
        ensure!(
            dir.components().count() < MAX_DEPTH,
            "{} is nested too deeply",
            dir.display()
        );
        let entries = fs::read_dir(Path::new(".").join(dir)).and_then(Iterator::collect);
        let mut entries: Vec<fs::DirEntry> = entries.with_context(|| dir.display().to_string())?;
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            let name = entry.file_name().to_string_lossy().into_owned();
            let path = dir.join(entry.file_name());
            let is_output = name.starts_with("slurm-") && name.ends_with(".out")
                || matches!(name.as_str(), "stdout" | "stderr");
            if !name.starts_with('.') && !is_output && (path.is_file() || path.is_dir()) {
                self.add(&path)?;
            }
        }
        Ok(())
    }

    fn add(&mut self, path: &Path) -> Result<()> {
        let named = || path.display().to_string();
        let metadata = path.metadata().with_context(named)?;
        if metadata.is_dir() {
            return self.add_directory(path);
        }
        let mut data = Vec::new();
        let mut file = File::open(path)
            .with_context(named)?
            .take(Submission::MAX_BYTES as u64 + 1);
        self.bytes += file.read_to_end(&mut data).with_context(named)?;
        ensure!(
            self.bytes <= Submission::MAX_BYTES && self.files.len() < Submission::MAX_FILES,
            "{}: at most {} files with {} KiB can be sent along. Choose some with --file, and send \
             large ones with `tepui archive upload` and --upload. If the agents have this directory \
             too, use --shared",
            named(),
            Submission::MAX_FILES,
            Submission::MAX_BYTES >> 10
        );
        let name = path
            .to_str()
            .with_context(|| format!("{}: its name is not UTF-8", named()))?;
        let is_executable = metadata.mode() & 0o111 != 0;
        self.files
            .push(SentFile::new(name.to_owned(), is_executable, &data));
        Ok(())
    }
}
