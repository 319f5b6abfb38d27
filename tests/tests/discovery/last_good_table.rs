//! The balancer and DNS keep serving through faults of the control plane, and say when they are stale.

use super::app;
use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::{fs, net::SocketAddr, path::PathBuf, process::Command, time::Duration};
use tepui_test_support::process::Process;
use tepui_tests::{
    cluster::{
        binary, free_address, free_port, require_program, resources_with_free_ports, wait_for,
    },
    discovery::host_address,
    http,
    marathon::MarathonProcess,
    masters::{MultiMasterCluster, run_master_command},
};

const TIMEOUT: Duration = Duration::from_secs(90);

/// A balancer, a DNS server or a Consul bridge.
struct Server {
    process: Process,
    command: Command,
    /// The address of the status routes.
    status: SocketAddr,
}

impl Server {
    fn restart(&mut self) -> Result<()> {
        self.process.signal(Signal::TERM)?;
        self.process.wait_for_exit(TIMEOUT)?;
        self.process = Process::spawn(&mut self.command, self.process.log.clone())?;
        Ok(())
    }

    fn wait_for<T>(&self, what: &str, condition: impl Fn() -> Result<Option<T>>) -> Result<T> {
        wait_for(what, TIMEOUT, condition).with_context(|| self.process.log_tail())
    }

    fn get(&self, path: &str) -> Result<http::Response> {
        http::send(self.status, "GET", path, &[], b"")
    }

    fn wait_for_status(&self, what: &str, condition: impl Fn(&Value) -> bool) -> Result<Value> {
        self.wait_for(what, || {
            let status = self.get("/tepui/status")?.json()?;
            ensure!(condition(&status), "{status}");
            Ok(Some(status))
        })
    }

    fn wait_for_code(&self, path: &str, code: u16) -> Result<()> {
        self.wait_for(&format!("{code} at {path}"), || {
            Ok((self.get(path)?.status == code).then_some(()))
        })
    }
}

/// One master, an agent and Marathon, which runs `/web`.
struct Site {
    marathon: MarathonProcess,
    cluster: MultiMasterCluster,
    service_port: u16,
}

impl Site {
    fn start() -> Result<Site> {
        require_program("haproxy", "haproxy")?;
        let mut cluster = MultiMasterCluster::start(1, &[])?;
        let resources = resources_with_free_ports("cpus:2;mem:512")?;
        let agent = (host_address(1), free_port()?).into();
        cluster.add_host(agent, &["--containerizers=process", &resources])?;
        let flags = ["--lb_drain_timeout=1"];
        let marathon =
            MarathonProcess::spawn(cluster.dir(), &cluster.addresses(), free_port()?, &flags)?;
        marathon.wait_for_leader()?;
        let site = Site {
            marathon,
            cluster,
            service_port: free_port()?,
        };
        site.deploy("1")?;
        Ok(site)
    }

    fn deploy(&self, release: &str) -> Result<()> {
        let mut app = app("/web", 1);
        app["env"] = json!({ "RELEASE": release });
        app["labels"] = json!({ "HAPROXY_GROUP": "external", "HAPROXY_0_MODE": "http" });
        app["portDefinitions"][0]["port"] = self.service_port.into();
        self.marathon.request("PUT", "/v2/apps/web", &app)?;
        self.marathon.wait_for_app("/web", 1).map(drop)
    }

    fn spawn(&self, mut command: Command, status: SocketAddr) -> Result<Server> {
        command.env("HOME", self.cluster.dir());
        command.env_remove("XDG_STATE_HOME");
        let log = self.cluster.dir().join(format!("{status}.log"));
        Ok(Server {
            process: Process::spawn(&mut command, log)?,
            command,
            status,
        })
    }

    fn work_dir(&self, host: u8) -> PathBuf {
        self.cluster.dir().join(format!("lb{host}"))
    }

    /// Starts the balancer `lbHOST` by appending its arguments to `command`, and waits until it routes.
    fn balancer_with(&self, mut command: Command, host: u8, master: &str) -> Result<Server> {
        let status = SocketAddr::from((host_address(host), free_port()?));
        command.args(["lb", "--dont_bind_http_https", "--master", master]);
        command.arg("--work_dir").arg(self.work_dir(host));
        command.arg(format!("--name=lb{host}"));
        command.arg(format!("--bind={}", status.ip()));
        command.arg(format!("--stats_port={}", status.port()));
        let balancer = self.spawn(command, status)?;
        self.wait_for_release(&balancer, "1")?;
        Ok(balancer)
    }

