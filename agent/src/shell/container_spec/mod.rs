//! Translates a launch request into the container spec that the containerizer runs.

mod environment;

use crate::{
    config::AgentSettings,
    isolation_flags::gpu_environment,
    shell::{
        executors::ExecutorRegistry, group_members, ignored_fields, task_field_support,
        team_images, uploads::OutputSource, volume_gids::VolumeGids,
    },
};
use environment::build_environment;
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tepui_agent_machine::{
    model::{
        Principal, Resource, Resources,
        label::{LAST_OUTPUT, READER, STDIN},
        probe_address,
        resources::DiskKind,
        time::duration_from_wire,
        wire,
    },
    output::{GroupRole, LaunchRequest},
};
use tepui_containerizer::{
    AgentRuntimes, ContainerSpec, ContainerizerKind, ResourceAmounts, ResourceLimit,
    results::ResultRecord, sandbox,
};
use tepui_service::{
    auth::{
        acls::{Action, Authorizer},
        users::effective_user,
    },
    reload::Reloadable,
    security::{access::ClientIdentity, audit},
};
use tepui_workload::{
    chunk::ChunkPlan,
    results::{INPUTS_LABEL, JobTask},
};

/// Settings shared by all launches.
#[derive(Debug, Clone)]
pub(crate) struct ContainerLaunchContext {
    /// Directory that contains sandboxes and volumes.
    pub(crate) work_dir: PathBuf,
    /// The agent's advertised address.
    pub(crate) address: SocketAddr,
    /// `--executor_environment_variables`.
    pub(crate) environment: Vec<(String, String)>,
    /// `--default_container_info`.
    pub(crate) default_container: Option<wire::ContainerInfo>,
    /// The variables that name the agent's GPUs.
    pub(crate) gpu_environment: Vec<(String, String)>,
    pub(crate) gpus: Arc<tepui_containerizer::GpuInventory>,
    /// `None` without `--volume_gid_range`.
    pub(super) volume_gids: Option<Arc<VolumeGids>>,
    /// `--executor_shutdown_grace_period`.
    pub(crate) kill_grace: Duration,
    /// What runs images.
    pub(crate) runtimes: AgentRuntimes,
    /// `--confine_team_images`.
    pub(crate) confine_team_images: bool,
    /// `--switch_user`.
    pub(crate) switch_user: bool,
    /// Value of `MESOS_RECOVERY_TIMEOUT`: how long an executor should wait for the agent to return.
    pub(crate) recovery_timeout: Duration,
    /// `--revocable_cpu_low_priority`.
    pub(crate) revocable_cpu_low_priority: bool,
    /// ACLs that determine which principals may run tasks as which users.
    pub(crate) authorizer: Reloadable<Authorizer>,
    /// Environment variables that tell custom executors that the agent requires TLS, as in Mesos.
    pub(crate) tls_environment: Vec<(String, String)>,
    /// `--enable_v0_api`.
    pub(crate) enable_v0_api: bool,
    /// Issues authentication tokens for custom executors.
    pub(crate) executors: Arc<ExecutorRegistry>,
    /// The ignored task fields that have been logged.
    pub(crate) warnings: Arc<ignored_fields::IgnoredFieldWarnings>,
}

