//! A no-op agent for benchmarks: it speaks the agent protocol but starts no processes.
//!
//! It keeps a link to every master, attaches to the leader, and immediately reports every task as
//! TASK_RUNNING. Depending on [`TaskLifetime`], it reports TASK_FINISHED once that update is
//! acknowledged, or after the time that the task's command would sleep. With [`TaskServers`], its
//! tasks also answer HTTP requests and are reported as healthy.
//!
//! Only the cost of the masters, the links and the framework remains. Unless a run gives each agent
//! its own connection, agents share connections and each link is one gRPC stream.

mod connections;
mod processes;
mod task_servers;

pub(crate) use connections::{AGENTS_PER_CONNECTION, ConnectionPool};
pub(crate) use processes::{AgentCounts, AgentProcesses, NoopAgentsOptions, run_agent_process};
pub(crate) use task_servers::TaskServers;

use anyhow::{Context, Result};
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tepui_model::digest::{Digest, DigestHeader};
use tepui_proto::mesos::v1;
use tepui_protocol::{
    link::{
        AcknowledgeUpdate, AgentMessage, AgentTask, Attach, CommandsDone, Fence, MasterMessage,
        Pong, Register, Registered, TaskUpdate, agent_message, master_message,
    },
    log::{RunTask, command},
};
use tokio::{sync::mpsc, task::JoinSet};
use tokio_stream::{StreamExt, wrappers::ReceiverStream};

/// Counters shared by all agents of a run.
#[derive(Debug, Default)]
pub(crate) struct NoopAgentCounters {
    /// Attachments confirmed by a leader.
    pub(crate) attached: AtomicU64,
    /// Attachments for which the digest matched, so that no full registration was needed.
    pub(crate) attached_by_digest: AtomicU64,
    /// Total size of the `Attach` and `Register` messages sent.
    pub(crate) attach_bytes: AtomicU64,
    /// Tasks whose TASK_RUNNING the framework has acknowledged.
    pub(crate) running: AtomicU64,
    /// Tasks whose terminal update the framework has acknowledged.
    pub(crate) finished: AtomicU64,
    /// Links that are currently open.
    pub(crate) links: AtomicU64,
    /// The first task launched, as its framework sent it.
    pub(crate) example_task: OnceLock<v1::TaskInfo>,
}

/// Capacity of a link's send queue. A burst is two frames for each task of one ACCEPT.
const SEND_QUEUE_CAPACITY: usize = 4096;

/// Reconnect backoff, exponential with jitter as in real agents. Without it, thousands of retrying
/// agents would saturate the host.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// When a no-op agent's tasks finish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TaskLifetime {
    /// Tasks never finish.
    Unlimited,
    /// Tasks finish as soon as TASK_RUNNING is acknowledged.
    Immediate,
    /// Tasks finish after the N seconds of their `sleep N` command.
    SleepDuration,
}

/// Resources and behavior of a no-op agent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AgentProfile {
    /// Total CPUs.
    pub(crate) cpus: f64,
    /// Total memory in MB.
    pub(crate) mem_mb: f64,
    /// The first and the last port that it offers.
    pub(crate) ports: (u64, u64),
    /// When its tasks finish.
    pub(crate) task_lifetime: TaskLifetime,
}

impl AgentProfile {
    /// Returns a profile with the default resources.
    pub(crate) const fn with_task_lifetime(task_lifetime: TaskLifetime) -> AgentProfile {
        AgentProfile {
            cpus: 24.0,
            mem_mb: 65536.0,
            ports: (31000, 32000),
            task_lifetime,
        }
    }

    pub(crate) fn resources(&self) -> Vec<v1::Resource> {
        use tepui_scheduler_api::task;
        vec![
            task::scalar("cpus", self.cpus),
            task::scalar("mem", self.mem_mb),
            task::scalar("disk", 65536.0),
            task::ports(self.ports.0, self.ports.1),
        ]
    }
}

/// Returns a unique loopback address, because agents with the same address replace each other.
fn agent_ip(index: usize) -> Ipv4Addr {
    let octets = [127, 1 + index / 62500, index / 250 % 250, 1 + index % 250];
    Ipv4Addr::from(octets.map(|it| it as u8))
}