    fn balancer(&self, host: u8) -> Result<Server> {
        self.balancer_with(tepui(), host, &self.cluster.addresses())
    }

    fn dns_at(&self, master: &str, (port, status): (u16, SocketAddr)) -> Result<Server> {
        let mut command = tepui();
        command.args(["dns", "--resolvers=none", "--listen=127.0.0.1"]);
        command.arg(format!("--master={master}"));
        command.arg(format!("--port={port}"));
        command.arg(format!("--http_port={}", status.port()));
        self.spawn(command, status)
    }

    /// Starts a DNS server without a work directory, and waits until it knows `/web`.
    fn dns(&self) -> Result<Server> {
        let dns = self.dns_at(&self.cluster.addresses(), (free_port()?, free_address()?))?;
        dns.wait_for("the name", || Ok(resolves(&dns)?.then_some(())))?;
        Ok(dns)
    }

    /// Starts a Consul bridge that has no Consul, and waits until it has the table.
    fn bridge(&self) -> Result<Server> {
        let (mut command, status) = (tepui(), free_address()?);
        command.args(["consul", "--master", &self.cluster.addresses()]);
        command.arg(format!("--consul={}", free_address()?));
        command.arg(format!("--status_address={status}"));
        let bridge = self.spawn(command, status)?;
        bridge.wait_for_code("/tepui/status", 200)?;
        Ok(bridge)
    }

    fn release_at(&self, balancer: &Server) -> Result<Value> {
        let address = (balancer.status.ip(), self.service_port).into();
        Ok(http::get(address, "/")?["release"].take())
    }

    fn wait_for_release(&self, balancer: &Server, release: &str) -> Result<()> {
        balancer.wait_for(&format!("release {release}"), || {
            Ok((self.release_at(balancer)? == release).then_some(()))
        })
    }

    /// Runs a command, and returns both of its outputs.
    fn run(&self, args: &[&str]) -> Result<String> {
        let master = format!("--master={}", self.cluster.addresses());
        let output = tepui().arg(master).args(args).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
    }

    fn wait_for_alert(&self, text: &str, is_shown: bool) -> Result<()> {
        wait_for(text, TIMEOUT, || {
            let status = self.run(&["status"])?;
            ensure!(status.contains(text) == is_shown, "{status}");
            Ok(Some(()))
        })
    }

    fn replace_master_with_empty_one(&mut self) -> Result<()> {
        self.marathon.signal(Signal::KILL)?;
        self.cluster.wipe(0)?;
        self.cluster.start_master(0)
    }
}

fn tepui() -> Command {
    Command::new(binary("tepui"))
}

fn resolves(dns: &Server) -> Result<bool> {
    Ok(http::get(dns.status, "/v1/hosts/web.marathon.mesos")?[0]["ip"] != "")
}

#[test]
fn an_empty_master_takes_no_route_away_until_it_is_accepted() -> Result<()> {
    let mut site = Site::start()?;
    let mut servers = [site.balancer(2)?, site.dns()?, site.bridge()?];
    site.replace_master_with_empty_one()?;
    let mut id = String::new();
    for is_restarted in [false, true] {
        for server in &mut servers {
            if is_restarted {
                server.restart()?;
            }
            let status = server.wait_for_status("another cluster", |it| it["kept"].is_object())?;
            id = status["kept"]["id"].as_str().context("id")?.to_owned();
            let metrics = server.get("/tepui/metrics")?.text();
            assert!(metrics.contains("\ntepui_discovery_other_cluster 1\n"));
        }
        site.wait_for_release(&servers[0], "1")?;
        servers[1].wait_for("the name", || Ok(resolves(&servers[1])?.then_some(())))?;
        site.wait_for_alert(&format!("tepui discovery accept --replace {id}"), true)?;
    }
    // By now, the probes would have given the table up.
    servers[0].wait_for_status("probes", |it| it["disconnected_seconds"].as_u64() > Some(4))?;
    assert_eq!(site.release_at(&servers[0])?, "1");
    servers[0].wait_for_code("/_haproxy_health_check", 200)?;

    site.run(&["discovery", "accept", "--replace", &id])?;
    for server in &servers {
        server.wait_for_code("/tepui/status", 200)?;
    }
    servers[1].wait_for("no name", || Ok((!resolves(&servers[1])?).then_some(())))?;
    site.wait_for_alert("discovery accept", false)
}

