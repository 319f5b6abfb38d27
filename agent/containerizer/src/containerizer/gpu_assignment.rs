//! Gives a process task its own GPUs. An image gets what the CDI files list for them. A task on the
//! host's file system is told which are its own, and with `--manage_gpus` can open no other.

use super::{ContainerHandle, Containerizer, ContainerizerInner};
use crate::{
    cgroups::devices::{DeviceAccess, DeviceRule},
    gpus::{GpuInventory, GpuUsage, cdi::ContainerEdits},
    images::image_of,
    process::{GpuAccess, LaunchError, ProcessLauncher},
    spec::ContainerSpec,
};
use std::{borrow::Cow, os::unix::fs::MetadataExt as _};

const VISIBLE_DEVICES: &str = "CUDA_VISIBLE_DEVICES";
const DEVICE_ORDER: &str = "CUDA_DEVICE_ORDER";
/// The file in the container's runtime directory that has the [`numbers`] of its GPUs.
const RECORD: &str = "gpus";

impl Containerizer {
    /// Returns the load of a container's GPUs, or else of all of the agent's.
    pub fn gpu_usage(&self, container: Option<&str>) -> GpuUsage {
        self.inner.gpus.usage(container)
    }

    /// Returns the number of GPUs that have disappeared or report a fault, unless the agent has none.
    pub fn faulty_gpus(&self) -> Option<u32> {
        let gpus = &self.inner.gpus;
        let found = gpus.inventory.own().count();
        // These were gone before the agent started.
        let missing = self.inner.config.offered_gpus.saturating_sub(found);
        let missing = if gpus.is_managed { missing as u32 } else { 0 };
        (found > 0).then(|| gpus.faulty() + missing)
    }
}

