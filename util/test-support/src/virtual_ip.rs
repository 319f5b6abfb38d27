//! Two `tepui lb` that share a virtual IP, each in a network namespace of its own. A third
//! namespace holds the switch between them, a master and the client. Needs root.

use crate::{binaries::binary_path, namespaces::enter, process::Process};
use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs,
    io::{Read, Write},
    net::{Ipv4Addr, TcpStream},
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};
use tempfile::TempDir;

const VIP: Ipv4Addr = Ipv4Addr::new(10, 214, 0, 100);
const MASTER: Ipv4Addr = Ipv4Addr::new(10, 214, 0, 254);
const SWITCH: &str = "switch";
const BALANCERS: [&str; 2] = ["lb0", "lb1"];
const TIMEOUT: Duration = Duration::from_secs(30);
/// Bounds the error of a measured takeover, together with the poll interval.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(20);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The balancers 0 and 1, of which 0 has the higher priority. Everything is removed on drop.
#[derive(Debug)]
pub struct BalancerPair {
    dir: TempDir,
    /// Prefix of the namespaces' names.
    prefix: String,
    master: Option<Process>,
    balancers: Vec<Process>,
}

impl BalancerPair {
    /// Starts the master and the balancers. Returns once balancer 0 answers at the virtual IP and
    /// balancer 1 stands by.
    ///
    /// # Errors
    /// If the namespaces cannot be created or the balancers do not start.
    pub fn start() -> Result<BalancerPair> {
        static NEXT_ID: AtomicU32 = AtomicU32::new(0);
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let mut pair = BalancerPair {
            dir: tempfile::Builder::new().prefix("tepui-vip-").tempdir()?,
            prefix: format!("tepui-{}-{id}-", std::process::id()),
            master: None,
            balancers: Vec::new(),
        };
        pair.create_network()
            .context("network namespaces need root and iproute2")?;
        pair.master = Some(pair.spawn(SWITCH, "tepui-master", &format!("--ip={MASTER}"))?);
        for (index, name) in BALANCERS.into_iter().enumerate() {
            let priority = 101 - index;
            let flags =
                format!("lb --master={MASTER}:5050 --vip={VIP}/24 --vip_priority={priority}");
            let balancer = pair.spawn(name, "tepui", &flags)?;
            pair.balancers.push(balancer);
        }
        pair.wait_for_holder(0)?;
        pair.wait_until("balancer 1 stands by", || {
            Ok(pair.log(BALANCERS[1]).contains("Entering BACKUP STATE"))
        })?;
        Ok(pair)
    }

    fn create_network(&self) -> Result<()> {
        for name in [SWITCH].into_iter().chain(BALANCERS) {
            run_ip(&format!("netns add {}{name}", self.prefix))?;
            self.ip(name, "link set lo up")?;
        }
        // Without an address of its own, a bridge changes it when a port leaves.
        self.ip(
            SWITCH,
            "link add br0 address 02:00:00:00:00:01 up type bridge",
        )?;
        self.ip(SWITCH, &format!("address add {MASTER}/24 dev br0"))?;
        for (host, name) in (1..).zip(BALANCERS) {
            let peer = format!("peer name eth0 netns {}{name}", self.prefix);
            self.ip(
                SWITCH,
                &format!("link add {name} master br0 up type veth {peer}"),
            )?;
            self.ip(name, &format!("address add 10.214.0.{host}/24 dev eth0"))?;
            self.ip(name, "link set eth0 up")?;
        }
        Ok(())
    }

    fn ip(&self, namespace: &str, arguments: &str) -> Result<String> {
        run_ip(&format!("-n {}{namespace} {arguments}", self.prefix))
    }

    fn spawn(&self, namespace: &str, program: &str, flags: &str) -> Result<Process> {
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", &format!("{}{namespace}", self.prefix)])
            .arg(binary_path(program)?)
            .args(flags.split(' '))
            .arg(format!(
                "--work_dir={}",
                self.dir.path().join(namespace).display()
            ))
            // Keeps the user's proxies and CLI contexts out.
            .env_clear()
            .envs(std::env::var_os("PATH").map(|it| ("PATH", it)))
            .env("HOME", self.dir.path());
        Process::spawn(
            &mut command,
            self.dir.path().join(format!("{namespace}.log")),
        )
    }

    fn log(&self, namespace: &str) -> String {
        fs::read_to_string(self.dir.path().join(format!("{namespace}.log"))).unwrap_or_default()
    }

    /// Disconnects balancer 0 from the switch, and returns the time until the virtual IP answers
    /// again. Then reconnects it, and waits until it has the address back.
    ///
    /// # Errors
    /// If the address does not move there and back.
    pub fn measure_takeover(&self) -> Result<Duration> {
        let started = Instant::now();
        self.ip(SWITCH, &format!("link set {} nomaster", BALANCERS[0]))?;
        self.wait_for_answer()?;
        let takeover = started.elapsed();
        ensure!(
            self.holds_address(1)?,
            "the answer did not come from balancer 1"
        );
        self.ip(SWITCH, &format!("link set {} master br0", BALANCERS[0]))?;
        self.wait_for_holder(0)?;
        Ok(takeover)
    }