const VERSION: &str = "1.12.0";

fn capabilities() -> Vec<String> {
    [
        "MULTI_ROLE",
        "HIERARCHICAL_ROLE",
        "RESERVATION_REFINEMENT",
        "AGENT_OPERATION_FEEDBACK",
        "TASK_RESOURCE_LIMITS",
    ]
    .map(str::to_owned)
    .to_vec()
}

/// A task whose terminal update has not been acknowledged yet.
#[derive(Debug)]
struct NoopTask {
    run: RunTask,
    state: v1::TaskState,
    /// The status update that is waiting for acknowledgement.
    pending_update: Option<v1::TaskStatus>,
    /// When the launch was received.
    received_at: Instant,
    /// Whether a kill has arrived. It takes effect once no update is pending.
    is_killed: bool,
    /// The task's HTTP server, which stops when this is dropped.
    server: Option<JoinSet<()>>,
}

/// Framework ID and task ID.
type NoopTaskKey = (String, String);

/// The state that a real agent would checkpoint.
#[derive(Debug, Default)]
struct NoopAgentState {
    agent_id: String,
    fence: Fence,
    total: Vec<v1::Resource>,
    commands_done: u64,
    tasks: BTreeMap<NoopTaskKey, NoopTask>,
    /// Tasks whose TASK_RUNNING was acknowledged, ordered by finish time.
    finish_deadlines: BTreeSet<(Instant, NoopTaskKey)>,
}

/// A no-op agent.
#[derive(Debug)]
pub(crate) struct NoopAgent {
    index: usize,
    info: Vec<u8>,
    profile: AgentProfile,
    state: Mutex<NoopAgentState>,
    counters: Arc<NoopAgentCounters>,
    servers: Option<Arc<TaskServers>>,
}

impl NoopAgent {
    /// Creates an unregistered agent.
    pub(crate) fn new(
        index: usize,
        profile: AgentProfile,
        counters: Arc<NoopAgentCounters>,
    ) -> Arc<NoopAgent> {
        NoopAgent::with_servers(index, profile, counters, None)
    }

    /// Like [`Self::new`], but with `servers`, the agent's tasks listen on their first port.
    pub(crate) fn with_servers(
        index: usize,
        profile: AgentProfile,
        counters: Arc<NoopAgentCounters>,
        servers: Option<Arc<TaskServers>>,
    ) -> Arc<NoopAgent> {
        let info = v1::AgentInfo {
            hostname: match servers {
                // Clients must not have to resolve the name.
                Some(_) => agent_ip(index).to_string(),
                None => format!("noop-{index}"),
            },
            port: Some(5051),
            resources: profile.resources(),
            ..Default::default()
        };
        Arc::new(NoopAgent {
            index,
            info: info.encode_to_vec(),
            profile,
            state: Mutex::default(),
            counters,
            servers,
        })
    }

