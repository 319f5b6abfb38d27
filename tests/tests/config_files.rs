//! The `files` of jobs on a real cluster, in processes and in both types of containers.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tepui_tests::{
    chronos::ChronosProcess,
    cluster::{Cluster, free_port, prepare_docker, wait_for},
    http::{self, DEFAULT_TIMEOUT},
    marathon::MarathonProcess,
};

const PASSWORD: &str = "hunter2hunter";
const RESOURCES: &str = "--resources=cpus:4;mem:1024;disk:100";
/// Compares the files without containing the password, because commands are not secret.
const CHECK_FILES: &str = r#"set -ex; cd "$MESOS_SANDBOX"
test "$(id -u)" != 0
test "$(cat conf/app.ini)" = "hunter$((1 + 1))hunter in $MESOS_SANDBOX"
test "$(cat plain)" = '{{ text }}'
test -f empty -a ! -s empty
"#;

fn start(containerizers: &str) -> Result<(Cluster, ChronosProcess)> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(&[containerizers, RESOURCES])?;
    let master = cluster.master.address.to_string();
    let store = MarathonProcess::spawn(cluster.dir(), &master, free_port()?, &[])?;
    store.wait_for_leader()?;
    let response = http::send(
        store.address,
        "PUT",
        "/v2/secrets/db",
        &[],
        PASSWORD.as_bytes(),
    )?;
    ensure!(response.status == 204, "{response:?}");
    let chronos = ChronosProcess::start(&cluster, free_port()?, &[])?;
    Ok((cluster, chronos))
}

fn job(name: &str, command: &str, more_files: &[Value]) -> Value {
    let template = "{{ env.PASSWORD }} in {{ env.MESOS_SANDBOX }}\n";
    let files = [
        json!({ "path": "conf/app.ini", "content": template, "template": true }),
        json!({ "path": "plain", "content": "{{ text }}" }),
        json!({ "path": "empty", "content": "" }),
    ];
    json!({
        "name": name,
        "command": format!("{CHECK_FILES}{command}"),
        "schedule": "R1/2999-01-01T00:00:00Z/PT1H",
        "retries": 0,
        "disk": 1,
        "runAsUser": "nobody",
        "environmentVariables": [{ "name": "PASSWORD", "secret": "db" }],
        "files": ([&files[..], more_files].concat()),
    })
}

fn start_run(chronos: &ChronosProcess, job: &Value) -> Result<()> {
    // The feature gate opens once the masters have listed the scheduler's processes.
    let body = job.to_string();
    let json = [("Content-Type", "application/json")];
    wait_for("the feature gate", DEFAULT_TIMEOUT, || {
        let path = "/v1/scheduler/iso8601";
        let response = http::send(chronos.address, "POST", path, &json, body.as_bytes())?;
        Ok((!response.text().contains("cannot be used yet")).then_some(()))
    })?;
    let name = job["name"].as_str().context("a name")?;
    chronos.request(
        "POST",
        &format!("/v1/scheduler/job/{name}/runs"),
        &Value::Null,
    )?;
    Ok(())
}

/// Runs a job that checks its files and then waits, and looks for the password meanwhile.
fn check_running_job(cluster: &Cluster, chronos: &ChronosProcess, mut job: Value) -> Result<()> {
    let command = job["command"].as_str().context("a command")?;
    let wait = "touch checked; until test -e finish; do sleep 0.1; done";
    job["command"] = format!("{command}\n{wait}").into();
    start_run(chronos, &job)?;
    let name = job["name"].as_str().context("a name")?;
    let (agent, runs) = (&cluster.agents[0], format!("/v1/scheduler/job/{name}/runs"));
    let sandbox = wait_for("the task's checks", DEFAULT_TIMEOUT, || {
        let state = http::get(agent.address, "/state")?;
        let executors = state["frameworks"][0]["executors"].as_array();
        let mut sandboxes = executors
            .into_iter()
            .flatten()
            .filter_map(|it| it["directory"].as_str());
        let is_checked =
            |it: &&str| it.contains(name) && std::path::Path::new(it).join("checked").exists();
        Ok(sandboxes.find(is_checked).map(str::to_owned))
    });
    let sandbox = sandbox.with_context(|| format!("{:?}", http::get(chronos.address, &runs)))?;

    let download = format!("/files/download?path={sandbox}/conf/app.ini");
    let download = http::send(agent.address, "GET", &download, &[], b"")?;
    ensure!(
        download.status == 200 && download.text().is_empty(),
        "{download:?}"
    );
    let mut visible = vec![http::get(chronos.address, "/v1/scheduler/jobs")?.to_string()];
    for daemon in [&cluster.master, agent] {
        visible.extend([
            http::get(daemon.address, "/state")?.to_string(),
            daemon.output(),
        ]);
    }
    for text in visible {
        ensure!(!text.contains(PASSWORD), "{text}");
    }
    std::fs::write(format!("{sandbox}/finish"), "")?;
    chronos.wait_for_runs(name, &["succeeded"]).map(drop)
}

#[test]
fn process_gets_its_files_and_a_bad_template_fails_only_its_run() -> Result<()> {
    let (cluster, chronos) = start("--containerizers=process")?;
    let doubling = "{% set ns = namespace(a=env.PASSWORD) %}{% for i in range(99) %}\
                    {% set ns.a = ns.a ~ ns.a %}{% endfor %}";
    for (name, content, expected) in [
        (
            "typo",
            "\n{{ env.PASWORD }}",
            "file bad: line 2: `env.PASWORD` is undefined",
        ),
        (
            "doubling",
            doubling,
            "file bad: line 1: the template needs too many steps",
        ),
    ] {
        let file = json!({ "path": "bad", "content": content, "template": true });
        start_run(&chronos, &job(name, "", &[file]))?;
        let run = chronos.wait_for_runs(name, &["failed"])?[0].to_string();
        ensure!(run.contains(expected) && !run.contains(PASSWORD), "{run}");
    }
    check_running_job(&cluster, &chronos, job("report", "", &[]))
}

#[test]
fn images_get_read_only_files_in_directories_that_they_lack() -> Result<()> {
    prepare_docker()?;
    let (cluster, chronos) = start("--containerizers=docker,process")?;
    let files = [json!({ "path": "/etc/shop/new/a.conf", "content": "a" })];
    let command = r#"test "$(cat /etc/shop/new/a.conf) $(stat -c %a /etc/shop/new/a.conf)" = "a 444"
grep -q ' /etc/shop/new/a.conf [a-z]* ro,' /proc/mounts"#;
    for engine in ["DOCKER", "MESOS"] {
        let mut job = job(&format!("in-{engine}"), command, &files);
        job["container"] = json!({
            "type": engine,
            "image": "tepui-test:1",
            "parameters": [{ "key": "user", "value": "65534" }],
        });
        check_running_job(&cluster, &chronos, job)?;
    }
    Ok(())
}
