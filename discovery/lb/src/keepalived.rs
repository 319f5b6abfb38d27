//! The virtual IP that balancers share: generates keepalived's configuration and supervises it.

use crate::config::{HEALTH_PATH, PRIORITY_PATH};
use anyhow::{Context, Result, bail, ensure};
use rustix::{
    process::{Pid, Signal, kill_process_group},
    thread::{CapabilitySet, capability_is_in_ambient_set},
};
use serde::Deserialize;
use std::{
    fmt, fs,
    io::Write as _,
    net::IpAddr,
    path::{Path, PathBuf},
    pin::{Pin, pin},
    process::{ExitStatus, Stdio},
    str::FromStr,
    time::{Duration, Instant},
};
use tokio::{
    process::Command,
    task::JoinSet,
    time::{MissedTickBehavior, interval, timeout},
};

const CONFIG_FILE: &str = "keepalived.conf";
/// The name, path and weight of each check. A failed one with weight 0 takes the balancer out of the
/// competition. The other lowers any priority to 1, so that the balancer holds the address only if
/// no current one can.
const CHECKS: [(&str, &str, i16); 2] = [
    ("health", HEALTH_PATH, 0),
    ("priority", PRIORITY_PATH, -253),
];
/// The arguments of curl that precede the URL of a check.
const CURL_FLAGS: &str = "-q --silent --fail --globoff --noproxy * --max-time 1 --output /dev/null";
/// The number of failed checks in a row, one a second, after which the address moves.
const MAX_FAILURES: u8 = 2;
const NO_BFD: &str = "--no_bfd";
const DEFAULT_PRIORITY: u8 = 100;
const DEFAULT_ROUTER_ID: u8 = 51;
/// If the first keepalived exits by itself this soon, a restart would fail in the same way.
const STARTUP_TIME: Duration = Duration::from_secs(5);
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// keepalived hands the address over at once and exits a second later.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Executes its arguments, and terminates their process group when stdin closes, which happens even
/// if this process is killed. The watcher outlives a SIGTERM, so the group's ID stays reserved.
const EXIT_WITH_PARENT: &str =
    r#"exec 3<&0; (trap '' TERM; read -r _ <&3; kill -TERM 0) & exec "$@" 3<&- </dev/null"#;

/// The flags of the virtual IP.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct KeepalivedOptions {
    /// Virtual IP to share with other balancers through keepalived, such as 10.0.0.100/24
    #[arg(long = "vip", value_name = "CIDR")]
    pub vip: Option<VirtualIp>,
    /// Network interface of the virtual IP [default: the one whose subnet contains it]
    #[arg(long = "vip_interface", value_name = "NAME", requires = "vip")]
    pub vip_interface: Option<String>,
    /// VRRP priority, 1 to 254; the healthy balancer with the highest holds the address [default: 100]
    #[arg(long = "vip_priority", value_name = "N", requires = "vip",
        value_parser = clap::value_parser!(u8).range(1..=254))]
    pub vip_priority: Option<u8>,
    /// VRRP router ID, 1 to 255; each virtual IP on a network needs its own [default: 51]
    #[arg(long = "vip_router_id", value_name = "N", requires = "vip",
        value_parser = clap::value_parser!(u8).range(1..))]
    pub vip_router_id: Option<u8>,
    /// Comma-separated addresses of the balancers, for unicast VRRP [default: multicast]
    #[arg(
        long = "vip_peers",
        value_name = "LIST",
        requires = "vip",
        value_delimiter = ','
    )]
    pub vip_peers: Vec<IpAddr>,
    /// Only write keepalived.conf to the work directory, for a keepalived that systemd runs
    #[arg(long = "vip_config_only", requires = "vip")]
    pub vip_config_only: bool,
}

/// An address with its prefix length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VirtualIp {
    /// The address.
    pub address: IpAddr,
    prefix: u8,
}

impl FromStr for VirtualIp {
    type Err = String;

