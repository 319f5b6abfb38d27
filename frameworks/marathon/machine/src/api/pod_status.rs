//! JSON forms of the state of pods and their instances.

use super::serialize::{LocalVolumeJson, app_instances, task_state};
use crate::{
    App, Instance, InstanceId, State,
    definition::{PodContainer, PodResources, without_nulls},
    instance::{Condition, ContainerTask},
};
use serde_json::{Value, json};
use tepui_framework_machine::Timestamp;

/// Returns a pod's definition with the state of its launched instances.
pub(super) fn pod_status_json(state: &State, pod: &App, now: Timestamp) -> Value {
    let launched =
        || app_instances(state, &pod.id).filter(|it| it.condition != Condition::Scheduled);
    let since = launched().map(|it| it.since).max().unwrap_or(now);
    let stable = launched().filter(|it| instance_state(it).0 == "STABLE");
    // A daemon has one instance for each eligible agent, whatever its count.
    let desired = if pod.daemon {
        app_instances(state, &pod.id).count()
    } else {
        pod.instances as usize
    };
    json!({
        "id": pod.id,
        "spec": pod,
        "status": if stable.count() >= desired { "STABLE" } else { "DEGRADED" },
        "statusSince": since,
        "instances": Value::from_iter(launched().map(instance_status_json)),
        "terminationHistory": Value::from_iter(last_termination_json(state, pod)),
        "lastUpdated": now,
        "lastChanged": since,
    })
}

/// Returns the pod's last task failure.
fn last_termination_json(state: &State, pod: &App) -> Option<Value> {
    let failure = state.failures.get(&pod.id)?;
    let (id, incarnation) = InstanceId::from_task_id(&failure.task_id)?;
    let mut instances = app_instances(state, &pod.id);
    let instance = instances.find(|it| it.id == id && it.incarnation == incarnation);
    // The start of a launch is forgotten with the next one.
    let started_at = instance.and_then(|it| it.started_at.or(it.staged_at));
    Some(json!({
        "instanceID": id.to_string(),
        "startedAt": started_at.unwrap_or(failure.failed_at),
        "terminatedAt": failure.failed_at,
        "message": failure.message,
        "containers": [{"containerId": failure.task_id, "lastKnownState": failure.state}],
    }))
}

/// Returns the result of a task's health check, once there is one.
fn health(instance: &Instance, task: &ContainerTask) -> Option<bool> {
    instance.container_health(&task.name)?.alive
}

/// Returns the definition and the task of each container.
fn containers(instance: &Instance) -> impl Iterator<Item = (&PodContainer, &ContainerTask)> {
    let definitions = instance.app.pod.iter().flat_map(|it| &it.containers);
    definitions.zip(&instance.containers)
}

/// Returns the results of the health checks of an instance's live containers.
fn health_results(instance: &Instance) -> impl Iterator<Item = Option<bool>> {
    let live = containers(instance).filter(|(_, task)| task.condition.has_task());
    let checked = live.filter(|(it, _)| it.health_check.is_some());
    checked.map(|(_, task)| health(instance, task))
}

/// Returns an instance's state in Marathon's terms, and the reason if it is degraded.
fn instance_state(instance: &Instance) -> (&'static str, Option<&'static str>) {
    match instance.condition {
        Condition::Scheduled | Condition::Provisioned => ("PENDING", None),
        Condition::Staging | Condition::Starting => ("STAGING", None),
        Condition::Running if health_results(instance).all(|it| it == Some(true)) => {
            ("STABLE", None)
        }
        Condition::Running => ("DEGRADED", Some("a container is not healthy")),
        Condition::Unreachable | Condition::UnreachableInactive => {
            ("DEGRADED", Some("the agent is unreachable"))
        }
        _ => ("TERMINAL", None),
    }
}

