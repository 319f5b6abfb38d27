//! Finds the host's GPUs, and reads their load and health. NVIDIA's management library (NVML) knows
//! its own. Those of other vendors are found in the CDI files, and described by sysfs.

use super::cdi::{CdiRegistry, CdiSpec};
use crate::cgroups::devices::{DeviceAccess, DeviceRule};
use nvml_wrapper::{
    Nvml,
    enum_wrappers::device::{EccCounter, MemoryError},
    error::NvmlError,
};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::mpsc,
    time::Duration,
};

/// The start of the CDI kind of NVIDIA's GPUs.
pub(super) const NVIDIA: &str = "nvidia.com";
/// The major number of `/dev/nvidiaN`.
const NVIDIA_MAJOR: u32 = 195;
/// The driver takes a few seconds to wake each idle GPU. One that hangs must not stop the agent.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// One GPU.
#[derive(Clone, Debug, Default)]
pub struct GpuDevice {
    /// Its number, as in `nvidia-smi`.
    pub index: usize,
    /// Its product name.
    pub model: Option<String>,
    /// The size of its memory.
    pub memory_bytes: Option<u64>,
    /// Whether the agent's tasks may get it.
    pub is_own: bool,
    pub(super) uuid: Option<String>,
    /// The device nodes that no other GPU has.
    pub(super) nodes: Vec<DeviceRule>,
    /// The paths of those that the CDI file names.
    paths: Vec<PathBuf>,
}

/// A GPU's load and health at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GpuSample {
    /// The part of the time in which it computes, from 0 to 1.
    pub busy: Option<f64>,
    /// The memory in use.
    pub used_bytes: Option<u64>,
    /// Why it must get no work.
    pub fault: Option<String>,
}

/// The host's GPUs, as they were when the agent started.
#[derive(Debug, Default)]
pub struct GpuInventory {
    pub(super) devices: Vec<GpuDevice>,
    /// The start of their CDI kind. Empty if there are none.
    pub(super) vendor: String,
    pub(super) cdi_dirs: Vec<PathBuf>,
    driver: Option<Nvml>,
}

impl GpuDevice {
    /// Returns the names that a CDI file or `CUDA_VISIBLE_DEVICES` may use, the more exact one first.
    pub(super) fn names(&self) -> Vec<String> {
        let uuid = self.uuid.iter().cloned();
        uuid.chain([self.index.to_string()]).collect()
    }

    fn read_sysfs(&self, file: &str) -> Option<String> {
        self.nodes.iter().find_map(|node| {
            let (major, minor) = (node.major, node.minor?);
            let text = fs::read_to_string(format!("/sys/dev/char/{major}:{minor}/device/{file}"));
            Some(text.ok()?.trim().to_owned()).filter(|text| !text.is_empty())
        })
    }

    fn read_sysfs_number(&self, file: &str) -> Option<u64> {
        self.read_sysfs(file)?.parse().ok()
    }
}

impl GpuInventory {
    /// Finds the GPUs. It never fails: what cannot be found out is left unknown. `own` names those that
    /// the agent's tasks may get, by index or UUID, unless that is all of them.
    pub fn detect(cdi_dirs: &[PathBuf], own: Option<&[String]>) -> GpuInventory {
        let (sender, receiver) = mpsc::sync_channel(1);
        let dirs = cdi_dirs.to_vec();
        // If there is no thread, the sender is dropped.
        let _ = std::thread::Builder::new().spawn(move || drop(sender.send(find_gpus(&dirs))));
        let mut inventory = receiver
            .recv_timeout(DETECTION_TIMEOUT)
            .unwrap_or_else(|_| {
                tracing::warn!("the GPU driver does not answer, so the GPUs' models are unknown");
                GpuInventory::default()
            });
        inventory.cdi_dirs = cdi_dirs.to_vec();
        for device in &mut inventory.devices {
            let names = device.names();
            device.is_own = own.is_none_or(|own| own.iter().any(|name| names.contains(name)));
        }
        inventory
    }

    /// Returns the GPUs that the agent's tasks may get.
    pub fn own(&self) -> impl Iterator<Item = &GpuDevice> + Clone {
        self.devices.iter().filter(|device| device.is_own)
    }

    /// Returns whether the host has a CDI file for GPUs now, so that a native image can get them.
    pub fn has_cdi_file(&self) -> bool {
        !CdiRegistry::read(&self.cdi_dirs).specs.is_empty()
    }

    /// Returns the GPU with this index or UUID.
    pub(crate) fn find(&self, name: &str) -> Option<&GpuDevice> {
        let has_name = |device: &&GpuDevice| device.names().iter().any(|own| own == name);
        self.devices.iter().find(has_name)
    }

