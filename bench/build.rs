//! Exposes the commit being built as `TEPUI_COMMIT`, so that benchmark results can record it.

use std::{path::Path, process::Command};

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let stdout = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    (output.status.success() && !stdout.is_empty()).then_some(stdout)
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // Git updates the reflog on every commit. Watching a path that does not exist would trigger a
    // rebuild every time.
    if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"])
        && Path::new(&log).exists()
    {
        println!("cargo::rerun-if-changed={log}");
    }
    if let Some(commit) = git(&["describe", "--always", "--tags"]) {
        println!("cargo::rustc-env=TEPUI_COMMIT={commit}");
    }
}
