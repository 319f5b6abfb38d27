//! Parses an app's `container` into a draft.

use super::{PROTOCOLS, ParseLimits, parse_port, parse_port_name};
use crate::OrderedJson;
use crate::definition::{
    ContainerEngine, CsiVolumeSpec, LinuxInfo, PersistentDiskType, PortMapping, Protocol,
    draft::{ContainerDraft, DockerDraft, LegacyDockerNetwork, VolumeDraft, VolumeKindDraft},
    json::{
        ObjectParser, ParseResult, boolean, bounded_list, integer, list, map_of, non_empty_string,
        object, one_of, parse_error, string,
    },
};
use tepui_workload::backup_policy::{BackupPolicy, DEFAULT_KEEP, MAX_KEEP};

pub(crate) const ENGINES: &[(&str, ContainerEngine)] = &[
    ("MESOS", ContainerEngine::Mesos),
    ("DOCKER", ContainerEngine::Docker),
];

const DOCKER_NETWORKS: &[(&str, LegacyDockerNetwork)] = &[
    ("BRIDGE", LegacyDockerNetwork::Bridge),
    ("HOST", LegacyDockerNetwork::Host),
    ("NONE", LegacyDockerNetwork::None),
    ("USER", LegacyDockerNetwork::User),
];

/// Maps a volume's `mode` to whether it is read-only.
pub(crate) const VOLUME_MODES: &[(&str, bool)] = &[("RO", true), ("RW", false)];

/// Maps the IPC `mode` to whether the namespace is private.
pub(crate) const IPC_MODES: &[(&str, bool)] = &[("PRIVATE", true), ("SHARE_PARENT", false)];

pub(crate) const DISK_TYPES: &[(&str, PersistentDiskType)] = &[
    ("root", PersistentDiskType::Root),
    ("path", PersistentDiskType::Path),
    ("mount", PersistentDiskType::Mount),
];

const ACCESS_MODES: &[(&str, &str)] = &[
    ("SINGLE_NODE_WRITER", "SINGLE_NODE_WRITER"),
    ("SINGLE_NODE_READER_ONLY", "SINGLE_NODE_READER_ONLY"),
    ("MULTI_NODE_READER_ONLY", "MULTI_NODE_READER_ONLY"),
    ("MULTI_NODE_SINGLE_WRITER", "MULTI_NODE_SINGLE_WRITER"),
    ("MULTI_NODE_MULTI_WRITER", "MULTI_NODE_MULTI_WRITER"),
];

pub(super) fn container_parser(
    limits: &ParseLimits,
) -> impl Fn(&OrderedJson) -> ParseResult<ContainerDraft> {
    |value| {
        let mut fields = ObjectParser::new(value);
        let container = ContainerDraft {
            engine: fields.with_default("type", ContainerEngine::Docker, one_of(ENGINES)),
            docker: fields.optional("docker", |value| parse_docker(value, limits)),
            volumes: fields.with_default(
                "volumes",
                Vec::new(),
                bounded_list(limits.max_volumes, parse_volume),
            ),
            port_mappings: fields.optional(
                "portMappings",
                bounded_list(limits.max_ports, parse_port_mapping),
            ),
            linux_info: fields.optional("linuxInfo", parse_linux_info),
        };
        fields.finish(container)
    }
}

fn parse_docker(value: &OrderedJson, limits: &ParseLimits) -> ParseResult<DockerDraft> {
    let mut fields = ObjectParser::new(value);
    let docker = DockerDraft {
        image: fields.required("image", non_empty_string),
        force_pull: fields.with_default("forcePullImage", false, boolean),
        privileged: fields.with_default("privileged", false, boolean),
        parameters: fields.with_default("parameters", Vec::new(), list(parse_parameter)),
        pull_secret: fields.optional("pullConfig", |value| {
            let mut fields = ObjectParser::new(value);
            let secret = fields.required("secret", non_empty_string);
            fields.finish(secret)
        }),
        credential: fields.optional("credential", parse_credential).is_some(),
        network: fields.optional("network", one_of(DOCKER_NETWORKS)),
        port_mappings: fields.optional(
            "portMappings",
            bounded_list(limits.max_ports, parse_port_mapping),
        ),
    };
    fields.finish(docker)
}

