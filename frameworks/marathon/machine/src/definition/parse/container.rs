//! JSON of containers to drafts.

use super::{Bounds, PROTOCOLS, port, port_name};
use crate::Json;
use crate::definition::{
    Csi, Engine, LinuxInfo, PersistentKind, PortMapping, Protocol,
    draft::{ContainerDraft, DockerDraft, DockerNetwork, VolumeDraft, VolumeKindDraft},
    json::{Fields, Read, choice, filled, flag, list, object, short_list, table, text, whole},
};

pub(crate) const ENGINES: &[(&str, Engine)] =
    &[("MESOS", Engine::Mesos), ("DOCKER", Engine::Docker)];

const DOCKER_NETWORKS: &[(&str, DockerNetwork)] = &[
    ("BRIDGE", DockerNetwork::Bridge),
    ("HOST", DockerNetwork::Host),
    ("NONE", DockerNetwork::None),
    ("USER", DockerNetwork::User),
];

/// Whether it is read only.
pub(crate) const READ_MODES: &[(&str, bool)] = &[("RO", true), ("RW", false)];

/// Whether it is private.
pub(crate) const IPC_MODES: &[(&str, bool)] = &[("PRIVATE", true), ("SHARE_PARENT", false)];

pub(crate) const DISKS: &[(&str, PersistentKind)] = &[
    ("root", PersistentKind::Root),
    ("path", PersistentKind::Path),
    ("mount", PersistentKind::Mount),
];

const ACCESS_MODES: &[(&str, &str)] = &[
    ("SINGLE_NODE_WRITER", "SINGLE_NODE_WRITER"),
    ("SINGLE_NODE_READER_ONLY", "SINGLE_NODE_READER_ONLY"),
    ("MULTI_NODE_READER_ONLY", "MULTI_NODE_READER_ONLY"),
    ("MULTI_NODE_SINGLE_WRITER", "MULTI_NODE_SINGLE_WRITER"),
    ("MULTI_NODE_MULTI_WRITER", "MULTI_NODE_MULTI_WRITER"),
];

pub(super) fn container(most: &Bounds) -> impl Fn(&Json) -> Read<ContainerDraft> {
    |value| {
        let mut it = Fields::of(value);
        let container = ContainerDraft {
            engine: it.or("type", Engine::Docker, choice(ENGINES)),
            docker: it.optional("docker", |value| docker(value, most)),
            volumes: it.or("volumes", Vec::new(), short_list(most.volumes, volume)),
            port_mappings: it.optional("portMappings", short_list(most.ports, port_mapping)),
            linux_info: it.optional("linuxInfo", linux_info),
        };
        it.end(container)
    }
}

fn docker(value: &Json, most: &Bounds) -> Read<DockerDraft> {
    let mut it = Fields::of(value);
    let docker = DockerDraft {
        image: it.required("image", filled),
        force_pull: it.or("forcePullImage", false, flag),
        privileged: it.or("privileged", false, flag),
        parameters: it.or("parameters", Vec::new(), list(parameter)),
        pull_secret: it.optional("pullConfig", |value| {
            let mut it = Fields::of(value);
            let secret = it.required("secret", filled);
            it.end(secret)
        }),
        credential: it.optional("credential", credential).is_some(),
        network: it.optional("network", choice(DOCKER_NETWORKS)),
        port_mappings: it.optional("portMappings", short_list(most.ports, port_mapping)),
    };
    it.end(docker)
}

fn parameter(value: &Json) -> Read<(String, String)> {
    let mut it = Fields::of(value);
    let parameter = (it.required("key", filled), it.required("value", text));
    it.end(parameter)
}

fn credential(value: &Json) -> Read<()> {
    let mut it = object(value)?;
    it.required("principal", text);
    let _ = it.optional("secret", text);
    it.end(())
}

fn port_mapping(value: &Json) -> Read<PortMapping> {
    let mut it = Fields::of(value);
    let mapping = PortMapping {
        container_port: it.or("containerPort", 0, port),
        host_port: it.optional("hostPort", port),
        service_port: it.or("servicePort", 0, port),
        protocol: it.or("protocol", Protocol::Tcp, choice(PROTOCOLS)),
        name: it.optional("name", port_name),
        labels: it.or("labels", Default::default(), table(text)),
        network_names: it.or("networkNames", Vec::new(), list(text)),
    };
    it.end(mapping)
}

