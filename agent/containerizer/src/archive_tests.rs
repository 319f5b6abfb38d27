//! Tests of archive extraction. Archives are built entry by entry and compared with the result of
//! the system's `tar`; malicious ones must be rejected.

use super::*;
use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    process::Command,
};

enum TarEntry<'a> {
    File(&'a str, &'a [u8]),
    Symlink(&'a str, &'a str),
    HardLink(&'a str, &'a str),
    Dir(&'a str, u32),
    OfType(&'a str, tar::EntryType),
}

/// Builds a tar archive from raw headers, because the `tar` crate's builder rejects malicious
/// entries.
fn build_tar(entries: &[TarEntry<'_>]) -> Vec<u8> {
    let mut out = Vec::new();
    for entry in entries {
        let (name, kind, link, content): (_, _, _, &[u8]) = match entry {
            TarEntry::File(name, content) => (name, tar::EntryType::Regular, "", *content),
            TarEntry::Symlink(name, target) => (name, tar::EntryType::Symlink, *target, b""),
            TarEntry::HardLink(name, target) => (name, tar::EntryType::Link, *target, b""),
            TarEntry::Dir(name, _) => (name, tar::EntryType::Directory, "", b""),
            TarEntry::OfType(name, kind) => (name, *kind, "", b""),
        };
        let mode = match entry {
            TarEntry::Dir(_, mode) => *mode,
            _ => 0o4755,
        };
        let mut header = tar::Header::new_ustar();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_mtime(1_000_000_000);
        header.set_size(content.len() as u64);
        header.set_cksum();
        out.extend_from_slice(header.as_bytes());
        out.extend_from_slice(content);
        out.resize(out.len().next_multiple_of(512), 0);
    }
    out.resize(out.len() + 1024, 0);
    out
}

/// A sandbox inside a parent directory that extraction must not modify.
struct TestSandbox {
    parent: tempfile::TempDir,
    max_entries: u64,
}

impl TestSandbox {
    fn new() -> TestSandbox {
        let parent = tempfile::tempdir().expect("a temporary directory");
        fs::create_dir(parent.path().join("sandbox")).expect("sandbox");
        fs::write(parent.path().join("precious"), "precious").expect("precious");
        TestSandbox {
            parent,
            max_entries: 100,
        }
    }

    fn sandbox(&self) -> PathBuf {
        self.parent.path().join("sandbox")
    }

    fn extract(&self, name: &str, bytes: &[u8]) -> Result<(), String> {
        self.extract_as(None, name, bytes)
    }

    fn extract_as(&self, user: Option<&User>, name: &str, bytes: &[u8]) -> Result<(), String> {
        let archive = self.parent.path().join("archive");
        fs::write(&archive, bytes).expect("archive");
        let file = File::open(&archive).expect("open");
        fs::remove_file(&archive).expect("remove");
        let result = extract(
            file,
            name,
            ArchiveFormat::from_file_name(name).expect("a known suffix"),
            &ExtractOptions {
                destination: &self.sandbox(),
                user,
                max_bytes: 1 << 20,
                max_entries: self.max_entries,
                cancelled: &AtomicBool::new(false),
            },
        );
        let outside: Vec<_> = fs::read_dir(self.parent.path())
            .expect("outer")
            .map(|it| it.expect("entry").file_name())
            .collect();
        assert_eq!(
            outside.len(),
            2,
            "files were created outside the sandbox: {outside:?}"
        );
        let precious = fs::read_to_string(self.parent.path().join("precious"));
        assert_eq!(precious.ok().as_deref(), Some("precious"));
        result
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.sandbox().join(path)).unwrap_or_default()
    }
}

#[test]
fn malicious_entries_are_rejected() {
    use TarEntry::{Dir, File, HardLink, OfType, Symlink};
    let cases: Vec<(&str, Vec<TarEntry<'_>>)> = vec![
        ("parent", vec![File("../evil", b"x")]),
        ("deep parent", vec![File("a/../../evil", b"x")]),
        ("parent of the root", vec![File("/../evil", b"x")]),
        ("parent directory", vec![Dir("..", 0o700)]),
        ("symlink outside", vec![Symlink("../evil", "x")]),
        (
            "FIFO outside",
            vec![OfType("../evil", tar::EntryType::Fifo)],
        ),
        (
            "through a symlink to the parent",
            vec![Symlink("a", ".."), File("a/evil", b"x")],
        ),
        (
            "through an absolute link",
            vec![Symlink("a", "/tmp"), File("a/tepui-evil", b"x")],
        ),
        (
            "directory through a symlink",
            vec![Symlink("a", ".."), Dir("a/evil", 0o755)],
        ),
        (
            "parent through chained symlinks",
            vec![
                Symlink("d/e/s", "../.."),
                Symlink("t", "d/e/s/.."),
                File("t/evil", b"x"),
            ],
        ),
        ("symlink loop", vec![Symlink("a", "a"), File("a/x", b"x")]),
        ("hard link outside", vec![HardLink("a", "../precious")]),
        (
            "hard link through a link",
            vec![Symlink("l", ".."), HardLink("a", "l/precious")],
        ),
        ("hard link to a missing file", vec![HardLink("a", "b")]),
        (
            "hard link to a directory",
            vec![Dir("d", 0o755), HardLink("a", "d")],
        ),
        ("device", vec![OfType("a", tar::EntryType::Char)]),
        ("block device", vec![OfType("a", tar::EntryType::Block)]),
        ("empty path", vec![File(".", b"x")]),
        (
            "symlink over a non-empty directory",
            vec![File("d/a", b"x"), Symlink("d", "/etc")],
        ),
    ];
    for (name, entries) in cases {
        let fixture = TestSandbox::new();
        assert!(
            fixture.extract("a.tar", &build_tar(&entries)).is_err(),
            "{name}"
        );
    }
}

/// Lists every file below a directory with its path, type, mode, link target, content, link count
/// and mtime.
fn list_tree(dir: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    let mut pending = vec![dir.to_owned()];
    while let Some(next) = pending.pop() {
        for entry in fs::read_dir(&next).expect("read").flatten() {
            let (path, metadata) = (entry.path(), entry.metadata().expect("stat"));
            let name = path.strip_prefix(dir).expect("below").display();
            let mode = metadata.permissions().mode() & 0o7777;
            lines.push(if metadata.is_dir() {
                pending.push(path.clone());
                format!("{name}/ {mode:o}")
            } else if metadata.is_symlink() {
                let target = fs::read_link(&path).expect("link");
                format!("{name} -> {} {}", target.display(), metadata.nlink())
            } else if metadata.is_file() {
                let content = fs::read_to_string(&path).expect("text");
                format!(
                    "{name} {mode:o} {content:?} {} {}",
                    metadata.nlink(),
                    metadata.mtime()
                )
            } else {
                format!("{name} {mode:o} {:o}", metadata.mode() & libc::S_IFMT)
            });
        }
    }
    lines.sort();
    lines
}

/// Extracts an archive with the system's `tar`, as a non-root user would, and lists the result.
fn extract_with_system_tar(archive: &[u8]) -> Vec<String> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("archive");
    fs::write(&file, archive).expect("archive");
    let unpacked = dir.path().join("unpacked");
    fs::create_dir(&unpacked).expect("create");
    let output = Command::new("sh")
        .args(["-c", "umask 022; exec tar --no-same-owner -x -f ../archive"])
        .current_dir(&unpacked)
        .output()
        .expect("run tar");
    assert!(output.status.success(), "{output:?}");
    list_tree(&unpacked)
}

