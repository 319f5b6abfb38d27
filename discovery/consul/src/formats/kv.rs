//! The KV tree of CiscoCloud's marathon-consul, which haproxy-consul's templates read. Its values
//! have the fixed fields of Marathon 0.8, with Go's zero values for those that an app lacks.

use crate::{
    Options,
    entry::{Content, Entry},
};
use serde_json::{Value, json};
use tepui_endpoints::{EndpointState, Service, Task};

fn app_key(options: &Options, app: &Service) -> String {
    let name = app.name.trim_matches('/').replace('/', "-");
    format!("{}/{name}", options.kv_prefix)
}

fn entry(key: String, value: &Value) -> Entry {
    Entry {
        id: key.into(),
        content: Content::Value(value.to_string()),
    }
}

/// Returns `defaults` with the values that `source` has for its keys.
fn pick(source: &Value, mut defaults: Value) -> Value {
    for (key, value) in defaults.as_object_mut().into_iter().flatten() {
        match &source[key] {
            Value::Null => {}
            // Go writes `1`, not `1.0`, and its decoders need that for integer fields.
            Value::Number(it) if it.as_f64().is_some_and(|it| it == it as i64 as f64) => {
                *value = json!(it.as_f64().map(|it| it as i64));
            }
            other => *value = other.clone(),
        }
    }
    defaults
}

/// Applies [`pick`] to each item. Returns null if `items` is not an array.
fn pick_each(items: &Value, defaults: &Value) -> Value {
    let picked = |items: &Vec<Value>| items.iter().map(|it| pick(it, defaults.clone())).collect();
    items.as_array().map_or(Value::Null, picked)
}

pub(super) fn app(options: &Options, app: &Service) -> Entry {
    let definition = app.definition.as_deref();
    let definition = definition.and_then(|it| serde_json::from_str(it).ok());
    let definition: Value = definition.unwrap_or_default();
    let mut value = pick(
        &definition,
        json!({
            "args": null, "backoffFactor": 0, "backoffSeconds": 0, "cmd": "", "constraints": null,
            "cpus": 0, "dependencies": null, "disk": 0, "env": null, "executor": "", "instances": 0,
            "mem": 0, "requirePorts": false, "storeUrls": null, "uris": null, "user": "",
        }),
    );
    // Readers expect strings, and a reference to a secret is an object.
    if let Some(variables) = value["env"].as_object_mut() {
        variables.retain(|_, it| it.is_string());
    }
    let strategy = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
    let check = json!({
        "path": "", "portIndex": 0, "protocol": "", "gracePeriodSeconds": 0, "intervalSeconds": 0,
        "timeoutSeconds": 0, "maxConsecutiveFailures": 0,
    });
    let checks = Some(&app.health_checks).filter(|it| !it.is_empty());
    let ports = app.ports.iter().map(|it| it.service_port.unwrap_or(0));
    value["id"] = json!(app.name);
    value["labels"] = json!(app.labels);
    value["version"] = json!(app.version.as_deref().unwrap_or_default());
    value["ports"] = ports.collect();
    value["healthChecks"] = pick_each(&json!(checks), &check);
    value["upgradeStrategy"] = pick(&definition["upgradeStrategy"], strategy);
    value["container"] = container(&definition);
    entry(app_key(options, app), &value)
}

/// Returns the container, with its network and port mappings where Marathon had them before 1.5.
fn container(definition: &Value) -> Value {
    let container = &definition["container"];
    if container.is_null() {
        return Value::Null;
    }
    let network = match definition["networks"][0]["mode"].as_str() {
        Some("container/bridge") => "BRIDGE",
        Some("container") => "USER",
        _ => "HOST",
    };
    let mapping = json!({"containerPort": 0, "hostPort": 0, "servicePort": 0, "protocol": "tcp"});
    let docker = json!({
        "image": "", "privileged": false, "forcePullImage": false, "parameters": [],
        "network": network, "portMappings": pick_each(&container["portMappings"], &mapping),
    });
    let volume = json!({"containerPath": "", "hostPath": "", "mode": ""});
    json!({
        "type": container["type"],
        "docker": container["docker"].is_object().then(|| pick(&container["docker"], docker)),
        "volumes": pick_each(&container["volumes"], &volume),
    })
}

pub(super) fn task(options: &Options, app: &Service, task: &Task) -> Option<Entry> {
    let status = match task.state {
        EndpointState::Starting | EndpointState::Ready => "TASK_RUNNING",
        // The templates route only to running tasks.
        EndpointState::Draining => "TASK_KILLING",
        EndpointState::Unreachable => return None,
    };
    // The value has one host for all ports: the task's own address if it has no host port.
    let has_own_address = task.host_ports.is_empty();
    let address = task.addresses.first().filter(|_| has_own_address);
    let address = *address.unwrap_or(&task.host_address);
    let host = if address == task.host_address {
        task.host.clone()
    } else {
        address.to_string()
    };
    let endpoints = task.endpoints.iter().filter(|it| it.address == address);
    let mut ports: Vec<_> = endpoints.map(|it| (it.index, it.port)).collect();
    ports.dedup();
    let time = |millis: Option<i64>| {
        let time = millis.and_then(|it| jiff::Timestamp::from_millisecond(it).ok());
        time.map(|it| format!("{it:.3}")).unwrap_or_default()
    };
    let value = json!({
        "timestamp": time(Some(task.launched_at)),
        "slaveId": task.agent_id,
        "id": task.id,
        "taskStatus": status,
        "appId": app.name,
        "host": host,
        "ports": ports.iter().map(|it| it.1).collect::<Vec<_>>(),
        "version": time(task.version),
    });
    let key = format!("{}/tasks/{}", app_key(options, app), task.id);
    Some(entry(key, &value))
}
