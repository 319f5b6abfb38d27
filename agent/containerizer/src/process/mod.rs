//! Process containerizer: runs each task under its own shim, in a cgroup and in namespaces where
//! the kernel allows it.
//!
//! The agent creates the cgroup and sends the shim a spec. The shim does the rest, and keeps
//! running without the agent. An agent under systemd therefore needs `KillMode=process`; otherwise
//! stopping the service also kills the shims.

mod command;
mod exec;
mod fork_client;
mod hardware;
pub(crate) mod oom;
pub(crate) mod orphans;
mod packets;
pub(crate) mod protocol;
mod read_only_shim;
mod resolv_conf;
mod session;
mod shim;
mod startup;
mod task_input;
mod volumes;

use crate::{
    cgroups::{
        self, Cgroup, CgroupLimits, CgroupTree, CgroupUsage, devices::DeviceFilter,
        hardware::HardwareGroups,
    },
    config::{LogLimits, ProcessConfig},
    containerizer::ContainerHandle,
    event::{Exit, FailureClass, Limitation, StartedContainer, Termination, TotalUsage},
    images::NameFiles,
    isolation::ProcessIsolation,
    network::JoinedNetwork,
    runtime::{ContainerDir, now_ms},
    sandbox,
    spec::{ContainerSpec, ResourceAmounts, ResourceLimit},
    users::{self, User},
};
pub(crate) use command::task_environment;
use fork_client::ForkClient;
pub(crate) use hardware::{GpuAccess, Hardware};
pub(crate) use protocol::SpecWriter;
pub(crate) use shim::{RecoveredShim, Shim, ShimExit, signal_process, wait_for_exit};
use std::{path::PathBuf, time::Duration};
pub(crate) use task_input::TaskInput;

/// Default `PATH` for tasks whose environment does not set one.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

const DEVICE_FILTER_ERROR: &str = "Failed to restrict the container's device access";

/// A launch failure. The message is reported in the task's status update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LaunchError {
    pub class: FailureClass,
    pub message: String,
}

impl LaunchError {
    pub fn new(class: FailureClass, message: impl Into<String>) -> LaunchError {
        LaunchError {
            class,
            message: message.into(),
        }
    }

    pub fn invalid(message: impl Into<String>) -> LaunchError {
        LaunchError::new(FailureClass::Invalid, message)
    }

    pub fn killed() -> LaunchError {
        LaunchError::new(FailureClass::Killed, "Killed before the task was launched")
    }

    pub fn runtime(message: impl Into<String>) -> LaunchError {
        LaunchError::new(FailureClass::Runtime, message)
    }
}

/// Launches and recovers process tasks.
pub(crate) struct ProcessLauncher {
    config: ProcessConfig,
    fork_client: ForkClient,
    /// The agent's cgroups; `None` if they are disabled or unavailable.
    tree: Option<CgroupTree>,
    /// Existing cgroups under the legacy owner, or from before a shared parent was used. New
    /// containers are never placed there.
    legacy_trees: Vec<CgroupTree>,
    /// The parent of `legacy_trees`, if `tree` is not in it.
    legacy_root: Option<PathBuf>,
    /// Why cgroups are unavailable although they are configured.
    cgroups_error: Option<String>,
    /// Applied to non-root tasks only, because root can escape any filter.
    device_filter: Option<DeviceFilter>,
    /// `None` without cgroups, or without the right to create any.
    hardware_groups: Option<HardwareGroups>,
    pid_namespace: bool,
    mount_namespace: bool,
    /// The file that tasks see as `/etc/resolv.conf`, if not the host's.
    resolv_conf: Option<resolv_conf::SharedResolvConf>,
    logs: LogLimits,
    /// If set, `config.shim` is its path.
    _read_only_shim: Option<read_only_shim::ReadOnlyShim>,
}

impl ProcessLauncher {
    /// Returns why cgroups are unavailable, so that CPU and memory limits are not enforced. `None`
    /// if they work or are disabled.
    pub fn cgroups_error(&self) -> Option<&str> {
        self.cgroups_error.as_deref()
    }

