//! Checks `.ci/suites.txt`, from which `make check` selects the slow suites for a change.

use crate::dependency_rules::workspace_root;
use std::{collections::BTreeSet, fs, path::Path, process::Command};

fn run(directory: &Path, command: &[&str]) -> String {
    let output = Command::new(command[0])
        .args(&command[1..])
        .current_dir(directory)
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {stderr}");
    String::from_utf8(output.stdout).unwrap()
}

fn read(path: &str) -> String {
    fs::read_to_string(workspace_root().join(path)).unwrap()
}

/// Returns each line of the table as its suite and its patterns.
fn rows(table: &str) -> impl Iterator<Item = (&str, &str)> {
    table
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(|line| line.split_once(' ').expect("a suite without patterns"))
}

#[test]
fn the_table_has_the_suites_of_a_release_check() {
    let makefile = read("Makefile").replace("\\\n", " ");
    let suites: BTreeSet<&str> = makefile
        .lines()
        .find_map(|line| line.strip_prefix("SUITES ?="))
        .unwrap()
        .split_whitespace()
        .collect();
    let table = read(".ci/suites.txt");
    let listed: BTreeSet<&str> = rows(&table).map(|(suite, _)| suite).collect();
    assert_eq!(listed, suites, ".ci/suites.txt differs from SUITES");

    let steps = read(".ci/steps.txt");
    for target in steps.lines().chain(suites) {
        let rule = format!("\n{target}:");
        assert!(makefile.contains(&rule), "{target} is not a make target");
    }
}

#[test]
fn every_pattern_matches_a_file() {
    let table = read(".ci/suites.txt");
    let list_files = ["git", "ls-files", "-co", "--exclude-standard", "--"];
    let unmatched: Vec<&str> = rows(&table)
        .flat_map(|(_, patterns)| patterns.split_whitespace())
        .filter(|pattern| {
            let command = [&list_files[..], &[*pattern]].concat();
            run(&workspace_root(), &command).is_empty()
        })
        .collect();
    assert!(unmatched.is_empty(), "no file matches {unmatched:#?}");
}

#[test]
fn committed_renamed_and_untracked_files_select_their_suites() {
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path();
    for directory in [".ci", "scripts", "a", "b", "c/deep", "d"] {
        fs::create_dir_all(root.join(directory)).unwrap();
    }
    for script in ["scripts/lib.sh", "scripts/select-suites.sh"] {
        fs::copy(workspace_root().join(script), root.join(script)).unwrap();
    }
    let table = "# A comment\nedited a\nedited b\nmoved b\nuntracked c/*.rs\nuntouched d\n";
    fs::write(root.join(".ci/suites.txt"), table).unwrap();
    let shell = |script: &str| run(root, &["sh", "-ec", script]);
    shell(
        "git init -q; git config user.name test; git config user.email test@example.org
         echo a >a/file; echo b >b/file; echo d >d/file; git add .; git commit -qm first",
    );
    assert_eq!(shell("scripts/select-suites.sh HEAD"), "");

    shell("echo more >>a/file; git commit -qam second; git mv b/file elsewhere");
    shell("touch c/deep/new.rs c/new.txt d/README.md");
    assert_eq!(
        shell("scripts/select-suites.sh HEAD~"),
        "edited a/file\nmoved b/file\nuntracked c/deep/new.rs\n"
    );
}
