//! A cluster with accounts and both schedulers, and its clients.

use anyhow::{Context, Result, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::Value;
use std::{
    fs, io::Write as _, net::SocketAddr, os::unix::fs::PermissionsExt, path::Path, process::Command,
};
use tepui_tests::{
    cluster::{Cluster, binary, free_port, resources_with_free_ports, wait_for},
    http::{self, DEFAULT_TIMEOUT, Response, StreamingResponse},
    scheduler_process::SchedulerProcess,
};

const ACCOUNTS: [&str; 8] = [
    "ops",
    "bob",
    "agent",
    "marathon",
    "chronos",
    "lb",
    "dns",
    "autoscaler",
];

/// Writes a file that only its owner can read, and returns the flag that names it.
pub fn private_file(dir: &Path, flag: &str, content: &str) -> Result<String> {
    let (mut file, path) = tempfile::NamedTempFile::new_in(dir)?.keep()?;
    file.write_all(content.as_bytes())?;
    Ok(format!("--{flag}={}", path.display()))
}

/// Checks a response's status and a part of its body.
pub fn expect(response: Response, status: u16, text: &str) -> Result<()> {
    let (actual, body) = (response.status, response.text());
    ensure!(
        actual == status && body.contains(text),
        "expected {status} {text:?}, got {actual} {body}"
    );
    Ok(())
}

/// A client of one port. Without a name, its secret is a token. Without both, it is anonymous.
#[derive(Clone)]
pub struct Client {
    pub address: SocketAddr,
    name: String,
    secret: String,
}

impl Client {
    pub fn new(address: SocketAddr, name: &str, secret: &str) -> Client {
        let (name, secret) = (name.to_owned(), secret.to_owned());
        Client {
            address,
            name,
            secret,
        }
    }

    pub fn account(address: SocketAddr, name: &str) -> Client {
        Client::new(address, name, &format!("secret-of-{name}"))
    }

    pub fn at(&self, address: SocketAddr) -> Client {
        Client {
            address,
            ..self.clone()
        }
    }

    pub fn authorization(&self) -> Option<String> {
        match (&*self.name, &*self.secret) {
            (_, "") => None,
            ("", token) => Some(format!("Bearer {token}")),
            (name, secret) => Some(format!(
                "Basic {}",
                BASE64_STANDARD.encode(format!("{name}:{secret}"))
            )),
        }
    }

    fn request(&self, method: &str, path: &str, accept: &str, body: &Value) -> Vec<u8> {
        let authorization = self.authorization();
        let mut headers = vec![("Content-Type", "application/json"), ("Accept", accept)];
        headers.extend(authorization.as_deref().map(|it| ("Authorization", it)));
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        http::request_bytes(method, path, &headers, body.as_bytes())
    }

    pub fn send(&self, method: &str, path: &str, body: &Value) -> Result<Response> {
        let request = self.request(method, path, "*/*", body);
        http::exchange(self.address, &request)?.context("no response")
    }

    pub fn get(&self, path: &str) -> Result<Response> {
        self.send("GET", path, &Value::Null)
    }

    /// Sends a request, and returns the response as soon as its head has arrived.
    pub fn open(
        &self,
        method: &str,
        path: &str,
        accept: &str,
        body: &Value,
    ) -> Result<StreamingResponse> {
        StreamingResponse::open(self.address, &self.request(method, path, accept, body))
    }

    pub fn stream(&self, path: &str) -> Result<StreamingResponse> {
        let stream = self.open("GET", path, "text/event-stream", &Value::Null)?;
        ensure!(stream.status == 200, "{path}: {}", stream.status);
        Ok(stream)
    }

    pub fn wait_for_status(&self, path: &str, status: u16) -> Result<()> {
        wait_for(path, DEFAULT_TIMEOUT, || {
            expect(self.get(path)?, status, "").map(Some)
        })
    }

    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(binary("tepui"));
        command.arg(format!("--master={}", self.address));
        command
            .env("TEPUI_PRINCIPAL", &self.name)
            .env("TEPUI_SECRET", &self.secret);
        command.args(line.split_whitespace());
        command
    }

    /// Runs a command that must succeed, and returns its output.
    pub fn run(&self, line: &str) -> Result<String> {
        let output = self.command(line).output()?;
        ensure!(
            output.status.success(),
            "{line}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8(output.stdout)?)
    }

    pub fn json(&self, line: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.run(&format!("--json {line}"))?)?)
    }

    /// Runs a command that must fail and print `reason`.
    pub fn refused(&self, line: &str, reason: &str) -> Result<()> {
        let output = self.command(line).output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(
            !output.status.success() && text.contains(reason),
            "{line}: expected {reason:?}, got {text}"
        );
        Ok(())
    }
}

fn start_scheduler(
    cluster: &Cluster,
    files: &Path,
    name: &str,
    more: &[&str],
) -> Result<SchedulerProcess> {
    let principal = format!("--mesos_authentication_principal={name}");
    let secret = format!("secret-of-{name}");
    let secret = private_file(files, "mesos_authentication_secret_file", &secret)?;
    let flags = [&["--http_address=127.0.0.1", &principal, &secret], more].concat();
    let (program, master) = (format!("tepui-{name}"), cluster.master.address.to_string());
    SchedulerProcess::spawn(&program, cluster.dir(), &master, free_port()?, &flags)
}

/// One master with accounts, and an agent and two schedulers whose own ports have none.
pub struct Site {
    pub ops: Client,
    pub marathon: SchedulerProcess,
    pub chronos: SchedulerProcess,
    cluster: Cluster,
    /// The second is `--resources`.
    pub agent_flags: Vec<String>,
    files: tempfile::TempDir,
}

