//! Tests the CLI subcommands against a real cluster.

mod one_account;
mod probe;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    path::Path,
    process::{Command, Output},
};
use tepui_tests::{
    cluster::{Cluster, binary, wait_for},
    http::DEFAULT_TIMEOUT,
};

const AGENT: &[&str] = &[
    "--containerizers=process",
    "--resources=cpus:4;mem:2048;disk:4096;ports:[31000-31099]",
    "--attributes=rack:b",
];

fn tepui(cluster: &Cluster, line: &str) -> Result<Output> {
    command(cluster, line).output().context("tepui")
}

fn command(cluster: &Cluster, line: &str) -> Command {
    let mut command = Command::new(binary("tepui"));
    command
        .args(line.split(' '))
        .env("TEPUI_MASTER", cluster.master.address.to_string())
        .env("XDG_CONFIG_HOME", cluster.dir());
    command
}

/// Runs a command that must succeed and returns its stdout.
fn stdout_of(cluster: &Cluster, line: &str) -> Result<String> {
    let output = tepui(cluster, line)?;
    ensure!(output.status.success(), "{line}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

fn json(cluster: &Cluster, line: &str) -> Result<Value> {
    let stdout = stdout_of(cluster, line)?;
    serde_json::from_str(&stdout).with_context(|| format!("{line}: {stdout}"))
}

/// Starts a cluster with one finished task and one running task.
fn cluster_with_tasks() -> Result<Cluster> {
    let mut cluster = Cluster::start(&["--cluster=blue"])?;
    cluster.add_agent(AGENT)?;
    stdout_of(&cluster, "run --name=done -e A=b -- echo out")?;
    stdout_of(
        &cluster,
        "run -d --name=web -p 0 --attribute rack=b -- sleep 1000",
    )?;
    Ok(cluster)
}

/// JSON objects whose keys are data, not field names.
const MAP_FIELDS: &[&str] = &["agents", "tasks", "frameworks", "attributes", "labels"];

/// Adds the path and type of every field under `value` to `fields`, one line per field.
fn collect_fields(path: &str, value: &Value, fields: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Null => return,
        Value::Bool(_) => "flag",
        Value::Number(_) => "number",
        Value::String(_) => "text",
        Value::Array(all) => {
            fields.insert(format!("{path}[]"));
            all.iter()
                .for_each(|it| collect_fields(&format!("{path}[]"), it, fields));
            return;
        }
        Value::Object(all) => {
            let name = path.rsplit('.').next().unwrap_or_default();
            for (key, it) in all {
                let key = if MAP_FIELDS.contains(&name) {
                    "*"
                } else {
                    key.as_str()
                };
                collect_fields(&format!("{path}.{key}"), it, fields);
            }
            return;
        }
    };
    fields.insert(format!("{path} {kind}"));
}

/// Scripts depend on the JSON output: fields may be added, but not removed or changed in type.
/// `UPDATE=1` adds new fields to the golden file.
#[test]
fn json_output_is_backward_compatible() -> Result<()> {
    let cluster = cluster_with_tasks()?;
    let mut fields = BTreeSet::new();
    for line in [
        "status",
        "task list --all",
        "task show web",
        "agent list",
        "agent show S0",
        "framework list --all",
        "role list",
        "role show *",
        "quota list",
        "quota set web --limit cpus=2,mem=1G",
        "role weight web 2",
        "maintenance schedule S0 --at 2099-01-01T00:00:00Z --for 1h",
        "maintenance list",
        "context add blue --master=127.0.0.1:1",
        "context list",
        "context use blue",
        "master list",
        "wait task web --for running",
        "ui",
        "probe mesos",
        "logs done",
        "explain --role=*",
        "ps --all",
        "agents",
        "apply --dry-run -f ../deploy/tosca/examples/app.yaml -f ../deploy/tosca/examples/jobs.yaml",
        "kill web",
    ] {
        let output = json(&cluster, &format!("{line} --json"))?;
        let name: Vec<&str> = line.split(' ').take(2).collect();
        collect_fields(&format!("{}:", name.join(" ")), &output, &mut fields);
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/commands.txt");
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    let expected: BTreeSet<String> = expected.lines().map(str::to_owned).collect();
    if std::env::var_os("UPDATE").is_some() {
        let all: Vec<_> = expected.union(&fields).cloned().collect();
        return Ok(std::fs::write(path, all.join("\n") + "\n")?);
    }
    let missing: Vec<_> = expected.difference(&fields).collect();
    ensure!(
        !expected.is_empty() && missing.is_empty(),
        "fields are missing from the JSON output: {missing:#?}"
    );
    Ok(())
}

#[test]
fn detached_task_keeps_running_and_its_framework_completes_with_it() -> Result<()> {
    let cluster = cluster_with_tasks()?;
    let task = json(&cluster, "task show web --json")?;
    ensure!(
        task["state"] == "running" && task["ports"][0] == "31000",
        "{task}"
    );
    let framework = stdout_of(&cluster, "framework list -q")?;
    ensure!(json(&cluster, "status --json")?["attention"] == serde_json::json!([]));
    stdout_of(&cluster, "kill web")?;
    stdout_of(&cluster, "wait task web --for ended --timeout 60s")?;
    wait_for("the task's framework to complete", DEFAULT_TIMEOUT, || {
        Ok(stdout_of(&cluster, "framework list -q")?
            .is_empty()
            .then_some(()))
    })?;
    let ended = json(
        &cluster,
        &format!("framework show {} --json", framework.trim()),
    )?;
    ensure!(ended["state"] == "completed", "{ended}");
    Ok(())
}

#[test]
fn output_lines_are_prefixed_with_instance_name() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let mut run = command(&cluster, "run --name=job --instances=3 -- sh -c");
    let output = run.arg("echo here; exit 3").output()?;
    ensure!(output.status.code() == Some(3), "{output:?}");
    let lines = String::from_utf8(output.stdout)?;
    let lines: BTreeSet<&str> = lines.lines().collect();
    let expected = ["job.1 | here", "job.2 | here", "job.3 | here"];
    ensure!(lines == expected.into(), "{lines:?}");
    Ok(())
}

#[test]
fn agent_can_be_drained_and_reactivated() -> Result<()> {
    let cluster = cluster_with_tasks()?;
    // No service scheduler runs, and the task's framework does not move it.
    let output = tepui(&cluster, "agent drain S0 --migrate --no-wait")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{output:?}");
    ensure!(
        stderr.contains("(1 task): stopped at the deadline"),
        "{stderr}"
    );
    wait_for("the deadline to be listed", DEFAULT_TIMEOUT, || {
        let listed = stdout_of(&cluster, "agent list")?;
        Ok(listed.contains("draining until").then_some(()))
    })?;
    for (line, expected) in [
        ("agent show S0", "deadline"),
        ("agent reactivate S0", "is active"),
        ("wait agent S0 --timeout 60s", "is active"),
        ("ps --where state=running", "web"),
        (
            "agent drain S0 --migrate --deadline 1s --grace 1s --timeout 60s",
            "is drained",
        ),
        ("agent reactivate S0", "is active"),
        ("wait agent S0 --timeout 60s", "is active"),
        ("agent drain S0 --timeout 60s --grace 1s", "is drained"),
        ("agent list", "drained"),
        ("wait agent S0 --for drained", "is drained"),
        ("agent reactivate S0", "is active"),
        ("wait agent S0 --timeout 60s", "is active"),
        ("agent deactivate S0", "is deactivated"),
        ("ps --all --where state=killed --columns id,message", "web"),
    ] {
        let stdout = stdout_of(&cluster, line)?;
        ensure!(stdout.contains(expected), "{line}: {stdout}");
    }

    // A task with the ID and the version of a service instance, and no other agent to move to.
    stdout_of(&cluster, "agent reactivate S0")?;
    stdout_of(
        &cluster,
        "run -d --env=MARATHON_APP_VERSION=1 --name=shop_db.instance-7b1c0e52-1111-4222-8333-444455556666._app.1 -- sleep 1000",
    )?;
    wait_for("the instance to be listed", DEFAULT_TIMEOUT, || {
        Ok(stdout_of(&cluster, "ps")?.contains("shop_db").then_some(()))
    })?;
    // The master stands in for a service scheduler that does not answer.
    let migrate = format!(
        "agent drain S0 --migrate --no-wait --services={}",
        cluster.master.address
    );
    for (line, expected) in [
        (&*migrate, "no other agent has room"),
        ("agent drain S0 --timeout 60s", "service /shop/db goes down"),
    ] {
        let output = tepui(&cluster, line)?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success() && stderr.contains(expected),
            "{line}: {output:?}"
        );
    }
    Ok(())
}

