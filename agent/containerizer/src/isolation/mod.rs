//! Decides the capabilities, seccomp profile and IPC namespace of a container, from its `LinuxInfo`,
//! that of its ancestors, and the agent's flags.
//!
//! The flags apply to containers of type `MESOS`, with or without an image. A nested container is
//! bound by whatever its ancestors restrict in their own `LinuxInfo`.

mod bpf;
mod capabilities;
mod default_profile;
mod ipc;
mod seccomp;

pub use capabilities::CapabilitySet;
pub(crate) use ipc::IpcNamespaces;

use crate::{
    images::{IdMap, ImageContext, RootFs},
    process::{LaunchError, SpecWriter},
    runtime::{ContainerDir, read_json, write_json},
    spec::{ContainerSpec, ContainerizerKind},
    users::{self, User},
};
use capabilities::Capabilities;
use serde::{Deserialize, Serialize};
use std::{borrow::Cow, path::PathBuf};
use tepui_model::wire::{self, LinuxInfo, container_info::Type, linux_info::IpcMode};

/// Name of the runtime file that holds a task's [`Restrictions`], if it has any.
const RESTRICTIONS_FILE: &str = "restrictions";

/// The agent's isolation flags.
#[derive(Clone, Debug, Default)]
pub struct IsolationConfig {
    /// `--effective_capabilities`.
    pub effective_capabilities: Option<CapabilitySet>,
    /// `--bounding_capabilities`.
    pub bounding_capabilities: Option<CapabilitySet>,
    /// `--seccomp_config_dir`, as an absolute path.
    pub seccomp_config_dir: Option<PathBuf>,
    /// `--seccomp_profile_name`.
    pub seccomp_profile_name: Option<String>,
    /// Whether a top-level container without an `ipc_mode` gets its own IPC namespace.
    pub ipc_namespace_by_default: bool,
    /// `--isolation=linux/nnp`.
    pub no_new_privs: bool,
    /// `--default_container_shm_size`, in bytes.
    pub default_shm_size: Option<u64>,
    /// `--disallow_sharing_agent_ipc_namespace`.
    pub disallow_agent_ipc_namespace: bool,
    /// `--disallow_sharing_agent_pid_namespace`.
    pub disallow_agent_pid_namespace: bool,
}

impl IsolationConfig {
    /// Checks that the flags are consistent, and that the default seccomp profile compiles.
    ///
    /// # Errors
    /// The message names the flag.
    pub fn validate(&self) -> Result<(), String> {
        if let (Some(effective), Some(bounding)) =
            (self.effective_capabilities, self.bounding_capabilities)
        {
            let checked = effective.require_within(bounding, "--bounding_capabilities");
            checked.map_err(|it| format!("--effective_capabilities: {it}"))?;
        }
        if let Some(dir) = self.seccomp_config_dir.as_ref().filter(|it| !it.is_dir()) {
            let dir = dir.display();
            return Err(format!("--seccomp_config_dir: {dir} is not a directory"));
        }
        if let Some(name) = &self.seccomp_profile_name {
            let compile = |path: PathBuf| seccomp::compile(&path, CapabilitySet::ALL);
            let compiled = seccomp::profile_path(self, name).and_then(compile);
            compiled.map_err(|it| format!("--seccomp_profile_name: {it}"))?;
        }
        Ok(())
    }
}

/// What the shim applies to every process that it starts in a task. It is stored at launch, so that
/// sessions and checks get the same even if the flags or the profile have changed since.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Restrictions {
    bounding: Option<CapabilitySet>,
    /// The capabilities that a task keeps although it does not run as root.
    ambient: Option<CapabilitySet>,
    /// The filter, in the shim's encoding.
    seccomp: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    no_new_privs: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<ImageContext>,
    /// The task's user namespace. An older agent refuses the field, and so runs no command outside it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id_map: Option<IdMap>,
}

