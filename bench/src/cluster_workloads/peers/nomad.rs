//! Nomad's side: three servers and a client, driven through the HTTP API.

use super::{
    nomad_config::{self, AgentPorts},
    scope::RunScope,
    system::{COMMAND, SERVERS, System, TASK_MEMORY_MB, TaskKind, send},
};
use crate::{
    cluster_workloads::{
        containers::LABEL,
        external::{find_program, http_client},
        wait::wait_for,
    },
    docker::DEFAULT_IMAGE,
};
use anyhow::{Context as _, Result, bail, ensure};
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::OnceLock,
};

/// The name of each job's only group, and of its only task.
const GROUP: &str = "main";

static VERSION: OnceLock<String> = OnceLock::new();

/// Returns whether a Nomad process runs on this host.
pub(super) fn is_running() -> Result<bool> {
    let mut processes = procfs::process::all_processes()?.flatten();
    Ok(processes.any(|it| {
        it.stat()
            .is_ok_and(|it| it.comm == "nomad" && it.state != 'Z')
    }))
}

pub(super) fn find_nomad() -> Result<PathBuf> {
    find_program("nomad").context(
        "peers needs Nomad; install it with `micromamba create -p DIR -c conda-forge nomad`, and \
         set NOMAD=DIR/bin/nomad",
    )
}

/// Returns Nomad's version, once a cluster has started.
pub(super) fn version() -> Option<&'static str> {
    VERSION.get().map(String::as_str)
}

/// A server or a client. The [`RunScope`] ends its process.
struct NomadAgent {
    process: Child,
    dir: PathBuf,
}

impl NomadAgent {
    fn create(dir: PathBuf, config: &str) -> Result<NomadAgent> {
        fs::create_dir(&dir)?;
        fs::write(dir.join("agent.hcl"), config)?;
        let process = NomadAgent::spawn(&dir)?;
        Ok(NomadAgent { process, dir })
    }

    fn spawn(dir: &Path) -> Result<Child> {
        let log = File::create(dir.join("agent.log"))?;
        let mut command = Command::new(find_nomad()?);
        command
            .args(["agent", "-config"])
            .arg(dir.join("agent.hcl"));
        // Variables such as `CONSUL_HTTP_ADDR` or `HTTP_PROXY` could point Nomad at other hosts.
        command.env_clear().stdin(Stdio::null());
        command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command.env("CHECKPOINT_DISABLE", "1");
        // Nomad's helper processes create their sockets there.
        command.env("TMPDIR", dir);
        command.stdout(log.try_clone()?).stderr(log);
        command.spawn().context("failed to start Nomad")
    }

    fn ensure_running(&mut self) -> Result<()> {
        if let Some(status) = self.process.try_wait()? {
            let log = fs::read_to_string(self.dir.join("agent.log"))?;
            bail!("Nomad ended with {status}; its log:\n{log}");
        }
        Ok(())
    }
}

pub(super) struct Nomad {
    http: reqwest::Client,
    /// The only task of every job.
    task: Value,
    server_ports: Vec<AgentPorts>,
    /// The servers, and then the client.
    agents: Vec<NomadAgent>,
}

impl Nomad {
    fn url(&self, server: usize, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.server_ports[server].http)
    }

    async fn get(&self, path: &str) -> Result<Value> {
        send(self.http.get(self.url(0, path))).await
    }

    /// Returns an error with the log of an agent that has exited.
    fn ensure_running(&mut self) -> Result<()> {
        let mut agents = self.agents.iter_mut();
        agents.try_for_each(NomadAgent::ensure_running)
    }
}

impl System for Nomad {
    const IS_BASELINE: bool = true;

    async fn start(scope: &RunScope, kind: TaskKind) -> Result<Nomad> {
        let mut server_ports = AgentPorts::unused(SERVERS + 1)?;
        let client_ports = server_ports.remove(SERVERS);
        let mut agents = Vec::new();
        for (index, ports) in server_ports.iter().enumerate() {
            let dir = scope.dir().join(format!("server-{index}"));
            let config = nomad_config::server(&dir, *ports, &server_ports);
            agents.push(NomadAgent::create(dir, &config)?);
        }
        let dir = scope.dir().join("client");
        let config = nomad_config::client(&dir, client_ports, &server_ports, kind);
        agents.push(NomadAgent::create(dir, &config)?);
        let mut nomad = Nomad {
            http: http_client()?,
            task: task(scope, kind),
            server_ports,
            agents,
        };
        wait_for("Nomad's client to register", async || {
            if nomad.ensure_running().is_err() {
                // Ends the wait; the error is returned below.
                return Ok(true);
            }
            nomad.stable_leader().await?;
            let node = &nomad.get("/v1/nodes").await?[0];
            if let Some(version) = node["Version"].as_str() {
                VERSION.get_or_init(|| version.to_owned());
            }
            let driver = &node["Drivers"][nomad_config::driver(kind)];
            Ok(node["Status"] == "ready" && driver["Healthy"] == true)
        })
        .await?;
        nomad.ensure_running()?;
        Ok(nomad)
    }

    fn create_service(&self, server: usize, name: &str, instances: u64) -> RequestBuilder {
        let group = json!({
            "Name": GROUP, "Count": instances, "Tasks": [self.task],
            // The minimum. By default, each instance would reserve 300 MB of the disk.
            "EphemeralDisk": {"SizeMB": 10},
        });
        let job = json!({"ID": name, "Type": "service", "TaskGroups": [group]});
        let request = self.http.post(self.url(server, "/v1/jobs"));
        request.json(&json!({"Job": job}))
    }

    async fn running_instances(&self, name: &str) -> Result<u64> {
        // With `stale`, a follower answers from its own state and does not ask the leader.
        let summary = self.get(&format!("/v1/job/{name}/summary?stale")).await?;
        let running = summary["Summary"][GROUP]["Running"].as_u64();
        running.with_context(|| format!("no count of running allocations in {summary}"))
    }

    async fn stable_leader(&self) -> Result<usize> {
        let health = self.get("/v1/operator/autopilot/health").await?;
        ensure!(health["FailureTolerance"] == 1, "not healthy: {health}");
        let leader = self.get("/v1/status/leader").await?;
        let is_leader = |it: &AgentPorts| leader == format!("127.0.0.1:{}", it.rpc);
        let index = self.server_ports.iter().position(is_leader);
        index.with_context(|| format!("unknown leader {leader}"))
    }

    fn kill_server(&mut self, index: usize) -> Result<()> {
        let process = &mut self.agents[index].process;
        process.kill()?;
        process.wait()?;
        Ok(())
    }

    async fn restart_server(&mut self, index: usize) -> Result<()> {
        let server = &mut self.agents[index];
        server.process = NomadAgent::spawn(&server.dir)?;
        wait_for(
            "the restarted Nomad server to find the leader",
            async || {
                let leader =
                    send(self.http.get(self.url(index, "/v1/status/leader?stale"))).await?;
                Ok(leader != "")
            },
        )
        .await
    }
}

fn task(scope: &RunScope, kind: TaskKind) -> Value {
    let mut config = json!({"command": COMMAND[0], "args": COMMAND[1..]});
    if kind == TaskKind::Docker {
        config["image"] = json!(DEFAULT_IMAGE);
        config["network_mode"] = json!("host");
        config["labels"] = json!([{LABEL: scope.id()}]);
    }
    json!({
        "Name": GROUP, "Driver": nomad_config::driver(kind), "Config": config,
        "Resources": {"CPU": 100, "MemoryMB": TASK_MEMORY_MB},
        // The logs must fit into the group's disk.
        "LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1},
    })
}
