//! Direct calls to the Docker engine, for the baselines of the workloads that start containers.

use anyhow::{Context, Result};
use bollard::{
    Docker,
    models::{ContainerCreateBody, HostConfig},
    query_parameters::{
        CreateContainerOptionsBuilder, InspectImageOptions, RemoveContainerOptionsBuilder,
        StartContainerOptions,
    },
};

/// The image that `scripts/test-image.sh` builds.
pub(crate) const DEFAULT_IMAGE: &str = "tepui-test:1";
pub(crate) const DEFAULT_SOCKET: &str = "/var/run/docker.sock";

/// Connects to the engine and checks that it has the image.
pub(crate) async fn connect(socket: &str, image: &str) -> Result<Docker> {
    let connected = async {
        let docker = Docker::connect_with_unix(socket, 120, bollard::API_DEFAULT_VERSION)?;
        docker.negotiate_version().await
    };
    let docker = connected
        .await
        .context("cannot connect to the Docker engine; start one with scripts/docker.sh")?;
    docker
        .inspect_image(image, None::<InspectImageOptions>)
        .await
        .with_context(|| {
            format!("the Docker engine has no image {image}; build it with scripts/test-image.sh")
        })?;
    Ok(docker)
}

/// Fails unless the default engine runs and has the default image.
pub(crate) fn check_default_image() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async { connect(DEFAULT_SOCKET, DEFAULT_IMAGE).await.map(drop) })
}

/// Returns the name of a container that is started without an agent.
pub(crate) fn bare_name(index: usize) -> String {
    format!("tepui-bench-bare-{}-{index}", std::process::id())
}

/// Starts a container that sleeps, on the host's network.
pub(crate) async fn create_and_start(docker: &Docker, image: &str, name: &str) -> Result<()> {
    let body = ContainerCreateBody {
        image: Some(image.to_owned()),
        cmd: Some(vec!["sleep".into(), "1000".into()]),
        host_config: Some(HostConfig {
            network_mode: Some("host".into()),
            ..Default::default()
        }),
        ..Default::default()
    };
    let options = CreateContainerOptionsBuilder::default().name(name).build();
    docker.create_container(Some(options), body).await?;
    let started = docker.start_container(name, None::<StartContainerOptions>);
    started.await?;
    Ok(())
}

/// Kills and removes a container.
pub(crate) async fn remove(docker: &Docker, name: &str) -> Result<()> {
    let force = RemoveContainerOptionsBuilder::default().force(true).build();
    Ok(docker.remove_container(name, Some(force)).await?)
}
