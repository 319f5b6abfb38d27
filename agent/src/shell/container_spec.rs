//! From a launch order to what the containerizer runs.

use crate::{
    config::Settings,
    shell::{executors::Executors, task_field_support, ignored_fields},
};
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tepui_agent_machine::{
    model::{
        Principal, Resource, Resources,
        label::{LAST_OUTPUT, READER},
        resources::DiskKind,
        time::duration_from_wire,
        wire,
    },
    output::Launch,
};
use tepui_containerizer::{Amounts, ContainerSpec, Kind, Limit, sandbox};
use tepui_server::{
    access::Client,
    audit,
    auth::{
        acls::{Action, Rules},
        users::effective,
    },
    flags::value::print_duration,
    reload::Live,
};

/// What all launches share.
#[derive(Debug, Clone)]
pub(crate) struct Context {
    /// Holds sandboxes and volumes.
    pub(crate) work_dir: PathBuf,
    /// Where this agent is reached.
    pub(crate) address: SocketAddr,
    /// `--executor_environment_variables`.
    pub(crate) environment: Vec<(String, String)>,
    /// `--executor_shutdown_grace_period`.
    pub(crate) kill_grace: Duration,
    /// `--switch_user`.
    pub(crate) switch_user: bool,
    /// How long tasks would wait for the agent, as Mesos says it to executors.
    pub(crate) recovery: Duration,
    /// `--revocable_cpu_low_priority`.
    pub(crate) revocable_last: bool,
    /// Who may run tasks as whom here.
    pub(crate) rules: Live<Rules>,
    /// How executors of frameworks are told that this agent speaks TLS, as Mesos does it.
    pub(crate) tls: Vec<(String, String)>,
    /// Gives executors of frameworks what they prove themselves by.
    pub(crate) executors: Arc<Executors>,
    /// The ignored task fields that have been logged.
    pub(crate) warnings: Arc<ignored_fields::Warnings>,
}

impl Context {
    /// Of the flags.
    pub(crate) fn new(
        settings: &Settings,
        address: SocketAddr,
        executors: Arc<Executors>,
    ) -> Context {
        let flags = &settings.flags;
        let authorities = settings.tls_ca_file.as_ref().map(|it| {
            let file = it.to_string_lossy().into_owned();
            ("LIBPROCESS_SSL_CA_FILE".to_owned(), file)
        });
        let enabled = ("LIBPROCESS_SSL_ENABLED".to_owned(), "1".to_owned());
        let tls = settings.tls.as_ref().filter(|it| !it.takes_clear_text());
        let tls = tls.map(|_| [Some(enabled), authorities]);
        Context {
            work_dir: settings.work_dir.clone(),
            address,
            environment: flags.executor_environment_variables.0.clone(),
            kill_grace: flags.executor_shutdown_grace_period,
            switch_user: flags.switch_user,
            // Mesos' default; nothing waits here, for tasks do not notice that the agent is away.
            recovery: Duration::from_secs(15 * 60),
            revocable_last: flags.revocable_cpu_low_priority,
            rules: settings.rules.clone(),
            tls: tls.into_iter().flatten().flatten().collect(),
            executors,
            warnings: Arc::default(),
        }
    }

    /// Whether a task's framework may run it as its user on this agent, whatever the masters permit.
    ///
    /// # Errors
    /// Why not.
    pub(crate) fn permit(&self, launch: &Launch) -> Result<(), String> {
        let (task, framework) = (&launch.task, &launch.framework);
        let own = task.command.as_ref().and_then(|it| it.user.as_ref());
        let user = effective(own.unwrap_or(&framework.user));
        let principal = framework.principal.as_deref().map(Principal::from);
        let rules = self.rules.now();
        let permitted = rules.permit(principal.as_ref(), Action::RunTasks, Some(user));
        permitted.map_err(|forbidden| {
            let client = Client {
                principal,
                address: None,
            };
            let what = format_args!("LAUNCH of task '{}'", task.task_id.value);
            let why = forbidden.to_string();
            audit::record(&client, what, Err(&why));
            why
        })
    }

    /// The sandbox of a run.
    pub(crate) fn sandbox(
        &self,
        agent: &str,
        framework: &str,
        executor: &str,
        run: &str,
    ) -> PathBuf {
        sandbox::path(&self.work_dir, agent, framework, executor, run)
    }
}

