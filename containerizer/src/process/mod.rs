//! Tasks as processes: a shim each, in a cgroup and in namespaces where the kernel allows it.
//!
//! The agent makes the cgroup and tells the shim what to run; the shim does the rest and needs no
//! agent to live. An agent under systemd therefore needs `KillMode=process`, or stopping the
//! service ends the shims too.

mod command;
pub(crate) mod protocol;
mod shim;
mod fork_client;
pub(crate) mod orphans;
mod volumes;

use crate::{
    cgroups::{self, Group, Limits, Tree, Usage, devices::Fence},
    config::{LogBounds, ProcessConfig},
    event::{Exit, FailureClass, Limitation, Started, Termination},
    runtime_dirs::Places,
    runtime::{Folder, now_ms},
    sandbox,
    spec::{Amounts, ContainerSpec, Limit},
    users::{self, User},
};
pub(crate) use protocol::SpecWriter;
pub(crate) use shim::{End, Found, Shim, gone};
use fork_client::Starter;
use std::{path::PathBuf, process::Stdio, time::Duration};
use tepui_model::wire;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Where executables are looked for when the task's environment does not say.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

const NO_FENCE: &str = "Failed to hold the container to its devices";

/// The process that tries a cgroup at start ends at once, or never.
const TRIAL: Duration = Duration::from_secs(10);

/// A launch that went wrong, for the task's message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub class: FailureClass,
    pub message: String,
}

impl Failure {
    pub fn new(class: FailureClass, message: impl Into<String>) -> Failure {
        Failure {
            class,
            message: message.into(),
        }
    }

    pub fn invalid(message: impl Into<String>) -> Failure {
        Failure::new(FailureClass::Invalid, message)
    }

    pub fn runtime(message: impl Into<String>) -> Failure {
        Failure::new(FailureClass::Runtime, message)
    }
}

/// Launches and finds process tasks.
pub(crate) struct Launcher {
    config: ProcessConfig,
    starter: Starter,
    /// The cgroups; none without limits.
    tree: Option<Tree>,
    /// Cgroups under the legacy owner, if any exist. New containers are never placed there.
    legacy_tree: Option<Tree>,
    /// Why there is no tree where one was wanted.
    unlimited: Option<String>,
    /// Around tasks that are not root's: root can leave any.
    fence: Option<Fence>,
    pid_namespace: bool,
    mount_namespace: bool,
    logs: LogBounds,
}

impl Launcher {
    /// Looks what the machine offers.
    pub async fn new(
        config: &ProcessConfig,
        owner: &str,
        legacy_owner: Option<&str>,
        places: &Places,
        logs: LogBounds,
    ) -> Result<Launcher, String> {
        if protocol::start_time(std::process::id() as i32).is_none() {
            return Err("/proc is not mounted: mount -t proc proc /proc".into());
        }
        let output = tokio::process::Command::new(&config.shim)
            .arg("probe")
            .stdin(Stdio::null())
            .output()
            .await
            .map_err(|error| format!("cannot run the shim {}: {error}", config.shim.display()))?;
        let offered = String::from_utf8_lossy(&output.stdout).into_owned();
        let offers = |name| config.namespaces && offered.split_whitespace().any(|it| it == name);
        let (tree, unlimited) = match groups(config, owner).await {
            Ok(tree) => (tree, None),
            Err(error) => (None, Some(error)),
        };
        // An agent that is not root's has root's devices from nobody.
        let switches = config.switch_user && users::is_root();
        let fence = switches.then(|| fence(config, owner, tree.is_some()));
        let (fence, unfenced) = match fence.transpose() {
            Ok(fence) => (fence, None),
            Err(error) => (None, Some(error)),
        };
        let legacy_tree = tree.as_ref().and_then(|it| it.sibling(legacy_owner?));
        let launcher = Launcher {
            config: config.clone(),
            starter: Starter::new(&config.shim, places),
            tree,
            legacy_tree,
            unlimited,
            fence,
            pid_namespace: offers("pid"),
            mount_namespace: offers("mount"),
            logs,
        };
        launcher.describe(unfenced);
        Ok(launcher)
    }

