//! Runs containers of type `MESOS` with an image (Mesos' unified containerizer) on the Docker
//! engine.
//!
//! Such tasks rely on three differences from Docker: they run as the framework's user instead of
//! the image's, the working directory is the sandbox unless the image sets one, and the first
//! argument is `argv[0]`.

use super::{StartError, create_request::CreateRequest, engine::EngineClient};
use crate::{
    process::LaunchError,
    spec::{ContainerSpec, ContainerizerKind},
    users::User,
};
use bollard::query_parameters::InspectImageOptions;
use std::borrow::Cow;
use tepui_model::wire::{
    self, Parameter,
    container_info::{DockerInfo, Type, docker_info::Network},
};

/// Network name that Marathon uses with the Mesos containerizer in place of Docker's bridge.
pub(crate) const MESOS_BRIDGE_NETWORK: &str = "mesos-bridge";

/// Returns whether the spec is a `MESOS` container that runs on the Docker engine.
pub(crate) fn is_unified(spec: &ContainerSpec) -> bool {
    let container = spec.container.as_ref();
    spec.kind == ContainerizerKind::Docker && container.is_some_and(|it| it.r#type() == Type::Mesos)
}

/// Converts a `MESOS` container with an image to the equivalent `DockerInfo`. Other specs are
/// returned unchanged.
///
/// # Errors
/// Fails if `container.mesos.image.docker` is missing.
pub(crate) fn to_docker_spec<'a>(
    spec: Cow<'a, ContainerSpec>,
    user: Option<&User>,
) -> Result<Cow<'a, ContainerSpec>, LaunchError> {
    if !is_unified(&spec) {
        return Ok(spec);
    }
    let mut spec = spec.into_owned();
    let mut parameters = user_parameters(&spec, user);
    let container = spec.container.get_or_insert_default();
    let image = container.mesos.clone().and_then(|it| it.image);
    let image = image.unwrap_or_default();
    let missing = || LaunchError::invalid("container.mesos.image.docker is missing");
    let name = image.docker.as_ref().ok_or_else(missing)?.name.clone();
    let command = &mut spec.command;
    if !command.shell() && command.value.is_some() {
        // Override the entrypoint, so that the image's own does not wrap the command.
        parameters.push(("entrypoint", command.value.take().unwrap_or_default()));
        command.arguments = command.arguments.split_off(1.min(command.arguments.len()));
    }
    let parameters = parameters.into_iter().map(|(key, value)| Parameter {
        key: key.to_owned(),
        value,
    });
    container.docker = Some(DockerInfo {
        image: name,
        network: Some(network_mode(&mut container.network_infos) as i32),
        force_pull_image: Some(!image.cached()),
        parameters: parameters.collect(),
        ..Default::default()
    });
    Ok(Cow::Owned(spec))
}

/// Sets the working directory to the sandbox unless the image defines one.
///
/// # Errors
/// Fails if the engine does not have the image or does not respond.
pub(super) async fn set_default_working_dir(
    client: &EngineClient,
    sandbox: &str,
    request: &mut CreateRequest,
) -> Result<(), StartError> {
    let name = request.body.image.clone().unwrap_or_default();
    let image = client.call("inspect image", async |docker| {
        docker
            .inspect_image(&name, None::<InspectImageOptions>)
            .await
    });
    let image = image.await.map_err(|error| {
        if error.is_not_found() {
            StartError::ImageNotFound
        } else {
            StartError::Failed(LaunchError::runtime(format!(
                "failed to inspect image {name}: {error}"
            )))
        }
    })?;
    let image_working_dir = image.config.and_then(|it| it.working_dir);
    if image_working_dir.is_none_or(|it| it.is_empty()) {
        request.body.working_dir = Some(sandbox.to_owned());
    }
    Ok(())
}

/// Returns the `user` and `group-add` parameters for the host user that the task runs as. The engine
/// looks for one that the host lacks in the image.
fn user_parameters(spec: &ContainerSpec, user: Option<&User>) -> Vec<(&'static str, String)> {
    let Some(user) = user else {
        let (uid, gid) = (rustix::process::geteuid(), rustix::process::getegid());
        return vec![("user", format!("{}:{}", uid.as_raw(), gid.as_raw()))];
    };
    if user.is_unknown() {
        // The stand-in's group has the sandbox.
        let name = ("user", spec.user_name().unwrap_or_default().to_owned());
        let groups = user.groups.iter().map(|gid| ("group-add", gid.to_string()));
        return [name].into_iter().chain(groups).collect();
    }
    let extra_groups = user.groups.iter().filter(|it| **it != user.gid);
    let extra_groups = extra_groups.map(|it| ("group-add", it.to_string()));
    let primary = ("user", format!("{}:{}", user.uid, user.gid));
    [primary].into_iter().chain(extra_groups).collect()
}

/// Returns the Docker network mode for `infos`: the host network unless one is named. Clears the
/// name if it is [`MESOS_BRIDGE_NETWORK`].
pub(super) fn network_mode(infos: &mut [wire::NetworkInfo]) -> Network {
    let names = infos.iter().filter_map(|it| it.name.as_deref());
    let names: Vec<&str> = names.filter(|it| !it.is_empty()).collect();
    match names[..] {
        [] => Network::Host,
        [MESOS_BRIDGE_NETWORK] => {
            infos.iter_mut().for_each(|it| it.name = None);
            Network::Bridge
        }
        _ => Network::User,
    }
}
