//! Tests existing Chronos clients against the HTTP API of a real `tepui-chronos`.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{collections::BTreeSet, path::Path, process::Command};
use tepui_tests::{
    chronos::ChronosProcess,
    cluster::{self, Cluster, binary, free_port, wait_for},
    http::{self, DEFAULT_TIMEOUT},
};

const AGENT: &[&str] = &[
    "--containerizers=process",
    "--resources=cpus:4;mem:2048;disk:4096;ports:[31000-31099]",
];

fn start() -> Result<(Cluster, ChronosProcess)> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let jobs = ChronosProcess::start(&cluster, free_port()?, &[])?;
    Ok((cluster, jobs))
}

/// Returns the job called `name` from the job list, as clients read it.
fn find_job(jobs: &ChronosProcess, prefix: &str, name: &str) -> Result<Option<Value>> {
    let all = jobs.request("GET", &format!("{prefix}/jobs"), &Value::Null)?;
    let mut all = all.as_array().context("a list")?.iter();
    Ok(all.find(|it| it["name"] == name).cloned())
}

/// Runs the unmodified client library from PyPI.
#[test]
fn chronos_python_client_runs_unmodified() -> Result<()> {
    let python = cluster::pymesos_python()?;
    let (_cluster, jobs) = start()?;
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/chronos_client.py");
    for version in [None, Some("v1")] {
        let output = Command::new(&python)
            .arg(&script)
            .arg(jobs.address.to_string())
            .args(version)
            .output()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{version:?}: {stderr}");
    }
    Ok(())
}

/// Salt's state module compares the desired job with the one it reads. It treats schedules as equal
/// if their repeat count and interval match.
#[test]
fn salt_state_converges_job_to_its_configuration() -> Result<()> {
    let (_cluster, jobs) = start()?;
    ensure!(
        http::get(jobs.address, "/scheduler/jobs")?.is_array(),
        "ping"
    );
    let mut desired = json!({
        "schedule": "R//PT1H", "command": "echo hi", "owner": "me@example.com", "name": "my_job",
    });
    jobs.request("POST", "/scheduler/iso8601", &desired)?;
    jobs.wait_for_runs("my_job", &["succeeded"])?;
    let job = find_job(&jobs, "/scheduler", "my_job")?.context("the job")?;
    let schedule = job["schedule"].as_str().unwrap_or_default();
    ensure!(
        schedule.starts_with("R/") && schedule.ends_with("/PT1H"),
        "{job}"
    );
    ensure!(
        job["command"] == "echo hi" && job["owner"] == "me@example.com",
        "{job}"
    );
    // Salt merges its changes into the job that it read and posts the result.
    desired["command"] = "echo ho".into();
    let mut merged = job.clone();
    merged["command"] = desired["command"].clone();
    jobs.request("POST", "/scheduler/iso8601", &merged)?;
    let changed = find_job(&jobs, "/scheduler", "my_job")?.context("the job")?;
    ensure!(
        changed["command"] == "echo ho" && changed["successCount"] == 1,
        "{changed}"
    );
    jobs.request("DELETE", "/scheduler/job/my_job", &Value::Null)?;
    ensure!(find_job(&jobs, "/scheduler", "my_job")?.is_none());
    Ok(())
}

/// The INDIGO orchestrator submits the jobs of a template (root jobs without a schedule), polls
/// each by name until it has run, and deletes them all.
#[test]
fn indigo_orchestrator_runs_a_template() -> Result<()> {
    const PREFIX: &str = "/v1/scheduler";
    let mut cluster = Cluster::start(&[])?;
    let jobs = ChronosProcess::start(&cluster, free_port()?, &[])?;
    let job = |name: &str, command: &str| {
        json!({
            "name": name, "command": command, "shell": true, "retries": 1, "cpus": 0.1, "mem": 32.0,
            "environmentVariables": [{ "name": "INPUT", "value": "a b" }],
            "constraints": [["hostname", "LIKE", ".*"]], "uris": [],
        })
    };
    jobs.request(
        "POST",
        &format!("{PREFIX}/iso8601"),
        &job("11ee-first", "test \"$INPUT\" = 'a b'"),
    )?;
    let mut second = job("11ee-second", "exit 2");
    second["parents"] = json!(["11ee-first"]);
    second["retries"] = 0.into();
    jobs.request("POST", &format!("{PREFIX}/dependency"), &second)?;
    // With an agent from the start, the parent could succeed before its child exists.
    cluster.add_agent(AGENT)?;
    // It derives FRESH, SUCCESS and FAILURE from the two counters.
    for (name, expected_counts) in [("11ee-first", [1, 0]), ("11ee-second", [0, 1])] {
        let path = format!("{PREFIX}/jobs/search?name={name}");
        wait_for(name, DEFAULT_TIMEOUT, || {
            let jobs = jobs.request("GET", &path, &Value::Null)?;
            let counts = [&jobs[0]["successCount"], &jobs[0]["errorCount"]];
            let is_one = jobs.as_array().is_some_and(|it| it.len() == 1);
            Ok((is_one && counts == expected_counts).then_some(()))
        })?;
    }
    for name in ["11ee-second", "11ee-first"] {
        jobs.request(
            "DELETE",
            &format!("{PREFIX}/task/kill/{name}"),
            &Value::Null,
        )?;
        jobs.request("DELETE", &format!("{PREFIX}/job/{name}"), &Value::Null)?;
    }
    let second_delete = jobs.request("DELETE", &format!("{PREFIX}/job/11ee-first"), &Value::Null);
    ensure!(
        second_delete.is_err_and(|it| it.to_string().contains(": 400 ")),
        "the orchestrator expects 400 for a deleted job"
    );
    Ok(())
}

