//! Tests that malformed, oversized and hostile requests are rejected with a clear error and do not
//! affect other clients.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};
use tepui_tests::{
    cluster::{Cluster, wait_for},
    http::{self, StreamingResponse},
    scheduler::{self, TestScheduler},
};

const AGENT: &[&str] = &[
    "--containerizers=process",
    "--resources=cpus:4;mem:2048;disk:4096;ports:[31000-31099]",
];

/// Checks that a well-behaved framework can still get an offer and run a task.
fn assert_still_serves(cluster: &Cluster, name: &str) -> Result<()> {
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, name)?;
    let offer = scheduler.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 0.5)?;
    let task = scheduler::command_task(name, &offer, 0.1, 32.0, "true");
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state(name, "TASK_FINISHED")?;
    scheduler.call_expecting_accepted(json!({ "type": "TEARDOWN" }))
}

/// Sends `bytes`, shuts down the write half of the socket, and returns the response.
fn send_raw(address: SocketAddr, bytes: &[u8]) -> Result<Vec<u8>> {
    let mut socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(http::DEFAULT_TIMEOUT))?;
    // The server may reject the request before reading all of it.
    let _ = socket.write_all(bytes);
    let _ = socket.shutdown(std::net::Shutdown::Write);
    let mut response = Vec::new();
    let _ = socket.read_to_end(&mut response);
    Ok(response)
}

#[test]
fn garbage_input_does_not_affect_master_or_agent() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let addresses = [cluster.master.address, cluster.agents[0].address];
    // Xorshift is enough: the bytes only need to be invalid HTTP.
    let mut state = 0x9e37_79b9_7f4a_7c15u64;
    for address in addresses {
        for length in [1, 10, 1000, 100_000] {
            let bytes: Vec<u8> = (0..length)
                .map(|_| {
                    state ^= state << 13;
                    state ^= state >> 7;
                    state ^= state << 17;
                    state as u8
                })
                .collect();
            send_raw(address, &bytes)?;
        }
        // The HTTP/2 preface followed by an invalid frame.
        send_raw(
            address,
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nnonsense that is no frame",
        )?;
        send_raw(address, b"GET / HTTP/9.9\r\n\r\n")?;
        send_raw(
            address,
            b"POST /api/v1 HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
        )?;
    }
    assert_still_serves(&cluster, "after-garbage")
}

#[test]
fn invalid_body_error_names_the_field() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let master = cluster.master.address;
    let json = [("Content-Type", "application/json")];
    let deep = format!(
        r#"{{"type":"SUBSCRIBE","subscribe":{}"#,
        "{\"framework_info\":".repeat(10_000)
    );
    let wrong_type =
        r#"{"type":"KILL","framework_id":{"value":"x"},"kill":{"task_id":{"value":7}}}"#;
    for (body, expected_text) in [
        (deep.as_str(), "JSON"),
        (wrong_type, "kill.task_id.value"),
        (
            r#"{"type":"SUBSCRIBE","subscribe":{"framework_info":{"name":"x"}}}"#,
            "subscribe.framework_info.user",
        ),
        (
            r#"{"type":"ACCEPT","framework_id":{"value":"x"},"accept":{"operations":[{"type":"LAUNCH","launch":{"task_infos":[{"name":"a"}]}}]}}"#,
            "accept.operations[0].launch.task_infos[0]",
        ),
        ("[1,2,3]", "object"),
        ("", ""),
    ] {
        let response = http::send(master, "POST", "/api/v1/scheduler", &json, body.as_bytes())?;
        ensure!(
            response.status == 400,
            "{}: {}",
            response.status,
            response.text()
        );
        ensure!(
            response.text().contains(expected_text),
            "{:?} does not name {expected_text}",
            response.text()
        );
    }
    let protobuf = [("Content-Type", "application/x-protobuf")];
    for body in [&b"\xff\xff\xff\xff"[..], &[0x0a; 1000], b"\x22\x02\x0a\x00"] {
        let response = http::send(master, "POST", "/api/v1/scheduler", &protobuf, body)?;
        ensure!(
            response.status == 400,
            "{}: {}",
            response.status,
            response.text()
        );
        ensure!(!response.text().is_empty());
    }
    assert_still_serves(&cluster, "after-bad-bodies")
}

