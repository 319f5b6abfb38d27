//! Serializes a pod as Marathon JSON.

use super::{
    enum_name, serialize_if_some, serialize_list_if_non_empty, serialize_map_if_non_empty,
    serialize_secrets, without_nulls,
};
use crate::definition::{
    App, CheckCommand, Endpoint, Pod, PodContainer, PodHealthCheck, PodImage, PodResources,
    PodVolume, UnhealthyStrategy, VolumeKind, VolumeMount,
    parse::{KILL_SELECTIONS, SCHEMES, UNHEALTHY_STRATEGIES},
};
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_json::{Value, json};

/// Serializes the fields of `app`, which has the pod part `pod`.
pub(super) fn serialize_pod<M: SerializeMap>(
    app: &App,
    pod: &Pod,
    map: &mut M,
) -> Result<(), M::Error> {
    map.serialize_entry("id", &app.id)?;
    serialize_map_if_non_empty(map, "labels", &app.labels)?;
    map.serialize_entry("version", &app.version)?;
    serialize_if_some(map, "user", &app.user)?;
    serialize_map_if_non_empty(map, "environment", &app.env)?;
    map.serialize_entry("containers", &pod.containers)?;
    serialize_secrets(map, &app.secrets)?;
    serialize_list_if_non_empty(map, "volumes", &pod.volumes)?;
    if !pod.implicit_network {
        map.serialize_entry("networks", &app.networks)?;
    }
    let scaling = json!({"kind": "fixed", "instances": app.instances});
    map.serialize_entry("scaling", &scaling)?;
    map.serialize_entry("scheduling", &scheduling_json(app, pod))?;
    serialize_if_some(map, "executorResources", &app.executor_resources)?;
    map.serialize_entry("role", &app.role)?;
    serialize_if_some(map, "linuxInfo", &pod.linux_info)?;
    serialize_if_some(map, "legacySharedCgroups", &pod.legacy_shared_cgroups)?;
    serialize_if_some(map, "autoscale", &app.autoscale)?;
    serialize_if_some(map, "daemon", &app.daemon.then_some(true))
}

fn scheduling_json(app: &App, pod: &Pod) -> Value {
    let constraints = app.constraints.iter().map(|it| {
        let operator = it.operator.as_str();
        without_nulls(json!({"fieldName": it.field, "operator": operator, "value": it.value}))
    });
    let constraints = (!app.constraints.is_empty()).then(|| Value::from_iter(constraints));
    let unhealthy = Some(app.unhealthy).filter(|it| *it != UnhealthyStrategy::default());
    without_nulls(json!({
        "backoff": {
            "backoff": pod.backoff.seconds,
            "backoffFactor": pod.backoff.factor,
            "maxLaunchDelay": pod.backoff.max_seconds,
        },
        "upgrade": app.upgrade,
        "placement": without_nulls(json!({
            "constraints": constraints,
            "acceptedResourceRoles": app.accepted_resource_roles,
        })),
        "killSelection": enum_name(KILL_SELECTIONS, app.kill_selection),
        "unreachableStrategy": app.unreachable,
        "unhealthyStrategy": unhealthy.map(|it| enum_name(UNHEALTHY_STRATEGIES, it)),
    }))
}

fn exec_json(command: &CheckCommand, override_entrypoint: Option<bool>) -> Value {
    let command = match command {
        CheckCommand::Shell(line) => json!({"shell": line}),
        CheckCommand::Argv(argv) => json!({"argv": argv}),
    };
    without_nulls(json!({"command": command, "overrideEntrypoint": override_entrypoint}))
}

impl Serialize for PodContainer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let exec = (self.command.as_ref()).map(|it| exec_json(it, self.override_entrypoint));
        let lifecycle = |seconds| without_nulls(json!({"killGracePeriodSeconds": seconds}));
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("name", &self.name)?;
        serialize_if_some(&mut map, "exec", &exec)?;
        map.serialize_entry("resources", &self.resources)?;
        serialize_if_some(&mut map, "resourceLimits", &self.resource_limits)?;
        serialize_list_if_non_empty(&mut map, "endpoints", &self.endpoints)?;
        serialize_if_some(&mut map, "linuxInfo", &self.linux_info)?;
        serialize_if_some(&mut map, "image", &self.image)?;
        serialize_map_if_non_empty(&mut map, "environment", &self.env)?;
        serialize_if_some(&mut map, "user", &self.user)?;
        serialize_if_some(&mut map, "healthCheck", &self.health_check)?;
        serialize_list_if_non_empty(&mut map, "volumeMounts", &self.volume_mounts)?;
        serialize_list_if_non_empty(&mut map, "artifacts", &self.artifacts)?;
        serialize_map_if_non_empty(&mut map, "labels", &self.labels)?;
        serialize_if_some(&mut map, "lifecycle", &self.lifecycle.map(lifecycle))?;
        serialize_if_some(&mut map, "tty", &self.tty)?;
        map.end()
    }
}

impl Serialize for PodResources {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        json!({"cpus": self.cpus, "mem": self.mem, "disk": self.disk, "gpus": self.gpus})
            .serialize(serializer)
    }
}

impl Serialize for Endpoint {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("name", &self.name)?;
        serialize_if_some(&mut map, "containerPort", &self.container_port)?;
        serialize_if_some(&mut map, "hostPort", &self.host_port)?;
        serialize_list_if_non_empty(&mut map, "protocol", &self.protocols)?;
        serialize_map_if_non_empty(&mut map, "labels", &self.labels)?;
        serialize_list_if_non_empty(&mut map, "networkNames", &self.network_names)?;
        map.end()
    }
}

impl Serialize for PodImage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let pull_config = self.pull_secret.as_ref().map(|it| json!({"secret": it}));
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("kind", "DOCKER")?;
        map.serialize_entry("id", &self.id)?;
        serialize_if_some(&mut map, "pullConfig", &pull_config)?;
        serialize_if_some(&mut map, "forcePull", &self.force_pull)?;
        serialize_map_if_non_empty(&mut map, "labels", &self.labels)?;
        map.end()
    }
}

impl Serialize for PodHealthCheck {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let http = self.http.as_ref().map(|it| {
            let scheme = enum_name(SCHEMES, it.scheme);
            without_nulls(json!({"endpoint": it.endpoint, "path": it.path, "scheme": scheme}))
        });
        let check = json!({
            "http": http,
            "tcp": self.tcp.as_ref().map(|it| json!({"endpoint": it})),
            "exec": self.exec.as_ref().map(|it| exec_json(it, None)),
            "gracePeriodSeconds": self.grace_seconds,
            "intervalSeconds": self.interval_seconds,
            "maxConsecutiveFailures": self.max_failures,
            "timeoutSeconds": self.timeout_seconds,
            "delaySeconds": self.delay_seconds,
        });
        without_nulls(check).serialize(serializer)
    }
}

impl Serialize for PodVolume {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("name", &self.name)?;
        match &self.kind {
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
        json!({"name": self.name, "mountPath": self.mount_path, "readOnly": self.read_only})
            .serialize(serializer)
    }
}
