//! Tests that `scripts/setup.sh` reports a missing prerequisite in one line, with the command that
//! fixes it, and that `scripts/build.sh` ends a failed build with the cause.
//!
//! A host is simulated by a `PATH` directory that holds its programs, with stubs for those
//! that matter.

use anyhow::{Context, Result, ensure};
use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
    process::Command,
};

/// Programs present on every simulated host.
const COMMON_PROGRAMS: &[&str] = &[
    "awk", "cat", "cut", "dirname", "env", "grep", "head", "mktemp", "rm", "sed", "sh", "sleep",
    "sort", "tail", "tee", "tr",
];
/// A program name and the shell script that stubs it.
type StubProgram<'a> = (&'a str, &'a str);
/// A description of the host, its programs, and the expected fragments of the error.
type SetupCase<'a> = (&'a str, &'a [&'a [StubProgram<'a>]], &'a [&'a str]);
const RUST: &[StubProgram] = &[
    ("cargo", ""),
    ("rustc", "echo 'rustc 1.100.0 (0 2026-01-01)'"),
];
const ROOT_USER: StubProgram = ("id", "echo 0");
const NON_ROOT_USER: StubProgram = ("id", "echo 1000");
const FREE_DISK: StubProgram = ("df", "echo; echo '/dev/x 1 1 90000 1% /'");
/// A compiler that links everything; the next one cannot find RocksDB.
const CC: StubProgram = ("cc", "");
const CC_WITHOUT_ROCKSDB: StubProgram = ("cc", "case \"$*\" in *-lrocksdb*) exit 1 ;; esac");
const BUSYBOX: StubProgram = ("busybox", "");

/// Runs the setup for `make run` with these programs. Returns whether it succeeded, and its stderr.
fn run_setup(programs: &[&[StubProgram]]) -> Result<(bool, String)> {
    run_script(&["setup.sh", "run"], programs, &[])
}

/// Runs a script from `scripts/` with only these programs and environment variables.
fn run_script(
    args: &[&str],
    programs: &[&[StubProgram]],
    variables: &[(&str, &str)],
) -> Result<(bool, String)> {
    let bin_dir = tempfile::tempdir()?;
    for name in COMMON_PROGRAMS {
        let system_dirs = ["/usr/bin", "/bin"].into_iter().map(Path::new);
        let program = system_dirs.map(|it| it.join(name)).find(|it| it.exists());
        symlink(
            program.with_context(|| format!("no {name}"))?,
            bin_dir.path().join(name),
        )?;
    }
    for (name, script) in programs.iter().copied().flatten() {
        let path = bin_dir.path().join(name);
        fs::write(&path, format!("#!/bin/sh\n{script}\n"))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    }
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts");
    let output = Command::new("/bin/sh")
        .arg(scripts.join(args[0]))
        .args(&args[1..])
        .env_clear()
        .envs(variables.iter().copied())
        .env("PATH", bin_dir.path())
        .env("CARGO_TARGET_DIR", bin_dir.path().join("nothing-built"))
        .output()?;
    let stderr = String::from_utf8(output.stderr)?;
    Ok((output.status.success(), stderr))
}

#[test]
fn setup_does_nothing_when_prerequisites_are_met() -> Result<()> {
    let (succeeded, stderr) = run_setup(&[
        RUST,
        &[ROOT_USER, FREE_DISK, CC, BUSYBOX, ("apt-get", "exit 1")],
    ])?;
    ensure!(succeeded && stderr.is_empty(), "{stderr}");
    Ok(())
}

#[test]
fn haproxy_is_optional_for_run_and_its_service_is_disabled() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let log = dir.path().join("calls");
    let record = format!("echo \"$*\" >>{}", log.display());
    for (status, is_disabled) in [(100, false), (0, true)] {
        let apt_get = format!("{record}; exit {status}");
        let tools = [("apt-get", &*apt_get), ("systemctl", &*record)];
        let (succeeded, stderr) = run_setup(&[RUST, &[ROOT_USER, FREE_DISK, CC, BUSYBOX], &tools])?;
        ensure!(succeeded && stderr.is_empty(), "{stderr}");
        let calls = fs::read_to_string(&log)?;
        ensure!(calls.contains("recommends haproxy"), "{calls}");
        ensure!(
            calls.contains("disable --now haproxy") == is_disabled,
            "{calls}"
        );
    }
    let host = [ROOT_USER, FREE_DISK, CC, BUSYBOX, ("apk", "")];
    let (succeeded, stderr) = run_script(&["setup.sh", "discovery"], &[RUST, &host], &[])?;
    let packages = "haproxy bind-tools keepalived dnsmasq";
    ensure!(!succeeded && stderr.contains(packages), "{stderr}");
    Ok(())
}

#[test]
fn missing_prerequisite_is_reported_in_one_line_with_remedy() -> Result<()> {
    let old_rust: &[_] = &[
        ("cargo", ""),
        ("rustc", "echo 'rustc 1.85.1 (0 2025-01-01)'"),
    ];
    let full_disk = ("df", "echo; echo '/dev/x 1 1 300 99% /'");
    let unreachable = (
        "apt-get",
        "case \"$*\" in *install*) echo 'E: Unable to fetch some archives'; exit 100 ;; esac",
    );
    let cases: &[SetupCase] = &[
        (
            "no Rust",
            &[&[ROOT_USER, FREE_DISK, CC]],
            &["Rust 1.", "missing", "rustup"],
        ),
        (
            "old Rust",
            &[old_rust, &[ROOT_USER, FREE_DISK, CC]],
            &["Rust 1.85.1 is older than 1.", "rustup"],
        ),
        (
            "old Rust of rustup",
            &[old_rust, &[ROOT_USER, ("rustup", "")]],
            &["rustup update stable"],
        ),
        (
            "a full disk",
            &[RUST, &[ROOT_USER, full_disk, CC, BUSYBOX]],
            &["300 MB free", "make room"],
        ),
        (
            "Fedora without a compiler",
            &[RUST, &[NON_ROOT_USER, FREE_DISK, BUSYBOX, ("dnf", "")]],
            &[
                "a C compiler, RocksDB",
                "sudo dnf install gcc rocksdb-devel",
            ],
        ),
        (
            "Alpine without RocksDB",
            &[
                RUST,
                &[
                    ROOT_USER,
                    FREE_DISK,
                    CC_WITHOUT_ROCKSDB,
                    BUSYBOX,
                    ("apk", ""),
                ],
            ],
            &["RocksDB missing", ": apk add rocksdb-dev"],
        ),
        (
            "nothing known",
            &[RUST, &[ROOT_USER, FREE_DISK, CC_WITHOUT_ROCKSDB, BUSYBOX]],
            &["librocksdb-dev"],
        ),
        (
            "neither root nor sudo",
            &[
                RUST,
                &[
                    NON_ROOT_USER,
                    FREE_DISK,
                    CC_WITHOUT_ROCKSDB,
                    BUSYBOX,
                    ("apt-get", ""),
                ],
            ],
            &[
                "neither root nor have sudo",
                "apt-get install -y librocksdb-dev",
            ],
        ),
        (
            "sudo with a password and nobody to type it",
            &[
                RUST,
                &[
                    NON_ROOT_USER,
                    FREE_DISK,
                    CC_WITHOUT_ROCKSDB,
                    BUSYBOX,
                    ("apt-get", ""),
                    ("sudo", "exit 1"),
                ],
            ],
            &["password", "sudo apt-get install -y librocksdb-dev"],
        ),
        (
            "no network",
            &[
                RUST,
                &[
                    ROOT_USER,
                    FREE_DISK,
                    CC_WITHOUT_ROCKSDB,
                    BUSYBOX,
                    unreachable,
                ],
            ],
            &["Unable to fetch some archives", "by hand: apt-get update"],
        ),
    ];
    for (name, programs, expected) in cases {
        let (succeeded, stderr) = run_setup(programs)?;
        ensure!(!succeeded, "{name}: {stderr}");
        ensure!(stderr.lines().count() == 1, "{name}: {stderr}");
        for part in *expected {
            ensure!(stderr.contains(part), "{name}: no {part:?} in {stderr}");
        }
    }
    Ok(())
}

#[test]
fn sudo_without_cargo_suggests_running_as_invoking_user() -> Result<()> {
    let sudo_env = [("SUDO_USER", "ana")];
    let (succeeded, stderr) = run_script(&["setup.sh"], &[&[ROOT_USER, FREE_DISK, CC]], &sudo_env)?;
    ensure!(!succeeded && stderr.lines().count() == 1, "{stderr}");
    ensure!(stderr.contains("run make as ana"), "{stderr}");
    Ok(())
}

#[test]
fn failed_build_reports_cause_in_last_line() -> Result<()> {
    let unreachable = "\
echo '    Updating crates.io index
error: failed to get `bytes` as a dependency

Caused by:
  download of config.json failed

Caused by:
  Could not resolve host: index.crates.io' >&2
exit 101";
    let compile_error = "\
printf '\\033[1mwarning\\033[0m: unused\\n\\033[1;31merror[E0425]\\033[0m: cannot find value `x`\\n' >&2
echo 'error: could not compile `tepui-cli` due to 1 previous error' >&2
exit 101";
    let full_disk = ("df", "echo; echo '/dev/x 1 1 3 100% /'");
    let cases: &[(&[StubProgram], &str)] = &[
        (
            &[FREE_DISK, ("cargo", unreachable)],
            "failed to get `bytes` as a dependency: Could not resolve host: index.crates.io",
        ),
        (
            &[FREE_DISK, ("cargo", compile_error)],
            "error[E0425]: cannot find value `x`",
        ),
        (&[FREE_DISK, ("cargo", "exit 137")], "cargo ended with 137"),
        (&[full_disk, ("cargo", unreachable)], "no space is left"),
    ];
    for (programs, expected) in cases {
        let (succeeded, stderr) = run_script(&["build.sh"], &[programs], &[])?;
        let last = stderr.lines().last().unwrap_or_default();
        ensure!(
            !succeeded && last.starts_with("The build failed: "),
            "{stderr}"
        );
        ensure!(last.contains(expected), "no {expected:?} in {last:?}");
    }
    Ok(())
}