/// Decode amplification: an empty element takes two bytes on the wire and thousands in memory.
#[test]
fn bodies_with_too_many_elements_are_rejected() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let master = cluster.master.address;
    // An ACCEPT call with 2^20 empty operations.
    let operations = [0x12, 0x00].repeat(1 << 20);
    let accept = [&b"\x10\x03\x22\x80\x80\x80\x01"[..], &operations].concat();
    let objects = format!("[{}{{}}]", "{\"a\":0},".repeat(1 << 20));
    let form = format!("slaveId=a&resources={objects}");
    let expression = json!({ "type": "SUBSCRIBE", "subscribe": {
        "framework_info": { "user": "root", "name": "x", "roles": ["r"],
            "capabilities": [{ "type": "MULTI_ROLE" }] },
        "offer_constraints": { "role_constraints": { "r": { "groups": [{ "attribute_constraints": [{
            "selector": { "pseudoattribute_type": "HOSTNAME" },
            "predicate": { "text_matches": { "regex": "[ab]{100000}" } }
        }] }] } } }
    } })
    .to_string();
    for (path, content_type, body, status, expected_text) in [
        (
            "/api/v1/scheduler",
            "application/x-protobuf",
            &accept[..],
            400,
            "of memory",
        ),
        (
            "/api/v1/scheduler",
            "application/json",
            objects.as_bytes(),
            413,
            "too many objects",
        ),
        (
            "/weights",
            "x/protobuf",
            objects.as_bytes(),
            413,
            "too many objects",
        ),
        (
            "/reserve",
            "text/plain",
            form.as_bytes(),
            400,
            "too many objects",
        ),
        (
            "/api/v1/scheduler",
            "application/json",
            expression.as_bytes(),
            200,
            "too many repetitions",
        ),
    ] {
        let method = if path == "/weights" { "PUT" } else { "POST" };
        let response = http::send(
            master,
            method,
            path,
            &[("Content-Type", content_type)],
            body,
        )?;
        let text = response.text();
        ensure!(
            response.status == status,
            "{path}: {}: {text}",
            response.status
        );
        ensure!(text.contains(expected_text), "{path}: {text}");
    }
    assert_still_serves(&cluster, "after-many-parts")
}

#[test]
fn oversized_bodies_are_rejected_without_being_read() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    for address in [cluster.master.address, cluster.agents[0].address] {
        let head = "POST /api/v1 HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n\
                    Content-Length: 1000000000000\r\n\r\n";
        let response = send_raw(address, head.as_bytes())?;
        let response = String::from_utf8_lossy(&response);
        ensure!(response.starts_with("HTTP/1.1 413"), "{response}");
    }
    assert_still_serves(&cluster, "after-large-bodies")
}