#[test]
fn another_cluster_is_accepted_once_no_old_endpoint_answers() -> Result<()> {
    let mut site = Site::start()?;
    let dns = site.dns()?;
    site.replace_master_with_empty_one()?;
    dns.wait_for_status("another cluster", |it| it["kept"].is_object())?;
    site.cluster.kill_host(0)?;
    dns.wait_for_code("/tepui/status", 200)
}

#[test]
fn one_empty_master_does_not_hide_the_others() -> Result<()> {
    let mut site = Site::start()?;
    let mut empty = MultiMasterCluster::configure(1, &[])?;
    let masters = format!("{},{}", empty.addresses(), site.cluster.addresses());
    let dns = site.dns_at(&masters, (free_port()?, free_address()?))?;
    dns.wait_for("the name", || Ok(resolves(&dns)?.then_some(())))?;
    empty.start_master(0)?;
    site.cluster.kill(0)?;
    dns.wait_for_status("another cluster", |it| it["kept"].is_object())?;
    site.cluster.start_master(0)?;
    dns.wait_for_code("/tepui/status", 200)?;
    assert!(resolves(&dns)?);
    Ok(())
}

#[test]
fn balancer_and_dns_start_from_their_own_saved_tables() -> Result<()> {
    let mut site = Site::start()?;
    let mut balancer = site.balancer(2)?;
    let ports = (free_port()?, free_address()?);
    let mut dns = site.dns_at(&site.cluster.addresses(), ports)?;
    dns.wait_for("the name", || Ok(resolves(&dns)?.then_some(())))?;
    site.cluster.kill(0)?;
    balancer.restart()?;
    dns.restart()?;
    site.wait_for_release(&balancer, "1")?;
    dns.wait_for("the name", || Ok(resolves(&dns)?.then_some(())))?;
    balancer.wait_for_code("/_haproxy_health_check", 200)?;
    assert_eq!(balancer.get("/tepui/status")?.status, 503);

    // Neither another port nor another cluster gets that table.
    drop(dns);
    for (master, ports) in [
        (site.cluster.addresses(), (free_port()?, free_address()?)),
        (free_address()?.to_string(), ports),
    ] {
        let other = site.dns_at(&master, ports)?;
        let status = other.wait_for_status("a status", |_| true)?;
        assert_eq!(status["cluster_id"], Value::Null);
    }

    // ZooKeeper names no leader either.
    let mut arguments = Vec::from_iter(balancer.command.get_args().map(ToOwned::to_owned));
    arguments[3] = format!("zk://{}/mesos", free_address()?).into();
    balancer.command = tepui();
    balancer.command.args(arguments);
    balancer.restart()?;
    site.wait_for_release(&balancer, "1")?;

    site.cluster.kill_host(0)?;
    balancer.wait_for_code("/_haproxy_health_check", 503)?;

    fs::write(site.work_dir(2).join("table.json"), "damaged")?;
    balancer.restart()?;
    balancer.wait_for_status("no table", |it| it["cluster_id"].is_null())?;
    assert!(balancer.process.output().contains("ignoring the saved"));
    Ok(())
}

#[test]
fn a_restore_keeps_the_endpoints_that_are_newer_than_the_backup() -> Result<()> {
    let mut site = Site::start()?;
    let balancer = site.balancer(2)?;
    let (masters, backup) = (site.cluster.addresses(), site.cluster.dir().join("backup"));
    let backup = backup.to_str().context("path")?;
    run_master_command(&masters, &["backup", "--output", backup])?;
    site.deploy("2")?;
    site.wait_for_release(&balancer, "2")?;

    site.marathon.signal(Signal::KILL)?;
    site.cluster.agents[0].signal(Signal::STOP)?;
    site.cluster.wipe(0)?;
    let dir = site.cluster.dir().join("master-0");
    let dir = dir.to_str().context("path")?;
    run_master_command(&masters, &["restore", "--input", backup, "--work-dir", dir])?;
    let without_peers = |flags: &mut Vec<String>| flags.retain(|it| !it.starts_with("--peers"));
    site.cluster.update_flags(0, without_peers);
    site.cluster.start_master(0)?;
    balancer.wait_for_status("the restore", |it| it["kept"]["is_restore"] == true)?;
    site.wait_for_alert("endpoints from before the restore", true)?;
    assert_eq!(site.release_at(&balancer)?, "2");
    site.cluster.agents[0].signal(Signal::CONT)?;
    site.cluster.wait_for_agent(0)?;
    assert_eq!(site.release_at(&balancer)?, "2");
    Ok(())
}