    fn from_str(text: &str) -> Result<VirtualIp, String> {
        let (address, prefix) = text.split_once('/').unzip();
        let address: IpAddr = (address.unwrap_or(text).parse())
            .map_err(|_| "expected an IP address and a prefix length, such as 10.0.0.100/24")?;
        if address.is_unspecified() || address.is_loopback() || address.is_multicast() {
            return Err("expected an unused unicast address of the balancers' network".into());
        }
        let bits = if address.is_ipv4() { 32 } else { 128 };
        let prefix = prefix.map_or(Some(bits), |it| it.parse().ok());
        let prefix = (prefix.filter(|it| (1..=bits).contains(it)))
            .ok_or_else(|| format!("expected a prefix length from 1 to {bits}"))?;
        Ok(VirtualIp { address, prefix })
    }
}

impl fmt::Display for VirtualIp {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", self.address, self.prefix)
    }
}

/// An entry of `ip -json address`.
#[derive(Deserialize)]
struct Interface {
    ifname: String,
    #[serde(default)]
    addr_info: Vec<InterfaceAddress>,
}

#[derive(Deserialize)]
struct InterfaceAddress {
    local: IpAddr,
    prefixlen: u32,
}

impl Interface {
    fn has(&self, address: IpAddr) -> bool {
        self.addr_info.iter().any(|it| it.local == address)
    }

    /// Returns whether `address` is in the subnet of one of the interface's other addresses.
    fn is_on_link(&self, address: IpAddr) -> bool {
        let mut others = self.addr_info.iter().filter(|it| it.local != address);
        others.any(|it| match (it.local, address) {
            (IpAddr::V4(a), IpAddr::V4(b)) => {
                (a.to_bits() ^ b.to_bits()).leading_zeros() >= it.prefixlen
            }
            (IpAddr::V6(a), IpAddr::V6(b)) => {
                (a.to_bits() ^ b.to_bits()).leading_zeros() >= it.prefixlen
            }
            _ => false,
        })
    }
}

/// The options, checked against the host's interfaces.
#[derive(Debug)]
struct Instance {
    vip: VirtualIp,
    interface: String,
    priority: u8,
    router_id: u8,
    /// This host's entry in `--vip_peers`.
    source: Option<IpAddr>,
    peers: Vec<IpAddr>,
}

impl Instance {
    fn new(vip: VirtualIp, options: &KeepalivedOptions, host: &[Interface]) -> Result<Instance> {
        let interface = match &options.vip_interface {
            Some(name) => host.iter().find(|it| it.ifname == *name).with_context(|| {
                let names: Vec<&str> = host.iter().map(|it| it.ifname.as_str()).collect();
                format!(
                    "--vip_interface: there is no {name:?}; this host has {}",
                    names.join(", ")
                )
            })?,
            None => host
                .iter()
                .find(|it| it.is_on_link(vip.address))
                .with_context(|| {
                    format!("--vip: {vip} is in the subnet of no interface; set --vip_interface")
                })?,
        };
        ensure!(
            is_plain(&interface.ifname),
            "--vip_interface: keepalived cannot read the name {:?}; rename the interface",
            interface.ifname
        );
        for peer in &options.vip_peers {
            ensure!(
                peer.is_ipv4() == vip.address.is_ipv4() && *peer != vip.address,
                "--vip_peers: {peer} must be a balancer's own address, of the same IP version as --vip"
            );
        }
        let (own, peers): (Vec<IpAddr>, Vec<IpAddr>) =
            options.vip_peers.iter().partition(|it| interface.has(**it));
        ensure!(
            own.is_empty() || !peers.is_empty(),
            "--vip_peers lists only this host; add the other balancers"
        );
        Ok(Instance {
            vip,
            interface: interface.ifname.clone(),
            priority: options.vip_priority.unwrap_or(DEFAULT_PRIORITY),
            router_id: options.vip_router_id.unwrap_or(DEFAULT_ROUTER_ID),
            source: own.first().copied(),
            peers,
        })
    }

