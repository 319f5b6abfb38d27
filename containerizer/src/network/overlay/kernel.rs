//! Runs `ip`, `bridge` and `iptables` with the commands of [`tepui_network`].

use super::Memberships;
use crate::network::plugins::search_path;
use std::{
    fs::{self, DirBuilder, File},
    io,
    net::Ipv4Addr,
    os::unix::fs::DirBuilderExt,
    process::Stdio,
    time::Duration,
};
use tepui_network::{
    Table,
    firewall::{self, Rules},
    host::{Host, Membership, QUERY},
};
use tokio::{
    io::AsyncWriteExt,
    process::Command,
    time::{sleep, timeout},
};

/// Holds the addresses of tasks, which the agents of one host share and a reboot frees.
pub(super) const DATA_DIR: &str = "/run/tepui-networks";
const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The host's network stack.
#[derive(Default)]
pub(super) struct Kernel {
    /// The rules that were written last, and how `iptables-save` printed them.
    firewall: (Rules, Vec<String>),
}

impl Kernel {
    /// Makes the host match the table. One network's failure does not affect the others.
    pub async fn apply(&mut self, table: &Table, address: Ipv4Addr) -> Result<Memberships, String> {
        let _lock = lock().await?;
        let mut host = read_host().await?;
        let mut memberships = Memberships::from_iter(
            table
                .networks
                .iter()
                .map(|(name, it)| (name.clone(), Membership::new(table, *it, &host, address))),
        );
        let joined = Vec::from_iter(memberships.values().flatten().copied());
        self.keep_only(&joined, &host).await?;
        // The plugin `bridge` turns it on, but a reload of the host's settings may turn it off.
        if host.has_tasks() && fs::read(FORWARDING).is_ok_and(|it| it.starts_with(b"0")) {
            fs::write(FORWARDING, "1").map_err(|error| format!("{FORWARDING}: {error}"))?;
        }
        for membership in memberships.values_mut() {
            if let Ok(joining) = *membership {
                *membership = join(joining, table, &mut host).await.map(|()| joining);
            }
        }
        Ok(memberships)
    }

    pub async fn clear_if_unused(&mut self) -> Result<(), String> {
        let _lock = lock().await?;
        match read_host().await? {
            host if host.has_tasks() => Ok(()),
            host => self.keep_only(&[], &host).await,
        }
    }

    /// Deletes the links of other networks and then writes the rules, so no link is without them.
    async fn keep_only(&mut self, memberships: &[Membership], host: &Host) -> Result<(), String> {
        batch("ip", &host.removal_commands(memberships)).await?;
        let current = (Rules::new(memberships, host), read_rules().await?);
        if current != self.firewall {
            let (rules, installed) = current;
            run(
                "iptables-restore",
                &["--noflush", "--wait"],
                &rules.script(&installed),
            )
            .await?;
            self.firewall = (rules, read_rules().await?);
        }
        Ok(())
    }
}

async fn join(membership: Membership, table: &Table, host: &mut Host) -> Result<(), String> {
    let links = membership.link_commands(host);
    if !links.is_empty() {
        batch("ip", &links).await?;
        *host = read_host().await?;
    }
    let peers = membership.peer_commands(table, host);
    batch("bridge", &peers.bridge).await?;
    batch("ip", &peers.ip).await
}

/// Waits until no other agent of this host changes its networks.
async fn lock() -> Result<File, String> {
    if !crate::users::is_root() {
        return Err("the agent must run as root".to_owned());
    }
    let created = DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(DATA_DIR);
    let dir = created.and_then(|()| File::open(DATA_DIR));
    let dir = dir.map_err(|error| format!("cannot create {DATA_DIR}: {error}"))?;
    let locked = async {
        while dir.try_lock().is_err() {
            sleep(LOCK_RETRY_INTERVAL).await;
        }
    };
    match timeout(COMMAND_TIMEOUT, locked).await {
        Ok(()) => Ok(dir),
        Err(_) => Err(format!("another agent keeps {DATA_DIR} locked")),
    }
}

async fn read_host() -> Result<Host, String> {
    Ok(Host::parse(
        &run("ip", &["-4", "-oneline", "-batch", "-"], QUERY).await?,
    ))
}

async fn read_rules() -> Result<Vec<String>, String> {
    Ok(firewall::installed(&run("iptables-save", &[], "").await?))
}

async fn batch(program: &str, commands: &str) -> Result<(), String> {
    if !commands.is_empty() {
        run(program, &["-batch", "-"], commands).await?;
    }
    Ok(())
}

async fn run(program: &str, arguments: &[&str], input: &str) -> Result<String, String> {
    let finished = async {
        let mut child = Command::new(program)
            .args(arguments)
            .env_clear()
            .env("PATH", search_path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let stdin = child.stdin.take();
        // A program that stops reading reports why.
        let written = async { stdin?.write_all(input.as_bytes()).await.ok() };
        tokio::join!(written, child.wait_with_output()).1
    };
    match timeout(COMMAND_TIMEOUT, finished).await {
        Ok(Ok(output)) if output.status.success() => {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        }
        Ok(Ok(output)) => {
            let errors = String::from_utf8_lossy(&output.stderr);
            let (reason, line) = errors
                .split_once("Command failed -:")
                .unwrap_or((&errors, ""));
            let index = line
                .trim()
                .parse::<usize>()
                .ok()
                .and_then(|it| it.checked_sub(1));
            let command = index
                .and_then(|it| input.lines().nth(it))
                .unwrap_or_default();
            let command = format!("{program} {command}");
            Err(format!(
                "`{}` failed: {}",
                command.trim(),
                reason.trim().replace('\n', " ")
            ))
        }
        Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => Err(format!(
            "`{program}` is missing; install iproute2 and iptables"
        )),
        Ok(Err(error)) => Err(format!("cannot run `{program}`: {error}")),
        Err(_) => Err(format!("`{program}` timed out after {COMMAND_TIMEOUT:?}")),
    }
}