    fn lock(&self) -> MutexGuard<'_, NoopAgentState> {
        self.state.lock()
    }

    fn address(&self) -> String {
        let port = match self.servers {
            // Discovery may connect to it, and must not reach a real agent on this host.
            Some(_) => self.profile.ports.0 - 1,
            None => 5051,
        };
        format!("{}:{port}", agent_ip(self.index))
    }

    fn boot_id(&self) -> String {
        format!("boot-{}", self.index)
    }

    /// Keeps a link open to one master, reconnecting with backoff. Never returns.
    pub(crate) async fn maintain_link(
        self: Arc<Self>,
        connections: Arc<ConnectionPool>,
        master: usize,
    ) {
        let mut backoff = INITIAL_BACKOFF;
        loop {
            let mut was_open = false;
            // A link ends when its master exits, which some benchmarks cause on purpose.
            let _ = self.run_link(&connections, master, &mut was_open).await;
            if was_open {
                self.counters.links.fetch_sub(1, Ordering::Relaxed);
                backoff = INITIAL_BACKOFF;
            }
            tokio::time::sleep(backoff.mul_f64(rand::random_range(0.5..1.0))).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
            connections.wait_until_listening(master).await;
        }
    }

    async fn run_link(
        &self,
        connections: &ConnectionPool,
        master: usize,
        was_open: &mut bool,
    ) -> Result<()> {
        let (sender, frames) = mpsc::channel(SEND_QUEUE_CAPACITY);
        let mut messages = connections
            .open_link(master, self.index, ReceiverStream::new(frames))
            .await?;
        *was_open = true;
        self.counters.links.fetch_add(1, Ordering::Relaxed);
        // Only the link to the leader reports finished tasks.
        let mut is_leader = false;
        loop {
            let deadline = if is_leader {
                self.next_finish_deadline()
            } else {
                None
            };
            let deadline_reached = async {
                match deadline {
                    Some(at) => tokio::time::sleep_until(at.into()).await,
                    None => std::future::pending().await,
                }
            };
            let replies = tokio::select! {
                message = messages.next() => {
                    let Some(message) = message.transpose().map_err(anyhow::Error::msg)? else {
                        return Ok(());
                    };
                    if let Some(master_message::Kind::Leader(leader)) = &message.kind {
                        is_leader = leader.here;
                    }
                    self.handle_message(message)
                }
                () = deadline_reached => self.finish_due_tasks(),
            };
            for kind in replies {
                let frame = AgentMessage { kind: Some(kind) };
                sender
                    .send(frame)
                    .await
                    .context("the agent link is closed")?;
            }
        }
    }

    /// Returns when the next task is due to finish.
    fn next_finish_deadline(&self) -> Option<Instant> {
        self.lock().finish_deadlines.first().map(|it| it.0)
    }

    /// Finishes the tasks that are due and returns their status updates.
    fn finish_due_tasks(&self) -> Vec<agent_message::Kind> {
        let mut state = self.lock();
        let now = Instant::now();
        let mut updates = Vec::new();
        while state.finish_deadlines.first().is_some_and(|it| it.0 <= now)
            && let Some((_, key)) = state.finish_deadlines.pop_first()
        {
            updates.extend(state.finish(&key));
        }
        updates
    }

    fn handle_message(&self, message: MasterMessage) -> Vec<agent_message::Kind> {
        use master_message::Kind;
        if let Some(fence) = message.fence {
            self.lock().fence = fence;
        }
        match message.kind {
            Some(Kind::Leader(leader)) if leader.here => {
                let state = self.lock();
                if state.agent_id.is_empty() {
                    drop(state);
                    return self.build_register();
                }
                let attach = agent_message::Kind::Attach(self.build_attach(&state));
                self.count_attach_bytes(&attach);
                self.counters
                    .attached_by_digest
                    .fetch_add(1, Ordering::Relaxed);
                vec![attach]
            }
            Some(Kind::RegisterAgain(_)) => {
                self.counters
                    .attached_by_digest
                    .fetch_sub(1, Ordering::Relaxed);
                self.build_register()
            }
            Some(Kind::Registered(registered)) => self.handle_registered(registered),
            Some(Kind::Ping(_)) => vec![agent_message::Kind::Pong(Pong { connected: true })],
            Some(Kind::Command(command)) => {
                let mut state = self.lock();
                state.commands_done = state.commands_done.max(command.sequence);
                let up_to = state.commands_done;
                let mut replies = vec![agent_message::Kind::CommandsDone(CommandsDone { up_to })];
                replies.extend(match command.kind {
                    Some(command::Kind::RunTask(run)) => self.launch(&mut state, run),
                    Some(command::Kind::Kill(it)) => state.kill(&(it.framework_id, it.task_id)),
                    _ => None,
                });
                replies
            }
            Some(Kind::AcknowledgeUpdate(it)) => self.handle_acknowledgement(it),
            // The framework has resubscribed and missed the updates sent while it was disconnected.
            Some(Kind::UpdateFramework(it)) => {
                self.lock().unacknowledged_updates(Some(&it.framework_id))
            }
            _ => Vec::new(),
        }
    }

    /// Starts a task and returns its TASK_RUNNING update.
    fn launch(&self, state: &mut NoopAgentState, run: RunTask) -> Option<agent_message::Kind> {
        let key = (run.framework_id.clone(), run.task_id.clone());
        // A new leader may resend the launch.
        if state.tasks.contains_key(&key) {
            return None;
        }
        let server = self
            .servers
            .as_ref()
            .and_then(|it| it.start(agent_ip(self.index), &run));
        let mut status = task_status(state, &run, v1::TaskState::TaskRunning);
        if server.is_some() {
            task_servers::pass_checks(&run, &mut status);
        }
        let update = update_message(&run.framework_id, &status);
        self.counters.example_task.get_or_init(|| {
            v1::TaskInfo::decode(run.task_info_payload.clone()).unwrap_or_default()
        });
        let task = NoopTask {
            run,
            state: v1::TaskState::TaskRunning,
            pending_update: Some(status),
            received_at: Instant::now(),
            is_killed: false,
            server,
        };
        state.tasks.insert(key, task);
        Some(update)
    }

    fn count_attach_bytes(&self, kind: &agent_message::Kind) {
        let bytes = AgentMessage {
            kind: Some(kind.clone()),
        }
        .encoded_len();
        self.counters
            .attach_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
    }

    fn build_attach(&self, state: &NoopAgentState) -> Attach {
        let mut digest = Digest::new(DigestHeader {
            cluster_id: &state.fence.cluster_id,
            incarnation: state.fence.incarnation,
            info_payload: &self.info,
            address: &self.address(),
            version: VERSION,
            capabilities: &capabilities(),
            boot_id: &self.boot_id(),
            total: &state.total,
        });
        for ((framework, id), task) in &state.tasks {
            let ended = task.state != v1::TaskState::TaskRunning;
            digest.task(framework, id, &task.run.container_id, ended);
        }
        Attach {
            agent_id: state.agent_id.clone(),
            digest: digest.finish(),
            commands_done: state.commands_done,
            term: state.fence.term,
        }
    }

    fn build_register(&self) -> Vec<agent_message::Kind> {
        let state = self.lock();
        let tasks = state.tasks.iter().map(|((framework_id, task_id), task)| {
            let update = task.pending_update.as_ref();
            AgentTask {
                framework_id: framework_id.clone(),
                task_id: task_id.clone(),
                container_id: task.run.container_id.clone(),
                state: task.state as i32,
                executor_id: String::new(),
                update_uuid: update.and_then(|it| it.uuid.clone()).unwrap_or_default(),
                update_state: update.map_or(0, |it| it.state),
                task_info_payload: task.run.task_info_payload.clone(),
                resources: task.run.resources.clone(),
            }
        });
        let total = if state.total.is_empty() {
            self.profile.resources()
        } else {
            state.total.clone()
        };
        let register = agent_message::Kind::Register(Box::new(Register {
            agent_id: state.agent_id.clone(),
            info_payload: self.info.clone().into(),
            address: self.address(),
            version: VERSION.to_owned(),
            capabilities: capabilities(),
            boot_id: self.boot_id(),
            total,
            commands_done: state.commands_done,
            fence: (!state.agent_id.is_empty()).then(|| state.fence.clone()),
            tasks: tasks.collect(),
            term: state.fence.term,
            ..Default::default()
        }));
        self.count_attach_bytes(&register);
        vec![register]
    }

    fn handle_registered(&self, registered: Registered) -> Vec<agent_message::Kind> {
        let mut state = self.lock();
        state.agent_id = registered.agent_id;
        if !registered.total.is_empty() {
            state.total = registered.total;
        }
        self.counters.attached.fetch_add(1, Ordering::Relaxed);
        // Resend unacknowledged updates to the new leader.
        state.unacknowledged_updates(None)
    }

    fn handle_acknowledgement(&self, ack: AcknowledgeUpdate) -> Vec<agent_message::Kind> {
        let mut state = self.lock();
        let key = (ack.framework_id, ack.task_id);
        let Some(task) = state.tasks.get_mut(&key) else {
            return Vec::new();
        };
        let uuid = task.pending_update.as_ref().and_then(|it| it.uuid.clone());
        if uuid != Some(ack.uuid) {
            return Vec::new();
        }
        task.pending_update = None;
        if task.state != v1::TaskState::TaskRunning {
            state.tasks.remove(&key);
            self.counters.finished.fetch_add(1, Ordering::Relaxed);
            return Vec::new();
        }
        self.counters.running.fetch_add(1, Ordering::Relaxed);
        if task.is_killed {
            return state.finish(&key).into_iter().collect();
        }
        let deadline = match self.profile.task_lifetime {
            TaskLifetime::Unlimited => return Vec::new(),
            TaskLifetime::Immediate => return state.finish(&key).into_iter().collect(),
            TaskLifetime::SleepDuration => task.received_at + sleep_duration(&task.run),
        };
        state.finish_deadlines.insert((deadline, key));
        Vec::new()
    }
}

