//! Copies between two directories.

use super::{Manifest, PIECE_BYTES, attributes, receive, send};
use rustix::fs::{CWD, FallocateFlags, FileType, Mode, XattrFlags};
use std::{
    fs::{self, File, Permissions},
    os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink},
    path::Path,
};
use tepui_protocol::volumes::copy_entry::Form;

/// Returns everything that a copy must keep, one line for each entry.
fn snapshot(root: &Path, path: &Path) -> Vec<String> {
    let metadata = fs::symlink_metadata(path).unwrap();
    let mut entry = attributes::describe(path.strip_prefix(root).unwrap(), &metadata, Form::Whole);
    entry.attributes = attributes::read_extended(path).unwrap();
    if metadata.is_dir() {
        entry.size = 0;
        let children = fs::read_dir(path).unwrap();
        let children = children.flat_map(|child| snapshot(root, &child.unwrap().path()));
        let mut lines = Vec::from_iter(children.chain([format!("{entry:?}")]));
        lines.sort();
        return lines;
    }
    let data = (metadata.is_file()).then(|| super::digest(&fs::read(path).unwrap()));
    let (links, target) = (metadata.nlink(), fs::read_link(path).ok());
    vec![format!("{entry:?} {links} {target:?} {data:?}")]
}

/// Copies once, compares, and returns the size of the pass.
fn pass(from: &Path, to: &Path, manifest: &mut Manifest) -> u64 {
    let mut stream = Vec::new();
    *manifest = send(from, std::mem::take(manifest), false, &mut stream).unwrap();
    receive(to, &stream[..]).unwrap();
    assert_eq!(snapshot(to, to), snapshot(from, from));
    stream.len() as u64
}

fn dirs() -> (tempfile::TempDir, tempfile::TempDir) {
    (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap())
}

#[test]
fn owners_modes_links_attributes_and_holes_are_kept() {
    let (from, to) = dirs();
    let (from, to) = (from.path(), to.path());
    fs::create_dir_all(from.join("a/empty")).unwrap();
    fs::write(from.join("a/tool"), "#!/bin/sh").unwrap();
    if rustix::process::geteuid().is_root() {
        lchown(from.join("a/tool"), Some(999), Some(70)).unwrap();
    }
    rustix::fs::lsetxattr(from.join("a/tool"), "user.k", b"v", XattrFlags::empty()).unwrap();
    fs::set_permissions(from.join("a/tool"), Permissions::from_mode(0o4550)).unwrap();
    fs::hard_link(from.join("a/tool"), from.join("same")).unwrap();
    symlink("/etc/hostname", from.join("outside")).unwrap();
    rustix::fs::mknodat(CWD, from.join("pipe"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    let sparse = File::create(from.join("sparse")).unwrap();
    sparse.write_all_at(b"middle", 8 << 20).unwrap();
    sparse.set_len(16 << 20).unwrap();
    assert!(pass(from, to, &mut Manifest::default()) < PIECE_BYTES);
    assert!(fs::metadata(to.join("sparse")).unwrap().blocks() * 512 < PIECE_BYTES);
}

#[test]
fn a_later_pass_carries_only_the_changes() {
    let (from, to) = dirs();
    let (from, to, manifest) = (from.path(), to.path(), &mut Manifest::default());
    let data = Vec::from_iter((0..40 * PIECE_BYTES).map(|index| (index % 251) as u8 + 1));
    fs::write(from.join("table"), &data).unwrap();
    fs::create_dir_all(from.join("becomes-file/inner")).unwrap();
    for name in ["becomes-dir", "removed", "linked", "shrinks"] {
        fs::write(from.join(name), name).unwrap();
    }
    fs::hard_link(from.join("linked"), from.join("unlinked")).unwrap();
    assert!(pass(from, to, manifest) > data.len() as u64);

    let table = File::options()
        .write(true)
        .open(from.join("table"))
        .unwrap();
    table.write_all_at(b"changed", 7 * PIECE_BYTES + 5).unwrap();
    let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    rustix::fs::fallocate(&table, punch, 20 * PIECE_BYTES, 10 * PIECE_BYTES).unwrap();
    fs::remove_dir_all(from.join("becomes-file")).unwrap();
    for name in ["becomes-dir", "removed", "unlinked"] {
        fs::remove_file(from.join(name)).unwrap();
    }
    fs::create_dir(from.join("becomes-dir")).unwrap();
    for name in ["becomes-file", "unlinked", "shrinks"] {
        fs::write(from.join(name), "new").unwrap();
    }
    assert!(pass(from, to, manifest) < 2 * PIECE_BYTES);
}

#[test]
fn a_damaged_or_short_copy_is_refused() {
    let (from, to) = dirs();
    let (from, to, mut manifest) = (from.path(), to.path(), Manifest::default());
    fs::write(from.join("file"), "original").unwrap();
    pass(from, to, &mut manifest);
    fs::set_permissions(from.join("file"), Permissions::from_mode(0o600)).unwrap();
    let mut stream = Vec::new();
    send(from, manifest, true, &mut stream).unwrap();
    let error = receive(to, &stream[..stream.len() - 1]).unwrap_err();
    assert_eq!(error.to_string(), "the copy was interrupted");
    fs::write(to.join("file"), "damaged!").unwrap();
    let error = receive(to, &stream[..]).unwrap_err();
    assert!(
        error.to_string().contains("./file: the copy differs"),
        "{error}"
    );
}
