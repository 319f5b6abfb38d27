//! Tests HAProxy as a load balancer for a service, with its backends synced from the Marathon API.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs::File,
    io::{Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, SocketAddr},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    thread,
    time::Duration,
};
use tepui_tests::{
    cluster::{self, free_port, wait_for},
    http,
    marathon::MarathonProcess,
    masters::MultiMasterCluster,
};

const INSTANCES: u64 = 20;
/// Number of HAProxy server slots; more than the peak number of tasks.
const SERVER_SLOTS: u16 = 60;
/// An upgrade with all its failovers takes about 10 s, and many times longer when many tests run
/// concurrently.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(150);
/// Delay between the requests of one client.
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);
/// Interval for polling the task list.
const SYNC_INTERVAL: Duration = Duration::from_millis(50);

/// An HAProxy process, killed on drop.
struct HaProxy {
    child: Child,
    address: SocketAddr,
    socket: PathBuf,
    /// The server slot of each task port.
    slots: BTreeMap<u64, u16>,
}

impl Drop for HaProxy {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl HaProxy {
    fn start(dir: &Path) -> Result<HaProxy> {
        if Command::new("haproxy").arg("-v").output().is_err() {
            cluster::install_packages(&["haproxy"])?;
        }
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
        let socket = dir.join("haproxy.sock");
        let file = dir.join("haproxy.cfg");
        // Requests are read-only, so one that is lost with a dying task can be retried on another.
        let config = format!(
            "global
  stats socket {} level admin
defaults
  mode http
  timeout connect 1s
  timeout client 20s
  timeout server 20s
  retries 5
  option redispatch 1
  retry-on all-retryable-errors
frontend web
  bind {address}
  default_backend web
backend web
  server-template task {SERVER_SLOTS} 127.0.0.1:1 check inter 500ms fall 1 disabled
",
            socket.display()
        );
        std::fs::write(&file, config)?;
        let child = Command::new("haproxy")
            .arg("-db")
            .arg("-f")
            .arg(&file)
            .stdout(Stdio::null())
            .stderr(File::create(dir.join("haproxy.log"))?)
            .spawn()?;
        let balancer = HaProxy {
            child,
            address,
            socket,
            slots: BTreeMap::new(),
        };
        wait_for("HAProxy", http::DEFAULT_TIMEOUT, || {
            balancer.admin_command("show info").map(Some)
        })?;
        Ok(balancer)
    }

    /// Sends commands to HAProxy's admin socket and returns the response.
    fn admin_command(&self, commands: &str) -> Result<String> {
        let mut admin_socket = UnixStream::connect(&self.socket)?;
        writeln!(admin_socket, "{commands}")?;
        admin_socket.shutdown(Shutdown::Write)?;
        let mut response = String::new();
        admin_socket.read_to_string(&mut response)?;
        Ok(response)
    }

    /// Makes the tasks on these ports the only enabled backends.
    fn set_backends(&mut self, ports: &[u64]) -> Result<()> {
        let removed = self.slots.keys().filter(|it| !ports.contains(it));
        for port in removed.copied().collect::<Vec<_>>() {
            if let Some(slot) = self.slots.remove(&port) {
                self.admin_command(&format!("set server web/task{slot} state maint"))?;
            }
        }
        for port in ports {
            if self.slots.contains_key(port) {
                continue;
            }
            let used_slots: Vec<u16> = self.slots.values().copied().collect();
            let slot = (1..=SERVER_SLOTS).find(|it| !used_slots.contains(it));
            let slot = slot.context("more tasks than server slots")?;
            let server = format!("set server web/task{slot}");
            self.admin_command(&format!(
                "{server} addr 127.0.0.1 port {port}; {server} state ready"
            ))?;
            self.slots.insert(*port, slot);
        }
        Ok(())
    }
}

/// Returns the ports of the healthy tasks, according to the first Marathon instance that responds.
fn healthy_ports(marathons: &[SocketAddr]) -> Option<Vec<u64>> {
    let tasks = |it: &SocketAddr| http::get(*it, "/v2/tasks?status=running").ok();
    let tasks = marathons.iter().find_map(tasks)?;
    let is_alive = |task: &&Value| {
        let checks = task["healthCheckResults"].as_array();
        checks.is_some_and(|it| !it.is_empty() && it.iter().all(|it| it["alive"] == true))
    };
    let tasks = tasks["tasks"].as_array()?.iter().filter(is_alive);
    Some(tasks.filter_map(|it| it["ports"][0].as_u64()).collect())
}

/// State shared by the client threads and the backend sync thread.
#[derive(Default)]
struct LoadGenerator {
    stopped: AtomicBool,
    response_count: AtomicU64,
}

impl LoadGenerator {
    /// Sends requests until stopped, or until one fails.
    fn send_requests(&self, address: SocketAddr) -> Result<()> {
        while !self.stopped.load(Relaxed) {
            let response = http::send(address, "GET", "/", &[], b"")?;
            ensure!(response.status == 200, "{response:?}");
            self.response_count.fetch_add(1, Relaxed);
            thread::park_timeout(REQUEST_INTERVAL);
        }
        Ok(())
    }