impl NoopAgentState {
    /// Returns the unacknowledged updates of one framework, or of all if `framework_id` is `None`.
    fn unacknowledged_updates(&self, framework_id: Option<&str>) -> Vec<agent_message::Kind> {
        let tasks = self.tasks.values();
        tasks
            .filter(|it| {
                framework_id.is_none_or(|framework_id| it.run.framework_id == framework_id)
            })
            .filter_map(|it| {
                Some(update_message(
                    &it.run.framework_id,
                    it.pending_update.as_ref()?,
                ))
            })
            .collect()
    }

    /// Kills a task and returns its TASK_KILLED update, unless another update must be acknowledged
    /// first.
    fn kill(&mut self, key: &NoopTaskKey) -> Option<agent_message::Kind> {
        let task = self.tasks.get_mut(key)?;
        task.is_killed = true;
        match task.pending_update {
            Some(_) => None,
            None => self.finish(key),
        }
    }

    /// Ends a running task and returns its terminal update. The task must have no unacknowledged
    /// update.
    fn finish(&mut self, key: &NoopTaskKey) -> Option<agent_message::Kind> {
        let task = self
            .tasks
            .get(key)
            .filter(|it| it.state == v1::TaskState::TaskRunning)?;
        let end_state = if task.is_killed {
            v1::TaskState::TaskKilled
        } else {
            v1::TaskState::TaskFinished
        };
        let status = task_status(self, &task.run, end_state);
        let update = update_message(&task.run.framework_id, &status);
        let task = self.tasks.get_mut(key)?;
        task.state = end_state;
        task.server = None;
        task.pending_update = Some(status);
        Some(update)
    }
}

