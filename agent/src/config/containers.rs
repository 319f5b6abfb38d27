//! The containerizer's configuration, derived from the agent's settings.

use super::{AgentIdentity, AgentSettings};
use crate::{image_flags, isolation_flags};
use anyhow::{Context, Result, ensure};
use std::{
    collections::BTreeSet,
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};
use tepui_containerizer::{
    self as containerizer,
    cgroups::devices::{DeviceAccess, DeviceRule},
};
use tepui_service::{
    flags::{FlagValue, value::SecretJson},
    proto::mesos::v1::DeviceWhitelist,
    text_file::{self, JsonFile},
};

impl AgentSettings {
    /// Checks the Docker configuration, the allowed devices and, if the process containerizer was
    /// requested explicitly, the shim.
    ///
    /// # Errors
    /// Fails if one of them is missing or invalid.
    pub(crate) fn check_task_prerequisites(&self) -> Result<()> {
        let flags = &self.flags;
        read_docker_config(flags.docker_config.as_ref())?;
        device_rules(flags.allowed_devices.as_ref())?;
        if flags.containerizers.process && !flags.containerizers.docker_optional {
            find_shim(flags.launcher_dir.as_deref())?;
        }
        Ok(())
    }

    /// Returns the roots of the disks, other than that of the work directory, that can hold task
    /// volumes.
    fn volume_disks(&self) -> Vec<PathBuf> {
        let disks = self.resources.iter().filter_map(|it| it.disk.as_ref());
        let sources = disks.filter_map(|it| it.source.as_ref());
        let roots = sources.filter_map(|it| Some(self.work_dir.join(it.root()?)));
        let roots: BTreeSet<PathBuf> = roots.collect();
        roots.into_iter().collect()
    }

