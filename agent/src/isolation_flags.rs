//! The flags that isolate tasks: their value types, and their conversion for the containerizer.

use crate::{flags::AgentFlags, shell::task_field_support};
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::collections::BTreeSet;
use tepui_agent_machine::model::{Resources, wire};
use tepui_containerizer::{
    CapabilitySet, ContainerizerKind, IsolationConfig, PortWatchConfig, users,
};
use tepui_service::flags::{
    FlagValue, FlagValueError, ValueKind,
    value::{parse_json_message, split_list},
};

/// A set of capabilities, parsed from a JSON `CapabilityInfo`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CapabilitiesFlag(CapabilitySet);

impl FlagValue for CapabilitiesFlag {
    const KIND: ValueKind = ValueKind::Json;

    fn parse(text: &str) -> Result<CapabilitiesFlag, FlagValueError> {
        let info = parse_json_message("CapabilityInfo", text)?;
        Ok(CapabilitiesFlag(CapabilitySet::from_wire(&info)?))
    }
}

/// The value of `--default_container_info`.
#[derive(Debug, Clone)]
pub(crate) struct DefaultContainer(pub(crate) wire::ContainerInfo);

impl FlagValue for DefaultContainer {
    const KIND: ValueKind = ValueKind::Json;

    fn parse(text: &str) -> Result<DefaultContainer, FlagValueError> {
        let container: wire::ContainerInfo = parse_json_message("ContainerInfo", text)?;
        if container.r#type() != wire::container_info::Type::Mesos {
            return Err("type must be MESOS; name an image in mesos.image".into());
        }
        let task = wire::TaskInfo {
            container: Some(container.clone()),
            ..Default::default()
        };
        let kind = match task_field_support::mesos_container_image(&task) {
            Some(_) => ContainerizerKind::Docker,
            None => ContainerizerKind::Process,
        };
        task_field_support::validate_task_fields(&task, kind)?;
        Ok(DefaultContainer(container))
    }

    /// Hides a value that may contain secrets or registry credentials.
    fn display(text: &str) -> String {
        if ["\"data\"", "\"secret\""]
            .iter()
            .any(|it| text.contains(it))
        {
            "***".to_owned()
        } else {
            text.to_owned()
        }
    }
}

/// The GPU indexes of `--nvidia_gpu_devices`.
#[derive(Debug, Clone)]
pub(crate) struct GpuDevices(pub(crate) BTreeSet<usize>);

impl FlagValue for GpuDevices {
    const KIND: ValueKind = ValueKind::List;

    fn parse(text: &str) -> Result<GpuDevices, FlagValueError> {
        let mut indexes = BTreeSet::new();
        for item in split_list(text) {
            let index = item.parse();
            let index = index.map_err(|_| format!("{item:?} is not a GPU index such as 0"))?;
            if !indexes.insert(index) {
                return Err(format!("{index} is listed twice").into());
            }
        }
        Ok(GpuDevices(indexes))
    }
}

impl GpuDevices {
    /// Checks that the agent offers exactly these GPUs.
    pub(crate) fn check_count(&self, resources: &Resources) -> Result<()> {
        let (listed, offered) = (self.0.len(), resources.gpus().map_or(0.0, |it| it.as_f64()));
        ensure!(
            offered == listed as f64,
            "--nvidia_gpu_devices: lists {listed} GPUs, but the agent has gpus:{offered}; add \
             gpus:{listed} to --resources"
        );
        Ok(())
    }
}

/// Returns the GPUs in the agent's own `CUDA_VISIBLE_DEVICES`, by index or UUID. A batch system
/// names the GPUs of a job there.
pub(crate) fn inherited_gpus() -> Option<Vec<String>> {
    let list = std::env::var("CUDA_VISIBLE_DEVICES").ok()?;
    let is_device =
        |it: &&str| it.parse::<usize>().is_ok() || it.starts_with("GPU-") || it.starts_with("MIG-");
    // CUDA stops at the first invalid entry, such as `-1` or Slurm's `NoDevFiles`.
    Some(
        split_list(&list)
            .take_while(is_device)
            .map(str::to_owned)
            .collect(),
    )
}

/// Returns the variables that make CUDA use only the agent's GPUs.
pub(crate) fn gpu_environment(flags: &AgentFlags) -> Vec<(String, String)> {
    let (devices, order) = match &flags.nvidia_gpu_devices {
        // Numbered as by `nvidia-smi`.
        Some(GpuDevices(indexes)) => (
            Some(indexes.iter().map(usize::to_string).collect()),
            Some("PCI_BUS_ID".to_owned()),
        ),
        None => (inherited_gpus(), std::env::var("CUDA_DEVICE_ORDER").ok()),
    };
    let Some(devices) = devices else {
        return Vec::new();
    };
    let order = order.map(|it| ("CUDA_DEVICE_ORDER".to_owned(), it));
    let devices = ("CUDA_VISIBLE_DEVICES".to_owned(), devices.join(","));
    order.into_iter().chain([devices]).collect()
}