#[test]
fn extraction_matches_system_tar() {
    use TarEntry::{Dir, File, HardLink, OfType, Symlink};
    let cases: Vec<(&str, Vec<TarEntry<'_>>)> = vec![
        (
            "Python virtual environment",
            vec![
                Dir("env/", 0o755),
                Symlink("env/bin/python3", "/usr/bin/python3"),
                Symlink("env/bin/python", "python3"),
                Dir("env/lib/", 0o755),
                Symlink("env/lib64", "lib"),
                File("env/lib64/site.py", b"pass"),
            ],
        ),
        (
            "a leading slash",
            vec![
                File("/opt/app/run", b"x"),
                HardLink("/opt/app/go", "/opt/app/run"),
            ],
        ),
        (
            "symlinks that point outside",
            vec![Symlink("a", ".."), Symlink("d/b", "../../../etc")],
        ),
        ("FIFO", vec![OfType("run/pipe", tar::EntryType::Fifo)]),
        ("a dot", vec![Dir("./", 0o755), File("./x", b"x")]),
        (
            "symlink replaced by a directory",
            vec![
                Dir("real/", 0o755),
                Symlink("d", "real"),
                Dir("d/", 0o755),
                File("d/x", b"x"),
            ],
        ),
        (
            "symlink replaced by a file",
            vec![Symlink("a", "b"), File("a", b"x")],
        ),
        ("twice", vec![File("a", b"first"), File("a", b"second")]),
        (
            "duplicate file with a hard link",
            vec![
                File("a", b"first"),
                HardLink("b", "a"),
                File("a", b"second"),
            ],
        ),
        (
            "duplicate hard link",
            vec![File("a", b"x"), HardLink("b", "a"), HardLink("b", "a")],
        ),
        (
            "a hard link to a link",
            vec![Symlink("l", "/etc/hostname"), HardLink("h", "l")],
        ),
        (
            "empty directory replaced by a file",
            vec![Dir("a/", 0o755), File("a", b"x")],
        ),
        (
            "old-style directory entry",
            vec![OfType("old/", tar::EntryType::Regular)],
        ),
    ];
    for (name, entries) in cases {
        let archive = build_tar(&entries);
        let fixture = TestSandbox::new();
        assert_eq!(fixture.extract("a.tar", &archive), Ok(()), "{name}");
        let without_setuid = |line: &String| line.replace(" 4755", " 755");
        let expected: Vec<String> = extract_with_system_tar(&archive)
            .iter()
            .map(without_setuid)
            .collect();
        assert_eq!(list_tree(&fixture.sandbox()), expected, "{name}");
    }
}

