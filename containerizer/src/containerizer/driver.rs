//! The driver of one container: it launches it, watches it to its end, and tells both.

use super::{Handle, Inner, Phase, lock};
use crate::{
    cgroups::Group,
    checks,
    docker::{self, Engine, Order, StartError},
    error::Error,
    event::{ContainerEvent, Exit, FailureClass, Limitation, Started, Termination},
    fetcher, output_interleaved, privileged_rlimits,
    process::{self, End, Failure, Shim},
    runtime::now_ms,
    sandbox,
    spec::{ContainerSpec, Kind},
    users::{self, User},
    sandbox_paths::View,
};
use std::{
    borrow::Cow,
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::{io::unix::AsyncFd, sync::mpsc, task::AbortHandle, time::Instant};

/// A task that ends earlier has nobody who waits for the news that it runs out of memory: they are
/// found at its end.
const SHORT: Duration = Duration::from_millis(50);

/// So long a task that is killed waits for its files to arrive in their volumes. A disk may never answer.
const SETTLING: Duration = Duration::from_secs(600);

/// A container that runs, by either way.
pub(super) enum Running {
    Docker(docker::Attached),
    Process(Box<Shim>),
}

impl Inner {
    /// A container from its launch to its end.
    pub(super) async fn drive(self: Arc<Self>, handle: Arc<Handle>) {
        let id = handle.spec.container_id.clone();
        match self.launch(&handle).await {
            Ok(running) => {
                let started = match &running {
                    Running::Docker(attached) => attached.started.clone(),
                    Running::Process(shim) => Some(process::started(shim)),
                };
                // An engine that started it and then fell silent has told nothing.
                let started = started.unwrap_or_else(|| Started {
                    pid: 0,
                    ip_addresses: Vec::new(),
                    inspect: None,
                    started_ms: now_ms(),
                });
                if handle.spec.kind == Kind::Docker {
                    handle.keep(|it| it.started_ms = started.started_ms);
                }
                *lock(&handle.phase) = Phase::Running(started.clone());
                self.emit(ContainerEvent::Started {
                    container_id: id,
                    started,
                })
                .await;
                self.watch(handle, running).await;
            }
            Err(failure) => {
                if failure.class != FailureClass::Killed
                    && let Err(error) = sandbox::complain(&handle.spec.sandbox, &failure.message)
                {
                    tracing::warn!(container = id, %error, "tell the sandbox why it failed");
                }
                *lock(&handle.phase) = Phase::Ended;
                match self.discard(&handle).await {
                    Ok(()) => drop(lock(&self.containers).remove(&id)),
                    // Who has it removed tries again.
                    Err(error) => {
                        tracing::warn!(container = id, %error, "clean up after a failed launch");
                    }
                }
                let _ = handle.ended.send_replace(true);
                self.emit(ContainerEvent::LaunchFailed {
                    container_id: id,
                    class: failure.class,
                    message: failure.message,
                })
                .await;
            }
        }
    }

    async fn launch(&self, handle: &Arc<Handle>) -> Result<Running, Failure> {
        let spec = &handle.spec;
        let mut kill = handle.kill.subscribe();
        let killed = || Failure::new(FailureClass::Killed, "Killed before the task was launched");
        // Fetching and pulling may take long and may be given up at any point.
        let user = tokio::select! {
            fetched = self.fetch(spec) => fetched?,
            _ = kill.wait_for(Option::is_some) => return Err(killed()),
        };
        let mut settled = pin!(self.settle(spec));
        let is_killed = tokio::select! {
            settled = &mut settled => settled.map(|()| false)?,
            _ = kill.wait_for(Option::is_some) => true,
        };
        if is_killed {
            // It writes into volumes that others get next.
            let _ = tokio::time::timeout(SETTLING, settled).await;
            return Err(killed());
        }
        let spec = tokio::select! {
            prepared = self.prepare(spec, user.as_ref()) => prepared?,
            _ = kill.wait_for(Option::is_some) => return Err(killed()),
        };
        if kill.borrow().is_some() {
            return Err(killed());
        }
        let spec = &*spec;
        match (spec.kind, &self.docker, &self.process) {
            (Kind::Docker, Some(engine), _) => {
                let order = kill.clone();
                let is_killed = || order.borrow().is_some();
                let start = || engine.start(spec, &handle.folder, user.as_ref(), is_killed);
                // Asking for the image first would cost every launch a call.
                let mut result = start().await;
                if matches!(result, Err(StartError::NoImage)) {
                    tokio::select! {
                        pulled = engine.pull(spec, user.as_ref()) => pulled?,
                        _ = kill.wait_for(Option::is_some) => return Err(killed()),
                    }
                    result = start().await;
                }
                match result {
                    Ok(attached) => Ok(Running::Docker(attached)),
                    Err(StartError::Failed(_)) if is_killed() => Err(killed()),
                    Err(StartError::Failed(failure)) => Err(failure),
                    Err(StartError::NoImage) => Err(Failure::new(
                        FailureClass::Image,
                        "the image was pulled and is gone again",
                    )),
                }
            }
            (Kind::Process, _, Some(launcher)) => {
                let shim = launcher.start(spec, &handle.folder, user.as_ref()).await?;
                Ok(Running::Process(Box::new(shim)))
            }
            _ => Err(Failure::runtime("its containerizer is not there")),
        }
    }

    /// User, sandbox and URIs.
    async fn fetch(&self, spec: &ContainerSpec) -> Result<Option<User>, Failure> {
        let is_own = is_own(spec);
        let user = match is_own {
            true => process::user(spec, self.switches_users()).await?,
            false => self.host_user(spec).await?,
        };
        if is_own {
            privileged_rlimits::permit(spec.container.as_ref(), user.as_ref())?;
        }
        // People look while something is fetched, and find the output empty. The shim makes its
        // files otherwise.
        let made = match spec.kind == Kind::Process && spec.command.uris.is_empty() {
            true => sandbox::create_folder(&spec.sandbox, user.as_ref()),
            false => sandbox::create(&spec.sandbox, user.as_ref()),
        };
        made.map_err(|error| {
            Failure::runtime(format!(
                "Failed to create the sandbox {}: {error}",
                spec.sandbox.display()
            ))
        })?;
        if !spec.command.uris.is_empty() {
            fetcher::fetch(
                &spec.command.uris,
                &spec.sandbox,
                user.as_ref(),
                self.config.frameworks_home.as_deref(),
                &self.config.fetch,
            )
            .await
            .map_err(|message| Failure::new(FailureClass::Fetch, message))?;
        }
        Ok(user)
    }

    /// Secrets and image. What is to be started has the secrets as files.
    async fn prepare<'a>(
        &self,
        spec: &'a ContainerSpec,
        user: Option<&User>,
    ) -> Result<Cow<'a, ContainerSpec>, Failure> {
        let spec = self.secrets.place(spec, user.filter(|_| is_own(spec)))?;
        let spec = docker::translate(spec, user)?;
        if let (Kind::Docker, Some(engine)) = (spec.kind, &self.docker) {
            engine.prepare(&spec, user).await?;
        }
        Ok(spec)
    }

    /// Gives the persistent volumes what was fetched into their places in the sandbox.
    async fn settle(&self, spec: &ContainerSpec) -> Result<(), Failure> {
        let view = View::new(&spec.sandbox, &spec.volumes).map_err(Failure::invalid)?;
        if view.mounted().is_empty() {
            return Ok(());
        }
        // Between two disks files are copied.
        let settled = tokio::task::spawn_blocking(move || view.settle());
        settled
            .await
            .unwrap_or_else(|error| Err(error.to_string()))
            .map_err(Failure::runtime)
    }

    fn switches_users(&self) -> bool {
        self.config.process.as_ref().is_none_or(|it| it.switch_user)
    }

    /// The host's user who owns the sandbox of a Docker task and fetches its URIs: the command's,
    /// else the framework's, as far as this machine knows them. Without either nothing may be
    /// read from the agent's own disk.
    async fn host_user(&self, spec: &ContainerSpec) -> Result<Option<User>, Failure> {
        if !self.switches_users() || !users::is_root() {
            return Ok(None);
        }
        let names = [spec.command.user.as_deref(), spec.user.as_deref()];
        let names = names.into_iter().flatten().filter(|it| !it.is_empty());
        let names: Vec<&str> = names.collect();
        let named = !names.is_empty();
        for name in names {
            match users::find_aside(name).await {
                Ok(Some(user)) => return Ok(Some(user)),
                Ok(None) => {}
                Err(error) => {
                    return Err(Failure::runtime(format!("look up user '{name}': {error}")));
                }
            }
        }
        let mut uris = spec.command.uris.iter();
        match uris.find(|it| named && !fetcher::is_remote(&it.value)) {
            Some(uri) => Err(Failure::new(
                FailureClass::Fetch,
                format!(
                    "Failed to fetch URI '{}': the task's user does not exist on this agent, and \
                     only a user may read its files",
                    uri.value
                ),
            )),
            // What is done for it on this machine is done without any rights, not with ours.
            None => Ok(named.then(User::unknown)),
        }
    }

    /// Watches a running container to its end and tells it.
    pub(super) async fn watch(self: Arc<Self>, handle: Arc<Handle>, running: Running) {
        let id = handle.spec.container_id.clone();
        let started = handle.running().ok();
        let checks = match started.clone() {
            Some(started) if checks::are_wanted(&handle.spec) => {
                let checks = checks::run(self.clone(), handle.clone(), started);
                Some(AbortOnDrop(tokio::spawn(checks).abort_handle()))
            }
            _ => None,
        };
        let ended = async {
            match running {
                Running::Docker(attached) => self.watch_docker(&handle, attached, started).await,
                Running::Process(shim) => Some(self.watch_process(&handle, *shim).await),
            }
        };
        let termination = tokio::select! {
            ended = ended => ended,
            () = watch_disk(&handle, self.config.disk_watch) => None,
        };
        drop(checks);
        let Some(mut termination) = termination else {
            return;
        };
        termination.last_output = last_output(&handle.spec).await;
        self.secrets.remove(&handle.spec);
        *lock(&handle.phase) = Phase::Ended;
        let _ = handle.ended.send_replace(true);
        self.emit(ContainerEvent::Exited {
            container_id: id,
            termination,
        })
        .await;
    }

    async fn watch_process(&self, handle: &Handle, mut shim: Shim) -> Termination {
        let mut kill = handle.kill.subscribe();
        // A kill from before we subscribed counts as a change.
        kill.mark_changed();
        let (mut memory, mut is_short) = (None, true);
        let short = tokio::time::sleep(SHORT);
        tokio::pin!(short);
        let end = loop {
            tokio::select! {
                end = shim.ended() => break end,
                Ok(()) = kill.changed() => {
                    let order = kill.borrow_and_update().clone();
                    if let Some(order) = order {
                        let grace = order.deadline.saturating_duration_since(Instant::now());
                        if let Err(error) = shim.kill(grace) {
                            tracing::warn!(container = handle.spec.container_id, %error, "kill");
                        }
                    }
                }
                () = &mut short, if is_short => {
                    is_short = false;
                    memory = shim
                        .group
                        .as_ref()
                        .and_then(|it| it.oom_events().ok())
                        .and_then(|it| crate::async_fd::on_readable(it).ok());
                    // Until now nobody listened, perhaps not even an agent was there.
                    if shim.group.as_ref().is_some_and(|it| it.oom_kills() > 0) {
                        let limit = process::memory_limitation(shim.group.as_ref());
                        handle.kill(Duration::ZERO, Some(limit));
                    }
                }
                () = readable(memory.as_ref()) => {
                    // One is enough: the container ends of it.
                    memory = None;
                    if shim.group.as_ref().is_some_and(Group::is_out_of_memory) {
                        let limit = process::memory_limitation(shim.group.as_ref());
                        handle.kill(Duration::ZERO, Some(limit));
                    }
                }
            }
        };
        self.process_termination(handle, &end)
    }

    pub(super) fn process_termination(&self, handle: &Handle, end: &End) -> Termination {
        let (mut killed, mut limitation) = handle.reason();
        let kept = handle.folder.progress();
        killed |= kept.killed;
        limitation = limitation.or(kept.limitation);
        match &self.process {
            Some(launcher) => launcher.termination(&handle.spec, end, limitation, killed),
            None => docker::Engine::termination((Exit::Unknown, false, 0), limitation, killed),
        }
    }

    async fn watch_docker(
        &self,
        handle: &Handle,
        mut attached: docker::Attached,
        started: Option<Started>,
    ) -> Option<Termination> {
        let engine = self.docker.as_ref()?;
        // Two orders are all there are.
        let (sender, mut orders) = mpsc::channel(2);
        let started_ms = started.map_or_else(now_ms, |it| it.started_ms);
        let end = tokio::select! {
            end = engine.wait(&handle.spec, &mut attached, &mut orders) => end?,
            () = direct(handle, started_ms, sender) => return None,
        };
        let (mut killed, mut limitation) = handle.reason();
        let kept = handle.folder.progress();
        killed |= kept.killed;
        limitation = limitation.or(kept.limitation);
        Some(Engine::termination(end, limitation, killed))
    }

    /// Deletes what is left of a container that does not run.
    pub(super) async fn discard(&self, handle: &Handle) -> Result<(), Error> {
        self.release(handle).await?;
        handle
            .folder
            .remove()
            .map_err(Error::file("remove", handle.folder.path()))
    }

    /// The same for one that has run, but its folder is deleted when there is time.
    pub(super) async fn put_aside(&self, handle: &Handle) -> Result<(), Error> {
        // The variables of its checks are on the disk, or nothing is.
        if handle.spec.is_checked_by_command() || self.places.is_in_memory(&handle.folder) {
            return self.discard(handle).await;
        }
        self.release(handle).await?;
        self.attic
            .put(&handle.spec.container_id)
            .map_err(Error::file("remove", handle.folder.path()))
    }

    /// Deletes all of it but its folder.
    async fn release(&self, handle: &Handle) -> Result<(), Error> {
        let id = &handle.spec.container_id;
        self.readers.forget(id);
        self.secrets.remove(&handle.spec);
        match (handle.spec.kind, &self.docker, &self.process) {
            (Kind::Docker, Some(engine), _) => {
                engine
                    .remove(id)
                    .await
                    .map_err(|error| Error::Engine(error.to_string()))?;
                engine.forget(id);
            }
            (Kind::Process, _, Some(launcher)) => {
                launcher.cleanup(id).await.map_err(Error::Engine)?;
            }
            _ => {}
        }
        Ok(())
    }
}