impl ContainerLaunchContext {
    /// Builds the context from the agent's settings.
    pub(crate) fn new(
        settings: &AgentSettings,
        address: SocketAddr,
        runtimes: AgentRuntimes,
        executors: Arc<ExecutorRegistry>,
    ) -> ContainerLaunchContext {
        let flags = &settings.flags;
        let gid_ranges = flags.volume_gid_range.clone();
        let ca_file = settings.tls_ca_file.as_ref().map(|it| {
            let file = it.to_string_lossy().into_owned();
            ("LIBPROCESS_SSL_CA_FILE".to_owned(), file)
        });
        let enabled = ("LIBPROCESS_SSL_ENABLED".to_owned(), "1".to_owned());
        let tls = settings.tls.as_ref().filter(|it| !it.allows_plaintext());
        let tls = tls.map(|_| [Some(enabled), ca_file]);
        ContainerLaunchContext {
            work_dir: settings.work_dir.clone(),
            address,
            environment: flags.executor_environment_variables.0.clone(),
            default_container: flags.default_container_info.clone().map(|it| it.0),
            gpu_environment: gpu_environment(flags),
            gpus: settings.hardware.gpus.clone(),
            volume_gids: gid_ranges.map(|it| Arc::new(VolumeGids::new(&settings.work_dir, it.0))),
            kill_grace: flags.executor_shutdown_grace_period,
            runtimes,
            confine_team_images: flags.confine_team_images,
            switch_user: flags.switch_user,
            // The Mesos default. The agent does not enforce it, because tasks are unaffected by
            // agent downtime.
            recovery_timeout: Duration::from_secs(15 * 60),
            revocable_cpu_low_priority: flags.revocable_cpu_low_priority,
            authorizer: settings.authorizer.clone(),
            tls_environment: tls.into_iter().flatten().flatten().collect(),
            enable_v0_api: flags.enable_v0_api,
            executors,
            warnings: Arc::default(),
        }
    }

    /// Checks that the agent's own ACLs allow the framework to run the task as its user, regardless
    /// of what the masters allow.
    ///
    /// # Errors
    /// Returns the reason for the denial.
    pub(crate) fn authorize(&self, launch: &LaunchRequest) -> Result<(), String> {
        let (task, framework) = (&launch.task, &launch.framework);
        // A group runs nothing, and its tasks are authorized when they launch. The masters decide
        // what teams may run.
        if is_group(launch) || self.authorizer.current().teams().is_some() {
            return Ok(());
        }
        let command_user = task.command.as_ref().and_then(|it| it.user.as_ref());
        let user = effective_user(command_user.unwrap_or(&framework.user));
        let principal = framework.principal.as_deref().map(Principal::from);
        let authorizer = self.authorizer.current();
        let permitted = authorizer.authorize(principal.as_ref(), Action::RunTasks, Some(user));
        permitted.map_err(|forbidden| {
            let client = ClientIdentity {
                principal,
                address: None,
            };
            let operation = format_args!("LAUNCH of task '{}'", task.task_id.value);
            let reason = forbidden.to_string();
            audit::record(&client, operation, Err(&reason));
            reason
        })
    }

    /// Describes whose output a container writes. A group writes none.
    pub(crate) fn output_source(
        &self,
        launch: &LaunchRequest,
        sandbox: &Path,
    ) -> Option<OutputSource> {
        let command_user = launch
            .task
            .command
            .as_ref()
            .and_then(|command| command.user.as_ref());
        let user = effective_user(command_user.unwrap_or(&launch.framework.user));
        let mut resources = launch.resources.iter();
        let allocation = resources.find_map(|resource| resource.allocation_info.as_ref());
        let role = allocation.map_or("", |allocation| allocation.role());
        (!is_group(launch)).then(|| OutputSource {
            container: launch.container_id.clone(),
            framework: launch.framework_id.clone(),
            task: launch.task.task_id.value.clone(),
            owner: self.authorizer.current().owner(user, role).into_owned(),
            sandbox: sandbox.to_owned(),
            job: JobTask::of(&launch.task),
            is_earlier_index: false,
        })
    }

    /// Returns the sandbox path of a run.
    pub(crate) fn sandbox_path(
        &self,
        agent: &str,
        framework: &str,
        executor: &str,
        run: &str,
    ) -> PathBuf {
        sandbox::path(&self.work_dir, agent, framework, executor, run)
    }
}

/// Time between SIGTERM and SIGKILL for a process task without a kill policy, as in the Mesos
/// command executor.
const COMMAND_KILL_GRACE: Duration = Duration::from_secs(3);

/// Maximum bytes of trailing output in a status update. It is small because updates are retained
/// until acknowledged.
const MAX_LAST_OUTPUT_BYTES: u32 = 4 << 10;

fn label_value<'a>(task: &'a wire::TaskInfo, name: &str) -> Option<&'a str> {
    let mut labels = task.labels.iter().flat_map(|it| &it.labels);
    labels.find(|it| it.key == name)?.value.as_deref()
}