/// A client that is rejected before its body is read can retry with a password on the same
/// connection.
#[test]
fn connection_is_reusable_after_rejection() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("credentials");
    std::fs::write(
        &file,
        r#"{"credentials":[{"principal":"ops","secret":"secret"}]}"#,
    )?;
    let credentials = format!("--credentials={}", file.display());
    let mut cluster = Cluster::start(&[&credentials, "--authenticate_http_readwrite"])?;
    let agent = cluster.add_agent(&[
        "--containerizers=process",
        &format!("--http_credentials={}", file.display()),
        "--authenticate_http_readwrite",
    ])?;
    // "ops:secret"
    let password = ("Authorization", "Basic b3BzOnNlY3JldA==");
    let json = ("Content-Type", "application/json");
    let mut call = json!({ "type": "GET_HEALTH" }).to_string().into_bytes();
    for address in [cluster.master.address, cluster.agents[agent].address] {
        let mut connection = http::KeepAliveConnection::open(address)?;
        for length in [0, 10_000, 10 << 20] {
            call.resize(call.len().max(length), b' ');
            for (path, headers, status) in [
                ("/api/v1", &[json][..], 401),
                ("/api/v1", &[json, password], 200),
                ("/nowhere", &[json], 404),
                ("/api/v1", &[password, ("Content-Type", "text/plain")], 415),
                ("/api/v1", &[json, password], 200),
            ] {
                let request = http::request_bytes("POST", path, headers, &call);
                let response = connection.exchange(&request)?;
                let response = response.with_context(|| format!("{path}, {length}: closed"))?;
                ensure!(response.status == status, "{path}, {length}: {response:?}");
                ensure!(
                    response.header("connection").is_none(),
                    "{path}: {response:?}"
                );
            }
            let request = http::request_bytes("PUT", "/api/v1", &[json, password], &call);
            let response = connection.exchange(&request)?.context("closed")?;
            ensure!(response.status == 405, "{length}: {response:?}");
        }
        // A client that sends `Expect: 100-continue` is rejected before it sends the body, and must
        // reconnect.
        let expects = ("Expect", "100-continue");
        let mut head = http::request_bytes("POST", "/api/v1", &[json, expects], &call);
        head.truncate(head.len() - call.len());
        let response = connection.exchange(&head)?.context("closed")?;
        ensure!(response.status == 401, "{response:?}");
        ensure!(
            response.header("connection") == Some("close"),
            "{response:?}"
        );
    }
    Ok(())
}

/// Unknown HTTP methods and API call types get an explicit error status.
#[test]
fn unknown_methods_and_calls_are_rejected() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let (master, agent) = (cluster.master.address, cluster.agents[0].address);
    for address in [master, agent] {
        for method in ["FROB", "get", "PROPFIND"] {
            for path in ["/state", "/api/v1", "/nowhere"] {
                let response = http::send(address, method, path, &[], &[])?;
                ensure!(response.status == 501, "{method} {path}: {response:?}");
            }
        }
    }
    let unknown = json!({ "type": "UNKNOWN", "framework_id": { "value": "x" } });
    for (address, path, status) in [
        (master, "/api/v1/scheduler", 400),
        (master, "/api/v1", 501),
        (agent, "/api/v1", 501),
    ] {
        let response = http::post(address, path, &[], &unknown)?;
        ensure!(response.status == status, "{path}: {response:?}");
    }
    Ok(())
}

/// Covers the requests that any web page can make a browser on this host send.
#[test]
fn csrf_and_dns_rebinding_are_rejected() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let (master, agent) = (cluster.master.address, cluster.agents[0].address);
    let scheduler = TestScheduler::subscribe_default(master, "steady")?;
    let teardown = format!("frameworkId={}", scheduler.framework_id);
    let foreign_origin = ("Origin", "http://stranger.example");
    for (address, method, path, header, body) in [
        (
            master,
            "POST",
            "/teardown",
            foreign_origin,
            teardown.as_str(),
        ),
        (master, "POST", "/api/v1/scheduler", foreign_origin, "{}"),
        (agent, "POST", "/api/v1", foreign_origin, "{}"),
        (
            master,
            "GET",
            "/state?jsonp=x",
            ("Sec-Fetch-Site", "cross-site"),
            "",
        ),
        (
            agent,
            "GET",
            "/state?jsonp=x",
            ("Sec-Fetch-Site", "cross-site"),
            "",
        ),
    ] {
        let response = http::send(address, method, path, &[header], body.as_bytes())?;
        ensure!(response.status == 403, "{method} {path}: {response:?}");
    }
    for address in [master, agent] {
        let rebound = b"GET /state HTTP/1.1\r\nHost: stranger.example:5050\r\n\r\n";
        let response =
            http::exchange(address, rebound)?.context("connection closed without a response")?;
        ensure!(response.status == 421, "{response:?}");
    }
    assert_still_serves(&cluster, "after-pages")
}