#[test]
fn device_nodes_are_created_only_for_root() {
    let mut header = tar::Header::new_ustar();
    header.set_path("dev/null").expect("a path");
    header.set_entry_type(tar::EntryType::Char);
    header.set_mode(0o666);
    header.set_size(0);
    header.set_device_major(1).expect("a number");
    header.set_device_minor(3).expect("a number");
    header.set_cksum();
    let archive = header.as_bytes();
    let root = crate::users::find("root").expect("users").expect("root");
    let fixture = TestSandbox::new();
    let result = fixture.extract_as(Some(&root), "a.tar", archive);
    let reference_node = fixture.sandbox().join("own");
    let mknod_status = Command::new("mknod")
        .arg(&reference_node)
        .args(["c", "1", "3"])
        .status();
    if !mknod_status.expect("run mknod").success() {
        assert!(result.is_err());
        return;
    }
    assert_eq!(result, Ok(()));
    let stat = |path| fs::metadata(path).expect("stat");
    let metadata = stat(fixture.sandbox().join("dev/null"));
    assert_eq!(metadata.rdev(), stat(reference_node).rdev());
    assert_eq!(metadata.mode(), libc::S_IFCHR | 0o666);
    let non_root = User { uid: 1, ..root };
    let error = TestSandbox::new().extract_as(Some(&non_root), "a.tar", archive);
    assert!(error.is_err_and(|it| it.contains("run as root")));
}

/// Extracts archives that `tar` creates in each of its formats, with long names, sparse files and
/// read-only directories.
#[test]
fn all_tar_formats_are_supported() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let long_path = format!("{}/{}", "d".repeat(120), "f".repeat(180));
    let source = dir.path().join("in");
    fs::create_dir_all(source.join(&long_path).parent().expect("a parent")).expect("create");
    fs::write(source.join(&long_path), "long").expect("write");
    symlink("t".repeat(200), source.join("link")).expect("link");
    fs::create_dir(source.join("locked")).expect("create");
    fs::write(source.join("locked/a"), "a").expect("write");
    let sparse_file = File::create(source.join("holes")).expect("create");
    for offset in [100_000, 300_000] {
        std::os::unix::fs::FileExt::write_all_at(&sparse_file, b"data", offset).expect("write");
    }
    sparse_file.set_len(500_000).expect("cut");
    let locked = fs::Permissions::from_mode(0o555);
    fs::set_permissions(source.join("locked"), locked).expect("chmod");
    for options in [
        &["--format=gnu", "-S"][..],
        &["--format=posix", "-S"],
        &["--format=posix", "-S", "--sparse-version=0.0"],
        &["--format=posix", "-S", "--sparse-version=0.1"],
        &["--label=backup"],
        &["--format=posix"],
        &["--format=gnu", "-z"],
    ] {
        let output = Command::new("tar")
            .args(options)
            .args(["-c", "-C"])
            .arg(&source)
            .arg(".")
            .output()
            .expect("run tar");
        assert!(output.status.success(), "{output:?}");
        let fixture = TestSandbox::new();
        assert_eq!(
            fixture.extract("a.tgz", &output.stdout),
            Ok(()),
            "{options:?}"
        );
        let actual = list_tree(&fixture.sandbox());
        let expected: Vec<String> = list_tree(&source)
            .iter()
            .map(|it| it.replace("locked/ 555", "locked/ 755"))
            .collect();
        assert!(actual == expected, "{options:?}: {actual:.300?}");
        if !options.contains(&"-S") {
            continue;
        }
        let metadata = fs::metadata(fixture.sandbox().join("holes")).expect("stat");
        assert!(
            metadata.blocks() * 512 < 400_000,
            "{options:?}: the file is not sparse"
        );
    }
}

