//! Tests that sandbox paths resolve to the files that the task sees.

use super::*;
use std::{fs, os::unix::fs::symlink};

struct SandboxFixture {
    dir: tempfile::TempDir,
}

impl SandboxFixture {
    fn new() -> SandboxFixture {
        let dir = tempfile::tempdir().expect("create temp dir");
        for name in ["sandbox", "data", "wal"] {
            fs::create_dir(dir.path().join(name)).expect("create");
        }
        SandboxFixture { dir }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.dir.path().join(path)
    }

    /// Returns a view with the volume `data` at `data`, and `wal` read-only at `data/log/wal`.
    fn view(&self) -> SandboxView {
        let volumes = [
            (self.path("data"), "./data/".to_owned(), false),
            (self.path("wal"), "data//log/wal".to_owned(), true),
            (self.path("data"), "/var/lib/absolute".to_owned(), false),
        ];
        SandboxView::new(&self.path("sandbox"), &volumes).expect("valid volumes")
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.path(path);
        fs::create_dir_all(path.parent().expect("parent directory")).expect("create");
        fs::write(path, text).expect("write");
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.path(path)).unwrap_or_default()
    }
}

#[test]
fn paths_in_a_volume_resolve_to_its_host_dir() {
    let fixture = SandboxFixture::new();
    let view = fixture.view();
    for (path, host_path, read_only) in [
        ("data", "data", false),
        ("data/", "data", false),
        ("./data/db", "data/db", false),
        ("x/../data//db/.", "data/db", false),
        ("data/log/wal", "wal", true),
        ("data/log/wal/1", "wal/1", true),
        ("database", "sandbox/database", false),
        ("plain.txt", "sandbox/plain.txt", false),
    ] {
        let resolved = view.resolve(path).expect(path);
        assert_eq!(
            (resolved.path(), resolved.read_only),
            (fixture.path(host_path), read_only),
            "{path}"
        );
    }
    for path in ["..", "../x", "data/../../x"] {
        let error = view.resolve(path).expect_err(path);
        assert!(error.contains("inside the sandbox"), "{error}");
    }
}

#[test]
fn resolved_directory_lists_nested_volumes() {
    let fixture = SandboxFixture::new();
    let nested = |path: &str| -> Vec<String> {
        let resolved = fixture.view().resolve(path).expect(path);
        let names = resolved
            .nested_volumes
            .iter()
            .map(|it| it.mount_point.display().to_string());
        names.collect()
    };
    assert_eq!(nested("."), ["data", "data/log/wal"]);
    assert_eq!(nested("data"), ["log/wal"]);
    assert_eq!(nested("data/log/wal"), [""; 0]);
    assert_eq!(nested("other"), [""; 0]);
}

#[test]
fn symlinks_resolve_as_in_the_container() {
    let fixture = SandboxFixture::new();
    let link = |target: &Path, path: &str| symlink(target, fixture.path(path)).expect("link");
    link(Path::new("data/db"), "sandbox/mysql");
    link(&fixture.path("sandbox/data"), "sandbox/absolute");
    link(Path::new("../plain"), "data/up");
    link(Path::new("/etc"), "sandbox/etc");
    link(Path::new("round"), "sandbox/round");
    let view = fixture.view();
    for (path, host_path) in [
        ("mysql/x", fixture.path("data/db/x")),
        ("absolute", fixture.path("data")),
        ("data/up", fixture.path("sandbox/plain")),
    ] {
        assert_eq!(view.resolve(path).expect(path).path(), host_path, "{path}");
    }
    assert!(view.resolve("round").is_err());
    let error = view
        .resolve("etc/app.conf")
        .expect_err("path escapes the sandbox");
    assert!(error.contains("etc is a link to /etc"), "{error}");
}

#[test]
fn fetched_files_are_moved_into_volumes() {
    let fixture = SandboxFixture::new();
    fixture.write("data/my.cnf", "old");
    fixture.write("data/sub/kept", "kept");
    fixture.write("sandbox/data/my.cnf", "new");
    fixture.write("sandbox/data/sub/added", "added");
    fixture.write("sandbox/data/whole/folder", "moved");
    fixture.write("sandbox/data/log/wal/late", "covered");
    let view = fixture.view();
    for _ in 0..2 {
        view.move_fetched_files().expect("move fetched files");
    }
    assert_eq!(fixture.read("data/my.cnf"), "new");
    assert_eq!(fixture.read("data/sub/kept"), "kept");
    assert_eq!(fixture.read("data/sub/added"), "added");
    assert_eq!(fixture.read("data/whole/folder"), "moved");
    let mut entries = fs::read_dir(fixture.path("sandbox/data")).expect("read mount point");
    assert!(entries.next().is_none(), "files remain in the mount point");
    assert!(
        fixture.path("data/log/wal").is_dir(),
        "the nested volume's mount point is missing"
    );
    assert_eq!(
        fixture.read("wal/late"),
        "",
        "a read-only volume was modified"
    );
}

#[test]
fn move_does_not_follow_symlinks_in_a_volume() {
    let fixture = SandboxFixture::new();
    fixture.write("outside/file", "precious");
    symlink(fixture.path("outside"), fixture.path("data/sub")).expect("link");
    symlink(fixture.path("outside/file"), fixture.path("data/file")).expect("link");
    fixture.write("sandbox/data/file", "fetched");
    let view = fixture.view();
    view.move_fetched_files().expect("move fetched files");
    assert_eq!(fixture.read("data/file"), "fetched");
    fixture.write("sandbox/data/sub/file", "fetched");
    assert!(view.move_fetched_files().is_err());
    assert_eq!(fixture.read("outside/file"), "precious");
}

#[test]
fn file_or_symlink_at_mount_point_is_reported() {
    for make in [
        (|path| fs::write(path, "").expect("write")) as fn(PathBuf),
        |path| symlink("/tmp", path).expect("link"),
    ] {
        let fixture = SandboxFixture::new();
        make(fixture.path("sandbox/data"));
        let error = fixture
            .view()
            .move_fetched_files()
            .expect_err("must be rejected");
        assert!(error.contains("volume at data"), "{error}");
    }
}

#[test]
fn container_path_must_be_below_the_sandbox() {
    for path in ["", ".", "..", "../x", "a/../.."] {
        let volumes = [(PathBuf::from("/v"), path.to_owned(), false)];
        assert!(
            SandboxView::new(Path::new("/s"), &volumes).is_err(),
            "{path:?}"
        );
    }
}

#[test]
fn overlong_path_is_rejected() {
    let fixture = SandboxFixture::new();
    let error = fixture.view().resolve(&"a/".repeat(1 << 20));
    assert!(error.is_err_and(|it| it.contains("not 2097152")));
}