/// Forwards connections to `target` until the returned runtime is dropped.
fn forward(from: SocketAddr, target: SocketAddr) -> Result<tokio::runtime::Runtime> {
    let runtime = tokio::runtime::Runtime::new()?;
    let listener = runtime.block_on(tokio::net::TcpListener::bind(from))?;
    runtime.spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut server = tokio::net::TcpStream::connect(target).await?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await
            });
        }
    });
    Ok(runtime)
}

#[test]
fn a_stale_balancer_steps_back_only_for_a_current_one() -> Result<()> {
    const HEALTH: &str = "/_haproxy_health_check";
    let mut site = Site::start()?;
    let (mut current, proxy) = (site.balancer(2)?, free_address()?);
    site.wait_for_alert("load balancer", false)?;
    let link = forward(proxy, site.cluster.address(0))?;
    let cut = site.balancer_with(tepui(), 3, &proxy.to_string())?;
    cut.wait_for("its peer", || {
        Ok(site.work_dir(3).join("peers.json").exists().then_some(()))
    })?;
    cut.wait_for_code(HEALTH, 200)?;
    // Its reports still get through, since they also use the addresses in the table.
    drop(link);
    cut.wait_for_code("/tepui/status", 503)?;
    cut.wait_for_code(HEALTH, 503)?;
    cut.wait_for_code("/tepui/priority", 503)?;
    assert_eq!(current.get(HEALTH)?.status, 200);
    site.wait_for_alert("load balancer lb3 has a stale", true)?;
    let output = site.run(&["service", "scale", "web", "2", "--wait"])?;
    assert!(output.contains("/web: balanced by lb2\n"), "{output}");

    site.cluster.kill(0)?;
    current.wait_for_code("/tepui/status", 503)?;
    for balancer in [&cut, &current] {
        balancer.wait_for_code(HEALTH, 200)?;
        site.wait_for_release(balancer, "1")?;
    }

    site.cluster.start_master(0)?;
    current.wait_for_code("/tepui/status", 200)?;
    drop(cut);
    site.wait_for_alert("load balancer lb3 has lost contact", true)?;
    current.process.signal(Signal::TERM)?;
    current.process.wait_for_exit(TIMEOUT)?;
    site.wait_for_alert("load balancer lb3 has lost contact", true)
}

#[test]
fn haproxy_restarts_with_current_servers_on_a_full_disk() -> Result<()> {
    let site = Site::start()?;
    fs::create_dir(site.work_dir(2))?;
    // Needs root. The mount is private to the balancer, and ends with it.
    let mut command = Command::new("unshare");
    let script = r#"mount -t tmpfs -o size=1m tmpfs "$0" && exec "$@""#;
    command.args(["--mount", "sh", "-c", script]);
    command.arg(site.work_dir(2)).arg(binary("tepui"));
    let mut balancer = site.balancer_with(command, 2, &site.cluster.addresses())?;
    let pid = balancer.process.id();
    let filler = format!("/proc/{pid}/root{}/filler", site.work_dir(2).display());
    assert!(fs::write(&filler, vec![0; 2 << 20]).is_err());

    site.deploy("2")?;
    site.wait_for_release(&balancer, "2")?;
    // Takes the space that replaced files have freed.
    assert!(fs::write(filler + "2", vec![0; 2 << 20]).is_err());
    let all = procfs::process::all_processes()?.filter_map(|it| it.ok()?.stat().ok());
    let mut masters = all.filter(|it| it.ppid == pid.cast_signed() && it.comm == "haproxy");
    let haproxy = masters.next().and_then(|it| Pid::from_raw(it.pid));
    kill_process(haproxy.context("HAProxy")?, Signal::KILL)?;
    balancer.wait_for("the restart", || {
        let log = balancer.process.output();
        let after = log.split_once("HAProxy has ended").unwrap_or_default().1;
        Ok(after.contains("HAProxy has loaded").then_some(()))
    })?;
    site.wait_for_release(&balancer, "2")?;
    balancer.process.signal(Signal::TERM)?;
    balancer.process.wait_for_exit(TIMEOUT).map(drop)
}
