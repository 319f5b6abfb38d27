//! Collects the Docker configs that apply to a task's pull: its own, and then the agent's.

use super::{
    credentials::{CredentialSource, TaskIdentity, find_credentials},
    pull::inline_docker_config,
    task_files::read_sandbox_docker_config,
};
use crate::{spec::ContainerSpec, users::User};
use bollard::auth::DockerCredentials;
use std::{io, path::Path, time::Duration};

/// The configs of one pull, in order of precedence.
#[derive(Clone, Default)]
pub(crate) struct PullCredentials {
    sources: Vec<CredentialSource>,
    read_errors: Vec<String>,
}

impl PullCredentials {
    /// The agent's config is the file `login_path` as it is now, or else `agent_config`.
    ///
    /// # Errors
    /// The task's inline config is not text.
    pub fn read(
        spec: &ContainerSpec,
        user: Option<&User>,
        agent_config: Option<&str>,
        login_path: Option<&Path>,
    ) -> Result<PullCredentials, String> {
        let task = Some(TaskIdentity {
            user: user.cloned(),
        });
        let inline_config = inline_docker_config(spec.container.as_ref())?;
        let agent_source = agent_config.map_or("docker login on the agent", |_| "--docker_config");
        let agent_content = read_login(login_path);
        let agent_content = agent_content.map(|current| current.or(agent_config.map(Into::into)));
        let mut credentials = PullCredentials::default();
        for (name, content, task) in [
            ("image.docker.config", Ok(inline_config), task.clone()),
            (
                "the sandbox",
                read_sandbox_docker_config(&spec.sandbox),
                task,
            ),
            (agent_source, agent_content, None),
        ] {
            match content {
                Ok(None) => {}
                Ok(Some(content)) => credentials.sources.push(CredentialSource {
                    name,
                    content,
                    task,
                }),
                Err(error) => credentials.read_errors.push(format!("{name}: {error}")),
            }
        }
        Ok(credentials)
    }

    /// Returns secret text that is equal for tasks with the same access. It includes the user, as
    /// whom credential helpers run.
    pub fn of_task(&self) -> String {
        let own = self.sources.iter().filter_map(|source| {
            let uid = source.task.as_ref()?.user.as_ref().map_or(0, |it| it.uid);
            Some(format!("{uid}:{}:{}", source.content.len(), source.content))
        });
        own.collect()
    }

    /// Returns the credentials for `registry`, and what to append to the error if the pull fails.
    pub async fn find(
        &self,
        registry: &str,
        timeout: Duration,
    ) -> (Option<DockerCredentials>, String) {
        let (found, errors) = find_credentials(&self.sources, registry, timeout).await;
        let errors = self.read_errors.iter().chain(&errors);
        let advice = errors.map(|it| format!("; cannot use credentials from {it}"));
        (found, advice.collect())
    }
}

/// Reads the agent's config, if it exists.
fn read_login(path: Option<&Path>) -> io::Result<Option<String>> {
    match path.map(tepui_text_file::read).transpose() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result,
    }
}