    /// Keeps HAProxy's backends in sync with the Marathon API until stopped.
    fn sync_backends(&self, balancer: &mut HaProxy, marathons: &[SocketAddr]) -> Result<()> {
        while !self.stopped.load(Relaxed) {
            if let Some(ports) = healthy_ports(marathons) {
                balancer.set_backends(&ports)?;
            }
            thread::park_timeout(SYNC_INTERVAL);
        }
        Ok(())
    }
}

/// Returns an app whose tasks ignore `SIGTERM` and serve until `SIGKILL`, like a server that drains
/// its connections. A request cannot be retried if the task dies between the response headers and
/// the body.
fn web_app(content: &str) -> Value {
    let serve = "exec busybox httpd -f -p 127.0.0.1:$PORT0";
    json!({
        "id": "/web",
        "cmd": format!("trap '' TERM; echo {content} > index.html; {serve}"),
        "cpus": 0.1,
        "mem": 16,
        "instances": INSTANCES,
        "healthChecks": [{"protocol": "MESOS_HTTP", "path": "/", "portIndex": 0, "intervalSeconds": 1, "delaySeconds": 0}],
        "upgradeStrategy": {"minimumHealthCapacity": 1, "maximumOverCapacity": 0.25},
    })
}

/// Waits until the deployment has finished and all instances are healthy.
fn wait_for_deployment(marathon: &MarathonProcess) -> Result<()> {
    wait_for("all instances", UPGRADE_TIMEOUT, || {
        let app = http::get(marathon.address, "/v2/apps/web")?["app"].take();
        let is_idle = app["deployments"].as_array().is_some_and(Vec::is_empty);
        Ok((is_idle && app["tasksHealthy"] == INSTANCES).then_some(()))
    })
}

#[test]
fn no_request_fails_during_rolling_upgrade_with_failovers() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    let agents: Vec<String> = (0..3)
        .map(|it| {
            format!(
                "--resources=cpus:8;mem:2048;ports:[{}-{}]",
                30000 + 20 * it,
                30019 + 20 * it
            )
        })
        .collect();
    for resources in &agents {
        masters.add_agent(&["--containerizers=process", resources])?;
    }
    let start = || MarathonProcess::spawn(masters.dir(), &masters.addresses(), free_port()?, &[]);
    let mut marathons = vec![start()?, start()?];
    marathons[0].wait_for_leader()?;
    marathons[0].request("POST", "/v2/apps", &web_app("one"))?;
    wait_for_deployment(&marathons[0])?;

    let addresses: Vec<SocketAddr> = marathons.iter().map(|it| it.address).collect();
    let mut balancer = HaProxy::start(masters.dir())?;
    balancer.set_backends(&healthy_ports(&addresses).context("tasks")?)?;
    let (load, address) = (LoadGenerator::default(), balancer.address);
    thread::scope(|scope| {
        let balancing = scope.spawn(|| load.sync_backends(&mut balancer, &addresses));
        let clients = [(); 2].map(|()| scope.spawn(|| load.send_requests(address)));
        let upgraded = upgrade_with_failures(&mut masters, &mut marathons, &agents);
        let content = http::send(address, "GET", "/", &[], b"").map(|it| it.text());
        load.stopped.store(true, Relaxed);
        for client in clients {
            client
                .join()
                .expect("client thread panicked")
                .context("a request failed")?;
        }
        balancing.join().expect("backend sync thread panicked")?;
        upgraded?;
        ensure!(content? == "two\n", "an old task is still serving");
        Ok(())
    })?;
    let response_count = load.response_count.load(Relaxed);
    ensure!(
        response_count > 100,
        "too little load: only {response_count} responses"
    );
    Ok(())
}

/// Replaces all tasks while killing the leading master, the leading `tepui-marathon` and an agent.
fn upgrade_with_failures(
    masters: &mut MultiMasterCluster,
    marathons: &mut Vec<MarathonProcess>,
    agents: &[String],
) -> Result<()> {
    marathons[0].request("PUT", "/v2/apps/web", &web_app("two"))?;
    let leader = http::get(marathons[0].address, "/v2/leader")?;
    let is_leader = |it: &MarathonProcess| leader["leader"] == it.address.to_string();
    let leader = marathons
        .iter()
        .position(is_leader)
        .context("no Marathon instance is the leader")?;
    masters.kill(masters.wait_for_leader()?)?;
    masters.agents[0].kill()?;
    drop(marathons.remove(leader));
    // The agent's tasks kept running, and only the agent can kill them.
    masters.restart_agent(0, &["--containerizers=process", &agents[0]])?;
    wait_for_deployment(&marathons[0])
}