    /// Builds the containerizer configuration.
    ///
    /// # Errors
    /// Fails if the runtime directory cannot be created or the shim is not found.
    pub(crate) fn containerizer_config(
        &self,
        identity: &AgentIdentity,
    ) -> Result<containerizer::ContainerizerConfig> {
        let flags = &self.flags;
        let selection = flags.containerizers;
        let (runtime_dir, in_memory) = match &flags.runtime_dir {
            // A directory that contains `containers` belongs to a Mesos agent and is not used.
            Some(dir) if !dir.join("containers").exists() => {
                (claim_runtime_dir(dir.clone(), &self.work_dir)?, false)
            }
            _ => (self.work_dir.join("runtime"), true),
        };
        let owner = containerizer::ownership_label::for_work_dir(&self.work_dir)?;
        let mut config = containerizer::ContainerizerConfig::new(runtime_dir, owner);
        config.legacy_owner = containerizer::ownership_label::read_legacy(&self.work_dir)?;
        config.use_tmpfs = in_memory;
        if flags.cgroups_root.is_none() && !self.inherits_cgroup {
            config.slice_hierarchy = Some(flags.cgroups_hierarchy.clone());
        }
        config.hostname = Some(identity.hostname.clone());
        let enable_cfs = flags.cgroups_enable_cfs;
        let dns = &flags.default_container_dns.0;
        // Not in `--runtime_dir`, which a reboot may empty.
        config.volume_records_dir = self.work_dir.join("external-volumes");
        config.chown_external_volumes = flags.docker_volume_chown;
        config.network.state_dir = self.work_dir.join("networks");
        config.network.config_dir = flags.network_cni_config_dir.clone();
        if let Some(path) = &flags.network_cni_plugins_dir {
            config.network.plugins_path.clone_from(path);
        }
        config.network.host_address = identity.address.ip();
        config.network.dns = dns.clone();
        config
            .network
            .cluster_domain
            .clone_from(&flags.cluster_dns_domain.0);
        if flags.cluster_dns {
            config.network.cluster_dns = containerizer::ClusterDns::enabled();
        }
        let cluster_dns = config.network.cluster_dns.clone();
        config.isolation = self.isolation.clone();
        config.gpus = self.hardware.gpus.clone();
        config.manage_gpus = flags.manage_gpus;
        config.offered_gpus = self
            .resources
            .gpus()
            .map_or(0, |count| count.as_f64() as usize);
        config.cores.clone_from(&self.hardware.cores);
        config.port_watch = self.port_watch.clone();
        let login_config_path = match &flags.docker_config {
            Some(flag_value) => docker_config_path(flag_value).map(Path::to_owned),
            None => std::env::home_dir().map(|home| home.join(".docker/config.json")),
        };
        if let Some(images) = image_flags::choose_config(flags, &self.work_dir, &config.owner)? {
            config.images = Some(containerizer::images::ImageConfig {
                registry_config: read_docker_config(flags.docker_config.as_ref())?,
                login_config_path: login_config_path.clone(),
                ..images
            });
        }
        config.docker = if selection.docker {
            Some(containerizer::DockerConfig {
                socket: flags.docker_socket.clone(),
                is_optional: selection.docker_optional,
                sandbox_directory: flags.sandbox_directory.clone(),
                registry_config: read_docker_config(flags.docker_config.as_ref())?,
                login_config_path,
                enable_cfs,
                kill_orphans: flags.docker_kill_orphans,
                gpu_devices: isolation_flags::gpu_indexes(flags),
                dns: dns.clone(),
                cluster_dns: cluster_dns.clone(),
                pulled_images_file: Some(self.work_dir.join("pulled-images.json")),
                excluded_images: image_flags::excluded_images(flags),
                ..Default::default()
            })
        } else {
            None
        };
        let shim = if selection.process {
            match find_shim(flags.launcher_dir.as_deref()) {
                Ok(shim) => Some(shim),
                // Without `--containerizers`, Docker alone may be enough. Otherwise the
                // containerizer reports why it cannot run processes.
                Err(error) if selection.docker_optional => {
                    tracing::warn!(
                        problem = format!("{error:#}"),
                        "looking for tepui-shim in PATH"
                    );
                    Some("tepui-shim".into())
                }
                Err(error) => return Err(error),
            }
        } else {
            None
        };
        let allowed_devices = device_rules(flags.allowed_devices.as_ref())?;
        let defaults = containerizer::ProcessConfig::default();
        config.process = shim.map(|shim| containerizer::ProcessConfig {
            shim,
            cgroups_hierarchy: (!self.inherits_cgroup).then(|| flags.cgroups_hierarchy.clone()),
            cgroups_root: flags.cgroups_root.clone().unwrap_or(defaults.cgroups_root),
            enable_cfs,
            limit_swap: flags.cgroups_limit_swap,
            oom_group: flags.cgroups_oom_group,
            allowed_devices,
            switch_user: flags.switch_user,
            volume_disks: self.volume_disks(),
            dns: dns.mesos.get(&containerizer::DnsNetwork::Host).cloned(),
            cluster_dns,
            ..defaults
        });
        let home = &flags.frameworks_home;
        let fetcher = &mut config.fetcher;
        fetcher.frameworks_home = (!home.is_empty()).then(|| home.into());
        let path =
            |flag: &Option<String>| flag.as_ref().filter(|it| !it.is_empty()).map(PathBuf::from);
        fetcher.hadoop_home = path(&flags.hadoop_home);
        fetcher.cache_dir = path(&flags.fetcher_cache_dir).unwrap_or(self.work_dir.clone());
        fetcher.cache_size = flags.fetcher_cache_size.0;
        fetcher.limits.stall_timeout = match flags.fetcher_stall_timeout {
            timeout if timeout.is_zero() => fetcher.limits.total_timeout,
            timeout => timeout,
        };
        if flags.enforce_container_disk_quota {
            config.disk_watch_interval = Some(flags.container_disk_watch_interval);
        }
        Ok(config)
    }
}