    /// Returns `keepalived.conf` for a keepalived that runs as root and checks the statistics port.
    fn render(&self, curl: &Path, stats_url: &str) -> Result<String> {
        let curl = curl.to_string_lossy();
        for word in [&*curl, stats_url] {
            ensure!(
                is_plain(word),
                "keepalived's health check cannot contain {word:?}"
            );
        }
        let mut checks =
            "global_defs {\n    enable_script_security\n    script_user nobody\n}\n".to_owned();
        for (name, path, weight) in CHECKS {
            checks += &format!(
                r#"vrrp_script tepui_{name}_{} {{
    script "{curl} {CURL_FLAGS} {stats_url}{path}"
    interval 1
    timeout 2
    fall {MAX_FAILURES}
    rise 1
    weight {weight}
    init_fail
}}
"#,
                self.router_id
            );
        }
        Ok(self.render_with(&checks, "track_script"))
    }

    /// Returns `keepalived.conf` for a keepalived that follows the files of [`report_health`].
    /// Without root, keepalived fails to start a script and counts that as a passed check.
    fn render_unprivileged(&self, work_dir: &Path) -> Result<String> {
        let (id, mut checks) = (self.router_id, String::new());
        for (name, _, weight) in CHECKS {
            let file = check_file(work_dir, name);
            let file = file.to_string_lossy();
            ensure!(
                is_plain(&file),
                "--work_dir: keepalived cannot read the path {file:?}; choose a simpler one"
            );
            checks += &format!(
                "track_file tepui_{name}_{id} {{\n    file {file}\n    weight {weight}\n}}\n"
            );
        }
        Ok(self.render_with(&checks, "track_file"))
    }

    /// A backup takes over after three missed advertisements and a skew of less than one more, so
    /// within 0.8 s.
    fn render_with(&self, checks: &str, track_keyword: &str) -> String {
        let Instance {
            vip,
            interface,
            priority,
            router_id,
            ..
        } = self;
        let mut unicast = String::new();
        if let Some(source) = self.source {
            unicast += &format!("    unicast_src_ip {source}\n");
        }
        if !self.peers.is_empty() {
            let peers: Vec<String> = self.peers.iter().map(IpAddr::to_string).collect();
            unicast += &format!(
                "    unicast_peer {{\n        {}\n    }}\n",
                peers.join("\n        ")
            );
        }
        format!(
            r#"# Generated by `tepui lb` at each start.
{checks}vrrp_instance tepui_{router_id} {{
    version 3
    state BACKUP
    interface {interface}
    virtual_router_id {router_id}
    priority {priority}
    advert_int 0.2
{unicast}    virtual_ipaddress {{
        {vip}
    }}
    {track_keyword} {{
        tepui_health_{router_id}
        tepui_priority_{router_id}
    }}
}}
"#
        )
    }
}

fn check_file(work_dir: &Path, check: &str) -> PathBuf {
    work_dir.join(format!("keepalived.{check}"))
}

/// Returns whether keepalived reads `word` literally, as one word.
fn is_plain(word: &str) -> bool {
    word.chars()
        .all(|it| it.is_ascii_alphanumeric() || "_-+./:[]".contains(it))
}

/// Finds a program in `PATH` or in the `sbin` directories, which `PATH` often lacks.
fn find_program(name: &str, package: &str) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    (dirs
        .map(|it| it.join(name))
        .find(|it| it.is_absolute() && it.is_file()))
    .with_context(|| format!("--vip needs the program {name}; install the package {package}"))
}

async fn ip(arguments: &[&str]) -> Result<Vec<u8>> {
    let mut command = Command::new(find_program("ip", "iproute2")?);
    let output = command
        .args(arguments)
        .output()
        .await
        .context("cannot run ip")?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "ip {}: {}",
        arguments.join(" "),
        error.trim()
    );
    Ok(output.stdout)
}

async fn list_interfaces() -> Result<Vec<Interface>> {
    serde_json::from_slice(&ip(&["-json", "address"]).await?)
        .context("cannot read `ip -json address`")
}

