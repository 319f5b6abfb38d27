//! Finds out, when the agent starts, which isolation features the host supports.

use super::{
    ProcessLauncher, SpecWriter, exec::exec_via_shim, fork_client::ForkClient, protocol,
    put_cgroup, read_only_shim::ReadOnlyShim, remove_cgroup, resolv_conf,
};
use crate::{
    cgroups::{
        self, CgroupLimits, CgroupTree, devices::DeviceFilter, hardware::HardwareGroups,
        shared_parent::SharedParent,
    },
    config::{LogLimits, ProcessConfig},
    runtime_dirs::RuntimeDirs,
    users,
};
use std::{process::Stdio, time::Duration};

/// Timeout for the process that tests cgroups at startup. It either exits immediately or hangs.
const CGROUP_PROBE_TIMEOUT: Duration = Duration::from_secs(10);

impl ProcessLauncher {
    /// Creates a launcher, probing which isolation features the host supports.
    pub async fn new(
        config: &ProcessConfig,
        owner: &str,
        legacy_owner: Option<&str>,
        shared_parent: Option<&SharedParent>,
        runtime_dirs: &RuntimeDirs,
        logs: LogLimits,
        has_images: bool,
    ) -> Result<ProcessLauncher, String> {
        if protocol::start_time(std::process::id() as i32).is_none() {
            return Err("/proc is not mounted: run `mount -t proc proc /proc`".into());
        }
        let output = tokio::process::Command::new(&config.shim)
            .arg("probe")
            .stdin(Stdio::null())
            .output()
            .await
            .map_err(|error| format!("cannot run the shim {}: {error}", config.shim.display()))?;
        let features = String::from_utf8_lossy(&output.stdout).into_owned();
        let is_supported =
            |name| config.namespaces && features.split_whitespace().any(|it| it == name);
        let (tree, cgroups_error) = match open_cgroup_tree(config, owner, shared_parent).await {
            Ok(tree) => (tree, None),
            Err(error) => (None, Some(error)),
        };
        // Only a root agent needs the filter: an unprivileged agent's tasks cannot obtain root's
        // device nodes.
        let switches_user = config.switch_user && users::is_root();
        let device_filter =
            switches_user.then(|| build_device_filter(config, owner, tree.is_some()));
        let (device_filter, device_filter_error) = match device_filter.transpose() {
            Ok(device_filter) => (device_filter, None),
            Err(error) => (None, Some(error)),
        };
        let legacy_trees: Vec<CgroupTree> = match (&tree, shared_parent) {
            (None, _) => Vec::new(),
            (Some(tree), None) => Vec::from_iter(legacy_owner.and_then(|it| tree.sibling(it))),
            (Some(_), Some(parent)) => std::iter::once(owner)
                .chain(legacy_owner)
                .filter_map(|it| parent.previous_tree(&config.cgroups_root, it))
                .collect(),
        };
        let slice = shared_parent.and_then(SharedParent::slice);
        let legacy_root = slice.and(config.cgroups_hierarchy.as_ref());
        let legacy_root = legacy_root.map(|it| it.join(&config.cgroups_root));
        let resolv_conf =
            resolv_conf::SharedResolvConf::new(config, runtime_dirs.disk(), is_supported("mount"));
        let read_only_shim = has_images
            .then(|| ReadOnlyShim::mount(&config.shim))
            .transpose()?;
        let shim = read_only_shim
            .as_ref()
            .map_or(&config.shim, |it| &it.path)
            .clone();
        let hierarchy = config.cgroups_hierarchy.as_ref();
        let hardware_groups = hierarchy
            .filter(|_| tree.is_some() && users::is_root())
            .map(|dir| HardwareGroups::new(dir, &format!("{}/{owner}", config.cgroups_root)));
        let launcher = ProcessLauncher {
            fork_client: ForkClient::new(&shim, runtime_dirs),
            config: ProcessConfig {
                shim,
                ..config.clone()
            },
            tree,
            legacy_trees,
            legacy_root,
            cgroups_error,
            device_filter,
            hardware_groups,
            pid_namespace: is_supported("pid"),
            mount_namespace: is_supported("mount"),
            resolv_conf,
            logs,
            _read_only_shim: read_only_shim,
        };
        launcher.log_isolation(device_filter_error);
        Ok(launcher)
    }

