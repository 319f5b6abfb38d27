//! This host's running servers: which of them are outdated, and their restarts on request.

use super::{
    applied::Applied,
    files::{self, Readers},
    units::{self, Unit},
};
use crate::commands::server::RunningBalancer;
use anyhow::{Context as _, Result, ensure};
use std::{io::ErrorKind, time::Duration};
use tepui_service::{
    auth::hosts::{
        Host, Role,
        protocol::{RestartProgress, RestartRequest, RestartState, ServerStatus},
    },
    observability::version,
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

/// A restarted server must run for this long. It also lets keepalived, which checks once a second,
/// compete for the virtual IP before the next balancer stops.
const SETTLE_TIME: Duration = Duration::from_secs(3);
const BALANCER_TIMEOUT: Duration = Duration::from_secs(90);

/// What systemd says about a unit.
#[derive(Debug, PartialEq, Eq)]
struct UnitState {
    /// 0 if it does not run.
    pid: u32,
    /// Whether it has failed or is still trying to start. An operator's stop is no failure.
    is_failing: bool,
}

/// Reads the output of `systemctl show`, which has a paragraph for each unit.
fn parse_states(shown: &str) -> Vec<UnitState> {
    let states = shown.split("\n\n").map(|paragraph| {
        let property = |name: &str| paragraph.lines().find_map(|line| line.strip_prefix(name));
        UnitState {
            pid: property("MainPID=").map_or(0, |pid| pid.parse().unwrap_or(0)),
            is_failing: matches!(property("ActiveState="), Some("activating" | "failed")),
        }
    });
    states.collect()
}

fn states(units: &[Unit]) -> Result<Vec<(Unit, UnitState)>> {
    let mut arguments = vec!["show", "--property=MainPID,ActiveState"];
    arguments.extend(units.iter().map(|unit| unit.name));
    let states = parse_states(&files::run("systemctl", &arguments)?);
    Ok(units.iter().copied().zip(states).collect())
}

fn main_pid(unit: Unit) -> Result<u32> {
    Ok(states(&[unit])?.first().map_or(0, |(_, state)| state.pid))
}

/// The file with the ID of the process that has outdated settings. Any restart thus ends the mark.
pub(super) fn marker(unit: Unit) -> String {
    format!("/run/{}.outdated", unit.name)
}

/// Notes that the configuration of these units changes.
pub(super) fn mark_outdated(units: &[Unit]) -> Result<()> {
    for (unit, state) in states(units)? {
        files::write(&marker(unit), &state.pid.to_string(), Readers::Root)?;
    }
    Ok(())
}

fn is_marked(unit: Unit, pid: u32) -> Result<bool> {
    Ok(files::read(&marker(unit))? == Some(pid.to_string()))
}

/// Returns the units whose settings have changed since they started.
pub(super) fn with_new_settings(units: &[Unit]) -> Result<Vec<Unit>> {
    let mut marked = Vec::new();
    for (unit, state) in states(units)? {
        if is_marked(unit, state.pid)? {
            marked.push(unit);
        }
    }
    Ok(marked)
}

/// Returns whether a unit runs with other settings or another program than it would start with.
fn is_outdated(unit: Unit, pid: u32) -> Result<bool> {
    let program = match std::fs::read_link(format!("/proc/{pid}/exe")) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        program => program.with_context(|| format!("cannot find the program of {}", unit.name))?,
    };
    // An installation replaces the file, and the kernel then marks the old one.
    Ok(program.to_string_lossy().ends_with(" (deleted)") || is_marked(unit, pid)?)
}

/// Restarts servers in the background, so that certificates are renewed meanwhile.
#[derive(Default)]
pub(super) struct Restarter {
    last: Option<RestartProgress>,
    /// Has at most one task.
    running: JoinSet<Result<()>>,
}

impl Restarter {
    pub(super) fn status(&self, host: &Host) -> Result<ServerStatus> {
        let applied = Applied::read()?;
        let mut status = ServerStatus {
            release: version::with_commit(),
            overridden: applied.overridden(host),
            settings_digest: applied.digest,
            restart: self.last.clone(),
            ..ServerStatus::default()
        };
        for (unit, state) in states(&units::of(host))? {
            if state.is_failing {
                status.failing.insert(unit.role);
            } else if is_outdated(unit, state.pid)? {
                status.outdated.insert(unit.role);
            }
        }
        Ok(status)
    }

    /// Starts on a request, unless it has had it before or is busy.
    pub(super) fn begin(&mut self, host: &Host, request: RestartRequest) {
        let is_known = self.last.as_ref().is_some_and(|last| last.id == request.id);
        if is_known || !self.running.is_empty() {
            return;
        }
        let mut wanted = units::of(host);
        wanted.retain(|unit| request.servers.contains(&unit.role));
        self.last = Some(RestartProgress {
            id: request.id,
            state: RestartState::Running,
        });
        self.running.spawn(restart_all(wanted));
    }

    /// Completes when a restart has ended.
    pub(super) async fn finished(&mut self) {
        let Some(joined) = self.running.join_next().await else {
            return std::future::pending().await;
        };
        let state = match joined.unwrap_or_else(|error| Err(error.into())) {
            Ok(()) => RestartState::Done,
            Err(error) => {
                let reason = format!("{error:#}");
                tracing::error!(reason, "a restart has failed");
                RestartState::Failed(reason)
            }
        };
        if let Some(last) = &mut self.last {
            last.state = state;
        }
    }
}

async fn restart_all(units: Vec<Unit>) -> Result<()> {
    let mut restarted = Vec::new();
    for unit in units {
        let pid = main_pid(unit)?;
        if is_outdated(unit, pid)? {
            restarted.push((unit, restart(unit, pid).await?));
        }
    }
    sleep(SETTLE_TIME).await;
    for (unit, pid) in restarted {
        let is_running = pid != 0 && main_pid(unit)? == pid;
        ensure!(is_running, "{} exits soon after its start", unit.name);
    }
    Ok(())
}

/// Returns the ID of the new process.
async fn restart(unit: Unit, old_pid: u32) -> Result<u32> {
    let was_serving = unit.role == Role::Lb && is_serving(old_pid).await;
    tracing::info!(unit = unit.name, "restarting an outdated server");
    let restart = move || files::run("systemctl", &["restart", unit.name]);
    let outcome = tokio::task::spawn_blocking(restart).await?;
    outcome.with_context(|| format!("{} does not start", unit.name))?;
    let (pid, started) = (main_pid(unit)?, Instant::now());
    while was_serving && !is_serving(pid).await {
        ensure!(
            started.elapsed() < BALANCER_TIMEOUT && main_pid(unit)? == pid,
            "{} no longer passes its health check",
            unit.name
        );
        sleep(Duration::from_millis(200)).await;
    }
    Ok(pid)
}

async fn is_serving(pid: u32) -> bool {
    match RunningBalancer::find(pid) {
        Ok(balancer) => balancer.is_healthy().await,
        Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_unit_is_not_failing() {
        let shown = "MainPID=7\nActiveState=active\n\nMainPID=0\nActiveState=inactive\n\n\
                     ActiveState=activating\nMainPID=0";
        let expected = [(7, false), (0, false), (0, true)];
        let expected = expected.map(|(pid, is_failing)| UnitState { pid, is_failing });
        assert_eq!(parse_states(shown), expected);
    }
}