impl ContainerizerInner {
    /// Allocates the task's GPUs. Returns the spec with the variables for them, and what else it needs.
    pub(super) fn assign_gpus<'a>(
        &self,
        launcher: &ProcessLauncher,
        handle: &ContainerHandle,
        spec: &'a ContainerSpec,
    ) -> Result<(Cow<'a, ContainerSpec>, GpuAccess), LaunchError> {
        let has_image = image_of(spec).is_some();
        let hides = self.gpus.is_managed && launcher.can_hide_devices();
        let own = self.allocate_gpus(handle, spec, has_image || hides)?;
        let mut access = GpuAccess::default();
        // The list may also name parts of a GPU, which have no node of their own.
        let is_known = |name: &String| self.gpus.inventory.find(name).is_some();
        let mut visible = own.clone().unwrap_or_default();
        if has_image {
            if !visible.is_empty() {
                let edits = self.gpus.edits(&visible);
                let edits = edits.map_err(|error| LaunchError::runtime(error.to_string()))?;
                grant_nodes(&mut access, &edits);
                access.edits = edits;
            }
            visible = (0..visible.len()).map(|index| index.to_string()).collect();
        } else if hides && own.is_some() && visible.iter().all(is_known) {
            if !visible.is_empty() {
                // Without a CDI file, the nodes that all GPUs share are open to every task.
                grant_nodes(&mut access, &self.gpus.edits(&visible).unwrap_or_default());
            }
            (access.hidden, visible) = self.gpus.hide_others(&visible, launcher.allowed_devices());
        }
        if visible.is_empty() {
            return Ok((Cow::Borrowed(spec), access));
        }
        let mut spec = spec.clone();
        if variable(&spec, VISIBLE_DEVICES).is_none() {
            // The order of the Docker engine and nvidia-smi.
            let order = (DEVICE_ORDER.to_owned(), "PCI_BUS_ID".to_owned());
            spec.environment.push(order);
        }
        let of_driver = access.edits.env.iter();
        let of_driver = of_driver.filter_map(|entry| entry.split_once('='));
        let visible = visible.join(",");
        for (name, value) in of_driver.chain([(VISIBLE_DEVICES, visible.as_str())]) {
            spec.environment.retain(|(other, _)| other != name);
            spec.environment.push((name.to_owned(), value.to_owned()));
        }
        Ok((Cow::Owned(spec), access))
    }

    /// Returns the names of the task's GPUs, or `None` if it may use any. If too few are free, that is
    /// an error only with `is_exclusive`.
    fn allocate_gpus(
        &self,
        handle: &ContainerHandle,
        spec: &ContainerSpec,
        is_exclusive: bool,
    ) -> Result<Option<Vec<String>>, LaunchError> {
        // A custom executor may get more GPUs with later tasks.
        let is_executor = |spec: &ContainerSpec| {
            image_of(spec).is_none()
                && variable(spec, "MESOS_EXECUTOR_AUTHENTICATION_TOKEN").is_some()
        };
        let parent = spec.parent.as_ref().and_then(|id| self.handle(id).ok());
        let inherited = spec.parent.as_ref().and_then(|id| self.gpus.allocated(id));
        let count = spec.amounts.gpus as usize;
        if is_executor(spec) || count == 0 && parent.is_some_and(|own| is_executor(&own.spec)) {
            return Ok(None);
        }
        let listed = variable(spec, VISIBLE_DEVICES);
        let listed: Option<Vec<&str>> = listed.map(|list| list.split(',').map(str::trim).collect());
        let candidates = (listed.as_deref()).map(|names| numbers(names, &self.gpus.inventory));
        let own = match inherited {
            Some(own) => own,
            None if count == 0 => return Ok(Some(Vec::new())),
            None => match (self.gpus).allocate(&spec.container_id, count, candidates.as_deref()) {
                Ok(own) => own,
                Err(error) if is_exclusive => return Err(LaunchError::runtime(error.to_string())),
                Err(_) => return Ok(None),
            },
        };
        if count > 0 {
            std::fs::write(handle.container_dir.file(RECORD), own.join(",")).map_err(|error| {
                LaunchError::runtime(format!("Failed to record the task's GPUs: {error}"))
            })?;
        }
        let listed_name = |number: &String| {
            let mut numbers = candidates.as_ref()?.iter();
            let position = numbers.position(|other| other.to_string() == *number)?;
            Some(listed.as_ref()?[position].to_owned())
        };
        let names = own
            .into_iter()
            .map(|number| listed_name(&number).unwrap_or(number));
        Ok(Some(names.collect()))
    }

    /// Records the GPUs of a process task that a previous run of the agent started.
    pub(super) fn recover_gpus(&self, handle: &ContainerHandle) {
        if let Ok(list) = std::fs::read_to_string(handle.container_dir.file(RECORD)) {
            let ids: Vec<String> = list.split(',').map(str::to_owned).collect();
            self.gpus.recover(&handle.spec.container_id, 0, ids.iter());
        }
    }
}

fn variable<'a>(spec: &'a ContainerSpec, name: &str) -> Option<&'a str> {
    let found = spec.environment.iter().rfind(|(other, _)| other == name);
    found.map(|(_, value)| value.as_str())
}

/// Lets the task open the nodes, also those that are restricted to a group such as `render`.
fn grant_nodes(access: &mut GpuAccess, edits: &ContainerEdits) {
    for path in edits.device_nodes.iter().map(|node| node.on_host()) {
        let rule = DeviceRule::from_node(path, DeviceAccess::ALL);
        access.granted.extend(rule.ok());
        let restricted = path.metadata().ok().filter(|node| node.mode() & 0o6 != 0o6);
        access.groups.extend(restricted.map(|node| node.gid()));
    }
    access.groups.extend(&edits.additional_gids);
    access.groups.remove(&0);
}

/// Returns the numbers under which GPUs are allocated: their indexes, or their positions in the list
/// if it has a UUID whose index is unknown.
fn numbers(listed: &[&str], inventory: &GpuInventory) -> Vec<usize> {
    let index = |name: &&str| {
        name.parse()
            .ok()
            .or_else(|| Some(inventory.find(name)?.index))
    };
    let indexes: Option<_> = listed.iter().map(index).collect();
    indexes.unwrap_or_else(|| (0..listed.len()).collect())
}