/// Between SIGTERM and SIGKILL for a process that says nothing else, as with Mesos' command executor.
const COMMAND_GRACE: Duration = Duration::from_secs(3);

/// Bytes of a task's last output that are told at most: statuses are kept until they are acknowledged.
const MOST_OUTPUT: u32 = 4 << 10;

fn label<'a>(task: &'a wire::TaskInfo, name: &str) -> Option<&'a str> {
    let mut labels = task.labels.iter().flat_map(|it| &it.labels);
    labels.find(|it| it.key == name)?.value.as_deref()
}

/// How much of what the task writes last its scheduler wants to be told, in bytes.
fn last_output(task: &wire::TaskInfo) -> u32 {
    let length = label(task, LAST_OUTPUT).and_then(|it| it.parse().ok());
    length.unwrap_or(0).min(MOST_OUTPUT)
}

/// Who reads the task's output from its first byte on, if anybody does.
pub(crate) fn reader(task: &wire::TaskInfo) -> Option<&str> {
    let name = label(task, READER)?;
    // It becomes a word in a file.
    let plain = |it: char| it.is_ascii_alphanumeric() || it == '-';
    (!name.is_empty() && name.len() <= 64 && name.chars().all(plain)).then_some(name)
}

/// Docker when the task says so or has an image, a process otherwise.
fn kind(task: &wire::TaskInfo) -> Kind {
    match of_docker(task) || task_field_support::image(task).is_some() {
        true => Kind::Docker,
        false => Kind::Process,
    }
}

