//! Serializes the top-level fields of an [`App`], in the format of apps or of pods.

use super::{
    enum_name, serialize_if_some, serialize_list_if_non_empty, serialize_map_if_non_empty,
    without_nulls,
};
use crate::definition::{
    App, LaunchBackoffConfig, Pod, UnhealthyStrategy, VersionInfo,
    parse::{KILL_SELECTIONS, UNHEALTHY_STRATEGIES},
};
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tepui_workload::constraint::Constraint;

impl Serialize for App {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        match &self.pod {
            Some(pod) => serialize_pod(self, pod, &mut map)?,
            None => self.serialize_fields(&mut map)?,
        }
        map.end()
    }
}

impl App {
    /// Serializes the app's fields into `map`, to which the caller may add others. For a pod, these
    /// are the fields that it shares with apps.
    ///
    /// # Errors
    /// Propagates serializer errors.
    pub fn serialize_fields<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        let App {
            id,
            cmd,
            args,
            user,
            env,
            instances,
            daemon,
            priority,
            autoscale,
            cpus,
            mem,
            disk,
            gpus,
            hardware,
            resource_limits,
            executor,
            executor_resources,
            constraints,
            accepted_resource_roles,
            role,
            fetch,
            networks,
            port_definitions,
            require_ports,
            container,
            backoff,
            health_checks,
            readiness_checks,
            check,
            kill_grace_seconds,
            dependencies,
            upgrade,
            unreachable,
            unhealthy,
            kill_selection,
            labels,
            secrets,
            tty,
            version,
            version_info,
            // Written by `serialize_extensions`.
            stateful: _,
            short_names: _,
            files: _,
            pre_deploy: _,
            routes: _,
            // Written by `serialize_pod`.
            pod: _,
        } = self;
        let LaunchBackoffConfig {
            seconds,
            factor,
            max_seconds,
        } = backoff;
        map.serialize_entry("id", id)?;
        serialize_if_some(map, "acceptedResourceRoles", accepted_resource_roles)?;
        serialize_list_if_non_empty(map, "args", args)?;
        map.serialize_entry("backoffFactor", factor)?;
        map.serialize_entry("backoffSeconds", seconds)?;
        serialize_if_some(map, "cmd", cmd)?;
        if !constraints.is_empty() {
            let parts = constraints
                .iter()
                .map(|constraint| constraint.parts().collect());
            map.serialize_entry("constraints", &parts.collect::<Vec<Vec<&str>>>())?;
        }
        serialize_if_some(map, "container", container)?;
        map.serialize_entry("cpus", cpus)?;
        serialize_list_if_non_empty(map, "dependencies", dependencies)?;
        map.serialize_entry("disk", disk)?;
        serialize_map_if_non_empty(map, "env", env)?;
        map.serialize_entry("executor", executor)?;
        serialize_if_some(map, "executorResources", executor_resources)?;
        serialize_list_if_non_empty(map, "fetch", fetch)?;
        serialize_list_if_non_empty(map, "healthChecks", health_checks)?;
        serialize_if_some(map, "check", check)?;
        map.serialize_entry("instances", instances)?;
        map.serialize_entry("labels", labels)?;
        map.serialize_entry("maxLaunchDelaySeconds", max_seconds)?;
        map.serialize_entry("mem", mem)?;
        map.serialize_entry("gpus", gpus)?;
        map.serialize_entry("networks", networks)?;
        serialize_if_some(map, "portDefinitions", port_definitions)?;
        serialize_list_if_non_empty(map, "readinessChecks", readiness_checks)?;
        if self.is_resident() {
            map.serialize_entry("residency", &ResidencyJson::DEFAULT)?;
        }
        serialize_if_some(map, "resourceLimits", resource_limits)?;
        map.serialize_entry("requirePorts", require_ports)?;
        serialize_secrets(map, secrets)?;
        serialize_if_some(map, "taskKillGracePeriodSeconds", kill_grace_seconds)?;
        map.serialize_entry("upgradeStrategy", upgrade)?;
        serialize_if_some(map, "user", user)?;
        map.serialize_entry("version", version)?;
        if *version_info != VersionInfo::default() {
            map.serialize_entry("versionInfo", version_info)?;
        }
        map.serialize_entry("killSelection", enum_name(KILL_SELECTIONS, *kill_selection))?;
        map.serialize_entry("unreachableStrategy", unreachable)?;
        serialize_if_some(map, "tty", tty)?;
        map.serialize_entry("role", role)?;
        if *unhealthy != UnhealthyStrategy::default() {
            map.serialize_entry(
                "unhealthyStrategy",
                enum_name(UNHEALTHY_STRATEGIES, *unhealthy),
            )?;
        }
        if *daemon {
            map.serialize_entry("daemon", &true)?;
        }
        serialize_if_some(map, "priority", &(*priority != 0).then_some(priority))?;
        hardware.serialize_into(map)?;
        serialize_if_some(map, "autoscale", autoscale)?;
        serialize_extensions(self, map)
    }
}

