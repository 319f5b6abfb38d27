//! A network for tests: a bridge, and one network namespace with its own address per node.
//!
//! Everything is created inside private network and mount namespaces, so it is invisible to the
//! host and disappears when the run ends.

use anyhow::{Context, Result, bail};
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space};
use std::{
    fs::File,
    net::Ipv4Addr,
    os::fd::AsFd,
    path::Path,
    process::{Command, ExitStatus},
};

/// The address of the bridge.
pub const HUB: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
/// Environment variable that is set in the re-executed process.
const INSIDE_NAMESPACE_ENV: &str = "TEPUI_TORTURE_INSIDE";

/// Re-executes the current command line in new network and mount namespaces and returns its exit
/// status. Returns `None` in the re-executed process.
///
/// # Errors
/// If `unshare` cannot be run. Creating the namespaces requires root.
pub fn reexec_in_namespaces() -> Result<Option<ExitStatus>> {
    if std::env::var_os(INSIDE_NAMESPACE_ENV).is_some() {
        return Ok(None);
    }
    let exe = std::env::current_exe()?;
    let status = Command::new("unshare")
        .args(["--net", "--mount", "--propagation=private", "--"])
        .arg(exe)
        .args(std::env::args_os().skip(1))
        .env(INSIDE_NAMESPACE_ENV, "1")
        .status()
        .context("failed to run unshare")?;
    Ok(Some(status))
}

fn on_new_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let result = std::thread::scope(|scope| scope.spawn(work).join());
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Runs `work` on a thread in new network and mount namespaces, which its threads and processes
/// inherit.
///
/// # Errors
/// If the namespaces cannot be created, or `work` fails.
pub fn run_isolated<T: Send>(work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    on_new_thread(|| {
        // Its replacement is `unsafe` because of a flag that is not used here.
        #[allow(deprecated)]
        rustix::thread::unshare(UnshareFlags::NEWNET | UnshareFlags::NEWNS)
            .context("network namespaces need root")?;
        run_command("mount --make-rslave /")?;
        run_command("ip link set lo up")?;
        work()
    })
}

/// Runs `work` on a thread in the network namespace that is pinned at `path`.
///
/// # Errors
/// If there is none, or `work` fails.
pub fn enter<T: Send>(path: &Path, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    on_new_thread(|| {
        move_into_link_name_space(File::open(path)?.as_fd(), Some(LinkNameSpaceType::Network))?;
        work()
    })
}

/// Runs a command to completion.
///
/// # Errors
/// If the command fails. The error includes its stderr.
pub fn run_command(line: &str) -> Result<()> {
    let mut words = line.split_whitespace();
    let program = words.next().context("empty command line")?;
    let output = Command::new(program)
        .args(words)
        .output()
        .with_context(|| format!("failed to run {program}"))?;
    if !output.status.success() {
        bail!("{line}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

/// Creates the bridge and gives it the address that the frameworks use.
///
/// # Errors
/// If a command fails.
pub fn create_bridge() -> Result<()> {
    std::fs::create_dir_all("/run/netns")?;
    run_command("mount -t tmpfs tmpfs /run/netns")?;
    run_command("ip link set lo up")?;
    // Without an address of its own, a bridge changes it when a port is added.
    run_command("ip link add hub address 02:00:00:00:00:01 type bridge")?;
    run_command(&format!("ip addr add {HUB}/24 dev hub"))?;
    run_command("ip link set hub up")
}

/// The network namespace of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NetworkNamespace {
    last_octet: u8,
}

impl NetworkNamespace {
    /// Creates a namespace and connects it to the bridge.
    ///
    /// # Errors
    /// If a command fails.
    pub fn new(last_octet: u8) -> Result<NetworkNamespace> {
        let netns = NetworkNamespace { last_octet };
        let name = netns.name();
        run_command(&format!("ip netns add {name}"))?;
        run_command(&format!(
            "ip link add {name} type veth peer name eth0 netns {name}"
        ))?;
        run_command(&format!("ip link set {name} master hub up"))?;
        let address = netns.address();
        run_command(&format!("ip -n {name} addr add {address}/24 dev eth0"))?;
        run_command(&format!("ip -n {name} link set eth0 up"))?;
        run_command(&format!("ip -n {name} link set lo up"))?;
        Ok(netns)
    }

    /// Returns its name for `ip netns`.
    pub fn name(self) -> String {
        format!("n{}", self.last_octet)
    }

    /// Returns the node's IP address.
    pub fn address(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, self.last_octet)
    }

    /// Wraps a command line to run in this network namespace. The mount namespace is unchanged.
    pub fn command(self, inner: &Command) -> Command {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net=/run/netns/{}", self.name()))
            .arg("--")
            .arg(inner.get_program())
            .args(inner.get_args());
        command
    }

    fn iptables(self, rule: &str) -> Result<()> {
        let name = self.name();
        run_command(&format!(
            "nsenter --net=/run/netns/{name} -- iptables -w {rule}"
        ))
    }

    /// Drops all packets from `other`.
    ///
    /// # Errors
    /// If `iptables` fails.
    pub fn drop_inbound_from(self, other: Ipv4Addr) -> Result<()> {
        self.iptables(&format!("-A INPUT -s {other} -j DROP"))
    }

    /// Drops all packets from and to `other`.
    ///
    /// # Errors
    /// If `iptables` fails.
    pub fn partition_from(self, other: Ipv4Addr) -> Result<()> {
        self.drop_inbound_from(other)?;
        self.iptables(&format!("-A OUTPUT -d {other} -j DROP"))
    }

    /// Drops all packets from and to the bridge.
    ///
    /// # Errors
    /// If `iptables` fails.
    pub fn isolate(self) -> Result<()> {
        self.iptables("-A INPUT -i eth0 -j DROP")?;
        self.iptables("-A OUTPUT -o eth0 -j DROP")
    }

    /// Removes all partitions.
    ///
    /// # Errors
    /// If `iptables` fails.
    pub fn heal(self) -> Result<()> {
        self.iptables("-F")
    }
}