/// Whether the task asks for the Docker engine.
fn of_docker(task: &wire::TaskInfo) -> bool {
    let container = task.container.as_ref();
    container.is_some_and(|it| it.r#type() == wire::container_info::Type::Docker)
}

/// Whether the task is not on the machine's network.
fn has_own_network(task: &wire::TaskInfo) -> bool {
    let Some(container) = &task.container else {
        return false;
    };
    let docker = container.docker.as_ref();
    let is_host =
        docker.is_none_or(|it| it.network() == wire::container_info::docker_info::Network::Host);
    !is_host || container.network_infos.iter().any(|it| it.name.is_some())
}

/// What the containerizer is to run.
///
/// # Errors
/// What of the order makes no sense.
pub(crate) fn spec(launch: &Launch, context: &Context) -> Result<ContainerSpec, String> {
    let mut task = launch.task.clone();
    let ignored = ignored_fields::remove(&mut task);
    let task = &task;
    let resources = Resources::from_wire(&launch.resources).map_err(|error| error.to_string())?;
    let command = task
        .command
        .clone()
        .ok_or("the task has neither a command nor an executor")?;
    let kind = kind(task);
    task_field_support::check(task, kind)?;
    for rule in ignored {
        context
            .warnings
            .log_once(rule, &launch.framework_id, &task.task_id.value);
    }
    let user = match context.switch_user {
        true => Some(
            command
                .user
                .clone()
                .unwrap_or_else(|| launch.framework.user.clone()),
        )
        .filter(|it| !it.is_empty()),
        false => None,
    };
    let kill_grace = task
        .kill_policy
        .as_ref()
        .and_then(|it| it.grace_period.as_ref());
    Ok(ContainerSpec {
        container_id: launch.container_id.clone(),
        framework_id: launch.framework_id.clone(),
        executor_id: launch.executor_id.clone(),
        task_id: match launch.is_executor {
            true => String::new(),
            false => task.task_id.value.clone(),
        },
        kind,
        environment: environment(launch, &resources, context),
        command,
        container: task.container.clone(),
        amounts: Amounts {
            comes_last: context.revocable_last && has_revocable_cpus(&resources),
            ..amounts(&resources, task)
        },
        user,
        sandbox: context.sandbox(
            &launch.agent_id,
            &launch.framework_id,
            &launch.executor_id,
            &launch.container_id,
        ),
        volumes: volumes(&resources, &context.work_dir),
        kill_grace: kill_grace
            .and_then(duration_from_wire)
            .unwrap_or(match kind {
                Kind::Process if !launch.is_executor => COMMAND_GRACE,
                _ => context.kill_grace,
            }),
        max_completion_time: task
            .max_completion_time
            .as_ref()
            .and_then(duration_from_wire),
        health_check: task.health_check.clone(),
        check: task.check.clone(),
        probes: task.probes.clone(),
        labels: Vec::new(),
        last_output: last_output(task),
    })
}

/// What an executor may use from now on, with all its tasks.
///
/// # Errors
/// Resources that are none.
pub(crate) fn amounts_of(
    resources: &[wire::Resource],
    context: &Context,
) -> Result<Amounts, String> {
    let resources = Resources::from_wire(resources).map_err(|error| error.to_string())?;
    Ok(Amounts {
        comes_last: context.revocable_last && has_revocable_cpus(&resources),
        ..amounts(&resources, &wire::TaskInfo::default())
    })
}

fn amounts(resources: &Resources, task: &wire::TaskInfo) -> Amounts {
    let amount = |it: Option<tepui_agent_machine::model::Scalar>| it.map_or(0.0, |it| it.as_f64());
    let limit = |name: &str| {
        task.limits.get(name).map(|it| match it.value.is_finite() {
            true => Limit::At(it.value),
            false => Limit::Infinite,
        })
    };
    let port = |it: u64| u16::try_from(it).unwrap_or(u16::MAX);
    Amounts {
        cpus: amount(resources.cpus()),
        mem: amount(resources.mem()),
        // Persistent volumes are not the sandbox's disk.
        disk: amount(resources.filter(|it| !it.is_persistent_volume()).disk()),
        gpus: amount(resources.gpus()),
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

/// Cpus of a task are revocable or not, never both: the master checks that.
fn has_revocable_cpus(resources: &Resources) -> bool {
    resources.revocable().cpus().is_some_and(|it| !it.is_zero())
}

/// Variables as Mesos gives them to a task with a command. One of type DOCKER gets fewer: it has
/// no executor around it whose environment it could inherit.
fn environment(launch: &Launch, resources: &Resources, context: &Context) -> Vec<(String, String)> {
    let mut all: Vec<(String, String)> = Vec::new();
    let mut add = |name: &str, value: String| all.push((name.to_owned(), value));
    // What is an executor has to find its agent, wherever it runs.
    if launch.is_executor || !of_docker(&launch.task) {
        // An image knows best where its programs are.
        let has_image = task_field_support::image(&launch.task).is_some();
        for (name, value) in &context.environment {
            if !has_image || name != "PATH" {
                add(name, value.clone());
            }
        }
        // Executors live on without the agent, whatever their framework asked for.
        let checkpoint = launch.is_executor || launch.framework.checkpoint();
        // In a network of its own that address is not there to be bound to.
        if !has_own_network(&launch.task) {
            add("LIBPROCESS_IP", context.address.ip().to_string());
        }
        add("LIBPROCESS_PORT", "0".to_owned());
        add("MESOS_AGENT_ENDPOINT", context.address.to_string());
        add("MESOS_CHECKPOINT", u8::from(checkpoint).to_string());
        if checkpoint {
            add("MESOS_RECOVERY_TIMEOUT", print_duration(context.recovery));
            add("MESOS_SUBSCRIPTION_BACKOFF_MAX", "2secs".to_owned());
        }
        add("MESOS_EXECUTOR_ID", launch.executor_id.clone());
        let grace = launch.task.kill_policy.as_ref();
        let grace = grace.filter(|_| launch.is_executor);
        let grace = grace.and_then(|it| duration_from_wire(it.grace_period.as_ref()?));
        add(
            "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD",
            print_duration(grace.unwrap_or(context.kill_grace)),
        );
        add("MESOS_FRAMEWORK_ID", launch.framework_id.clone());
        add("MESOS_HTTP_COMMAND_EXECUTOR", "0".to_owned());
        add("MESOS_SLAVE_ID", launch.agent_id.clone());
        add("MESOS_SLAVE_PID", format!("slave(1)@{}", context.address));
    }
    if launch.is_executor {
        for (name, value) in &context.tls {
            add(name, value.clone());
        }
        let token = context.executors.token(&launch.container_id);
        add("MESOS_EXECUTOR_AUTHENTICATION_TOKEN", token);
    }
    let role = resources.iter().find_map(|it| it.allocation_role.as_ref());
    if let Some(role) = role {
        add("MESOS_ALLOCATION_ROLE", role.to_string());
    }
    all
}

/// Persistent volumes: folder on the host, path in the container, read-only.
fn volumes(resources: &Resources, work_dir: &Path) -> Vec<(PathBuf, String, bool)> {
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

/// The folder of a persistent volume. Mesos' layout.
pub(crate) fn volume_path(volume: &Resource, work_dir: &Path) -> Option<PathBuf> {
    let id = volume.persistence_id()?;
    let role = volume.reservation_role()?.to_string();
    let source = volume.disk.as_ref()?.source.as_ref();
    let root = match source.map(|it| (it.kind(), it.root())) {
        // The whole mount is the volume.
        Some((DiskKind::Mount, Some(root))) => return Some(work_dir.join(root)),
        Some((_, Some(root))) => work_dir.join(root),
        _ => work_dir.to_owned(),
    };
    // A role's slashes would make one role's folder hold another's.
    let role = role.replace('/', " ");
    Some(root.join("volumes/roles").join(role).join(id.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn context() -> Context {
        Context {
            work_dir: "/w".into(),
            address: "127.0.0.1:5051".parse().unwrap(),
            environment: vec![("FROM_FLAG".into(), "1".into())],
            kill_grace: Duration::from_secs(5),
            switch_user: true,
            recovery: Duration::from_secs(900),
            revocable_last: true,
            rules: Live::fixed(Rules::default()),
            tls: Vec::new(),
            executors: Arc::new(Executors::new(&std::env::temp_dir()).unwrap()),
            warnings: Arc::default(),
        }
    }

    fn launch(container: Option<wire::container_info::Type>) -> Launch {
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
        Launch {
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
            resources: resources.allocate(&role).to_wire(),
        }
    }

    #[test]
    fn a_command_task_is_a_process_with_mesos_environment() {
        let spec = spec(&launch(None), &context()).unwrap();
        assert_eq!(spec.kind, Kind::Process);
        assert_eq!(spec.user.as_deref(), Some("nobody"));
        assert_eq!(spec.amounts.ports, [(31000, 31001)]);
        assert_eq!(spec.amounts.mem_limit, Some(Limit::Infinite));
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
    fn a_docker_task_has_its_own_environment() {
        let spec = spec(
            &launch(Some(wire::container_info::Type::Docker)),
            &context(),
        )
        .unwrap();
        assert_eq!(spec.kind, Kind::Docker);
        let names: Vec<&str> = spec.environment.iter().map(|(it, _)| it.as_str()).collect();
        assert_eq!(names, ["MESOS_ALLOCATION_ROLE"]);
    }

    #[test]
    fn revocable_cpus_come_last_unless_a_flag_says_otherwise() {
        let mut launch = launch(None);
        let comes_last = |launch: &Launch, context: &Context| {
            let spec = spec(launch, context).unwrap();
            (spec.amounts.cpus, spec.amounts.comes_last)
        };
        assert_eq!(comes_last(&launch, &context()), (0.5, false));
        for it in &mut launch.resources {
            if it.name == "cpus" {
                it.revocable = Some(wire::resource::RevocableInfo {});
            }
        }
        assert_eq!(comes_last(&launch, &context()), (0.5, true));
        let equal = Context {
            revocable_last: false,
            ..context()
        };
        assert_eq!(comes_last(&launch, &equal), (0.5, false));
    }

    #[test]
    fn a_reader_is_one_word() {
        for (value, found) in [
            ("run-1a", true),
            ("", false),
            ("a b", false),
            ("a\nb", false),
        ] {
            let mut task = launch(None).task;
            assert_eq!(reader(&task), None);
            task.labels = Some(wire::Labels {
                labels: vec![wire::Label {
                    key: READER.into(),
                    value: Some(value.into()),
                }],
            });
            assert_eq!(reader(&task).is_some(), found, "{value:?}");
        }
    }

    #[test]
    fn an_executor_finds_its_agent_wherever_it_runs() {
        for kind in [None, Some(wire::container_info::Type::Docker)] {
            let mut launch = launch(kind);
            launch.is_executor = true;
            let (context, names) = (context(), ["MESOS_AGENT_ENDPOINT", "MESOS_CHECKPOINT"]);
            let spec = spec(&launch, &context).unwrap();
            assert_eq!(spec.task_id, "");
            let value = |name: &str| {
                let mut variables = spec.environment.iter();
                let found = variables.find(|(it, _)| it == name);
                found.map(|(_, value)| value.clone()).unwrap_or_default()
            };
            assert_eq!(names.map(value), ["127.0.0.1:5051", "1"]);
            let token = value("MESOS_EXECUTOR_AUTHENTICATION_TOKEN");
            assert_eq!(context.executors.container_of(&token), Some("c"));
        }
    }
}
