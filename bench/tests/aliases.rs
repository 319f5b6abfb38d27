//! Tests of the commands and names that are aliases of workloads. Some start the `tepui-master`
//! that was built beside `tepui-bench`.

use serde_json::Value;
use std::{path::Path, process::Command};

fn bench(dir: &Path, arguments: &str) -> Vec<u8> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tepui-bench"));
    command.current_dir(dir).args(arguments.split(' '));
    let output = command.output().unwrap();
    assert!(output.status.success(), "{arguments}: {output:?}");
    output.stdout
}

fn bench_json(arguments: &str) -> Value {
    serde_json::from_slice(&bench(Path::new("."), arguments)).unwrap()
}

fn assert_positive(object: &Value, keys: &str) {
    for key in keys.split_whitespace() {
        assert!(object[key].as_f64() > Some(0.0), "{key} in {object}");
    }
}

#[test]
fn commit_reports_each_number_of_writers_in_order() {
    let report = bench_json("commit --masters 1 --seconds 1 --writers 2,1");
    assert_positive(
        &report["floor"],
        "concurrent_synced_append_us loopback_round_trip_us",
    );
    for (index, writers) in [2, 1].into_iter().enumerate() {
        let round = &report["rounds"][index];
        assert_eq!(round["writers"], writers);
        assert_eq!(round["changes_of_leader"], 0.0);
        assert_positive(
            round,
            "writes_per_second p50_us p99_us p50_over_floor proposed_to_committed_p50_us
             proposed_to_committed_over_floor entries_per_sync writes_per_sync log_bytes_per_write",
        );
    }
}

#[test]
fn snapshot_reports_the_transfer() {
    let report = bench_json("snapshot --agents 10 --tasks-per-agent 2 --before 0");
    assert_eq!(report["tasks"], 20);
    assert!(report["rows"].as_u64() >= Some(30), "{report}");
    assert_positive(
        &report,
        "row_bytes seconds_to_start_on_them seconds_to_join rows_per_second",
    );
    assert_positive(&report["leader_memory_bytes"], "before per_row");
    assert_positive(&report["follower_memory_bytes"], "peak after per_row");
    for period in ["writes_before", "writes_while_sending"] {
        assert!(report[period]["max_ms"].is_number(), "{report}");
    }
}

#[test]
fn results_keep_the_name_that_was_used_and_are_comparable() {
    let dir = tempfile::tempdir().unwrap();
    for (suite, name) in [("tour", "picky"), ("suite", "constraints")] {
        let results = bench_json(&format!("run {name} --sizes 100 --repeats 1 --json"));
        assert_eq!(results["workload"], name);
        bench(
            dir.path(),
            &format!("{suite} --quick --only {name} --out ."),
        );
    }
    bench(dir.path(), "compare 01-picky.json 01-constraints.json");
}