fn parse_parameter(value: &OrderedJson) -> ParseResult<(String, String)> {
    let mut fields = ObjectParser::new(value);
    let parameter = (
        fields.required("key", non_empty_string),
        fields.required("value", string),
    );
    fields.finish(parameter)
}

fn parse_credential(value: &OrderedJson) -> ParseResult<()> {
    let mut fields = object(value)?;
    fields.required("principal", string);
    let _ = fields.optional("secret", string);
    fields.finish(())
}

fn parse_port_mapping(value: &OrderedJson) -> ParseResult<PortMapping> {
    let mut fields = ObjectParser::new(value);
    let mapping = PortMapping {
        container_port: fields.with_default("containerPort", 0, parse_port),
        host_port: fields.optional("hostPort", parse_port),
        service_port: fields.with_default("servicePort", 0, parse_port),
        protocol: fields.with_default("protocol", Protocol::Tcp, one_of(PROTOCOLS)),
        name: fields.optional("name", parse_port_name),
        labels: fields.with_default("labels", Default::default(), map_of(string)),
        network_names: fields.with_default("networkNames", Vec::new(), list(string)),
    };
    fields.finish(mapping)
}

pub(super) fn parse_linux_info(value: &OrderedJson) -> ParseResult<LinuxInfo> {
    let mut fields = object(value)?;
    let info = LinuxInfo {
        seccomp: fields.optional("seccomp", |value| {
            let mut fields = object(value)?;
            let profile = fields.optional("profileName", string);
            let unconfined = fields.with_default("unconfined", false, boolean);
            fields.finish((profile, unconfined))
        }),
        ipc: fields.optional("ipcInfo", |value| {
            let mut fields = object(value)?;
            let is_private = fields.required("mode", one_of(IPC_MODES));
            let size = fields.optional("shmSize", integer(0, i32::MAX.into()));
            fields.finish((is_private, size))
        }),
    };
    fields.finish(info)
}

/// Parses a volume as the first kind whose fields it has. If none matches, it is parsed as a host
/// volume, and those errors are reported.
fn parse_volume(value: &OrderedJson) -> ParseResult<VolumeDraft> {
    // Otherwise a wrong `backup` would be reported as a missing `hostPath`.
    if value
        .get("persistent")
        .and_then(|persistent| persistent.get("backup"))
        .is_some()
    {
        return parse_persistent_volume(value);
    }
    let parsers = [
        parse_persistent_volume,
        parse_external_volume,
        parse_secret_volume,
    ];
    let read = parsers.iter().find_map(|read| read(value).ok());
    read.map_or_else(|| parse_host_volume(value), Ok)
}

fn parse_volume_with(
    value: &OrderedJson,
    kind: impl FnOnce(&mut ObjectParser) -> Option<VolumeKindDraft>,
) -> ParseResult<VolumeDraft> {
    let mut fields = ObjectParser::new(value);
    let container_path = fields.required("containerPath", non_empty_string);
    let kind = kind(&mut fields);
    let read_only = match kind {
        Some(VolumeKindDraft::Secret(_)) => true,
        _ => fields.required("mode", one_of(VOLUME_MODES)),
    };
    let kind = kind.unwrap_or(VolumeKindDraft::Host(String::new()));
    fields.finish(VolumeDraft {
        container_path,
        read_only,
        kind,
    })
}

fn parse_host_volume(value: &OrderedJson) -> ParseResult<VolumeDraft> {
    parse_volume_with(value, |fields| {
        Some(VolumeKindDraft::Host(
            fields.required("hostPath", non_empty_string),
        ))
    })
}

