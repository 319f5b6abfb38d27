//! HAProxy in front of a service, with the tasks in it that Marathon's API names.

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
    masters::Masters,
    marathon::Services,
};

const INSTANCES: u64 = 20;
/// HAProxy's places for tasks: more than there ever are.
const PLACES: u16 = 60;
/// A whole upgrade with everything that dies meanwhile takes some 10 s, and many times as long where many
/// tests run.
const PATIENCE: Duration = Duration::from_secs(150);
/// Between two requests of one client.
const PAUSE: Duration = Duration::from_millis(5);
/// Between two looks at the tasks.
const LOOK: Duration = Duration::from_millis(50);

/// Ended with its test.
struct Balancer {
    child: Child,
    address: SocketAddr,
    socket: PathBuf,
    /// The place of each port.
    places: BTreeMap<u64, u16>,
}

impl Drop for Balancer {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Balancer {
    fn start(folder: &Path) -> Result<Balancer> {
        if Command::new("haproxy").arg("-v").output().is_err() {
            cluster::install(&["haproxy"])?;
        }
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?));
        let socket = folder.join("haproxy.sock");
        let file = folder.join("haproxy.cfg");
        // A request that a task took with it is sent to another one: it only reads.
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
  server-template task {PLACES} 127.0.0.1:1 check inter 500ms fall 1 disabled
",
            socket.display()
        );
        std::fs::write(&file, config)?;
        let child = Command::new("haproxy")
            .arg("-db")
            .arg("-f")
            .arg(&file)
            .stdout(Stdio::null())
            .stderr(File::create(folder.join("haproxy.log"))?)
            .spawn()?;
        let balancer = Balancer {
            child,
            address,
            socket,
            places: BTreeMap::new(),
        };
        wait_for("HAProxy", http::PATIENCE, || {
            balancer.tell("show info").map(Some)
        })?;
        Ok(balancer)
    }

    /// Says something at its door for operators.
    fn tell(&self, commands: &str) -> Result<String> {
        let mut door = UnixStream::connect(&self.socket)?;
        writeln!(door, "{commands}")?;
        door.shutdown(Shutdown::Write)?;
        let mut answer = String::new();
        door.read_to_string(&mut answer)?;
        Ok(answer)
    }

    /// Has these tasks in it and no others.
    fn keep(&mut self, ports: &[u64]) -> Result<()> {
        let gone = self.places.keys().filter(|it| !ports.contains(it));
        for port in gone.copied().collect::<Vec<_>>() {
            if let Some(place) = self.places.remove(&port) {
                self.tell(&format!("set server web/task{place} state maint"))?;
            }
        }
        for port in ports {
            if self.places.contains_key(port) {
                continue;
            }
            let taken: Vec<u16> = self.places.values().copied().collect();
            let place = (1..=PLACES).find(|it| !taken.contains(it));
            let place = place.context("more tasks than places")?;
            let server = format!("set server web/task{place}");
            self.tell(&format!(
                "{server} addr 127.0.0.1 port {port}; {server} state ready"
            ))?;
            self.places.insert(*port, place);
        }
        Ok(())
    }
}

/// Ports of the tasks that are healthy, as the first of these says it that answers.
fn healthy(services: &[SocketAddr]) -> Option<Vec<u64>> {
    let tasks = |it: &SocketAddr| http::get(*it, "/v2/tasks?status=running").ok();
    let tasks = services.iter().find_map(tasks)?;
    let is_alive = |task: &&Value| {
        let checks = task["healthCheckResults"].as_array();
        checks.is_some_and(|it| !it.is_empty() && it.iter().all(|it| it["alive"] == true))
    };
    let tasks = tasks["tasks"].as_array()?.iter().filter(is_alive);
    Some(tasks.filter_map(|it| it["ports"][0].as_u64()).collect())
}

/// What clients do and see until the end.
#[derive(Default)]
struct Load {
    over: AtomicBool,
    answered: AtomicU64,
}

