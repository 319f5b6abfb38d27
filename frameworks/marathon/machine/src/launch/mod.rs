//! Builds the Mesos task, or a pod's task group, from an instance's definition and the matched offer.

mod container;
mod environment;
mod ports;
mod probes;
#[cfg(test)]
mod probes_tests;
mod sample;
mod task_group;

pub(crate) use probes::{READINESS_PROBE_NAME, health_check_index};
pub(crate) use sample::sample_tasks;
pub(crate) use task_group::{GroupIdentity, build_task_group, host_ports_by_container};

use crate::{
    App, Settings,
    command::SecretValue,
    definition::{self, Container, FetchUri, NetworkMode, ResourceLimit, ResourceLimits},
};
use bytes::Bytes;
use imbl::OrdMap;
use ports::AssignedPort;
use std::{collections::BTreeMap, time::Duration};
use tepui_framework_machine::{call, files, offer_matching::ResourceRequirements};
use tepui_model::{
    Role, Scalar, hash, time,
    wire::{self, CommandInfo, DiscoveryInfo, TaskInfo, command_info::Uri},
};
use tepui_workload::request::PRIORITY_LABEL;
use tepui_workload::runtimes::RuntimeNeed;

/// The inputs for building the task of an instance that has matched an offer.
pub(crate) struct LaunchContext<'a> {
    /// The app definition to run.
    pub app: &'a App,
    /// The [task's ID](crate::Instance::task_id).
    pub task_id: String,
    /// The index of a stateful service's instance, and the service's current instance count.
    pub member: Option<(u16, u32)>,
    /// The agent's ID.
    pub agent_id: wire::AgentId,
    /// The agent's hostname.
    pub hostname: &'a str,
    /// The host port assigned to each port in [`resource_requirements`].
    pub ports: &'a [Option<u16>],
    /// The resources taken from the offer.
    pub resources: Vec<wire::Resource>,
    /// The `enforceRole` setting of the app's top-level group, if set.
    pub enforces_role: Option<bool>,
    /// All secrets, by name.
    pub secrets: &'a OrdMap<String, SecretValue>,
    /// The scheduler's settings.
    pub settings: &'a Settings,
}

impl<'a> LaunchContext<'a> {
    fn assigned_ports(&self) -> Vec<AssignedPort<'a>> {
        let seed = hash::bytes(hash::SEED, self.task_id.as_bytes());
        ports::assign_ports(self.app, self.ports, seed)
    }
}

/// Error for a reference to a secret that does not exist.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("secret '{0}' does not exist")]
pub(crate) struct MissingSecret(pub String);

/// Converts an amount from a definition. Definitions are validated, so only one too large to
/// represent can fail. It becomes one that no agent has.
fn amount(name: &str, value: f64) -> Scalar {
    Scalar::from_f64(name, value).unwrap_or(Scalar::MAX)
}

/// Returns the CPUs, memory and disk of one instance, which for a pod include its executor's.
pub(crate) fn scalar_requests(app: &App) -> [Scalar; 3] {
    live_requests(app, |_| true)
}

/// Like [`scalar_requests`], but counts only those containers of a pod whose index `is_live`.
pub(crate) fn live_requests(app: &App, is_live: impl Fn(usize) -> bool) -> [Scalar; 3] {
    let convert = |cpus, mem, disk| {
        [
            amount("cpus", cpus),
            amount("mem", mem),
            amount("disk", disk),
        ]
    };
    let (Some(pod), Some(executor)) = (&app.pod, app.executor_resources) else {
        return convert(app.hardware.cpus(app.cpus), app.mem, app.disk);
    };
    // Amounts are rounded before they are added, so that the sum covers every task.
    let mut sums = convert(executor.cpus, executor.mem, executor.disk);
    for (_, container) in pod.containers.iter().enumerate().filter(|it| is_live(it.0)) {
        for (sum, (_, request)) in sums.iter_mut().zip(task_group::requests(container)) {
            *sum = sum.saturating_add(request);
        }
    }
    sums
}

