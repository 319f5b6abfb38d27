//! Serializes the parts of a pod as Marathon JSON.

use super::{
    enum_name, serialize_if_some, serialize_list_if_non_empty, serialize_map_if_non_empty,
    without_nulls,
};
use crate::definition::{
    CheckCommand, Endpoint, PodBackoff, PodContainer, PodHealthCheck, PodHttpProbe, PodImage,
    PodResources, PodVolume, VolumeKind, VolumeMount, parse::SCHEMES,
};
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_json::{Value, json};

fn exec_json(command: &CheckCommand, override_entrypoint: Option<bool>) -> Value {
    let command = match command {
        CheckCommand::Shell(line) => json!({"shell": line}),
        CheckCommand::Argv(argv) => json!({"argv": argv}),
    };
    without_nulls(json!({"command": command, "overrideEntrypoint": override_entrypoint}))
}

impl Serialize for PodContainer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let PodContainer {
            name,
            command,
            override_entrypoint,
            resources,
            resource_limits,
            endpoints,
            image,
            env,
            user,
            health_check,
            volume_mounts,
            artifacts,
            labels,
            lifecycle,
            tty,
            linux_info,
        } = self;
        let exec = command
            .as_ref()
            .map(|it| exec_json(it, *override_entrypoint));
        let lifecycle_json = |seconds| without_nulls(json!({"killGracePeriodSeconds": seconds}));
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("name", name)?;
        serialize_if_some(&mut map, "exec", &exec)?;
        map.serialize_entry("resources", resources)?;
        serialize_if_some(&mut map, "resourceLimits", resource_limits)?;
        serialize_list_if_non_empty(&mut map, "endpoints", endpoints)?;
        serialize_if_some(&mut map, "linuxInfo", linux_info)?;
        serialize_if_some(&mut map, "image", image)?;
        serialize_map_if_non_empty(&mut map, "environment", env)?;
        serialize_if_some(&mut map, "user", user)?;
        serialize_if_some(&mut map, "healthCheck", health_check)?;
        serialize_list_if_non_empty(&mut map, "volumeMounts", volume_mounts)?;
        serialize_list_if_non_empty(&mut map, "artifacts", artifacts)?;
        serialize_map_if_non_empty(&mut map, "labels", labels)?;
        serialize_if_some(&mut map, "lifecycle", &lifecycle.map(lifecycle_json))?;
        serialize_if_some(&mut map, "tty", tty)?;
        map.end()
    }
}

impl Serialize for PodResources {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let PodResources {
            cpus,
            mem,
            disk,
            gpus,
        } = self;
        json!({"cpus": cpus, "mem": mem, "disk": disk, "gpus": gpus}).serialize(serializer)
    }
}

impl Serialize for Endpoint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Endpoint {
            name,
            container_port,
            host_port,
            protocols,
            labels,
            network_names,
        } = self;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("name", name)?;
        serialize_if_some(&mut map, "containerPort", container_port)?;
        serialize_if_some(&mut map, "hostPort", host_port)?;
        serialize_list_if_non_empty(&mut map, "protocol", protocols)?;
        serialize_map_if_non_empty(&mut map, "labels", labels)?;
        serialize_list_if_non_empty(&mut map, "networkNames", network_names)?;
        map.end()
    }
}

impl Serialize for PodImage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let PodImage {
            id,
            force_pull,
            pull_secret,
            labels,
        } = self;
        let pull_config = pull_secret.as_ref().map(|it| json!({"secret": it}));
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("kind", "DOCKER")?;
        map.serialize_entry("id", id)?;
        serialize_if_some(&mut map, "pullConfig", &pull_config)?;
        serialize_if_some(&mut map, "forcePull", force_pull)?;
        serialize_map_if_non_empty(&mut map, "labels", labels)?;
        map.end()
    }
}

impl Serialize for PodHealthCheck {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let PodHealthCheck {
            http,
            tcp,
            exec,
            grace_seconds,
            interval_seconds,
            max_failures,
            timeout_seconds,
            delay_seconds,
        } = self;
        let http = http.as_ref().map(|probe| {
            let PodHttpProbe {
                endpoint,
                path,
                scheme,
            } = probe;
            let scheme = enum_name(SCHEMES, *scheme);
            without_nulls(json!({"endpoint": endpoint, "path": path, "scheme": scheme}))
        });
        let check = json!({
            "http": http,
            "tcp": tcp.as_ref().map(|it| json!({"endpoint": it})),
            "exec": exec.as_ref().map(|it| exec_json(it, None)),
            "gracePeriodSeconds": grace_seconds,
            "intervalSeconds": interval_seconds,
            "maxConsecutiveFailures": max_failures,
            "timeoutSeconds": timeout_seconds,
            "delaySeconds": delay_seconds,
        });
        without_nulls(check).serialize(serializer)
    }
}

impl Serialize for PodVolume {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let PodVolume { name, kind } = self;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("name", name)?;
        match kind {
            Some(VolumeKind::Host(path)) => map.serialize_entry("host", path)?,
            Some(VolumeKind::Persistent(volume)) => map.serialize_entry("persistent", volume)?,
            Some(VolumeKind::External(volume)) => map.serialize_entry("external", volume)?,
            Some(VolumeKind::Secret(secret)) => map.serialize_entry("secret", secret)?,
            None => {}
        }
        map.end()
    }
}

impl Serialize for VolumeMount {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let VolumeMount {
            name,
            mount_path,
            read_only,
        } = self;
        json!({"name": name, "mountPath": mount_path, "readOnly": read_only}).serialize(serializer)
    }
}

impl Serialize for PodBackoff {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let PodBackoff {
            seconds,
            factor,
            max_seconds,
        } = self;
        json!({"backoff": seconds, "backoffFactor": factor, "maxLaunchDelay": max_seconds})
            .serialize(serializer)
    }
}
