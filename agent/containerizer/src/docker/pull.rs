//! Pulls images from registries.

use super::{
    DockerBackend, PullCredentials,
    engine::{self, EngineClient},
    parameters::PullPolicy,
};
use crate::{event::FailureClass, process::LaunchError, spec::ContainerSpec, users::User};
use bollard::auth::DockerCredentials;
use serde_json::Value;
use std::{
    pin::pin,
    time::{Duration, Instant},
};
use tepui_model::wire;

/// Default registry for references that name none.
pub(crate) const DOCKER_HUB: &str = "docker.io";

/// Number of idle timeouts that a pull may go without progress while the engine responds to pings.
const MAX_IDLE_PERIODS: u32 = 10;

impl DockerBackend {
    /// Pulls the image with the task's registry credentials, or else the agent's. May be slow;
    /// cancel safe.
    pub async fn pull(&self, spec: &ContainerSpec, user: Option<&User>) -> Result<(), LaunchError> {
        let docker = spec.container.as_ref().and_then(|it| it.docker.as_ref());
        let image = docker.map(|it| it.image.as_str()).unwrap_or_default();
        let pull_error = |cause: String| {
            LaunchError::new(
                FailureClass::Image,
                format!("Failed to pull image '{image}': {cause}"),
            )
        };
        let request = self.build_create_request(spec, user).await?;
        if request.pull == PullPolicy::Never {
            return Err(pull_error(
                "the image is not present on the agent, and docker parameter pull=never disables \
                 pulling"
                    .into(),
            ));
        }
        let platform = request.platform.unwrap_or_default();
        let registry = parse_reference(image).registry;
        let (content, login) = (&self.config.registry_config, &self.config.login_config_path);
        let sources = PullCredentials::read(spec, user, content.as_deref(), login.as_deref());
        let sources = sources.map_err(pull_error)?;
        let (credentials, advice) = sources.find(registry, self.config.call_timeout).await;
        let started_at = Instant::now();
        let idle_timeout = self.config.pull_idle_timeout;
        let pull = || {
            let pull = pull_image(
                &self.client,
                image,
                &platform,
                credentials.clone(),
                idle_timeout,
            );
            self.images.record_pull(image, pull)
        };
        let mut result = pull().await;
        // An image can be too large for a disk that is not under pressure.
        if result
            .as_ref()
            .is_err_and(|it| it.contains("no space left on device"))
            && self
                .images
                .prune(&[], async || false)
                .await
                .is_ok_and(|it| it > 0)
        {
            result = pull().await;
        }
        result
            .inspect(|()| self.pull_times.record(started_at.elapsed()))
            .map_err(|cause| pull_error(cause + &advice))
    }
}

/// An image reference, split into registry, name and tag.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ImageReference<'a> {
    pub registry: &'a str,
    /// The reference without its tag or digest, as sent to the engine.
    pub name: &'a str,
    /// Tag or digest; `latest` when missing, as in Mesos.
    pub tag: &'a str,
}

pub(crate) fn parse_reference(image: &str) -> ImageReference<'_> {
    let (name, tag) = match image.split_once('@') {
        // The engine accepts a digest in the tag parameter.
        Some((name, digest)) => (
            name.rsplit_once(':')
                .filter(|(_, it)| !it.contains('/'))
                .map_or(name, |it| it.0),
            digest,
        ),
        None => match image.rsplit_once(':') {
            // A colon before a slash belongs to the registry's port.
            Some((name, tag)) if !tag.contains('/') => (name, tag),
            _ => (image, "latest"),
        },
    };
    let registry = match name.split_once('/') {
        Some((first, _)) if first.contains(['.', ':']) || first == "localhost" => first,
        _ => DOCKER_HUB,
    };
    ImageReference {
        registry,
        name,
        tag,
    }
}