/// Returns the resources that one instance of `app` needs from an agent.
pub(crate) fn resource_requirements(app: &App, settings: &Settings) -> ResourceRequirements {
    let [cpus, mem, disk] = scalar_requests(app);
    let defaults = ResourceRequirements::new(Role::from(app.role.as_str()));
    let role = |it: &String| Role::from(it.as_str());
    let app_roles = app.accepted_resource_roles.as_ref();
    let app_roles = app_roles.map(|it| it.iter().map(role).collect());
    let default_roles = settings.default_accepted_roles.as_ref();
    let default_roles = default_roles.map(|it| it.iter().map(role).collect());
    ResourceRequirements {
        accepted_roles: app_roles
            .or(default_roles)
            .unwrap_or_else(|| defaults.accepted_roles.clone()),
        may_waste_gpus: settings.unrestricted_gpus,
        networks: app
            .networks
            .iter()
            .filter_map(|it| it.name.clone())
            .collect(),
        runtime: runtime_need(app, settings),
        cpus,
        mem,
        disk,
        gpus: Scalar::from_units(app.gpus.into()),
        scalars: app.hardware.scalars(),
        ports: ports::port_requests(app),
        ..defaults
    }
}

/// Returns what runs the images of `app`.
fn runtime_need(app: &App, settings: &Settings) -> RuntimeNeed {
    let mut members = app.pod.iter().flat_map(|pod| &pod.containers);
    if members.any(|member| member.image.is_some()) {
        return RuntimeNeed::MesosImage;
    }
    if !app.container.as_ref().is_some_and(Container::has_image) {
        return RuntimeNeed::Nothing;
    }
    // An app whose task cannot be built fails at its launch, with the reason.
    let (tasks, _) = sample_tasks(app, settings, |_| true).unwrap_or_default();
    let container = tasks.first().and_then(|task| task.container.as_ref());
    container.map_or(RuntimeNeed::DockerImage, |container| {
        RuntimeNeed::of(container)
    })
}

/// Builds the task for a LAUNCH operation.
///
/// # Errors
/// Fails if the app references a secret that does not exist.
pub(crate) fn build_task_info(launch: LaunchContext<'_>) -> Result<TaskInfo, MissingSecret> {
    let (app, ports) = (launch.app, launch.assigned_ports());
    let grace_seconds = app.kill_grace_seconds;
    let mut labels = with_own_labels(&app.labels, app);
    labels.extend(probes::address_labels(app, &ports));
    let (command, container) = (
        build_command_info(&launch, &ports)?,
        container::build_container_info(&launch, &ports)?,
    );
    let (command, container, executor) = match custom_executor(app) {
        None => (Some(command), container, None),
        Some(path) => {
            let executor = build_executor_info(path, &launch, command, container);
            (None, None, Some(executor))
        }
    };
    Ok(TaskInfo {
        name: app.id.task_name(),
        task_id: wire::TaskId {
            value: launch.task_id.clone(),
        },
        command,
        container,
        data: executor
            .is_some()
            .then(|| definition::to_record(app).into()),
        executor,
        check: probes::build_check_info(app, &ports),
        kill_policy: grace_seconds.map(|it| kill_policy(Duration::from_secs(it.into()))),
        labels: to_wire_labels(&labels),
        discovery: Some(build_discovery_info(app, &ports)),
        limits: resource_limits(app.resource_limits),
        probes: probes::build_probes(app, &ports),
        agent_id: launch.agent_id,
        resources: launch.resources,
        ..TaskInfo::default()
    })
}

/// Returns the path of the app's custom executor, if it has one.
fn custom_executor(app: &App) -> Option<&str> {
    let path = app.executor.as_str();
    (!matches!(path, "" | "//cmd")).then_some(path)
}

/// Returns the executor ID for a task. Each task gets its own executor, because the executor is
/// started with app-specific settings.
fn executor_id(task_id: &str) -> wire::ExecutorId {
    wire::ExecutorId {
        value: format!("marathon-{task_id}"),
    }
}

