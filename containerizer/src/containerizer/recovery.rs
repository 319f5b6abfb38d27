//! After a restart of the agent: what still runs is attached to, what nobody expects is removed.

use super::{
    Containerizer, Handle, Inner, Phase,
    driver::{Running, last_output},
    lock,
};
use crate::{
    docker,
    error::Error,
    event::{Recovered, RecoveredState, Started},
    process::{self, End},
    runtime::{Folder, GONE, now_ms, validate_id},
    spec::Kind,
};
use futures_util::{StreamExt, stream};
use std::{collections::BTreeSet, iter, sync::Arc, time::Duration};

/// Containers that are looked for at the same time; more would only queue at the engine.
const RECOVER_AT_ONCE: usize = 16;

impl Containerizer {
    /// Finds the containers of an earlier life of this agent: attaches to those expected and
    /// kills and removes everything else that carries our `owner` or `legacy_owner`.
    ///
    /// # Errors
    /// When the runtime directory cannot be read. An engine that does not answer is waited
    /// for in the background; its containers count as running until it says otherwise.
    pub async fn recover(&self, expected: &[String]) -> Result<Vec<Recovered>, Error> {
        let inner = &self.inner;
        let wanted: BTreeSet<&String> = expected.iter().collect();
        let recovered = stream::iter(expected)
            .map(|id| inner.clone().recover_one(id.clone()))
            .buffered(RECOVER_AT_ONCE)
            .collect()
            .await;
        for id in inner.places.list()? {
            if id.ends_with(GONE) {
                inner.attic.add(id);
            } else if validate_id(&id).is_ok() && !wanted.contains(&id) {
                inner.clone().remove_orphan(id).await;
            }
        }
        inner.remove_strays().await;
        let running = |id: &str| inner.handle(id).is_ok_and(|it| it.running().is_ok());
        inner.secrets.keep_only(running);
        if let Some(process) = &inner.process {
            for id in process.groups() {
                if !wanted.contains(&id) {
                    let _ = process.cleanup(&id).await;
                }
            }
            process.remove_empty_legacy_tree();
        }
        if inner.removes_orphans(Kind::Docker) {
            let kept: BTreeSet<String> = expected.iter().cloned().collect();
            let inner = inner.clone();
            // An engine that is away must not hold up the processes.
            tokio::spawn(async move { inner.remove_docker_orphans(kept).await });
        }
        Ok(recovered)
    }
}

/// So long an orphan may take to die before the agent goes on without that.
const ORPHAN: Duration = Duration::from_secs(30);

impl Inner {
    async fn recover_one(self: Arc<Self>, id: String) -> Recovered {
        let gone = |spec| Recovered {
            container_id: id.clone(),
            spec,
            state: RecoveredState::Gone,
        };
        if validate_id(&id).is_err() {
            return gone(None);
        }
        let folder = self.places.find(&id);
        let spec = match folder.spec() {
            Ok(Some(spec)) => spec,
            other => {
                if let Err(error) = other {
                    tracing::warn!(container = id, %error, "read the launch record");
                }
                // Without it nothing can be attached; what runs under this id is an orphan.
                if let Some(engine) = &self.docker {
                    let _ = engine.remove(&id).await;
                }
                if let Some(launcher) = &self.process {
                    let _ = launcher.cleanup(&id).await;
                }
                let _ = folder.remove();
                return gone(None);
            }
        };
        let handle = Arc::new(Handle::new(folder.clone(), spec));
        let progress = folder.progress();
        let found = match (handle.spec.kind, &self.docker, &self.process) {
            (Kind::Docker, Some(engine), _) => match engine.find(&handle.spec, &folder).await {
                Ok(docker::Found::Running(attached)) => {
                    let started = attached.started.clone().unwrap_or_else(|| Started {
                        pid: 0,
                        ip_addresses: Vec::new(),
                        inspect: None,
                        started_ms: progress.started_ms,
                    });
                    Some(Ok((started, Running::Docker(attached))))
                }
                Ok(docker::Found::Ended(termination)) => Some(Err(termination)),
                Ok(docker::Found::Nothing) => None,
                Err(error) => {
                    tracing::warn!(container = id, %error, "look for a docker container");
                    None
                }
            },
            (Kind::Process, _, Some(launcher)) => match launcher.find(&handle.spec, &folder) {
                Ok(process::Found::Running(shim)) => Some(Ok((
                    process::started(&shim),
                    Running::Process(Box::new(shim)),
                ))),
                Ok(process::Found::Ended(end)) => {
                    Some(Err(self.process_termination(&handle, &end)))
                }
                Ok(process::Found::Nothing) => None,
                Err(error) => {
                    tracing::warn!(container = id, %error, "read the shim's files");
                    Some(Err(self.process_termination(&handle, &End::Lost)))
                }
            },
            // Nobody here could attach to it; an agent that can will find its files.
            (kind, _, _) => {
                tracing::error!(container = id, ?kind, "its containerizer is not there");
                return gone(Some(handle.spec.clone()));
            }
        };
        let state = match found {
            None => {
                let _ = self.discard(&handle).await;
                return gone(Some(handle.spec.clone()));
            }
            Some(Err(mut termination)) => {
                termination.last_output = last_output(&handle.spec).await;
                self.forget_launch(&folder, &handle);
                *lock(&handle.phase) = Phase::Ended;
                let _ = handle.ended.send_replace(true);
                lock(&self.containers).insert(id.clone(), handle.clone());
                RecoveredState::Exited(termination)
            }
            Some(Ok((started, running))) => {
                self.forget_launch(&folder, &handle);
                *lock(&handle.phase) = Phase::Running(started.clone());
                lock(&self.containers).insert(id.clone(), handle.clone());
                // A grace that was running goes on.
                if progress.killed || progress.limitation.is_some() {
                    let left = |until: u64| Duration::from_millis(until.saturating_sub(now_ms()));
                    let grace = progress.grace_until_ms.map_or(handle.spec.kill_grace, left);
                    handle.kill(grace, progress.limitation.clone());
                }
                let driver = tokio::spawn(self.clone().watch(handle.clone(), running));
                *lock(&handle.driver) = Some(driver.abort_handle());
                RecoveredState::Running(started)
            }
        };
        Recovered {
            container_id: id.clone(),
            spec: Some(handle.spec.clone()),
            state,
        }
    }

