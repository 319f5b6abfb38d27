//! Health checks, checks and probes of running tasks: behaviour 11.8, and what is ours.
//!
//! [`machine`] and [`probe`] decide when to look and what a result means; `look` looks; this file is
//! the loop between them. It ends with its container.

mod checkpoint;
mod runner;
pub mod machine;
mod rate_limit;
pub mod probe;
mod network;

use crate::{
    containerizer::{Handle, Inner},
    event::{ContainerEvent, Started},
    runtime::now_ms,
    spec::ContainerSpec,
};
use futures_util::future::join_all;
use checkpoint::Keeper;
use runner::Looker;
use machine::{Check, Health};
use rate_limit::Pace;
use probe::Probe;
use std::{sync::Arc, time::Duration};
use tepui_model::{probes, wire};

/// Whether there is anything to look at.
pub(crate) fn are_wanted(spec: &ContainerSpec) -> bool {
    spec.health_check.is_some() || spec.check.is_some() || !spec.probes.is_empty()
}

/// Runs the checks of a task until it is dropped or the task has to end: the failures of a
/// dying task are no news.
pub(crate) async fn run(inner: Arc<Inner>, handle: Arc<Handle>, started: Started) {
    let keeper = Keeper::new(handle.folder.file("checks"));
    let mut kept = keeper.kept();
    let looker = Looker {
        inner: &inner,
        handle: &handle,
        started: &started,
        keeper: &keeper,
        pace: Pace::default(),
    };
    let health = async {
        if let Some(check) = &handle.spec.health_check {
            let machine = Health::new(check, started.started_ms, kept.health);
            run_health(&looker, check, machine).await;
        }
    };
    let check = async {
        if let Some(check) = &handle.spec.check {
            let machine = Check::new(check, started.started_ms, kept.check_last_ms);
            run_check(&looker, check, machine).await;
        }
    };
    let probes = handle.spec.probes.iter().map(|it| {
        let state = kept.probes.remove(&it.name).unwrap_or_default();
        run_probe(&looker, it, Probe::new(it, started.started_ms, state))
    });
    let probes = join_all(probes);
    tokio::select! {
        _ = async { tokio::join!(health, check, probes) } => {}
        () = keeper.follow() => {}
        () = handle.doomed() => {}
    }
}

async fn sleep_until_ms(at: u64) {
    tokio::time::sleep(Duration::from_millis(at.saturating_sub(now_ms()))).await;
}

/// How long a failure waits for the news that the task has ended. A command inside dies
/// with the task, and before the end of the task can be seen.
const SETTLE: Duration = Duration::from_millis(100);

/// Whether the task is over: then a failure tells of its end, which comes by itself.
async fn is_over(pid: u32) -> bool {
    tokio::time::sleep(SETTLE).await;
    !is_alive(pid)
}

/// Whether a process is there that has not ended; one whose id is not known (0) may be.
fn is_alive(pid: u32) -> bool {
    if pid == 0 {
        return true;
    }
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // The state follows the name, which is in parentheses and may hold some itself.
    let state = stat.rsplit_once(") ").and_then(|(_, it)| it.chars().next());
    !matches!(state, None | Some('Z' | 'X'))
}

async fn run_health(looker: &Looker<'_>, check: &wire::HealthCheck, mut machine: Health) {
    let tell = async |report: machine::Report, message| {
        let event = ContainerEvent::Health {
            container_id: looker.handle.spec.container_id.clone(),
            healthy: report.healthy,
            consecutive_failures: report.consecutive_failures,
            kill: report.kill,
            message,
        };
        looker.tell(event).await;
    };
    if let Some(report) = machine.again() {
        tell(report, String::new()).await;
    }
    loop {
        sleep_until_ms(machine.due_ms()).await;
        let result = looker.health(check, machine.schedule.timeout()).await;
        if result.is_err() && is_over(looker.started.pid).await {
            return;
        }
        let report = machine.result(now_ms(), result.is_ok());
        let state = machine.state;
        looker.keeper.keep(|it| it.health = state);
        if let Some(report) = report {
            tell(report, result.err().unwrap_or_default()).await;
        }
    }
}

async fn run_check(looker: &Looker<'_>, check: &wire::CheckInfo, mut machine: Check) {
    loop {
        sleep_until_ms(machine.due_ms()).await;
        let status = looker.check(check, machine.schedule.timeout()).await;
        // A command that could not run or was killed; other results do not come of an end.
        let cut_short =
            |it: &wire::check_status_info::Command| it.exit_code.is_none_or(|it| it > 128);
        if status.command.as_ref().is_some_and(cut_short) && is_over(looker.started.pid).await {
            return;
        }
        let now = now_ms();
        looker.keeper.keep(|it| it.check_last_ms = now);
        if let Some(status) = machine.result(now, status) {
            let container_id = looker.handle.spec.container_id.clone();
            let event = ContainerEvent::Check {
                container_id,
                status,
            };
            looker.tell(event).await;
        }
    }
}

async fn run_probe(looker: &Looker<'_>, wanted: &probes::Probe, mut machine: Probe<'_>) {
    let tell = async |report: probe::Report| {
        let event = ContainerEvent::Probe {
            container_id: looker.handle.spec.container_id.clone(),
            status: Box::new(report.status),
            kill: report.kill,
        };
        looker.tell(event).await;
    };
    if let Some(report) = machine.again() {
        tell(report).await;
    }
    while !machine.is_done() {
        sleep_until_ms(machine.due_ms()).await;
        let found = looker.probe(wanted, machine.schedule.timeout()).await;
        if found.success == Some(false) && is_over(looker.started.pid).await {
            return;
        }
        let report = machine.result(now_ms(), found);
        looker.keeper.keep(|it| {
            it.probes.insert(wanted.name.clone(), machine.state.clone());
        });
        if let Some(report) = report {
            tell(report).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_alive_until_it_has_ended() {
        assert!(is_alive(std::process::id()) && is_alive(0));
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let pid = child.id();
        // Nobody has waited for it, so it stays as a zombie.
        while is_alive(pid) {
            std::thread::yield_now();
        }
        child.wait().unwrap();
        assert!(!is_alive(pid));
        assert!(!is_alive(u32::MAX));
    }
}

#[cfg(test)]
mod stored_format_tests;
