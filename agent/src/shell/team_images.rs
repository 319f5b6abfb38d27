//! Chooses what runs a task's image, so that a team without `--allow_root` never has the host's root.
//!
//! The agent decides from its own flags and its copy of the teams. Nothing in a task asks for root, so
//! an agent of an earlier release runs it as it always has.

use super::{
    container_spec::{ContainerLaunchContext, is_docker_type},
    user_namespace,
};
use crate::flags::AgentFlags;
use std::path::{Path, PathBuf};
use tepui_agent_machine::model::{Resources, wire};
use tepui_containerizer::{
    AgentRuntimes, ContainerSpec, Containerizer, ContainerizerKind,
    docker::{find_engine_setting, is_engine_installed, to_native_spec},
    users,
};
use tepui_service::auth::{
    privileged::CONFINED_TEAMS_CAPABILITY,
    teams::{Directory, Team, team_of_unix_user, unix_id},
};

/// What tells whose a task is.
pub(super) struct TaskOwner<'a> {
    pub(super) resources: &'a Resources,
    /// The user of the command, or else that of the framework.
    pub(super) user: &'a str,
    /// Whether the container is the operator's `--default_container_info`.
    pub(super) has_default_container: bool,
}

impl<'a> TaskOwner<'a> {
    /// Returns the name of the task's team, by its role or else by its user.
    fn team_name(&self, directory: Option<&'a Directory>) -> Option<&'a str> {
        let resources = self.resources.iter();
        let mut roles = resources.filter_map(|resource| resource.allocation_role.as_ref());
        let of_role = roles.find_map(|role| directory?.team_of_role(role.as_str()));
        of_role.or(team_of_unix_user(self.user))
    }
}

/// Returns the capability that tells the masters that teams cannot get this host's root, if that is so.
pub(crate) async fn capability(
    flags: &AgentFlags,
    containerizer: &Containerizer,
) -> Option<String> {
    let has_engine = flags.containerizers.docker
        && containerizer.runtimes() != AgentRuntimes::Native
        && is_engine_installed(&flags.docker_socket);
    let is_confined =
        flags.confine_team_images || !has_engine || containerizer.engine_remaps_users().await;
    is_confined.then(|| CONFINED_TEAMS_CAPABILITY.to_owned())
}

/// Completes a spec for the runtime that will run it.
///
/// # Errors
/// No runtime of this agent can run it within the rights of its team.
pub(super) fn choose_runtime(
    mut spec: ContainerSpec,
    task: &wire::TaskInfo,
    owner: &TaskOwner<'_>,
    context: &ContainerLaunchContext,
) -> Result<ContainerSpec, String> {
    let authorizer = context.authorizer.current();
    let directory = authorizer.teams();
    let name = owner.team_name(directory);
    let team = name.and_then(|name| directory?.teams.get(name));
    // A team that this agent has not heard of yet has no root either.
    let confined_team = name.filter(|_| !team.is_some_and(|team| team.root));
    if let Some(team) = team.filter(|team| !team.root)
        && spec.has_image()
        && !owner.has_default_container
    {
        spec.host_dirs = find_host_dirs(&spec, team)?;
    }
    let is_docker = spec.kind == ContainerizerKind::Docker;
    if is_docker && context.runtimes != AgentRuntimes::Native {
        let must_confine = context.confine_team_images || !spec.host_dirs.is_empty();
        let asks_for_namespace =
            context.runtimes == AgentRuntimes::Both && user_namespace::is_requested(task);
        match confined_team.filter(|_| must_confine) {
            Some(name) if is_docker_type(task) && needs_engine_for_gpus(&spec, context) => {
                return run_in_engine_as(spec, name);
            }
            Some(name) => check_native(&spec, name, context.runtimes)?,
            None if asks_for_namespace => {}
            None => return Ok(spec),
        }
    }
    let is_confined = is_docker && confined_team.is_some();
    if spec.has_image() {
        let is_default = is_confined && context.confine_team_images;
        spec.first_id = user_namespace::first_id(task, name, directory, is_default)?;
    }
    let is_members_user = team_of_unix_user(owner.user).is_some()
        || directory.is_some_and(|directory| directory.is_personal_account(owner.user));
    let is_team_process = spec.kind == ContainerizerKind::Process && is_members_user;
    let needs_user = is_team_process || is_confined || spec.first_id.is_some();
    if needs_user && !context.switch_user && users::is_root() {
        return Err("a team's task would run as root: start this agent with --switch_user".into());
    }
    if is_docker {
        to_native_spec(spec, is_confined)
    } else {
        Ok(spec)
    }
}

/// Returns the absolute paths of the host that a container mounts.
fn host_paths(spec: &ContainerSpec) -> impl Iterator<Item = &String> {
    let containers = spec.container.iter();
    let volumes = containers.flat_map(|container| &container.volumes);
    let paths = volumes.flat_map(|volume| {
        let source = volume.source.as_ref();
        let of_source = source.and_then(|source| Some(&source.host_path.as_ref()?.path));
        volume.host_path.iter().chain(of_source)
    });
    paths.filter(|path| path.starts_with('/'))
}

/// Returns the team's directories that the container's host paths are in.
fn find_host_dirs(spec: &ContainerSpec, team: &Team) -> Result<Vec<PathBuf>, String> {
    let directories = host_paths(spec).map(|path| {
        let directory = team.directory_of(path).map(Path::to_owned);
        directory.ok_or_else(|| format!("'{path:.200}' is not in the team's --directories"))
    });
    directories.collect()
}

/// Checks that the agent itself can run a container that the engine may not.
fn check_native(spec: &ContainerSpec, team: &str, runtimes: AgentRuntimes) -> Result<(), String> {
    let container = spec.container.as_ref();
    let setting = container.and_then(find_engine_setting);
    let (what, remedy) = match setting {
        Some(setting) => (setting.to_string(), "remove it"),
        None if runtimes == AgentRuntimes::Engine => (
            "every image on this agent".to_owned(),
            "start the agent with --image_runtime=native",
        ),
        None => return Ok(()),
    };
    Err(format!(
        "{what} needs the Docker engine, which would give team '{team}' the host's root; {remedy}, \
         or have an operator run `tepui team update {team} --allow_root true`"
    ))
}

fn needs_engine_for_gpus(spec: &ContainerSpec, context: &ContainerLaunchContext) -> bool {
    spec.amounts.gpus > 0.0
        && (context.runtimes == AgentRuntimes::Engine || !context.gpus.has_cdi_file())
}

/// Without a CDI file, only the engine gives an image GPUs. There it runs as the team's user, and can
/// become no other.
fn run_in_engine_as(mut spec: ContainerSpec, team: &str) -> Result<ContainerSpec, String> {
    // The engine follows the links that the team can make below its directories.
    let is_given = |path: &&String| spec.host_dirs.iter().any(|dir| dir == Path::new(path));
    if let Some(path) = host_paths(&spec).find(|path| !is_given(path)) {
        return Err(format!(
            "with GPUs, an image cannot mount '{path:.200}'; mount one of the team's --directories \
             as a whole"
        ));
    }
    let container = spec.container.as_mut();
    let docker = container.and_then(|container| container.docker.as_mut());
    let docker =
        docker.ok_or("container.docker is missing: a container of type DOCKER needs it")?;
    let parameters = &mut docker.parameters;
    parameters.retain(|parameter| !matches!(parameter.key.as_str(), "user" | "u" | "group-add"));
    let id = unix_id(team);
    for (key, value) in [
        ("user", format!("{id}:{id}")),
        ("security-opt", "no-new-privileges".to_owned()),
    ] {
        let key = key.to_owned();
        parameters.push(wire::Parameter { key, value });
    }
    Ok(spec)
}
