//! `tepui run`: runs tasks on the cluster as if they were local commands.
//!
//! Each invocation registers its own framework. It accepts the first offers that fit ([`spec`]),
//! streams the tasks' complete output from their agents ([`stream_output`]), and exits with their
//! status ([`exit_status`]). Ctrl-C kills the tasks. A second Ctrl-C exits immediately, and so does
//! the first if no task has been launched.
//!
//! While tasks wait, the cluster autoscaler is told what they need ([`demand`]).
//!
//! With `--gang` the tasks start and fail together ([`gang`]).
//!
//! With `-i` or `-t` the command attaches to the task once it is running ([`attach`]).
//!
//! With `--detach` the command exits once the tasks are running. The master recognizes such
//! frameworks by a label and acknowledges their status updates itself.

mod attach;
mod demand;
mod exit_status;
mod files;
mod gang;
mod launch;
mod options;
mod placement;
mod spec;
mod stream_output;

use crate::{
    Context, credentials,
    exit_code::FailureKind,
    output, pending_reason,
    sandbox::TaskLogReader,
    session::{Outcome, terminal},
};
use anyhow::{Context as _, Result};
use demand::DemandReporter;
use futures_util::future::{Fuse, FusedFuture as _, FutureExt as _};
pub(crate) use options::RunOptions;
use serde_json::json;
use spec::TaskSpec;
use std::{collections::BTreeMap, pin::pin, process::ExitCode, time::Duration};
use stream_output::{CopiedOutput, OutputStreamer};
use tepui_model::label::DETACHED;
use tepui_operator_api::Api;
use tepui_scheduler_api::{Driver, Event, Events, Session, call, task, v1};
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

/// How long a task waits for an offer before the reason is printed.
const EXPLAIN_DELAY: Duration = Duration::from_secs(1);
/// How long to wait after Ctrl-C for a master to become reachable, so that the tasks can be killed.
const INTERRUPT_RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for tearing down the framework.
const TEARDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Failover timeout of a detached framework: 100 years. It keeps the tasks alive on masters that do
/// not recognize the `DETACHED` label.
const DETACHED_FAILOVER_TIMEOUT_SECS: f64 = 100.0 * 365.0 * 86_400.0;

/// Progress of a run, which determines how Ctrl-C is handled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct RunProgress {
    /// Whether a task has been launched and would have to be killed.
    launched: bool,
    /// Whether the framework is connected to a master.
    connected: bool,
}

/// Runs the tasks and returns their exit status.
pub(crate) async fn run(context: &Context, mut options: RunOptions) -> Result<ExitCode> {
    if options.role == "*"
        && let Some(team) = crate::commands::teams::default_role(context).await?
    {
        options.role = team;
    }
    let spec = TaskSpec::from_options(&options)?;
    let terminal_check = terminal::check_stdin(options.interactive, options.tty);
    terminal_check.context(FailureKind::Usage.with_message("-t"))?;
    if options.tty && context.json {
        return Err(FailureKind::Usage.error("-t cannot be combined with --json"));
    }
    let (interrupts, interrupted) = watch::channel(0_u32);
    tokio::spawn(async move {
        while tokio::signal::ctrl_c().await.is_ok() {
            interrupts.send_modify(|it| *it += 1);
        }
    });
    let (progress, progress_receiver) = watch::channel(RunProgress::default());
    // Ctrl-C must be able to abort the run whatever it is blocked on: a master, an offer or the
    // reader of the output.
    tokio::select! {
        result = run_tasks(context, &options, spec, progress, interrupted.clone()) => result,
        reason = wait_for_abort(interrupted, progress_receiver, INTERRUPT_RECONNECT_TIMEOUT) => Err(FailureKind::Interrupted.error(reason)),
    }
}