#[test]
fn compression_is_detected_from_content() {
    let tar = build_tar(&[
        TarEntry::File("bin/tool", b"tool"),
        TarEntry::Symlink("bin/alias", "tool"),
        TarEntry::HardLink("early", "late"),
        TarEntry::File("late", b"tool"),
        TarEntry::File("a/../up", b"tool"),
        TarEntry::Symlink("was", "/etc"),
        TarEntry::Dir("was/", 0o755),
        TarEntry::File("was/link", b"tool"),
    ]);
    let gz = {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&tar).expect("write");
        encoder.finish().expect("finish")
    };
    let bz2 = {
        let mut encoder = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
        encoder.write_all(&tar).expect("write");
        encoder.finish().expect("finish")
    };
    let xz = {
        let mut encoder = xz2::write::XzEncoder::new(Vec::new(), 1);
        encoder.write_all(&tar).expect("write");
        encoder.finish().expect("finish")
    };
    for bytes in [&tar, &gz, &bz2, &xz] {
        for name in [
            "a.tar",
            "a.tgz",
            "a.tar.gz",
            "a.tbz2",
            "a.tar.bz2",
            "a.txz",
            "a.tar.xz",
        ] {
            let fixture = TestSandbox::new();
            assert_eq!(fixture.extract(name, bytes), Ok(()), "{name}");
            for path in ["bin/tool", "bin/alias", "early", "late", "up", "was/link"] {
                assert_eq!(fixture.read(path), "tool", "{name}: {path}");
            }
        }
    }
    for bytes in [&b"<html>not found</html>"[..], b"\x28\xb5\x2f\xfdzstd"] {
        assert!(TestSandbox::new().extract("a.tar", bytes).is_err());
    }
}

fn build_zip(entries: &[(&str, Option<u32>, &str)]) -> Vec<u8> {
    let mut out = zip::ZipWriter::new(io::Cursor::new(Vec::new()));
    for (name, mode, content) in entries {
        let mut options = zip::write::SimpleFileOptions::default();
        if let Some(mode) = mode {
            options = options.unix_permissions(*mode & 0o777);
        }
        if *mode == Some(libc::S_IFLNK) {
            out.add_symlink(*name, *content, options).expect("link");
        } else {
            out.start_file(*name, options).expect("file");
            out.write_all(content.as_bytes()).expect("write");
        }
    }
    out.finish().expect("finish").into_inner()
}

#[test]
fn zip_files_follow_the_same_rules() {
    const LINK: Option<u32> = Some(libc::S_IFLNK);
    let fixture = TestSandbox::new();
    let good = build_zip(&[
        ("d/a", Some(0o755), "hello"),
        ("l", LINK, "d/a"),
        ("out", LINK, "/etc/hostname"),
        ("windows\\of\\old", None, "hello"),
        ("/top", None, "hello"),
    ]);
    let self_extracting = [b"\x7fELF", good.as_slice()].concat();
    assert_eq!(
        TestSandbox::new().extract("a.zip", &self_extracting),
        Ok(())
    );
    assert_eq!(fixture.extract("a.zip", &good), Ok(()));
    for path in ["d/a", "l", "windows/of/old", "top"] {
        assert_eq!(fixture.read(path), "hello", "{path}");
    }
    let mode = fs::metadata(fixture.sandbox().join("d/a")).expect("stat");
    assert_eq!(mode.permissions().mode() & 0o777, 0o755);
    let target = fs::read_link(fixture.sandbox().join("out")).expect("a link");
    assert_eq!(target, Path::new("/etc/hostname"));
    for entries in [
        &[("../evil", None, "x")][..],
        &[("..\\evil", None, "x")],
        &[("l", LINK, ".."), ("l/evil", None, "x")],
    ] {
        let fixture = TestSandbox::new();
        assert!(fixture.extract("a.zip", &build_zip(entries)).is_err());
    }
    assert!(
        TestSandbox::new()
            .extract("a.zip", b"PK, but not a zip file")
            .is_err()
    );
}

