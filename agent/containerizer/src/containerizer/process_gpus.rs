//! Gives each process task its own GPUs, through the variables that CUDA reads.

use super::{ContainerHandle, ContainerizerInner};
use crate::{process::LaunchError, spec::ContainerSpec};
use std::borrow::Cow;

const VISIBLE_DEVICES: &str = "CUDA_VISIBLE_DEVICES";
/// The file in the container's runtime directory that has the [`numbers`] of its GPUs.
const RECORD: &str = "gpus";

impl ContainerizerInner {
    /// Narrows the GPUs that the agent shows to a task down to free ones.
    pub(super) fn assign_gpus<'a>(
        &self,
        handle: &ContainerHandle,
        spec: &'a ContainerSpec,
    ) -> Result<Cow<'a, ContainerSpec>, LaunchError> {
        let variable = |name| spec.environment.iter().rfind(|it| it.0 == name);
        // A custom executor may get more GPUs with later tasks.
        if spec.amounts.gpus < 1.0 || variable("MESOS_EXECUTOR_AUTHENTICATION_TOKEN").is_some() {
            return Ok(Cow::Borrowed(spec));
        }
        let listed =
            variable(VISIBLE_DEVICES).map(|it| Vec::from_iter(it.1.split(',').map(str::trim)));
        let visible = listed.as_deref().map(numbers);
        let count = spec.amounts.gpus as usize;
        let inherited = spec.parent.as_ref().and_then(|it| self.gpus.allocated(it));
        let allocate = || {
            self.gpus
                .allocate(&spec.container_id, count, visible.as_deref())
                .ok()
        };
        let Some(own) = inherited.or_else(allocate) else {
            return Ok(Cow::Borrowed(spec));
        };
        std::fs::write(handle.container_dir.file(RECORD), own.join(",")).map_err(|it| {
            LaunchError::runtime(format!("Failed to record the task's GPUs: {it}"))
        })?;
        let name = |number: &String| {
            let position = visible
                .as_ref()?
                .iter()
                .position(|it| it.to_string() == *number)?;
            Some(listed.as_ref()?[position])
        };
        let own = Vec::from_iter(own.iter().map(|it| name(it).unwrap_or(it))).join(",");
        let mut spec = spec.clone();
        spec.environment.retain(|it| it.0 != VISIBLE_DEVICES);
        spec.environment.push((VISIBLE_DEVICES.into(), own));
        if visible.is_none() {
            // The order of the Docker engine and nvidia-smi.
            spec.environment
                .push(("CUDA_DEVICE_ORDER".into(), "PCI_BUS_ID".into()));
        }
        Ok(Cow::Owned(spec))
    }

    /// Records the GPUs of a process task that a previous run of the agent started.
    pub(super) fn recover_gpus(&self, handle: &ContainerHandle) {
        if let Ok(list) = std::fs::read_to_string(handle.container_dir.file(RECORD)) {
            let ids = Vec::from_iter(list.split(',').map(str::to_owned));
            self.gpus.recover(&handle.spec.container_id, 0, ids.iter());
        }
    }
}

/// Returns the numbers under which GPUs are allocated: their indices, or their positions in the
/// list if it has UUIDs.
fn numbers(listed: &[&str]) -> Vec<usize> {
    let indices: Option<_> = listed.iter().map(|it| it.parse().ok()).collect();
    indices.unwrap_or_else(|| (0..listed.len()).collect())
}