/// Completes when Ctrl-C should abort the run instead of just killing the tasks. Returns the error
/// message.
async fn wait_for_abort(
    interrupted: watch::Receiver<u32>,
    mut progress: watch::Receiver<RunProgress>,
    reconnect_timeout: Duration,
) -> &'static str {
    let first_interrupt = async {
        // The sender lives as long as the process, so this cannot fail.
        let _ = interrupted.clone().wait_for(|it| *it > 0).await;
        loop {
            if !progress.borrow().launched {
                return "interrupted";
            }
            let _ = progress.wait_for(|it| !it.connected || !it.launched).await;
            let reconnected = progress.wait_for(|it| it.connected || !it.launched);
            if tokio::time::timeout(reconnect_timeout, reconnected)
                .await
                .is_err()
            {
                return "interrupted; no master is reachable, so the next leader will kill the task";
            }
        }
    };
    let second_interrupt = async {
        let _ = interrupted.clone().wait_for(|it| *it > 1).await;
        "interrupted"
    };
    tokio::select! {
        reason = first_interrupt => reason,
        reason = second_interrupt => reason,
    }
}

async fn run_tasks(
    context: &Context,
    options: &RunOptions,
    spec: TaskSpec,
    progress: watch::Sender<RunProgress>,
    interrupted: watch::Receiver<u32>,
) -> Result<ExitCode> {
    let api = context.api()?;
    // Fail fast, with a helpful error, if no master is reachable.
    api.master("/version", &[]).await?;

    let ids = options.task_ids();
    let name = options.name.as_deref().unwrap_or(&ids[0]);
    let session_options = context.scheduler_options(framework_info(options, name));
    let framework = session_options.framework.clone();
    let session = Session::start(session_options)?;
    let demand = DemandReporter::new(
        session.driver.clone(),
        framework,
        spec.demand(options, name),
        spec.runtime_need(),
        options,
    );
    // Each task has two streams, and each stream can report one read error and one write error.
    let (error_sender, error_receiver) = mpsc::channel(4 * ids.len());
    let mut runner = TaskRunner {
        api,
        tasks: ids.into_iter().map(RunTask::new).collect(),
        options,
        spec,
        demand,
        round: gang::OfferRound::default(),
        failed_member: None,
        driver: session.driver,
        events: session.events,
        json: context.json,
        framework_id: String::new(),
        agent_port_ranges: BTreeMap::new(),
        obstacle: None,
        error_sender,
        error_receiver,
        tasks_done: watch::channel(false).0,
        progress,
        interrupted,
    };
    let result = runner.drive().await;
    if options.detach && result.is_ok() {
        if runner.tasks.iter().all(|it| it.terminal_status.is_some()) {
            // All tasks have already ended, so the framework is not needed.
            let _ = tokio::time::timeout(TEARDOWN_TIMEOUT, runner.driver.teardown()).await;
        }
        return runner.detach();
    }
    runner.tasks_done.send_replace(true);
    let copied = if result.is_ok() {
        runner.finish_output().await
    } else {
        Ok(Vec::new())
    };
    // The framework exists only for these tasks. A failed teardown is ignored, because the master
    // removes the framework when the connection closes.
    if runner.progress.borrow().connected {
        let _ = tokio::time::timeout(TEARDOWN_TIMEOUT, runner.driver.teardown()).await;
    }
    result?;
    let mut code = 0;
    for (index, (task, copied)) in runner.tasks.iter().zip(copied?).enumerate() {
        let status = task
            .terminal_status
            .as_ref()
            .context("a task has no terminal status")?;
        if context.json {
            let mut report = tepui_proto::json::to_value(status);
            for (stream, data) in [("stdout", copied.stdout), ("stderr", copied.stderr)] {
                output::insert_bytes(&mut report, stream, &data);
            }
            report["output_lost"] = json!(copied.lost);
            output::print_line(format_args!("{report}"))?;
        }
        if runner.failed_member.is_some_and(|it| it != index) {
            continue;
        }
        let task_code = match exit_status::exit_code(status) {
            0 if copied.lost > 0 => FailureKind::OutputLost.exit_status(),
            code => code,
        };
        // The first non-zero status wins.
        code = if code == 0 { task_code } else { code };
    }
    Ok(ExitCode::from(code))
}