#[test]
fn decompression_bombs_are_rejected() {
    let zeros = vec![0; 4 << 20];
    let mut gz = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    gz.write_all(&build_tar(&[TarEntry::File("zeros", &zeros)]))
        .expect("write");
    let bomb = gz.finish().expect("finish");
    let error = TestSandbox::new().extract("a.tgz", &bomb).unwrap_err();
    assert!(error.contains("more than the limit of 1MB"), "{error}");
    let name = vec![b'a'; 17 << 20];
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::GNULongName);
    header.set_size(name.len() as u64);
    header.set_cksum();
    let long = [header.as_bytes(), name.as_slice()].concat();
    let error = TestSandbox::new().extract("a.tar", &long).unwrap_err();
    assert!(error.contains("headers are too large"), "{error}");
    let names: Vec<String> = (0..101).map(|it| format!("f{it}")).collect();
    let many: Vec<_> = names.iter().map(|it| TarEntry::File(it, b"")).collect();
    let error = TestSandbox::new()
        .extract("a.tar", &build_tar(&many))
        .unwrap_err();
    assert!(error.contains("more than 100 entries"), "{error}");
}

#[test]
fn gz_suffix_is_stripped() {
    let mut gz = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gz.write_all(b"content").expect("write");
    let fixture = TestSandbox::new();
    assert_eq!(
        fixture.extract("data.json.gz", &gz.finish().expect("finish")),
        Ok(())
    );
    assert_eq!(fixture.read("data.json"), "content");
}

/// Builds a GNU header whose content is the name or link target of the next entry.
fn gnu_long_header(kind: tar::EntryType, name: &str) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(name.len() as u64);
    header.set_cksum();
    let mut out = [header.as_bytes(), name.as_bytes()].concat();
    out.resize(out.len().next_multiple_of(512), 0);
    out
}

/// Memory use during extraction does not grow with the archive.
#[test]
fn memory_is_bounded() {
    let name = "a/".repeat(2000);
    let mut links = Vec::new();
    for number in 0..2500 {
        links.extend(gnu_long_header(
            tar::EntryType::GNULongName,
            &format!("{name}{number}"),
        ));
        links.extend(gnu_long_header(
            tar::EntryType::GNULongLink,
            &format!("{name}none"),
        ));
        let link = build_tar(&[TarEntry::HardLink("x", "y")]);
        links.extend_from_slice(&link[..512]);
    }
    let fixture = TestSandbox {
        max_entries: u64::MAX,
        ..TestSandbox::new()
    };
    let error = fixture.extract("a.tar", &links).unwrap_err();
    assert!(
        error.contains("more than 16MB of hard links"),
        "{error:.300}"
    );
    assert!(error.len() < 1000, "the name must be truncated");

    let mut options = xz2::stream::LzmaOptions::new_preset(0).expect("options");
    options.dict_size(256 << 20);
    let mut filters = xz2::stream::Filters::new();
    filters.lzma2(&options);
    let stream = xz2::stream::Stream::new_stream_encoder(&filters, xz2::stream::Check::None);
    let mut xz = xz2::write::XzEncoder::new_stream(Vec::new(), stream.expect("an encoder"));
    xz.write_all(&build_tar(&[TarEntry::File("a", b"x")]))
        .expect("write");
    let large = xz.finish().expect("finish");
    let error = TestSandbox::new().extract("a.txz", &large).unwrap_err();
    assert!(error.contains("with 128MB of memory"), "{error}");

    let mut zip = zip::ZipWriter::new(io::Cursor::new(Vec::new()));
    let options = zip::write::SimpleFileOptions::default();
    for number in 0..300 {
        let name = format!("{number}{}", "a".repeat(60_000));
        zip.start_file(name, options).expect("file");
    }
    let many = zip.finish().expect("finish").into_inner();
    let error = TestSandbox::new().extract("a.zip", &many).unwrap_err();
    assert!(error.contains("central directory is too large"), "{error}");
}

#[test]
fn overlong_names_are_truncated_in_errors() {
    let mut archive = gnu_long_header(tar::EntryType::GNULongName, &"n".repeat(900_000));
    archive.extend(build_tar(&[TarEntry::File("x", b"x")]));
    let error = TestSandbox::new().extract("a.tar", &archive).unwrap_err();
    assert!(
        error.contains("900000 bytes long; the maximum is 4096"),
        "{error:.300}"
    );
    assert!(error.len() < 1000);
}
