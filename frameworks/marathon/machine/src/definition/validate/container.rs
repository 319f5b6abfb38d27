//! Validation of a container's image, ports and volumes.

use super::{external, missing_feature_error};
use crate::{
    definition::{
        ContainerEngine, LinuxInfo, NetworkMode, PersistentDiskType, PortDefinition, PortMapping,
        draft::{AppDraft, ContainerDraft, VolumeDraft, VolumeKindDraft},
        validation_errors::ValidationErrors,
    },
    settings::Settings,
};
use std::collections::BTreeSet;
use tepui_workload::constraint::ConstraintPattern;

pub(super) fn validate(draft: &AppDraft, settings: &Settings, errors: &mut ValidationErrors) {
    if let Some(definitions) = &draft.port_definitions {
        check_port_definitions(definitions, errors);
    }
    let Some(container) = &draft.container else {
        return;
    };
    check_image(draft, container, settings, errors);
    check_linux_info(container, errors);
    check_port_mappings(draft, container, errors);
    for (index, volume) in container.volumes.iter().enumerate() {
        let path = format!("/container/volumes({index})");
        let mut errors = ScopedErrors { path, errors };
        check_volume(draft, volume, settings, &mut errors);
    }
    external::validate(draft, container, settings, errors);
}

fn check_port_definitions(definitions: &[PortDefinition], errors: &mut ValidationErrors) {
    let names = definitions.iter().flat_map(|it| &it.name);
    errors.ensure_unique(names, "/portDefinitions", "port names must be unique");
    let ports = definitions.iter().map(|it| it.port).filter(|it| *it != 0);
    errors.ensure_unique(ports, "/portDefinitions", "ports must be unique");
}

fn check_image(
    draft: &AppDraft,
    container: &ContainerDraft,
    settings: &Settings,
    errors: &mut ValidationErrors,
) {
    let Some(docker) = &container.docker else {
        let is_complete = container.engine == ContainerEngine::Mesos;
        return errors.ensure(
            is_complete,
            "/container/docker",
            "type DOCKER requires an image",
        );
    };
    let Some(secret) = &docker.pull_secret else {
        return;
    };
    let path = "/container/docker/pullConfig";
    let is_declared = draft
        .secrets
        .as_ref()
        .is_some_and(|it| it.contains_key(secret));
    if container.engine == ContainerEngine::Docker {
        return errors.add(path, "is only supported for containers of type MESOS");
    }
    if let Some(error) = missing_feature_error(settings, "secrets") {
        errors.add(path, error);
    }
    errors.ensure(
        is_declared,
        path,
        &format!("'{secret}' is not declared in the app's secrets"),
    );
}

/// Validates `linuxInfo`. It is ignored for Docker, which uses `parameters` instead.
fn check_linux_info(container: &ContainerDraft, errors: &mut ValidationErrors) {
    let linux = container.linux_info.as_ref();
    if let Some(linux) = linux.filter(|_| container.engine == ContainerEngine::Mesos) {
        check_linux_settings("/container/linuxInfo", linux, errors);
    }
}

pub(super) fn check_linux_settings(path: &str, linux: &LinuxInfo, errors: &mut ValidationErrors) {
    if let Some((profile, unconfined)) = &linux.seccomp {
        errors.ensure(
            profile.is_some() != *unconfined,
            &format!("{path}/seccomp"),
            "specify exactly one of profileName and \"unconfined\": true",
        );
    }
    if let Some((is_private, size)) = linux.ipc {
        errors.ensure(
            is_private || size.is_none(),
            &format!("{path}/ipcInfo"),
            "shmSize requires mode PRIVATE: the parent's shared memory already has a size",
        );
    }
}

