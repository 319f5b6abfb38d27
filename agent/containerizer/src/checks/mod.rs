//! Runs the Mesos health checks and checks of a task, and its Tepui-specific probes.
//!
//! [`machine`] and [`probe`] decide when a check is due and what its result means, and `runner`
//! executes it. This module is the loop that connects them, which ends with the container.
//!
//! A check that fails because the Docker engine is down has no result: the task keeps its last one.

mod checkpoint;
mod curl;
pub mod machine;
mod network;
pub mod probe;
mod rate_limit;
mod request;
mod runner;

use crate::{
    containerizer::{ContainerHandle, ContainerizerInner},
    event::{ContainerEvent, StartedContainer},
    runtime::now_ms,
    spec::ContainerSpec,
};
use checkpoint::CheckCheckpointer;
use futures_util::future::join_all;
use machine::{CheckMachine, HealthCheckMachine};
use probe::ProbeMachine;
use rate_limit::CheckRateLimiter;
use runner::CheckRunner;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_model::{probes, wire};

/// Returns whether the task has a health check, a check or any probes.
pub(crate) fn has_checks(spec: &ContainerSpec) -> bool {
    spec.health_check.is_some() || spec.check.is_some() || !spec.probes.is_empty()
}

/// Runs a task's checks until the future is dropped or the task is being killed. Failures of a
/// terminating task are not reported.
pub(crate) async fn run(
    inner: Arc<ContainerizerInner>,
    handle: Arc<ContainerHandle>,
    started: StartedContainer,
) {
    let checkpointer = CheckCheckpointer::new(handle.container_dir.file("checks"));
    let mut checkpoint = checkpointer.current();
    let runner = CheckRunner {
        inner: &inner,
        handle: &handle,
        started: &started,
        checkpointer: &checkpointer,
        rate_limiter: CheckRateLimiter::default(),
    };
    let health = async {
        if let Some(check) = &handle.spec.health_check {
            let machine = HealthCheckMachine::new(check, started.started_ms, checkpoint.health);
            run_health_check(&runner, check, machine).await;
        }
    };
    let check = async {
        if let Some(check) = &handle.spec.check {
            let machine = CheckMachine::new(check, started.started_ms, checkpoint.check_last_ms);
            run_check(&runner, check, machine).await;
        }
    };
    let probes = handle.spec.probes.iter().map(|it| {
        let state = checkpoint.probes.remove(&it.name).unwrap_or_default();
        run_probe(
            &runner,
            it,
            ProbeMachine::new(it, started.started_ms, state),
        )
    });
    let probes = join_all(probes);
    tokio::select! {
        _ = async { tokio::join!(health, check, probes) } => {}
        () = checkpointer.run_flush_loop() => {}
        () = handle.wait_for_kill() => {}
    }
}

async fn sleep_until_ms(deadline_ms: u64) {
    tokio::time::sleep(Duration::from_millis(deadline_ms.saturating_sub(now_ms()))).await;
}

/// Delay after a failure before testing whether the task has exited. A check command dies with the
/// task, before the task's exit becomes visible.
const EXIT_DETECTION_DELAY: Duration = Duration::from_millis(100);

/// Returns whether the task has exited. If so, the check failure is only a symptom, and the exit is
/// reported separately.
async fn has_task_exited(pid: u32) -> bool {
    tokio::time::sleep(EXIT_DETECTION_DELAY).await;
    !is_alive(pid)
}

/// Returns whether a process exists and has not exited. An unknown pid (0) counts as alive.
fn is_alive(pid: u32) -> bool {
    if pid == 0 {
        return true;
    }
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // The state follows the name, which is in parentheses and may itself contain parentheses.
    let state = stat.rsplit_once(") ").and_then(|(_, it)| it.chars().next());
    !matches!(state, None | Some('Z' | 'X'))
}

async fn run_health_check(
    runner: &CheckRunner<'_>,
    check: &wire::HealthCheck,
    mut machine: HealthCheckMachine,
) {
    let emit = async |report: machine::HealthCheckReport, message| {
        let event = ContainerEvent::Health {
            container_id: runner.handle.spec.container_id.clone(),
            healthy: report.healthy,
            consecutive_failures: report.consecutive_failures,
            kill: report.kill,
            message,
        };
        runner.emit(event).await;
    };
    if let Some(report) = machine.report_after_recovery() {
        emit(report, String::new()).await;
    }
    loop {
        sleep_until_ms(machine.due_ms()).await;
        let start = Instant::now();
        let result = runner
            .run_health_check(check, machine.schedule.timeout())
            .await;
        if result.is_err() && has_task_exited(runner.started.pid).await {
            return;
        }
        if result.is_err() && check.command.is_some() && runner.is_engine_at_fault(start).await {
            machine.state.last_ms = now_ms();
            continue;
        }
        let report = machine.handle_result(now_ms(), result.is_ok());
        let state = machine.state;
        runner.checkpointer.update(|it| it.health = state);
        if let Some(report) = report {
            emit(report, result.err().unwrap_or_default()).await;
        }
    }
}

async fn run_check(runner: &CheckRunner<'_>, check: &wire::CheckInfo, mut machine: CheckMachine) {
    loop {
        sleep_until_ms(machine.due_ms()).await;
        let start = Instant::now();
        let status = runner.run_check(check, machine.schedule.timeout()).await;
        // Only a command that could not run or was killed can be a symptom of the task's exit.
        let was_aborted =
            |it: &wire::check_status_info::Command| it.exit_code.is_none_or(|it| it > 128);
        if status.command.as_ref().is_some_and(was_aborted)
            && has_task_exited(runner.started.pid).await
        {
            return;
        }
        let has_failed = status.command.is_some_and(|it| it.exit_code != Some(0));
        if has_failed && runner.is_engine_at_fault(start).await {
            machine.last_ms = now_ms();
            continue;
        }
        let now = now_ms();
        runner.checkpointer.update(|it| it.check_last_ms = now);
        if let Some(status) = machine.handle_result(now, status) {
            let container_id = runner.handle.spec.container_id.clone();
            let event = ContainerEvent::Check {
                container_id,
                status,
            };
            runner.emit(event).await;
        }
    }
}

async fn run_probe(
    runner: &CheckRunner<'_>,
    config: &probes::Probe,
    mut machine: ProbeMachine<'_>,
) {
    let emit = async |report: probe::ProbeReport| {
        let event = ContainerEvent::Probe {
            container_id: runner.handle.spec.container_id.clone(),
            status: Box::new(report.status),
            kill: report.kill,
        };
        runner.emit(event).await;
    };
    if let Some(report) = machine.report_after_recovery() {
        emit(report).await;
    }
    while !machine.is_done() {
        sleep_until_ms(machine.due_ms()).await;
        let start = Instant::now();
        let mut outcome = runner.run_probe(config, machine.schedule.timeout()).await;
        if outcome.success == Some(false) && has_task_exited(runner.started.pid).await {
            return;
        }
        if outcome.success == Some(false)
            && runner.needs_engine(config)
            && runner.is_engine_at_fault(start).await
        {
            outcome.success = None;
        }
        let report = machine.handle_result(now_ms(), outcome);
        runner.checkpointer.update(|it| {
            it.probes.insert(config.name.clone(), machine.state.clone());
        });
        if let Some(report) = report {
            emit(report).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_alive_is_false_for_zombie_and_missing_process() {
        assert!(is_alive(std::process::id()) && is_alive(0));
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let pid = child.id();
        // The child has not been reaped, so it remains as a zombie.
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
