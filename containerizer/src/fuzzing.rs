//! Entry point shared by the archive fuzz target and its corpus test. Not part of the public API.

use crate::archive::{self, ArchiveFormat, ExtractOptions};
use std::{fs, path::Path, sync::atomic::AtomicBool};

/// Extracts `data` as an archive into a subdirectory of `dir`, and checks that nothing else appears
/// in `dir`.
///
/// # Panics
/// If a file was extracted outside the subdirectory.
pub fn archive(dir: &Path, data: &[u8]) {
    const MAX_BYTES: u64 = 1 << 20;
    let destination = dir.join("sandbox");
    let archive_path = dir.join("packed");
    let _ = fs::remove_dir_all(&destination);
    fs::create_dir(&destination).expect("create destination directory");
    fs::write(&archive_path, data).expect("write archive");
    let extraction = ExtractOptions {
        destination: &destination,
        user: None,
        max_bytes: MAX_BYTES,
        max_entries: 100,
        cancelled: &AtomicBool::new(false),
    };
    let format = match data.first() {
        Some(b'z') => ArchiveFormat::Compressed,
        _ => ArchiveFormat::Archive,
    };
    let file = fs::File::open(&archive_path).expect("open archive");
    let _ = archive::extract(file, "packed.gz", format, &extraction);
    let entry_count = fs::read_dir(dir).expect("read directory").count();
    assert_eq!(
        entry_count, 2,
        "a file was extracted outside the destination"
    );
}

#[test]
fn corpus() {
    let dir = tempfile::tempdir().expect("create temp dir");
    tepui_model::fuzzing::replay("archive", |data| archive(dir.path(), data));
}
