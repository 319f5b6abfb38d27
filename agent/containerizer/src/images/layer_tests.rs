//! Tests of layers that image builders do not produce.

use super::*;
use EntryType::{Directory, Link, Regular, Symlink, XHeader};
use std::os::unix::fs::FileTypeExt;

const LIMITS: LayerLimits = LayerLimits {
    bytes: 1000,
    entries: 10,
};

/// Builds an archive from the type, the name, and the content or target of each entry.
fn archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (kind, name, text) in entries {
        let mut header = tar::Header::new_ustar();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        let content = match kind {
            Link | Symlink => header.set_link_name(text).map(|()| "").unwrap(),
            _ => text,
        };
        header.set_entry_type(*kind);
        header.set_mode(0o755);
        header.set_size(content.len() as u64);
        header.set_cksum();
        builder.append(&header, content.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn unpacked(bytes: &[u8]) -> io::Result<tempfile::TempDir> {
    let dir = tempfile::tempdir()?;
    let digest = unpack(bytes, dir.path(), LIMITS)?;
    assert_eq!(digest, Digest::of(bytes));
    Ok(dir)
}

fn has_attribute(path: PathBuf, name: &str) -> bool {
    rustix::fs::getxattr(path, name, &mut [0; 8]).is_ok()
}

#[test]
fn names_and_links_stay_inside_the_layer() {
    let outside = tempfile::tempdir().unwrap();
    let dir = outside.path().to_str().unwrap();
    let file = format!("{dir}/file");
    fs::write(&file, "host").unwrap();
    let relative = format!("../../..{dir}");
    for (entries, is_valid) in [
        (vec![(Regular, &*file, "x")], true),
        (vec![(Regular, "a/../../b", "x")], false),
        (vec![(Symlink, "a", dir), (Regular, "a/file", "x")], false),
        (vec![(Symlink, "a", &*file), (Regular, "a", "x")], true),
        (vec![(Symlink, "a", dir), (Regular, "a/.wh.b", "")], false),
        (vec![(Link, "a", &*file)], false),
        (
            vec![
                (Directory, dir, ""),
                (Symlink, "a", &*relative),
                (Regular, "a/file", "x"),
            ],
            true,
        ),
    ] {
        assert_eq!(
            unpacked(&archive(&entries)).is_ok(),
            is_valid,
            "{entries:?}"
        );
        assert_eq!(fs::read_to_string(&file).unwrap(), "host");
        assert_eq!(fs::read_dir(dir).unwrap().count(), 1);
    }
}

#[test]
fn whiteouts_hide_only_lower_layers() {
    let layer = unpacked(&archive(&[
        (Regular, ".wh.gone", ""),
        (Regular, "a/kept", "x"),
        (Regular, "a/.wh..wh..opq", ""),
        (Regular, "a/.wh.kept", ""),
        (Regular, ".wh.b", ""),
        (Directory, "b", ""),
        (
            XHeader,
            "c",
            "41 SCHILY.xattr.trusted.overlay.opaque=y\n25 SCHILY.xattr.user.a=1\n",
        ),
        (Directory, "c", ""),
    ]))
    .unwrap();
    let path = |name| layer.path().join(name);
    assert!(
        path("gone")
            .metadata()
            .unwrap()
            .file_type()
            .is_char_device()
    );
    assert!(path("a/kept").is_file());
    let opaque = ["a", "b", "c"].map(|it| has_attribute(path(it), "trusted.overlay.opaque"));
    assert_eq!(opaque, [true, true, false]);
    assert!(has_attribute(path("c"), "user.a"));
}

#[test]
fn oversized_and_truncated_layers_are_refused() {
    let (large, huge) = ("x".repeat(600), "x".repeat(3 << 20));
    for (bytes, expected) in [
        (archive(&[(Regular, "a", &*large); 2]), "1000 bytes"),
        (archive(&[(Regular, "a", ""); 11]), "10 files"),
        (archive(&[(XHeader, "a", &huge)]), "bytes of headers"),
        (archive(&[(Regular, "a", &large)])[..700].to_vec(), "/a: "),
    ] {
        let error = unpacked(&bytes).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
