//! The cores and GPUs of a process task: what its cgroups allow, and what the shim adds to its image.

use super::{LaunchError, ProcessLauncher, SpecWriter};
use crate::{
    cgroups::{
        Cgroup, CgroupError,
        devices::{DevicePolicy, DeviceRule},
        hardware::HardwareGroups,
    },
    gpus::cdi::ContainerEdits,
    runtime::ContainerDir,
    users::User,
};
use serde_json::json;
use std::{collections::BTreeSet, fs, io, path::Path};

/// For a hook whose CDI file sets no timeout.
const HOOK_TIMEOUT_SECONDS: u32 = 60;
const OCI_VERSION: &str = "1.2.0";

/// The hardware that a task has been given.
#[derive(Debug, Default)]
pub(crate) struct Hardware {
    /// The CPUs that it runs on, such as `0,2`; `None` for all.
    pub cpus: Option<String>,
    pub gpus: GpuAccess,
}

/// What a task needs for its GPUs, and what keeps it from the others.
#[derive(Debug, Default)]
pub(crate) struct GpuAccess {
    pub granted: Vec<DeviceRule>,
    pub hidden: Vec<DeviceRule>,
    /// The groups that own the granted nodes.
    pub groups: BTreeSet<u32>,
    /// Empty without an image.
    pub edits: ContainerEdits,
}

impl ProcessLauncher {
    /// Returns whether a task can be kept from some devices.
    pub fn can_hide_devices(&self) -> bool {
        let groups = self.hardware_groups.as_ref();
        groups.is_some_and(HardwareGroups::can_restrict_devices)
    }

    /// Returns `--allowed_devices`.
    pub fn allowed_devices(&self) -> &[DeviceRule] {
        &self.config.allowed_devices
    }

    /// Moves a task to these CPUs, whether or not it has started.
    pub fn set_cpus(&self, id: &str, cpus: &str) -> Result<(), CgroupError> {
        match self.hardware_groups.as_ref().zip(self.find_cgroup(id)) {
            Some((groups, group)) => groups.set_cpus(id, &group, cpus),
            None => Err(CgroupError::Disabled),
        }
    }

    /// Limits the devices that the processes of a new cgroup can open.
    pub(super) fn restrict_devices(
        &self,
        id: &str,
        group: &Cgroup,
        user: Option<&User>,
        gpus: &GpuAccess,
    ) -> Result<(), CgroupError> {
        let shared = self.device_filter_for(user);
        let policy = match shared {
            Some(filter) if gpus.hidden.is_empty() && gpus.granted.is_empty() => {
                return filter.attach_to(group).map_err(CgroupError::DeviceFilter);
            }
            Some(_) => {
                let extra = [self.allowed_devices(), &gpus.granted].concat();
                DevicePolicy::defaults(&gpus.hidden, &extra)
            }
            None if gpus.hidden.is_empty() => return Ok(()),
            None => DevicePolicy::AllExcept(gpus.hidden.clone()),
        };
        let mut groups = self.hardware_groups.iter();
        groups.try_for_each(|groups| groups.restrict_devices(id, group, &policy))
    }
}

/// Tells the shim to add the devices, mounts and hooks to the image.
pub(super) fn put_edits(
    out: &mut SpecWriter,
    edits: &ContainerEdits,
    id: &str,
    dir: &ContainerDir,
) -> Result<(), LaunchError> {
    for node in &edits.device_nodes {
        out.put("device", node.on_host()).put("to", &node.path);
    }
    for mount in &edits.mounts {
        let is_read_only = mount.options.iter().any(|option| option == "ro");
        out.put("bind", if is_read_only { "ro" } else { "rw" })
            .put("from", &mount.host_path)
            .put("to", &mount.container_path);
    }
    if edits.hooks.is_empty() {
        return Ok(());
    }
    let bundle = dir.file("bundle");
    write_bundle(&bundle, id).map_err(|error| {
        LaunchError::runtime(format!("Failed to prepare the GPUs' hooks: {error}"))
    })?;
    out.put("hook_bundle", &bundle);
    for hook in &edits.hooks {
        let timeout = hook.timeout.unwrap_or(HOOK_TIMEOUT_SECONDS);
        out.put("hook", &hook.path)
            .put("hook_seconds", timeout.to_string());
        for argument in &hook.args {
            out.put("hook_arg", argument);
        }
        for variable in &hook.env {
            out.put("hook_env", variable);
        }
    }
    Ok(())
}

/// Writes what a hook reads to find the container's root. It has none of the task's variables.
fn write_bundle(bundle: &Path, id: &str) -> io::Result<()> {
    fs::create_dir_all(bundle.join("rootfs"))?;
    let config = json!({
        "ociVersion": OCI_VERSION,
        "root": {"path": "rootfs"},
        "process": {"cwd": "/", "env": []},
    });
    fs::write(bundle.join("config.json"), config.to_string())?;
    let state = json!({
        "ociVersion": OCI_VERSION,
        "id": id,
        "status": "creating",
        "bundle": bundle.to_string_lossy(),
    });
    fs::write(bundle.join("state.json"), state.to_string())
}