    /// Returns whether tasks are capped at their CPU request, or `None` if there are no cgroups to
    /// enforce any cap.
    pub fn limits_cpus(&self) -> Option<bool> {
        self.tree.as_ref().map(|_| self.config.enable_cfs)
    }

    fn cgroup_trees(&self) -> impl Iterator<Item = &CgroupTree> {
        self.tree.iter().chain(&self.legacy_trees)
    }

    /// Returns the cgroups outside the slice whose `memory.low` must cover the tasks'.
    pub fn protected_parents(&self) -> Vec<PathBuf> {
        let Some(hierarchy) = &self.config.cgroups_hierarchy else {
            return Vec::new();
        };
        let trees = self.cgroup_trees();
        trees
            .flat_map(|it| it.protected_parents(hierarchy))
            .collect()
    }

    /// Returns the existing cgroup of a container, in the current or a legacy tree.
    pub(crate) fn find_cgroup(&self, id: &str) -> Option<Cgroup> {
        self.cgroup_trees()
            .map(|it| it.cgroup(id))
            .find(Cgroup::exists)
    }

    /// Creates the cgroup and starts the shim.
    pub async fn start(
        &self,
        spec: &ContainerSpec,
        dir: &ContainerDir,
        user: Option<&User>,
        network: Option<&JoinedNetwork>,
        isolation: &ProcessIsolation,
        hardware: &Hardware,
    ) -> Result<Shim, LaunchError> {
        self.check_namespaces(spec, isolation)?;
        isolation
            .restrictions
            .store(dir)
            .map_err(LaunchError::runtime)?;
        let group = self.tree.as_ref().map(|it| it.cgroup(&spec.container_id));
        let is_init = self.uses_pid_namespace(spec);
        let shim_spec = async {
            if let Some(group) = &group {
                group
                    .create(&self.cgroup_limits(&spec.amounts))
                    .map_err(|error| {
                        LaunchError::runtime(format!(
                            "Failed to set up the container's cgroup: {error}"
                        ))
                    })?;
                self.restrict_devices(&spec.container_id, group, user, &hardware.gpus)
                    .map_err(|error| {
                        LaunchError::runtime(format!("{DEVICE_FILTER_ERROR}: {error}"))
                    })?;
            }
            if let Some(cpus) = &hardware.cpus {
                self.set_cpus(&spec.container_id, cpus).map_err(|error| {
                    LaunchError::runtime(format!("Failed to set the container's CPUs: {error}"))
                })?;
            }
            let mut out = self
                .build_shim_spec(spec, user, group.as_ref(), network, isolation)
                .await?;
            hardware::put_edits(&mut out, &hardware.gpus.edits, &spec.container_id, dir)?;
            out.finish().map_err(LaunchError::invalid)
        };
        Shim::start(&self.fork_client, dir, is_init, shim_spec, group.clone()).await
    }

    /// Fails if the task would lack a namespace that it must have.
    fn check_namespaces(
        &self,
        spec: &ContainerSpec,
        isolation: &ProcessIsolation,
    ) -> Result<(), LaunchError> {
        if isolation.requires_pid_namespace && !self.uses_pid_namespace(spec) {
            let cause = if self.pid_namespace {
                "remove container.linux_info.share_pid_namespace"
            } else {
                "it cannot create PID namespaces"
            };
            return Err(LaunchError::invalid(format!(
                "this agent runs with --disallow_sharing_agent_pid_namespace: {cause}"
            )));
        }
        // `/proc` would lead to the file systems of other processes.
        if isolation.root_fs.is_some() && !self.uses_pid_namespace(spec) {
            return Err(LaunchError::invalid(
                "container.linux_info.share_pid_namespace: a container with an image needs a PID \
                 namespace of its own; remove the field",
            ));
        }
        // Sessions and checks also enter a task's namespaces only if it has this one.
        if isolation.ipc_namespace.is_some() && !self.mount_namespace {
            return Err(LaunchError::runtime(
                "a process task can have an IPC namespace only if the agent can create mount \
                 namespaces",
            ));
        }
        Ok(())
    }

    /// Returns whether tasks can have mount and PID namespaces.
    pub fn has_namespaces(&self) -> bool {
        self.mount_namespace && self.pid_namespace
    }