/// Each invalid task gets a TASK_ERROR update with the reason.
#[test]
fn invalid_tasks_are_rejected_individually() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "absurd")?;
    let mut invalid_tasks = Vec::new();
    let offer = scheduler.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 1.0)?;
    for (id, change) in [
        ("../../etc", json!({})),
        (
            "too-much",
            json!({ "resources": [{ "name": "cpus", "type": "SCALAR", "scalar": { "value": 1e9 } }] }),
        ),
        ("no-resources", json!({ "resources": [] })),
        (
            "both",
            json!({ "executor": { "executor_id": { "value": "e" }, "command": { "value": "true" } } }),
        ),
        (
            "other-agent",
            json!({ "agent_id": { "value": "somewhere-else" } }),
        ),
        ("health", json!({ "health_check": { "type": "HTTP" } })),
    ] {
        let mut task = scheduler::command_task(id, &offer, 0.1, 32.0, "true");
        for (name, value) in change.as_object().into_iter().flatten() {
            task[name.as_str()] = value.clone();
        }
        invalid_tasks.push((id, task));
    }
    let good = scheduler::command_task("good", &offer, 0.1, 32.0, "true");
    let tasks = invalid_tasks.iter().map(|(_, task)| task.clone());
    scheduler.launch(&offer, tasks.chain([good]).collect())?;
    for (id, _) in &invalid_tasks {
        let status = scheduler.wait_for_update(id, http::DEFAULT_TIMEOUT)?;
        ensure!(status["state"] == "TASK_ERROR", "{id}: {status}");
        let message = status["message"].as_str().unwrap_or_default();
        ensure!(message.len() > 10, "{id}: {status}");
    }
    scheduler.wait_for_state("good", "TASK_FINISHED")?;

    // As in Mesos, unparsable resources fail every task of that launch. Later launches are
    // unaffected.
    let offer = scheduler.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 1.0)?;
    let mut backward = scheduler::command_task("backward", &offer, 0.1, 32.0, "true");
    backward["resources"] = json!([{ "name": "ports", "type": "RANGES", "ranges": { "range": [{ "begin": 9, "end": 1 }] } }]);
    let sibling = scheduler::command_task("beside", &offer, 0.1, 32.0, "true");
    scheduler.launch(&offer, vec![backward, sibling])?;
    for id in ["backward", "beside"] {
        let status = scheduler.wait_for_state(id, "TASK_ERROR")?;
        let message = status["message"].as_str().unwrap_or_default();
        ensure!(message.contains("9-1"), "{id}: {status}");
    }
    let offer = scheduler.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 1.0)?;
    let last = scheduler::command_task("last", &offer, 0.1, 32.0, "true");
    scheduler.launch(&offer, vec![last])?;
    scheduler.wait_for_state("last", "TASK_FINISHED")?;
    Ok(())
}

/// A scheduler that never reads its event stream is disconnected, and other frameworks are still
/// served.
#[test]
fn stalled_subscriber_is_disconnected() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let master = cluster.master.address;
    let call = json!({
        "type": "SUBSCRIBE",
        "subscribe": { "framework_info": { "user": "root", "name": "asleep", "failover_timeout": 100.0 } }
    });
    let headers = [
        ("Content-Type", "application/json"),
        ("Accept", "application/json"),
    ];
    let body = call.to_string();
    let request = http::request_bytes("POST", "/api/v1/scheduler", &headers, body.as_bytes());
    let mut stalled = StreamingResponse::open(master, &request)?;
    let first = stalled.next_record()?.context("SUBSCRIBED")?;
    let first: serde_json::Value = serde_json::from_slice(&first)?;
    let id = first["subscribed"]["framework_id"].clone();
    let stream_id = stalled
        .header("mesos-stream-id")
        .context("a stream id")?
        .to_owned();
    let stream = [("Mesos-Stream-Id", stream_id.as_str())];
    let make_ids = |kind: &str| -> Vec<_> {
        let value = |n| format!("{n}-{}", "x".repeat(200));
        (0..2000)
            .map(|n| json!({ kind: { "value": value(n) } }))
            .collect()
    };
    // Task reconciliation applies backpressure, however many tasks are requested.
    let tasks = json!({
        "type": "RECONCILE", "framework_id": id, "reconcile": { "tasks": make_ids("task_id") }
    });
    for _ in 0..30 {
        let response = http::post(master, "/api/v1/scheduler", &stream, &tasks)?;
        ensure!(response.status == 202, "{response:?}");
    }
    // Operation reconciliation emits one event per operation immediately, which overflows the
    // socket buffers and the queue.
    let operations = make_ids("operation_id");
    let reconcile = json!({
        "type": "RECONCILE_OPERATIONS", "framework_id": id,
        "reconcile_operations": { "operations": operations }
    });
    wait_for(
        "the stalled scheduler to be disconnected",
        Duration::from_secs(60),
        || {
            let response = http::post(master, "/api/v1/scheduler", &stream, &reconcile)?;
            // 403 means that the framework is not subscribed.
            Ok((response.status == 403).then_some(()))
        },
    )?;
    assert_still_serves(&cluster, "beside-a-sleeper")
}

