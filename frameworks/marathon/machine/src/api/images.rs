//! The images that a service's tasks run. Each agent resolves a tag by itself, so they can differ
//! within one version.

use super::{serialize::app_instances, types::RunningImageJson};
use crate::{Instance, PathId, State};
use std::collections::BTreeMap;

/// The image of one task.
struct TaskImage<'a> {
    instance: &'a Instance,
    /// Set in a pod.
    container: Option<&'a str>,
    name: &'a str,
    digest: &'a str,
}

fn of_instance(instance: &Instance) -> impl Iterator<Item = TaskImage<'_>> {
    let of_app = || {
        Some(TaskImage {
            instance,
            container: None,
            digest: instance.image_digest.as_deref()?,
            name: &instance.app.container.as_ref()?.docker.as_ref()?.image,
        })
    };
    let definitions = instance.app.pod.iter().flat_map(|pod| &pod.containers);
    let containers = instance.containers.iter().zip(definitions);
    let containers = containers.filter(|(task, _)| task.condition.has_task());
    let of_pod = containers.filter_map(move |(task, definition)| {
        Some(TaskImage {
            instance,
            container: Some(&task.name),
            name: &definition.image.as_ref()?.id,
            digest: task.image_digest.as_deref()?,
        })
    });
    of_app().into_iter().chain(of_pod)
}

fn of_service<'a>(state: &'a State, id: &PathId) -> impl Iterator<Item = TaskImage<'a>> + use<'a> {
    let instances = app_instances(state, id).filter(|instance| instance.condition.has_task());
    instances.flat_map(of_instance)
}

/// Returns an entry for each combination of name and digest.
pub(super) fn list(state: &State, id: &PathId) -> Vec<RunningImageJson> {
    let mut tasks: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for image in of_service(state, id) {
        let Instance {
            id, incarnation, ..
        } = image.instance;
        let task = match image.container {
            Some(container) => id.container_task_id(container, *incarnation),
            None => id.task_id(*incarnation),
        };
        tasks
            .entry((image.name, image.digest))
            .or_default()
            .push(task);
    }
    let entries = tasks
        .into_iter()
        .map(|((name, digest), tasks)| RunningImageJson {
            image: name.to_owned(),
            digest: digest.to_owned(),
            tasks,
        });
    entries.collect()
}

/// Returns the first name that stands for different images in instances of one version. Scaling
/// makes no new version here, and a restart does.
pub(super) fn ambiguous_name<'a>(state: &'a State, id: &PathId) -> Option<&'a str> {
    let mut digests = BTreeMap::new();
    let differing = of_service(state, id).find(|image| {
        let key = (image.instance.app.version_info.renewed_at, image.name);
        *digests.entry(key).or_insert(image.digest) != image.digest
    });
    Some(differing?.name)
}