impl Restrictions {
    /// Reads the restrictions of a running task.
    pub fn read(dir: &ContainerDir) -> Result<Restrictions, String> {
        let stored = read_json(&dir.file(RESTRICTIONS_FILE));
        let stored = stored.map_err(|it| format!("cannot read the task's restrictions: {it}"))?;
        Ok(stored.unwrap_or_default())
    }

    pub fn store(&self, dir: &ContainerDir) -> Result<(), String> {
        if *self == Restrictions::default() {
            return Ok(());
        }
        write_json(&dir.file(RESTRICTIONS_FILE), self)
            .map_err(|error| format!("Failed to store the task's restrictions: {error}"))
    }

    /// Writes the records for a command. Only the task's own user gets the ambient capabilities.
    pub fn put(&self, out: &mut SpecWriter, is_task_user: bool) {
        if let Some(set) = self.bounding {
            out.put("bounding_capabilities", set.bits().to_string());
        }
        if let Some(set) = self.ambient.filter(|_| is_task_user) {
            out.put("ambient_capabilities", set.bits().to_string());
        }
        if let Some(filter) = &self.seccomp {
            out.put("seccomp", filter);
        }
        if self.no_new_privs {
            out.put("no_new_privs", "1");
        }
        if let Some(map) = self.id_map {
            out.put("id_map", map.to_string());
        }
    }
}

/// How a process task is isolated.
#[derive(Debug, Default)]
pub(crate) struct ProcessIsolation {
    pub restrictions: Restrictions,
    /// The pinned IPC namespace to join; `None` for the agent's.
    pub ipc_namespace: Option<PathBuf>,
    /// The directory to mount at `/dev/shm`; `None` for the agent's.
    pub shm: Option<PathBuf>,
    /// Whether the launch must fail without a PID namespace.
    pub requires_pid_namespace: bool,
    /// `None` for the host's file system.
    pub root_fs: Option<RootFs>,
    /// The size of the `/dev/shm` that an image gets without `shm`.
    pub shm_bytes: Option<u64>,
}

/// A container that is being launched.
pub(crate) struct IsolationRequest<'a> {
    pub config: &'a IsolationConfig,
    pub namespaces: &'a IpcNamespaces,
    pub spec: &'a ContainerSpec,
    /// The containers that it is nested in, innermost first.
    pub ancestors: Vec<ContainerSpec>,
}

fn linux_info(spec: &ContainerSpec) -> Option<&LinuxInfo> {
    spec.container.as_ref()?.linux_info.as_ref()
}

fn field_error(problem: impl std::fmt::Display) -> LaunchError {
    LaunchError::invalid(format!("container.linux_info.{problem}"))
}

impl<'a> IsolationRequest<'a> {
    fn inherited(&self) -> impl Iterator<Item = &LinuxInfo> {
        self.ancestors.iter().filter_map(linux_info)
    }

    /// Resolves the capabilities and the path of the seccomp profile.
    fn resolve(&self) -> Result<(Capabilities, Option<PathBuf>), LaunchError> {
        let own = linux_info(self.spec);
        let capabilities = capabilities::resolve(self.config, own, self.inherited());
        let profile = seccomp::resolve(self.config, own, self.inherited());
        Ok((
            capabilities.map_err(field_error)?,
            profile.map_err(field_error)?,
        ))
    }

    /// Checks the settings of a task group, and creates the IPC namespace that its tasks share.
    pub async fn prepare_group(&self) -> Result<(), LaunchError> {
        self.resolve()?;
        self.prepare_ipc().await.map(drop)
    }