fn linux_info(value: &Json) -> Read<LinuxInfo> {
    let mut it = object(value)?;
    let info = LinuxInfo {
        seccomp: it.optional("seccomp", |value| {
            let mut it = object(value)?;
            let profile = it.optional("profileName", text);
            let unconfined = it.or("unconfined", false, flag);
            it.end((profile, unconfined))
        }),
        ipc: it.optional("ipcInfo", |value| {
            let mut it = object(value)?;
            let is_private = it.required("mode", choice(IPC_MODES));
            let size = it.optional("shmSize", whole(0, i32::MAX.into()));
            it.end((is_private, size))
        }),
    };
    it.end(info)
}

/// A volume is what it has the fields for; without any of them it should have been one of the host.
fn volume(value: &Json) -> Read<VolumeDraft> {
    let kinds = [persistent_volume, external_volume, secret_volume];
    let read = kinds.iter().find_map(|read| read(value).ok());
    read.map_or_else(|| host_volume(value), Ok)
}

fn mounted(
    value: &Json,
    kind: impl FnOnce(&mut Fields) -> Option<VolumeKindDraft>,
) -> Read<VolumeDraft> {
    let mut it = Fields::of(value);
    let container_path = it.required("containerPath", filled);
    let kind = kind(&mut it);
    let read_only = match kind {
        Some(VolumeKindDraft::Secret(_)) => true,
        _ => it.required("mode", choice(READ_MODES)),
    };
    let kind = kind.unwrap_or(VolumeKindDraft::Host(String::new()));
    it.end(VolumeDraft {
        container_path,
        read_only,
        kind,
    })
}

fn host_volume(value: &Json) -> Read<VolumeDraft> {
    mounted(value, |it| {
        Some(VolumeKindDraft::Host(it.required("hostPath", filled)))
    })
}

fn secret_volume(value: &Json) -> Read<VolumeDraft> {
    mounted(value, |it| {
        Some(VolumeKindDraft::Secret(it.required("secret", filled)))
    })
}

fn persistent_volume(value: &Json) -> Read<VolumeDraft> {
    mounted(value, |it| it.must("persistent", persistent))
}

fn external_volume(value: &Json) -> Read<VolumeDraft> {
    mounted(value, |it| {
        it.must("external", |value| driver(value).or_else(|_| csi(value)))
    })
}

fn persistent(value: &Json) -> Read<VolumeKindDraft> {
    let size = || whole(0, i64::MAX);
    let mut it = Fields::of(value);
    let persistent = VolumeKindDraft::Persistent {
        kind: it.optional("type", choice(DISKS)),
        size: it.required("size", size()),
        max_size: it.optional("maxSize", size()),
        profile: it.optional("profileName", text),
        constraints: it.or("constraints", Vec::new(), list(list(text))),
    };
    it.end(persistent)
}

fn driver(value: &Json) -> Read<VolumeKindDraft> {
    let mut it = Fields::of(value);
    let driver = VolumeKindDraft::Driver {
        size: it.optional("size", whole(0, i64::MAX)),
        name: it.optional("name", text),
        provider: it.optional("provider", text),
        options: it.or("options", Default::default(), table(text)),
        shared: it.or("shared", false, flag),
    };
    it.end(driver)
}

fn csi(value: &Json) -> Read<VolumeKindDraft> {
    let mut it = object(value)?;
    it.required("provider", choice(&[("csi", ())]));
    let name = it.required("name", text);
    let options = it.must("options", csi_options);
    let csi = options.map(|options| Csi { name, ..options });
    it.end(VolumeKindDraft::Csi(csi.unwrap_or_default()))
}

fn csi_options(value: &Json) -> Read<Csi> {
    let mut it = Fields::of(value);
    let plugin = it.required("pluginName", filled);
    let capability = it.must("capability", |value| {
        let mut it = Fields::of(value);
        let csi = Csi {
            access_mode: it.required("accessMode", choice(ACCESS_MODES)).into(),
            block: it.required("accessType", choice(&[("block", true), ("mount", false)])),
            fs_type: it.optional("fsType", text),
            mount_flags: it.or("mountFlags", Vec::new(), list(text)),
            ..Csi::default()
        };
        it.end(csi)
    });
    let csi = Csi {
        plugin,
        stage_secrets: it.or("nodeStageSecret", Default::default(), table(text)),
        publish_secrets: it.or("nodePublishSecret", Default::default(), table(text)),
        context: it.or("volumeContext", Default::default(), table(text)),
        ..capability.unwrap_or_default()
    };
    it.end(csi)
}