    fn uses_pid_namespace(&self, spec: &ContainerSpec) -> bool {
        self.pid_namespace && !shares_pid_namespace(spec)
    }

    fn cgroup_limits(&self, amounts: &ResourceAmounts) -> CgroupLimits {
        let memory = match amounts.mem_limit {
            Some(ResourceLimit::At(mem)) => Some(mem),
            Some(ResourceLimit::Infinite) => None,
            None => Some(amounts.mem).filter(|it| *it > 0.0),
        };
        CgroupLimits {
            cpu_shares: Some(cgroups::cpu_shares(amounts.cpus, amounts.comes_last)),
            cpu_quota_us: amounts
                .cpu_quota(self.config.enable_cfs)
                .map(cgroups::cpu_quota_us),
            memory: memory.map(cgroups::memory_bytes),
            memory_reservation: (amounts.mem_limit.is_some() && amounts.mem > 0.0)
                .then(|| cgroups::memory_bytes(amounts.mem)),
            limit_swap: self.config.limit_swap,
            oom_group: self.config.oom_group,
            pids: self.config.pids_limit,
        }
    }

    /// Returns whether volumes are symlinks in the sandbox, for lack of mount namespaces.
    pub fn links_volumes(&self) -> bool {
        !self.mount_namespace
    }

    /// Updates the resource limits of a running container. The hard memory limit is never lowered.
    pub fn resize(
        &self,
        container: &ContainerHandle,
        amounts: &ResourceAmounts,
    ) -> Result<(), String> {
        let Some(group) = self.find_cgroup(&container.spec.container_id) else {
            return Ok(());
        };
        let mut limits = self.cgroup_limits(amounts);
        let current_limit = group.usage().memory_limit;
        if limits
            .memory
            .zip(current_limit)
            .is_some_and(|(new, old)| new < old)
        {
            limits.memory = None;
        }
        group.create(&limits).map_err(|error| error.to_string())?;
        container.oom.after_resize(&group);
        Ok(())
    }

    async fn build_shim_spec(
        &self,
        spec: &ContainerSpec,
        user: Option<&User>,
        group: Option<&Cgroup>,
        network: Option<&JoinedNetwork>,
        isolation: &ProcessIsolation,
    ) -> Result<SpecWriter, LaunchError> {
        let mut out = SpecWriter::new();
        command::put_command(&mut out, &spec.command)?;
        let image = isolation.restrictions.image.as_ref();
        command::put_environment(&mut out, spec, image, &spec.command)?;
        command::put_working_dir(&mut out, spec, image);
        crate::chunk::put(&mut out, spec, image);
        out.put("log_dir", &spec.sandbox);
        out.put("log_bytes", self.logs.bytes.to_string());
        out.put("log_rotated", self.logs.rotated.to_string());
        self.put_user_and_cgroups(&mut out, &spec.container_id, user, group);
        if let Some(dir) = group.and_then(Cgroup::clone_into_dir) {
            out.put("cgroup_folder", dir);
        }
        if let Some(file) = group.and_then(Cgroup::kill_file) {
            out.put("cgroup_kill", file);
        }
        if self.uses_pid_namespace(spec) {
            out.put("pid_namespace", "1");
            // A task that asks for the host's `/sys`, such as a monitor, keeps the host's cgroups.
            if let (Some(group), Some(hierarchy)) = (group, &self.config.cgroups_hierarchy)
                && (image.is_some() || !volumes::mounts_sys(spec))
            {
                let mut dirs = group.mounted_dirs(hierarchy);
                let join_file = (self.hardware_groups.as_ref())
                    .and_then(|own| own.cpuset_join_file(&spec.container_id));
                let own_cpuset = join_file.as_ref().and_then(|file| file.parent());
                group.add_cpuset_dir(hierarchy, own_cpuset, &mut dirs);
                for (dir, mount_point) in dirs {
                    out.put("cgroup_view", dir).put("to", mount_point);
                }
            }
        }
        if self.mount_namespace {
            out.put("mount_namespace", "1");
            if let Some(name) = crate::mpi::host_name(spec) {
                out.put("hostname", name);
            }
        }
        if let Some(network) = network {
            if !self.mount_namespace {
                let problem = "a process task can join a network only if the agent can create mount namespaces";
                return Err(LaunchError::runtime(problem));
            }
            resolv_conf::put_network(&mut out, network);
        } else if let Some(file) = &self.resolv_conf {
            file.put(&mut out, &self.config)
                .map_err(LaunchError::runtime)?;
        }
        if let Some(root_fs) = &isolation.root_fs {
            let file =
                |key, of_host: &str| out.last_path(key).unwrap_or(of_host.as_ref()).to_owned();
            let files = NameFiles {
                resolv_conf: file("resolv_conf", "/etc/resolv.conf"),
                hosts: file("hosts_file", "/etc/hosts"),
            };
            root_fs.put(&mut out, spec, &files)?;
        }
        isolation.restrictions.put(&mut out, true);
        if let Some(pin) = &isolation.ipc_namespace {
            out.put("ipc_namespace", pin);
        }
        if let Some(dir) = &isolation.shm {
            out.put("shm", dir);
        }
        if let Some(bytes) = isolation.shm_bytes {
            out.put("shm_bytes", bytes.to_string());
        }
        if spec.open_stdin {
            out.put("open_stdin", "1");
        }
        let terminal = spec.container.as_ref().and_then(|it| it.tty_info.as_ref());
        if let Some(terminal) = terminal {
            let size = terminal.window_size.unwrap_or_default();
            let clamp = |it: u32| it.min(u16::MAX.into());
            out.put(
                "tty",
                format!("{}:{}", clamp(size.rows), clamp(size.columns)),
            );
        }
        if self.mount_namespace {
            // Make these directories `nosuid` and `nodev`: other tasks, which are root in their
            // containers, also write there.
            let work_dir = sandbox::work_dir(&spec.sandbox).into_iter();
            for dir in work_dir.chain(self.config.volume_disks.iter().map(PathBuf::as_path)) {
                out.put("harmless", dir);
            }
        }
        let mut out = volumes::put_volumes(out, spec, self.mount_namespace, image).await?;
        command::put_rlimits(&mut out, spec)?;
        out.put("grace_ms", spec.kill_grace.as_millis().to_string());
        if let Some(time) = spec.max_completion_time {
            out.put("completion_ms", time.as_millis().to_string());
        }
        Ok(out)
    }

