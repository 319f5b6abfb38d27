//! Golden-file tests: runs the commands in each scenario file and compares the full trace with the
//! file. `UPDATE=1` rewrites the files with the actual output; review the diff before committing
//! it.

use std::fmt::Write as _;
use std::{env, fs, path::Path};
use tepui_model::id::AgentId;
use tepui_protocol::log::operation::Kind;

use crate::support::command::{self, CommandArgs};
use crate::support::{MasterHarness, trace};

#[test]
fn scenarios() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let mut files: Vec<_> = fs::read_dir(&directory)
        .expect("the scenario directory is readable")
        .map(|entry| entry.expect("the directory entry is readable").path())
        .filter(|path| path.extension().is_some_and(|it| it == "txt"))
        .collect();
    files.sort();
    assert!(!files.is_empty(), "no scenarios in {}", directory.display());
    let update = env::var_os("UPDATE").is_some();
    let mut mismatches = Vec::new();
    for path in files {
        let expected = fs::read_to_string(&path).expect("the scenario file is readable");
        let actual = run_scenario(
            &path
                .file_name()
                .expect("the path has a file name")
                .to_string_lossy(),
            &expected,
        );
        if expected == actual {
            continue;
        }
        if update {
            fs::write(&path, actual).expect("the scenario file is writable");
        } else {
            mismatches.push(format!(
                "{}:\n{}",
                path.display(),
                first_difference(&expected, &actual)
            ));
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

/// Runs the commands of a scenario and returns its text with each command's trace below it.
fn run_scenario(name: &str, text: &str) -> String {
    let mut harness = MasterHarness::new();
    let mut out = String::new();
    for (number, line) in text.lines().enumerate() {
        if line.starts_with('#') || line.is_empty() {
            let _ = writeln!(out, "{line}");
            continue;
        }
        let Some(command) = line.strip_prefix("> ") else {
            continue;
        };
        let _ = writeln!(out, "{line}");
        let trace = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            execute(&mut harness, command)
        }))
        .unwrap_or_else(|_| panic!("{name}:{}: {command}", number + 1));
        out.push_str(&trace);
    }
    out
}

fn execute(harness: &mut MasterHarness, text: &str) -> String {
    let words = CommandArgs::parse(text);
    match words.arg(0) {
        "birth" => {
            command::configure(harness, &words);
            let mut output = harness.start_term();
            // A new cluster version must not change the scenarios that do not select one.
            if words.get("supports").is_none() {
                output.operations.retain(|operation| {
                    !matches!(operation.kind, Some(Kind::SetClusterVersion(_)))
                });
            }
            trace::format_output(harness, &output)
        }
        // Simulates panic recovery: a new state machine takes over the old one's connections and
        // offers.
        "rebirth" => {
            let outputs = harness.recover_from_panic();
            outputs
                .iter()
                .map(|output| trace::format_output(harness, output))
                .collect()
        }
        "health" => {
            let health = harness.machine().agent_health();
            let ids = |ids: &[AgentId]| Vec::from_iter(ids.iter().map(AgentId::as_str)).join(" ");
            format!(
                "down=[{}] timed_out=[{}] suspected={}\n",
                ids(&health.down),
                ids(&health.timed_out),
                health.is_partition_suspected
            )
        }
        // Makes the named agents answer all further pings.
        "pongs" => {
            for index in 1.. {
                let Some(name) = words.optional_arg(index) else {
                    break;
                };
                let connection = harness.connection(name);
                harness.responsive_agents.insert(connection);
            }
            String::new()
        }
        // `quiet` hides heartbeats, pings, and empty entries that only advance cluster time.
        "tick" => {
            let quiet = words.optional_arg(2) == Some("quiet");
            let start = harness.now;
            let mut out = String::new();
            for (at, output) in harness.advance(command::parse_duration(words.arg(1))) {
                let elapsed = at.saturating_since(start);
                let trace = trace::format_output(harness, &output);
                let lines: Vec<&str> = trace
                    .lines()
                    .filter(|line| {
                        let is_noise = line.ends_with(": HEARTBEAT")
                            || line.contains(": Ping ")
                            || *line == "log nothing";
                        !quiet || !is_noise
                    })
                    .collect();
                if !lines.is_empty() {
                    let _ = writeln!(out, "+{elapsed:?}\n{}", lines.join("\n"));
                }
            }
            out
        }
        _ => {
            let input = command::parse_input(harness, text)
                .unwrap_or_else(|| panic!("unknown command '{text}'"));
            let output = harness.step(input);
            trace::format_output(harness, &output)
        }
    }
}

fn first_difference(expected: &str, actual: &str) -> String {
    let mut lines = expected.lines().zip(actual.lines()).enumerate();
    match lines.find(|(_, (expected, actual))| expected != actual) {
        Some((number, (expected, actual))) => {
            format!("  line {}\n  - {expected}\n  + {actual}", number + 1)
        }
        None => format!(
            "  expected {} lines, got {}",
            expected.lines().count(),
            actual.lines().count()
        ),
    }
}