/// Returns the SHUTDOWN call for the custom executor of a terminated task, or `None` if the app has
/// no custom executor.
pub(crate) fn executor_shutdown_call(
    app: &App,
    task_id: &str,
    agent: &str,
) -> Option<wire::scheduler::Call> {
    custom_executor(app)?;
    let agent_id = wire::AgentId {
        value: agent.to_owned(),
    };
    Some(call::shutdown(agent_id, executor_id(task_id)))
}

/// Builds the custom executor, which gets the app's command as its arguments. The app definition is
/// passed as the task's `data`.
fn build_executor_info(
    path: &str,
    launch: &LaunchContext<'_>,
    command: CommandInfo,
    container: Option<wire::ContainerInfo>,
) -> wire::ExecutorInfo {
    let app = launch.app;
    let arguments = app.cmd.clone().unwrap_or_else(|| app.args.join(" "));
    let path = path.replace('\'', r"'\''");
    let line = format!("chmod ug+rx '{path}' && exec '{path}' {arguments}");
    wire::ExecutorInfo {
        r#type: Some(wire::executor_info::Type::Custom as i32),
        executor_id: executor_id(&launch.task_id),
        command: Some(CommandInfo {
            shell: Some(true),
            value: Some(line),
            arguments: Vec::new(),
            ..command
        }),
        container,
        ..wire::ExecutorInfo::default()
    }
}