    /// An agent of before may have written down more than the next one needs.
    fn forget_launch(&self, folder: &Folder, handle: &Handle) {
        if let Err(error) = folder.shorten(&handle.spec) {
            let id = &handle.spec.container_id;
            tracing::warn!(container = id, %error, "forget what its launch needed");
        }
    }

    /// Whether containers of this kind that nobody expects are ours to remove.
    fn removes_orphans(&self, kind: Kind) -> bool {
        match kind {
            Kind::Docker => {
                let wanted = self
                    .config
                    .docker
                    .as_ref()
                    .is_some_and(|it| it.kill_orphans);
                wanted && self.docker.is_some()
            }
            Kind::Process => self.process.is_some(),
        }
    }

    /// Kills and removes a container that nobody expects.
    async fn remove_orphan(self: Arc<Self>, id: String) {
        tracing::info!(container = id, "removing an orphan");
        let folder = self.places.find(&id);
        // A folder that was put aside is no container, and the one that it was may run again.
        if let Ok(Some(spec)) = folder.spec()
            && spec.container_id == id
        {
            let handle = Handle::new(folder.clone(), spec);
            if !self.removes_orphans(handle.spec.kind) {
                return;
            }
            if let (Kind::Process, Some(launcher)) = (handle.spec.kind, &self.process)
                && let Ok(process::Found::Running(mut shim)) = launcher.find(&handle.spec, &folder)
            {
                let _ = shim.kill(Duration::ZERO);
                // One that waits for a disk that is gone cannot die.
                let _ = tokio::time::timeout(ORPHAN, shim.ended()).await;
            }
            if let Err(error) = self.discard(&handle).await {
                // The next start tries again.
                tracing::warn!(container = id, %error, "remove an orphan");
            }
        } else {
            let _ = folder.remove();
        }
    }

    /// Ends process tasks whose files are gone: nothing else would ever find them.
    async fn remove_strays(&self) {
        // One that has a folder is known, or is left to an agent that runs processes.
        let has_files = |id: &str| self.places.find(id).path().exists();
        let strays = process::orphans::of(&self.places);
        let strays = strays.iter().filter(|it| !has_files(&it.id));
        let ends = strays.map(|stray| async move {
            tracing::info!(container = stray.id, "ending a task whose files are gone");
            if !stray.end().await {
                tracing::warn!(container = stray.id, "it does not end");
            }
        });
        futures_util::future::join_all(ends).await;
    }

    async fn remove_docker_orphans(&self, expected: BTreeSet<String>) {
        let Some(engine) = &self.docker else { return };
        let mut found = Vec::new();
        // One request per owner: the engine combines label filters with AND.
        for owner in iter::once(&self.config.owner).chain(&self.config.legacy_owner) {
            found.extend(loop {
                match engine.list(owner).await {
                    Ok(found) => break found,
                    Err(error) => tracing::debug!(%error, "list containers"),
                }
                tokio::time::sleep(Duration::from_secs(5)).await;
            });
        }
        for id in found {
            // Launched meanwhile is no orphan.
            if expected.contains(&id) || lock(&self.containers).contains_key(&id) {
                continue;
            }
            tracing::info!(container = id, "removing an orphan from docker");
            if let Err(error) = engine.remove(&id).await {
                tracing::warn!(container = id, %error, "remove an orphan");
            }
        }
    }
}
