//! Symlink and hard link attacks. An attacker thread swaps sandbox entries as fast as it can while
//! paths in the sandbox are read and written. If the tests run as root, the attacker is `nobody`
//! and targets root's files. Otherwise it is the current user and targets files outside the
//! sandbox.

use rustix::fs::{CWD, FileType, RenameFlags, renameat_with};
use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    thread,
};
use tepui_safe_fs::{CredentialsGuard, SafeDir};

const NOBODY: u32 = 65_534;
/// Maximum number of attempts per race. Each outcome normally occurs within a few hundred.
const MAX_ATTEMPTS: usize = 200_000;
/// Number of times that both success and failure must occur in a race.
const MIN_OUTCOMES: usize = 300;

struct SandboxFixture {
    temp_dir: tempfile::TempDir,
}

/// Stops the attacker thread when dropped.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl SandboxFixture {
    /// Creates `sandbox/here/file`, which belongs to the task, and `outside/file`, which does not.
    fn new() -> SandboxFixture {
        let fixture = SandboxFixture {
            temp_dir: tempfile::tempdir().expect("create a temporary directory"),
        };
        let world_readable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(fixture.temp_dir.path(), world_readable).expect("chmod");
        for (dir, content) in [("sandbox/here", "own"), ("outside", "secret")] {
            fs::create_dir_all(fixture.path(dir)).expect("create");
            let file = fixture.path(dir).join("file");
            fs::write(&file, content).expect("write");
            fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).expect("chmod");
        }
        symlink("../outside", fixture.path("sandbox/link")).expect("link");
        if is_root() {
            for task_owned in ["sandbox", "sandbox/here", "sandbox/here/file"] {
                chown(fixture.path(task_owned), Some(NOBODY), Some(NOBODY)).expect("chown");
            }
        }
        fixture
    }

    fn path(&self, path: &str) -> PathBuf {
        self.temp_dir.path().join(path)
    }

    fn sandbox(&self) -> SafeDir {
        SafeDir::open(&self.path("sandbox")).expect("open")
    }

    /// Repeats `operation` while another thread swaps `here` and `link`, until it has both
    /// succeeded and failed often enough. Asserts that the `outside` directory is unchanged.
    fn race(&self, mut operation: impl FnMut(&SafeDir) -> bool) {
        let done = AtomicBool::new(false);
        let (here, link) = (self.path("sandbox/here"), self.path("sandbox/link"));
        thread::scope(|scope| {
            scope.spawn(|| {
                let _credentials = is_root()
                    .then(|| CredentialsGuard::switch_to(NOBODY, NOBODY, &[]).expect("rights"));
                while !done.load(Ordering::Relaxed) {
                    renameat_with(CWD, &here, CWD, &link, RenameFlags::EXCHANGE).expect("swap");
                }
            });
            // Stop the attacker even if `operation` panics.
            let _stop = StopOnDrop(&done);
            let sandbox = self.sandbox();
            let mut outcomes = [0; 2];
            let mut attempts = 0;
            while outcomes.iter().any(|it| *it < MIN_OUTCOMES) && attempts < MAX_ATTEMPTS {
                outcomes[usize::from(operation(&sandbox))] += 1;
                attempts += 1;
            }
            assert!(
                attempts < MAX_ATTEMPTS,
                "{outcomes:?}: the race was not triggered"
            );
        });
        let outside = fs::read_dir(self.path("outside")).expect("read").flatten();
        let outside: Vec<_> = outside.map(|it| it.file_name()).collect();
        assert_eq!(outside, ["file"]);
        let secret = self.path("outside/file");
        assert_eq!(fs::read_to_string(&secret).expect("read"), "secret");
        let stat = fs::metadata(secret).expect("stat");
        assert_eq!((stat.mode() & 0o777, stat.uid() == NOBODY), (0o600, false));
    }
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

#[test]
fn symlink_race_cannot_read_outside() {
    let fixture = SandboxFixture::new();
    let file = Path::new("here/file");
    let assert_own_file = |file: std::io::Result<String>| {
        let text = file.expect("read");
        assert_eq!(text, "own");
        true
    };
    fixture.race(|it| {
        let file = it.open_read(file);
        file.is_ok_and(|it| assert_own_file(std::io::read_to_string(it)))
    });
    fixture.race(|it| {
        let file = it.open_no_follow(file);
        file.is_some_and(|it| assert_own_file(std::io::read_to_string(it)))
    });
    let size = |it: rustix::fs::Stat| assert_eq!(it.st_size, 3);
    fixture.race(|it| it.stat(file).map(size).is_ok());
    fixture.race(|it| it.list(Path::new("here")).is_ok());
}