    /// Says once what tasks are kept apart by, and what this machine does not allow.
    fn describe(&self, unfenced: Option<String>) {
        let mut without = Vec::new();
        if self.config.namespaces {
            if !self.mount_namespace {
                without.push("mount namespaces (no volumes at absolute paths, none read-only)");
            }
            if !self.pid_namespace {
                without.push("pid namespaces");
            }
        }
        if self.unlimited.is_some() {
            without.push("cgroups (no limits of cpus and memory)");
        }
        if unfenced.is_some() {
            without.push("rules for devices (they open what somebody hands them)");
        }
        if !without.is_empty() {
            tracing::warn!(
                cause = self.unlimited.as_ref().or(unfenced.as_ref()),
                "this machine does not allow all isolation: process tasks run without {}",
                without.join(", ")
            );
        }
        let protects = std::fs::read_to_string("/proc/sys/fs/protected_hardlinks");
        if self.config.switch_user && users::is_root() && protects.is_ok_and(|it| it.trim() == "0")
        {
            tracing::warn!(
                "tasks can keep files from being deleted that they may not read: set \
                 fs.protected_hardlinks=1 with sysctl"
            );
        }
        tracing::info!(
            cgroups = self.tree.as_ref().map(Tree::describe),
            pid_namespace = self.pid_namespace,
            mount_namespace = self.mount_namespace,
            "process containerizer ready"
        );
    }

    /// Why tasks have no limits of cpus and memory; `None` when they have.
    pub fn unlimited(&self) -> Option<&str> {
        self.unlimited.as_deref()
    }

    /// Whether tasks are held to the processors that they asked for; `None` when they cannot be
    /// held to any number.
    pub fn limits_cpus(&self) -> Option<bool> {
        self.tree.as_ref().map(|_| self.config.enable_cfs)
    }

    fn trees(&self) -> impl Iterator<Item = &Tree> {
        self.tree.iter().chain(&self.legacy_tree)
    }

    /// Returns the existing cgroup of a container, under the current or the legacy owner.
    fn group(&self, id: &str) -> Option<Group> {
        self.trees().map(|it| it.group(id)).find(Group::exists)
    }

    /// Makes the cgroup and starts the shim.
    pub async fn start(
        &self,
        spec: &ContainerSpec,
        folder: &Folder,
        user: Option<&User>,
    ) -> Result<Shim, Failure> {
        let group = self.tree.as_ref().map(|it| it.group(&spec.container_id));
        let is_init = self.has_own_pids(spec);
        let content = async {
            if let Some(group) = &group {
                group.create(&self.limits(&spec.amounts)).map_err(|error| {
                    Failure::runtime(format!("Failed to set up the container's cgroup: {error}"))
                })?;
                if let Some(fence) = self.fence_of(user) {
                    let fenced = fence.surround(group);
                    fenced.map_err(|error| Failure::runtime(format!("{NO_FENCE}: {error}")))?;
                }
            }
            self.shim_spec(spec, user, group.as_ref()).await
        };
        Shim::start(&self.starter, folder, is_init, content, group.clone()).await
    }

    fn has_own_pids(&self, spec: &ContainerSpec) -> bool {
        self.pid_namespace && !shares_pids(spec)
    }

    fn limits(&self, amounts: &Amounts) -> Limits {
        let memory = match amounts.mem_limit {
            Some(Limit::At(mem)) => Some(mem),
            Some(Limit::Infinite) => None,
            None => Some(amounts.mem).filter(|it| *it > 0.0),
        };
        Limits {
            cpu_shares: Some(cgroups::shares(amounts.cpus, amounts.comes_last)),
            cpu_quota_us: amounts
                .cpu_quota(self.config.enable_cfs)
                .map(cgroups::quota_us),
            memory: memory.map(cgroups::memory_bytes),
            memory_reservation: (amounts.mem_limit.is_some() && amounts.mem > 0.0)
                .then(|| cgroups::memory_bytes(amounts.mem)),
            limit_swap: self.config.limit_swap,
            pids: self.config.pids_limit,
        }
    }

    /// Gives a running container other amounts.
    pub fn resize(&self, id: &str, amounts: &Amounts) -> Result<(), String> {
        let Some(group) = self.group(id) else {
            return Ok(());
        };
        let mut limits = self.limits(amounts);
        let before = group.usage().memory_limit;
        if limits
            .memory
            .zip(before)
            .is_some_and(|(new, old)| new < old)
        {
            limits.memory = None;
        }
        group.create(&limits)
    }