    /// Returns the device filter that applies to a task of this user, if any.
    fn device_filter_for(&self, user: Option<&User>) -> Option<&DeviceFilter> {
        let is_root = user.is_none_or(|it| it.uid == 0);
        self.device_filter.as_ref().filter(|_| !is_root)
    }

    /// Writes the user that the process runs as and the cgroups that it joins.
    fn put_user_and_cgroups(
        &self,
        out: &mut SpecWriter,
        id: &str,
        user: Option<&User>,
        group: Option<&Cgroup>,
    ) {
        put_user(out, user);
        put_cgroup(out, group);
        let own = self.hardware_groups.as_ref();
        let shared = || Some(self.device_filter_for(user)?.join_file()?.to_owned());
        let devices = own.and_then(|own| own.devices_join_file(id));
        let cpuset = own.and_then(|own| own.cpuset_join_file(id));
        for file in devices.or_else(shared).into_iter().chain(cpuset) {
            out.put("cgroup", file);
        }
    }

    /// Recovers the shim of a task that a previous agent process launched. Blocks on file reads.
    pub fn find(&self, spec: &ContainerSpec, dir: &ContainerDir) -> std::io::Result<RecoveredShim> {
        Shim::recover(dir, self.find_cgroup(&spec.container_id))
    }

    /// Kills a container's remaining processes and removes its cgroup. Idempotent. The shim must
    /// have exited.
    pub async fn cleanup(&self, id: &str) -> Result<(), String> {
        for tree in self.cgroup_trees() {
            remove_cgroup(&tree.cgroup(id)).await.map_err(|error| {
                format!("failed to remove the cgroup of container {id}: {error}")
            })?;
        }
        if let Some(groups) = &self.hardware_groups {
            groups.remove(id);
        }
        self.update_legacy_trees();
        Ok(())
    }

