//! The limits in `docs/operate/safety-limits.md`, and `--ip_discovery_command`, with real processes.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{net::SocketAddr, path::Path, process::Command, sync::mpsc};
use tepui_proto::tepui::operator::v1::operator_client::OperatorClient;
use tepui_scheduler_api::{Event, Options, Session, Transport, task, v1};
use tepui_tests::{
    cluster::{Cluster, binary, free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    process::Process,
    scheduler::{TestScheduler, command_task, scalar_amount},
};

const AGENT: &[&str] = &["--containerizers=process", "--resources=cpus:4;mem:1024"];

/// Waits until one snapshot of the master's metrics has all of these values.
fn wait_for_metrics(cluster: &Cluster, expected: &[(&str, f64)]) -> Result<()> {
    wait_for("the metrics", DEFAULT_TIMEOUT, || {
        let metrics = http::get(cluster.master.address, "/metrics/snapshot")?;
        for (name, value) in expected {
            ensure!(metrics[name] == *value, "{name} is {}", metrics[name]);
        }
        Ok(Some(()))
    })
}

/// Runs `tepui` against the cluster and returns its standard output.
fn tepui(cluster: &Cluster, arguments: &[&str]) -> Result<String> {
    let output = Command::new(binary("tepui"))
        .arg(format!("--master={}", cluster.master.address))
        .args(arguments)
        .output()?;
    ensure!(output.status.success(), "{arguments:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

fn agent_id(cluster: &Cluster, index: usize) -> Result<String> {
    wait_for("the agent's ID", DEFAULT_TIMEOUT, || {
        let state = http::get(cluster.agents[index].address, "/state")?;
        let id = state["id"].as_str().filter(|it| !it.is_empty());
        Ok(id.map(str::to_owned))
    })
}

#[test]
fn agent_that_returns_while_its_removal_is_queued_keeps_its_task() -> Result<()> {
    let mut cluster = Cluster::start(&[
        "--slave_removal_rate_limit=1/1hrs",
        "--agent_reregister_timeout=200ms",
    ])?;
    let spared = cluster.add_agent(AGENT)?;
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "f")?;
    let offer = scheduler.wait_for_offer(|_| true)?;
    scheduler.launch(
        &offer,
        vec![command_task("t", &offer, 0.1, 32.0, "sleep 600")],
    )?;
    scheduler.wait_for_state("t", "TASK_RUNNING")?;

    let removed = cluster.add_agent(AGENT)?;
    cluster.agents[removed].kill()?;
    wait_for_metrics(&cluster, &[("master/slaves_unreachable", 1.0)])?;
    cluster.agents[spared].kill()?;
    wait_for_metrics(&cluster, &[("tepui/agent_removal/queued", 1.0)])?;
    cluster.restart_agent(spared, AGENT)?;
    wait_for_metrics(
        &cluster,
        &[
            ("tepui/agent_removal/queued", 0.0),
            ("master/slave_unreachable_canceled", 1.0),
            ("master/slave_unreachable_completed", 1.0),
            ("master/tasks_running", 1.0),
            ("master/tasks_lost", 0.0),
        ],
    )
}

#[test]
fn removal_pauses_with_an_alert_until_few_enough_agents_are_missing() -> Result<()> {
    let mut cluster = Cluster::start(&[
        "--recovery_slave_removal_limit=40%",
        "--agent_reregister_timeout=200ms",
    ])?;
    for _ in 0..3 {
        cluster.add_agent(AGENT)?;
    }
    let gone = agent_id(&cluster, 1)?;
    cluster.master.kill()?;
    cluster.agents[1].kill()?;
    cluster.agents[2].kill()?;
    cluster.restart_master()?;
    let paused = "tepui/agent_removal/paused";
    let unreachable = "master/slaves_unreachable";
    wait_for_metrics(
        &cluster,
        &[
            (paused, 1.0),
            (unreachable, 0.0),
            ("master/slaves_active", 1.0),
        ],
    )?;
    wait_for("the alert", DEFAULT_TIMEOUT, || {
        let status = tepui(&cluster, &["status"])?;
        ensure!(status.contains("paused: 2 of 3 agents"), "{status}");
        let missing = tepui(&cluster, &["agent", "list", "--where=state=recovering"])?;
        ensure!(missing.matches("recovering").count() == 2, "{missing}");
        let log = cluster.master.output();
        Ok(log.contains("agent removal is paused").then_some(()))
    })?;

    tepui(&cluster, &["agent", "gone", "--yes", &gone])?;
    wait_for_metrics(
        &cluster,
        &[
            (paused, 0.0),
            (unreachable, 1.0),
            ("master/recovery_slave_removals", 1.0),
        ],
    )
}

#[test]
fn agent_at_the_executor_limit_is_offered_again_when_an_executor_exits() -> Result<()> {
    let mut cluster = Cluster::start(&["--max_executors_per_slave=1"])?;
    cluster.add_agent(AGENT)?;
    let mut scheduler = TestScheduler::subscribe_default(cluster.master.address, "f")?;
    let offer = scheduler.wait_for_offer(|_| true)?;
    let stop = cluster.dir().join("stop");
    let script = format!("until [ -e {} ]; do sleep 0.1; done", stop.display());
    let mut task = command_task("t", &offer, 1.0, 32.0, &script);
    let command = task.as_object_mut().and_then(|it| it.remove("command"));
    task["executor"] = json!({ "executor_id": { "value": "e" }, "command": command });
    scheduler.launch(&offer, vec![task])?;
    let path = format!("/allocator/explain?framework={}", scheduler.framework_id);
    let explanation = http::get(cluster.master.address, &path)?.to_string();
    ensure!(explanation.contains("AGENT_INACTIVE"), "{explanation}");

    std::fs::write(stop, "")?;
    let is_offer = |event: &Value| event["type"] == "OFFERS";
    let next = scheduler.wait_for_event("an offer", DEFAULT_TIMEOUT, is_offer)?;
    // Without the limit, the three unused CPUs would have been offered first.
    ensure!(
        scalar_amount(&next["offers"]["offers"][0], "cpus") == 4.0,
        "{next}"
    );
    Ok(())
}

#[test]
fn throttled_frameworks_wait_or_are_rejected_and_delay_no_other() -> Result<()> {
    let limits = json!({
        "limits": [{ "principal": "http", "qps": 0.001, "capacity": 1 }, { "principal": "exempt" }],
        "aggregate_default_qps": 0.001,
    });
    let cluster = Cluster::start(&[&format!("--rate_limits={limits}")])?;
    let master = cluster.master.address;
    let subscribe = |principal: &str| {
        let info = json!({ "user": "root", "name": "f", "principal": principal });
        TestScheduler::subscribe(master, info)
    };
    let revive = json!({ "type": "REVIVE" });

    // The first call passes. Of the next two, one waits and the other exceeds the capacity.
    subscribe("http")?.call_expecting_accepted(revive.clone())?;
    let throttled = subscribe("http")?;
    let (sender, responses) = mpsc::channel();
    for _ in 0..2 {
        let (sender, stream_id) = (sender.clone(), throttled.stream_id.clone());
        let call = json!({ "type": "REVIVE", "framework_id": { "value": throttled.framework_id } });
        std::thread::spawn(move || {
            let headers = [("Mesos-Stream-Id", stream_id.as_str())];
            let _ = sender.send(http::post(master, "/api/v1/scheduler", &headers, &call));
        });
    }
    let rejection = responses.recv()??;
    ensure!(rejection.status == 503 && rejection.text().contains("--rate_limits"));

    let runtime = tokio::runtime::Runtime::new()?;
    let _session = runtime.block_on(async {
        let mut info = task::framework("root", "f");
        info.principal = Some("grpc".to_owned());
        let options = Options::new([master.to_string()], info).transport(Transport::Grpc);
        let mut session = Session::start(options)?;
        let first = session.events.next().await.context("no event")??;
        ensure!(matches!(first, Event::Subscribed { .. }), "{first:?}");
        session.driver.reconcile().await?;
        session.driver.reconcile().await?;
        Ok(session)
    })?;

    let exempt = subscribe("exempt")?;
    for _ in 0..5 {
        exempt.call_expecting_accepted(revive.clone())?;
    }
    wait_for_metrics(
        &cluster,
        &[
            ("frameworks/grpc/messages_received", 2.0),
            ("frameworks/grpc/messages_processed", 1.0),
            ("frameworks/exempt/messages_received", 5.0),
            ("frameworks/exempt/messages_processed", 5.0),
        ],
    )
}

fn assert_status(server: SocketAddr, method: &str, path: &str, expected: u16) -> Result<()> {
    let headers = [("Content-Type", "application/json")];
    let body = if method == "POST" {
        r#"{"type":"GET_HEALTH"}"#
    } else {
        ""
    };
    let response = http::send(server, method, path, &headers, body.as_bytes())?;
    let (status, text) = (response.status, response.text());
    ensure!(status == expected, "{method} {path}: {status} {text}");
    ensure!(
        (status == 403) == text.contains("disabled by --firewall_rules"),
        "{path}: {text}"
    );
    Ok(())
}

fn firewall_flag(paths: &[&str]) -> String {
    let rules = json!({ "disabled_endpoints": { "paths": paths } });
    format!("--firewall_rules={rules}")
}

#[test]
fn master_endpoints_are_disabled_under_every_alias() -> Result<()> {
    let rules = [
        "/master/state",
        "/slaves.json",
        "/api/v1/scheduler",
        "/metrics",
        "/files",
    ];
    let cluster = Cluster::start(&[&firewall_flag(&rules)])?;
    let master = cluster.master.address;
    for path in [
        "/state",
        "/master/state",
        "/state.json?jsonp=f",
        "//master//state/",
        "/st%61te",
        "/state/x",
        "/mesos/master/state.json",
        "/slaves",
        "/agents",
        "/api/v1/scheduler",
        "/metrics",
        "/files",
    ] {
        assert_status(master, "GET", path, 403)?;
    }
    for path in ["/state-summary", "/metrics/snapshot", "/files/debug"] {
        assert_status(master, "GET", path, 200)?;
    }
    assert_status(master, "POST", "/api/v1", 200)?;
    wait_for("the warning", DEFAULT_TIMEOUT, || {
        let log = cluster.master.output();
        Ok(log.contains("/files is not an endpoint").then_some(()))
    })
}

#[test]
fn agent_endpoints_are_also_disabled_through_the_proxy() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    let firewall = firewall_flag(&["/slave(1)/flags", "/api/v1"]);
    cluster.add_agent(&[AGENT, &[&firewall]].concat())?;
    let (master, agent) = (cluster.master.address, cluster.agents[0].address);
    let id = agent_id(&cluster, 0)?;
    for path in ["/flags", "/slave(1)/flags.json", "/slave%281%29/flags/"] {
        assert_status(agent, "GET", path, 403)?;
    }
    assert_status(agent, "POST", "/api/v1/operator", 403)?;
    for prefix in ["/tepui/v1/agents", "/agent", "/mesos/slave"] {
        assert_status(master, "GET", &format!("{prefix}/{id}/flags"), 403)?;
        assert_status(master, "GET", &format!("{prefix}/{id}/version"), 200)?;
    }
    assert_status(master, "POST", &format!("/agent/{id}/api/v1"), 403)?;
    assert_status(master, "GET", "/flags", 200)
}

/// Starts a server whose `--ip_discovery_command` prints 127.0.0.2, and waits until it responds.
fn start_without_ip(name: &str, dir: &Path, flags: &[&str]) -> Result<(Process, SocketAddr)> {
    let address = SocketAddr::from(([127, 0, 0, 2], free_port()?));
    let mut command = Command::new(binary(name));
    command
        .env("LIBPROCESS_IP", "127.0.0.3")
        .arg("--ip_discovery_command=echo 127.0.0.$((1 + 1))")
        .args(flags)
        .arg(format!("--work_dir={}", dir.join(name).display()))
        .arg(format!("--port={}", address.port()));
    let server = Process::spawn(&mut command, dir.join(format!("{name}.log")))?;
    wait_for(name, DEFAULT_TIMEOUT, || {
        http::get(address, "/version").map(Some)
    })
    .with_context(|| server.log_tail())?;
    Ok((server, address))
}

#[test]
fn discovered_address_is_bound_and_advertised() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let raft_port = format!("--raft_port={}", free_port()?);
    let (_master, master) = start_without_ip("tepui-master", dir.path(), &[&raft_port])?;
    let flags = [AGENT[0], &format!("--master={master}")];
    let (_agent, agent) = start_without_ip("tepui-agent", dir.path(), &flags)?;
    wait_for("the agent", DEFAULT_TIMEOUT, || {
        let state = http::get(master, "/state")?;
        ensure!(state["pid"] == format!("master@{master}"), "{state}");
        ensure!(
            state["slaves"][0]["pid"] == format!("slave(1)@{agent}"),
            "{state}"
        );
        Ok(Some(()))
    })
}

#[test]
fn failed_discovery_prevents_startup() -> Result<()> {
    for (command, flag, expected) in [
        ("echo no route >&2; exit 3", "--quiet", "no route"),
        ("echo host", "--quiet", "printed \"host\""),
        ("echo 127.0.0.1", "--ip=127.0.0.1", "combined with --ip"),
    ] {
        let output = Command::new(binary("tepui-master"))
            .args([&format!("--ip_discovery_command={command}"), flag])
            .output()?;
        let error = String::from_utf8(output.stderr)?;
        ensure!(
            !output.status.success() && error.contains(expected),
            "{error}"
        );
    }
    Ok(())
}

#[test]
fn grpc_service_is_disabled_with_its_http_endpoint() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (raft_port, firewall) = (
        format!("--raft_port={}", free_port()?),
        firewall_flag(&["/api/v1"]),
    );
    let (_master, master) = start_without_ip("tepui-master", dir.path(), &[&raft_port, &firewall])?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{master}"))?;
        let mut client = OperatorClient::new(endpoint.connect().await?);
        let response = client.call(v1::master::Call::default()).await;
        let status = response.err().context("the call succeeded")?;
        ensure!(status.code() == tonic::Code::PermissionDenied, "{status}");
        Ok(())
    })
}
