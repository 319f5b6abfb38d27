//! Validates a launch call and decides how its container runs, and as which user.

use super::{Entry, NestedContainers, RUNTIME_ID_PREFIX, Target};
use crate::shell::{container_spec, gc::STANDALONE_DIR};
use std::{collections::BTreeMap, path::PathBuf};
use tepui_agent_machine::{
    model::{
        AgentId, ContainerId, FrameworkId, Resources,
        agent::AgentCapabilities,
        task::TaskInfo,
        validation::{self, TaskContext},
        wire,
    },
    output::LaunchRequest,
};
use tepui_containerizer::{
    ContainerDescription, ContainerSpec, ContainerizerKind, ResourceAmounts, SessionRequest,
    WindowSize,
};
use tepui_service::auth::privileged::{NestedRequest, classify_nested};

/// The fields that the three launch calls share.
#[derive(Debug)]
pub(crate) struct LaunchCall {
    pub(crate) id: ContainerId,
    pub(crate) command: Option<wire::CommandInfo>,
    pub(crate) container: Option<wire::ContainerInfo>,
    pub(crate) resources: Vec<wire::Resource>,
    pub(crate) limits: BTreeMap<String, wire::value::Scalar>,
    /// Whether the container ends with the connection of the call.
    pub(crate) is_session: bool,
}

/// A valid launch that has yet to be authorized.
pub(crate) struct LaunchPlan {
    pub(super) entry: Entry,
    pub(super) runner: Runner,
    /// The users that the command can run as. `None` stands for an unknown one.
    pub(crate) users: Vec<Option<String>>,
    /// Whether the command can have rights that its parent lacks.
    pub(crate) gains_rights: bool,
}

impl LaunchPlan {
    /// Returns whether it gets resources and networks apart from its parent's.
    pub(crate) fn is_own_container(&self) -> bool {
        matches!(self.runner, Runner::Container(_))
    }
}

/// How a container runs.
pub(super) enum Runner {
    /// As a command in its parent's container.
    Exec(Box<SessionRequest>),
    /// As a container of its own.
    Container(Box<ContainerSpec>),
}

/// The running container that a launch is nested in.
struct Parent {
    runtime_id: String,
    /// The log directory of the parent, if that is itself a command in this container.
    exec_dir: Option<PathBuf>,
    container: ContainerDescription,
}

impl LaunchCall {
    /// Returns whether the call asks for anything that a command in another container cannot have.
    fn needs_own_container(&self) -> bool {
        let is_plain = |it: &wire::ContainerInfo| {
            let mut linux = it.linux_info.clone().unwrap_or_default();
            linux.share_cgroups = linux.share_cgroups.filter(|is_shared| !is_shared);
            let rest = wire::ContainerInfo {
                mesos: it.mesos.clone().filter(|it| it.image.is_some()),
                linux_info: Some(linux).filter(|it| *it != wire::LinuxInfo::default()),
                tty_info: None,
                ..it.clone()
            };
            rest == wire::ContainerInfo {
                r#type: wire::container_info::Type::Mesos as i32,
                ..Default::default()
            }
        };
        !self.container.as_ref().is_none_or(is_plain)
            || !self.limits.is_empty()
            || self.command.as_ref().is_some_and(|it| !it.uris.is_empty())
    }

    /// Represents the container as a task, after applying the rules for tasks.
    fn to_task(&self) -> Result<wire::TaskInfo, String> {
        let is_unsupported = |it: &wire::Resource| it.disk.is_some() || it.revocable.is_some();
        if self.resources.iter().any(is_unsupported) {
            return Err(
                "'resources' cannot have persistent volumes, disk sources or revocable \
                 resources, which only a master allocates"
                    .to_owned(),
            );
        }
        let image_command = || wire::CommandInfo {
            shell: Some(false),
            ..Default::default()
        };
        let task = wire::TaskInfo {
            command: Some(self.command.clone().unwrap_or_else(image_command)),
            container: self.container.clone(),
            resources: self.resources.clone(),
            limits: self.limits.clone().into_iter().collect(),
            ..Default::default()
        };
        // Unlike a task, a container need not name resources.
        let mut validated = task.clone();
        if validated.resources.is_empty() {
            let placeholder = Resources::parse("disk:1", "*").map_err(|it| it.to_string())?;
            validated.resources = placeholder.to_wire();
        }
        let context = TaskContext {
            framework_id: &FrameworkId::from(""),
            agent_id: &AgentId::from(""),
            agent_capabilities: AgentCapabilities::all(),
        };
        validation::task(&TaskInfo::from_wire(validated, None), &context)
            .map_err(|it| it.message.replacen("the task", "the call", 1))?;
        Ok(task)
    }
}

