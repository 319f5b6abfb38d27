//! Programs that were written for Chronos, at the real door of `tepui-chronos`.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{collections::BTreeSet, path::Path, process::Command};
use tepui_tests::{
    cluster::{self, Cluster, binary, free_port, wait_for},
    http::{self, PATIENCE},
    chronos::Jobs,
};

const AGENT: &[&str] = &[
    "--containerizers=process",
    "--resources=cpus:4;mem:2048;disk:4096;ports:[31000-31099]",
];

fn start() -> Result<(Cluster, Jobs)> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let jobs = Jobs::start(&cluster, free_port()?, &[])?;
    Ok((cluster, jobs))
}

/// A job as its clients read it, by its name.
fn found(jobs: &Jobs, prefix: &str, name: &str) -> Result<Option<Value>> {
    let all = jobs.ask("GET", &format!("{prefix}/jobs"), &Value::Null)?;
    let mut all = all.as_array().context("a list")?.iter();
    Ok(all.find(|it| it["name"] == name).cloned())
}

/// The client library as it is on PyPI.
#[test]
fn programs_for_chronos_run_unmodified() -> Result<()> {
    let python = cluster::pymesos()?;
    let (_cluster, jobs) = start()?;
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/chronos_client.py");
    for version in [None, Some("v1")] {
        let output = Command::new(&python)
            .arg(&script)
            .arg(jobs.address.to_string())
            .args(version)
            .output()?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{version:?}: {said}");
    }
    Ok(())
}

/// Its state compares what it wants with what it reads, and takes a schedule for the same when its count and its step are.
#[test]
fn salt_keeps_a_job_as_it_is_configured() -> Result<()> {
    let (_cluster, jobs) = start()?;
    ensure!(
        http::get(jobs.address, "/scheduler/jobs")?.is_array(),
        "ping"
    );
    let mut wanted = json!({
        "schedule": "R//PT1H", "command": "echo hi", "owner": "me@example.com", "name": "my_job",
    });
    jobs.ask("POST", "/scheduler/iso8601", &wanted)?;
    jobs.wait_for_runs("my_job", &["succeeded"])?;
    let job = found(&jobs, "/scheduler", "my_job")?.context("the job")?;
    let schedule = job["schedule"].as_str().unwrap_or_default();
    ensure!(
        schedule.starts_with("R/") && schedule.ends_with("/PT1H"),
        "{job}"
    );
    ensure!(
        job["command"] == "echo hi" && job["owner"] == "me@example.com",
        "{job}"
    );
    // Whatever differs is sent with all that was read.
    wanted["command"] = "echo ho".into();
    let mut merged = job.clone();
    merged["command"] = wanted["command"].clone();
    jobs.ask("POST", "/scheduler/iso8601", &merged)?;
    let changed = found(&jobs, "/scheduler", "my_job")?.context("the job")?;
    ensure!(
        changed["command"] == "echo ho" && changed["successCount"] == 1,
        "{changed}"
    );
    jobs.ask("DELETE", "/scheduler/job/my_job", &Value::Null)?;
    ensure!(found(&jobs, "/scheduler", "my_job")?.is_none());
    Ok(())
}