/// Returns the indexes of the GPUs that Docker containers may get, or `None` for all.
pub(crate) fn gpu_indexes(flags: &AgentFlags) -> Option<Vec<usize>> {
    match &flags.nvidia_gpu_devices {
        Some(GpuDevices(indexes)) => Some(indexes.iter().copied().collect()),
        // The index of a GPU that is listed by UUID is unknown, and any guess may be another job's.
        None => Some(
            inherited_gpus()?
                .iter()
                .filter_map(|it| it.parse().ok())
                .collect(),
        ),
    }
}

/// Converts and checks the flags. `isolators` is the value of `--isolation`.
///
/// # Errors
/// The flags contradict each other, the default seccomp profile is invalid, or a flag would make
/// every process task fail because the agent is not root.
pub(crate) fn isolation_config(flags: &AgentFlags, isolators: &str) -> Result<IsolationConfig> {
    let dir = flags.seccomp_config_dir.as_ref().map(std::path::absolute);
    let shm_size = flags.default_container_shm_size.map(|it| it.0);
    let config = IsolationConfig {
        effective_capabilities: flags.effective_capabilities.map(|it| it.0),
        bounding_capabilities: flags.bounding_capabilities.map(|it| it.0),
        seccomp_config_dir: dir.transpose().context("--seccomp_config_dir")?,
        seccomp_profile_name: flags.seccomp_profile_name.clone(),
        ipc_namespace_by_default: split_list(isolators).any(|it| it == "namespaces/ipc"),
        no_new_privs: split_list(isolators).any(|it| it == "linux/nnp"),
        default_shm_size: shm_size.filter(|it| *it > 0),
        disallow_agent_ipc_namespace: flags.disallow_sharing_agent_ipc_namespace,
        disallow_agent_pid_namespace: flags.disallow_sharing_agent_pid_namespace,
    };
    config.validate().map_err(|it| anyhow!(it))?;
    if let Some(gids) = &flags.volume_gid_range {
        ensure!(
            !gids
                .0
                .iter()
                .any(|it| it.contains(&0) || it.contains(&u32::MAX)),
            "--volume_gid_range: 0 and {} are reserved; use unused group IDs such as [10000-20000]",
            u32::MAX
        );
        ensure!(
            users::is_root(),
            "--volume_gid_range: only root can assign groups; run the agent as root, or remove the \
             flag"
        );
    }
    for (flag, is_set) in [
        (
            "effective_capabilities",
            config.effective_capabilities.is_some(),
        ),
        (
            "bounding_capabilities",
            config.bounding_capabilities.is_some(),
        ),
        ("isolation=namespaces/ipc", config.ipc_namespace_by_default),
        (
            "disallow_sharing_agent_ipc_namespace",
            config.disallow_agent_ipc_namespace,
        ),
        (
            "disallow_sharing_agent_pid_namespace",
            config.disallow_agent_pid_namespace,
        ),
    ] {
        ensure!(
            !is_set || !flags.containerizers.process || users::is_root(),
            "--{flag}: only root can apply this to process tasks; run the agent as root, or \
             remove the flag"
        );
    }
    Ok(config)
}

/// Converts the flags of the `network/ports` isolator. Returns `None` if `isolators` lacks it.
///
/// # Errors
/// The flags contradict each other.
pub(crate) fn port_watch_config(
    flags: &AgentFlags,
    isolators: &str,
    resources: &Resources,
) -> Result<Option<PortWatchConfig>> {
    if !split_list(isolators).any(|it| it == "network/ports") {
        ensure!(
            !flags.enforce_container_ports,
            "--enforce_container_ports: add network/ports to --isolation"
        );
        return Ok(None);
    }
    let port = |it: u64| u16::try_from(it).unwrap_or(u16::MAX);
    let offered = resources.ports();
    let ranges = match (
        &flags.container_ports_isolated_range,
        flags.check_agent_port_range_only,
    ) {
        (Some(_), true) => bail!(
            "--container_ports_isolated_range: cannot be combined with \
             --check_agent_port_range_only; remove one"
        ),
        (Some(ranges), false) => ranges.0.clone(),
        (None, true) => offered
            .iter()
            .map(|it| port(it.begin)..=port(it.end))
            .collect(),
        (None, false) => vec![0..=u16::MAX],
    };
    Ok(Some(PortWatchConfig {
        interval: flags.container_ports_watch_interval,
        ranges,
        enforce: flags.enforce_container_ports,
    }))
}