impl Site {
    pub fn start() -> Result<Site> {
        Site::start_with("process", &[])
    }

    pub fn start_with(containerizers: &str, scheduler_flags: &[&str]) -> Result<Site> {
        let containerizers = format!("--containerizers={containerizers}");
        Site::start_with_agent(&[&containerizers], scheduler_flags)
    }

    pub fn start_with_agent(own_flags: &[&str], scheduler_flags: &[&str]) -> Result<Site> {
        Site::start_with_master(&["--strict_shares"], own_flags, scheduler_flags)
    }

    /// Starts a master with the defaults that an upgrade leaves.
    pub fn start_upgraded() -> Result<Site> {
        Site::start_with_master(
            &["--strict_shares=false"],
            &["--containerizers=process"],
            &[],
        )
    }

    pub fn start_with_master(
        master_flags: &[&str],
        own_flags: &[&str],
        scheduler_flags: &[&str],
    ) -> Result<Site> {
        let files = tempfile::tempdir()?;
        let file = |flag, content: &str| private_file(files.path(), flag, content);
        let accounts = ACCOUNTS.map(|it| format!("{it} secret-of-{it}\n")).concat();
        let credentials = file("credentials", &accounts)?;
        let mut cluster =
            Cluster::start(&[&[&credentials, "--operators=ops"], master_flags].concat())?;
        // The teams' users must reach their sandboxes.
        fs::set_permissions(cluster.dir(), fs::Permissions::from_mode(0o755))?;
        let mut agent_flags = vec![
            file("credential", "agent secret-of-agent")?,
            resources_with_free_ports("cpus:8;mem:2048;disk:1000")?,
        ];
        agent_flags.extend(own_flags.iter().map(|flag| (*flag).to_owned()));
        cluster.start_agent(&Vec::from_iter(agent_flags.iter().map(String::as_str)))?;
        let master = cluster.master.address;
        let scheduler = |name: &str, more: &[&str]| {
            start_scheduler(
                &cluster,
                files.path(),
                name,
                &[more, scheduler_flags].concat(),
            )
        };
        let marathon = scheduler("marathon", &["--enable_features=secrets,gpu_resources"])?;
        let chronos = scheduler("chronos", &[])?;
        let ops = Client::account(master, "ops");
        ops.wait_for_status("/service/marathon/v2/apps", 200)?;
        ops.wait_for_status("/service/chronos/v1/scheduler/jobs", 200)?;
        wait_for("the agent", DEFAULT_TIMEOUT, || {
            Ok((ops.get("/slaves")?.json()?["slaves"][0]["active"] == true).then_some(()))
        })?;
        Ok(Site {
            ops,
            marathon,
            chronos,
            cluster,
            agent_flags,
            files,
        })
    }

    /// Runs the commands of the manual, and returns the tokens of `shop` and `lab`.
    pub fn enable_teams(&self) -> Result<(Client, Client)> {
        self.ops.run("auth enable")?;
        self.ops
            .run("team create shop --cpus 1 --mem 1G --hosts *.shop.example,shop.example")?;
        self.ops.run("team create lab --cpus 4")?;
        Ok((self.token("shop/ci")?, self.token("lab/ci")?))
    }

    pub fn token(&self, arguments: &str) -> Result<Client> {
        let token = self.ops.run(&format!("token create {arguments}"))?;
        Ok(Client::new(self.ops.address, "", token.trim()))
    }

    pub fn account(&self, name: &str) -> Client {
        Client::account(self.ops.address, name)
    }

    pub fn anonymous(&self) -> Client {
        Client::new(self.ops.address, "", "")
    }

    pub fn agent(&self) -> SocketAddr {
        self.cluster.agents[0].address
    }

    pub fn agent_dir(&self) -> std::path::PathBuf {
        self.cluster.dir().join("agent-0")
    }

    pub fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    /// Adds an agent, and returns its ID once it is active.
    pub fn add_agent(&mut self) -> Result<String> {
        self.add_agent_with(&resources_with_free_ports("cpus:8;mem:2048;disk:1000")?)
    }

    /// Like [`Site::add_agent`], with this `--resources` flag.
    pub fn add_agent_with(&mut self, resources: &str) -> Result<String> {
        let mut flags = Vec::from_iter(self.agent_flags.iter().map(String::as_str));
        flags[1] = resources;
        let index = self.cluster.start_agent(&flags)?;
        wait_for("the new agent", DEFAULT_TIMEOUT, || {
            let all = self.ops.get("/slaves")?.json()?;
            let agent = &all["slaves"][index];
            Ok(agent["id"]
                .as_str()
                .filter(|_| agent["active"] == true)
                .map(str::to_owned))
        })
    }

    /// Kills the job scheduler, and starts another with these flags.
    pub fn replace_chronos(&mut self, flags: &[&str]) -> Result<()> {
        self.chronos.kill()?;
        self.chronos = start_scheduler(&self.cluster, self.files.path(), "chronos", flags)?;
        self.ops
            .wait_for_status("/service/chronos/v1/scheduler/jobs", 200)
    }

    /// Starts the agent again in its work directory, and does not wait for it to register.
    pub fn respawn_agent(&mut self) -> Result<()> {
        let flags = Vec::from_iter(self.agent_flags.iter().map(String::as_str));
        self.cluster.respawn_agent(0, &flags)
    }

    /// Kills the master, and restarts the agent in its work directory.
    pub fn restart_agent_alone(&mut self) -> Result<()> {
        self.cluster.master.kill()?;
        let flags = Vec::from_iter(self.agent_flags.iter().map(String::as_str));
        self.cluster.respawn_agent(0, &flags)
    }
}