/// Returns the task's inline `config.json` from `container.mesos.image.docker.config`. The protobuf
/// has only this field for it, so it applies to every container type.
///
/// # Errors
/// Fails if the secret is not text, or is a reference: the agent has no secret store.
pub(super) fn inline_docker_config(
    container: Option<&wire::ContainerInfo>,
) -> Result<Option<String>, String> {
    let secret = container
        .and_then(|it| it.mesos.as_ref())
        .and_then(|it| it.image.as_ref())
        .and_then(|it| it.docker.as_ref())
        .and_then(|it| it.config.as_ref());
    let Some(secret) = secret else {
        return Ok(None);
    };
    let data = secret
        .value
        .as_ref()
        .ok_or_else(|| format!("image.docker.config {}", crate::secrets::NEEDS_VALUE))?;
    tepui_text_file::decode(&data.data)
        .map(Some)
        .map_err(|error| format!("image.docker.config: {error}"))
}

/// Pulls an image. The error includes the registry's own message.
pub(super) async fn pull_image(
    client: &EngineClient,
    image: &str,
    platform: &str,
    credentials: Option<DockerCredentials>,
    idle_timeout: Duration,
) -> Result<(), String> {
    let reference = parse_reference(image);
    let query = [
        ("fromImage", reference.name),
        ("tag", reference.tag),
        ("platform", platform),
    ];
    let request = client.pull_request(&query, credentials).await;
    let response = engine::send(request.map_err(|it| it.to_string())?);
    let response = await_progress(client, idle_timeout, response).await?;
    let mut response = response.map_err(|it| it.to_string())?;
    let mut pending = Vec::new();
    loop {
        let chunk = await_progress(client, idle_timeout, response.chunk()).await?;
        match chunk.map_err(|it| tepui_errors::chain(&it))? {
            Some(chunk) => pending.extend_from_slice(&chunk),
            None if pending.is_empty() => return Ok(()),
            None => return Err("incomplete response from the Docker engine".into()),
        }
        consume_progress_messages(&mut pending)?;
    }
}

/// Awaits the next step of a pull, or fails if the pull has stalled.
async fn await_progress<T>(
    client: &EngineClient,
    idle_timeout: Duration,
    step: impl Future<Output = T>,
) -> Result<T, String> {
    let (mut step, started_at) = (pin!(step), Instant::now());
    loop {
        if let Ok(result) = tokio::time::timeout(idle_timeout, &mut step).await {
            return Ok(result);
        }
        // The engine reports no progress while it unpacks a large layer or waits for another pull
        // of the same layer.
        if started_at.elapsed() >= idle_timeout * MAX_IDLE_PERIODS || client.ping().await.is_err() {
            let seconds = started_at.elapsed().as_secs();
            return Err(format!("no progress for {seconds} s"));
        }
    }
}

/// Removes the complete JSON messages from `pending`. Fails if one of them reports an error.
fn consume_progress_messages(pending: &mut Vec<u8>) -> Result<(), String> {
    let mut messages = serde_json::Deserializer::from_slice(pending).into_iter::<Value>();
    for message in &mut messages {
        let message = match message {
            Ok(message) => message,
            Err(error) if error.is_eof() => break,
            Err(error) => return Err(format!("invalid response from the Docker engine: {error}")),
        };
        let (detail, error) = (&message["errorDetail"], &message["error"]);
        if !detail.is_null() || !error.is_null() {
            let fallback = "the Docker engine gave no reason; see the engine's log";
            let reason = detail["message"].as_str().or(error.as_str());
            return Err(reason.unwrap_or(fallback).to_owned());
        }
    }
    *pending = pending[messages.byte_offset()..]
        .trim_ascii_start()
        .to_vec();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_references_like_docker() {
        for (image, registry, name, tag) in [
            ("busybox", DOCKER_HUB, "busybox", "latest"),
            ("library/busybox:1", DOCKER_HUB, "library/busybox", "1"),
            (
                "127.0.0.1:5000/a/b",
                "127.0.0.1:5000",
                "127.0.0.1:5000/a/b",
                "latest",
            ),
            ("localhost/a:x", "localhost", "localhost/a", "x"),
            ("r.io/a:t@sha256:ab", "r.io", "r.io/a", "sha256:ab"),
        ] {
            assert_eq!(
                parse_reference(image),
                ImageReference {
                    registry,
                    name,
                    tag
                },
                "{image}"
            );
        }
    }
}