    /// Asks the driver, which may block.
    pub(super) fn sample(&self, device: &GpuDevice) -> GpuSample {
        let faulty = |fault: String| GpuSample {
            fault: Some(fault),
            ..GpuSample::default()
        };
        if let Some(path) = device.paths.iter().find(|path| !path.exists()) {
            return faulty(format!("{} has disappeared", path.display()));
        }
        match self.driver.as_ref().zip(device.uuid.as_deref()) {
            Some((driver, uuid)) => {
                sample_nvidia(driver, uuid).unwrap_or_else(|error| faulty(error.to_string()))
            }
            None => {
                let percent = device.read_sysfs_number("gpu_busy_percent");
                GpuSample {
                    busy: percent.map(|percent| percent as f64 / 100.0),
                    used_bytes: device.read_sysfs_number("mem_info_vram_used"),
                    fault: None,
                }
            }
        }
    }
}

fn find_gpus(cdi_dirs: &[PathBuf]) -> GpuInventory {
    let registry = CdiRegistry::read(cdi_dirs);
    for problem in &registry.unreadable {
        tracing::warn!(problem, "ignoring a CDI file");
    }
    let driver = Nvml::init().ok();
    let mut devices = driver.as_ref().map(nvidia_gpus).unwrap_or_default();
    let mut vendor = NVIDIA;
    if devices.is_empty() {
        let spec = registry.specs.first();
        vendor = spec.map_or("", |spec| spec.kind.trim_end_matches("/gpu"));
        devices = spec.map(numbered_gpus).unwrap_or_default();
    }
    add_cdi_nodes(&mut devices, &registry, vendor);
    // A file outlasts the GPUs that were taken out of the host.
    devices.retain(|device| !device.nodes.is_empty());
    for device in devices.iter_mut().filter(|device| device.uuid.is_none()) {
        device.model = device.read_sysfs("product_name");
        device.memory_bytes = device.read_sysfs_number("mem_info_vram_total");
    }
    GpuInventory {
        devices,
        vendor: vendor.to_owned(),
        cdi_dirs: Vec::new(),
        driver,
    }
}

fn nvidia_gpus(driver: &Nvml) -> Vec<GpuDevice> {
    let describe = |index: u32| {
        let device = driver.device_by_index(index)?;
        let node = DeviceRule {
            is_block: false,
            major: NVIDIA_MAJOR,
            minor: Some(device.minor_number()?),
            access: DeviceAccess::ALL,
        };
        Ok::<_, NvmlError>(GpuDevice {
            index: index as usize,
            model: device.name().ok(),
            memory_bytes: device.memory_info().ok().map(|memory| memory.total),
            uuid: Some(device.uuid()?),
            nodes: vec![node],
            ..GpuDevice::default()
        })
    };
    let found = (0..driver.device_count().unwrap_or(0)).filter_map(|index| {
        let warn = |error: &NvmlError| tracing::warn!(index, %error, "cannot read a GPU");
        describe(index).inspect_err(warn).ok()
    });
    found.collect()
}

/// Returns a GPU for each device whose name is an index. The others are further names for these.
fn numbered_gpus(spec: &CdiSpec) -> Vec<GpuDevice> {
    let names = spec.devices.iter().map(|device| &device.name);
    let mut indexes: Vec<usize> = names.filter_map(|name| name.parse().ok()).collect();
    indexes.sort_unstable();
    let gpu = |index| GpuDevice {
        index,
        ..GpuDevice::default()
    };
    indexes.into_iter().map(gpu).collect()
}

/// Gives each GPU the nodes that the CDI files name for it alone.
fn add_cdi_nodes(devices: &mut [GpuDevice], registry: &CdiRegistry, vendor: &str) {
    let paths_of = |device: &GpuDevice| -> Vec<&Path> {
        let found = registry.find(vendor, &device.names());
        let nodes = found
            .into_iter()
            .flat_map(|(_, found)| &found.container_edits.device_nodes);
        nodes.map(|node| node.on_host()).collect()
    };
    let listed: Vec<Vec<&Path>> = devices.iter().map(paths_of).collect();
    for (device, paths) in devices.iter_mut().zip(&listed) {
        for path in paths {
            let users = listed.iter().filter(|other| other.contains(path));
            if users.count() == 1
                && let Ok(node) = DeviceRule::from_node(path, DeviceAccess::ALL)
            {
                device.nodes.push(node);
                device.paths.push((*path).to_owned());
            }
        }
    }
}

fn sample_nvidia(driver: &Nvml, uuid: &str) -> Result<GpuSample, NvmlError> {
    /// Few GPUs have every counter.
    fn optional<T>(result: Result<T, NvmlError>) -> Result<Option<T>, NvmlError> {
        match result {
            Err(error @ (NvmlError::GpuLost | NvmlError::ResetRequired)) => Err(error),
            other => Ok(other.ok()),
        }
    }
    let device = driver.device_by_uuid(uuid)?;
    let errors = device.total_ecc_errors(MemoryError::Uncorrected, EccCounter::Volatile);
    let errors = optional(errors)?.filter(|count| *count > 0);
    let rates = optional(device.utilization_rates())?;
    Ok(GpuSample {
        busy: rates.map(|rates| f64::from(rates.gpu) / 100.0),
        used_bytes: optional(device.memory_info())?.map(|memory| memory.used),
        fault: errors
            .map(|count| format!("{count} uncorrected memory errors since its last reset")),
    })
}
