//! Whether a container's fields go together: image, ports, volumes.

use super::{external, needs};
use crate::{
    definition::{
        Engine, NetworkMode, PersistentKind, PortDefinition, PortMapping,
        draft::{ContainerDraft, Draft, VolumeDraft, VolumeKindDraft},
        validation_errors::Problems,
    },
    settings::Settings,
};
use std::collections::BTreeSet;
use tepui_driver_machine::constraint::Pattern;

pub(super) fn check(draft: &Draft, settings: &Settings, to: &mut Problems) {
    if let Some(definitions) = &draft.port_definitions {
        check_definitions(definitions, to);
    }
    let Some(container) = &draft.container else {
        return;
    };
    check_image(draft, container, settings, to);
    check_linux(container, to);
    check_mappings(draft, container, to);
    for (index, volume) in container.volumes.iter().enumerate() {
        let path = format!("/container/volumes({index})");
        let mut to = Field { path, to };
        check_volume(draft, volume, settings, &mut to);
    }
    external::check(draft, container, settings, to);
}

fn check_definitions(definitions: &[PortDefinition], to: &mut Problems) {
    let mut names = BTreeSet::new();
    let mut ports = BTreeSet::new();
    let named = definitions.iter().flat_map(|it| &it.name);
    let numbered = definitions.iter().map(|it| it.port).filter(|it| *it != 0);
    let mut expect = |holds: bool, error: &str| to.expect(holds, "/portDefinitions", error);
    expect(
        named.into_iter().all(|it| names.insert(it)),
        "names of ports must be unique",
    );
    expect(
        numbered.into_iter().all(|it| ports.insert(it)),
        "ports must be unique",
    );
}

fn check_image(draft: &Draft, container: &ContainerDraft, settings: &Settings, to: &mut Problems) {
    let Some(docker) = &container.docker else {
        let is_complete = container.engine == Engine::Mesos;
        return to.expect(
            is_complete,
            "/container/docker",
            "type DOCKER needs an image",
        );
    };
    let Some(secret) = &docker.pull_secret else {
        return;
    };
    let path = "/container/docker/pullConfig";
    let declared = draft
        .secrets
        .as_ref()
        .is_some_and(|it| it.contains_key(secret));
    if container.engine == Engine::Docker {
        return to.add(path, "is for containers of type MESOS only");
    }
    if let Some(error) = needs(settings, "secrets") {
        to.add(path, error);
    }
    to.expect(
        declared,
        path,
        "its secret is not among the secrets of this app",
    );
}

/// What Linux is told. Docker has parameters for that.
fn check_linux(container: &ContainerDraft, to: &mut Problems) {
    let linux = container.linux_info.as_ref();
    let Some(linux) = linux.filter(|_| container.engine == Engine::Mesos) else {
        return;
    };
    if let Some((profile, unconfined)) = &linux.seccomp {
        to.expect(
            profile.is_some() != *unconfined,
            "/container/linuxInfo/seccomp",
            "use either profileName or \"unconfined\": true",
        );
    }
    if let Some((is_private, size)) = linux.ipc {
        to.expect(
            is_private || size.is_none(),
            "/container/linuxInfo/ipcInfo",
            "shmSize is for mode PRIVATE: the parent's memory has a size already",
        );
    }
}

fn check_mappings(draft: &Draft, container: &ContainerDraft, to: &mut Problems) {
    let mappings: &[PortMapping] = container.port_mappings.as_deref().unwrap_or_default();
    let mut names = BTreeSet::new();
    let unique = mappings
        .iter()
        .flat_map(|it| &it.name)
        .all(|it| names.insert(it));
    to.expect(
        unique,
        "/container/portMappings",
        "names of ports must be unique",
    );

    let networks = draft.networks.as_deref().unwrap_or_default();
    let containers = networks
        .iter()
        .filter(|it| it.mode == NetworkMode::Container);
    let several = containers.count() > 1;
    let known: BTreeSet<&String> = networks.iter().flat_map(|it| &it.name).collect();
    for (index, mapping) in mappings.iter().enumerate() {
        let path = format!("/container/portMappings({index})");
        to.expect(
            !several || mapping.host_port.is_none() || mapping.network_names.len() == 1,
            &path,
            "networkNames must say which of the networks hostPort leads to",
        );
        for (at, name) in mapping.network_names.iter().enumerate() {
            let path = format!("{path}/networkNames({at})");
            to.expect(
                known.contains(name),
                &path,
                "is not one of the app's networks",
            );
        }
    }
}

/// Problems of one field and what is in it.
pub(super) struct Field<'a> {
    pub path: String,
    pub to: &'a mut Problems,
}

impl Field<'_> {
    pub fn expect(&mut self, holds: bool, below: &str, error: &str) {
        self.to
            .expect(holds, &format!("{}{below}", self.path), error);
    }
}

fn check_volume(draft: &Draft, volume: &VolumeDraft, settings: &Settings, to: &mut Field) {
    let declared = |it: &String| {
        draft
            .secrets
            .as_ref()
            .is_some_and(|all| all.contains_key(it))
    };
    match &volume.kind {
        VolumeKindDraft::Host(_) => {}
        VolumeKindDraft::Persistent { .. } => check_persistent(volume, to),
        VolumeKindDraft::Driver { .. } | VolumeKindDraft::Csi(_) => {}
        VolumeKindDraft::Secret(secret) => {
            to.expect(
                declared(secret),
                "",
                "its secret is not among the secrets of this app",
            );
            if let Some(error) = needs(settings, "secrets") {
                to.expect(false, "", &error);
            }
        }
    }
}

fn check_persistent(volume: &VolumeDraft, to: &mut Field) {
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
    let is_plain = !path.contains('/') && path != "." && path != "..";
    to.expect(
        is_plain,
        "/containerPath",
        "must be one name, below the sandbox",
    );
    to.expect(!volume.read_only, "/mode", "must be RW");
    to.expect(*size > 0, "/persistent/size", "must be more than 0");
    let is_mount = *kind == Some(PersistentKind::Mount);
    to.expect(
        max_size.is_none() || is_mount,
        "/persistent",
        "maxSize is for type mount",
    );
    let is_more = max_size.is_none_or(|it| it > *size);
    to.expect(is_more, "/persistent", "maxSize must be more than size");
    let is_root = kind.is_none_or(|it| it == PersistentKind::Root);
    to.expect(
        constraints.is_empty() || !is_root,
        "/persistent",
        "constraints are for the types path and mount",
    );
    for constraint in constraints {
        let parts: Vec<&str> = constraint.iter().map(String::as_str).collect();
        let fits = match parts[..] {
            ["path", "LIKE" | "UNLIKE", pattern] => {
                Pattern::admit(pattern).is_ok() && Pattern::new(pattern).is_ok()
            }
            _ => false,
        };
        to.expect(
            fits,
            "/persistent/constraints",
            "expected [\"path\", \"LIKE\" or \"UNLIKE\", a regular expression]",
        );
    }
}
