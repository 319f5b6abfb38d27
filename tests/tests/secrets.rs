//! Secrets by reference with real processes: Marathon stores them, and a plain HTTP framework and
//! Chronos use them under ACLs.

use anyhow::{Result, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use tepui_tests::{
    chronos::ChronosProcess,
    cluster::{Cluster, free_port},
    http,
    marathon::MarathonProcess,
    scheduler::{TestScheduler, command_task, scalar_amount},
};

const PASSWORD: &str = "hunter2hunter";
/// Compares `$PASSWORD` without containing its value, because commands are not secret.
const CHECK_VARIABLE: &str = r#"test "$PASSWORD" = hunter$((1 + 1))hunter"#;
const AGENT_FLAGS: [&str; 2] = [
    "--containerizers=process",
    "--resources=cpus:4;mem:1024;disk:100",
];

fn start_store(cluster: &Cluster, flags: &[&str]) -> Result<MarathonProcess> {
    let master = cluster.master.address.to_string();
    let marathon = MarathonProcess::spawn(cluster.dir(), &master, free_port()?, flags)?;
    marathon.wait_for_leader()?;
    let path = "/v2/secrets/db/password";
    let response = http::send(marathon.address, "PUT", path, &[], PASSWORD.as_bytes())?;
    ensure!(response.status == 204, "{response:?}");
    Ok(marathon)
}

fn subscribe(cluster: &Cluster, principal: &str) -> Result<TestScheduler> {
    let header = format!(
        "Basic {}",
        BASE64_STANDARD.encode(format!("{principal}:pw"))
    );
    let info = json!({ "user": "root", "name": principal });
    TestScheduler::subscribe_as(cluster.master.address, info, Some(&header))
}

fn reference() -> Value {
    json!({ "type": "REFERENCE", "reference": { "name": "db/password" } })
}

fn environment() -> Value {
    json!({ "variables": [{ "name": "PASSWORD", "type": "SECRET", "secret": reference() }] })
}

/// Returns an offer, and a task that has the secret as a variable and as a file. It checks both and
/// then runs `command`.
fn prepare_task(framework: &mut TestScheduler, id: &str, command: &str) -> Result<(Value, Value)> {
    let offer = framework.wait_for_offer(|it| scalar_amount(it, "disk") > 0.0)?;
    let command = format!(r#"{CHECK_VARIABLE} && test "$(cat key)" = "$PASSWORD" && {command}"#);
    let mut task = command_task(id, &offer, 0.1, 32.0, &command);
    task["command"]["environment"] = environment();
    let source = json!({ "type": "SECRET", "secret": reference() });
    let volume = json!({ "container_path": "key", "mode": "RO", "source": source });
    task["container"] = json!({ "type": "MESOS", "volumes": [volume] });
    Ok((offer, task))
}

#[test]
fn frameworks_use_marathons_secrets_as_the_acls_allow() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (credentials, secret) = (dir.path().join("credentials"), dir.path().join("secret"));
    std::fs::write(&credentials, "store pw\nspark pw\nother pw\n")?;
    std::fs::write(&secret, "pw")?;
    let rule = json!({ "principals": { "values": ["spark"] }, "secrets": { "values": ["db/%"] } });
    let mut cluster = Cluster::start(&[
        &format!("--credentials={}", credentials.display()),
        &format!("--acls={}", json!({ "use_secrets": [rule] })),
        "--authenticate_http_frameworks",
        "--secret_store_principal=store",
        "--secret_store_framework=services",
    ])?;
    cluster.add_agent(&AGENT_FLAGS)?;
    // The secret outlives the scheduler's process.
    drop(start_store(
        &cluster,
        &[
            "--framework_name=services",
            "--mesos_authentication_principal=store",
            &format!("--mesos_authentication_secret_file={}", secret.display()),
        ],
    )?);

    let mut other = subscribe(&cluster, "other")?;
    let (offer, task) = prepare_task(&mut other, "denied", "true")?;
    other.launch(&offer, vec![task])?;
    let status = other.wait_for_state("denied", "TASK_ERROR")?;
    ensure!(status["reason"] == "REASON_TASK_UNAUTHORIZED", "{status}");
    other.call_expecting_accepted(json!({ "type": "TEARDOWN" }))?;

    let mut spark = subscribe(&cluster, "spark")?;
    let (offer, task) = prepare_task(&mut spark, "single", "true")?;
    spark.launch(&offer, vec![task])?;
    spark.wait_for_state("single", "TASK_FINISHED")?;

    let (offer, task) = prepare_task(&mut spark, "member", "true")?;
    let scalar = |name, it| json!({ "name": name, "type": "SCALAR", "scalar": { "value": it } });
    let executor = json!({
        "type": "DEFAULT",
        "executor_id": { "value": "group" },
        "framework_id": { "value": spark.framework_id },
        "resources": [scalar("cpus", 0.1), scalar("mem", 32.0), scalar("disk", 1.0)],
    });
    let group = json!({ "executor": executor, "task_group": { "tasks": [task] } });
    spark.call_expecting_accepted(json!({
        "type": "ACCEPT",
        "accept": {
            "offer_ids": [offer["id"]],
            "operations": [{ "type": "LAUNCH_GROUP", "launch_group": group }],
            "filters": { "refuse_seconds": 0 },
        },
    }))?;
    spark.wait_for_state("member", "TASK_FINISHED")?;

    let (offer, task) = prepare_task(&mut spark, "long", "sleep 600")?;
    spark.launch(&offer, vec![task])?;
    let status = spark.wait_for_state("long", "TASK_RUNNING")?;
    let parent = &status["container_status"]["container_id"];
    let nested = json!({
        "type": "LAUNCH_NESTED_CONTAINER",
        "launch_nested_container": {
            "container_id": { "value": "nested", "parent": parent },
            "command": { "value": "true", "environment": environment() },
        },
    });
    let response = http::post(cluster.agents[0].address, "/api/v1", &[], &nested)?;
    let is_explained = response.text().contains("must be given by value");
    ensure!(response.status == 400 && is_explained, "{response:?}");

    let mut visible = vec![json!(spark.received).to_string()];
    for daemon in [&cluster.master, &cluster.agents[0]] {
        let state = http::post(
            daemon.address,
            "/api/v1",
            &[],
            &json!({ "type": "GET_STATE" }),
        )?;
        ensure!(state.text().contains("long"), "{state:?}");
        let v0_state = http::get(daemon.address, "/state")?;
        visible.extend([state.text(), v0_state.to_string(), daemon.output()]);
    }
    let encoded = BASE64_STANDARD.encode(PASSWORD);
    for text in visible {
        ensure!(
            !text.contains(PASSWORD) && !text.contains(&encoded),
            "{text}"
        );
    }
    Ok(())
}

#[test]
fn job_uses_a_secret_without_any_configuration() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&AGENT_FLAGS)?;
    let _marathon = start_store(&cluster, &[])?;
    let chronos = ChronosProcess::start(&cluster, free_port()?, &[])?;
    let job = json!({
        "name": "report",
        "command": CHECK_VARIABLE,
        "schedule": "R1/2999-01-01T00:00:00Z/PT1H",
        "retries": 0,
        "disk": 1,
        "environmentVariables": [{ "name": "PASSWORD", "secret": "db/password" }],
    });
    chronos.request("POST", "/v1/scheduler/iso8601", &job)?;
    chronos.request("POST", "/v1/scheduler/job/report/runs", &Value::Null)?;
    chronos.wait_for_runs("report", &["succeeded"]).map(drop)
}