    /// Removes the legacy trees once their last container is gone, and until then keeps their CPU
    /// weights at those of their containers.
    pub fn update_legacy_trees(&self) {
        self.legacy_trees
            .iter()
            .for_each(CgroupTree::remove_if_empty);
        if let Some(root) = &self.legacy_root {
            // Fails while it has the cgroups of any agent.
            let _ = std::fs::remove_dir(root);
        } else {
            self.legacy_trees
                .iter()
                .for_each(CgroupTree::sum_cpu_weights);
        }
    }

    /// Removes the agent's own cgroups at shutdown, unless tasks still run in them.
    pub fn remove_agent_cgroups(&self) {
        if let Some(fence) = &self.device_filter {
            fence.remove_if_empty();
        }
        if let Some(groups) = &self.hardware_groups {
            groups.remove_if_empty();
        }
        if let Some(tree) = &self.tree {
            tree.remove_if_empty();
        }
    }

    /// Returns the IDs of the containers that have a cgroup.
    pub fn list_cgroups(&self) -> Vec<String> {
        self.cgroup_trees().flat_map(CgroupTree::list).collect()
    }

    pub fn usage(&self, id: &str, task: i32) -> CgroupUsage {
        match self.find_cgroup(id) {
            Some(group) => group.usage(),
            None => process_usage(task),
        }
    }

    /// Builds a container's [`Termination`] from the shim's exit record and the cgroup's OOM
    /// counter.
    pub fn termination(
        &self,
        container: &ContainerHandle,
        shim_exit: &ShimExit,
        enforced: Option<Limitation>,
        already_killed: bool,
    ) -> Termination {
        let (exit, core_dumped, killed, completion, finished_ms) = match shim_exit {
            ShimExit::Recorded(file) => {
                let (exit, core_dumped) = match &file.status {
                    Ok(status) => shim::decode_wait_status(*status),
                    Err(_) => (Exit::Unknown, false),
                };
                (
                    exit,
                    core_dumped,
                    file.killed,
                    file.completion,
                    file.finished_ms,
                )
            }
            ShimExit::Lost => (Exit::Unknown, false, false, false, now_ms()),
        };
        let group = self.find_cgroup(&container.spec.container_id);
        let out_of_memory = || {
            group.as_ref().is_some_and(|it| match exit {
                // During a session, the kernel may have killed the task's own process too.
                Exit::Signal(libc::SIGKILL) if !already_killed && !killed => it.oom_kills() > 0,
                _ => container.oom.has_task_kills(it),
            })
        };
        let none_enforced = enforced.is_none();
        let limitation = match enforced {
            Some(it) if !exit.is_success() => Some(it),
            _ if completion => Some(Limitation::CompletionTime),
            // An OOM kill in a task that still succeeded is not a limitation.
            _ if !exit.is_success() && out_of_memory() => Some(memory_limitation(group.as_ref())),
            _ => None,
        };
        // A kill that enforces a limit does not count as a kill requested by the framework.
        let killed = (killed && none_enforced && !completion) || already_killed;
        let of_cgroup = || group.as_ref().map(Cgroup::total_usage).unwrap_or_default();
        let usage = match shim_exit {
            _ if container.spec.last_output == 0 => TotalUsage::default(),
            ShimExit::Recorded(file) => of_cgroup().or(file.usage),
            ShimExit::Lost => of_cgroup(),
        };
        Termination {
            exit,
            killed,
            message: Termination::describe("Command", exit, limitation.as_ref(), core_dumped),
            limitation,
            finished_ms,
            last_output: Vec::new(),
            chunk: None,
            usage,
        }
    }
}

/// Resolves the host user that a task runs as. `None` means the agent's user, which is always the
/// case without `--switch_user`. For a user that only the task's image may know, the result is
/// [`User::unknown`].
///
/// # Errors
/// The user does not exist, or the lookup failed.
pub(crate) async fn resolve_user(
    spec: &ContainerSpec,
    switch: bool,
) -> Result<Option<User>, LaunchError> {
    let name = spec.user_name();
    let switch = |name: &&str| !name.is_empty() && switch && users::is_root();
    let Some(name) = name.filter(switch) else {
        return Ok(None);
    };
    match users::find_async(name).await {
        Ok(Some(mut user)) => {
            user.groups.extend(&spec.volume_gids);
            Ok(Some(user))
        }
        Ok(None) if spec.has_image() => {
            let mut user = User::unknown();
            user.groups.extend(&spec.volume_gids);
            Ok(Some(user))
        }
        Ok(None) => Err(LaunchError::invalid(format!(
            "user '{name}' does not exist on this agent"
        ))),
        Err(error) => Err(LaunchError::runtime(format!(
            "failed to look up user '{name}': {error}"
        ))),
    }
}

