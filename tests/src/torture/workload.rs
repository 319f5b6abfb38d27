//! The workload of a torture run: frameworks that continuously launch tasks that succeed, fail or
//! must be killed, and reconcile those whose state is uncertain.
//!
//! The short-task framework runs as many tasks as the host can, all of which exit immediately.
//! Masters and agents use different code paths under such load.

use super::history::{ExpectedOutcome, WorkloadHistory};
use anyhow::Result;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_allocator::random::SplitMix64;
use tepui_scheduler_api::{Driver, Event, Options, Session, Transport, call, task, v1};
use tokio::sync::watch;

/// Configuration of one framework.
#[derive(Debug)]
pub struct WorkloadConfig {
    /// Index of the framework. Odd ones use HTTP, even ones gRPC.
    pub index: usize,
    /// The masters' API addresses.
    pub masters: Vec<String>,
    /// Number of concurrent tasks.
    pub tasks: usize,
    /// Directory in which each execution of a task appends a line to the task's file.
    pub executions_dir: PathBuf,
    /// Percentage of tasks that run in Docker.
    pub docker_percent: u64,
    /// Whether tasks exit immediately and each offer is filled completely.
    pub short_tasks_only: bool,
    /// Seed for choosing task kinds.
    pub seed: u64,
}

/// A task that has not reached a terminal state.
#[derive(Debug)]
struct ActiveTask {
    agent_id: v1::AgentId,
    /// When to send the next KILL, if the task is to be killed.
    kill_at: Option<Instant>,
    last_update: Instant,
}

/// The busybox-based test image.
const IMAGE: &str = "tepui-test:1";
const TASK_CPUS: f64 = 0.1;
const TASK_MEM_MB: f64 = 16.0;
/// A task is reconciled after this long without a status update.
const RECONCILE_AFTER: Duration = Duration::from_secs(5);
/// Interval between KILL calls for the same task.
const KILL_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Runs a framework until it is told to stop and all its tasks have terminated.
///
/// # Errors
/// If the master rejects the framework permanently.
pub async fn run(
    config: WorkloadConfig,
    history: Arc<WorkloadHistory>,
    mut stopped: watch::Receiver<bool>,
) -> Result<()> {
    let mut info = task::framework("root", format!("torture-{}", config.index));
    info.failover_timeout = Some(3600.0);
    info.capabilities = vec![v1::framework_info::Capability {
        r#type: Some(v1::framework_info::capability::Type::PartitionAware as i32),
    }];
    let transport = match config.index % 2 {
        0 => Transport::Grpc,
        _ => Transport::Http,
    };
    let options = Options::new(config.masters.clone(), info).transport(transport);
    let Session { driver, mut events } = Session::start(options)?;
    let mut framework = WorkloadFramework {
        // Inverted, so that the stream differs from that of the faults.
        random: SplitMix64::new(!config.seed),
        settings: config,
        history,
        driver,
        active_tasks: BTreeMap::new(),
        next_task_number: 0,
        stopping: false,
    };
    let mut ticker = tokio::time::interval(Duration::from_millis(250));
    loop {
        tokio::select! {
            event = events.next() => match event {
                Some(event) => framework.handle_event(event?).await,
                None => anyhow::bail!("the session ended"),
            },
            _ = ticker.tick() => framework.kill_and_reconcile().await,
            _ = stopped.changed(), if !framework.stopping => {
                framework.stopping = *stopped.borrow();
            }
        }
        if framework.stopping && framework.active_tasks.is_empty() {
            // The faults are over by now. A TEARDOWN that fails anyway is outside the scope of this
            // test.
            let _ = framework.driver.teardown().await;
            return Ok(());
        }
    }
}

struct WorkloadFramework {
    settings: WorkloadConfig,
    history: Arc<WorkloadHistory>,
    driver: Driver,
    random: SplitMix64,
    active_tasks: BTreeMap<String, ActiveTask>,
    next_task_number: u64,
    stopping: bool,
}

impl WorkloadFramework {
    async fn handle_event(&mut self, event: Event) {
        match event {
            Event::Offers(offers) => {
                self.history.record_offer();
                for offer in offers {
                    self.handle_offer(&offer).await;
                }
            }
            Event::Update(status) => {
                self.history.record_update(&status);
                let id = &status.task_id.value;
                if task::is_terminal(status.state()) {
                    self.active_tasks.remove(id);
                } else if let Some(active) = self.active_tasks.get_mut(id)
                    && status.state() != v1::TaskState::TaskUnknown
                {
                    active.last_update = Instant::now();
                }
            }
            Event::Subscribed { again: true, .. } => {
                // After resubscribing, all active tasks need to be reconciled.
                for active in self.active_tasks.values_mut() {
                    active.last_update -= RECONCILE_AFTER;
                }
                self.kill_and_reconcile().await;
            }
            _ => {}
        }
    }