/// Returns the duration of a task's `sleep N` command, or zero for any other command.
fn sleep_duration(run: &RunTask) -> Duration {
    let info = v1::TaskInfo::decode(run.task_info_payload.clone()).ok();
    let command = info.and_then(|it| it.command?.value).unwrap_or_default();
    let seconds = command
        .strip_prefix("sleep ")
        .and_then(|it| it.parse().ok());
    seconds
        .and_then(|it| Duration::try_from_secs_f64(it).ok())
        .unwrap_or_default()
}

fn task_status(state: &NoopAgentState, run: &RunTask, task_state: v1::TaskState) -> v1::TaskStatus {
    v1::TaskStatus {
        task_id: v1::TaskId {
            value: run.task_id.clone(),
        },
        state: task_state as i32,
        source: Some(v1::task_status::Source::Executor as i32),
        agent_id: Some(v1::AgentId {
            value: state.agent_id.clone(),
        }),
        executor_id: Some(v1::ExecutorId {
            value: run.task_id.clone(),
        }),
        timestamp: Some(0.0),
        uuid: Some(uuid::Uuid::new_v4().as_bytes().to_vec().into()),
        ..Default::default()
    }
}

fn update_message(framework_id: &str, status: &v1::TaskStatus) -> agent_message::Kind {
    agent_message::Kind::TaskUpdate(TaskUpdate {
        framework_id: framework_id.to_owned(),
        status_payload: status.encode_to_vec().into(),
        latest_state: status.state,
    })
}

#[cfg(test)]
mod tests;
