//! Turns IP forwarding on for tasks, without making the host a router for others.
//!
//! The rules against routing apply only if Tepui has turned forwarding on. A file records that. It
//! outlives the agent and a flush of the firewall, and a reboot removes it along with the setting.

use super::{commands::DATA_DIR, firewall::Firewall};
use std::{fs, io, os::unix::fs::MetadataExt, path::PathBuf};
use tepui_network::{firewall::Rules, host::Host};

const SETTING: &str = "/proc/sys/net/ipv4/ip_forward";

/// Agents in several network namespaces may share `/run`, and each namespace has its own setting.
fn record() -> PathBuf {
    let namespace = fs::metadata("/proc/thread-self/ns/net").map_or(0, |file| file.ino());
    format!("{DATA_DIR}/forwarding-{namespace}").into()
}

pub(super) fn is_off() -> bool {
    fs::read(SETTING).is_ok_and(|value| value.starts_with(b"0"))
}

/// Returns whether Tepui has turned forwarding on.
pub(super) fn is_guarded() -> bool {
    record().exists()
}

fn set(value: &str) -> Result<(), String> {
    fs::write(SETTING, value).map_err(|error| format!("cannot write to {SETTING}: {error}"))
}

/// Forwards what arrives on one link, whatever the host's setting is.
pub(super) fn turn_on_for(link: &str) -> io::Result<()> {
    let setting = format!("/proc/sys/net/ipv4/conf/{link}/forwarding");
    if fs::read(&setting)?.starts_with(b"0") {
        fs::write(setting, "1")?;
    }
    Ok(())
}

fn record_error(error: io::Error) -> String {
    format!("cannot write to {DATA_DIR}: {error}")
}

/// Turns forwarding on if it is off, after the rules are in place.
pub(super) async fn turn_on(firewall: &mut Firewall, host: &Host) -> Result<(), String> {
    if is_off() {
        fs::write(record(), "").map_err(record_error)?;
        firewall.write(Rules::against_routing(host)).await?;
        set("1")?;
    }
    Ok(())
}

/// Keeps the rules in step with the host's links. Turns forwarding off again once the host has no
/// container network left, not even one of Docker, which may have come to rely on the setting.
pub(super) async fn repair(firewall: &mut Firewall, host: &Host) -> Result<(), String> {
    // A reload of the host's settings may have turned it off.
    if host.has_network_tasks() || host.has_bridge_tasks() {
        turn_on(firewall, host).await?;
    }
    if !is_guarded() {
        return Ok(());
    }
    let rules = Rules::against_routing(host);
    if host.has_container_links() {
        return firewall.write(rules).await;
    }
    set("0")?;
    firewall.write(rules.removed()).await?;
    fs::remove_file(record()).map_err(record_error)
}