    async fn shim_spec(
        &self,
        spec: &ContainerSpec,
        user: Option<&User>,
        group: Option<&Group>,
    ) -> Result<Vec<u8>, Failure> {
        let mut out = SpecWriter::new();
        command::put(&mut out, &spec.command)?;
        command::put_environment(&mut out, spec, &spec.command)?;
        out.put("cwd", &spec.sandbox).put("log_dir", &spec.sandbox);
        out.put("log_bytes", self.logs.bytes.to_string());
        out.put("log_rotated", self.logs.rotated.to_string());
        self.put_place(&mut out, user, group);
        if let Some(folder) = group.and_then(Group::birthplace) {
            out.put("cgroup_folder", folder);
        }
        if let Some(file) = group.and_then(Group::kill_file) {
            out.put("cgroup_kill", file);
        }
        if self.has_own_pids(spec) {
            out.put("pid_namespace", "1");
        }
        if self.mount_namespace {
            out.put("mount_namespace", "1");
        }
        let terminal = spec.container.as_ref().and_then(|it| it.tty_info.as_ref());
        if let Some(terminal) = terminal {
            let size = terminal.window_size.unwrap_or_default();
            let most = |it: u32| it.min(u16::MAX.into());
            out.put("tty", format!("{}:{}", most(size.rows), most(size.columns)));
        }
        if self.mount_namespace {
            // Others, who are root in their containers, write there, too.
            let work_dir = sandbox::work_dir(&spec.sandbox).into_iter();
            for folder in work_dir.chain(self.config.disks.iter().map(PathBuf::as_path)) {
                out.put("harmless", folder);
            }
        }
        let mut out = volumes::put(out, spec, self.mount_namespace).await?;
        command::put_rlimits(&mut out, spec)?;
        out.put("grace_ms", spec.kill_grace.as_millis().to_string());
        if let Some(time) = spec.max_completion_time {
            out.put("completion_ms", time.as_millis().to_string());
        }
        out.finish().map_err(Failure::invalid)
    }

    /// What holds a task of this user to its devices.
    fn fence_of(&self, user: Option<&User>) -> Option<&Fence> {
        let is_root = user.is_none_or(|it| it.uid == 0);
        self.fence.as_ref().filter(|_| !is_root)
    }

    /// Whose process it is, and the cgroups that it joins.
    fn put_place(&self, out: &mut SpecWriter, user: Option<&User>, group: Option<&Group>) {
        put_user(out, user);
        put_group(out, group);
        if let Some(door) = self.fence_of(user).and_then(Fence::door) {
            out.put("cgroup", door);
        }
    }

    /// Looks for the task of an earlier agent. Blocks for file reads.
    pub fn find(&self, spec: &ContainerSpec, folder: &Folder) -> std::io::Result<Found> {
        Shim::find(folder, self.group(&spec.container_id))
    }

    /// Kills and removes what is left of a container: processes, cgroup. May run twice. The
    /// shim must have ended.
    pub async fn cleanup(&self, id: &str) -> Result<(), String> {
        for tree in self.trees() {
            remove_group(&tree.group(id))
                .await
                .map_err(|error| format!("remove the cgroup of container {id}: {error}"))?;
        }
        self.remove_empty_legacy_tree();
        Ok(())
    }

    /// Removes the legacy owner's directories once its last container is gone.
    pub fn remove_empty_legacy_tree(&self) {
        if let Some(tree) = &self.legacy_tree {
            tree.leave();
        }
    }

    /// Removes the agent's own cgroups at shutdown, unless tasks still run in them.
    pub fn leave(&self) {
        if let Some(fence) = &self.fence {
            fence.leave();
        }
        if let Some(tree) = &self.tree {
            tree.leave();
        }
    }

    /// Names of containers that have a cgroup.
    pub fn groups(&self) -> Vec<String> {
        self.trees().flat_map(Tree::list).collect()
    }

    pub fn usage(&self, id: &str, task: i32) -> Usage {
        match self.group(id) {
            Some(group) => group.usage(),
            None => process_usage(task),
        }
    }

    /// Builds the one end of a container from the shim's account and the cgroup's.
    pub fn termination(
        &self,
        spec: &ContainerSpec,
        end: &End,
        noticed: Option<Limitation>,
        killed_before: bool,
    ) -> Termination {
        let (exit, core, killed, completion, finished_ms) = match end {
            End::Known(file) => {
                let (exit, core) = match &file.status {
                    Ok(status) => shim::split_status(*status),
                    Err(_) => (Exit::Unknown, false),
                };
                (exit, core, file.killed, file.completion, file.finished_ms)
            }
            End::Lost => (Exit::Unknown, false, false, false, now_ms()),
        };
        let group = self.group(&spec.container_id);
        let out_of_memory = || group.as_ref().is_some_and(|it| it.oom_kills() > 0);
        let noticed_none = noticed.is_none();
        let limitation = match noticed {
            Some(it) if !exit.is_success() => Some(it),
            _ if completion => Some(Limitation::CompletionTime),
            // A kill inside of a task that went on to succeed has limited nothing.
            _ if !exit.is_success() && out_of_memory() => Some(memory_limitation(group.as_ref())),
            _ => None,
        };
        // Our own kill for a limit is not the framework's kill.
        let killed = (killed && noticed_none && !completion) || killed_before;
        Termination {
            exit,
            killed,
            message: Termination::describe("Command", exit, limitation.as_ref(), core),
            limitation,
            finished_ms,
            last_output: Vec::new(),
        }
    }

