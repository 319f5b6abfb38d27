//! End-to-end tests of a real `tepui-marathon`, from the `tepui service` CLI to running tasks.

mod autoscale;
mod beside_jobs;
mod events;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{collections::BTreeSet, process::Command};
use tepui_tests::{
    cluster::{Cluster, binary, free_port, wait_for},
    http,
    marathon::MarathonProcess,
};

const AGENT: &[&str] = &[
    "--containerizers=process",
    "--resources=cpus:4;mem:2048;disk:4096;ports:[31000-31099]",
];

/// Runs a command that must succeed and returns its stdout.
fn stdout_of(services: &MarathonProcess, cluster: &Cluster, args: &[&str]) -> Result<String> {
    let output = Command::new(binary("tepui"))
        .args(args)
        .env("TEPUI_MASTER", cluster.master.address.to_string())
        .env("TEPUI_SERVICES", services.address.to_string())
        .env("XDG_CONFIG_HOME", cluster.dir())
        .output()?;
    ensure!(output.status.success(), "{args:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Returns the IDs of all running tasks.
fn running_task_ids(services: &MarathonProcess) -> Result<BTreeSet<String>> {
    let tasks = http::get(services.address, "/v2/tasks?status=running")?;
    let tasks = tasks["tasks"].as_array().into_iter().flatten();
    Ok(tasks.map(|it| it["id"].to_string()).collect())
}

#[test]
fn service_lifecycle_survives_scheduler_crash() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let port = free_port()?;
    let services = MarathonProcess::start(&cluster, port)?;
    let file = cluster.dir().join("web.yaml");
    let web = "id: /shop/web\ncmd: echo up; exec sleep 1000\ncpus: 0.1\nmem: 16\n";
    std::fs::write(&file, web)?;
    let file = format!("--file={}", file.display());

    stdout_of(&services, &cluster, &["service", "create", &file, "--wait"])?;
    let rows = stdout_of(&services, &cluster, &["service", "list", "--json"])?;
    let rows: Value = serde_json::from_str(&rows)?;
    ensure!(
        rows[0]["id"] == "/shop/web" && rows[0]["state"] == "running",
        "{rows}"
    );
    let logs = stdout_of(&services, &cluster, &["service", "logs", "web"])?;
    ensure!(logs.contains("up"), "{logs}");
    stdout_of(
        &services,
        &cluster,
        &["service", "scale", "web", "2", "--wait"],
    )?;
    let task_ids = running_task_ids(&services)?;
    ensure!(task_ids.len() == 2, "{task_ids:?}");

    // Kill the scheduler; its successor recovers the same tasks.
    drop(services);
    let services = MarathonProcess::start(&cluster, port)?;
    ensure!(running_task_ids(&services)? == task_ids, "{task_ids:?}");

    stdout_of(
        &services,
        &cluster,
        &["service", "rollback", "web", "--wait"],
    )?;
    let app = http::get(services.address, "/v2/apps/shop/web")?;
    ensure!(app["app"]["instances"] == 1, "{app}");
    stdout_of(
        &services,
        &cluster,
        &["--yes", "service", "delete", "web", "--wait"],
    )?;
    let apps = http::get(services.address, "/v2/apps")?;
    ensure!(apps["apps"] == json!([]), "{apps}");
    Ok(())
}

/// A browser that can reach only the scheduler can read agent data about the scheduler's own tasks
/// through it, but not about those of other frameworks.
#[test]
fn web_ui_proxy_exposes_only_own_tasks() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let services = MarathonProcess::start(&cluster, free_port()?)?;
    let file = cluster.dir().join("web.yaml");
    std::fs::write(&file, "id: /web\ncmd: sleep 1000\ncpus: 0.1\nmem: 16\n")?;
    let file = format!("--file={}", file.display());
    stdout_of(&services, &cluster, &["service", "create", &file, "--wait"])?;

    let overview = http::get(services.address, "/tepui/v1/services")?;
    ensure!(overview["apps"][0]["running"] == 1, "{overview}");
    let tasks = http::get(services.address, "/v2/tasks")?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (agent, task) = (&tasks["tasks"][0]["slaveId"], &tasks["tasks"][0]["id"]);
    let (agent, task) = (text(agent), text(task));
    let runs = |framework: &str| {
        let path = format!("/tepui/v1/agents/{agent}/tepui/v1/runs");
        let query = format!("framework={framework}&executor={task}");
        http::get(services.address, &format!("{path}?{query}"))
    };
    let own_runs = runs(&text(&overview["framework"]))?;
    ensure!(
        own_runs["runs"].as_array().map(Vec::len) == Some(1),
        "{own_runs}"
    );
    ensure!(
        runs("another").is_err(),
        "another framework's tasks are exposed"
    );
    Ok(())
}

/// As in Marathon, an app may name a custom executor, which runs its task and reports its status.
#[test]
fn service_can_use_custom_executor() -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    let services = MarathonProcess::start(&cluster, free_port()?)?;
    let (file, path) = (cluster.dir().join("boxed.yaml"), binary("trial_executor"));
    let definition = format!(
        "id: /boxed\ncmd: of its own\nexecutor: {}\ncpus: 0.1\nmem: 64\n",
        path.display()
    );
    std::fs::write(&file, definition)?;
    let file = format!("--file={}", file.display());
    stdout_of(&services, &cluster, &["service", "create", &file, "--wait"])?;
    let agent = cluster.agents[0].address;
    let executors = || -> Result<Value> {
        let state = http::get(agent, "/state")?;
        Ok(state["frameworks"][0]["executors"].clone())
    };
    let running = executors()?;
    let id = running[0]["id"].as_str().unwrap_or_default();
    ensure!(id.starts_with("marathon-boxed"), "{running}");
    stdout_of(
        &services,
        &cluster,
        &["--yes", "service", "delete", "boxed", "--wait"],
    )?;
    wait_for("the executor to exit", http::DEFAULT_TIMEOUT, || {
        let remaining = executors()?;
        Ok(remaining.as_array().is_none_or(Vec::is_empty).then_some(()))
    })
}