fn framework_info(options: &RunOptions, name: &str) -> v1::FrameworkInfo {
    let mut framework = task::framework(options.user.clone(), format!("tepui run {name}"));
    framework.roles = vec![options.role.clone()];
    framework.capabilities = vec![v1::framework_info::Capability {
        r#type: Some(v1::framework_info::capability::Type::MultiRole as i32),
    }];
    if options.gpus > 0 {
        framework.capabilities.push(v1::framework_info::Capability {
            r#type: Some(v1::framework_info::capability::Type::GpuResources as i32),
        });
    }
    if options.detach {
        // Keep the tasks running when their agent returns after being unreachable.
        framework.capabilities.push(v1::framework_info::Capability {
            r#type: Some(v1::framework_info::capability::Type::PartitionAware as i32),
        });
        framework.failover_timeout = Some(DETACHED_FAILOVER_TIMEOUT_SECS);
        framework.labels = Some(v1::Labels {
            labels: vec![v1::Label {
                key: DETACHED.to_owned(),
                value: Some("true".to_owned()),
            }],
        });
    }
    framework
}

/// State of one task of the run.
struct RunTask {
    id: String,
    /// The agent that the task was launched on. `None` while it is pending.
    agent: Option<v1::AgentId>,
    /// The `host:port` address of each published port.
    ports: Vec<String>,
    output: Option<OutputStreamer>,
    /// With `-t`, the source of the output for as long as no session has provided it.
    unread_output: Option<TaskLogReader>,
    /// Whether the task has reached `TASK_RUNNING`.
    reached_running: bool,
    terminal_status: Option<v1::TaskStatus>,
}

impl RunTask {
    fn new(id: String) -> RunTask {
        RunTask {
            id,
            agent: None,
            ports: Vec::new(),
            output: None,
            unread_output: None,
            reached_running: false,
            terminal_status: None,
        }
    }
}

/// The scheduler that launches and tracks the tasks of one run.
struct TaskRunner<'a> {
    api: Api,
    tasks: Vec<RunTask>,
    options: &'a RunOptions,
    spec: TaskSpec,
    demand: DemandReporter,
    round: gang::OfferRound,
    /// The index of the task whose failure has stopped the gang.
    failed_member: Option<usize>,
    driver: Driver,
    events: Events,
    json: bool,
    framework_id: String,
    /// Cached port ranges that each agent manages. A port in these ranges that is missing from an
    /// offer is held by another task or framework.
    agent_port_ranges: BTreeMap<String, Vec<(u64, u64)>>,
    /// What was wrong with the last agent whose engine or GPUs did not suit the task.
    obstacle: Option<String>,
    error_sender: mpsc::Sender<anyhow::Error>,
    /// Fatal errors from streaming the output, such as a closed stdout pipe.
    error_receiver: mpsc::Receiver<anyhow::Error>,
    /// Set to true once the tasks have ended.
    tasks_done: watch::Sender<bool>,
    progress: watch::Sender<RunProgress>,
    interrupted: watch::Receiver<u32>,
}