/// Kills the processes in a cgroup and removes it.
async fn remove_cgroup(group: &Cgroup) -> std::io::Result<()> {
    // A killed process leaves its cgroup with a short delay, and cgroup v1 has no event for that.
    // Retry with exponential backoff for about two seconds.
    let mut backoff = Duration::from_millis(1);
    loop {
        match group.remove() {
            Ok(()) => return Ok(()),
            Err(error) if backoff > Duration::from_secs(1) => return Err(error),
            Err(_) => {
                group.kill();
                tokio::time::sleep(backoff).await;
            }
        }
        backoff *= 2;
    }
}

/// Returns the limitation to report for a cgroup that ran out of memory.
pub(crate) fn memory_limitation(group: Option<&Cgroup>) -> Limitation {
    Limitation::Memory {
        limit_bytes: group.and_then(|it| it.usage().memory_limit).unwrap_or(0),
    }
}

/// Returns whether the task requests the host's PID namespace.
fn shares_pid_namespace(spec: &ContainerSpec) -> bool {
    let linux = spec
        .container
        .as_ref()
        .and_then(|it| it.linux_info.as_ref());
    linux.is_some_and(|it| it.share_pid_namespace())
}

fn put_user(out: &mut SpecWriter, user: Option<&User>) {
    if let Some(user) = user {
        out.put("user", format!("{}:{}", user.uid, user.gid));
        for group in &user.groups {
            out.put("group", group.to_string());
        }
    }
}

fn put_cgroup(out: &mut SpecWriter, group: Option<&Cgroup>) {
    for file in group.map(Cgroup::join_files).unwrap_or_default() {
        out.put("cgroup", file);
    }
}

/// Returns the usage of a single process, for agents without cgroups.
fn process_usage(pid: i32) -> CgroupUsage {
    let Ok(stat) = procfs::process::Process::new(pid).and_then(|it| it.stat()) else {
        return CgroupUsage::default();
    };
    let tick = Duration::from_millis(1000 / procfs::ticks_per_second().max(1));
    let ticks = |count: u64| tick * count.min(u64::from(u32::MAX)) as u32;
    CgroupUsage {
        cpu_user: ticks(stat.utime),
        cpu_system: ticks(stat.stime),
        memory_rss: Some(stat.rss * procfs::page_size()),
        memory_total: Some(stat.rss * procfs::page_size()),
        processes: Some(1),
        threads: u32::try_from(stat.num_threads).ok(),
        ..CgroupUsage::default()
    }
}

/// Builds the [`StartedContainer`] event of a running shim.
pub(crate) fn started_event(shim: &Shim) -> StartedContainer {
    StartedContainer {
        pid: shim.state.task.pid as u32,
        ip_addresses: Vec::new(),
        inspect: None,
        image_id: None,
        image_digest: None,
        started_ms: shim.state.started_ms,
    }
}

/// Returns the default `PATH` variable of tasks.
pub(crate) fn default_path() -> (String, String) {
    ("PATH".into(), DEFAULT_PATH.into())
}

/// Returns the default path of the shim: next to the running executable, or else looked up in
/// `PATH`.
pub fn default_shim() -> PathBuf {
    std::env::current_exe()
        .ok()
        .and_then(|it| Some(it.parent()?.join("tepui-shim")))
        .filter(|it| it.exists())
        .unwrap_or_else(|| PathBuf::from("tepui-shim"))
}

/// Returns the file of the shim, which may be configured as a name in `PATH`.
pub(crate) fn find_shim(shim: &std::path::Path) -> PathBuf {
    let dirs = std::env::var_os("PATH").unwrap_or_default();
    let mut found = std::env::split_paths(&dirs).map(|it| it.join(shim));
    found.find(|it| it.is_file()).unwrap_or(shim.to_owned())
}