#[test]
fn foreign_commands_get_hints_and_errors_set_exit_status() -> Result<()> {
    let cluster = cluster_with_tasks()?;
    for (line, status, expected) in [
        (
            "alloc status",
            0,
            "running the equivalent command `tepui task list`",
        ),
        ("node status -json", 0, "`tepui agent list --json`"),
        ("alloc logs done", 0, "`tepui logs done`"),
        (
            "alloc stop web",
            2,
            "no changes were made; the equivalent command is `tepui kill web`",
        ),
        ("plan web.nomad", 2, "tepui service create -f FILE"),
        ("exec -it web -- sh", 125, "not a terminal"),
        ("run -it --rm alpine sh", 2, "not a terminal"),
        ("ps --format json", 2, "--json"),
        ("explain", 0, ""),
        ("task list --where name=zz", 0, "no tasks match the filter"),
        ("frobnicate", 2, "frobnicate"),
        ("task show nobody", 3, "task \"nobody\" not found"),
        (
            "task list --where sate=running",
            2,
            "--where: unknown field \"sate\"",
        ),
        ("ps --sort sate", 2, "--sort: unknown field"),
        ("events --columns sate", 2, "--columns: unknown field"),
        (
            "wait task web --timeout 1ms",
            124,
            "timed out after 1ms waiting for task web to be terminated; it is still running",
        ),
        (
            "wait task done --for running",
            1,
            "is in terminal state finished",
        ),
        ("--context none ps", 2, "none"),
    ] {
        let output = tepui(&cluster, line)?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.code() == Some(status), "{line}: {output:?}");
        ensure!(stderr.contains(expected), "{line}: {stderr}");
    }
    ensure!(stdout_of(&cluster, "task list -q")? == "web\n");
    Ok(())
}

#[test]
fn shell_completion_offers_task_ids_and_contexts() -> Result<()> {
    let cluster = cluster_with_tasks()?;
    let complete = |words: &[&str]| -> Result<String> {
        let mut shell = Command::new(binary("tepui"));
        shell.env("XDG_CONFIG_HOME", cluster.dir());
        let output = shell.args(["complete", "--"]).args(words).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    };
    let master = format!("--master={}", cluster.master.address);
    stdout_of(&cluster, &format!("{master} context add blue"))?;
    // The first context becomes the current one, so later commands need not name it.
    for words in [
        &["tepui", "kill", "w"][..],
        &["tepui", &master, "logs", "we"],
    ] {
        // Completion gives up on a master that is slow to answer.
        wait_for("the task's ID", DEFAULT_TIMEOUT, || {
            let completions = complete(words)?;
            ensure!(completions.contains("web"), "{words:?}: {completions}");
            Ok(Some(()))
        })?;
    }
    ensure!(complete(&["tepui", "--context", "b"])?.contains("blue"));
    Ok(())
}
