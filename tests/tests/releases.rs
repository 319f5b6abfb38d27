//! Compatibility with earlier releases: their stored data opens, and their interfaces still exist.
//!
//! The checks are the scripts in `tests/releases`, which also record the expected values.

use anyhow::{Result, ensure};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tepui_tests::cluster::{install_packages, product_dir};

fn releases_directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("releases")
}

/// Runs a script on the binaries of the working tree.
fn run_script(script: &str, arguments: &[&str]) -> Result<()> {
    for program in ["python3", "openssl", "faketime"] {
        if Command::new(program).arg("--version").output().is_err() {
            install_packages(&[program])?;
        }
    }
    let output = Command::new("python3")
        .arg(releases_directory().join(script))
        .arg(product_dir())
        .args(arguments)
        .output()?;
    ensure!(
        output.status.success(),
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    print!("{}", String::from_utf8_lossy(&output.stdout));
    Ok(())
}

#[test]
fn data_stored_by_every_release_opens_unchanged() -> Result<()> {
    let list = fs::read_to_string(releases_directory().join("releases.txt"))?;
    let releases: Vec<&str> = list.lines().collect();
    let upgraded = releases
        .windows(2)
        .map(|pair| format!("{}-upgraded-from-{}", pair[1], pair[0]));
    let created = releases.iter().map(|release| (*release).to_owned());
    let expected: BTreeSet<String> = created.chain(upgraded).collect();

    let mut recorded = BTreeSet::new();
    for entry in fs::read_dir(releases_directory().join("fixtures"))? {
        recorded.insert(entry?.file_name().to_string_lossy().into_owned());
    }
    assert_eq!(
        recorded, expected,
        "the fixtures do not match releases.txt: run scripts/record-release.sh"
    );
    for fixture in &recorded {
        run_script("fixture.py", &[fixture])?;
    }
    Ok(())
}

#[test]
fn no_flag_command_route_or_metric_of_a_release_is_removed() -> Result<()> {
    run_script("surface.py", &[])
}

#[test]
fn new_feature_waits_for_older_schedulers_and_then_keeps_them_from_leading() -> Result<()> {
    run_script("feature_gate.py", &[])
}
