//! Checks that the tests cover what ships: the same Cargo features, and no test file left out.

use crate::dependency_rules::workspace_root;
use std::{collections::BTreeSet, fs, path::Path, process::Command};

fn cargo(arguments: &str) -> String {
    let output = Command::new(env!("CARGO"))
        .args(arguments.split(' '))
        .current_dir(workspace_root())
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "cargo {arguments}: {stderr}");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns each crate that is linked into the selected packages, with its features.
fn features(selection: &str) -> BTreeSet<String> {
    let options = "--offline --color=never --prefix=none --format={p}:{f} --edges=no-proc-macro";
    cargo(&format!("tree {options} {selection}"))
        .lines()
        .map(|line| line.trim_end_matches(" (*)").to_owned())
        .collect()
}

#[test]
fn tests_use_the_features_that_ship() {
    let shipped = features("--edges=normal -p tepui-cli -p tepui-shim");
    let tested = features("--edges=normal,dev --workspace");
    assert!(shipped.len() > 100, "only {} crates", shipped.len());
    let untested: Vec<_> = shipped.difference(&tested).collect();
    assert!(
        untested.is_empty(),
        "tests enable more features of these crates; enable them in [workspace.dependencies]: {untested:#?}"
    );
}

#[test]
fn every_test_file_is_compiled() {
    let metadata = cargo("metadata --format-version=1 --no-deps --offline");
    let metadata: serde_json::Value = serde_json::from_str(&metadata).unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    let programs: BTreeSet<&Path> = packages
        .iter()
        .flat_map(|package| package["targets"].as_array().unwrap())
        .map(|target| Path::new(target["src_path"].as_str().unwrap()))
        .collect();
    let mut checked = 0;
    for main in programs
        .iter()
        .filter(|path| path.ends_with("tests/main.rs"))
    {
        let directory = main.parent().unwrap();
        let roots = programs.iter().filter(|path| path.starts_with(directory));
        let declarations: String = roots
            .map(|path| fs::read_to_string(path).unwrap())
            .collect();
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            let is_source = path.extension() == Some("rs".as_ref())
                || path.join("mod.rs").exists()
                || path.join("main.rs").exists();
            if is_source && !programs.contains(&*path) {
                let line = format!("mod {};", path.file_stem().unwrap().display());
                assert!(
                    declarations.contains(&line),
                    "add `{line}` to {}",
                    main.display()
                );
                checked += 1;
            }
        }
    }
    assert!(checked > 100, "only {checked} test files found");
}
