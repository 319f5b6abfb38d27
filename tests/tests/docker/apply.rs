//! `tepui apply` with the TOSCA examples, both schedulers and a real balancer.

use super::IMAGE;
use anyhow::{Context as _, Result, anyhow, ensure};
use serde_json::{Value, json};
use std::{
    io::Write as _,
    process::{Command, Stdio},
};
use tepui_tests::{
    chronos::ChronosProcess,
    cluster::{
        Cluster, binary, free_port, free_ports, prepare_docker, require_program,
        resources_with_free_ports, wait_for,
    },
    discovery::ProcessTree,
    http::{self, DEFAULT_TIMEOUT},
    marathon::MarathonProcess,
};

const APP: &str = include_str!("../../../deploy/tosca/examples/app.yaml");
const JOBS: &str = include_str!("../../../deploy/tosca/examples/jobs.yaml");

fn tepui(cluster: &Cluster, line: &str) -> Command {
    let mut command = Command::new(binary("tepui"));
    command
        .args(line.split(' '))
        .env("TEPUI_MASTER", cluster.master.address.to_string())
        .env("XDG_CONFIG_HOME", cluster.dir());
    command
}

/// Runs a command with `--json`, and checks its exit status and a part of its messages.
fn run(cluster: &Cluster, line: &str, stdin: &str, status: i32, part: &str) -> Result<Value> {
    let mut child = tepui(cluster, &format!("{line} --json"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    (child.stdin.take().context("no stdin")?).write_all(stdin.as_bytes())?;
    let output = child.wait_with_output()?;
    let has_part = String::from_utf8_lossy(&output.stderr).contains(part);
    ensure!(
        output.status.code() == Some(status) && has_part,
        "{line}: {output:?}"
    );
    Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
}

fn apply(name: &str, options: &str) -> String {
    format!("apply -f - --name={name} --input=image={IMAGE} {options}")
}

#[test]
fn templates_and_definitions_are_applied() -> Result<()> {
    prepare_docker()?;
    require_program("haproxy", "haproxy")?;
    let mut cluster = Cluster::start(&[])?;
    let resources = resources_with_free_ports("cpus:8;mem:8192;disk:8192")?;
    cluster.add_agent(&["--containerizers=docker", &resources])?;
    let master = cluster.master.address.to_string();
    let port = free_ports(2)?.start;
    let (min, max) = (
        format!("--local_port_min={port}"),
        format!("--local_port_max={}", port + 1),
    );
    let flags = ["--enable_features=secrets", &min, &max];
    let services = MarathonProcess::spawn(cluster.dir(), &master, free_port()?, &flags)?;
    let jobs = ChronosProcess::start(&cluster, free_port()?, &[])?;
    services.wait_for_leader()?;
    wait_for("both frameworks", DEFAULT_TIMEOUT, || {
        let all = http::get(cluster.master.address, "/frameworks")?;
        Ok(all["frameworks"].get(1).map(drop))
    })?;
    let mut lb = tepui(&cluster, "lb --bind=127.0.0.1 --dont_bind_http_https");
    lb.arg(format!("--stats_port={}", free_port()?));
    lb.arg("--work_dir").arg(cluster.dir().join("lb"));
    let _lb = ProcessTree::spawn(&mut lb, cluster.dir().join("lb.log"))?;
    std::thread::scope(|scope| {
        let threads = [
            scope.spawn(|| app_answers_at_its_output(&cluster, &services)),
            scope.spawn(|| jobs_run_in_order(&cluster, &jobs)),
            scope.spawn(|| nothing_changes_unless_all_is_valid(&cluster)),
        ];
        let mut threads = threads.into_iter();
        threads.try_for_each(|it| it.join().map_err(|_| anyhow!("a case panicked"))?)
    })
}

fn app_answers_at_its_output(cluster: &Cluster, services: &MarathonProcess) -> Result<()> {
    let template = APP.replace("environment_variables:", "secrets:");
    let greeting = "a\"$HOME%#{{'";
    let line = apply(
        "hello",
        &format!("-i instances=1 -i greeting={greeting} --wait --timeout=60"),
    );
    let first = run(cluster, &line, &template, 0, "")?;
    let url = first["outputs"]["hello"]["url"]
        .as_str()
        .context(first.to_string())?;
    let address = url.trim_start_matches("http://").parse()?;
    wait_for("the page", DEFAULT_TIMEOUT, || {
        let page = http::send(address, "GET", "/", &[], b"").map(|it| it.text());
        Ok(page.ok().filter(|it| it.trim_end() == greeting))
    })?;
    let again = run(cluster, &apply("hello", "-i instances=1"), &template, 0, "")?;
    ensure!(again["services"]["changed"] == false, "{again}");
    let scaled = run(cluster, &apply("hello", "-i instances=0"), &template, 0, "")?;
    ensure!(
        scaled["services"]["changes"][0]["fields"] == json!(["~ instances: 1 -> 0"]),
        "{scaled}"
    );
    ensure!(scaled["outputs"] == first["outputs"], "{scaled}");

    let deleted = run(
        cluster,
        "apply --delete=hello --wait --timeout=60",
        "",
        0,
        "",
    )?;
    let expected = json!({"name": "hello", "services": ["/hello/web"], "jobs": [],
        "secrets": ["tosca/hello/web/GREETING"]});
    ensure!(deleted == expected, "{deleted}");
    ensure!(http::get(services.address, "/v2/secrets")? == json!({"secrets": []}));
    run(
        cluster,
        "apply --delete=hello",
        "",
        3,
        "no deployment named hello",
    )
    .map(drop)
}

fn jobs_run_in_order(cluster: &Cluster, jobs: &ChronosProcess) -> Result<()> {
    let line = apply("report", "--wait --timeout=60");
    for changed in [json!(["report.compute", "report.publish"]), json!([])] {
        let result = run(cluster, &line, JOBS, 0, "report.publish: succeeded")?;
        ensure!(result["jobs"]["changed"] == changed, "{result}");
    }
    jobs.wait_for_runs("report.publish", &["succeeded"])?;
    let failing = (JOBS.replace("command: echo", "command: exit 1; echo"))
        .replace("retries: 1", "retries: 0")
        .replace("publish:", "upload:");
    let result = run(
        cluster,
        &line,
        &failing,
        1,
        "job report.compute has not succeeded",
    )?;
    let states = json!({"report.compute": "failed", "report.upload": "not started"});
    ensure!(result["jobs"]["states"] == states, "{result}");
    ensure!(
        result["jobs"]["deleted"] == json!(["report.publish"]),
        "{result}"
    );
    let deleted = run(cluster, "apply --delete=report", "", 0, "")?;
    ensure!(
        deleted["jobs"] == json!(["report.compute", "report.upload"]),
        "{deleted}"
    );
    run(cluster, "job show report.upload", "", 3, "").map(drop)
}

fn nothing_changes_unless_all_is_valid(cluster: &Cluster) -> Result<()> {
    let file = "{id: /own/db, cmd: serve, instances: 0, portDefinitions: []}\n---\n\
                {name: own.compute, command: work, schedule: '0 0 1 1 *'}";
    run(
        cluster,
        "apply -f -",
        &file.replace("1 1 *", "1 13 *"),
        2,
        "no job was changed",
    )?;
    run(cluster, "service show /own/db", "", 3, "")?;
    let result = run(cluster, "apply -f - --wait --timeout=60", file, 0, "")?;
    ensure!(result["services"]["changed"] == true, "{result}");
    ensure!(
        result["jobs"]["changed"] == json!(["own.compute"]),
        "{result}"
    );

    run(
        cluster,
        &apply("own", "--yes"),
        APP,
        1,
        "did not create /own/db",
    )?;
    run(
        cluster,
        &apply("own", "--yes"),
        JOBS,
        1,
        "did not create own.compute",
    )?;
    run(
        cluster,
        "apply --delete=own",
        "",
        3,
        "no deployment named own",
    )?;
    run(
        cluster,
        &apply("new", "-i greting=a"),
        APP,
        2,
        "did you mean \"greeting\"?",
    )?;
    let offline = run(
        cluster,
        &apply("new", "--dry-run --master=127.0.0.1:1"),
        APP,
        0,
        "",
    )?;
    ensure!(
        offline["services"][0]["apps"][0]["id"] == "/new/web",
        "{offline}"
    );
    Ok(())
}