/// Returns the labels that tell the task's probes where to connect.
fn probe_address_labels(task: &wire::TaskInfo) -> Vec<(String, String)> {
    let labels = task.probes.iter().filter_map(|probe| {
        let key = probe_address::label_key(&probe.name);
        let value = label_value(task, &key)?.to_owned();
        Some((key, value))
    });
    labels.collect()
}

/// Returns how many bytes of trailing output the scheduler requested for the task's last status
/// update.
fn last_output_bytes(task: &wire::TaskInfo) -> u32 {
    let length = label_value(task, LAST_OUTPUT).and_then(|it| it.parse().ok());
    length.unwrap_or(0).min(MAX_LAST_OUTPUT_BYTES)
}

/// Returns whether a task needs the outputs of its job's parents.
pub(crate) fn has_inputs(task: &wire::TaskInfo) -> bool {
    label_value(task, INPUTS_LABEL).is_some()
}

/// Returns what is recorded of a job's task when it ends.
fn result_record(
    task: &wire::TaskInfo,
    user: &str,
    resources: &Resources,
) -> Option<Box<ResultRecord>> {
    let mut resources = resources.iter();
    let role = resources.find_map(|resource| resource.allocation_role.as_ref());
    let (place, command) = JobTask::of(task).zip(task.command.as_ref())?;
    Some(Box::new(ResultRecord {
        chunk_start: place
            .index
            .filter(|first| ChunkPlan::of(command, *first).is_some()),
        is_running: false,
        task: place,
        user: effective_user(user).to_owned(),
        role: role.map(ToString::to_string).unwrap_or_default(),
        succeeded: false,
    }))
}

/// Returns the name of the reader that must receive the task's output from the first byte, if any.
pub(crate) fn output_reader(task: &wire::TaskInfo) -> Option<&str> {
    let name = label_value(task, READER)?;
    // The name is stored as one word in a state file.
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || it == '-';
    (!name.is_empty() && name.len() <= 64 && name.chars().all(is_allowed)).then_some(name)
}

/// Returns whether the task is a Docker container or a process. [`team_images`] may turn the former
/// into the latter afterwards.
fn containerizer_kind(task: &wire::TaskInfo, runtimes: AgentRuntimes) -> ContainerizerKind {
    let has_image = task_field_support::mesos_container_image(task).is_some();
    if is_docker_type(task) || (has_image && runtimes == AgentRuntimes::Engine) {
        ContainerizerKind::Docker
    } else {
        ContainerizerKind::Process
    }
}

/// Returns whether the request is for the container of a default executor.
fn is_group(launch: &LaunchRequest) -> bool {
    matches!(launch.group, Some(GroupRole::Executor { .. }))
}

