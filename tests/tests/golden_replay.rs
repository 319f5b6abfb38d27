//! Replays a framework's lifecycle recorded from a real Mesos, comparing every call and event.

use anyhow::{Context, Result};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tepui_tests::{
    cluster::Cluster,
    golden::{self, RecordedExchange},
    golden_replay::GoldenReplay,
};

/// Flags of the recorded agent.
const AGENT: &[&str] = &[
    "--resources=cpus:8;mem:8192;disk:20000;ports:[31000-32000]",
    "--attributes=rack:r1;zone:z2;cores:8",
    "--containerizers=process",
];

/// Recorded with one task running and two terminated.
const RUNNING_RECORDINGS: &[&str] = &[
    "3-running-master-v0",
    "3-running-master-v1",
    "3-running-agent-v0",
    "3-running-agent-v1",
    "3-running-agent-files",
    "3-running-queries",
];

/// Recorded after the second subscription, when all tasks but one had terminated.
const FINISHED_RECORDINGS: &[&str] = &[
    "4-all-tasks-over-master-v0",
    "4-all-tasks-over-master-v1",
    "4-all-tasks-over-agent-v0",
    "4-all-tasks-over-agent-v1",
];

/// Method, path and body of a write.
type Write = (&'static str, &'static str, &'static str);

/// Writes that are not in `writes.jsonl` but whose effects are, keyed by the exchange that they
/// precede.
const UNRECORDED_WRITES: &[(&str, &[Write])] = &[
    (
        "GET /quota",
        &[
            ("PUT", "/weights", r#"[{"role":"w2","weight":3}]"#),
            (
                "POST",
                "/quota",
                r#"{"role":"q1","guarantee":[{"name":"cpus","type":"SCALAR","scalar":{"value":1}}]}"#,
            ),
        ],
    ),
    ("UPDATE_QUOTA", &[("DELETE", "/quota/q1", "")]),
    (
        "GET_QUOTA empty",
        &[(
            "POST",
            "/api/v1",
            r#"{"type":"UPDATE_QUOTA","update_quota":{"quota_configs":[{"role":"q3"}]}}"#,
        )],
    ),
    (
        "GET /maintenance/schedule",
        &[("POST", "/maintenance/schedule", SCHEDULE)],
    ),
    (
        "POST /machine/up again",
        &[("POST", "/machine/up", MACHINES)],
    ),
    (
        "POST /reserve",
        &[
            ("POST", "/machine/up", MACHINES),
            ("POST", "/maintenance/schedule", "{}"),
        ],
    ),
    ("POST /unreserve again", &[("POST", "/unreserve", RESERVED)]),
];

const MACHINES: &str = r#"[{"hostname":"nowhere.example","ip":"10.9.9.9"}]"#;
const SCHEDULE: &str = r#"{"windows":[{"machine_ids":[{"hostname":"nowhere.example","ip":"10.9.9.9"}],"unavailability":{"start":{"nanoseconds":2000000000000000000},"duration":{"nanoseconds":3600000000000}}}]}"#;
const RESERVED: &str = "slaveId=2ac423c5-14ad-4a7f-ac56-8fdfb83fb39a-S0&resources=%5B%7B%22name%22%3A%20%22cpus%22%2C%20%22type%22%3A%20%22SCALAR%22%2C%20%22scalar%22%3A%20%7B%22value%22%3A%201%7D%2C%20%22reservations%22%3A%20%5B%7B%22type%22%3A%20%22DYNAMIC%22%2C%20%22role%22%3A%20%22resv%22%2C%20%22principal%22%3A%20%22p%22%7D%5D%7D%5D";

/// Splits `exchanges` before the one called `name`.
fn split_at_name(
    exchanges: &[RecordedExchange],
    name: &str,
) -> Result<(Vec<RecordedExchange>, Vec<RecordedExchange>)> {
    let position = exchanges.iter().position(|it| it.name == name);
    let (before, after) = exchanges.split_at(position.with_context(|| name.to_owned())?);
    Ok((before.to_vec(), after.to_vec()))
}

#[test]
fn framework_lifecycle_matches_recording() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let mut replay = GoldenReplay::start(&cluster)?;
    let no_replacements = BTreeMap::new();
    let calls = golden::load("scheduler-calls", &no_replacements)?;

    let (launch, calls) = split_at_name(&calls, "revive")?;
    replay.replay(&launch)?;
    replay.wait_for_offer()?;
    for file in RUNNING_RECORDINGS {
        replay.replay(&golden::load(file, &no_replacements)?)?;
    }

    // These calls were recorded with the malformed calls, which a separate test replays.
    let task = |id: &str| json!({ "name": id, "task_id": { "value": id }, "agent_id": { "value": "2ac423c5-14ad-4a7f-ac56-8fdfb83fb39a-S0" } });
    replay.call(
        &json!({ "type": "ACCEPT", "accept": { "offer_ids": [], "operations": [
        { "type": "LAUNCH", "launch": { "task_infos": [task("g-noffer")] } }] } }),
    )?;
    replay.call(&json!({ "type": "KILL", "kill": { "task_id": { "value": "g-unknown" } } }))?;
    replay.call(&json!({ "type": "SUPPRESS" }))?;
    for id in ["g-sleep", "g-never", "g-sleep"] {
        let tasks = json!([{ "task_id": { "value": id } }]);
        replay.call(&json!({ "type": "RECONCILE", "reconcile": { "tasks": tasks } }))?;
    }

    for (user, failover_timeout) in [("root", -1.0), ("", 0.0)] {
        let info = json!({ "name": "e", "user": user, "failover_timeout": failover_timeout });
        replay.run_transient_framework(&info)?;
    }

    for exchange in golden::load("writes", &no_replacements)? {
        let (_, writes) = UNRECORDED_WRITES
            .iter()
            .find(|(name, _)| *name == exchange.name)
            .unwrap_or(&("", &[]));
        for (method, path, body) in *writes {
            replay.operator_write(method, path, body)?;
        }
        replay.replay(&[exchange])?;
    }

    let (before_teardown, from_teardown) = split_at_name(&calls, "teardown")?;
    replay.replay(&before_teardown)?;
    let first = replay.fail_over()?;
    replay.compare_stream("streams-scheduler-json", &first.received)?;

    replay.wait_for_offer()?;
    replay.map_container_ids(&golden::load(
        "4-all-tasks-over-agent-v0",
        &no_replacements,
    )?)?;
    for file in FINISHED_RECORDINGS {
        replay.replay(&golden::load(file, &no_replacements)?)?;
    }
    replay.replay(&from_teardown)?;
    replay.scheduler.read_to_end()?;
    let second = std::mem::take(&mut replay.scheduler.received);
    replay.compare_stream("streams-scheduler-json-failed-over", &second)?;
    let rejected_stream = replay.replay_stream("streams-scheduler-json-after-teardown")?;
    replay.compare_stream("streams-scheduler-json-after-teardown", &rejected_stream)?;

    let capabilities = |names: &[&str]| -> Vec<Value> {
        names.iter().map(|name| json!({ "type": name })).collect()
    };
    for (name, roles, last) in [
        ("golden-pb", &["r/a"][..], "GPU_RESOURCES"),
        ("golden-multirole", &["r/a", "r/b"], "TASK_KILLING_STATE"),
    ] {
        let names = [
            "MULTI_ROLE",
            "RESERVATION_REFINEMENT",
            "PARTITION_AWARE",
            last,
        ];
        replay.run_transient_framework(&json!({ "name": name, "user": "root", "roles": roles,
            "capabilities": capabilities(&names) }))?;
    }
    let operator_events = replay.operator_events("golden-multirole")?;
    replay.compare_stream("streams-operator-json", &operator_events)?;

    replay.replay(&golden::load("agent-gone", &no_replacements)?)?;

    assert_no_findings(&replay);
    Ok(())
}

#[test]
fn groups_and_nested_containers_match_recording() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let mut replay = GoldenReplay::start_from(&cluster, "streams-scheduler-json-nested")?;
    let calls = golden::load("nested-calls", &BTreeMap::new())?;

    let (before_input, calls) = split_at_name(&calls, "ATTACH_CONTAINER_INPUT")?;
    replay.replay(&before_input)?;
    let mut session = replay.open_agent_stream("streams-nested-session-tty")?;
    let (input, calls) = calls.split_at(1);
    replay.replay(input)?;
    let mut output = Vec::new();
    while let Some(record) = session.next_record()? {
        let record: Value = serde_json::from_slice(&record)?;
        output.extend(STANDARD.decode(record["data"]["data"].as_str().context("data")?)?);
    }
    // The terminal's echo, and the output of `cat`.
    assert_eq!(String::from_utf8(output)?, "typed\r\ntyped\r\n");

    let mut attached = replay.open_agent_stream("streams-attach-output-tty-task")?;
    replay.replay(calls)?;
    assert_eq!(attached.next_record()?, None);
    replay.scheduler.read_to_end()?;
    let events = std::mem::take(&mut replay.scheduler.received);
    replay.compare_stream("streams-scheduler-json-nested", &events)?;
    assert_no_findings(&replay);
    Ok(())
}

fn assert_no_findings(replay: &GoldenReplay<'_>) {
    let findings = &replay.findings;
    assert!(
        findings.is_empty(),
        "{} differences from the recorded responses:\n{}",
        findings.len(),
        findings.join("\n")
    );
}