    /// Runs a command beside the task; `Err` when it could not be run or took too long.
    pub async fn exec(
        &self,
        spec: &ContainerSpec,
        folder: &Folder,
        command: &wire::CommandInfo,
        timeout: Option<Duration>,
    ) -> Result<Exit, String> {
        let user = user(spec, self.config.switch_user).await;
        let user = user.map_err(|it| it.message)?;
        let mut out = SpecWriter::new();
        command::put(&mut out, command).map_err(|it| it.message)?;
        command::put_environment(&mut out, spec, command).map_err(|it| it.message)?;
        out.put("cwd", &spec.sandbox);
        let group = self.group(&spec.container_id);
        self.put_place(&mut out, user.as_ref(), group.as_ref());
        if self.mount_namespace || self.pid_namespace {
            let state =
                protocol::State::read(&folder.file("state")).map_err(|it| it.to_string())?;
            let task = state.ok_or("its task has not started")?.task;
            // Its number may be another process's by now.
            out.put("started", task.start.to_string());
            out.put("join", task.pid.to_string());
        }
        let content = out.finish()?;
        beside(&self.config.shim, content, timeout).await
    }
}

/// The user of the machine that a task runs as; `None` is ours, also without `--switch_user`.
///
/// # Errors
/// There is none of that name, or nobody can say.
pub(crate) async fn user(spec: &ContainerSpec, switch: bool) -> Result<Option<User>, Failure> {
    let name = spec.command.user.as_deref().or(spec.user.as_deref());
    let switch = |name: &&str| !name.is_empty() && switch && users::is_root();
    let Some(name) = name.filter(switch) else {
        return Ok(None);
    };
    match users::find_aside(name).await {
        Ok(Some(user)) => Ok(Some(user)),
        Ok(None) => Err(Failure::invalid(format!(
            "user '{name}' does not exist on this agent"
        ))),
        Err(error) => Err(Failure::runtime(format!("look up user '{name}': {error}"))),
    }
}

/// The cgroups for our tasks; `None` when none are wanted.
///
/// # Errors
/// Why this machine gives us none. That the folders can be made says little, so it is tried
/// with a limited group and a process in it.
async fn groups(config: &ProcessConfig, owner: &str) -> Result<Option<Tree>, String> {
    let Some(hierarchy) = &config.cgroups_hierarchy else {
        return Ok(None);
    };
    let tree = Tree::open(hierarchy, &format!("{}/{owner}", config.cgroups_root))?;
    let group = tree.group(&format!("trial-{}", std::process::id()));
    let mut out = SpecWriter::new();
    // The shim that executes it is that program.
    out.put("program", "/proc/self/exe");
    out.put("arg", "tepui-shim").put("arg", "--version");
    put_group(&mut out, Some(&group));
    let limits = Limits {
        cpu_shares: Some(cgroups::shares(1.0, false)),
        cpu_quota_us: config.enable_cfs.then(|| cgroups::quota_us(1.0)),
        memory: Some(cgroups::memory_bytes(64.0)),
        memory_reservation: None,
        limit_swap: config.limit_swap,
        pids: config.pids_limit,
    };
    let tried = match group.create(&limits) {
        Ok(()) => beside(&config.shim, out.finish()?, Some(TRIAL)).await,
        Err(error) => Err(error),
    };
    // What is left of it is removed with the next start's orphans.
    let _ = remove_group(&group).await;
    tried.map(|_| Some(tree))
}

/// The rules for devices of tasks that are not root's.
fn fence(config: &ProcessConfig, owner: &str, has_groups: bool) -> Result<Fence, String> {
    let hierarchy = config.cgroups_hierarchy.as_ref();
    let hierarchy = hierarchy.ok_or("there are no cgroups")?;
    let root = format!("{}/{owner}", config.cgroups_root);
    match Fence::build(hierarchy, &root, &config.devices)? {
        Fence::V2(_) if !has_groups => Err("there are no cgroups for tasks".to_owned()),
        fence => Ok(fence),
    }
}

