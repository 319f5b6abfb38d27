//! Tests `tepui autoscaler` with real masters, and agents from the local provider.

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Output},
    time::Duration,
};
use tepui_tests::{
    cluster::{Cluster, binary, free_port, wait_for},
    http, process,
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A `tepui` process that is killed on drop. Its log is then printed, which shows if a test fails.
pub struct Process(process::Process);

impl Process {
    fn spawn(command: &mut Command, log: PathBuf) -> Result<Process> {
        // The output of an earlier process must not satisfy a wait.
        fs::write(&log, "")?;
        process::Process::spawn(command, log).map(Process)
    }

    fn wait_for_output(&self, text: &str) -> Result<()> {
        wait_for(text, TIMEOUT, || {
            Ok(self.0.output().contains(text).then_some(()))
        })
    }

    fn wait_for_success(&mut self) -> Result<()> {
        let status = self.0.wait_for_exit(TIMEOUT)?;
        ensure!(status.success(), "{status}");
        Ok(())
    }

    fn stop(&mut self) -> Result<()> {
        self.0.signal(Signal::TERM)?;
        self.wait_for_success()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        eprintln!("{}", self.0.log_tail());
    }
}

/// The `work_dir` of a local pool. Its agents are stopped on drop.
pub struct Nodes(PathBuf);

impl Nodes {
    pub fn directories(&self) -> usize {
        fs::read_dir(&self.0).map_or(0, Iterator::count)
    }

    fn agents(&self) -> Vec<Pid> {
        let flag = format!("--work_dir={}/", self.0.display());
        let all = procfs::process::all_processes().into_iter().flatten();
        let own = all.flatten().filter(|it| {
            let words = it.cmdline().unwrap_or_default();
            words.iter().any(|it| it.starts_with(&flag))
        });
        // A child has its parent's command line until it executes a program.
        let own: Vec<_> = own.filter_map(|it| it.stat().ok()).collect();
        let agents = own.iter().filter(|it| own.iter().all(|a| a.pid != it.ppid));
        agents.filter_map(|it| Pid::from_raw(it.pid)).collect()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for agent in self.agents() {
            let _ = kill_process(agent, Signal::TERM);
        }
        let _ = wait_for("the agents' exit", TIMEOUT, || {
            Ok(self.agents().is_empty().then_some(()))
        });
    }
}

fn tepui(master: SocketAddr, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary("tepui"));
    command.arg(format!("--master={master}")).args(arguments);
    command
}