/// CLUES adds hosts for jobs that are `queued` in the fourth CSV column, according to their CPU and
/// memory needs.
#[test]
fn clues_autoscaler_sees_queued_jobs() -> Result<()> {
    let (_cluster, jobs) = start()?;
    let large = json!({ "name": "large", "command": "true", "cpus": 32, "mem": 64 });
    jobs.request("POST", "/v1/scheduler/iso8601", &large)?;
    let long = json!({ "name": "long", "command": "sleep 1000" });
    jobs.request("POST", "/v1/scheduler/iso8601", &long)?;
    jobs.wait_for_runs("long", &["running"])?;
    let csv = http::send(jobs.address, "GET", "/v1/scheduler/graph/csv", &[], b"")?.text();
    let states: BTreeSet<(&str, &str)> = csv
        .lines()
        .map(|it| it.split(',').collect::<Vec<_>>())
        .filter(|it| it[0] == "node")
        .map(|it| (it[1], it[3]))
        .collect();
    let expected = [("large", "queued"), ("long", "1 running")];
    ensure!(states == expected.into(), "{csv}");
    let job = find_job(&jobs, "/v1/scheduler", "large")?.context("the job")?;
    ensure!(job["cpus"] == 32.0 && job["mem"] == 64.0, "{job}");
    Ok(())
}

/// Checks the fields and environment variables listed in `tests/golden/chronos.tsv`, whether or not
/// a known client reads them.
#[test]
fn responses_and_task_environment_match_chronos() -> Result<()> {
    let (cluster, jobs) = start()?;
    let api = include_str!("../golden/chronos.tsv");
    let rows = api.lines().map(|it| it.split('\t').collect::<Vec<_>>());
    let rows: Vec<Vec<&str>> = rows.collect();
    let names_of = |kind: &str, scope: &str| -> BTreeSet<String> {
        let rows = rows.iter().filter(|it| it[0] == kind && it[1] == scope);
        rows.map(|it| it[2].to_owned()).collect()
    };
    let job = json!({
        "name": "told", "command": "env", "dataProcessingJobType": true, "owner": "me@example.com",
        "environmentVariables": [{ "name": "CHRONOS_JOB_NAME", "value": "mine" }, { "name": "OWN", "value": "1" }],
    });
    jobs.request("POST", "/v1/scheduler/iso8601", &job)?;
    let runs = jobs.wait_for_runs("told", &["succeeded"])?;

    let keys = |it: &Value| -> BTreeSet<String> {
        let fields = it.as_object().into_iter().flatten();
        fields.map(|it| it.0.clone()).collect()
    };
    let summary = http::get(jobs.address, "/v1/scheduler/jobs/summary")?;
    ensure!(
        keys(&summary["jobs"][0]) == names_of("field", "JobSummary"),
        "{summary}"
    );
    let stat = http::get(jobs.address, "/v1/scheduler/job/stat/told")?;
    ensure!(keys(&stat) == names_of("field", "JobStat"), "{stat}");
    let task = &stat["taskStatHistory"][0];
    // `numAdditionalElementsProcessed` appears only in requests.
    let mut expected = names_of("field", "TaskStat");
    expected.remove("numAdditionalElementsProcessed");
    ensure!(keys(task) == expected, "{task}");

    let id = runs[0]["attempts"][0]["taskId"]
        .as_str()
        .context("a task")?;
    ensure!(id.starts_with("ct:") && id.ends_with(":0:told:"), "{id}");
    let output = Command::new(cluster::binary("tepui"))
        .args(["logs", id])
        .env("TEPUI_MASTER", cluster.master.address.to_string())
        .output()?;
    let stdout = String::from_utf8(output.stdout)?;
    let variables: BTreeSet<&str> = stdout
        .lines()
        .filter_map(|it| it.split('=').next())
        .collect();
    let missing = names_of("taskenv", "task");
    let missing: Vec<&String> = missing
        .iter()
        .filter(|it| !variables.contains(it.as_str()))
        .collect();
    ensure!(missing.is_empty(), "{missing:?}: {stdout}");
    for line in [
        "CHRONOS_JOB_NAME=told",
        "OWN=1",
        "CHRONOS_JOB_RUN_ATTEMPT=0",
        "CHRONOS_RESOURCE_MEM=128.0",
    ] {
        ensure!(stdout.lines().any(|it| it == line), "{line}: {stdout}");
    }

    let metrics = http::get(jobs.address, "/metrics")?;
    ensure!(
        metrics["counters"]["jobs.run.success.told"]["count"] == 1,
        "{metrics}"
    );
    ensure!(
        metrics["histograms"]["jobs.run.time.told"]["count"] == 1,
        "{metrics}"
    );
    let times = http::get(jobs.address, "/v1/scheduler/stats/99thPercentile")?;
    ensure!(times[0]["jobNameLabel"] == "told", "{times}");
    for (path, status) in [
        ("/logging", 404),
        ("/v1/scheduler/nothing", 404),
        ("/", 302),
    ] {
        let response = http::send(jobs.address, "GET", path, &[], b"")?;
        ensure!(response.status == status, "{path}: {response:?}");
    }
    let foreign_origin = [("Origin", "http://other")];
    for path in ["/ping", "/v1/scheduler/jobs"] {
        let response = http::send(jobs.address, "GET", path, &foreign_origin, b"")?;
        let allow_origin = response.header("access-control-allow-origin");
        ensure!(allow_origin.is_none(), "{path}: {response:?}");
    }
    Ok(())
}