/// Converts a window size. Larger values than a terminal can have are capped.
pub(crate) fn window_size(terminal: &wire::TtyInfo) -> WindowSize {
    let size = terminal.window_size.unwrap_or_default();
    let cap = |it: u32| u16::try_from(it).unwrap_or(u16::MAX);
    WindowSize {
        rows: cap(size.rows),
        columns: cap(size.columns),
    }
}

impl NestedContainers {
    /// Plans a launch without changing anything. `group_user` is the default user if the parent is
    /// a default executor, which runs as no user itself.
    ///
    /// # Errors
    /// Fails if the call is invalid or its parent is not running.
    pub(crate) fn plan(
        &self,
        call: LaunchCall,
        group_user: Option<String>,
    ) -> Result<LaunchPlan, String> {
        let task = call.to_task()?;
        if self.is_task(&call.id) {
            return Err(format!(
                "container '{}' belongs to a task; choose another ID",
                call.id
            ));
        }
        let parent = call.id.parent.as_deref().map(|it| self.find_parent(it));
        let mut plan = match parent.transpose()? {
            Some(parent)
                if parent.container.kind != ContainerizerKind::Group
                    && !call.needs_own_container() =>
            {
                self.plan_exec(call.id, task, parent)?
            }
            parent => self.plan_container(&call, task, parent, group_user)?,
        };
        plan.entry.is_session = call.is_session;
        Ok(plan)
    }

    fn find_parent(&self, id: &ContainerId) -> Result<Parent, String> {
        let find = || {
            let (runtime_id, exec_dir) = match self.resolve(id).ok()? {
                Target::Task(runtime_id) => (runtime_id, None),
                Target::Launched(it) if it.ended_at().is_some() => return None,
                Target::Launched(it) => (it.runtime_id.clone(), it.exec_dir.clone()),
            };
            let container = self.containerizer.describe(&runtime_id)?;
            container.is_running.then_some(Parent {
                runtime_id,
                exec_dir,
                container,
            })
        };
        find().ok_or_else(|| format!("the parent container '{id}' is not running on this agent"))
    }

    fn plan_exec(
        &self,
        id: ContainerId,
        task: wire::TaskInfo,
        parent: Parent,
    ) -> Result<LaunchPlan, String> {
        let mut command = task.command.unwrap_or_default();
        if command.value.is_none() {
            return Err("expecting 'command.value' to be present".to_owned());
        }
        let is_docker = parent.container.kind == ContainerizerKind::Docker
            || self.containerizer.has_docker_user(&parent.runtime_id);
        let default_user = if is_docker {
            self.containerizer.docker_user(&parent.runtime_id)
        } else {
            Some(parent.container.user.unwrap_or_default())
        };
        let can_switch = is_docker || self.context.switch_user;
        command.user = command.user.filter(|it| can_switch && !it.is_empty());
        // The group in Docker's `USER:GROUP` counts only if the client has chosen it.
        let without_group = |it: &str| it.split(':').next().unwrap_or_default().to_owned();
        let users = match &command.user {
            Some(user) => vec![Some(without_group(user)), Some(user.clone())],
            None => vec![default_user.as_deref().map(without_group)],
        };
        let gains_rights = command.user.is_some() && command.user != default_user;
        let terminal = task.container.and_then(|it| it.tty_info);
        let tty = terminal.as_ref().map(window_size);
        let exec_dir = parent.exec_dir.unwrap_or_default().join("containers");
        let exec_dir = Some(exec_dir.join(&*id.value));
        Ok(LaunchPlan {
            entry: Entry {
                exec_dir,
                ..Entry::new(id, parent.runtime_id, parent.container.sandbox)
            },
            runner: Runner::Exec(Box::new(SessionRequest { command, tty })),
            users,
            gains_rights,
        })
    }