/// A panic in a state machine step closes the connection that caused it and affects nothing else.
#[test]
fn panic_closes_only_the_causing_connection() -> Result<()> {
    let mut cluster = Cluster::start(&["--inject_panics"])?;
    cluster.add_agent(AGENT)?;
    let master = cluster.master.address;
    let mut scheduler = TestScheduler::subscribe_default(master, "bystander")?;
    let offer = scheduler.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 1.0)?;
    let task = scheduler::command_task("before", &offer, 0.1, 32.0, "sleep 1000");
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state("before", "TASK_RUNNING")?;

    // Inject a panic into a step that handles another framework's call.
    let culprit = TestScheduler::subscribe_default(master, "culprit")?;
    let master_id = || Ok::<_, anyhow::Error>(http::get(master, "/state")?["id"].clone());
    let accepts = format!(
        "frameworks/bystander/{}/calls/accept",
        scheduler.framework_id
    );
    let read_counters = || {
        let metrics = http::get(master, "/metrics/snapshot")?;
        let names = [
            "messages_register_framework",
            "offers_made",
            "tasks_launched",
            &accepts,
        ];
        let count = |name: &str| metrics[format!("master/{name}")].as_f64();
        Ok::<_, anyhow::Error>(names.map(|it| count(it).unwrap_or(-1.0)))
    };
    let (id, before) = (master_id()?, read_counters()?);
    ensure!(before[0] == 2.0 && before[2..] == [1.0, 1.0], "{before:?}");
    let headers = [("Mesos-Stream-Id", culprit.stream_id.as_str())];
    let response = http::post(master, "/tepui/v1/panic", &headers, &json!({}))?;
    ensure!(response.status == 202, "{response:?}");
    wait_for(
        "the culprit's stream to be closed",
        http::DEFAULT_TIMEOUT,
        || {
            let frameworks = http::get(master, "/frameworks")?;
            let frameworks = frameworks["frameworks"].as_array().context("frameworks")?;
            let culprit = frameworks.iter().find(|it| it["name"] == "culprit");
            Ok(culprit
                .is_none_or(|it| it["connected"] == false)
                .then_some(()))
        },
    )?;
    ensure!(cluster.master.output().contains("a step panicked"));
    // The leader term continues: the master ID is unchanged and no counter is reset.
    ensure!(master_id()? == id, "the master ID changed");
    let after = read_counters()?;
    let mut pairs = before.iter().zip(&after);
    ensure!(pairs.all(|(a, b)| a <= b), "{before:?}, then {after:?}");

    // The bystander's stream and the agent link keep working, without a new SUBSCRIBED.
    let kill = json!({ "type": "KILL", "kill": { "task_id": { "value": "before" } } });
    scheduler.call_expecting_accepted(kill)?;
    scheduler.wait_for_state("before", "TASK_KILLED")?;
    let offer = scheduler.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 1.0)?;
    let task = scheduler::command_task("after", &offer, 0.1, 32.0, "true");
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state("after", "TASK_FINISHED")?;
    Ok(())
}