fn stdout(output: Output) -> Result<String> {
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Writes a configuration with the pool `w`, and returns the flag that names it.
fn configure(dir: &Path, fields: &str) -> Result<String> {
    let path = dir.join("autoscaler.toml");
    let pool = "[[pools]]\nname = 'w'\nresources = 'cpus:4;mem:2048;disk:1024'\nmax = 3";
    fs::write(&path, format!("{pool}\n{fields}"))?;
    Ok(format!("--config={}", path.display()))
}

pub fn configure_local(dir: &Path, fields: &str) -> Result<(String, Nodes)> {
    let nodes = Nodes(dir.join("nodes"));
    let provider = format!(
        "[pools.provider]\ntype = 'local'\nwork_dir = {:?}\n\
         agent_flags = ['--containerizers=process']",
        nodes.0
    );
    Ok((configure(dir, &format!("{fields}\n{provider}"))?, nodes))
}

/// Starts an autoscaler, and returns it with the address of its metrics.
pub fn start(cluster: &Cluster, config: &str) -> Result<(Process, SocketAddr)> {
    let port = free_port()?;
    let mut command = tepui(cluster.master.address, &["autoscaler", config]);
    command.args(["--lease_ttl=4s", &format!("--port={port}")]);
    let log = cluster.dir().join(format!("autoscaler-{port}.log"));
    let process = Process::spawn(&mut command, log)?;
    Ok((process, ([127, 0, 0, 1], port).into()))
}

fn metric(address: SocketAddr, name: &str) -> Result<f64> {
    let text = http::send(address, "GET", "/metrics", &[], &[])?.text();
    let prefix = format!("tepui_autoscaler_{name} ");
    let value = text.lines().find_map(|it| it.strip_prefix(&prefix));
    Ok(value.with_context(|| format!("{name}: {text}"))?.parse()?)
}

fn wait_for_metric(address: SocketAddr, name: &str, minimum: f64) -> Result<()> {
    wait_for(name, TIMEOUT, || {
        Ok((metric(address, name)? >= minimum).then_some(()))
    })
}

/// Waits until `tepui autoscaler status` prints `text`.
fn wait_for_status(master: SocketAddr, text: &str) -> Result<()> {
    wait_for(text, TIMEOUT, || {
        let status = stdout(tepui(master, &["autoscaler", "status"]).output()?)?;
        ensure!(status.contains(text), "{status}");
        Ok(Some(()))
    })
}

/// Starts a task that prints `started`, and ends when the file `done` exists in `dir`.
fn start_task(master: SocketAddr, dir: &Path) -> Result<Process> {
    let script = r#"echo started; while [ -d "$0" ] && [ ! -e "$0/done" ]; do sleep 0.1; done"#;
    let mut command = tepui(master, &["run", "--", "sh", "-c", script]);
    Process::spawn(command.arg(dir), dir.join("run.log"))
}

#[test]
fn a_task_gets_a_node_that_a_standby_removes_when_it_is_idle() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    let master = cluster.master.address;
    let (config, nodes) = configure_local(cluster.dir(), "idle_timeout = '2s'")?;
    let (first, _) = start(&cluster, &config)?;
    let mut task = start_task(master, cluster.dir())?;
    task.wait_for_output("started\n")?;
    let agents = nodes.agents();
    ensure!(agents.len() == 1 && nodes.directories() == 1, "{agents:?}");
    wait_for_status(master, " running ")?;

    let (mut second, address) = start(&cluster, &config)?;
    wait_for("the standby's health", TIMEOUT, || {
        let response = http::send(address, "GET", "/health", &[], &[])?;
        Ok((response.status == 200).then_some(()))
    })?;
    second.wait_for_output("standing by")?;
    drop(first);
    wait_for_metric(address, r#"nodes{pool="w",state="running"}"#, 1.0)?;
    ensure!(nodes.agents() == agents);

    fs::write(cluster.dir().join("done"), "")?;
    task.wait_for_success()?;
    wait_for("the node's removal in the history", TIMEOUT, || {
        let events = stdout(tepui(master, &["events", "--json"]).output()?)?;
        Ok(events.contains("node_removed").then_some(()))
    })?;
    ensure!(nodes.agents().is_empty() && nodes.directories() == 0);
    let list = http::get(master, "/tepui/v1/list/agents?where=state!=gone")?;
    ensure!(list["matched"] == 0, "{list}");

    second.stop()?;
    wait_for("the end of the term", TIMEOUT, || {
        let status = tepui(master, &["autoscaler", "status"]).output()?;
        Ok((status.status.code() == Some(3)).then_some(()))
    })
}

#[test]
fn a_crash_during_a_creation_does_not_repeat_it() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    let requests = cluster.dir().join("requests");
    // A creation lasts as long as the test, and the node is not listed meanwhile.
    let create = r#"cat >>"$0"; while [ -e "$0" ]; do sleep 0.1; done"#;
    let create = json!(["sh", "-c", create, requests]);
    let provider = format!(
        r#"min = 1
        [pools.provider]
        type = 'command'
        create = {create}
        delete = ['true']
        list = ['echo', '{{"nodes": []}}']"#
    );
    let config = configure(cluster.dir(), &provider)?;
    let (first, _) = start(&cluster, &config)?;
    let read_request =
        || Ok::<Value, anyhow::Error>(serde_json::from_slice(&fs::read(&requests)?)?);
    let request = wait_for("the request", TIMEOUT, || read_request().map(Some))?;
    drop(first);

    let (_second, address) = start(&cluster, &config)?;
    wait_for_metric(address, "decisions_total", 5.0)?;
    let node = request["node"].as_str().context("no node")?;
    wait_for_status(cluster.master.address, node)?;
    ensure!(read_request()? == request);
    Ok(())
}

