//! Scenario tests: one file per rule, with commands and the expected allocations. Each scenario is
//! also checked against the oracle. `UPDATE=1 cargo test -p tepui-allocator scenarios::`
//! rewrites the expected output.
//!
//! Lines that start with `#` are comments, and lines that start with `->` are expected output.

use crate::harness;
use std::{fs, path::Path};

#[test]
fn scenarios_match_expected_output() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let update = std::env::var_os("UPDATE").is_some();
    let mut count = 0;
    let mut failures = Vec::new();
    let entries = fs::read_dir(&directory).unwrap();
    let mut paths: Vec<_> = entries.map(|it| it.unwrap().path()).collect();
    paths.sort();
    for path in paths {
        let expected = fs::read_to_string(&path).unwrap();
        let actual = run_scenario(&expected);
        count += 1;
        if update {
            fs::write(&path, &actual).unwrap();
        } else if expected != actual {
            let name = path.file_name().unwrap().display();
            failures.push(format!(
                "{name} differs from the expected output; actual:\n{actual}"
            ));
        }
    }
    assert!(
        count > 10,
        "only {count} scenarios in {}",
        directory.display()
    );
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn run_scenario(text: &str) -> String {
    let options = text.lines().find(|it| it.starts_with("options"));
    let mut harness = harness::AllocatorHarness::new(options.unwrap_or("options"), 1);
    let mut output = String::new();
    for line in text.lines().filter(|it| !it.starts_with("->")) {
        output.push_str(line);
        output.push('\n');
        if line.is_empty() || line.starts_with('#') || line.starts_with("options") {
            continue;
        }
        for output_line in harness.run(line) {
            output.push_str(&format!("-> {output_line}\n"));
        }
    }
    output
}
