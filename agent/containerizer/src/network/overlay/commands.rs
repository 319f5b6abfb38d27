//! Runs `ip`, `bridge`, `iptables`, `nft` and `conntrack`, for one agent of the host at a time.

use crate::network::plugins::search_path;
use std::{
    fs::{DirBuilder, File},
    io,
    os::unix::fs::DirBuilderExt,
    process::Stdio,
    time::Duration,
};
use tepui_network::host::{Host, QUERY};
use tokio::{
    io::AsyncWriteExt,
    process::Command,
    time::{sleep, timeout},
};

/// Holds the addresses of tasks, which the agents of one host share and a reboot frees.
pub(super) const DATA_DIR: &str = "/run/tepui-networks";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Waits until no other agent of this host changes its networks.
pub(super) async fn lock() -> Result<File, String> {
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

pub(super) async fn read_host() -> Result<Host, String> {
    Ok(Host::parse(
        &run("ip", &["-4", "-oneline", "-batch", "-"], QUERY).await?,
    ))
}

pub(super) async fn batch(program: &str, commands: &str) -> Result<(), String> {
    if !commands.is_empty() {
        run(program, &["-batch", "-"], commands).await?;
    }
    Ok(())
}

pub(super) async fn nft(script: &str) -> Result<(), String> {
    run("nft", &["-f", "-"], script).await.map(drop)
}

pub(super) async fn run(program: &str, arguments: &[&str], input: &str) -> Result<String, String> {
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
                .and_then(|number| number.checked_sub(1));
            let command = index
                .and_then(|index| input.lines().nth(index))
                .unwrap_or_default();
            let command = format!("{program} {command}");
            Err(format!(
                "`{}` failed: {}",
                command.trim(),
                reason.trim().replace('\n', " ")
            ))
        }
        Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => Err(format!(
            "`{program}` is missing; install {}",
            packages_of(program)
        )),
        Ok(Err(error)) => Err(format!("cannot run `{program}`: {error}")),
        Err(_) => Err(format!("`{program}` timed out after {COMMAND_TIMEOUT:?}")),
    }
}

fn packages_of(program: &str) -> &'static str {
    match program {
        "nft" | "conntrack" => "nftables and conntrack",
        _ => "iproute2 and iptables",
    }
}
