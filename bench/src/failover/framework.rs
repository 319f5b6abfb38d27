//! The framework of the failover benchmarks. It launches long-running tasks and holds all other
//! offers, so its next offer comes from the next leader.

use anyhow::{Context, Result, bail};
use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    net::SocketAddr,
    thread::JoinHandle,
    time::Instant,
};
use tepui_scheduler_api::{Driver, Error, Event, Options, Session, task, v1};
use tokio::sync::watch;

const CPUS: f64 = 0.1;
const MEM_MB: f64 = 32.0;

/// The latest events observed by the framework.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FrameworkStatus {
    /// Number of subscriptions so far. `port` identifies the master of the latest one.
    pub(super) subscriptions: u64,
    pub(super) port: u16,
    /// When a subscription was last lost.
    pub(super) disconnected_at: Option<Instant>,
    /// Time of the latest subscription. `first_offer_at` is the first offer after it.
    pub(super) subscribed_at: Option<Instant>,
    pub(super) first_offer_at: Option<Instant>,
}

/// A handle to the framework, which runs on its own thread until the handle is dropped.
pub(super) struct HoldingFramework {
    status: watch::Receiver<FrameworkStatus>,
    is_launching: watch::Sender<bool>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl HoldingFramework {
    /// Subscribes a framework that is to run `tasks_per_agent` tasks on every agent.
    pub(super) fn start(masters: &[SocketAddr], tasks_per_agent: usize) -> HoldingFramework {
        let info = v1::FrameworkInfo {
            failover_timeout: Some(3600.0),
            ..task::framework("root", "failover")
        };
        let options = Options::new(masters.iter().map(SocketAddr::to_string), info);
        let (status_tx, status) = watch::channel(FrameworkStatus::default());
        let (is_launching, started) = watch::channel(false);
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(async {
                let session = Session::start(options)?;
                tokio::select! {
                    result = run_framework(session, tasks_per_agent, &status_tx, started) => result,
                    () = status_tx.closed() => Ok(()),
                }
            })
        });
        HoldingFramework {
            status,
            is_launching,
            thread: Some(thread),
        }
    }

    pub(super) fn start_launching(&self) {
        self.is_launching.send_replace(true);
    }

    pub(super) fn status(&self) -> FrameworkStatus {
        *self.status.borrow()
    }

    /// Waits for a status that satisfies `condition`, and returns it.
    pub(super) async fn wait_for(
        &mut self,
        condition: impl FnMut(&FrameworkStatus) -> bool,
    ) -> Result<FrameworkStatus> {
        let status = self.status.wait_for(condition).await.map(|it| *it);
        self.check_running()?;
        Ok(status?)
    }

    /// Returns the framework's error if it has exited.
    pub(super) fn check_running(&mut self) -> Result<()> {
        if self.status.has_changed().is_ok() {
            return Ok(());
        }
        if let Some(Ok(result)) = self.thread.take().map(JoinHandle::join) {
            result?;
        }
        bail!("the framework exited unexpectedly")
    }
}

/// The tasks on each agent, and whether a status update has confirmed each of them.
#[derive(Debug, Default)]
struct TaskPlacements {
    by_agent: BTreeMap<String, HashMap<String, bool>>,
}

impl TaskPlacements {
    fn task_count(&self, agent: &str) -> usize {
        self.by_agent.get(agent).map_or(0, HashMap::len)
    }

    fn add(&mut self, agent: &str, task: &str) {
        let tasks = self.by_agent.entry(agent.to_owned()).or_default();
        tasks.insert(task.to_owned(), false);
    }

    fn handle_status(&mut self, status: &v1::TaskStatus) {
        let Some(agent) = &status.agent_id else {
            return;
        };
        let tasks = self.by_agent.entry(agent.value.clone()).or_default();
        if matches!(
            status.state(),
            v1::TaskState::TaskRunning | v1::TaskState::TaskStaging
        ) {
            tasks.insert(status.task_id.value.clone(), true);
        } else {
            tasks.remove(&status.task_id.value);
        }
    }

    fn remove_unconfirmed(&mut self) {
        for tasks in self.by_agent.values_mut() {
            tasks.retain(|_, confirmed| *confirmed);
        }
    }
}

/// Launches `tasks` tasks on every agent once `started` is set. Holds all other offers.
async fn run_framework(
    session: Session,
    tasks: usize,
    status_tx: &watch::Sender<FrameworkStatus>,
    mut started: watch::Receiver<bool>,
) -> Result<()> {
    let Session { driver, mut events } = session;
    let mut placements = TaskPlacements::default();
    let mut next_task_id = 0u64;
    // Offers are handled one at a time between events, because a framework that stops reading is
    // considered stalled.
    let mut held_offers = VecDeque::new();
    loop {
        let is_waiting = !*started.borrow();
        let event = tokio::select! {
            biased;
            event = events.next() => event.context("the scheduler session ended unexpectedly")??,
            changed = started.changed(), if is_waiting => {
                changed?;
                continue;
            }
            () = std::future::ready(()), if !is_waiting && !held_offers.is_empty() => {
                launch_missing_tasks(&driver, &mut placements, &mut next_task_id, tasks, held_offers.pop_front()).await?;
                continue;
            }
        };
        match event {
            Event::Subscribed { master, .. } => {
                let now = Instant::now();
                let port = master.and_then(|it| u16::try_from(it.port).ok());
                status_tx.send_modify(|it| {
                    it.subscriptions += 1;
                    it.port = port.unwrap_or_default();
                    it.subscribed_at = Some(now);
                    it.first_offer_at = None;
                });
                // The reconciliation that follows reports any of these tasks that are in fact
                // running.
                placements.remove_unconfirmed();
            }
            Event::Update(status) => placements.handle_status(&status),
            Event::Offers(offers) => {
                let now = Instant::now();
                status_tx.send_modify(|it| {
                    it.first_offer_at.get_or_insert(now);
                });
                held_offers.extend(offers);
            }
            // A disconnect invalidates all outstanding offers.
            Event::Disconnected { .. } => {
                status_tx.send_modify(|it| it.disconnected_at = Some(Instant::now()));
                held_offers.clear();
            }
            _ => {}
        }
    }
}

/// Uses an offer to launch the tasks that its agent is still missing.
async fn launch_missing_tasks(
    driver: &Driver,
    placements: &mut TaskPlacements,
    next_task_id: &mut u64,
    tasks: usize,
    offer: Option<v1::Offer>,
) -> Result<()> {
    let Some(offer) = offer else { return Ok(()) };
    let agent = &offer.agent_id.value;
    let missing = tasks.saturating_sub(placements.task_count(agent));
    if missing == 0 {
        return Ok(());
    }
    let task_infos = (0..missing).map(|_| {
        *next_task_id += 1;
        let id = format!("task-{next_task_id}");
        placements.add(agent, &id);
        let command = task::shell("sleep 1000000");
        task::task(id, &offer, CPUS, MEM_MB, command)
    });
    let task_infos: Vec<_> = task_infos.collect();
    let filters = v1::Filters {
        refuse_seconds: Some(0.0),
    };
    match driver.launch(&offer, task_infos, Some(filters)).await {
        // After a disconnect, the tasks are either confirmed by an update or launched again.
        Ok(()) | Err(Error::Disconnected(_)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
