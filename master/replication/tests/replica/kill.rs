//! Kills a process while it is proposing and checks that every acknowledged entry is recovered.

use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader, Write},
    os::unix::process::ExitStatusExt,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use bytes::Bytes;
use tepui_replication::{ProposeError, ReplicaOptions};

use crate::harness::{ListenerEvent, TestReplica, options};

const DIR_ENV: &str = "TEPUI_TEST_KILL_DIR";
const ROUND_ENV: &str = "TEPUI_TEST_KILL_ROUND";
const ABORT_ON_FATAL_ENV: &str = "TEPUI_TEST_KILL_OWN_END";

fn child_options(dir: &Path) -> ReplicaOptions {
    ReplicaOptions {
        // Flush and compact the log constantly, so that kills also interrupt those operations.
        flush_interval: Duration::from_millis(5),
        log_retention_bytes: 0,
        ..options(dir)
    }
}

/// The child process: proposes forever and prints each committed entry. Does nothing unless one of
/// the tests below starts it.
#[test]
#[ignore = "child process started by the other tests"]
fn child() {
    let (Ok(dir), Ok(round)) = (std::env::var(DIR_ENV), std::env::var(ROUND_ENV)) else {
        return;
    };
    let options = child_options(Path::new(&dir));
    // Use the master's default fatal error callback, which aborts.
    let start = match std::env::var_os(ABORT_ON_FATAL_ENV) {
        Some(_) => TestReplica::start_with_abort_on_fatal,
        None => TestReplica::start,
    };
    let mut running = start(&options).expect("start");
    let mut out = std::io::stdout().lock();
    for n in 0_u64.. {
        let data = format!("{round}:{n}:{}", "x".repeat(200));
        match running.handle.propose(running.term, Bytes::from(data)) {
            Ok(_) if n % 16 != 0 => continue,
            Ok(_) | Err(ProposeError::Full) => {}
            Err(error) => panic!("{error}"),
        }
        // Wait for one commit, so that some entries are always acknowledged and some in flight.
        if let ListenerEvent::Committed(entry) = running.next_event() {
            let text = std::str::from_utf8(&entry.data).expect("text");
            let name = text.rsplit_once(':').expect("padded").0;
            writeln!(out, "acknowledged {name}").expect("parent");
            out.flush().expect("parent");
        }
    }
}

#[test]
fn acknowledged_entries_survive_kill() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let mut acknowledged = BTreeSet::new();
    for round in 0..5 {
        let mut child = Command::new(std::env::current_exe().expect("this test"))
            .args(["--exact", "kill::child", "--ignored", "--nocapture"])
            .env(DIR_ENV, dir.path())
            .env(ROUND_ENV, round.to_string())
            .stdout(Stdio::piped())
            .spawn()
            .expect("child");
        let out = BufReader::new(child.stdout.take().expect("piped"));
        let mut ack_count = 0;
        for line in out.lines() {
            // The last line may be truncated.
            let Ok(line) = line else { break };
            let Some((_, name)) = line.split_once("acknowledged ") else {
                continue;
            };
            acknowledged.insert(name.to_owned());
            ack_count += 1;
            if ack_count == 50 + 37 * round {
                child.kill().expect("kill");
            }
        }
        let status = child.wait().expect("child");
        assert!(
            !status.success() && ack_count >= 50,
            "{status} after {ack_count}"
        );
    }
    assert_acknowledged_entries_present(dir.path(), &acknowledged);
}

/// Asserts that every acknowledged entry is recovered exactly once.
fn assert_acknowledged_entries_present(dir: &Path, acknowledged: &BTreeSet<String>) {
    let running = TestReplica::start(&child_options(dir)).expect("start");
    let recovered: BTreeSet<_> = running
        .entries
        .values()
        .map(|it| std::str::from_utf8(it).expect("text"))
        .map(|it| it.rsplit_once(':').expect("padded").0.to_owned())
        .collect();
    let lost: Vec<_> = acknowledged.difference(&recovered).collect();
    assert!(
        lost.is_empty(),
        "lost entries out of {} acknowledged: {lost:?}",
        acknowledged.len()
    );
    assert_eq!(
        recovered.len(),
        running.entries.len(),
        "an entry is duplicated"
    );
}

#[test]
fn disk_write_failure_aborts_the_process() {
    let dir = tempfile::tempdir().expect("temporary directory");
    // Limit files to a few hundred kilobytes, so that a log write soon fails.
    let limited = r#"ulimit -f 512; trap "" XFSZ; exec "$0" "$@""#;
    let output = Command::new("sh")
        .args(["-c", limited])
        .arg(std::env::current_exe().expect("this test"))
        .args(["--exact", "kill::child", "--ignored", "--nocapture"])
        .env(DIR_ENV, dir.path())
        .env(ROUND_ENV, "0")
        .env(ABORT_ON_FATAL_ENV, "yes")
        .output()
        .expect("child");
    assert_eq!(output.status.signal(), Some(SIGABRT), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    let acknowledged: BTreeSet<_> = text
        .lines()
        .filter_map(|line| line.split_once("acknowledged "))
        .map(|(_, name)| name.to_owned())
        .collect();
    assert!(acknowledged.len() > 50, "{}", acknowledged.len());
    assert_acknowledged_entries_present(dir.path(), &acknowledged);
}

/// The signal that `abort` raises.
const SIGABRT: i32 = 6;
