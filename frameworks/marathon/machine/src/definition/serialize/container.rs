//! Containers, as clients read them.

use super::{sequence, some, table, word};
use crate::definition::{
    Container, Csi, Docker, External, LinuxInfo, Persistent, PortMapping, Volume, VolumeKind,
    parse::{DISKS, ENGINES, IPC_MODES, PROTOCOLS, READ_MODES},
};
use serde::{Serialize, Serializer, ser::SerializeMap};
use std::collections::BTreeMap;

impl Serialize for Container {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        map.serialize_entry("type", word(ENGINES, self.engine))?;
        some(&mut map, "docker", &self.docker)?;
        some(&mut map, "linuxInfo", &self.linux_info)?;
        map.serialize_entry("volumes", &self.volumes)?;
        some(&mut map, "portMappings", &self.port_mappings)?;
        map.end()
    }
}

impl Serialize for Docker {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        let secret = self.pull_secret.as_deref();
        some(
            &mut map,
            "pullConfig",
            &secret.map(|secret| Pull { secret }),
        )?;
        map.serialize_entry("forcePullImage", &self.force_pull)?;
        map.serialize_entry("image", &self.image)?;
        map.serialize_entry("parameters", &Parameters(&self.parameters))?;
        map.serialize_entry("privileged", &self.privileged)?;
        map.end()
    }
}

#[derive(Serialize)]
struct Pull<'a> {
    secret: &'a str,
}

struct Parameters<'a>(&'a [(String, String)]);

#[derive(Serialize)]
struct Parameter<'a> {
    key: &'a str,
    value: &'a str,
}

impl Serialize for Parameters<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        sequence(
            to,
            self.0.iter().map(|(key, value)| Parameter { key, value }),
        )
    }
}

impl Serialize for PortMapping {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        map.serialize_entry("containerPort", &self.container_port)?;
        some(&mut map, "hostPort", &self.host_port)?;
        map.serialize_entry("labels", &self.labels)?;
        some(&mut map, "name", &self.name)?;
        map.serialize_entry("protocol", word(PROTOCOLS, self.protocol))?;
        map.serialize_entry("servicePort", &self.service_port)?;
        super::filled(&mut map, "networkNames", &self.network_names)?;
        map.end()
    }
}

impl Serialize for LinuxInfo {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Seccomp<'a> {
            #[serde(skip_serializing_if = "Option::is_none")]
            profile_name: Option<&'a str>,
            unconfined: bool,
        }
        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Ipc {
            mode: &'static str,
            #[serde(skip_serializing_if = "Option::is_none")]
            shm_size: Option<u32>,
        }
        let seccomp = self.seccomp.as_ref().map(|(profile, unconfined)| Seccomp {
            profile_name: profile.as_deref(),
            unconfined: *unconfined,
        });
        let ipc = self.ipc.map(|(is_private, shm_size)| Ipc {
            mode: word(IPC_MODES, is_private),
            shm_size,
        });
        let mut map = to.serialize_map(None)?;
        some(&mut map, "seccomp", &seccomp)?;
        some(&mut map, "ipcInfo", &ipc)?;
        map.end()
    }
}

impl Serialize for Volume {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        map.serialize_entry("containerPath", &self.container_path)?;
        match &self.kind {
            VolumeKind::Host(path) => map.serialize_entry("hostPath", path)?,
            VolumeKind::Persistent(persistent) => map.serialize_entry("persistent", persistent)?,
            VolumeKind::External(external) => map.serialize_entry("external", external)?,
            VolumeKind::Secret(secret) => map.serialize_entry("secret", secret)?,
        }
        if !matches!(self.kind, VolumeKind::Secret(_)) {
            map.serialize_entry("mode", word(READ_MODES, self.read_only))?;
        }
        map.end()
    }
}

impl Serialize for Persistent {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let constraints = self.constraints.iter().map(|it| it.parts().collect());
        let mut map = to.serialize_map(None)?;
        map.serialize_entry("type", word(DISKS, self.kind))?;
        map.serialize_entry("size", &self.size)?;
        some(&mut map, "maxSize", &self.max_size)?;
        some(&mut map, "profileName", &self.profile)?;
        map.serialize_entry("constraints", &constraints.collect::<Vec<Vec<&str>>>())?;
        map.end()
    }
}

impl Serialize for External {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        match self {
            External::Driver {
                size,
                name,
                options,
                shared,
            } => {
                some(&mut map, "size", size)?;
                map.serialize_entry("name", name)?;
                map.serialize_entry("provider", "dvdi")?;
                table(&mut map, "options", options)?;
                map.serialize_entry("shared", shared)?;
            }
            External::Csi(csi) => {
                map.serialize_entry("name", &csi.name)?;
                map.serialize_entry("provider", "csi")?;
                map.serialize_entry("options", &CsiOptions::from(csi))?;
            }
        }
        map.end()
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CsiOptions<'a> {
    plugin_name: &'a str,
    capability: Capability<'a>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    node_stage_secret: &'a BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    node_publish_secret: &'a BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    volume_context: &'a BTreeMap<String, String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Capability<'a> {
    access_mode: &'a str,
    access_type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    fs_type: Option<&'a str>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    mount_flags: &'a [String],
}

impl<'a> From<&'a Csi> for CsiOptions<'a> {
    fn from(csi: &'a Csi) -> Self {
        CsiOptions {
            plugin_name: &csi.plugin,
            capability: Capability {
                access_mode: &csi.access_mode,
                access_type: if csi.block { "block" } else { "mount" },
                fs_type: csi.fs_type.as_deref(),
                mount_flags: &csi.mount_flags,
            },
            node_stage_secret: &csi.stage_secrets,
            node_publish_secret: &csi.publish_secrets,
            volume_context: &csi.context,
        }
    }
}