#[test]
fn symlink_race_cannot_redirect_pin() {
    let fixture = SandboxFixture::new();
    let mount_dir = fixture.path("names");
    fs::create_dir(&mount_dir).expect("create");
    assert!(is_root(), "run this test as root");
    fixture.race(|it| {
        let pin = it.pin(Path::new("here"), mount_dir.join("name"));
        pin.is_ok_and(|it| {
            let it = it.expect("root may mount");
            let text = fs::read_to_string(it.path().join("file"));
            assert_eq!(text.expect("read"), "own");
            true
        })
    });
}

/// `pin` returns `None` only if mounting is not permitted. Other permission errors are reported.
#[test]
fn pin_distinguishes_inaccessible_path_from_denied_mount() {
    assert!(is_root(), "run this test as root");
    let fixture = SandboxFixture::new();
    let (mount_dir, closed) = (fixture.path("names"), fixture.path("sandbox/closed"));
    fs::create_dir(&mount_dir).expect("create");
    chown(&mount_dir, Some(NOBODY), Some(NOBODY)).expect("chown");
    fs::create_dir_all(closed.join("below")).expect("create");
    fs::set_permissions(&closed, fs::Permissions::from_mode(0o700)).expect("chmod");
    let sandbox = fixture.sandbox();
    let _credentials = CredentialsGuard::switch_to(NOBODY, NOBODY, &[]).expect("rights");
    let pin = |path: &str| sandbox.pin(Path::new(path), mount_dir.join("name"));
    assert!(pin("here").expect("the path exists").is_none());
    let error = pin("closed/below").expect_err("only root can access the path");
    assert_eq!(error.kind(), std::io::ErrorKind::PermissionDenied);
    assert_eq!(fs::read_dir(&mount_dir).expect("read").count(), 0);
}

#[test]
fn symlink_race_cannot_modify_outside() {
    let fixture = SandboxFixture::new();
    let (one, two, file) = ("here/one", "here/two", "here/file");
    let (one, two, file) = (Path::new(one), Path::new(two), Path::new(file));
    fixture.race(|it| it.create_file(one, 0o666).is_ok());
    fixture.race(|it| it.open_append(file).is_ok());
    fixture.race(|it| it.create_dir(Path::new("here/folder/deep"), 0o777).is_ok());
    fixture.race(|it| {
        it.open_or_create_dir(Path::new("here/folder/deeper"))
            .is_ok()
    });
    fixture.race(|it| it.symlink(two, Path::new("/etc")).is_ok());
    fixture.race(|it| it.create_fifo(two, 0o666).is_ok());
    fixture.race(|it| it.create_file(two, 0o600).is_ok() && it.rename(two, file).is_ok());
    fixture.race(|it| it.hard_link(two, file).is_ok_and(|it| it));
    fixture.race(|it| it.remove(file).is_ok());
}

#[test]
fn hard_links_to_other_users_files_are_rejected() {
    assert!(is_root(), "run this test as root");
    let fixture = SandboxFixture::new();
    // `nobody` can create this link if `fs.protected_hardlinks` is off.
    fs::hard_link(fixture.path("outside/file"), fixture.path("sandbox/name")).expect("link");
    let (sandbox, name) = (fixture.sandbox(), Path::new("name"));
    let error = sandbox
        .open_read(name)
        .expect_err("the file belongs to root");
    assert!(error.to_string().contains("another user's file"), "{error}");
    assert!(sandbox.open_no_follow(name).is_none());
    assert!(sandbox.open_append(name).is_err());
    // A world-readable file may be read through the link.
    let file = fixture.path("outside/file");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).expect("chmod");
    assert!(sandbox.open_read(name).is_ok());
    assert!(sandbox.open_append(name).is_err());
    // Hard links to the owner's own files are allowed.
    fs::hard_link(
        fixture.path("sandbox/here/file"),
        fixture.path("sandbox/own"),
    )
    .expect("link");
    assert!(sandbox.open_read(Path::new("own")).is_ok());
    // Creating a file at that path replaces the link and leaves the linked file intact.
    drop(sandbox.create_file(name, 0o600).expect("a new file"));
    assert_eq!(fs::read_to_string(file).expect("read"), "secret");
}

