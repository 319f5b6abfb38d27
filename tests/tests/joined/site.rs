//! Starts servers on loopback with the certificates and flags that `tepui init` and `join` give them.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{
    fs,
    io::Write as _,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};
use tepui_auth::hosts::{Authority, Host, HostComponent, Role, id_of};
use tepui_certificates::{issue, issue_first_operator, new_authority, new_key, public_key};
use tepui_operator_api::Api;
use tepui_test_support::{ports::free_loopback_ip, process::Process};
use tepui_tests::{
    cluster::{binary, free_port, resources_with_free_ports, wait_for},
    http::DEFAULT_TIMEOUT,
};

pub struct Site {
    // Dropped before their directory.
    servers: Vec<Process>,
    pub dir: tempfile::TempDir,
    pub master: String,
    authority: Authority,
    /// All certificates are for this key.
    public_key: String,
}

fn now() -> Result<u64> {
    Ok(std::time::UNIX_EPOCH.elapsed()?.as_secs())
}

fn host(name: &str, address: IpAddr, component: HostComponent) -> Host {
    Host {
        name: name.into(),
        address,
        names: Default::default(),
        components: [component].into(),
    }
}

fn master_host() -> Host {
    host("node1", Ipv4Addr::LOCALHOST.into(), HostComponent::Master)
}

/// Runs a command to its end, with `input` as its standard input.
pub fn run(command: &mut Command, input: &str) -> Result<Output> {
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A command that fails early does not read it.
        let _ = stdin.write_all(input.as_bytes());
    }
    Ok(child.wait_with_output()?)
}

/// Returns the standard output of a command that has succeeded.
pub fn stdout(output: Output) -> Result<String> {
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}: {errors}", output.status);
    Ok(String::from_utf8(output.stdout)?)
}

impl Site {
    /// Starts the master of the host `node1`.
    pub fn start() -> Result<Site> {
        let (key, port) = (new_key()?, free_port()?);
        let mut site = Site {
            servers: Vec::new(),
            dir: tempfile::tempdir()?,
            master: format!("127.0.0.1:{port}"),
            authority: new_authority(None, 3600, now()?)?,
            public_key: public_key(&key)?,
        };
        fs::write(site.path("key"), key)?;
        fs::write(site.path("ca.pem"), &site.authority.cluster.root)?;
        let operator = issue_first_operator(&site.authority, &site.public_key, now()?)?;
        fs::write(site.path("operator.pem"), operator)?;
        let flags = format!(
            "--ip=127.0.0.1 --port={port} --raft_port=0 --work_dir=master --operators=operator \
             --tls_client_certs=optional --authenticate_agents --authenticate_http_frameworks \
             --authenticate_http_readonly --authenticate_http_readwrite \
             --gateway_services=marathon=marathon,chronos=chronos"
        );
        site.serve(&master_host(), Role::Master, &flags)?;
        let scheduler = json!({"components": ["scheduler"]});
        let enable = json!({"enable": {"grants": {"marathon": scheduler, "chronos": scheduler}}});
        wait_for("teams", DEFAULT_TIMEOUT, || {
            site.post("/tepui/v1/teams/update", &enable).map(Some)
        })?;
        site.admit(&master_host())?;
        Ok(site)
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Adds a host with an agent, and returns its address.
    pub fn add_agent(&mut self, name: &str) -> Result<String> {
        let address = IpAddr::from(free_loopback_ip()?);
        let host = host(name, address, HostComponent::Agent);
        self.admit(&host)?;
        let (master, port) = (&self.master, free_port()?);
        let resources = resources_with_free_ports("cpus:2;mem:1024;disk:1024")?;
        let work_dir = self.path(name).display().to_string();
        let flags = format!(
            "--master={master} --ip={address} --hostname={address} --port={port} \
             --work_dir={work_dir} --containerizers=process --resources={resources}"
        );
        self.serve(&host, Role::Agent, &flags)?;
        let filter = format!("--where=host={address} state=active");
        self.wait_until(&["agent", "list", "-q", &filter], |ids| !ids.is_empty())?;
        Ok(address.to_string())
    }

    pub fn add_schedulers(&mut self) -> Result<()> {
        for (role, command) in [(Role::Marathon, "service"), (Role::Chronos, "job")] {
            let (master, port, name) = (&self.master, free_port()?, role.name());
            let flags = format!(
                "--master={master} --http_address=127.0.0.1 --hostname=127.0.0.1 \
                 --http_port={port} --mesos_authentication_principal={name}"
            );
            self.serve(&master_host(), role, &flags)?;
            // Without the framework, the command would try the scheduler's default port.
            let filter = format!("--where=name={name} state=active");
            self.wait_until(&["framework", "list", "-q", &filter], |ids| !ids.is_empty())?;
            self.wait_until(&[command, "list"], |_| true)?;
        }
        Ok(())
    }

    /// Returns `tepui` with no context, and the configuration directory `home`.
    pub fn client(&self, home: &Path) -> Command {
        let mut command = Command::new(binary("tepui"));
        command.env_clear().env("XDG_CONFIG_HOME", home);
        command.current_dir(self.dir.path());
        command
    }

    /// Runs `tepui` as the operator, and returns its output.
    pub fn tepui(&self, words: &[&str]) -> Result<String> {
        let mut command = self.client(self.dir.path());
        command.args(["--yes", "--master", &self.master, "--tls_ca_file=ca.pem"]);
        command.args(["--tls_cert_file=operator.pem", "--tls_key_file=key"]);
        stdout(run(command.args(words), "")?)
    }

    pub fn json(&self, words: &[&str]) -> Result<Value> {
        let output = self.tepui(&[&["--json"], words].concat())?;
        Ok(serde_json::from_str(&output)?)
    }

    /// Repeats a command until its output is as expected, and returns that.
    pub fn wait_until(&self, words: &[&str], is_expected: impl Fn(&str) -> bool) -> Result<String> {
        wait_for(&words.join(" "), DEFAULT_TIMEOUT, || {
            let output = self.tepui(words)?;
            ensure!(is_expected(&output), "{output}");
            Ok(Some(output))
        })
    }

    fn post(&self, path: &str, body: &Value) -> Result<String> {
        let tls = tepui_tls::Client::new(self.path("ca.pem"))
            .with_client_cert(self.path("operator.pem"), self.path("key"));
        let api = Api::new([&self.master])?.tls(&tls)?;
        Ok(tokio::runtime::Runtime::new()?.block_on(api.post(path, body))?)
    }

    fn admit(&self, host: &Host) -> Result<()> {
        let fields = json!({"id": id_of(&host.name), "host": host, "authority": self.authority});
        self.post("/tepui/v1/hosts/update", &json!({ "init": fields }))?;
        Ok(())
    }

    fn serve(&mut self, host: &Host, role: Role, flags: &str) -> Result<()> {
        let keys = [(role, self.public_key.clone())].into();
        let issued = issue(&self.authority, (&id_of(&host.name), host), &keys, now()?)?;
        let name = format!("{}-{}", host.name, role.name());
        let certificate = format!("{name}.pem");
        fs::write(self.path(&certificate), &issued.certificates[&role])?;
        let mut command = Command::new(binary("tepui"));
        command.current_dir(self.dir.path());
        command.args(["server", role.name()]).args(flags.split(' '));
        for (flag, file) in [("ca", "ca.pem"), ("cert", &certificate), ("key", "key")] {
            command.arg(format!("--tls_{flag}_file={}", self.path(file).display()));
        }
        let log = self.path(&format!("{name}.log"));
        self.servers.push(Process::spawn(&mut command, log)?);
        Ok(())
    }
}
