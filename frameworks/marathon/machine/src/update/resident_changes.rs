//! The changes that an app or pod with persistent volumes allows. Marathon allows none that affect
//! the instances' reservations. A relaxed change may resize them.

use crate::{
    App,
    command::ChangeOptions,
    definition::{PersistentDiskType, PersistentVolume, validation_errors::ValidationErrors},
    state::RootGroupChanges,
};

/// Adds an error for each change that the instances' reservations cannot follow.
pub(super) fn check(
    changes: &RootGroupChanges,
    options: ChangeOptions,
    errors: &mut ValidationErrors,
) {
    for kind in ["app", "pod"] {
        let changed = changes.apps.values();
        let changed = changed.filter_map(|it| Some((&it.from, it.to.as_ref()?)));
        let changed = changed.filter(|(_, it)| it.is_pod() == (kind == "pod"));
        for (index, (from, to)) in changed.enumerate() {
            let Some(from) = from
                .as_ref()
                .filter(|it| it.is_resident() || to.is_resident())
            else {
                continue;
            };
            if options.relaxed {
                if let Some((field, error)) = resize_error(from, to, options.rollback) {
                    errors.add(format!("{}: /{field}", to.id), error);
                }
            } else {
                check_unchanged(from, to, kind, &format!("/{kind}({index})"), errors)
            }
        }
    }
}

fn check_unchanged(from: &App, to: &App, kind: &str, path: &str, errors: &mut ValidationErrors) {
    errors.ensure(
        persistent_volumes(from) == persistent_volumes(to),
        path,
        &format!("persistent volumes cannot be changed; create a new {kind} instead"),
    );
    errors.ensure(
        has_same_amounts(from, to)
            && fixed_resources(from) == fixed_resources(to)
            && from.hardware == to.hardware,
        path,
        "resources and ports cannot be changed with persistent volumes",
    );
}

/// Returns the field that rules out a resize, and why.
fn resize_error(from: &App, to: &App, may_shrink: bool) -> Option<(&'static str, String)> {
    let field = if to.is_pod() {
        "volumes"
    } else {
        "container/volumes"
    };
    let (before, after) = (persistent_volumes(from), persistent_volumes(to));
    if !before.iter().map(|it| it.0).eq(after.iter().map(|it| it.0)) {
        let error = "persistent volumes cannot be added, removed or moved; create a new service";
        return Some((field, error.to_owned()));
    }
    for ((path, old), (_, new)) in before.into_iter().zip(after) {
        let resized = PersistentVolume {
            size: new.size,
            ..old.clone()
        };
        let error = if resized != new {
            "can change only its size".to_owned()
        } else if old.size != new.size && old.kind != PersistentDiskType::Root {
            "can grow only on the agent's root disk".to_owned()
        } else if new.size < old.size && !may_shrink {
            format!("cannot shrink; keep its size of {} MB", old.size)
        } else {
            continue;
        };
        return Some((field, format!("the volume '{path}' {error}")));
    }
    // How many CPUs the cores are depends on the agent.
    if to.hardware.cores.is_some() && is_resized(from, to) {
        let error = "a service with cores and persistent volumes cannot be resized";
        return Some((field, error.to_owned()));
    }
    if from.hardware != to.hardware {
        let error = "cores, gpuModel, gpuMemory and customResources cannot be changed with \
                     persistent volumes";
        return Some((field, error.to_owned()));
    }
    let error = "GPUs cannot be changed with persistent volumes";
    (from.gpus != to.gpus).then(|| (field, error.to_owned()))
}

/// Returns whether a change gives the reservations of an app's instances another size.
pub(crate) fn is_resized(from: &App, to: &App) -> bool {
    to.is_resident()
        && (!has_same_amounts(from, to) || persistent_volumes(from) != persistent_volumes(to))
}

fn has_same_amounts(from: &App, to: &App) -> bool {
    [from.cpus, from.mem, from.disk] == [to.cpus, to.mem, to.disk]
        && (!to.is_pod() || from.executor_resources == to.executor_resources)
}

/// Leaves out their backups, which are no part of a reservation.
fn persistent_volumes(app: &App) -> Vec<(&str, PersistentVolume)> {
    let reserved = |volume: &PersistentVolume| PersistentVolume {
        backup: None,
        ..volume.clone()
    };
    let volumes = app.persistent_volumes();
    let mut volumes = Vec::from_iter(volumes.map(|(path, volume)| (path, reserved(volume))));
    volumes.sort_unstable_by_key(|(path, _)| *path);
    volumes
}

/// Returns the reserved resources that are never resized: GPUs and host ports.
fn fixed_resources(app: &App) -> (u32, bool, Vec<Option<u16>>) {
    let mappings = app.container.iter().flat_map(|it| &it.port_mappings);
    let mut ports: Vec<_> = mappings.flatten().map(|it| it.host_port).collect();
    let endpoints = app.pod.iter().flat_map(|it| it.endpoints());
    ports.extend(endpoints.map(|it| it.host_port));
    ports.sort_unstable();
    ports.dedup();
    (app.gpus, app.require_ports, ports)
}