/// Removes the address if keepalived, having been killed, has left it on the interface.
async fn release_address(instance: &Instance) -> Result<()> {
    let Instance { vip, interface, .. } = instance;
    let host = list_interfaces().await?;
    if host
        .iter()
        .any(|it| it.ifname == *interface && it.has(vip.address))
    {
        ip(&["address", "del", &vip.to_string(), "dev", interface]).await?;
    }
    Ok(())
}

/// Returns whether keepalived was built with BFD. If so, versions from 2.3.2 do not start unless
/// they can write its PID file in `/run`, or it is turned off. Other builds refuse the flag.
async fn has_bfd(program: &Path) -> bool {
    let output = Command::new(program).arg("--help").output().await;
    output
        .is_ok_and(|it| String::from_utf8_lossy(&[it.stdout, it.stderr].concat()).contains(NO_BFD))
}

/// Runs keepalived until it exits, or until `shutdown`, which gives `None`.
async fn run_once(
    program: &Path,
    work_dir: &Path,
    shutdown: Pin<&mut impl Future<Output = ()>>,
) -> Result<Option<ExitStatus>> {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", EXIT_WITH_PARENT, "sh"]).arg(program);
    command.args(["--dont-fork", "--vrrp", "--log-console", "--no-syslog"]);
    command.args(has_bfd(program).await.then_some(NO_BFD));
    command.arg("--use-file").arg(work_dir.join(CONFIG_FILE));
    for (flag, name) in [("--pid", "keepalived.pid"), ("--vrrp_pid", "vrrp.pid")] {
        // keepalived does not start if another process has the PID in an old file.
        let _ = tokio::fs::remove_file(work_dir.join(name)).await;
        command.arg(flag).arg(work_dir.join(name));
    }
    // Otherwise keepalived would report its own state to systemd as the balancer's.
    command.env_remove("NOTIFY_SOCKET");
    let child = command.stdin(Stdio::piped()).process_group(0).spawn();
    let mut child = child.context("cannot start keepalived")?;
    // Taken because `wait` would close it.
    let _stdin = child.stdin.take();
    let group = child.id().and_then(|it| Pid::from_raw(it.try_into().ok()?));
    let group = group.context("keepalived has no process ID")?;
    let status = tokio::select! {
        status = child.wait() => Some(status.context("cannot wait for keepalived")?),
        () = shutdown => {
            let _ = kill_process_group(group, Signal::TERM);
            let _ = timeout(STOP_TIMEOUT, child.wait()).await;
            None
        }
    };
    let _ = kill_process_group(group, Signal::KILL);
    let _ = child.wait().await;
    Ok(status)
}