fn check_port_mappings(
    draft: &AppDraft,
    container: &ContainerDraft,
    errors: &mut ValidationErrors,
) {
    let mappings: &[PortMapping] = container.port_mappings.as_deref().unwrap_or_default();
    let names = mappings.iter().flat_map(|it| &it.name);
    errors.ensure_unique(
        names,
        "/container/portMappings",
        "port names must be unique",
    );

    let networks = draft.networks.as_deref().unwrap_or_default();
    let containers = networks
        .iter()
        .filter(|it| it.mode == NetworkMode::Container);
    let has_multiple_networks = containers.count() > 1;
    let network_names: BTreeSet<&String> = networks.iter().flat_map(|it| &it.name).collect();
    for (index, mapping) in mappings.iter().enumerate() {
        let path = format!("/container/portMappings({index})");
        errors.ensure(
            !has_multiple_networks
                || mapping.host_port.is_none()
                || mapping.network_names.len() == 1,
            &path,
            "networkNames must name exactly one network when hostPort is set and the app has \
             several container networks",
        );
        for (name_index, name) in mapping.network_names.iter().enumerate() {
            let path = format!("{path}/networkNames({name_index})");
            errors.ensure(
                network_names.contains(name),
                &path,
                "is not one of the app's networks",
            );
        }
    }
}

/// Collects validation errors under a common field path.
pub(super) struct ScopedErrors<'a> {
    pub path: String,
    pub errors: &'a mut ValidationErrors,
}

impl ScopedErrors<'_> {
    pub fn expect(&mut self, condition: bool, subpath: &str, error: &str) {
        self.errors
            .ensure(condition, &format!("{}{subpath}", self.path), error);
    }
}

fn check_volume(
    draft: &AppDraft,
    volume: &VolumeDraft,
    settings: &Settings,
    errors: &mut ScopedErrors,
) {
    let is_declared = |it: &String| {
        draft
            .secrets
            .as_ref()
            .is_some_and(|secrets| secrets.contains_key(it))
    };
    match &volume.kind {
        VolumeKindDraft::Host(_) => {}
        VolumeKindDraft::Persistent { .. } => check_persistent_volume(volume, errors),
        VolumeKindDraft::Driver { .. } | VolumeKindDraft::Csi(_) => {}
        VolumeKindDraft::Secret(secret) => {
            errors.expect(
                is_declared(secret),
                "",
                &format!("'{secret}' is not declared in the app's secrets"),
            );
            if let Some(error) = missing_feature_error(settings, "secrets") {
                errors.expect(false, "", &error);
            }
        }
    }
}

fn check_persistent_volume(volume: &VolumeDraft, errors: &mut ScopedErrors) {
    let VolumeKindDraft::Persistent {
        kind,
        size,
        max_size,
        constraints,
        ..
    } = &volume.kind
    else {
        return;
    };
    let path = volume.container_path.as_str();
    let is_single_segment = !path.contains('/') && path != "." && path != "..";
    errors.expect(
        is_single_segment,
        "/containerPath",
        "must be a single directory name, relative to the sandbox",
    );
    errors.expect(!volume.read_only, "/mode", "must be RW");
    errors.expect(*size > 0, "/persistent/size", "must be greater than 0");
    let is_mount = *kind == Some(PersistentDiskType::Mount);
    errors.expect(
        max_size.is_none() || is_mount,
        "/persistent",
        "maxSize requires type mount",
    );
    let exceeds_size = max_size.is_none_or(|it| it > *size);
    errors.expect(
        exceeds_size,
        "/persistent",
        "maxSize must be greater than size",
    );
    let is_root = kind.is_none_or(|it| it == PersistentDiskType::Root);
    errors.expect(
        constraints.is_empty() || !is_root,
        "/persistent",
        "constraints require type path or mount",
    );
    check_volume_constraints(constraints, errors);
}

pub(super) fn check_volume_constraints(constraints: &[Vec<String>], errors: &mut ScopedErrors) {
    for constraint in constraints {
        let parts: Vec<&str> = constraint.iter().map(String::as_str).collect();
        let is_valid = match parts[..] {
            ["path", "LIKE" | "UNLIKE", pattern] => {
                ConstraintPattern::check_complexity(pattern).is_ok()
                    && ConstraintPattern::new(pattern).is_ok()
            }
            _ => false,
        };
        errors.expect(
            is_valid,
            "/persistent/constraints",
            "expected [\"path\", \"LIKE\" or \"UNLIKE\", a regular expression]",
        );
    }
}