impl Load {
    /// Asks on and on; the first request that fails is the end of it.
    fn ask(&self, address: SocketAddr) -> Result<()> {
        while !self.over.load(Relaxed) {
            let answer = http::send(address, "GET", "/", &[], b"")?;
            ensure!(answer.status == 200, "{answer:?}");
            self.answered.fetch_add(1, Relaxed);
            thread::park_timeout(PAUSE);
        }
        Ok(())
    }

    /// Keeps a balancer as the API says.
    fn balance(&self, balancer: &mut Balancer, services: &[SocketAddr]) -> Result<()> {
        while !self.over.load(Relaxed) {
            if let Some(ports) = healthy(services) {
                balancer.keep(&ports)?;
            }
            thread::park_timeout(LOOK);
        }
        Ok(())
    }
}

/// A task answers until it is killed for good, as one that drains its connections does: what dies between the
/// head of an answer and its body cannot be asked again.
fn app(word: &str) -> Value {
    let serve = "exec busybox httpd -f -p 127.0.0.1:$PORT0";
    json!({
        "id": "/web",
        "cmd": format!("trap '' TERM; echo {word} > index.html; {serve}"),
        "cpus": 0.1,
        "mem": 16,
        "instances": INSTANCES,
        "healthChecks": [{"protocol": "MESOS_HTTP", "path": "/", "portIndex": 0, "intervalSeconds": 1, "delaySeconds": 0}],
        "upgradeStrategy": {"minimumHealthCapacity": 1, "maximumOverCapacity": 0.25},
    })
}

/// Waits until everything is as the last change wanted it.
fn wait_for_all(services: &Services) -> Result<()> {
    wait_for("all instances", PATIENCE, || {
        let app = http::get(services.address, "/v2/apps/web")?["app"].take();
        let is_idle = app["deployments"].as_array().is_some_and(Vec::is_empty);
        Ok((is_idle && app["tasksHealthy"] == INSTANCES).then_some(()))
    })
}

#[test]
fn no_request_fails_while_a_service_is_upgraded_and_leaders_die() -> Result<()> {
    let mut masters = Masters::start(3, &[])?;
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
    let start = || Services::run(masters.folder(), &masters.addresses(), free_port()?, &[]);
    let mut services = vec![start()?, start()?];
    services[0].wait()?;
    services[0].ask("POST", "/v2/apps", &app("one"))?;
    wait_for_all(&services[0])?;

    let addresses: Vec<SocketAddr> = services.iter().map(|it| it.address).collect();
    let mut balancer = Balancer::start(masters.folder())?;
    balancer.keep(&healthy(&addresses).context("tasks")?)?;
    let (load, address) = (Load::default(), balancer.address);
    thread::scope(|scope| {
        let balancing = scope.spawn(|| load.balance(&mut balancer, &addresses));
        let clients = [(); 2].map(|()| scope.spawn(|| load.ask(address)));
        let upgraded = upgrade(&mut masters, &mut services, &agents);
        let word = http::send(address, "GET", "/", &[], b"").map(|it| it.text());
        load.over.store(true, Relaxed);
        for client in clients {
            client
                .join()
                .expect("a client")
                .context("a request failed")?;
        }
        balancing.join().expect("the balancer")?;
        upgraded?;
        ensure!(word? == "two\n", "an old task is still there");
        Ok(())
    })?;
    let answered = load.answered.load(Relaxed);
    ensure!(answered > 100, "{answered} answers are no load");
    Ok(())
}

/// Replaces all tasks, while the leading master, the leading `tepui-marathon` and an agent are killed.
fn upgrade(masters: &mut Masters, services: &mut Vec<Services>, agents: &[String]) -> Result<()> {
    services[0].ask("PUT", "/v2/apps/web", &app("two"))?;
    let leader = http::get(services[0].address, "/v2/leader")?;
    let leads = |it: &Services| leader["leader"] == it.address.to_string();
    let leader = services.iter().position(leads).context("who leads")?;
    masters.kill(masters.leader()?)?;
    masters.agents[0].kill()?;
    drop(services.remove(leader));
    // Its tasks went on without it; ending them takes an agent.
    masters.restart_agent(0, &["--containerizers=process", &agents[0]])?;
    wait_for_all(&services[0])
}
