//! Tests `scripts/run-steps.sh`, which runs the steps of CI and of `make release-check`.

use crate::dependency_rules::workspace_root;
use std::{fs, process::Command};

#[test]
fn steps_go_on_after_a_failure_and_a_second_run_repeats_only_that_step() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name| directory.path().join(name);
    let makefile = "one:\n\techo one >>ran; cat repaired\ntwo:\n\techo two >>ran\n";
    fs::write(path("Makefile"), makefile).unwrap();
    let run = || {
        let output = Command::new(workspace_root().join("scripts/run-steps.sh"))
            .args(["results", "one", "two"])
            .current_dir(&directory)
            .output()
            .unwrap();
        let stdout = String::from_utf8(output.stdout).unwrap();
        let rows = stdout.split_once("SECONDS\n").unwrap().1.lines();
        let cells: Vec<_> = rows
            .flat_map(|row| row.split_whitespace().take(2))
            .collect();
        (output.status.success(), cells.join(" "))
    };

    assert_eq!(run(), (false, "one FAILED two passed total FAILED".into()));
    let log = fs::read_to_string(path("results/one.log")).unwrap();
    assert!(log.contains("cat: repaired"), "{log}");

    fs::write(path("repaired"), "").unwrap();
    assert_eq!(run(), (true, "one passed two passed total passed".into()));
    assert_eq!(fs::read_to_string(path("ran")).unwrap(), "one\ntwo\none\n");
}