    /// Cuts balancer 0 off from the master only, and returns the time until balancer 1 has the
    /// virtual IP. Then reconnects it, and waits until it has the address back.
    ///
    /// # Errors
    /// If the address does not move there and back.
    pub fn measure_stale_takeover(&self) -> Result<Duration> {
        let started = Instant::now();
        self.ip(BALANCERS[0], &format!("route add blackhole {MASTER}"))?;
        self.wait_for_holder(1)?;
        let takeover = started.elapsed();
        self.ip(BALANCERS[0], &format!("route del blackhole {MASTER}"))?;
        self.wait_for_holder(0)?;
        Ok(takeover)
    }

    /// Returns whether a balancer's interface has the virtual IP.
    ///
    /// # Errors
    /// If `ip` fails.
    pub fn holds_address(&self, index: usize) -> Result<bool> {
        Ok(self
            .ip(BALANCERS[index], "address")?
            .contains(&format!(" {VIP}/")))
    }

    /// Waits until only this balancer has the virtual IP, and answers there.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for_holder(&self, index: usize) -> Result<()> {
        self.wait_until(&format!("only balancer {index} has the virtual IP"), || {
            Ok(self.holds_address(index)? && !self.holds_address(1 - index)?)
        })?;
        self.wait_for_answer()
    }

    fn wait_for_answer(&self) -> Result<()> {
        let switch = format!("/run/netns/{}{SWITCH}", self.prefix);
        enter(switch.as_ref(), || {
            self.wait_until("the virtual IP answers", || {
                Ok(is_healthy().unwrap_or(false))
            })
        })
    }

    /// Polls `condition`.
    ///
    /// # Errors
    /// If it fails, or on timeout, with the balancers' logs.
    pub fn wait_until(&self, what: &str, condition: impl Fn() -> Result<bool>) -> Result<()> {
        let started = Instant::now();
        while !condition()? {
            if started.elapsed() > TIMEOUT {
                let logs = [SWITCH].into_iter().chain(BALANCERS);
                let logs: Vec<String> = logs
                    .map(|it| format!("--- {it}\n{}", self.log(it)))
                    .collect();
                bail!("timed out waiting until {what}\n{}", logs.concat());
            }
            std::thread::park_timeout(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Sends a signal to a balancer's `tepui lb`, and waits until it has exited.
    ///
    /// # Errors
    /// If the process does not exist.
    pub fn stop(&mut self, index: usize, signal: Signal) -> Result<std::process::ExitStatus> {
        self.balancers[index].signal(signal)?;
        self.balancers[index].wait_for_exit(TIMEOUT)
    }

    /// Returns the keepalived processes of a balancer.
    ///
    /// # Errors
    /// If `ip` fails.
    pub fn keepalived_pids(&self, index: usize) -> Result<Vec<Pid>> {
        let mut pids = self.pids(BALANCERS[index])?;
        pids.retain(|pid| {
            let name = fs::read_to_string(format!("/proc/{}/comm", pid.as_raw_nonzero()));
            name.is_ok_and(|it| it.trim() == "keepalived")
        });
        Ok(pids)
    }

    fn pids(&self, namespace: &str) -> Result<Vec<Pid>> {
        let pids = run_ip(&format!("netns pids {}{namespace}", self.prefix))?;
        Ok(pids
            .lines()
            .filter_map(|it| Pid::from_raw(it.parse().ok()?))
            .collect())
    }
}

impl Drop for BalancerPair {
    fn drop(&mut self) {
        self.balancers.clear();
        self.master = None;
        for name in BALANCERS {
            for pid in self.pids(name).unwrap_or_default() {
                let _ = kill_process(pid, Signal::KILL);
            }
        }
        for name in [SWITCH].into_iter().chain(BALANCERS) {
            let _ = run_ip(&format!("netns delete {}{name}", self.prefix));
        }
    }
}

fn run_ip(arguments: &str) -> Result<String> {
    let output = Command::new("ip").args(arguments.split(' ')).output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "ip {arguments}: {error}");
    Ok(String::from_utf8(output.stdout)?)
}

fn is_healthy() -> Result<bool> {
    let mut stream = TcpStream::connect_timeout(&(VIP, 9090).into(), CONNECT_TIMEOUT)?;
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    stream.write_all(b"GET /_haproxy_health_check HTTP/1.0\r\n\r\n")?;
    let mut status = [0; 12];
    stream.read_exact(&mut status)?;
    Ok(status.ends_with(b" 200"))
}
