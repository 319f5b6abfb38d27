//! Serializes an app's `container` as Marathon JSON.

use super::{enum_name, serialize_if_some, serialize_iter, serialize_map_if_non_empty};
use crate::definition::{
    Container, CsiVolumeSpec, DockerSpec, ExternalVolume, LinuxInfo, PersistentVolume, PortMapping,
    Volume, VolumeKind,
    parse::{DISK_TYPES, ENGINES, IPC_MODES, PROTOCOLS, VOLUME_MODES},
};
use serde::{Serialize, Serializer, ser::SerializeMap};
use std::collections::BTreeMap;

impl Serialize for Container {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Container {
            engine,
            docker,
            volumes,
            port_mappings,
            linux_info,
        } = self;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("type", enum_name(ENGINES, *engine))?;
        serialize_if_some(&mut map, "docker", docker)?;
        serialize_if_some(&mut map, "linuxInfo", linux_info)?;
        map.serialize_entry("volumes", volumes)?;
        serialize_if_some(&mut map, "portMappings", port_mappings)?;
        map.end()
    }
}

impl Serialize for DockerSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let DockerSpec {
            image,
            force_pull,
            privileged,
            parameters,
            pull_secret,
        } = self;
        let mut map = serializer.serialize_map(None)?;
        let secret = pull_secret.as_deref();
        serialize_if_some(
            &mut map,
            "pullConfig",
            &secret.map(|secret| PullConfigJson { secret }),
        )?;
        map.serialize_entry("forcePullImage", force_pull)?;
        map.serialize_entry("image", image)?;
        map.serialize_entry("parameters", &DockerParametersJson(parameters))?;
        map.serialize_entry("privileged", privileged)?;
        map.end()
    }
}

#[derive(Serialize)]
struct PullConfigJson<'a> {
    secret: &'a str,
}

struct DockerParametersJson<'a>(&'a [(String, String)]);

#[derive(Serialize)]
struct DockerParameterJson<'a> {
    key: &'a str,
    value: &'a str,
}

impl Serialize for DockerParametersJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serialize_iter(
            serializer,
            self.0
                .iter()
                .map(|(key, value)| DockerParameterJson { key, value }),
        )
    }
}

impl Serialize for PortMapping {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let PortMapping {
            container_port,
            host_port,
            service_port,
            protocol,
            name,
            labels,
            network_names,
        } = self;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("containerPort", container_port)?;
        serialize_if_some(&mut map, "hostPort", host_port)?;
        map.serialize_entry("labels", labels)?;
        serialize_if_some(&mut map, "name", name)?;
        map.serialize_entry("protocol", enum_name(PROTOCOLS, *protocol))?;
        map.serialize_entry("servicePort", service_port)?;
        super::serialize_list_if_non_empty(&mut map, "networkNames", network_names)?;
        map.end()
    }
}

impl Serialize for LinuxInfo {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let LinuxInfo { seccomp, ipc } = self;
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct SeccompJson<'a> {
            #[serde(skip_serializing_if = "Option::is_none")]
            profile_name: Option<&'a str>,
            unconfined: bool,
        }
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct IpcInfoJson {
            mode: &'static str,
            #[serde(skip_serializing_if = "Option::is_none")]
            shm_size: Option<u32>,
        }
        let seccomp = seccomp.as_ref().map(|(profile, unconfined)| SeccompJson {
            profile_name: profile.as_deref(),
            unconfined: *unconfined,
        });
        let ipc = ipc.map(|(is_private, shm_size)| IpcInfoJson {
            mode: enum_name(IPC_MODES, is_private),
            shm_size,
        });
        let mut map = serializer.serialize_map(None)?;
        serialize_if_some(&mut map, "seccomp", &seccomp)?;
        serialize_if_some(&mut map, "ipcInfo", &ipc)?;
        map.end()
    }
}

impl Serialize for Volume {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Volume {
            container_path,
            read_only,
            kind,
        } = self;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("containerPath", container_path)?;
        match kind {
            VolumeKind::Host(path) => map.serialize_entry("hostPath", path)?,
            VolumeKind::Persistent(persistent) => map.serialize_entry("persistent", persistent)?,
            VolumeKind::External(external) => map.serialize_entry("external", external)?,
            VolumeKind::Secret(secret) => map.serialize_entry("secret", secret)?,
        }
        if !matches!(kind, VolumeKind::Secret(_)) {
            map.serialize_entry("mode", enum_name(VOLUME_MODES, *read_only))?;
        }
        map.end()
    }
}

impl Serialize for PersistentVolume {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let PersistentVolume {
            kind,
            size,
            max_size,
            profile,
            constraints,
            backup,
        } = self;
        let constraints = constraints.iter().map(|it| it.parts().collect());
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("type", enum_name(DISK_TYPES, *kind))?;
        map.serialize_entry("size", size)?;
        serialize_if_some(&mut map, "maxSize", max_size)?;
        serialize_if_some(&mut map, "profileName", profile)?;
        map.serialize_entry("constraints", &constraints.collect::<Vec<Vec<&str>>>())?;
        serialize_if_some(&mut map, "backup", backup)?;
        map.end()
    }
}

impl Serialize for ExternalVolume {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        match self {
            ExternalVolume::Driver {
                size,
                name,
                options,
                shared,
            } => {
                serialize_if_some(&mut map, "size", size)?;
                map.serialize_entry("name", name)?;
                map.serialize_entry("provider", "dvdi")?;
                serialize_map_if_non_empty(&mut map, "options", options)?;
                map.serialize_entry("shared", shared)?;
            }
            ExternalVolume::Csi(csi) => {
                map.serialize_entry("name", &csi.name)?;
                map.serialize_entry("provider", "csi")?;
                map.serialize_entry("options", &CsiOptionsJson::from(csi))?;
            }
        }
        map.end()
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CsiOptionsJson<'a> {
    plugin_name: &'a str,
    capability: CsiCapabilityJson<'a>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    node_stage_secret: &'a BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    node_publish_secret: &'a BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    volume_context: &'a BTreeMap<String, String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CsiCapabilityJson<'a> {
    access_mode: &'a str,
    access_type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    fs_type: Option<&'a str>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    mount_flags: &'a [String],
}

impl<'a> From<&'a CsiVolumeSpec> for CsiOptionsJson<'a> {
    fn from(csi: &'a CsiVolumeSpec) -> Self {
        let CsiVolumeSpec {
            plugin,
            access_mode,
            block,
            fs_type,
            mount_flags,
            stage_secrets,
            publish_secrets,
            context,
            // Written beside the options.
            name: _,
        } = csi;
        CsiOptionsJson {
            plugin_name: plugin,
            capability: CsiCapabilityJson {
                access_mode,
                access_type: if *block { "block" } else { "mount" },
                fs_type: fs_type.as_deref(),
                mount_flags,
            },
            node_stage_secret: stage_secrets,
            node_publish_secret: publish_secrets,
            volume_context: context,
        }
    }
}
