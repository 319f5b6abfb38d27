//! Runs the server on tables that are fed by hand, and asks it with `dig`.

mod clients;
mod forwarding;
mod http;
mod names;
mod transport;

use std::{
    io::Write,
    net::{IpAddr, SocketAddr},
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_dns::{Options, Server};
use tepui_endpoints::{Address, Agent, Framework, Masters, Table, Task};
use tokio::{
    runtime::Runtime,
    sync::{oneshot, watch},
    task::JoinHandle,
};

const PATIENCE: Duration = Duration::from_secs(30);

struct Dns {
    address: SocketAddr,
    http: SocketAddr,
    tables: watch::Sender<Option<Table>>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<anyhow::Result<()>>,
    runtime: Runtime,
}

impl Dns {
    /// Starts a server with these members in its configuration file. It forwards only if they name
    /// its resolvers.
    fn start(members: &str) -> Dns {
        Dns::start_for(members, None)
    }

    /// Starts such a server with `--allow_clients`.
    fn start_for(members: &str, clients: Option<&str>) -> Dns {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        write!(file, "{{{members}}}").unwrap();
        let options = Options {
            config: Some(file.path().into()),
            listen: (!members.contains("listener")).then_some([127, 0, 0, 1].into()),
            port: Some(0),
            allow_clients: clients.map(|list| list.parse().unwrap()),
            http_port: Some(0),
            resolvers: (!members.contains("\"resolvers\"")).then(|| "none".into()),
            ..Options::default()
        };
        let server = Server::bind(&options).unwrap();
        let (address, http) = (
            server.dns_address().unwrap(),
            server.http_address().unwrap(),
        );
        let ((tables, receiver), (stop, stopped)) = (watch::channel(None), oneshot::channel());
        let runtime = Runtime::new().unwrap();
        let task = runtime.spawn(server.run(receiver, async { stopped.await.unwrap_or(()) }));
        Dns {
            address,
            http,
            tables,
            stop,
            task,
            runtime,
        }
    }

    /// Publishes a table, and waits until the server answers from it.
    fn publish(&self, mut table: Table) {
        let port = self
            .tables
            .borrow()
            .as_ref()
            .map_or(5050, |it| it.masters.leader.port + 1);
        Arc::make_mut(&mut table.masters).leader.port = port;
        self.tables.send_replace(Some(table));
        until(|| {
            self.dig("+tcp _leader._tcp.mesos SRV")
                .contains(&format!("0 1 {port} leader"))
        });
    }

    /// Returns the output of `dig`, with single spaces.
    fn dig(&self, arguments: &str) -> String {
        let output = Command::new("dig")
            .args([
                "-r",
                "+time=30",
                "+tries=1",
                &format!("@{}", self.address.ip()),
                "-p",
                &self.address.port().to_string(),
            ])
            .args(arguments.split(' '))
            .output()
            .expect("dig is missing; install bind9-dnsutils");
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(
            output.status.success() && !text.contains("malformed"),
            "{text}"
        );
        let lines = text
            .lines()
            .map(|it| Vec::from_iter(it.split_whitespace()).join(" "));
        Vec::from_iter(lines).join("\n")
    }

    /// Returns the data of the answers, sorted.
    fn short(&self, arguments: &str) -> Vec<String> {
        let mut lines: Vec<_> = self
            .dig(&format!("+short {arguments}"))
            .lines()
            .map(String::from)
            .collect();
        lines.sort();
        lines
    }

    #[track_caller]
    fn expect(&self, arguments: &str, parts: &[&str]) {
        let text = self.dig(arguments);
        for part in parts {
            assert!(text.contains(part), "no {part:?} in:\n{text}");
        }
    }
}

#[track_caller]
fn until(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Returns a cluster with two masters, two agents and `tasks` tasks of `/shop/web`.
fn cluster(tasks: u16) -> Table {
    let mut table = tepui_dns::fuzzing::sample_table(tasks);
    let members = ["10.9.0.1:5050", "10.9.0.2:5050"].map(|it| Address::parse(it).unwrap());
    table.masters = Arc::new(Masters {
        cluster_id: "c".into(),
        leader: members[1].clone(),
        members: members.into(),
        ..Masters::default()
    });
    for host in ["10.0.0.1", "10.0.0.2"] {
        let agent = Agent {
            id: host.into(),
            host: host.into(),
            address: ip(host),
            port: 5051,
        };
        table.agents.insert(host.into(), Arc::new(agent));
    }
    add_framework(&mut table, "f1", "marathon", "10.9.0.3");
    table
}

fn add_framework(table: &mut Table, id: &str, name: &str, host: &str) {
    let framework = Framework {
        id: id.into(),
        name: name.into(),
        host: Some(host.into()),
        ..Framework::default()
    };
    table.frameworks.insert(id.into(), Arc::new(framework));
}

fn edit(table: &mut Table, id: &str, change: impl FnOnce(&mut Task)) {
    let mut task = (*table.tasks[&("web".into(), id.into())]).clone();
    change(&mut task);
    table.put_task(task);
}