/// Whether it runs as Mesos' own containerizer would have it.
fn is_own(spec: &ContainerSpec) -> bool {
    spec.kind == Kind::Process || docker::is_unified(spec)
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn readable(fd: Option<&AsyncFd<std::os::fd::OwnedFd>>) {
    match fd {
        Some(fd) => {
            let _ = fd.readable().await;
        }
        None => std::future::pending().await,
    }
}

/// Turns kills and the completion deadline into orders for the engine. Never ends.
async fn direct(handle: &Handle, started_ms: u64, orders: mpsc::Sender<Order>) {
    let mut kill = handle.kill.subscribe();
    let complete = async {
        match handle.spec.max_completion_time {
            Some(limit) => {
                let at = started_ms.saturating_add(limit.as_millis() as u64);
                tokio::time::sleep(Duration::from_millis(at.saturating_sub(now_ms()))).await;
                handle.kill(Duration::ZERO, Some(Limitation::CompletionTime));
            }
            None => std::future::pending().await,
        }
    };
    let carry_out = async {
        let _ = kill.wait_for(Option::is_some).await;
        let mut terminated = false;
        loop {
            let deadline = kill.borrow_and_update().as_ref().map(|it| it.deadline);
            let Some(deadline) = deadline else { continue };
            if deadline <= Instant::now() {
                let _ = orders.send(Order::Kill).await;
                // The engine's side repeats it from here on.
                return std::future::pending::<()>().await;
            }
            if !terminated {
                terminated = true;
                let _ = orders.send(Order::Terminate).await;
            }
            tokio::select! {
                () = tokio::time::sleep_until(deadline) => {}
                _ = kill.changed() => {}
            }
        }
    };
    tokio::join!(complete, carry_out);
    std::future::pending().await
}

/// What a container that has ended wrote last, as far as its spec asks for it.
pub(super) async fn last_output(spec: &ContainerSpec) -> Vec<u8> {
    let length = spec.last_output as usize;
    // Most short tasks write nothing, and are not kept waiting for a thread.
    if length == 0 || !sandbox::has_output(&spec.sandbox) {
        return Vec::new();
    }
    let sandbox = spec.sandbox.clone();
    let read = tokio::task::spawn_blocking(move || output_interleaved::last(&sandbox, length));
    match read.await {
        Ok(Ok(output)) => output,
        // How it ended is told all the same.
        other => {
            tracing::warn!(
                container = spec.container_id,
                ?other,
                "read the last output"
            );
            Vec::new()
        }
    }
}

/// Looks at the sandbox's size every period. Never ends.
async fn watch_disk(handle: &Handle, period: Option<Duration>) {
    let Some(period) = period else {
        return std::future::pending().await;
    };
    loop {
        tokio::time::sleep(period).await;
        let limit_bytes = (lock(&handle.amounts).disk * (1 << 20) as f64) as u64;
        if limit_bytes == 0 {
            continue;
        }
        let sandbox = handle.spec.sandbox.clone();
        let used = tokio::task::spawn_blocking(move || sandbox::usage(&sandbox, limit_bytes)).await;
        if let Ok(used_bytes) = used {
            handle.disk_used.store(used_bytes, Relaxed);
        }
        if let Ok(used_bytes) = used
            && used_bytes > limit_bytes
        {
            let limitation = Limitation::Disk {
                limit_bytes,
                used_bytes,
            };
            handle.kill(Duration::ZERO, Some(limitation));
        }
    }
}