    /// Logs, once at startup, which isolation features are in use and which the host lacks.
    fn log_isolation(&self, device_filter_error: Option<String>) {
        let mut missing = Vec::new();
        if self.config.namespaces {
            if !self.mount_namespace {
                missing
                    .push("mount namespaces (absolute-path and read-only volumes are unsupported)");
            }
            if !self.pid_namespace {
                missing.push("PID namespaces");
            }
        }
        if self.cgroups_error.is_some() {
            missing.push("cgroups (CPU and memory limits are not enforced)");
        }
        if device_filter_error.is_some() {
            missing.push("device filtering (tasks can open any device node that they can reach)");
        }
        if !missing.is_empty() {
            let lacks_namespaces =
                self.config.namespaces && !(self.mount_namespace && self.pid_namespace);
            let namespaces_error = lacks_namespaces.then_some(
                "cannot create namespaces: the agent needs CAP_SYS_ADMIN, and no seccomp filter \
                 or security module may block them",
            );
            let causes = [
                namespaces_error,
                self.cgroups_error.as_deref(),
                device_filter_error.as_deref(),
            ];
            let cause = causes.into_iter().flatten().collect::<Vec<_>>().join("; ");
            tracing::warn!(
                cause = cause.as_str(),
                "some isolation features are unavailable on this host: process tasks run without \
                 {}",
                missing.join(", ")
            );
        }
        let protected_hardlinks = std::fs::read_to_string("/proc/sys/fs/protected_hardlinks");
        if self.config.switch_user
            && users::is_root()
            && protected_hardlinks.is_ok_and(|it| it.trim() == "0")
        {
            tracing::warn!(
                "tasks can hard-link files that they cannot read, which keeps the data from \
                 being deleted: set fs.protected_hardlinks=1 with sysctl"
            );
        }
        tracing::info!(
            cgroups = self.tree.as_ref().map(CgroupTree::describe),
            pid_namespace = self.pid_namespace,
            mount_namespace = self.mount_namespace,
            "process containerizer ready"
        );
    }
}

/// Opens the cgroup tree for this agent's tasks. Returns `None` if cgroups are disabled.
///
/// # Errors
/// Cgroups are unusable on this host. Creating the directories proves little, so this also runs a
/// process in a cgroup with limits.
async fn open_cgroup_tree(
    config: &ProcessConfig,
    owner: &str,
    shared_parent: Option<&SharedParent>,
) -> Result<Option<CgroupTree>, String> {
    let Some(hierarchy) = &config.cgroups_hierarchy else {
        return Ok(None);
    };
    let tree = match shared_parent {
        Some(parent) => parent.tree(owner),
        None => CgroupTree::open(hierarchy, &format!("{}/{owner}", config.cgroups_root))
            .map_err(|error| error.to_string())?,
    };
    let group = tree.cgroup(&format!("trial-{}", std::process::id()));
    let mut out = SpecWriter::new();
    // In the shim, this path is the shim's own executable.
    out.put("program", "/proc/self/exe");
    out.put("arg", "tepui-shim").put("arg", "--version");
    put_cgroup(&mut out, Some(&group));
    let limits = CgroupLimits {
        cpu_shares: Some(cgroups::cpu_shares(1.0, false)),
        cpu_quota_us: config.enable_cfs.then(|| cgroups::cpu_quota_us(1.0)),
        memory: Some(cgroups::memory_bytes(64.0)),
        memory_reservation: None,
        limit_swap: config.limit_swap,
        oom_group: config.oom_group,
        pids: config.pids_limit,
    };
    let probe_result = match group.create(&limits) {
        Ok(()) => exec_via_shim(&config.shim, out.finish()?, Some(CGROUP_PROBE_TIMEOUT)).await,
        Err(error) => Err(error.to_string()),
    };
    // If this fails, the next agent start removes the cgroup as an orphan.
    let _ = remove_cgroup(&group).await;
    probe_result.map(|_| Some(tree))
}

/// Builds the device filter for non-root tasks.
fn build_device_filter(
    config: &ProcessConfig,
    owner: &str,
    has_cgroups: bool,
) -> Result<DeviceFilter, String> {
    let hierarchy = config.cgroups_hierarchy.as_ref();
    let hierarchy = hierarchy.ok_or("cgroups are disabled")?;
    let root = format!("{}/{owner}", config.cgroups_root);
    let built = DeviceFilter::build(hierarchy, &root, &config.allowed_devices);
    match built.map_err(|error| error.to_string())? {
        DeviceFilter::V2(_) if !has_cgroups => Err("cgroups are unavailable for tasks".to_owned()),
        device_filter => Ok(device_filter),
    }
}
