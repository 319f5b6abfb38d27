//! Describes the host's GPUs and cores in the agent's resources and attributes.

use crate::{flags::AgentFlags, isolation_flags, resources::listed_names};
use anyhow::Result;
use std::{path::PathBuf, sync::Arc};
use tepui_agent_machine::model::{Resources, attribute::Attributes};
use tepui_containerizer::{CoreTopology, GpuDevice, GpuInventory, users};
use tepui_workload::hardware::{
    CORES, GPU_MEMORY_ATTRIBUTE, GPU_MODEL_ATTRIBUTE, THREADS_ATTRIBUTE, model_attribute,
};

/// The model of an agent whose GPUs differ.
const MIXED_MODELS: &str = "mixed";

/// What the agent has found at its start.
#[derive(Clone, Debug)]
pub(crate) struct HostHardware {
    pub(crate) gpus: Arc<GpuInventory>,
    /// `None` unless tasks can reserve cores.
    pub(crate) cores: Option<CoreTopology>,
}

impl HostHardware {
    pub(crate) fn detect(flags: &AgentFlags) -> HostHardware {
        let dirs: Vec<PathBuf> = flags.cdi_spec_dirs.iter().map(PathBuf::from).collect();
        let own = match &flags.nvidia_gpu_devices {
            Some(indexes) => Some(indexes.0.iter().map(usize::to_string).collect()),
            None => isolation_flags::inherited_gpus(),
        };
        HostHardware {
            gpus: Arc::new(GpuInventory::detect(&dirs, own.as_deref())),
            cores: (flags.pin_cores && users::is_root()).then(CoreTopology::detect),
        }
    }

    /// Adds what `--pin_cores` and `--manage_gpus` find, unless `total` or `--resources` has it.
    pub(crate) fn complete(&self, mut total: Resources, flags: &AgentFlags) -> Result<Resources> {
        let cores = self.cores.as_ref().map_or(0, CoreTopology::reservable);
        let gpus = self.gpus.own().filter(|_| flags.manage_gpus).count();
        let listed = listed_names(&flags.resources.0);
        for (name, count) in [(CORES, cores), ("gpus", gpus)] {
            let is_known = listed.iter().any(|other| other == name)
                || total.iter().any(|resource| *resource.name == *name);
            if count > 0 && !is_known {
                total.add(&Resources::parse(
                    &format!("{name}:{count}"),
                    &flags.default_role,
                )?);
            }
        }
        Ok(total)
    }

    /// Adds the attributes that describe the hardware, unless `--attributes` has them.
    pub(crate) fn describe(&self, flags: &AgentFlags) -> Attributes {
        let threads = self.cores.as_ref().map(CoreTopology::threads_per_core);
        let threads = threads.filter(|count| *count > 1);
        let gpus: Vec<&GpuDevice> = self.gpus.own().collect();
        let found = [
            (THREADS_ATTRIBUTE, threads.map(|count| count.to_string())),
            (GPU_MODEL_ATTRIBUTE, common_model(&gpus)),
            (GPU_MEMORY_ATTRIBUTE, least_megabytes(&gpus)),
        ];
        let given = &flags.attributes.0;
        let mut all: Vec<_> = given.iter().cloned().collect();
        for (name, value) in found {
            if let Some(value) = value.filter(|_| given.get(name).is_none())
                && let Ok(parsed) = Attributes::parse(&format!("{name}:{value}"))
            {
                all.extend(parsed.iter().cloned());
            }
        }
        all.into_iter().collect()
    }
}

/// Returns the names of the GPUs' attributes that `--attributes` does not set.
pub(crate) fn detected_attributes(flags: &AgentFlags) -> Vec<String> {
    let names = [GPU_MODEL_ATTRIBUTE, GPU_MEMORY_ATTRIBUTE].into_iter();
    let detected = names.filter(|name| flags.attributes.0.get(name).is_none());
    detected.map(str::to_owned).collect()
}

fn common_model(gpus: &[&GpuDevice]) -> Option<String> {
    let model = gpus.first()?.model.as_ref()?;
    let is_common = gpus.iter().all(|gpu| gpu.model.as_ref() == Some(model));
    Some(model_attribute(if is_common {
        model
    } else {
        MIXED_MODELS
    }))
}

fn least_megabytes(gpus: &[&GpuDevice]) -> Option<String> {
    // An unknown size is the least.
    let bytes = gpus.iter().map(|gpu| gpu.memory_bytes).min()??;
    Some((bytes >> 20).to_string())
}
