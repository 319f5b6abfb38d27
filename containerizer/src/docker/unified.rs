//! Containers of type `MESOS` with an image: what Mesos' own containerizer would run, by the engine.
//!
//! Their authors rely on what is different there: the task is its framework's user and not the
//! image's, it begins in the sandbox unless the image says where, and the first argument of a program
//! is its name.

use super::{StartError, create_request::Creation, engine::Client};
use crate::{
    process::Failure,
    spec::{ContainerSpec, Kind},
    users::User,
};
use std::borrow::Cow;
use tepui_model::wire::{
    self, Parameter,
    container_info::{DockerInfo, Type, docker_info::Network},
};

/// The network that Marathon asks Mesos' containerizer for in the place of Docker's bridge.
const BRIDGE: &str = "mesos-bridge";

/// Whether it is such a container.
pub(crate) fn is_unified(spec: &ContainerSpec) -> bool {
    let container = spec.container.as_ref();
    spec.kind == Kind::Docker && container.is_some_and(|it| it.r#type() == Type::Mesos)
}

/// Such a container in the words of one of type `DOCKER`; others as they are.
///
/// # Errors
/// Names what is missing.
pub(crate) fn translate<'a>(
    spec: Cow<'a, ContainerSpec>,
    user: Option<&User>,
) -> Result<Cow<'a, ContainerSpec>, Failure> {
    if !is_unified(&spec) {
        return Ok(spec);
    }
    let mut spec = spec.into_owned();
    let container = spec.container.get_or_insert_default();
    let image = container.mesos.clone().and_then(|it| it.image);
    let image = image.unwrap_or_default();
    let missing = || Failure::invalid("container.mesos.image.docker is missing");
    let name = image.docker.as_ref().ok_or_else(missing)?.name.clone();
    let mut parameters = run_as(user);
    let command = &mut spec.command;
    if !command.shell() && command.value.is_some() {
        // Alone: the image's own entry point does not run before it.
        parameters.push(("entrypoint", command.value.take().unwrap_or_default()));
        command.arguments = command.arguments.split_off(1.min(command.arguments.len()));
    }
    let parameters = parameters.into_iter().map(|(key, value)| Parameter {
        key: key.to_owned(),
        value,
    });
    container.docker = Some(DockerInfo {
        image: name,
        network: Some(network(&mut container.network_infos) as i32),
        force_pull_image: Some(!image.cached()),
        parameters: parameters.collect(),
        ..Default::default()
    });
    Ok(Cow::Owned(spec))
}

/// Lets the task begin in its sandbox, unless the image says where.
///
/// # Errors
/// The engine does not have the image, or does not answer.
pub(super) async fn begin(
    client: &Client,
    sandbox: &str,
    creation: &mut Creation,
) -> Result<(), StartError> {
    let name = creation.body.image.clone().unwrap_or_default();
    let image = client.call("inspect image", async |docker| {
        docker.inspect_image(&name).await
    });
    let image = image.await.map_err(|error| match error.is_not_found() {
        true => StartError::NoImage,
        false => StartError::Failed(Failure::runtime(format!("inspect image {name}: {error}"))),
    })?;
    let own = image.config.and_then(|it| it.working_dir);
    if own.is_none_or(|it| it.is_empty()) {
        creation.body.working_dir = Some(sandbox.to_owned());
    }
    Ok(())
}

/// Parameters for the user of the machine that the task runs as.
fn run_as(user: Option<&User>) -> Vec<(&'static str, String)> {
    let Some(user) = user else {
        let (uid, gid) = (rustix::process::geteuid(), rustix::process::getegid());
        return vec![("user", format!("{}:{}", uid.as_raw(), gid.as_raw()))];
    };
    let others = user.groups.iter().filter(|it| **it != user.gid);
    let others = others.map(|it| ("group-add", it.to_string()));
    let own = ("user", format!("{}:{}", user.uid, user.gid));
    [own].into_iter().chain(others).collect()
}

/// The kind of network that is meant: the machine's own unless one is named.
fn network(infos: &mut [wire::NetworkInfo]) -> Network {
    let names = infos.iter().filter_map(|it| it.name.as_deref());
    let names: Vec<&str> = names.filter(|it| !it.is_empty()).collect();
    match names[..] {
        [] => Network::Host,
        [BRIDGE] => {
            infos.iter_mut().for_each(|it| it.name = None);
            Network::Bridge
        }
        _ => Network::User,
    }
}