    /// Launches tasks on an offer or declines it. Call errors are ignored: lost launches are found
    /// by reconciliation.
    async fn handle_offer(&mut self, offer: &v1::Offer) {
        let capacity =
            |name, per_task: f64| (task::amount(&offer.resources, name) / per_task) as usize;
        let (max_tasks, refuse) = if self.settings.short_tasks_only {
            (usize::MAX, 0.0)
        } else {
            (4, 0.5)
        };
        let capacity = capacity("cpus", TASK_CPUS)
            .min(capacity("mem", TASK_MEM_MB))
            .min(max_tasks);
        let wanted = self.settings.tasks.saturating_sub(self.active_tasks.len());
        let count = if self.stopping {
            0
        } else {
            wanted.min(capacity)
        };
        if count == 0 {
            let refuse = Some(Duration::from_secs_f64(f64::max(refuse, 0.02)));
            let _ = self.driver.decline(offer.id.clone(), refuse).await;
            return;
        }
        let tasks = (0..count).map(|_| self.make_task(offer)).collect();
        let filters = v1::Filters {
            refuse_seconds: Some(refuse),
        };
        let _ = self.driver.launch(offer, tasks, Some(filters)).await;
    }

    fn make_task(&mut self, offer: &v1::Offer) -> v1::TaskInfo {
        let id = format!("f{}-{:05}", self.settings.index, self.next_task_number);
        self.next_task_number += 1;
        let record_execution = record_execution_command(&self.settings.executions_dir, &id);
        let now = Instant::now();
        let (line, expect, kill_at) = match self.random.below(10) {
            0 if self.settings.short_tasks_only => (
                format!("{record_execution}; exit 3"),
                ExpectedOutcome::Exit(3),
                None,
            ),
            _ if self.settings.short_tasks_only => {
                (record_execution, ExpectedOutcome::Exit(0), None)
            }
            0..=3 => (
                format!("{record_execution}; sleep 0.2"),
                ExpectedOutcome::Exit(0),
                None,
            ),
            4..=5 => (
                format!("{record_execution}; sleep 4"),
                ExpectedOutcome::Exit(0),
                None,
            ),
            6..=7 => (
                format!("{record_execution}; sleep 1; exit 3"),
                ExpectedOutcome::Exit(3),
                None,
            ),
            _ => {
                let after = Duration::from_millis(500 + self.random.below(4000));
                // The loop keeps the shell itself as the process that is killed.
                let line = format!("{record_execution}; while true; do sleep 1; done");
                (line, ExpectedOutcome::Killed, Some(now + after))
            }
        };
        self.history.record_launch(&id, expect);
        let active = ActiveTask {
            agent_id: offer.agent_id.clone(),
            kill_at,
            last_update: now,
        };
        self.active_tasks.insert(id.clone(), active);
        let mut info = task::task(id, offer, TASK_CPUS, TASK_MEM_MB, task::shell(line));
        if self.random.below(100) < self.settings.docker_percent {
            info.container = Some(docker_container(&self.settings.executions_dir));
        }
        info
    }

    /// Kills the tasks that are due, and reconciles those without a recent update.
    async fn kill_and_reconcile(&mut self) {
        let now = Instant::now();
        let mut to_reconcile = Vec::new();
        for (id, active) in &mut self.active_tasks {
            let task_id = || v1::TaskId { value: id.clone() };
            if active.kill_at.is_some_and(|it| it <= now) {
                active.kill_at = Some(now + KILL_RETRY_INTERVAL);
                let _ = self.driver.kill(task_id()).await;
            }
            if now.saturating_duration_since(active.last_update) >= RECONCILE_AFTER {
                active.last_update = now;
                to_reconcile.push(v1::scheduler::call::reconcile::Task {
                    task_id: task_id(),
                    agent_id: Some(active.agent_id.clone()),
                });
            }
        }
        if !to_reconcile.is_empty() {
            let _ = self.driver.call(call::reconcile(to_reconcile)).await;
        }
    }
}

/// Returns a Docker container that mounts the executions directory at its host path.
fn docker_container(executions_dir: &Path) -> v1::ContainerInfo {
    let executions_dir = executions_dir.display().to_string();
    v1::ContainerInfo {
        r#type: v1::container_info::Type::Docker as i32,
        volumes: vec![v1::Volume {
            mode: v1::volume::Mode::Rw as i32,
            container_path: executions_dir.clone(),
            host_path: Some(executions_dir),
            ..v1::Volume::default()
        }],
        docker: Some(v1::container_info::DockerInfo {
            image: IMAGE.to_owned(),
            network: Some(v1::container_info::docker_info::Network::None as i32),
            ..v1::container_info::DockerInfo::default()
        }),
        ..v1::ContainerInfo::default()
    }
}

/// Returns the shell command that records one execution of a task.
fn record_execution_command(dir: &Path, task: &str) -> String {
    format!("echo $$ >> {}/{task}", dir.display())
}