    /// Prepares the isolation of a process that runs as `user`; `None` means the agent's user.
    pub async fn prepare_process(
        &self,
        user: Option<&User>,
    ) -> Result<ProcessIsolation, LaunchError> {
        let (capabilities, profile) = self.resolve()?;
        let is_root = user.map_or_else(users::is_root, |it| it.uid == 0);
        let ambient = capabilities.effective.filter(|_| !is_root);
        if let Some(ambient) = ambient {
            capabilities::authorize_ambient(self.config, ambient).map_err(field_error)?;
        }
        let held = if is_root {
            capabilities.bounding.unwrap_or(CapabilitySet::ALL)
        } else {
            ambient.unwrap_or_default()
        };
        let seccomp = profile.map(|it| seccomp::compile(&it, held)).transpose();
        let seccomp = seccomp.map_err(LaunchError::invalid)?;
        let owner = self.prepare_ipc().await?;
        let shm_owner = owner.filter(|it| is_private(it));
        Ok(ProcessIsolation {
            restrictions: Restrictions {
                bounding: capabilities.bounding,
                ambient,
                seccomp,
                no_new_privs: self.config.no_new_privs,
                image: None,
                id_map: None,
            },
            ipc_namespace: owner.map(|it| self.namespaces.pin(&it.container_id)),
            shm: shm_owner.map(|it| self.namespaces.shm(&it.container_id)),
            requires_pid_namespace: self.config.disallow_agent_pid_namespace,
            root_fs: None,
            shm_bytes: None,
        })
    }

    /// Prepares the isolation of a process in an image. `host_user` is the task's user on the host.
    pub async fn prepare_image(
        &self,
        root_fs: RootFs,
        host_user: Option<&User>,
    ) -> Result<ProcessIsolation, LaunchError> {
        let ((sets, profile), own) = (self.resolve()?, linux_info(self.spec));
        let set = capabilities::image_set(sets, own).map_err(field_error)?;
        let seccomp = match profile {
            Some(path) => Some(seccomp::compile(&path, set)),
            None if own.is_some_and(seccomp::is_unconfined) => None,
            None => Some(default_profile::compile(set)),
        };
        // Without a mode, the shim creates a namespace and a `/dev/shm`.
        let has_mode = own.is_some_and(|it| it.ipc_mode() != IpcMode::Unknown)
            || self.ancestors.iter().any(is_private);
        let megabytes = own.and_then(|it| it.shm_size).filter(|it| *it > 0);
        let owner = if has_mode {
            self.prepare_ipc().await?
        } else {
            None
        };
        let shm = has_mode.then(|| match owner.filter(|it| is_private(it)) {
            Some(owner) => self.namespaces.shm(&owner.container_id),
            None => PathBuf::from("/dev/shm"),
        });
        // Otherwise a setuid program of the image would make any user root.
        let is_confined =
            !self.spec.has_docker_user() && host_user.is_some_and(|user| user.uid != 0);
        let options = self.spec.docker_options.as_ref();
        let no_new_privs = options.is_some_and(|options| options.no_new_privs);
        Ok(ProcessIsolation {
            restrictions: Restrictions {
                bounding: Some(set),
                ambient: None,
                seccomp: seccomp.transpose().map_err(LaunchError::invalid)?,
                no_new_privs: self.config.no_new_privs || no_new_privs || is_confined,
                image: Some(root_fs.context.clone()),
                id_map: root_fs.id_map,
            },
            ipc_namespace: owner.map(|it| self.namespaces.pin(&it.container_id)),
            shm,
            requires_pid_namespace: self.config.disallow_agent_pid_namespace,
            root_fs: Some(root_fs),
            shm_bytes: megabytes
                .map(|it| u64::from(it) << 20)
                .or(self.config.default_shm_size),
        })
    }