/// Competes for the virtual IP as the checks at `stats_url` allow, until `shutdown`. Returns once
/// the address is released. Without `--vip` it only waits.
///
/// # Errors
/// If the options do not fit this host, or keepalived cannot start.
pub async fn run(
    options: KeepalivedOptions,
    work_dir: PathBuf,
    stats_url: String,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<()> {
    let Some(vip) = options.vip else {
        tepui_systemd::notify_ready();
        shutdown.await;
        return Ok(());
    };
    let host = list_interfaces().await?;
    let instance = Instance::new(vip, &options, &host)?;
    let curl = find_program("curl", "curl")?;
    let mut config = instance.render(&curl, &stats_url)?;
    // keepalived changes its working directory.
    let work_dir = std::path::absolute(work_dir).context("--work_dir")?;
    let file = work_dir.join(CONFIG_FILE);
    if options.vip_config_only {
        write_config(&file, &config).await?;
        tracing::info!(file = %file.display(), "wrote keepalived's configuration");
        tepui_systemd::notify_ready();
        shutdown.await;
        return Ok(());
    }
    let program = find_program("keepalived", "keepalived")?;
    let mut health_reporter = JoinSet::new();
    if !rustix::process::geteuid().is_root() {
        let needed = [CapabilitySet::NET_ADMIN, CapabilitySet::NET_RAW];
        ensure!(
            (needed.into_iter()).all(|it| capability_is_in_ambient_set(it) == Ok(true)),
            "--vip needs root, or the ambient capabilities CAP_NET_ADMIN and CAP_NET_RAW; or add \
             --vip_config_only and let systemd run keepalived"
        );
        config = instance.render_unprivileged(&work_dir)?;
        for (name, path, _) in CHECKS {
            let (url, file) = (format!("{stats_url}{path}"), check_file(&work_dir, name));
            write_health(&file, false)?;
            health_reporter.spawn(report_health(curl.clone(), url, file));
        }
    }
    // keepalived would remove the address, which is right only if an earlier run has left it.
    let previous = tokio::fs::read_to_string(&file).await.unwrap_or_default();
    if let Some(holder) = host.iter().find(|it| it.has(vip.address))
        && !previous.contains(&format!(" {vip}\n"))
    {
        bail!(
            "--vip: {} is already an address of {}; choose an unused one, or stop the program that holds it",
            vip.address,
            holder.ifname
        );
    }
    write_config(&file, &config).await?;
    tepui_systemd::notify_ready();
    supervise(&program, &work_dir, &instance, shutdown).await
}

/// Checks `health_url` once a second, and writes each change of the result to `file`.
async fn report_health(curl: PathBuf, health_url: String, file: PathBuf) {
    let mut ticks = interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut failures, mut reported) = (MAX_FAILURES, false);
    loop {
        ticks.tick().await;
        let mut check = Command::new(&curl);
        check.args(CURL_FLAGS.split(' ')).arg(&health_url);
        failures = match check.kill_on_drop(true).status().await {
            Ok(status) if status.success() => 0,
            _ => failures.saturating_add(1),
        };
        let is_healthy = failures < MAX_FAILURES;
        if is_healthy != reported {
            match write_health(&file, is_healthy) {
                Ok(()) => reported = is_healthy,
                Err(error) => tracing::error!("{error:#}"),
            }
        }
    }
}

/// Overwrites the file in place, which also works on a full disk. For keepalived, 0 is healthy.
fn write_health(file: &Path, is_healthy: bool) -> Result<()> {
    let mut options = fs::OpenOptions::new();
    let opened = options.write(true).create(true).truncate(false).open(file);
    (opened.and_then(|mut it| it.write_all(if is_healthy { b"0\n" } else { b"1\n" })))
        .with_context(|| format!("cannot write {}", file.display()))
}

async fn write_config(file: &Path, config: &str) -> Result<()> {
    // A restart then also works on a full disk.
    if tokio::fs::read(file)
        .await
        .is_ok_and(|it| it == config.as_bytes())
    {
        return Ok(());
    }
    let temporary = file.with_extension("tmp");
    let written = async {
        tokio::fs::create_dir_all(file.parent().unwrap_or(file)).await?;
        tokio::fs::write(&temporary, config).await?;
        tokio::fs::rename(&temporary, file).await
    };
    written
        .await
        .with_context(|| format!("cannot write {}", file.display()))
}

async fn supervise(
    program: &Path,
    work_dir: &Path,
    instance: &Instance,
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    let mut shutdown = pin!(shutdown);
    let started = Instant::now();
    loop {
        tracing::info!(vip = %instance.vip, interface = instance.interface, "starting keepalived");
        let status = run_once(program, work_dir, shutdown.as_mut()).await;
        if let Err(error) = release_address(instance).await {
            tracing::error!("cannot remove the virtual IP: {error:#}");
        }
        let Some(status) = status? else {
            return Ok(());
        };
        ensure!(
            status.code().is_none() || started.elapsed() > STARTUP_TIME,
            "keepalived did not start ({status}); see its messages above"
        );
        tracing::warn!(%status, "keepalived exited");
        if timeout(RESTART_DELAY, shutdown.as_mut()).await.is_ok() {
            return Ok(());
        }
    }
}

#[cfg(test)]
#[path = "keepalived_tests.rs"]
mod tests;