/// Converts `--allowed_devices` to device cgroup rules.
///
/// # Errors
/// Fails if a device does not exist or its entry grants no access.
fn device_rules(list: Option<&DeviceWhitelist>) -> Result<Vec<DeviceRule>> {
    let entries = list.iter().flat_map(|it| &it.allowed_devices).enumerate();
    let devices = entries.map(|(index, entry)| {
        let describe =
            |detail: &str| format!("--allowed_devices: allowed_devices[{index}].{detail}");
        let (device, access) = (&entry.device, &entry.access);
        let access = DeviceAccess {
            read: access.read(),
            write: access.write(),
            mknod: access.mknod(),
        };
        let allows_any = access != DeviceAccess::default();
        ensure!(allows_any, describe("access: set read, write or both"));
        if let Some(path) = &device.path {
            let rule = DeviceRule::from_node(Path::new(path), access);
            return rule.with_context(|| describe(&format!("device.path: {path}")));
        }
        let number = device.number.as_ref();
        let number = number.with_context(|| describe("device: set either path or number"))?;
        let to_u32 = |number: u64| u32::try_from(number).with_context(|| describe("device.number"));
        Ok(DeviceRule {
            // As in Mesos, a block device can be specified only by path.
            is_block: false,
            major: to_u32(number.major_number)?,
            minor: Some(to_u32(number.minor_number)?),
            access,
        })
    });
    devices.collect()
}

/// Claims `--runtime_dir` for this agent. An agent kills the unknown containers that it finds
/// there, so two agents must never share one.
///
/// # Errors
/// Fails if the directory belongs to another agent.
pub(super) fn claim_runtime_dir(dir: PathBuf, work_dir: &Path) -> Result<PathBuf> {
    let error_context = || format!("--runtime_dir: {}", dir.display());
    std::fs::create_dir_all(&dir).with_context(error_context)?;
    let file = dir.join("work_dir");
    let owner = std::fs::read(&file).unwrap_or_default();
    let owner = Path::new(OsStr::from_bytes(&owner));
    ensure!(
        owner == work_dir || !owner.is_absolute() || !owner.exists(),
        "--runtime_dir: {} belongs to the agent with --work_dir={}; give each agent its own",
        dir.display(),
        owner.display()
    );
    std::fs::write(&file, work_dir.as_os_str().as_bytes()).with_context(error_context)?;
    Ok(dir)
}

/// Returns the file that `--docker_config` names, unless it is inline JSON.
fn docker_config_path(SecretJson(value): &SecretJson) -> Option<&Path> {
    let text = text_file::strip_json_comments(value);
    (!text.trim_start().starts_with('{')).then(|| Path::new(value.trim()))
}

/// Reads `--docker_config`, which is either inline JSON or the path of a JSON file.
fn read_docker_config(flag_value: Option<&SecretJson>) -> Result<Option<String>> {
    let Some(flag_value @ SecretJson(value)) = flag_value else {
        return Ok(None);
    };
    let text = match docker_config_path(flag_value) {
        None => value.clone(),
        Some(path) => text_file::read(path).with_context(|| {
            format!(
                "--docker_config: cannot read {}",
                SecretJson::display(value)
            )
        })?,
    };
    let file = JsonFile::parse(&text).context("--docker_config")?;
    Ok(Some(file.value.to_string()))
}

/// Locates `tepui-shim` in `--launcher_dir` or next to this executable. The flag may be left over
/// from a Mesos installation and point to the Mesos binaries.
fn find_shim(dir: Option<&Path>) -> Result<PathBuf> {
    const NAME: &str = "tepui-shim";
    let program =
        std::env::current_exe().context("cannot determine the path of this executable")?;
    // The executable's directory, and the one above it.
    let executable_dirs = program.ancestors().skip(1).take(2);
    let mut candidates = dir
        .into_iter()
        .chain(executable_dirs)
        .map(|it| it.join(NAME));
    let found = candidates.find(|it| it.is_file()).with_context(|| {
        let flag_hint = dir.map(|it| format!("in --launcher_dir={} or ", it.display()));
        format!(
            "{NAME} not found {}next to {}: set --launcher_dir to its directory, or run only \
             Docker tasks with --containerizers=docker",
            flag_hint.unwrap_or_default(),
            program.display()
        )
    })?;
    if let Some(dir) = dir.filter(|it| !found.starts_with(it)) {
        let dir = dir.display().to_string();
        let found = found.display().to_string();
        tracing::warn!(
            dir,
            found,
            "{NAME} not found in --launcher_dir; using the one next to this executable"
        );
    }
    found.canonicalize().context("--launcher_dir")
}