/// Serializes the fields of Tepui that end both apps and pods.
fn serialize_extensions<M: SerializeMap>(app: &App, map: &mut M) -> Result<(), M::Error> {
    serialize_if_some(map, "stateful", &app.stateful.then_some(true))?;
    serialize_if_some(map, "shortNames", &app.short_names)?;
    serialize_list_if_non_empty(map, "files", &app.files)?;
    serialize_if_some(map, "preDeploy", &app.pre_deploy)?;
    serialize_list_if_non_empty(map, "routes", &app.routes)
}

fn serialize_secrets<M: SerializeMap>(
    map: &mut M,
    secrets: &BTreeMap<String, String>,
) -> Result<(), M::Error> {
    let sources = secrets.iter();
    let sources = sources.map(|(name, source)| (name.clone(), SecretSourceJson { source }));
    serialize_map_if_non_empty(map, "secrets", &sources.collect())
}

/// Serializes the fields of `app`, which has the pod part `pod`.
fn serialize_pod<M: SerializeMap>(app: &App, pod: &Pod, map: &mut M) -> Result<(), M::Error> {
    let App {
        id,
        user,
        env,
        instances,
        daemon,
        priority,
        autoscale,
        executor_resources,
        constraints,
        accepted_resource_roles,
        role,
        networks,
        upgrade,
        unreachable,
        unhealthy,
        kill_selection,
        labels,
        secrets,
        version,
        // Written by `serialize_extensions`.
        stateful: _,
        short_names: _,
        files: _,
        pre_deploy: _,
        routes: _,
        // Derived from `pod`.
        pod: _,
        cpus: _,
        mem: _,
        disk: _,
        gpus: _,
        hardware,
        port_definitions: _,
        require_ports: _,
        container: _,
        backoff: _,
        health_checks: _,
        kill_grace_seconds: _,
        // Stored beside the definition.
        version_info: _,
        // Only apps have these.
        cmd: _,
        args: _,
        executor: _,
        fetch: _,
        resource_limits: _,
        readiness_checks: _,
        check: _,
        dependencies: _,
        tty: _,
    } = app;
    let Pod {
        containers,
        volumes,
        linux_info,
        legacy_shared_cgroups,
        backoff,
        implicit_network,
    } = pod;
    let has_constraints = !constraints.is_empty();
    let constraints =
        has_constraints.then(|| Value::from_iter(constraints.iter().map(pod_constraint)));
    let unhealthy = (*unhealthy != UnhealthyStrategy::default())
        .then(|| enum_name(UNHEALTHY_STRATEGIES, *unhealthy));
    let scheduling = without_nulls(json!({
        "backoff": backoff,
        "upgrade": upgrade,
        "placement": without_nulls(json!({
            "constraints": constraints,
            "acceptedResourceRoles": accepted_resource_roles,
        })),
        "killSelection": enum_name(KILL_SELECTIONS, *kill_selection),
        "unreachableStrategy": unreachable,
        "unhealthyStrategy": unhealthy,
    }));
    map.serialize_entry("id", id)?;
    serialize_map_if_non_empty(map, "labels", labels)?;
    map.serialize_entry("version", version)?;
    serialize_if_some(map, "user", user)?;
    serialize_map_if_non_empty(map, "environment", env)?;
    map.serialize_entry("containers", containers)?;
    serialize_secrets(map, secrets)?;
    serialize_list_if_non_empty(map, "volumes", volumes)?;
    if !*implicit_network {
        map.serialize_entry("networks", networks)?;
    }
    let scaling = json!({"kind": "fixed", "instances": instances});
    map.serialize_entry("scaling", &scaling)?;
    map.serialize_entry("scheduling", &scheduling)?;
    serialize_if_some(map, "executorResources", executor_resources)?;
    map.serialize_entry("role", role)?;
    serialize_if_some(map, "linuxInfo", linux_info)?;
    serialize_if_some(map, "legacySharedCgroups", legacy_shared_cgroups)?;
    serialize_if_some(map, "priority", &(*priority != 0).then_some(priority))?;
    hardware.serialize_into(map)?;
    serialize_if_some(map, "autoscale", autoscale)?;
    serialize_if_some(map, "daemon", &daemon.then_some(true))?;
    serialize_extensions(app, map)
}

fn pod_constraint(constraint: &Constraint) -> Value {
    let Constraint {
        field,
        operator,
        value,
    } = constraint;
    without_nulls(json!({"fieldName": field, "operator": operator.as_str(), "value": value}))
}

/// The constant `residency` object that Marathon reports for every resident app.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ResidencyJson {
    relaunch_escalation_timeout_seconds: u32,
    task_lost_behavior: &'static str,
}

impl ResidencyJson {
    const DEFAULT: ResidencyJson = ResidencyJson {
        relaunch_escalation_timeout_seconds: 3600,
        task_lost_behavior: "WAIT_FOREVER",
    };
}

#[derive(Serialize)]
struct SecretSourceJson<'a> {
    source: &'a str,
}