#[test]
fn created_files_belong_to_directory_owner() {
    let fixture = SandboxFixture::new();
    let sandbox = fixture.sandbox();
    let owner = sandbox.owner();
    sandbox
        .create_file(Path::new("a/b/file"), 0o640)
        .expect("a file");
    sandbox
        .symlink(Path::new("a/link"), Path::new("/"))
        .expect("a link");
    sandbox
        .create_fifo(Path::new("a/fifo"), 0o600)
        .expect("a pipe");
    sandbox
        .create_dir(Path::new("a/folder"), 0o700)
        .expect("a folder");
    for created in ["a", "a/b", "a/b/file", "a/link", "a/fifo", "a/folder"] {
        let stat = fs::symlink_metadata(fixture.path("sandbox").join(created)).expect("stat");
        assert_eq!((stat.uid(), stat.gid()), owner, "{created}");
    }
}

#[test]
fn symlinks_are_followed_only_inside_base_dir() {
    let fixture = SandboxFixture::new();
    let sandbox = fixture.sandbox();
    let link = |target: &Path, path| symlink(target, fixture.path("sandbox").join(path));
    link(Path::new("here"), "relative").expect("link");
    link(&fixture.path("sandbox/here"), "absolute").expect("link");
    link(Path::new("../relative/file"), "here/up").expect("link");
    link(Path::new("round"), "round").expect("link");
    link(&fixture.path("outside"), "out").expect("link");
    for path in [
        "relative/file",
        "absolute/file",
        "here/up",
        "/here/../here/file",
    ] {
        let file = sandbox.open_read(Path::new(path)).expect(path);
        assert_eq!(
            std::io::read_to_string(file).expect("read"),
            "own",
            "{path}"
        );
    }
    let found = sandbox.stat(Path::new("absolute")).expect("stat");
    assert!(FileType::from_raw_mode(found.st_mode).is_dir());
    for path in [
        "out/file",
        "link/file",
        "../outside/file",
        "round",
        "here/none",
    ] {
        assert!(sandbox.open_read(Path::new(path)).is_err(), "{path}");
    }
}

#[test]
fn disk_usage_counts_deep_trees() {
    let fixture = SandboxFixture::new();
    let sandbox = fixture.sandbox();
    let empty = sandbox.disk_usage(u64::MAX);
    let mut deep = sandbox
        .open_or_create_dir(Path::new("deep"))
        .expect("enter");
    for _ in 0..1500 {
        deep = deep.open_or_create_dir(Path::new("folder")).expect("enter");
    }
    let mut file = deep.create_file(Path::new("large"), 0o600).expect("a file");
    std::io::Write::write_all(&mut file, &vec![1; 1 << 20]).expect("write");
    assert!(
        deep.hard_link(Path::new("again"), Path::new("large"))
            .expect("link")
    );
    symlink("/usr", fixture.path("sandbox/usr")).expect("link");
    let used = sandbox.disk_usage(u64::MAX) - empty;
    assert!((1 << 20..8 << 20).contains(&used), "{used}");
}

#[test]
fn remove_all_deletes_deep_tree_and_nothing_outside() {
    let fixture = SandboxFixture::new();
    let mut deep = fixture
        .sandbox()
        .open_or_create_dir(Path::new("deep"))
        .expect("enter");
    let sandbox = fixture.path("sandbox");
    symlink(fixture.path("outside"), sandbox.join("out")).expect("link");
    fs::create_dir(sandbox.join(".deep-1")).expect("occupy the name that remove_all tries first");
    fs::write(sandbox.join(".deep-1/file"), "").expect("write");
    // One stack frame or descriptor per level would exhaust the process's limits.
    for _ in 0..20_000 {
        deep = deep.open_or_create_dir(Path::new("d")).expect("enter");
    }
    deep.symlink(Path::new("link"), &fixture.path("outside"))
        .expect("link");
    // A small stack exposes unbounded recursion.
    let remove = {
        let sandbox = sandbox.clone();
        move || tepui_safe_fs::remove_all(&sandbox)
    };
    let thread = std::thread::Builder::new().stack_size(128 << 10);
    let removed = thread.spawn(remove).expect("a thread").join();
    removed.expect("no panic").expect("deleted");
    assert!(!sandbox.exists());
    assert_eq!(
        fs::read_to_string(fixture.path("outside/file")).expect("read"),
        "secret"
    );
}
