//! The flags of the image provisioner.

use crate::flags::AgentFlags;
use anyhow::{Result, anyhow, ensure};
use std::path::{Path, PathBuf};
use tepui_containerizer::{
    DockerConfig,
    docker::is_engine_installed,
    images::{ImageConfig, Registry, check_host, has_store},
};
use tepui_service::flags::{FlagValue, FlagValueError};

/// The default place of the store in the work directory.
const STORE_DIR: &str = "images";

/// What runs containers of type `MESOS` that have an image, and those of type `DOCKER` on a host without
/// an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ImageRuntime {
    /// The Docker engine.
    Docker,
    /// The process containerizer.
    Native,
    /// The process containerizer if the host allows it, and otherwise the engine.
    Auto,
}

impl FlagValue for ImageRuntime {
    fn parse(text: &str) -> Result<ImageRuntime, FlagValueError> {
        match text {
            "docker" => Ok(ImageRuntime::Docker),
            "native" => Ok(ImageRuntime::Native),
            "auto" => Ok(ImageRuntime::Auto),
            _ => Err(format!("{text:?} is neither docker nor native nor auto").into()),
        }
    }
}

/// Returns whether a new agent with this work directory should get `--image_runtime=native`: Docker
/// is not installed, and the host can run images without it. Blocks.
pub fn should_run_images_natively(work_dir: &Path) -> bool {
    let has_docker = is_engine_installed(&DockerConfig::default().socket);
    !has_docker && check_host(&work_dir.join(STORE_DIR)).is_ok()
}

/// Returns a warning for each flag that has no effect with the Docker engine.
pub(crate) fn warnings(flags: &AgentFlags) -> impl Iterator<Item = String> {
    let given = [
        (
            "docker_http_registries",
            flags.docker_http_registries.is_some(),
        ),
        ("docker_registry", flags.docker_registry.is_some()),
        (
            "docker_registry_mirrors",
            flags.docker_registry_mirrors.is_some(),
        ),
        ("docker_store_dir", flags.docker_store_dir.is_some()),
    ];
    let is_unused = flags.image_runtime == ImageRuntime::Docker;
    let unused = given.into_iter().filter(move |it| it.1 && is_unused);
    let refusal = "with --confine_team_images and --image_runtime=docker, teams without \
                   --allow_root can run only images with GPUs; set --image_runtime=auto";
    let refusal = (flags.confine_team_images && is_unused).then(|| refusal.to_owned());
    unused
        .map(|(name, _)| format!("--{name} is ignored without --image_runtime=native"))
        .chain(refusal)
}

/// Checks the flags of the native runtime, if it is selected.
///
/// # Errors
/// Names the invalid flag.
pub(crate) fn validate(flags: &AgentFlags) -> Result<()> {
    match flags.image_runtime {
        ImageRuntime::Docker => Ok(()),
        ImageRuntime::Auto if !flags.containerizers.process => Ok(()),
        _ => image_config(flags, Path::new("/"), "").map(drop),
    }
}

/// Returns the provisioner's configuration, apart from the credentials, if the agent is to run images
/// itself. Blocks.
///
/// # Errors
/// Names the invalid flag.
pub(crate) fn choose_config(
    flags: &AgentFlags,
    work_dir: &Path,
    owner: &str,
) -> Result<Option<ImageConfig>> {
    let config = match flags.image_runtime {
        ImageRuntime::Docker => return Ok(None),
        ImageRuntime::Auto if !flags.containerizers.process => return Ok(None),
        _ => image_config(flags, work_dir, owner)?,
    };
    // A passing fault, such as a full disk, must not change the runtime of an agent.
    if flags.image_runtime == ImageRuntime::Auto
        && !has_store(&config.store_dir)
        && let Err(reason) = check_host(&config.store_dir)
    {
        tracing::warn!(reason, "only the Docker engine can run images on this host");
        return Ok(None);
    }
    Ok(Some(config))
}

/// Returns the images that `--image_gc_config` keeps.
pub(crate) fn excluded_images(flags: &AgentFlags) -> Vec<String> {
    let config = flags.image_gc_config.as_ref().and_then(|it| it.config());
    config
        .map(|it| it.excluded_images.clone())
        .unwrap_or_default()
}

/// Builds the provisioner's configuration, apart from the credentials. `owner` is the agent's
/// ownership label.
///
/// # Errors
/// Names the invalid flag.
fn image_config(flags: &AgentFlags, work_dir: &Path, owner: &str) -> Result<ImageConfig> {
    ensure!(
        flags.containerizers.process,
        "--image_runtime=native needs `process` in --containerizers"
    );
    let given = |flag: &Option<PathBuf>| flag.clone().filter(|it| !it.as_os_str().is_empty());
    let store_dir = match given(&flags.docker_store_dir) {
        // The directory may also have the store of Mesos or of another agent.
        Some(dir) => dir.join(format!("tepui-{owner}")),
        None => work_dir.join(STORE_DIR),
    };
    let source = given(&flags.docker_registry);
    let source = source.map(|it| it.to_string_lossy().parse()).transpose();
    let mirrors = flags.docker_registry_mirrors.iter().flatten();
    let mirrors: Result<_, String> = mirrors.map(|it| it.parse()).collect();
    let plain = flags.docker_http_registries.iter().flatten();
    let plain: Result<_, String> = plain.map(|host| Registry::plain_http(host)).collect();
    Ok(ImageConfig {
        http_registries: plain.map_err(|error| anyhow!("--docker_http_registries: {error}"))?,
        source: source.map_err(|it| anyhow!("--docker_registry: {it}"))?,
        mirrors: mirrors.map_err(|it| anyhow!("--docker_registry_mirrors: {it}"))?,
        sandbox_directory: flags.sandbox_directory.clone(),
        excluded_images: excluded_images(flags),
        ..ImageConfig::new(std::path::absolute(store_dir)?)
    })
}
