//! Entry points shared by the fuzz targets and their corpus tests. Not part of the public API.

use crate::{
    archive::{self, ArchiveFormat, ExtractOptions},
    images::layer::{self, LayerLimits},
};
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

/// Like [`archive`], for the layer of an image.
///
/// # Panics
/// If a file was unpacked outside the subdirectory, or the caller is not root.
pub fn layer(dir: &Path, data: &[u8]) {
    assert!(crate::users::is_root(), "unpacking a layer needs root");
    let destination = dir.join("layer");
    fs::create_dir(&destination).expect("create destination directory");
    let limits = LayerLimits {
        bytes: 1 << 20,
        entries: 100,
    };
    let _ = layer::unpack(&with_checksums(data)[..], &destination, limits);
    tepui_safe_fs::remove_all(&destination).expect("remove the layer");
    let entry_count = fs::read_dir(dir).expect("read directory").count();
    assert_eq!(entry_count, 0, "a file was unpacked outside the layer");
}

/// Repairs the checksums of tar headers, without which hardly any mutation would be unpacked.
fn with_checksums(data: &[u8]) -> Vec<u8> {
    let mut data = data.to_vec();
    for block in data.as_chunks_mut::<512>().0 {
        let mut header = tar::Header::from_byte_slice(block).clone();
        if header.as_ustar().is_some() || header.as_gnu().is_some() {
            header.set_cksum();
            block.copy_from_slice(header.as_bytes());
        }
    }
    data
}

#[test]
fn layer_corpus() {
    let dir = tempfile::tempdir().expect("create temp dir");
    tepui_model::fuzzing::replay("layer", |data| layer(dir.path(), data));
}

#[test]
fn corpus() {
    let dir = tempfile::tempdir().expect("create temp dir");
    tepui_model::fuzzing::replay("archive", |data| archive(dir.path(), data));
}