#[test]
fn refused_drains_and_failed_agents_are_explained() -> Result<()> {
    let deny = json!([{"principals": {"type": "ANY"}, "agents": {"type": "NONE"}}]);
    let cluster = Cluster::start(&[&format!("--acls={}", json!({"drain_agents": deny}))])?;
    let master = cluster.master.address;
    let (config, nodes) = configure_local(cluster.dir(), "idle_timeout = '2s'")?;
    let path = cluster.dir().join("autoscaler.toml");
    let broken = format!(
        "[[pools]]\nname = 'broken'\nresources = 'cpus:0.001;mem:1'\nmin = 1\nmax = 1\n\
         provider = {{ type = 'local', work_dir = {:?}, agent_flags = ['--colour=red'] }}",
        cluster.dir().join("broken")
    );
    fs::write(&path, format!("{}\n{broken}", fs::read_to_string(&path)?))?;
    let _autoscaler = start(&cluster, &config)?;
    fs::write(cluster.dir().join("done"), "")?;
    start_task(master, cluster.dir())?.wait_for_success()?;
    wait_for_status(master, "--colour")?;
    wait_for_status(master, "give it the ACL drain_agents")?;
    ensure!(nodes.agents().len() == 1);
    Ok(())
}

#[test]
fn dry_run_and_check_change_nothing() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    let run = |arguments: &[&str]| tepui(cluster.master.address, arguments).output();
    let (config, nodes) = configure_local(cluster.dir(), "min = 2")?;
    stdout(run(&["autoscaler", &config, "--check"])?)?;
    let plan = stdout(run(&["autoscaler", &config, "--dry-run"])?)?;
    ensure!(plan.matches("would create node w-").count() == 2, "{plan}");
    let variables = stdout(run(&["state", "list"])?)?;
    ensure!(!variables.contains("autoscaler") && !nodes.0.exists());

    let (config, _) = configure_local(cluster.dir(), "min = 4")?;
    let output = run(&["autoscaler", &config, "--check"])?;
    let names_field = String::from_utf8_lossy(&output.stderr).contains("min is 4");
    ensure!(output.status.code() == Some(2) && names_field, "{output:?}");
    Ok(())
}

#[test]
fn a_local_cluster_adds_an_agent_and_stops_it_at_exit() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let nodes = Nodes(dir.path().join("cluster/nodes"));
    let mut command = Command::new(binary("tepui"));
    command.args([
        "local",
        "--agents=0",
        "--max-agents=2",
        "--no-dns",
        "--no-lb",
    ]);
    command.args(["--containerizers=process", "--work-dir"]);
    command.arg(dir.path().join("cluster"));
    let mut local = Process::spawn(&mut command, dir.path().join("local.log"))?;
    local.wait_for_output("the cluster is up")?;
    let output = local.0.output();
    let (_, rest) = output.split_once("master   http://").context("no master")?;
    let master = rest.split(' ').next().unwrap_or_default().parse()?;
    for kind in ["service", "job"] {
        let mut list = Command::new(binary("tepui"));
        list.arg(format!("--master={master}")).args([kind, "list"]);
        let listed = list.output()?;
        ensure!(listed.status.success(), "{listed:?}");
    }
    let task = start_task(master, dir.path())?;
    task.wait_for_output("started\n")?;
    ensure!(nodes.agents().len() == 1);
    local.stop()?;
    ensure!(nodes.agents().is_empty() && nodes.directories() == 0);
    Ok(())
}