impl TaskRunner<'_> {
    fn pending_tasks(&self) -> u32 {
        let tasks = self.tasks.iter();
        tasks.map(|it| u32::from(it.agent.is_none())).sum()
    }

    /// Returns whether every task has ended or, with `--detach`, has reached `TASK_RUNNING`.
    fn is_done(&self) -> bool {
        let detach = self.options.detach;
        let mut tasks = self.tasks.iter();
        tasks.all(|it| it.terminal_status.is_some() || (detach && it.reached_running))
    }

    /// Handles scheduler events until all tasks have ended or, with `--detach`, are running.
    async fn drive(&mut self) -> Result<()> {
        let mut interrupted = self.interrupted.clone();
        let started = Instant::now();
        let deadline = match self.options.patience {
            0 => None,
            seconds => started.checked_add(Duration::from_secs(seconds)),
        };
        let mut explain_timer = pin!(tokio::time::sleep(EXPLAIN_DELAY));
        let mut explained = false;
        let RunOptions {
            interactive, tty, ..
        } = *self.options;
        let mut needs_attach = interactive || tty;
        let mut attachment = pin!(Fuse::terminated());
        // A terminal's last output may arrive after the task's last status.
        while !self.is_done() || (tty && !attachment.is_terminated()) {
            if needs_attach && self.tasks[0].reached_running {
                needs_attach = false;
                let (framework, task) = (self.framework_id.clone(), self.tasks[0].id.clone());
                attachment.set(
                    attach::attach(self.api.clone(), framework, task, interactive, tty).fuse(),
                );
            }
            let pending = self.pending_tasks();
            let has_pending = pending > 0;
            tokio::select! {
                outcome = &mut attachment => {
                    match outcome.context(FailureKind::CannotRun.with_message("the attachment to the task failed"))? {
                        Some(Outcome::Exited(_)) => self.tasks[0].unread_output = None,
                        Some(Outcome::Interrupted(_)) => {
                            self.tasks[0].unread_output = None;
                            self.kill_tasks();
                        }
                        None => {}
                    }
                }
                event = self.events.next() => {
                    let event = event.context("the session with the master ended")?;
                    self.handle_event(event.map_err(session_error)?).await?;
                }
                Some(error) = self.error_receiver.recv() => return Err(error),
                () = sleep_until_deadline(self.demand.due()) => self.demand.report(pending).await,
                () = sleep_until_deadline(self.round.ends_at) => self.advance_round().await,
                () = &mut explain_timer, if has_pending && !explained => {
                    explained = true;
                    self.explain_pending();
                }
                () = sleep_until_deadline(deadline), if has_pending => {
                    let RunOptions { cpus, mem, gpus, patience: deadline, .. } = self.options;
                    let gpus = if *gpus > 0 { format!("{gpus} gpus, ") } else { String::new() };
                    let hint = demand::autoscaler_hint(&self.api, *deadline).await;
                    let hint = self.obstacle.clone().or(hint);
                    let hint = hint.as_deref().unwrap_or("run `tepui agents` to see the available resources");
                    if self.options.is_gang() {
                        let reason = gang::explain_pending(&self.api, &self.pending_workload()).await;
                        return Err(FailureKind::TimedOut.error(format!("gave up after {deadline} s: {reason}; {hint}")));
                    }
                    return Err(FailureKind::TimedOut.error(format!(
                        "no agent offered {gpus}{cpus} cpus and {mem} MB within {deadline} s; {hint}"
                    )));
                }
                Ok(()) = interrupted.changed() => self.kill_tasks(),
            }
        }
        Ok(())
    }

    async fn handle_event(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Subscribed {
                framework_id,
                again,
                ..
            } => {
                self.framework_id.clone_from(&framework_id.value);
                let pending = self.pending_tasks();
                self.demand.subscribed(framework_id, pending).await;
                self.progress.send_modify(|it| it.connected = true);
                if again {
                    self.reconcile_tasks();
                }
                if self.failed_member.is_some() {
                    self.send_kills();
                }
            }
            Event::Offers(offers) => {
                if self.options.is_gang() {
                    self.collect(offers).await?;
                } else {
                    self.launch_each(offers).await?;
                }
                // A framework that wants offers counts as demand for its role's guarantee.
                if self.pending_tasks() == 0
                    && let Ok(permit) = self.driver.reserve().await
                {
                    permit.call(call::suppress(Vec::new()));
                }
            }
            Event::Rescind(id) => self.round.offers.retain(|it| it.id != id),
            Event::Update(status) => {
                let id = &status.task_id.value;
                let Some(index) = self.tasks.iter().position(|it| it.id == *id) else {
                    return Ok(());
                };
                if status.reason() == v1::task_status::Reason::InvalidOffers
                    && !self.options.is_gang()
                    && *self.interrupted.borrow() == 0
                {
                    self.await_another_offer(index).await;
                    return Ok(());
                }
                let task = &mut self.tasks[index];
                task.reached_running |= status.state() == v1::TaskState::TaskRunning;
                if task::is_terminal(status.state()) && task.terminal_status.is_none() {
                    let has_failed = status.state() != v1::TaskState::TaskFinished;
                    task.terminal_status = Some(*status);
                    if has_failed {
                        self.fail_gang(index);
                    }
                }
            }
            Event::Disconnected { cause } => {
                self.progress.send_modify(|it| it.connected = false);
                self.demand.disconnected();
                self.round = gang::OfferRound::default();
                eprintln!("tepui: reconnecting to the master: {cause}");
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns whether a task fits in the offer.
    async fn fits(&mut self, offer: &v1::Offer) -> bool {
        let agent = &offer.agent_id.value;
        if self.spec.needs_agent_port_ranges(offer) && !self.agent_port_ranges.contains_key(agent) {
            // If the lookup fails, the Docker engine reports any port conflict at launch.
            let ports = spec::fetch_agent_port_ranges(&self.api, agent)
                .await
                .unwrap_or_default();
            self.agent_port_ranges.insert(agent.clone(), ports);
        }
        if let Some(obstacle) = self.spec.describe_obstacle(offer) {
            self.obstacle = Some(obstacle);
        }
        let port_ranges = self
            .agent_port_ranges
            .get(agent)
            .map_or(&[][..], Vec::as_slice);
        self.spec.fits(offer, port_ranges)
    }

    /// Returns the IDs of the launched tasks that have not ended.
    fn active_tasks(&self) -> Vec<String> {
        let active = self
            .tasks
            .iter()
            .filter(|it| it.agent.is_some() && it.terminal_status.is_none());
        active.map(|it| it.id.clone()).collect()
    }

    /// Kills the active tasks at the user's request.
    fn kill_tasks(&self) {
        let names = self.active_tasks().join(", ");
        eprintln!("tepui: killing {names} (press Ctrl-C again to exit without waiting)");
        self.send_kills();
    }

    fn send_kills(&self) {
        for value in self.active_tasks() {
            let driver = self.driver.clone();
            // Spawned because the call blocks while no master is connected.
            tokio::spawn(async move { driver.kill(v1::TaskId { value }).await });
        }
    }

    /// Declines an offer in the background, because calls block while no master is connected.
    fn decline(&self, offer: v1::OfferId) {
        let driver = self.driver.clone();
        tokio::spawn(async move { driver.decline(offer, None).await });
    }

    /// Reconciles the launched tasks after resubscribing: a launch that was in flight during a
    /// master failover may have been lost.
    fn reconcile_tasks(&self) {
        let active = self.tasks.iter().filter(|it| it.terminal_status.is_none());
        let tasks = active.filter_map(|it| {
            let task_id = v1::TaskId {
                value: it.id.clone(),
            };
            Some(v1::scheduler::call::reconcile::Task {
                task_id,
                agent_id: Some(it.agent.clone()?),
            })
        });
        let tasks: Vec<_> = tasks.collect();
        if !tasks.is_empty() {
            let driver = self.driver.clone();
            tokio::spawn(async move { driver.call(call::reconcile(tasks)).await });
        }
    }

    /// Prints to stderr why no suitable offer has arrived yet.
    fn explain_pending(&self) {
        let (api, framework) = (self.api.clone(), self.framework_id.clone());
        let (requirements, role) = (
            self.spec.requirements(self.options),
            self.options.role.clone(),
        );
        let (mut tasks_done, patience) = (self.tasks_done.subscribe(), self.options.patience);
        let workload = self.pending_workload();
        let obstacle = self.obstacle.clone();
        tokio::spawn(async move {
            let reasons = async {
                if workload.is_gang {
                    Ok(vec![gang::explain_pending(&api, &workload).await])
                } else {
                    pending_reason::explain_pending(&api, &framework, &role, requirements).await
                }
            };
            let queries =
                futures_util::future::join(reasons, demand::autoscaler_hint(&api, patience));
            let lines: Vec<String> = tokio::select! {
                // A query that fails prints nothing.
                (reasons, hint) = queries => obstacle.into_iter().chain(reasons.into_iter().flatten()).chain(hint).collect(),
                _ = tasks_done.changed() => return,
            };
            for (index, line) in lines.iter().enumerate() {
                let prefix = if index == 0 {
                    "tepui: waiting for an offer:"
                } else {
                    "  "
                };
                eprintln!("{prefix} {}", line.trim_start());
            }
        });
    }

    /// Waits until all output has been copied. Returns the results in task order.
    async fn finish_output(&mut self) -> Result<Vec<CopiedOutput>> {
        // Earlier interrupts were requests to kill the tasks; only a new one aborts the copy.
        self.interrupted.borrow_and_update();
        let mut outputs = Vec::new();
        for task in &mut self.tasks {
            let unread = task.unread_output.take();
            let unread =
                unread.map(|it| OutputStreamer::start(&it, false, None, &self.error_sender));
            let Some(output) = task.output.take().or(unread) else {
                outputs.push(CopiedOutput::default());
                continue;
            };
            tokio::select! {
                copied = output.finish() => outputs.push(copied?),
                Ok(()) = self.interrupted.changed() => {
                    return Err(FailureKind::Interrupted.error("interrupted; the output is incomplete"));
                }
            }
        }
        match self.error_receiver.try_recv() {
            Ok(error) => Err(error),
            Err(_) => Ok(outputs),
        }
    }

    /// Prints the task IDs and leaves the tasks to the master.
    fn detach(&self) -> Result<ExitCode> {
        let mut code = 0;
        for task in &self.tasks {
            if self.json {
                let result = json!({
                    "id": task.id,
                    "framework": self.framework_id,
                    "agent": task.agent.as_ref().map(|it| &it.value),
                    "ports": task.ports,
                });
                output::print_line(format_args!("{result}"))?;
            } else {
                output::print_line(format_args!("{}", task.id))?;
            }
            if let Some(status) = task.terminal_status.as_ref().filter(|_| code == 0) {
                code = exit_status::exit_code(status);
            }
        }
        Ok(ExitCode::from(code))
    }
}

async fn sleep_until_deadline(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Converts a fatal session error, such as a rejected subscription, to a CLI error.
fn session_error(error: tepui_scheduler_api::Error) -> anyhow::Error {
    credentials::add_credentials_hint(error.into())
        .context(FailureKind::CannotRun.with_message("cannot run the task"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn first_interrupt_aborts_unless_a_task_can_be_killed() {
        for (launched, connected, interrupts, aborts) in [
            (false, false, 1, true),
            (false, true, 1, true),
            (true, true, 1, false),
            (true, true, 2, true),
            // Aborts after the reconnect timeout.
            (true, false, 1, true),
            (true, false, 0, false),
        ] {
            let (_interrupts, interrupted) = watch::channel(interrupts);
            let progress = RunProgress {
                launched,
                connected,
            };
            let (_progress_sender, progress_receiver) = watch::channel(progress);
            let tick = Duration::from_millis(1);
            let result = tokio::time::timeout(
                tick * 20,
                wait_for_abort(interrupted, progress_receiver, tick),
            )
            .await;
            assert_eq!(result.is_ok(), aborts, "{progress:?}, {interrupts}");
        }
    }
}