fn parse_secret_volume(value: &OrderedJson) -> ParseResult<VolumeDraft> {
    parse_volume_with(value, |fields| {
        Some(VolumeKindDraft::Secret(
            fields.required("secret", non_empty_string),
        ))
    })
}

fn parse_persistent_volume(value: &OrderedJson) -> ParseResult<VolumeDraft> {
    parse_volume_with(value, |fields| {
        fields.required_opt("persistent", parse_persistent)
    })
}

fn parse_external_volume(value: &OrderedJson) -> ParseResult<VolumeDraft> {
    parse_volume_with(value, |fields| {
        fields.required_opt("external", |value| {
            parse_dvdi_volume(value).or_else(|_| parse_csi_volume(value))
        })
    })
}

pub(super) fn parse_persistent(value: &OrderedJson) -> ParseResult<VolumeKindDraft> {
    let size = || integer(0, i64::MAX);
    let mut fields = ObjectParser::new(value);
    let persistent = VolumeKindDraft::Persistent {
        kind: fields.optional("type", one_of(DISK_TYPES)),
        size: fields.required("size", size()),
        max_size: fields.optional("maxSize", size()),
        profile: fields.optional("profileName", string),
        constraints: fields.with_default("constraints", Vec::new(), list(list(string))),
        backup: fields.optional("backup", parse_backup),
    };
    fields.finish(persistent)
}

fn parse_backup(value: &OrderedJson) -> ParseResult<BackupPolicy> {
    let mut fields = object(value)?;
    let policy = BackupPolicy {
        schedule: fields.required("schedule", string),
        keep: fields.with_default("keep", DEFAULT_KEEP, integer(1, MAX_KEEP.into())),
        command: fields.optional("command", string),
    };
    let policy = fields.finish(policy)?;
    match policy.validate() {
        Ok(()) => Ok(policy),
        Err(error) => parse_error(error.to_string()),
    }
}

pub(super) fn parse_dvdi_volume(value: &OrderedJson) -> ParseResult<VolumeKindDraft> {
    let mut fields = ObjectParser::new(value);
    let driver = VolumeKindDraft::Driver {
        size: fields.optional("size", integer(0, i64::MAX)),
        name: fields.optional("name", string),
        provider: fields.optional("provider", string),
        options: fields.with_default("options", Default::default(), map_of(string)),
        shared: fields.with_default("shared", false, boolean),
    };
    fields.finish(driver)
}

fn parse_csi_volume(value: &OrderedJson) -> ParseResult<VolumeKindDraft> {
    let mut fields = object(value)?;
    fields.required("provider", one_of(&[("csi", ())]));
    let name = fields.required("name", string);
    let options = fields.required_opt("options", parse_csi_options);
    let csi = options.map(|options| CsiVolumeSpec { name, ..options });
    fields.finish(VolumeKindDraft::Csi(csi.unwrap_or_default()))
}

fn parse_csi_options(value: &OrderedJson) -> ParseResult<CsiVolumeSpec> {
    let mut fields = ObjectParser::new(value);
    let plugin = fields.required("pluginName", non_empty_string);
    let capability = fields.required_opt("capability", |value| {
        let mut fields = ObjectParser::new(value);
        let csi = CsiVolumeSpec {
            access_mode: fields.required("accessMode", one_of(ACCESS_MODES)).into(),
            block: fields.required("accessType", one_of(&[("block", true), ("mount", false)])),
            fs_type: fields.optional("fsType", string),
            mount_flags: fields.with_default("mountFlags", Vec::new(), list(string)),
            ..CsiVolumeSpec::default()
        };
        fields.finish(csi)
    });
    let csi = CsiVolumeSpec {
        plugin,
        stage_secrets: fields.with_default("nodeStageSecret", Default::default(), map_of(string)),
        publish_secrets: fields.with_default(
            "nodePublishSecret",
            Default::default(),
            map_of(string),
        ),
        context: fields.with_default("volumeContext", Default::default(), map_of(string)),
        ..capability.unwrap_or_default()
    };
    fields.finish(csi)
}
