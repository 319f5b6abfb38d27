//! Frameworks of a run: tasks that end well, end badly, or have to be killed, one after the
//! other, with reconciliation of what is doubtful. One that is in a hurry has as many tasks run as
//! the machine can, all of which end at once: masters and agents have other ways for those.

use super::history::{ExpectedOutcome, WorkloadHistory};
use anyhow::Result;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_scheduler_api::{Driver, Event, Options, Session, Transport, call, task, v1};
use tepui_sim::random::SimRng;
use tokio::sync::watch;

/// One framework.
#[derive(Debug)]
pub struct WorkloadConfig {
    /// Which one; odd ones speak HTTP.
    pub index: usize,
    /// The masters' APIs.
    pub masters: Vec<String>,
    /// Tasks at a time.
    pub tasks: usize,
    /// Where a task leaves a line for each of its lives.
    pub executions_dir: PathBuf,
    /// So many tasks of a hundred run in Docker.
    pub docker_percent: u64,
    /// Its tasks end at once, and it takes all room that there is for them.
    pub short_tasks_only: bool,
    /// Draws kinds of tasks.
    pub seed: u64,
}

/// A task that has not ended.
#[derive(Debug)]
struct ActiveTask {
    agent_id: v1::AgentId,
    /// When it has to be killed, and when that was last asked for.
    kill_at: Option<Instant>,
    last_update: Instant,
}

/// The image of the tests, made of busybox.
const IMAGE: &str = "tepui-test:1";
const TASK_CPUS: f64 = 0.1;
const TASK_MEM_MB: f64 = 16.0;
/// Silence of a task after which it is asked for.
const RECONCILE_AFTER: Duration = Duration::from_secs(5);
/// Between two KILL calls for the same task.
const KILL_RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Runs a framework until it is told to stop and its tasks have ended.
///
/// # Errors
/// The master refuses it for good.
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
        random: SimRng::new(config.seed, "workload"),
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
            // The masters are whole again; a goodbye that is lost all the same is not what is
            // tested here.
            let _ = framework.driver.teardown().await;
            return Ok(());
        }
    }
}

struct WorkloadFramework {
    settings: WorkloadConfig,
    history: Arc<WorkloadHistory>,
    driver: Driver,
    random: SimRng,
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
                // Everything that was under way is in doubt.
                for active in self.active_tasks.values_mut() {
                    active.last_update -= RECONCILE_AFTER;
                }
                self.kill_and_reconcile().await;
            }
            _ => {}
        }
    }

    /// Calls may be lost with a connection; what is in doubt is asked for later.
    async fn handle_offer(&mut self, offer: &v1::Offer) {
        let capacity =
            |name, per_task: f64| (task::amount(&offer.resources, name) / per_task) as usize;
        let (max_tasks, refuse) = match self.settings.short_tasks_only {
            true => (usize::MAX, 0.0),
            false => (4, 0.5),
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
                // The shell itself is what is killed.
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

    /// Kills what is due and asks for what was silent for long.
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

/// A container that sees where lives are written down, under the same name.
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

/// The command that leaves a trace of a life.
fn record_execution_command(dir: &Path, task: &str) -> String {
    format!("echo $$ >> {}/{task}", dir.display())
}