/// Removes a group with the processes in it.
async fn remove_group(group: &Group) -> std::io::Result<()> {
    // A killed process leaves its cgroup a moment later; the kernel has no event for that
    // in version 1, so this looks again a few times. It gives up in about two seconds.
    let mut pause = Duration::from_millis(1);
    loop {
        match group.remove() {
            Ok(()) => return Ok(()),
            Err(error) if pause > Duration::from_secs(1) => return Err(error),
            Err(_) => {
                group.kill();
                tokio::time::sleep(pause).await;
            }
        }
        pause *= 2;
    }
}

/// Runs a command by `tepui-shim exec`; `Err` when it could not be run or took too long.
async fn beside(
    shim: &std::path::Path,
    content: Vec<u8>,
    timeout: Option<Duration>,
) -> Result<Exit, String> {
    let mut child = tokio::process::Command::new(shim)
        .arg("exec")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .env_clear()
        .current_dir("/")
        // Dropping this future closes the pipe, on which the helper kills the command;
        // it must not be killed itself before it has done so.
        .kill_on_drop(false)
        .spawn()
        .map_err(|error| format!("start {}: {error}", shim.display()))?;
    let (mut stdin, mut stdout) = child
        .stdin
        .take()
        .zip(child.stdout.take())
        .ok_or("no pipes")?;
    let conversation = async {
        let mut message = format!("{}\n", content.len()).into_bytes();
        message.extend_from_slice(&content);
        stdin.write_all(&message).await?;
        let mut answer = String::new();
        stdout.read_to_string(&mut answer).await?;
        Ok::<_, std::io::Error>(answer)
    };
    let answer = match timeout {
        Some(limit) => match tokio::time::timeout(limit, conversation).await {
            Ok(answer) => answer,
            Err(_) => {
                drop(stdin);
                return Err(format!("timed out after {} ms", limit.as_millis()));
            }
        },
        None => conversation.await,
    };
    drop(stdin);
    let _ = child.wait().await;
    let answer = answer.map_err(|error| error.to_string())?;
    match answer.trim_end().split_once(' ') {
        Some(("status", status)) => match status.parse() {
            Ok(status) => Ok(shim::split_status(status).0),
            Err(_) => Err(format!("the shim answered {answer:?}")),
        },
        Some(("failed", text)) => Err(text.to_owned()),
        _ => Err("the shim died".into()),
    }
}

/// The limitation to report for a group that ran out of memory.
pub(crate) fn memory_limitation(group: Option<&Group>) -> Limitation {
    Limitation::Memory {
        limit_bytes: group.and_then(|it| it.usage().memory_limit).unwrap_or(0),
    }
}

/// Whether the task wants to see the machine's processes.
fn shares_pids(spec: &ContainerSpec) -> bool {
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

fn put_group(out: &mut SpecWriter, group: Option<&Group>) {
    for file in group.map(Group::doors).unwrap_or_default() {
        out.put("cgroup", file);
    }
}

/// Usage of one process alone, for agents without cgroups.
fn process_usage(pid: i32) -> Usage {
    let Ok(stat) = procfs::process::Process::new(pid).and_then(|it| it.stat()) else {
        return Usage::default();
    };
    let tick = Duration::from_millis(1000 / procfs::ticks_per_second().max(1));
    let ticks = |count: u64| tick * count.min(u64::from(u32::MAX)) as u32;
    Usage {
        cpu_user: ticks(stat.utime),
        cpu_system: ticks(stat.stime),
        memory_rss: Some(stat.rss * procfs::page_size()),
        memory_total: Some(stat.rss * procfs::page_size()),
        processes: Some(1),
        threads: u32::try_from(stat.num_threads).ok(),
        ..Usage::default()
    }
}

/// `Started` of a running shim.
pub(crate) fn started(shim: &Shim) -> Started {
    Started {
        pid: shim.state.task.pid as u32,
        ip_addresses: Vec::new(),
        inspect: None,
        started_ms: shim.state.started_ms,
    }
}

/// The `PATH` that tasks get when nobody says otherwise.
pub(crate) fn default_path() -> (String, String) {
    ("PATH".into(), DEFAULT_PATH.into())
}

/// Default place of the shim: beside the running program.
pub fn default_shim() -> PathBuf {
    std::env::current_exe()
        .ok()
        .and_then(|it| Some(it.parent()?.join("tepui-shim")))
        .filter(|it| it.exists())
        .unwrap_or_else(|| PathBuf::from("tepui-shim"))
}