    /// Returns the spec of a container with an image, in terms that the Docker backend enforces.
    pub fn restrict_image(&self) -> Result<Cow<'a, ContainerSpec>, LaunchError> {
        let (mut spec, own) = (Cow::Borrowed(self.spec), linux_info(self.spec));
        // A container of type `DOCKER` is bound only by its ancestors.
        let without_defaults = IsolationConfig {
            seccomp_config_dir: self.config.seccomp_config_dir.clone(),
            ..IsolationConfig::default()
        };
        let config = if spec.container.iter().any(|it| it.r#type() == Type::Docker) {
            &without_defaults
        } else {
            self.config
        };
        if own.is_some_and(|it| it.ipc_mode() == IpcMode::ShareParent)
            && (config.disallow_agent_ipc_namespace || self.ancestors.iter().any(is_private))
        {
            return Err(field_error(
                "ipc_mode: with SHARE_PARENT, a container with an image would share the agent's \
                 IPC namespace, which its parent or the agent forbids; use PRIVATE",
            ));
        }
        if let Some(bytes) = config.default_shm_size
            && own.is_some_and(|it| it.ipc_mode() == IpcMode::Private && it.shm_size.is_none())
        {
            let megabytes = u32::try_from(bytes.div_ceil(1 << 20)).unwrap_or(u32::MAX);
            linux_info_mut(&mut spec).shm_size = Some(megabytes);
        }
        let set = capabilities::resolve_for_image(config, own, self.inherited());
        if let Some(set) = set.map_err(field_error)? {
            let info = linux_info_mut(&mut spec);
            info.effective_capabilities = Some(set.to_wire());
            info.bounding_capabilities = None;
        }
        // The Docker backend rejects a profile that the container names itself.
        let names_profile = own.and_then(seccomp::profile_name).is_some();
        if !names_profile
            && let Some(path) =
                seccomp::resolve(config, own, self.inherited()).map_err(field_error)?
        {
            add_security_option(&mut spec, format!("seccomp={}", path.display()));
        }
        if config.no_new_privs {
            add_security_option(&mut spec, "no-new-privileges".to_owned());
        }
        Ok(spec)
    }

    /// Creates the container's IPC namespace if it needs one. Returns the container whose namespace
    /// it uses, or `None` for the agent's.
    async fn prepare_ipc(&self) -> Result<Option<&ContainerSpec>, LaunchError> {
        let (config, own) = (self.config, linux_info(self.spec));
        let mode = own.map_or(IpcMode::Unknown, LinuxInfo::ipc_mode);
        let by_default = config.ipc_namespace_by_default || config.disallow_agent_ipc_namespace;
        if mode != IpcMode::Private {
            let owns =
                |it: &&ContainerSpec| is_private(it) || self.namespaces.exists(&it.container_id);
            match self.ancestors.iter().find(owns) {
                Some(owner) if owner.kind != ContainerizerKind::Docker => return Ok(Some(owner)),
                Some(_) if mode == IpcMode::ShareParent => {
                    return Err(field_error(
                        "ipc_mode: a process cannot share the IPC namespace of a container with \
                         an image; use PRIVATE",
                    ));
                }
                Some(_) => {}
                None if mode == IpcMode::ShareParent && config.disallow_agent_ipc_namespace => {
                    return Err(field_error(
                        "ipc_mode: this agent runs with --disallow_sharing_agent_ipc_namespace; \
                         use PRIVATE",
                    ));
                }
                None if mode == IpcMode::ShareParent || !by_default => return Ok(None),
                None => {}
            }
        }
        let megabytes = own.and_then(|it| it.shm_size).filter(|it| *it > 0);
        let size = megabytes.map(|it| u64::from(it) << 20);
        let shm = is_private(self.spec).then(|| ipc::SharedMemory {
            size: size.or(config.default_shm_size),
        });
        let created = self.namespaces.create(&self.spec.container_id, shm).await;
        created.map_err(|error| {
            LaunchError::runtime(format!(
                "Failed to create an IPC namespace, for which the agent must run as root: {error}"
            ))
        })?;
        Ok(Some(self.spec))
    }
}

fn is_private(spec: &ContainerSpec) -> bool {
    linux_info(spec).is_some_and(|it| it.ipc_mode() == IpcMode::Private)
}

fn linux_info_mut<'a>(spec: &'a mut Cow<'_, ContainerSpec>) -> &'a mut LinuxInfo {
    let container = spec.to_mut().container.get_or_insert_default();
    container.linux_info.get_or_insert_default()
}

fn add_security_option(spec: &mut Cow<'_, ContainerSpec>, value: String) {
    let container = spec.to_mut().container.get_or_insert_default();
    let parameters = &mut container.docker.get_or_insert_default().parameters;
    let key = "security-opt".to_owned();
    parameters.push(wire::Parameter { key, value });
}