fn build_command_info(
    launch: &LaunchContext<'_>,
    ports: &[AssignedPort<'_>],
) -> Result<CommandInfo, MissingSecret> {
    let app = launch.app;
    let has_image = app.container.as_ref().is_some_and(Container::has_image);
    let (shell, value) = match &app.cmd {
        Some(line) => (true, Some(line.clone())),
        // The image's entry point receives all the arguments.
        None if has_image => (false, None),
        None => (false, app.args.first().cloned()),
    };
    Ok(CommandInfo {
        uris: app.fetch.iter().map(to_wire_uri).collect(),
        environment: Some(environment::build_environment(launch, ports)?),
        shell: Some(shell),
        value,
        arguments: app.args.clone(),
        user: app.user.clone(),
    })
}

/// Builds the `DiscoveryInfo` that service discovery tools read from the master.
fn build_discovery_info(app: &App, ports: &[AssignedPort<'_>]) -> DiscoveryInfo {
    let is_host = ports::network_mode(app) == NetworkMode::Host;
    let ports = ports.iter().flat_map(|port| {
        let scopes = match port.host_port {
            _ if is_host => vec![Vec::new()],
            Some(_) => vec![vec![("network-scope", "host".to_owned())]],
            None => network_scope_labels(app, port),
        };
        scopes.into_iter().flat_map(move |scope| {
            let mut labels = port.labels.clone();
            labels.extend(
                scope
                    .into_iter()
                    .map(|(key, value)| (key.to_owned(), value)),
            );
            port.protocol
                .wire_names()
                .iter()
                .map(move |protocol| wire::Port {
                    number: port.advertised_port().into(),
                    name: port.name.map(str::to_owned),
                    protocol: Some((*protocol).to_owned()),
                    labels: self::to_wire_labels(&labels),
                    ..wire::Port::default()
                })
        })
    });
    DiscoveryInfo {
        visibility: wire::discovery_info::Visibility::Framework as i32,
        name: Some(app.id.task_name()),
        ports: Some(wire::Ports {
            ports: ports.collect(),
        }),
        ..DiscoveryInfo::default()
    }
}

/// Returns one set of labels for each container network on which a port without a host mapping is
/// reachable.
fn network_scope_labels(app: &App, port: &AssignedPort<'_>) -> Vec<Vec<(&'static str, String)>> {
    let names = app.networks.iter().filter_map(|it| it.name.as_ref());
    let reachable = names.filter(|it| port.networks.is_empty() || port.networks.contains(it));
    let labels = reachable.map(|it| {
        let scope = ("network-scope", "container".to_owned());
        vec![scope, ("network-name", it.clone())]
    });
    labels.collect()
}

/// Returns the resource limits up to which the task may burst above its requests.
fn resource_limits(limits: Option<ResourceLimits>) -> BTreeMap<String, wire::value::Scalar> {
    let limits = limits.unwrap_or_default();
    let by_name = [("cpus", limits.cpus), ("mem", limits.mem)];
    let configured = by_name.into_iter().filter_map(|(name, limit)| {
        let value = match limit? {
            ResourceLimit::Amount(amount) => amount,
            ResourceLimit::Unlimited => f64::INFINITY,
        };
        Some((name.to_owned(), wire::value::Scalar { value }))
    });
    configured.collect()
}

fn kill_policy(grace: Duration) -> wire::KillPolicy {
    wire::KillPolicy {
        grace_period: Some(time::duration_to_wire(grace)),
    }
}

fn to_wire_uri(uri: &FetchUri) -> Uri {
    Uri {
        value: uri.uri.clone(),
        executable: Some(uri.executable),
        extract: Some(uri.extract),
        cache: Some(uri.cache),
        output_file: uri.dest_path.clone(),
    }
}

/// Returns a task's labels with the app's priority, if it has one.
fn with_own_labels(labels: &BTreeMap<String, String>, app: &App) -> BTreeMap<String, String> {
    let priority =
        (app.priority != 0).then(|| (PRIORITY_LABEL.to_owned(), app.priority.to_string()));
    let backup = app.backup_policies().next().map(|policy| policy.to_label());
    labels
        .clone()
        .into_iter()
        .chain(priority)
        .chain(backup)
        .collect()
}

fn to_wire_labels(labels: &BTreeMap<String, String>) -> Option<wire::Labels> {
    let labels = labels.iter().map(|(key, value)| wire::Label {
        key: key.clone(),
        value: Some(value.clone()),
    });
    let labels: Vec<wire::Label> = labels.collect();
    (!labels.is_empty()).then_some(wire::Labels { labels })
}

/// Returns the value of the secret that an app knows by `name`.
fn secret_value(launch: &LaunchContext<'_>, name: &str) -> Result<Bytes, MissingSecret> {
    // The app's `secrets` map names to sources. An undeclared name is itself used as the source.
    let source = launch.app.secrets.get(name).map_or(name, String::as_str);
    let source = source.trim_start_matches('/');
    let value = launch.secrets.get(source);
    let SecretValue(data) = value.ok_or_else(|| MissingSecret(source.to_owned()))?;
    Ok(data.clone())
}

/// Resolves an app's secret name to a `wire::Secret` that contains the value.
fn resolve_secret(launch: &LaunchContext<'_>, name: &str) -> Result<wire::Secret, MissingSecret> {
    let data = secret_value(launch, name)?;
    Ok(wire::Secret {
        r#type: Some(wire::secret::Type::Value as i32),
        value: Some(wire::secret::Value { data }),
        ..wire::Secret::default()
    })
}

/// Returns the mounts of the app's `files`. A template gets the secrets whose names it contains.
fn file_volumes(
    launch: &LaunchContext<'_>,
    has_image: bool,
) -> Result<Vec<wire::Volume>, MissingSecret> {
    let volumes = launch.app.files.iter().map(|file| {
        let names = launch.app.secrets.keys();
        let names = names.filter(|it| file.template && file.content.contains(*it));
        let secrets = names.map(|it| Ok((it.clone(), secret_value(launch, it)?)));
        Ok(files::volume(
            file,
            &secrets.collect::<Result<_, _>>()?,
            has_image,
        ))
    });
    volumes.collect()
}

/// Returns the assigned host ports, as reported by the API. Ports without a host mapping are
/// omitted.
pub(crate) fn host_ports(ports: &[Option<u16>]) -> Vec<u16> {
    ports.iter().flatten().copied().collect()
}

impl Container {
    fn has_image(&self) -> bool {
        self.docker.is_some()
    }
}