/// Returns whether the task's container is of type DOCKER.
pub(super) fn is_docker_type(task: &wire::TaskInfo) -> bool {
    let container = task.container.as_ref();
    container.is_some_and(|it| it.r#type() == wire::container_info::Type::Docker)
}

/// Returns whether the task uses a network other than the host's.
fn has_own_network(task: &wire::TaskInfo) -> bool {
    let Some(container) = &task.container else {
        return false;
    };
    let docker = container.docker.as_ref();
    let is_host =
        docker.is_none_or(|it| it.network() == wire::container_info::docker_info::Network::Host);
    !is_host || container.network_infos.iter().any(|it| it.name.is_some())
}

/// Builds the container spec for a launch request.
///
/// # Errors
/// Fails if the resources are invalid, the command is missing, or the task sets an unsupported
/// field.
pub(crate) fn build_spec(
    launch: &LaunchRequest,
    context: &ContainerLaunchContext,
) -> Result<ContainerSpec, String> {
    // As in Mesos, the default applies to executors, and so not to the tasks of a group.
    let is_member = matches!(launch.group, Some(GroupRole::Member(_)));
    let default = context.default_container.as_ref();
    let default = default.filter(|_| launch.task.container.is_none() && !is_member);
    let with_default = default.map(|container| {
        let mut launch = launch.clone();
        launch.task.container = Some(container.clone());
        launch
    });
    let launch = with_default.as_ref().unwrap_or(launch);
    let mut task = launch.task.clone();
    let (agent, framework) = (&launch.agent_id, &launch.framework_id);
    let sandbox_path = |run| context.sandbox_path(agent, framework, &launch.executor_id, run);
    let mut shared_volumes = Vec::new();
    let parent = match &launch.group {
        Some(GroupRole::Member(group)) => {
            if let Some(container) = &mut task.container {
                let (sandbox, work_dir) = (sandbox_path(&group.container_id), &context.work_dir);
                shared_volumes =
                    group_members::resolve_parent_volumes(container, group, &sandbox, work_dir)?;
            }
            Some(group.container_id.clone())
        }
        Some(GroupRole::Executor { .. }) => {
            task.command = Some(wire::CommandInfo::default());
            // Only the tasks mount them. None can mount a CSI volume, so that is left to be rejected.
            if let Some(container) = &mut task.container {
                container.volumes.retain(|volume| {
                    volume
                        .source
                        .as_ref()
                        .is_some_and(|source| source.csi_volume.is_some())
                });
            }
            None
        }
        None => None,
    };
    let ignored = ignored_fields::remove(&mut task);
    let task = &task;
    let resources = Resources::from_wire(&launch.resources).map_err(|error| error.to_string())?;
    let command = task
        .command
        .clone()
        .ok_or("the task has neither a command nor an executor")?;
    let kind = if is_group(launch) {
        ContainerizerKind::Group
    } else {
        containerizer_kind(task, context.runtimes)
    };
    task_field_support::validate_task_fields(task, kind)?;
    for rule in ignored {
        context
            .warnings
            .log_once(rule, &launch.framework_id, &task.task_id.value);
    }
    let user = task.command.as_ref().and_then(|given| given.user.as_ref());
    let user = user.unwrap_or(&launch.framework.user);
    let switches_user = context.switch_user && !is_group(launch) && !user.is_empty();
    let has_image = task_field_support::mesos_container_image(task).is_some();
    let kill_grace = task
        .kill_policy
        .as_ref()
        .and_then(|it| it.grace_period.as_ref());
    let spec = ContainerSpec {
        container_id: launch.container_id.clone(),
        framework_id: launch.framework_id.clone(),
        executor_id: launch.executor_id.clone(),
        task_id: if launch.is_executor {
            String::new()
        } else {
            task.task_id.value.clone()
        },
        kind,
        environment: build_environment(launch, &resources, context),
        command,
        container: task.container.clone(),
        amounts: ResourceAmounts {
            comes_last: context.revocable_cpu_low_priority && has_revocable_cpus(&resources),
            ..resource_amounts(&resources, task)
        },
        user: switches_user.then(|| user.clone()),
        sandbox: sandbox_path(&launch.container_id),
        volumes: [
            persistent_volumes(&resources, &context.work_dir),
            shared_volumes,
        ]
        .concat(),
        kill_grace: kill_grace
            .and_then(duration_from_wire)
            .unwrap_or(match kind {
                ContainerizerKind::Process if !launch.is_executor && !has_image => {
                    COMMAND_KILL_GRACE
                }
                _ if parent.is_some() => COMMAND_KILL_GRACE,
                _ => context.kill_grace,
            }),
        max_completion_time: task
            .max_completion_time
            .as_ref()
            .and_then(duration_from_wire),
        health_check: task.health_check.clone(),
        check: task.check.clone(),
        probes: task.probes.clone(),
        labels: probe_address_labels(task),
        last_output: last_output_bytes(task),
        parent,
        has_image_members: context.runtimes == AgentRuntimes::Engine
            && launch.group == Some(GroupRole::Executor { has_images: true }),
        open_stdin: label_value(task, STDIN) == Some("true"),
        volume_gids: Vec::new(),
        docker_options: None,
        first_id: None,
        host_dirs: Vec::new(),
        result: result_record(task, user, &resources),
    };
    let owner = team_images::TaskOwner {
        resources: &resources,
        user,
        has_default_container: default.is_some(),
    };
    team_images::choose_runtime(spec, task, &owner, context)
}

/// Converts the total resources of an executor and its tasks into new container limits.
///
/// # Errors
/// Fails if the resources are invalid.
pub(crate) fn executor_amounts(
    resources: &[wire::Resource],
    context: &ContainerLaunchContext,
) -> Result<ResourceAmounts, String> {
    let resources = Resources::from_wire(resources).map_err(|error| error.to_string())?;
    Ok(ResourceAmounts {
        comes_last: context.revocable_cpu_low_priority && has_revocable_cpus(&resources),
        ..resource_amounts(&resources, &wire::TaskInfo::default())
    })
}

fn resource_amounts(resources: &Resources, task: &wire::TaskInfo) -> ResourceAmounts {
    let amount = |it: Option<tepui_agent_machine::model::Scalar>| it.map_or(0.0, |it| it.as_f64());
    let limit = |name: &str| {
        task.limits.get(name).map(|it| {
            if it.value.is_finite() {
                ResourceLimit::At(it.value)
            } else {
                ResourceLimit::Infinite
            }
        })
    };
    let port = |it: u64| u16::try_from(it).unwrap_or(u16::MAX);
    ResourceAmounts {
        cpus: amount(resources.cpus()),
        mem: amount(resources.mem()),
        // Persistent volumes do not count toward the sandbox's disk quota.
        disk: amount(resources.filter(|it| !it.is_persistent_volume()).disk()),
        gpus: amount(resources.gpus()),
        cores: resources
            .quantities()
            .get(tepui_workload::hardware::CORES)
            .as_f64() as u32,
        ports: resources
            .ports()
            .iter()
            .map(|it| (port(it.begin), port(it.end)))
            .collect(),
        cpus_limit: limit("cpus"),
        mem_limit: limit("mem"),
        comes_last: false,
    }
}

/// Returns whether the cpus are revocable. The master ensures that a task never mixes revocable and
/// regular cpus.
fn has_revocable_cpus(resources: &Resources) -> bool {
    resources.revocable().cpus().is_some_and(|it| !it.is_zero())
}

/// Returns the persistent volumes as (host directory, container path, read-only).
pub(super) fn persistent_volumes(
    resources: &Resources,
    work_dir: &Path,
) -> Vec<(PathBuf, String, bool)> {
    resources
        .iter()
        .filter(|it| it.is_persistent_volume())
        .filter_map(|it| {
            let volume = it.to_wire().disk?.volume?;
            let read_only = volume.mode() == wire::volume::Mode::Ro;
            Some((volume_path(it, work_dir)?, volume.container_path, read_only))
        })
        .collect()
}

/// Returns the host directory of a persistent volume, in the Mesos layout.
pub(crate) fn volume_path(volume: &Resource, work_dir: &Path) -> Option<PathBuf> {
    let id = volume.persistence_id()?;
    let role = volume.reservation_role()?.to_string();
    let source = volume.disk.as_ref()?.source.as_ref();
    let root = match source.map(|it| (it.kind(), it.root())) {
        // A MOUNT disk is used as a whole.
        Some((DiskKind::Mount, Some(root))) => return Some(work_dir.join(root)),
        Some((_, Some(root))) => work_dir.join(root),
        _ => work_dir.to_owned(),
    };
    // Replace slashes, or the directories of hierarchical roles would nest.
    let role = role.replace('/', " ");
    Some(root.join("volumes/roles").join(role).join(id.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn context() -> ContainerLaunchContext {
        ContainerLaunchContext {
            runtimes: AgentRuntimes::Engine,
            work_dir: "/w".into(),
            address: "127.0.0.1:5051".parse().unwrap(),
            environment: vec![("FROM_FLAG".into(), "1".into())],
            default_container: None,
            gpu_environment: Vec::new(),
            gpus: Arc::default(),
            volume_gids: None,
            kill_grace: Duration::from_secs(5),
            confine_team_images: false,
            switch_user: true,
            recovery_timeout: Duration::from_secs(900),
            revocable_cpu_low_priority: true,
            authorizer: Reloadable::fixed(Authorizer::default()),
            tls_environment: Vec::new(),
            enable_v0_api: false,
            executors: Arc::new(ExecutorRegistry::new(&std::env::temp_dir()).unwrap()),
            warnings: Arc::default(),
        }
    }

    fn launch(container: Option<wire::container_info::Type>) -> LaunchRequest {
        let resources = Resources::parse("cpus:0.5;mem:64;ports:[31000-31001]", "*").unwrap();
        let role = tepui_agent_machine::model::Role::new("web").unwrap();
        let mut task = wire::TaskInfo {
            command: Some(wire::CommandInfo {
                value: Some("true".into()),
                ..Default::default()
            }),
            container: container.map(|kind| wire::ContainerInfo {
                r#type: kind as i32,
                ..Default::default()
            }),
            ..Default::default()
        };
        task.task_id.value = "t".into();
        task.limits.insert(
            "mem".into(),
            wire::value::Scalar {
                value: f64::INFINITY,
            },
        );
        LaunchRequest {
            agent_id: "a".into(),
            framework_id: "f".into(),
            framework: wire::FrameworkInfo {
                user: "nobody".into(),
                ..Default::default()
            },
            executor_id: "t".into(),
            container_id: "c".into(),
            task,
            is_executor: false,
            group: None,
            resources: resources.allocate(&role).to_wire(),
        }
    }

    #[test]
    fn a_command_task_is_a_process_with_mesos_environment() {
        let spec = build_spec(&launch(None), &context()).unwrap();
        assert_eq!(spec.kind, ContainerizerKind::Process);
        assert_eq!(spec.user.as_deref(), Some("nobody"));
        assert_eq!(spec.amounts.ports, [(31000, 31001)]);
        assert_eq!(spec.amounts.mem_limit, Some(ResourceLimit::Infinite));
        assert_eq!(
            spec.sandbox,
            Path::new("/w/slaves/a/frameworks/f/executors/t/runs/c")
        );
        let value = |name: &str| {
            let found = spec.environment.iter().find(|(it, _)| it == name);
            found.map(|(_, value)| value.as_str())
        };
        assert_eq!(value("MESOS_ALLOCATION_ROLE"), Some("web"));
        assert_eq!(value("MESOS_SLAVE_PID"), Some("slave(1)@127.0.0.1:5051"));
        assert_eq!(value("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD"), Some("5secs"));
        assert_eq!(value("FROM_FLAG"), Some("1"));
        assert_eq!(value("MESOS_RECOVERY_TIMEOUT"), None);
    }

    #[test]
    fn the_engine_runs_a_teams_image_only_for_gpus_and_as_the_teams_user() {
        let mut launch = launch(Some(wire::container_info::Type::Docker));
        launch.framework.user = "tepui-team-lab".into();
        let container = launch.task.container.as_mut().unwrap();
        let docker = container.docker.get_or_insert_default();
        docker.image = "cuda".into();
        for key in ["user", "group-add"] {
            let (key, value) = (key.to_owned(), "0".to_owned());
            docker.parameters.push(wire::Parameter { key, value });
        }
        let context = ContainerLaunchContext {
            confine_team_images: true,
            ..context()
        };
        let error = build_spec(&launch, &context).unwrap_err();
        assert!(error.contains("--image_runtime=native"), "{error}");

        launch.resources = Resources::parse("cpus:1;gpus:1", "*").unwrap().to_wire();
        let spec = build_spec(&launch, &context).unwrap();
        assert_eq!(spec.kind, ContainerizerKind::Docker);
        let parameters = spec.container.unwrap().docker.unwrap().parameters;
        let values = parameters.iter().map(|parameter| &parameter.value);
        let id = tepui_service::auth::teams::unix_id("lab");
        assert_eq!(
            Vec::from_iter(values),
            [&format!("{id}:{id}"), "no-new-privileges"]
        );
    }

    #[test]
    fn a_teams_process_never_runs_as_root() {
        let (mut by_command, mut by_framework) = (launch(None), launch(None));
        by_command.task.command.as_mut().unwrap().user = Some("tepui-team-shop".into());
        by_framework.task.command.as_mut().unwrap().user = None;
        by_framework.framework.user = "tepui-team-shop".into();
        let mut context = context();
        context.switch_user = false;
        for launch in [by_command, by_framework] {
            let is_refused =
                build_spec(&launch, &context).is_err_and(|it| it.contains("--switch_user"));
            assert_eq!(is_refused, tepui_containerizer::users::is_root());
        }
    }

    #[test]
    fn a_docker_task_has_its_own_environment() {
        let spec = build_spec(
            &launch(Some(wire::container_info::Type::Docker)),
            &context(),
        )
        .unwrap();
        assert_eq!(spec.kind, ContainerizerKind::Docker);
        let names: Vec<&str> = spec.environment.iter().map(|(it, _)| it.as_str()).collect();
        assert_eq!(names, ["MESOS_ALLOCATION_ROLE"]);
    }

    #[test]
    fn revocable_cpus_have_low_priority_unless_disabled() {
        let mut launch = launch(None);
        let cpus_and_priority = |launch: &LaunchRequest, context: &ContainerLaunchContext| {
            let spec = build_spec(launch, context).unwrap();
            (spec.amounts.cpus, spec.amounts.comes_last)
        };
        assert_eq!(cpus_and_priority(&launch, &context()), (0.5, false));
        for it in &mut launch.resources {
            if it.name == "cpus" {
                it.revocable = Some(wire::resource::RevocableInfo {});
            }
        }
        assert_eq!(cpus_and_priority(&launch, &context()), (0.5, true));
        let equal_priority = ContainerLaunchContext {
            revocable_cpu_low_priority: false,
            ..context()
        };
        assert_eq!(cpus_and_priority(&launch, &equal_priority), (0.5, false));
    }

    #[test]
    fn only_probe_address_labels_reach_the_container() {
        let mut launch = launch(None);
        launch.task.probes.push(Default::default());
        launch.task.probes[0].name = "web".into();
        let key = probe_address::label_key("web");
        let labels = [key.as_str(), "team"].map(|key| wire::Label {
            key: key.into(),
            value: Some("agent:31000".into()),
        });
        launch.task.labels = Some(wire::Labels {
            labels: labels.into(),
        });
        let spec = build_spec(&launch, &context()).unwrap();
        assert_eq!(spec.labels, [(key, "agent:31000".to_owned())]);
    }

    #[test]
    fn reader_label_must_be_a_single_word() {
        for (value, is_valid) in [
            ("run-1a", true),
            ("", false),
            ("a b", false),
            ("a\nb", false),
        ] {
            let mut task = launch(None).task;
            assert_eq!(output_reader(&task), None);
            task.labels = Some(wire::Labels {
                labels: vec![wire::Label {
                    key: READER.into(),
                    value: Some(value.into()),
                }],
            });
            assert_eq!(output_reader(&task).is_some(), is_valid, "{value:?}");
        }
    }

    #[test]
    fn executor_gets_agent_endpoint_and_token_in_any_container() {
        for kind in [None, Some(wire::container_info::Type::Docker)] {
            let mut launch = launch(kind);
            launch.is_executor = true;
            let (context, names) = (context(), ["MESOS_AGENT_ENDPOINT", "MESOS_CHECKPOINT"]);
            let spec = build_spec(&launch, &context).unwrap();
            assert_eq!(spec.task_id, "");
            let value = |name: &str| {
                let mut variables = spec.environment.iter();
                let found = variables.find(|(it, _)| it == name);
                found.map(|(_, value)| value.clone()).unwrap_or_default()
            };
            assert_eq!(names.map(value), ["127.0.0.1:5051", "1"]);
            let token = value("MESOS_EXECUTOR_AUTHENTICATION_TOKEN");
            assert_eq!(context.executors.verify_token(&token), Some("c"));
        }
    }
}