    fn plan_container(
        &self,
        call: &LaunchCall,
        mut task: wire::TaskInfo,
        parent: Option<Parent>,
        group_user: Option<String>,
    ) -> Result<LaunchPlan, String> {
        // `--default_container_info` does not apply.
        task.container.get_or_insert_with(|| wire::ContainerInfo {
            r#type: wire::container_info::Type::Mesos as i32,
            ..Default::default()
        });
        let mut volumes = task.container.iter().flat_map(|it| &it.volumes);
        let is_in_parent = |it: &wire::Volume| {
            let source = it.source.as_ref().and_then(|it| it.sandbox_path.as_ref());
            source.is_some_and(|it| it.r#type() == wire::volume::source::sandbox_path::Type::Parent)
        };
        if let Some(index) = volumes.position(is_in_parent) {
            return Err(format!(
                "container.volumes[{index}].source.sandbox_path.type is PARENT, which only the \
                 tasks of a group can use; use a HOST_PATH or DOCKER_VOLUME volume"
            ));
        }
        let prefix = parent.as_ref().map(|it| format!("{}.", it.runtime_id));
        let (prefix, number) = (prefix.unwrap_or_default(), rand::random::<u64>());
        let runtime_id = format!("{prefix}{RUNTIME_ID_PREFIX}{number:016x}");
        let sandbox = self.sandbox_path(&call.id, &runtime_id);
        let outer = parent.as_ref().map(|it| &it.container);
        let parent_user = group_user.or_else(|| outer?.user.clone());
        let request = LaunchRequest {
            agent_id: String::new(),
            framework_id: outer.map(|it| it.framework_id.clone()).unwrap_or_default(),
            framework: wire::FrameworkInfo {
                user: parent_user.clone().unwrap_or_default(),
                ..Default::default()
            },
            executor_id: outer.map(|it| it.executor_id.clone()).unwrap_or_default(),
            container_id: runtime_id.clone(),
            resources: task.resources.clone(),
            task,
            is_executor: false,
            group: None,
        };
        let mut spec = container_spec::build_spec(&request, &self.context)?;
        let has_image = spec.has_image();
        if !has_image && spec.command.value.is_none() {
            return Err("expecting 'command.value' or an image to be present".to_owned());
        }
        // The other variables describe a task.
        let is_configured = |it: &(String, String)| {
            self.context.environment.contains(it) || it.0.starts_with("CUDA_")
        };
        spec.environment.retain(is_configured);
        spec.sandbox.clone_from(&sandbox);
        spec.open_stdin = call.is_session;
        if let Some(parent) = parent {
            spec.parent = Some(parent.runtime_id);
            if call.resources.is_empty() {
                spec.amounts = ResourceAmounts {
                    gpus: 0.0,
                    cores: 0,
                    ports: Vec::new(),
                    ..parent.container.amounts
                };
            }
        }
        let needs_root =
            classify_nested(Some(&spec.command), spec.container.as_ref()) == NestedRequest::Root;
        let mut users = vec![Some(spec.user.clone().unwrap_or_default())];
        users.extend(needs_root.then(|| Some("root".to_owned())));
        Ok(LaunchPlan {
            entry: Entry::new(call.id.clone(), runtime_id, sandbox),
            users,
            gains_rights: needs_root || (self.context.switch_user && spec.user != parent_user),
            runner: Runner::Container(Box::new(spec)),
        })
    }

    /// Returns the sandbox of a container that does not run in its parent. It is outside the
    /// parent's sandbox, where the parent could replace it.
    pub(super) fn sandbox_path(&self, id: &ContainerId, runtime_id: &str) -> PathBuf {
        let dir = self.context.work_dir.join(STANDALONE_DIR);
        match id.parent {
            None => dir.join(&*id.value),
            Some(_) => dir.join(runtime_id),
        }
    }
}
