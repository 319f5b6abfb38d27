//! Recovers standalone and nested containers after a restart of the agent.
//!
//! The containerizer destroys the containers that the agent does not expect. Each container that
//! outlives the agent therefore has a record: the file `nested/<runtime ID>` in the work directory,
//! which holds the container's ID.

use super::{Entry, NestedContainers, Outcome, Phase, is_launched, logs::run_blocking};
use std::{
    fs::{self, File},
    io::{self, Write},
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
};
use tepui_agent_machine::{model::ContainerId, parent_container_id};
use tepui_containerizer::{RecoveredContainer, RecoveredState, sandbox_paths::SandboxView};

/// Parses the dotted form of an ID.
fn parse_id(text: &str) -> Option<ContainerId> {
    let mut components = text.split('.');
    let root = ContainerId::root(components.next()?);
    let id = components.fold(root, |parent, it| parent.child(it));
    id.validate("container_id").is_ok().then_some(id)
}

impl NestedContainers {
    fn record_dir(&self) -> PathBuf {
        self.context.work_dir.join("nested")
    }

    pub(super) async fn write_record(&self, entry: &Entry) -> io::Result<()> {
        let dir = self.record_dir();
        let (path, text) = (dir.join(&entry.runtime_id), entry.id.to_string());
        // Not synced: no container outlives a crash of the host.
        let write = move || {
            fs::create_dir_all(dir)?;
            File::create(path)?.write_all(text.as_bytes())
        };
        run_blocking(write).await
    }

    pub(super) async fn remove_record(&self, entry: &Entry) {
        // A session has none. A record that remains is removed at the next start.
        let _ = tokio::fs::remove_file(self.record_dir().join(&entry.runtime_id)).await;
    }

    /// Loads the records of the previous run and returns their runtime IDs. Blocks on disk I/O.
    ///
    /// # Errors
    /// Fails if the records cannot be read.
    pub(crate) fn load(&self) -> io::Result<Vec<String>> {
        let files = match fs::read_dir(self.record_dir()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            other => other?,
        };
        let mut runtime_ids = Vec::new();
        for file in files {
            let file = file?;
            let runtime_id = file.file_name().to_string_lossy().into_owned();
            let Some(id) = parse_id(&String::from_utf8_lossy(&fs::read(file.path())?)) else {
                // The agent stopped while it wrote the record, and so before the launch.
                fs::remove_file(file.path())?;
                continue;
            };
            let sandbox = self.sandbox_path(&id, &runtime_id);
            let view = SandboxView::new(&sandbox, &[]).map_err(io::Error::other)?;
            self.collector.register(&view);
            let entry = Entry::new(id.clone(), runtime_id.clone(), sandbox);
            self.table.lock().insert(id, Arc::new(entry));
            runtime_ids.push(runtime_id);
        }
        Ok(runtime_ids)
    }

    /// Takes over the loaded containers, and leaves those of tasks and executors in `recovered`.
    pub(crate) fn recover(self: &Arc<Self>, recovered: &mut Vec<RecoveredContainer>) {
        for container in recovered.iter() {
            let outcome = match &container.state {
                RecoveredState::Running(_) => continue,
                RecoveredState::Exited(termination) => termination.into(),
                RecoveredState::Gone => {
                    Outcome::Failed("the container was lost while the agent was down".to_owned())
                }
            };
            self.exits.record(&container.container_id, outcome);
        }
        recovered.retain(|it| !is_launched(&it.container_id));
        let entries: Vec<_> = self.table.lock().values().cloned().collect();
        for entry in entries {
            entry.phase.send_replace(Phase::Running(None));
            let parent = parent_container_id(&entry.runtime_id);
            if parent.is_some_and(|it| self.containerizer.has_ended(it) != Some(false)) {
                entry.stop.notify_one();
            }
            let this = self.clone();
            tokio::spawn(async move { this.supervise(&entry, None, None).await });
        }
        self.is_recovered.store(true, Ordering::Release);
    }
}
