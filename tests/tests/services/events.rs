//! Tests that deployments and job runs appear in the masters' history with their principal, and
//! that the services scheduler tells when an app fits on no agent.

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use std::{fs, net::SocketAddr};
use tepui_tests::{
    cluster::{free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    masters::MultiMasterCluster,
    scheduler_process::SchedulerProcess,
};

/// Sends a request, such as `GET /v2/apps`, as `principal`, whose secret is its name. It is
/// repeated until the scheduler has a leader.
fn send(address: SocketAddr, principal: &str, request: &str, body: &Value) -> Result<Value> {
    let (method, path) = request.split_once(' ').context("a method and a path")?;
    let pair = BASE64_STANDARD.encode(format!("{principal}:{principal}"));
    let authorization = format!("Basic {pair}");
    let headers = [
        ("Authorization", &*authorization),
        ("Content-Type", "application/json"),
    ];
    let body = body.as_object().map_or(String::new(), |_| body.to_string());
    wait_for(request, DEFAULT_TIMEOUT, || {
        let response = http::send(address, method, path, &headers, body.as_bytes())?;
        ensure!(response.status < 300, "{}", response.text());
        Ok(Some(response.json().unwrap_or_default()))
    })
}

/// Waits until the events that match `filter` are `expected`: `EVENT PRINCIPAL`, oldest first.
fn wait_for_events(masters: &MultiMasterCluster, filter: &str, expected: &[&str]) -> Result<()> {
    wait_for(filter, DEFAULT_TIMEOUT, || {
        let leader = masters.address(masters.wait_for_leader()?);
        let history = http::get(leader, &format!("/tepui/v1/history?where={filter}"))?;
        let rows = history["rows"].as_array().context("rows")?.iter().rev();
        let lines =
            rows.map(|row| ["event", "principal"].map(|it| row[it].as_str().unwrap_or("-")));
        let lines: Vec<String> = lines.map(|it| it.join(" ")).collect();
        ensure!(lines == expected, "{lines:?}");
        Ok(Some(()))
    })
}

#[test]
fn deployments_and_job_runs_are_in_the_history_after_a_failover() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (accounts, secret) = (dir.path().join("accounts"), dir.path().join("secret"));
    fs::write(&accounts, "ana ana\nbob bob\nscheduler scheduler\n")?;
    fs::write(&secret, "scheduler")?;
    let accounts = format!("--credentials={}", accounts.display());
    let mut masters = MultiMasterCluster::start(3, &[&accounts, "--authenticate_http_frameworks"])?;
    masters.add_agent(super::AGENT)?;
    let flags = [
        &accounts,
        "--mesos_authentication_principal=scheduler",
        &format!("--mesos_authentication_secret_file={}", secret.display()),
    ];
    let spawn = |name| {
        SchedulerProcess::spawn(name, dir.path(), &masters.addresses(), free_port()?, &flags)
    };
    let (services, jobs) = (spawn("tepui-marathon")?, spawn("tepui-chronos")?);
    let put_web =
        |principal, body| send(services.address, principal, "PUT /v2/apps/shop/web", &body);

    let huge = json!({"cmd": "true", "cpus": 64});
    send(services.address, "ana", "PUT /v2/apps/huge", &huge)?;
    let web = json!({"cmd": "sleep 1000", "cpus": 0.1, "mem": 16});
    let first = put_web("ana", web)?["version"].take();
    let mut expected = vec!["service_deployed ana", "deployment_succeeded -"];
    wait_for_events(&masters, "service=/shop/web", &expected)?;
    put_web("bob", json!({"instances": 2}))?;
    expected.extend(["service_scaled bob", "deployment_succeeded -"]);
    wait_for_events(&masters, "service=/shop/web", &expected)?;

    let job = json!({"name": "backup", "command": "true", "schedule": "R/2099-01-01T00:00:00Z/P1D",
        "cpus": 0.1, "mem": 16, "disk": 16});
    send(jobs.address, "ana", "POST /v1/scheduler/iso8601", &job)?;
    send(
        jobs.address,
        "bob",
        "PUT /v1/scheduler/job/backup",
        &Value::Null,
    )?;
    let runs = [
        "job_created ana",
        "job_run_started bob",
        "job_run_succeeded -",
    ];
    wait_for_events(&masters, "job=backup", &runs)?;

    let get = |request| send(services.address, "ana", request, &Value::Null);
    let explanation = wait_for("/huge to be unplaceable", DEFAULT_TIMEOUT, || {
        let summary = get("GET /tepui/v1/services")?;
        Ok(summary["apps"][0]["unplaceable"]
            .as_str()
            .map(str::to_owned))
    })?;
    ensure!(explanation.contains("fits on no agent"), "{explanation}");
    let queue = get("GET /v2/queue")?;
    ensure!(queue["queue"][0]["obstacle"] == explanation, "{queue}");

    let old_leader = masters.wait_for_leader()?;
    masters.kill(old_leader)?;
    masters.wait_for_leader_other_than(old_leader)?;
    put_web("ana", json!({"version": first}))?;
    expected.extend(["service_rolled_back ana", "deployment_succeeded -"]);
    wait_for_events(&masters, "service=/shop/web", &expected)?;
    wait_for_events(&masters, "job=backup", &runs)
}