/// It sends the jobs of a template, the first ones without a schedule, asks for each by its name until it has run, and
/// deletes them all.
#[test]
fn the_orchestrator_of_indigo_runs_a_template() -> Result<()> {
    const PREFIX: &str = "/v1/scheduler";
    let (_cluster, jobs) = start()?;
    let job = |name: &str, command: &str| {
        json!({
            "name": name, "command": command, "shell": true, "retries": 1, "cpus": 0.1, "mem": 32.0,
            "environmentVariables": [{ "name": "INPUT", "value": "a b" }],
            "constraints": [["hostname", "LIKE", ".*"]], "uris": [],
        })
    };
    jobs.ask(
        "POST",
        &format!("{PREFIX}/iso8601"),
        &job("11ee-first", "test \"$INPUT\" = 'a b'"),
    )?;
    let mut second = job("11ee-second", "exit 2");
    second["parents"] = json!(["11ee-first"]);
    second["retries"] = 0.into();
    jobs.ask("POST", &format!("{PREFIX}/dependency"), &second)?;
    // FRESH, SUCCESS and FAILURE are made of the two counters.
    for (name, ends) in [("11ee-first", [1, 0]), ("11ee-second", [0, 1])] {
        let path = format!("{PREFIX}/jobs/search?name={name}");
        wait_for(name, PATIENCE, || {
            let jobs = jobs.ask("GET", &path, &Value::Null)?;
            let counts = [&jobs[0]["successCount"], &jobs[0]["errorCount"]];
            let is_one = jobs.as_array().is_some_and(|it| it.len() == 1);
            Ok((is_one && counts == ends).then_some(()))
        })?;
    }
    for name in ["11ee-second", "11ee-first"] {
        jobs.ask(
            "DELETE",
            &format!("{PREFIX}/task/kill/{name}"),
            &Value::Null,
        )?;
        jobs.ask("DELETE", &format!("{PREFIX}/job/{name}"), &Value::Null)?;
    }
    let gone = jobs.ask("DELETE", &format!("{PREFIX}/job/11ee-first"), &Value::Null);
    ensure!(
        gone.is_err_and(|it| it.to_string().contains(": 400 ")),
        "it takes 400 for gone"
    );
    Ok(())
}

/// Adds machines for jobs that are `queued` in the fourth column, as many as their cpus and memory need.
#[test]
fn clues_sees_what_waits_for_machines() -> Result<()> {
    let (_cluster, jobs) = start()?;
    let large = json!({ "name": "large", "command": "true", "cpus": 32, "mem": 64 });
    jobs.ask("POST", "/v1/scheduler/iso8601", &large)?;
    let long = json!({ "name": "long", "command": "sleep 1000" });
    jobs.ask("POST", "/v1/scheduler/iso8601", &long)?;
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
    let job = found(&jobs, "/v1/scheduler", "large")?.context("the job")?;
    ensure!(job["cpus"] == 32.0 && job["mem"] == 64.0, "{job}");
    Ok(())
}

/// All that `tests/golden/chronos.tsv` names, whoever reads it.
#[test]
fn answers_and_tasks_have_what_chronos_has() -> Result<()> {
    let (cluster, jobs) = start()?;
    let api = include_str!("../golden/chronos.tsv");
    let rows = api.lines().map(|it| it.split('\t').collect::<Vec<_>>());
    let rows: Vec<Vec<&str>> = rows.collect();
    let named = |kind: &str, scope: &str| -> BTreeSet<String> {
        let rows = rows.iter().filter(|it| it[0] == kind && it[1] == scope);
        rows.map(|it| it[2].to_owned()).collect()
    };
    let job = json!({
        "name": "told", "command": "env", "dataProcessingJobType": true, "owner": "me@example.com",
        "environmentVariables": [{ "name": "CHRONOS_JOB_NAME", "value": "mine" }, { "name": "OWN", "value": "1" }],
    });
    jobs.ask("POST", "/v1/scheduler/iso8601", &job)?;
    let runs = jobs.wait_for_runs("told", &["succeeded"])?;

    let keys = |it: &Value| -> BTreeSet<String> {
        let fields = it.as_object().into_iter().flatten();
        fields.map(|it| it.0.clone()).collect()
    };
    let summary = http::get(jobs.address, "/v1/scheduler/jobs/summary")?;
    ensure!(
        keys(&summary["jobs"][0]) == named("field", "JobSummary"),
        "{summary}"
    );
    let stat = http::get(jobs.address, "/v1/scheduler/job/stat/told")?;
    ensure!(keys(&stat) == named("field", "JobStat"), "{stat}");
    let task = &stat["taskStatHistory"][0];
    // The other number is that of a request alone.
    let mut expected = named("field", "TaskStat");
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
    let written = String::from_utf8(output.stdout)?;
    let variables: BTreeSet<&str> = written
        .lines()
        .filter_map(|it| it.split('=').next())
        .collect();
    let missing = named("taskenv", "task");
    let missing: Vec<&String> = missing
        .iter()
        .filter(|it| !variables.contains(it.as_str()))
        .collect();
    ensure!(missing.is_empty(), "{missing:?}: {written}");
    for line in [
        "CHRONOS_JOB_NAME=told",
        "OWN=1",
        "CHRONOS_JOB_RUN_ATTEMPT=0",
        "CHRONOS_RESOURCE_MEM=128.0",
    ] {
        ensure!(written.lines().any(|it| it == line), "{line}: {written}");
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
        let answer = http::send(jobs.address, "GET", path, &[], b"")?;
        ensure!(answer.status == status, "{path}: {answer:?}");
    }
    let foreign = [("Origin", "http://other")];
    for path in ["/ping", "/v1/scheduler/jobs"] {
        let answer = http::send(jobs.address, "GET", path, &foreign, b"")?;
        let told = answer.header("access-control-allow-origin");
        ensure!(told.is_none(), "{path}: {answer:?}");
    }
    Ok(())
}