fn instance_status_json(instance: &Instance) -> Value {
    let (pod, location) = (&instance.app, instance.location.as_deref());
    let (status, message) = instance_state(instance);
    let resources = pod.executor_resources.map(|executor| PodResources {
        cpus: pod.cpus + executor.cpus,
        mem: pod.mem + executor.mem,
        disk: pod.disk + executor.disk,
        gpus: pod.gpus,
    });
    let containers = containers(instance).map(|(it, task)| container_json(instance, it, task));
    let volumes = instance.reservation.iter().flat_map(|it| &it.volumes);
    let volumes: Vec<_> = volumes
        .map(|it| LocalVolumeJson::new(&pod.id, it))
        .collect();
    without_nulls(json!({
        "id": instance.id.to_string(),
        "status": status,
        "statusSince": instance.since,
        "message": message,
        "conditions": [],
        "agentHostname": location.map(|it| &it.agent.hostname),
        "agentId": location.map(|it| &it.agent_id),
        "agentRegion": location.map(|it| &it.agent.region),
        "agentZone": location.map(|it| &it.agent.zone),
        "resources": resources,
        "networks": networks_json(instance),
        "containers": Value::from_iter(containers),
        "specReference": format!("/v2/pods{}::versions/{}", pod.id, pod.version),
        "localVolumes": volumes,
        "lastUpdated": instance.since,
        "lastChanged": instance.since,
        "role": pod.role,
    }))
}

/// Returns the addresses by network. An instance records them in the order of its networks.
fn networks_json(instance: &Instance) -> Vec<Value> {
    let network = |name: Option<&String>, addresses: &[String]| {
        without_nulls(json!({"name": name, "addresses": addresses}))
    };
    match (&instance.app.networks[..], &instance.addresses[..]) {
        (_, []) => Vec::new(),
        ([only], addresses) => vec![network(only.name.as_ref(), addresses)],
        (networks, addresses) if networks.len() == addresses.len() => {
            let pairs = networks.iter().zip(addresses.chunks(1));
            pairs
                .map(|(it, own)| network(it.name.as_ref(), own))
                .collect()
        }
        (_, addresses) => vec![network(None, addresses)],
    }
}

fn container_json(instance: &Instance, container: &PodContainer, task: &ContainerTask) -> Value {
    let is_active = task.condition.has_task();
    let check = container.health_check.as_ref().filter(|_| is_active);
    let checked_endpoint = check.and_then(|it| {
        let http = it.http.as_ref().map(|it| &it.endpoint);
        http.or(it.tcp.as_ref())
    });
    let endpoints = container.endpoints.iter().filter(|_| is_active).map(|it| {
        without_nulls(json!({
            "name": it.name,
            "allocatedHostPort": task.ports.get(&it.name),
            "healthy": health(instance, task).filter(|_| checked_endpoint == Some(&it.name)),
        }))
    });
    let condition = check.and(task.started_at).map(|_| {
        json!({
            "name": "healthy",
            "lastChanged": task.since,
            "lastUpdated": task.since,
            "value": health(instance, task).unwrap_or(false).to_string(),
            "reason": match health(instance, task) {
                Some(_) => "health-reported-by-mesos",
                None => "health-unreported-by-mesos",
            },
        })
    });
    let termination = (task.condition.is_terminal())
        .then(|| without_nulls(json!({"exitCode": task.exit_code, "message": task.message})));
    without_nulls(json!({
        "name": task.name,
        "status": task_state(task.condition),
        "statusSince": task.since,
        "conditions": Value::from_iter(condition),
        "containerId": instance.id.container_task_id(&task.name, instance.incarnation),
        "endpoints": Value::from_iter(endpoints),
        "resources": container.resources,
        "termination": termination,
        "lastUpdated": task.since,
        "lastChanged": task.since,
    }))
}

/// Returns an instance in the form in which a kill reports it.
pub(super) fn instance_json(instance: &Instance) -> Value {
    let agent = instance.location.as_deref().map(|location| {
        let agent = &location.agent;
        let attributes = agent.attributes.iter();
        let attributes = attributes.map(|(name, text)| json!({"name": name, "text": text}));
        without_nulls(json!({
            "host": agent.hostname,
            "agentId": location.agent_id,
            "region": agent.region,
            "zone": agent.zone,
            "attributes": Value::from_iter(attributes),
        }))
    });
    let healthy = health_results(instance).collect::<Option<Vec<bool>>>();
    without_nulls(json!({
        "instanceId": instance.id.to_string(),
        "state": without_nulls(json!({
            "condition": instance.condition,
            "since": instance.since,
            "activeSince": instance.started_at,
            "healthy": healthy.and_then(|it| it.into_iter().reduce(|a, b| a && b)),
            "goal": instance.goal,
        })),
        "agentInfo": agent,
        "runSpecVersion": instance.app.version,
        "unreachableStrategy": instance.app.unreachable,
    }))
}
