//! What is reached through a sandbox is what the task sees there.

use super::*;
use std::{fs, os::unix::fs::symlink};

struct World {
    folder: tempfile::TempDir,
}

impl World {
    fn new() -> World {
        let folder = tempfile::tempdir().expect("a temporary directory");
        for name in ["sandbox", "data", "wal"] {
            fs::create_dir(folder.path().join(name)).expect("create");
        }
        World { folder }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.folder.path().join(path)
    }

    /// `data` at `data`, `wal` read-only at `data/log/wal`.
    fn view(&self) -> View {
        let volumes = [
            (self.path("data"), "./data/".to_owned(), false),
            (self.path("wal"), "data//log/wal".to_owned(), true),
            (self.path("data"), "/var/lib/absolute".to_owned(), false),
        ];
        View::new(&self.path("sandbox"), &volumes).expect("good volumes")
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.path(path);
        fs::create_dir_all(path.parent().expect("a parent")).expect("create");
        fs::write(path, text).expect("write");
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.path(path)).unwrap_or_default()
    }
}

#[test]
fn paths_through_a_volume_lead_to_its_folder() {
    let world = World::new();
    let view = world.view();
    for (path, real, read_only) in [
        ("data", "data", false),
        ("data/", "data", false),
        ("./data/db", "data/db", false),
        ("x/../data//db/.", "data/db", false),
        ("data/log/wal", "wal", true),
        ("data/log/wal/1", "wal/1", true),
        ("database", "sandbox/database", false),
        ("plain.txt", "sandbox/plain.txt", false),
    ] {
        let place = view.resolve(path).expect(path);
        assert_eq!(
            (place.path(), place.read_only),
            (world.path(real), read_only),
            "{path}"
        );
    }
    for path in ["..", "../x", "data/../../x"] {
        let error = view.resolve(path).expect_err(path);
        assert!(error.contains("inside the sandbox"), "{error}");
    }
}

#[test]
fn a_folder_brings_the_volumes_below_it() {
    let world = World::new();
    let below = |path: &str| -> Vec<String> {
        let place = world.view().resolve(path).expect(path);
        let names = place.within.iter().map(|it| it.at.display().to_string());
        names.collect()
    };
    assert_eq!(below("."), ["data", "data/log/wal"]);
    assert_eq!(below("data"), ["log/wal"]);
    assert_eq!(below("data/log/wal"), [""; 0]);
    assert_eq!(below("other"), [""; 0]);
}

#[test]
fn links_lead_where_the_task_would_come_to() {
    let world = World::new();
    let link = |target: &Path, path: &str| symlink(target, world.path(path)).expect("link");
    link(Path::new("data/db"), "sandbox/mysql");
    link(&world.path("sandbox/data"), "sandbox/absolute");
    link(Path::new("../plain"), "data/up");
    link(Path::new("/etc"), "sandbox/etc");
    link(Path::new("round"), "sandbox/round");
    let view = world.view();
    for (path, real) in [
        ("mysql/x", world.path("data/db/x")),
        ("absolute", world.path("data")),
        ("data/up", world.path("sandbox/plain")),
    ] {
        assert_eq!(view.resolve(path).expect(path).path(), real, "{path}");
    }
    assert!(view.resolve("round").is_err());
    let error = view.resolve("etc/app.conf").expect_err("it leaves");
    assert!(error.contains("etc is a link to /etc"), "{error}");
}

#[test]
fn what_was_fetched_into_a_volumes_place_gets_there() {
    let world = World::new();
    world.write("data/my.cnf", "old");
    world.write("data/sub/kept", "kept");
    world.write("sandbox/data/my.cnf", "new");
    world.write("sandbox/data/sub/added", "added");
    world.write("sandbox/data/whole/folder", "moved");
    world.write("sandbox/data/log/wal/late", "covered");
    let view = world.view();
    for _ in 0..2 {
        view.settle().expect("settle");
    }
    assert_eq!(world.read("data/my.cnf"), "new");
    assert_eq!(world.read("data/sub/kept"), "kept");
    assert_eq!(world.read("data/sub/added"), "added");
    assert_eq!(world.read("data/whole/folder"), "moved");
    let mut left = fs::read_dir(world.path("sandbox/data")).expect("still a folder");
    assert!(left.next().is_none(), "nothing is covered");
    assert!(
        world.path("data/log/wal").is_dir(),
        "the inner volume's place"
    );
    assert_eq!(world.read("wal/late"), "", "it is read-only");
}

#[test]
fn links_in_a_volume_lead_nothing_astray() {
    let world = World::new();
    world.write("outside/file", "precious");
    symlink(world.path("outside"), world.path("data/sub")).expect("link");
    symlink(world.path("outside/file"), world.path("data/file")).expect("link");
    world.write("sandbox/data/file", "fetched");
    let view = world.view();
    view.settle().expect("settle");
    assert_eq!(world.read("data/file"), "fetched");
    world.write("sandbox/data/sub/file", "fetched");
    assert!(view.settle().is_err());
    assert_eq!(world.read("outside/file"), "precious");
}

#[test]
fn files_and_links_in_the_place_of_a_volume_are_named() {
    for make in [
        (|path| fs::write(path, "").expect("write")) as fn(PathBuf),
        |path| symlink("/tmp", path).expect("link"),
    ] {
        let world = World::new();
        make(world.path("sandbox/data"));
        let error = world.view().settle().expect_err("must be refused");
        assert!(error.contains("volume at data"), "{error}");
    }
}

#[test]
fn volumes_have_a_place_of_their_own() {
    for path in ["", ".", "..", "../x", "a/../.."] {
        let volumes = [(PathBuf::from("/v"), path.to_owned(), false)];
        assert!(View::new(Path::new("/s"), &volumes).is_err(), "{path:?}");
    }
}

#[test]
fn a_path_that_no_kernel_takes_is_not_followed() {
    let world = World::new();
    let error = world.view().resolve(&"a/".repeat(1 << 20));
    assert!(error.is_err_and(|it| it.contains("not 2097152")));
}