/// What scripts and the pages of Chronos 3 do to a job.
#[test]
fn what_is_done_by_hand_has_its_effect() -> Result<()> {
    let (_cluster, jobs) = start()?;
    let ask = |line: &str, body: &Value| {
        let (method, path) = line.split_once(' ').unwrap_or_default();
        jobs.ask(method, &format!("/v1/scheduler/{path}"), body)
    };
    let job = json!({
        "name": "count", "command": "test 5 -eq", "schedule": "R/2040-01-01T00:00:00Z/P1D",
        "arguments": ["1"], "retries": 0, "dataProcessingJobType": true,
    });
    ask("POST iso8601", &job)?;
    let child = json!({ "name": "child", "command": "true", "parents": ["count"] });
    ask("POST dependency", &child)?;
    ask("PUT job/count", &Value::Null)?;
    jobs.wait_for_runs("count", &["failed"])?;
    ask("PUT job/count?arguments=5", &Value::Null)?;
    let runs = jobs.wait_for_runs("count", &["succeeded", "failed"])?;
    jobs.wait_for_runs("child", &["succeeded"])?;

    let task = runs[0]["attempts"][0]["taskId"]
        .as_str()
        .context("a task")?;
    let progress = json!({ "numAdditionalElementsProcessed": 3 });
    for _ in 0..2 {
        ask(&format!("POST job/count/task/{task}/progress"), &progress)?;
    }
    let stat = ask("GET job/stat/count", &Value::Null)?;
    ensure!(
        stat["taskStatHistory"][0]["numElementsProcessed"] == 6,
        "{stat}"
    );

    let kind = [("Content-Type", "application/json")];
    let path = "/v1/scheduler/job/success/count";
    let answer = http::send(jobs.address, "PUT", path, &kind, b"")?;
    ensure!(
        answer.text() == "marked job count as successful: true",
        "{answer:?}"
    );
    jobs.wait_for_runs("child", &["succeeded", "succeeded"])?;
    let counted = ask("GET job/count", &Value::Null)?;
    ensure!(
        counted["successCount"] == 2 && counted["errorCount"] == 1,
        "{counted}"
    );
    let leader = ask("GET leader", &Value::Null)?;
    ensure!(leader["leader"] == jobs.address.to_string(), "{leader}");
    Ok(())
}

/// The executor is told the job's data, says what becomes of the run, and ends with it.
#[test]
fn runs_may_bring_an_executor_of_their_own() -> Result<()> {
    let (_cluster, jobs) = start()?;
    let executor = format!("exec {}", binary("trial_executor").display());
    let job = json!({
        "name": "boxed",
        "command": "true",
        "executor": executor,
        "taskInfoData": "done",
        "retries": 0,
    });
    jobs.ask("POST", "/v1/scheduler/iso8601", &job)?;
    jobs.wait_for_runs("boxed", &["succeeded"])?;
    let name = format!("{}", binary("trial_executor").display());
    wait_for("the end of the executor", http::PATIENCE, || {
        let mut all = procfs::process::all_processes()?.flatten();
        let lives = |it: procfs::process::Process| {
            it.cmdline().is_ok_and(|words| words.first() == Some(&name))
        };
        Ok((!all.any(lives)).then_some(()))
    })
}