/// A task that writes output endlessly is limited by log rotation and cannot fill the disk.
#[test]
fn unbounded_task_output_is_rotated() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "writer")?;
    let offer = scheduler.wait_for_offer(|offer| scheduler::scalar_amount(offer, "cpus") >= 1.0)?;
    let task = scheduler::command_task("writer", &offer, 0.5, 64.0, "exec cat /dev/zero");
    scheduler.launch(&offer, vec![task])?;
    scheduler.wait_for_state("writer", "TASK_RUNNING")?;
    let sandboxes = cluster.agents[0].work_dir.clone();
    // After rotation the total size is bounded.
    wait_for("the output to rotate", http::DEFAULT_TIMEOUT, || {
        let rotated = list_files(&sandboxes)?
            .iter()
            .any(|(name, _)| name.starts_with("stdout."));
        Ok(rotated.then_some(()))
    })?;
    let total: u64 = list_files(&sandboxes)?
        .iter()
        .filter(|(name, _)| name.starts_with("stdout"))
        .map(|(_, size)| size)
        .sum();
    ensure!(total < 200 << 20, "{total} bytes of output are kept");
    scheduler.call_expecting_accepted(json!({ "type": "TEARDOWN" }))
}

/// Returns the name and size of every file under `directory`, recursively.
fn list_files(directory: &std::path::Path) -> Result<Vec<(String, u64)>> {
    let mut files = Vec::new();
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        // The agent creates and removes directories concurrently.
        let Ok(entries) = std::fs::read_dir(directory) else {
            continue;
        };
        for entry in entries.flatten() {
            let Ok(metadata) = entry.path().symlink_metadata() else {
                continue;
            };
            if metadata.is_dir() {
                directories.push(entry.path());
            } else {
                files.push((
                    entry.file_name().to_string_lossy().into_owned(),
                    metadata.len(),
                ));
            }
        }
    }
    Ok(files)
}

/// Encodes an HTTP/2 frame.
fn http2_frame(kind: u8, flags: u8, stream: u32, content: &[u8]) -> Vec<u8> {
    let length = &u32::try_from(content.len()).unwrap_or(0).to_be_bytes()[1..];
    [length, &[kind, flags], &stream.to_be_bytes(), content].concat()
}

/// Starts a gRPC call, sends only the start of a 10 MiB message, and returns whether the master
/// responds anyway.
fn responds_before_message_ends(master: SocketAddr, method: &str) -> Result<bool> {
    let mut headers = Vec::new();
    for (name, value) in [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", method),
        (":authority", "master"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ] {
        headers.push(0);
        for text in [name, value] {
            headers.push(u8::try_from(text.len())?);
            headers.extend_from_slice(text.as_bytes());
        }
    }
    let mut socket = TcpStream::connect(master)?;
    socket.set_read_timeout(Some(Duration::from_secs(5)))?;
    let head = [&[0][..], &(10_u32 << 20).to_be_bytes(), b"beginning"].concat();
    let sent = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        http2_frame(4, 0, 0, &[]),
        http2_frame(1, 4, 1, &headers),
        http2_frame(0, 0, 1, &head),
    ];
    socket.write_all(&sent.concat())?;
    loop {
        let mut head = [0; 9];
        if socket.read_exact(&mut head).is_err() {
            return Ok(false);
        }
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        std::io::copy(&mut (&socket).take(length.into()), &mut std::io::sink())?;
        // A HEADERS frame, which must belong to the only open stream.
        if head[3] == 1 {
            return Ok(true);
        }
    }
}

#[test]
fn unauthenticated_grpc_calls_are_rejected_before_buffering() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let credentials = directory.path().join("credentials");
    std::fs::write(&credentials, "web web\n")?;
    let cluster = Cluster::start(&[&format!("--credentials={}", credentials.display())])?;
    for method in [
        "/tepui.scheduler.v1.Scheduler/Call",
        "/tepui.scheduler.v1.Scheduler/Connect",
        "/tepui.operator.v1.Operator/Call",
        "/tepui.operator.v1.Operator/Watch",
        "/tepui.state.v1.State/Commit",
        "/tepui.agent.v1.AgentLink/Attach",
        "/tepui.agent.v1.AgentLink/Answer",
        "/grpc.health.v1.Health/Check",
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        "/tepui.none.v1.None/Call",
    ] {
        let responded = responds_before_message_ends(cluster.master.address, method)?;
        ensure!(responded, "{method} waits for the whole message");
    }
    Ok(())
}
