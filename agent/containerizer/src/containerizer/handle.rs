//! Per-container state shared between the driver task and its callers: the lifecycle phase and any
//! pending kill.

use crate::{
    config::ContainerizerConfig,
    docker::EngineDirs,
    error::ContainerizerError,
    event::{Exit, Limitation, StartedContainer},
    process::oom::OomAccount,
    runtime::{ContainerDir, now_ms},
    session::SessionSender,
    spec::{ContainerSpec, ContainerizerKind, ResourceAmounts},
};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::{
    error::Error,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{OnceCell, RwLock, watch},
    task::AbortHandle,
    time::Instant,
};

/// Fills a sandbox after it has been created and its URIs have been fetched. A kill drops it.
pub type SandboxPreparation = BoxFuture<'static, Result<(), Box<dyn Error + Send + Sync>>>;

/// Shared state of one container.
pub(crate) struct ContainerHandle {
    pub spec: ContainerSpec,
    /// Current resource allocation. An executor's grows as it receives tasks.
    pub(super) amounts: Mutex<ResourceAmounts>,
    /// Whether `amounts` has been set since the launch or the recovery.
    pub(super) was_resized: AtomicBool,
    /// Whether the launch failed before it asked the Docker engine for a container.
    pub(super) is_unknown_to_engine: AtomicBool,
    /// Disk usage of the sandbox in bytes, as of the last measurement.
    pub(super) disk_used: AtomicU64,
    /// Where the Docker engine keeps the container's files, once it has said so.
    pub(super) engine_dirs: OnceLock<EngineDirs>,
    pub container_dir: ContainerDir,
    pub(super) kill: watch::Sender<Option<KillRequest>>,
    pub(super) phase: Mutex<ContainerPhase>,
    pub(super) ended: watch::Sender<bool>,
    /// How the command exited; set before `ended`.
    pub(super) exit: OnceLock<Exit>,
    /// The command's input, which all attached sessions share.
    pub(super) input: OnceCell<SessionSender>,
    pub oom: OomAccount,
    /// The CPUs that it has been confined to; `None` for all.
    pub(super) cpus: Mutex<Option<String>>,
    pub(super) driver: Mutex<Option<AbortHandle>>,
    pub(super) preparation: Mutex<Option<SandboxPreparation>>,
    /// Read during each check, and written while the container is frozen.
    pub checks_gate: Arc<RwLock<()>>,
}

/// A pending kill of a container.
#[derive(Clone, Debug)]
pub(super) struct KillRequest {
    /// When SIGKILL is due.
    pub(super) deadline: Instant,
    /// Whether a caller requested the kill. If not, only an exceeded limit caused it.
    pub(super) requested: bool,
    /// The limit that was exceeded first, if that started the kill.
    pub(super) limitation: Option<Limitation>,
}

#[derive(Clone, Debug)]
pub(super) enum ContainerPhase {
    Launching,
    Running(StartedContainer),
    Ended,
}

impl ContainerHandle {
    pub(super) fn new(
        container_dir: ContainerDir,
        spec: ContainerSpec,
        config: &ContainerizerConfig,
    ) -> ContainerHandle {
        ContainerHandle {
            oom: OomAccount::new(&container_dir, config),
            container_dir,
            amounts: Mutex::new(spec.amounts.clone()),
            was_resized: AtomicBool::new(false),
            is_unknown_to_engine: AtomicBool::new(false),
            disk_used: AtomicU64::new(0),
            engine_dirs: OnceLock::new(),
            spec,
            kill: watch::channel(None).0,
            phase: Mutex::new(ContainerPhase::Launching),
            ended: watch::channel(false).0,
            exit: OnceLock::new(),
            input: OnceCell::new(),
            cpus: Mutex::default(),
            driver: Mutex::default(),
            preparation: Mutex::default(),
            checks_gate: Arc::default(),
        }
    }

    pub(super) fn require_running(&self) -> Result<StartedContainer, ContainerizerError> {
        match &*self.phase.lock() {
            ContainerPhase::Running(started) => Ok(started.clone()),
            _ => Err(ContainerizerError::NotRunning(
                self.spec.container_id.clone(),
            )),
        }
    }

    /// Returns the disk request in bytes; 0 if there is none.
    pub(super) fn disk_request_bytes(&self) -> u64 {
        (self.amounts.lock().disk * (1 << 20) as f64) as u64
    }

    /// Returns whether this is a custom executor whose `amounts` may lack those of its tasks. They
    /// are unknown until the agent resizes the container.
    pub(super) fn awaits_resize(&self) -> bool {
        self.spec.kind != ContainerizerKind::Group
            && self.spec.task_id.is_empty()
            && !self.spec.executor_id.is_empty()
            && !self.was_resized.load(Ordering::Acquire)
    }

    /// Requests that the container be killed. A repeated call can shorten the grace period but not
    /// extend it.
    pub(super) fn kill(&self, grace: Duration, limitation: Option<Limitation>) {
        if *self.ended.borrow() {
            return;
        }
        let deadline = Instant::now() + grace;
        self.kill.send_modify(|kill| match kill {
            Some(kill) => {
                kill.deadline = kill.deadline.min(deadline);
                // Keep the first limitation, but record a later explicit request too.
                kill.requested |= limitation.is_none();
            }
            None => {
                *kill = Some(KillRequest {
                    deadline,
                    requested: limitation.is_none(),
                    limitation,
                });
            }
        });
        let kill = self.kill.borrow().clone();
        if let Some(kill) = kill {
            let remaining = kill.deadline.saturating_duration_since(Instant::now());
            self.update_progress(|it| {
                it.killed = kill.requested;
                it.grace_until_ms = Some(now_ms().saturating_add(remaining.as_millis() as u64));
                it.limitation = kill.limitation;
            });
        }
    }

    pub(super) fn update_progress(
        &self,
        change: impl FnOnce(&mut crate::runtime::ContainerProgress),
    ) {
        let mut progress = self.container_dir.read_progress();
        change(&mut progress);
        // This can fail on a full disk. The kill is then forgotten only if the agent restarts
        // before the container exits.
        if let Err(error) = self.container_dir.write_progress(&progress) {
            tracing::warn!(container = self.spec.container_id, %error, "failed to checkpoint the container's progress");
        }
    }

    /// Waits until a kill is pending.
    pub(crate) async fn wait_for_kill(&self) {
        // The sender lives in `self`, so this cannot fail.
        let _ = self.kill.subscribe().wait_for(Option::is_some).await;
    }

    /// Waits until the container has ended.
    pub(crate) async fn wait_for_end(&self) {
        let _ = self.ended.subscribe().wait_for(|it| *it).await;
    }

    /// Returns how the container exited, once all of its output is in the sandbox.
    pub(crate) fn exit(&self) -> Option<Exit> {
        let has_ended = *self.ended.borrow();
        has_ended.then(|| self.exit.get().copied().unwrap_or(Exit::Unknown))
    }

    pub(super) fn kill_reason(&self) -> (bool, Option<Limitation>) {
        match &*self.kill.borrow() {
            Some(kill) => (kill.requested, kill.limitation.clone()),
            None => (false, None),
        }
    }
}