/// Covers the job operations that scripts and the Chronos 3 web UI perform.
#[test]
fn manual_job_operations_take_effect() -> Result<()> {
    let (_cluster, jobs) = start()?;
    let request = |line: &str, body: &Value| {
        let (method, path) = line.split_once(' ').unwrap_or_default();
        jobs.request(method, &format!("/v1/scheduler/{path}"), body)
    };
    let job = json!({
        "name": "count", "command": "test 5 -eq", "schedule": "R/2040-01-01T00:00:00Z/P1D",
        "arguments": ["1"], "retries": 0, "dataProcessingJobType": true,
    });
    request("POST iso8601", &job)?;
    let child = json!({ "name": "child", "command": "true", "parents": ["count"] });
    request("POST dependency", &child)?;
    request("PUT job/count", &Value::Null)?;
    jobs.wait_for_runs("count", &["failed"])?;
    request("PUT job/count?arguments=5", &Value::Null)?;
    let runs = jobs.wait_for_runs("count", &["succeeded", "failed"])?;
    jobs.wait_for_runs("child", &["succeeded"])?;

    let task = runs[0]["attempts"][0]["taskId"]
        .as_str()
        .context("a task")?;
    let progress = json!({ "numAdditionalElementsProcessed": 3 });
    for _ in 0..2 {
        request(&format!("POST job/count/task/{task}/progress"), &progress)?;
    }
    let stat = request("GET job/stat/count", &Value::Null)?;
    ensure!(
        stat["taskStatHistory"][0]["numElementsProcessed"] == 6,
        "{stat}"
    );

    let content_type = [("Content-Type", "application/json")];
    let path = "/v1/scheduler/job/success/count";
    let response = http::send(jobs.address, "PUT", path, &content_type, b"")?;
    ensure!(
        response.text() == "marked job count as successful: true",
        "{response:?}"
    );
    jobs.wait_for_runs("child", &["succeeded", "succeeded"])?;
    let job_state = request("GET job/count", &Value::Null)?;
    ensure!(
        job_state["successCount"] == 2 && job_state["errorCount"] == 1,
        "{job_state}"
    );
    let leader = request("GET leader", &Value::Null)?;
    ensure!(leader["leader"] == jobs.address.to_string(), "{leader}");
    Ok(())
}

/// The executor receives the job's data, reports the run's status, and exits when the run ends.
#[test]
fn job_can_use_custom_executor() -> Result<()> {
    let (_cluster, jobs) = start()?;
    // The argument tells this executor from those of concurrent tests.
    let marker = format!("job-executor-{}", std::process::id());
    let executor = format!("exec {} {marker}", binary("trial_executor").display());
    let job = json!({
        "name": "boxed",
        "command": "true",
        "executor": executor,
        "taskInfoData": "done",
        "retries": 0,
    });
    jobs.request("POST", "/v1/scheduler/iso8601", &job)?;
    jobs.wait_for_runs("boxed", &["succeeded"])?;
    wait_for("the executor to exit", http::DEFAULT_TIMEOUT, || {
        let mut all = procfs::process::all_processes()?.flatten();
        let is_executor =
            |it: procfs::process::Process| it.cmdline().is_ok_and(|argv| argv.contains(&marker));
        Ok((!all.any(is_executor)).then_some(()))
    })
}
