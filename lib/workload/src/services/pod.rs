//! Describes a pod in an app's terms, so that DNS, Consul and the balancer treat both alike: the
//! endpoints of all containers are its ports, in order.

use serde_json::{Map, Value, json};

const BALANCER_PREFIX: &str = "HAPROXY_";

fn items(list: &Value) -> impl Iterator<Item = &Value> + Clone {
    list.as_array().into_iter().flatten()
}

/// Returns the fields of an app definition that affect its endpoints, given a pod's definition.
pub(crate) fn as_app(pod: &Value) -> Value {
    let containers = items(&pod["containers"]);
    let endpoints: Vec<&Value> = (containers.clone())
        .flat_map(|it| items(&it["endpoints"]))
        .collect();
    let mut labels = pod["labels"].as_object().cloned().unwrap_or_default();
    let mut ports = Vec::new();
    for (index, endpoint) in endpoints.iter().enumerate() {
        let own = endpoint["labels"].as_object().cloned().unwrap_or_default();
        labels.extend(balancer_labels(&own, index));
        let protocol = protocol(&endpoint["protocol"]);
        // On the host network, a container listens on the host port.
        let number = (endpoint["containerPort"].as_u64()).or(endpoint["hostPort"].as_u64());
        ports.push(json!({
            "name": endpoint["name"], "protocol": protocol, "labels": own, "containerPort": number,
        }));
    }
    let checks = containers.filter_map(|it| health_check(&it["healthCheck"], &endpoints));
    json!({
        "instances": pod["scaling"]["instances"],
        "autoscale": pod["autoscale"],
        "routes": pod["routes"],
        "networks": pod["networks"],
        "labels": labels,
        "user": pod["user"],
        "version": pod["version"],
        "healthChecks": Value::from_iter(checks),
        "portDefinitions": ports,
    })
}

/// Names other than `udp`, such as `http`, mean TCP.
fn protocol(names: &Value) -> &'static str {
    let has_udp = items(names).any(|it| it == "udp");
    match (has_udp, items(names).any(|it| it != "udp")) {
        (true, true) => "udp,tcp",
        (true, false) => "udp",
        (false, _) => "tcp",
    }
}

/// Turns an endpoint's `HAPROXY_VHOST`, or `HAPROXY_0_VHOST` with any number, into the pod's label
/// for the endpoint's index.
fn balancer_labels(
    labels: &Map<String, Value>,
    index: usize,
) -> impl Iterator<Item = (String, Value)> {
    labels.iter().filter_map(move |(key, value)| {
        let name = key.strip_prefix(BALANCER_PREFIX)?;
        let name = name.trim_start_matches(|it: char| it.is_ascii_digit());
        let name = name.trim_start_matches('_');
        Some((format!("{BALANCER_PREFIX}{index}_{name}"), value.clone()))
    })
}

/// Converts an HTTP or TCP check. A command only works inside its container.
fn health_check(check: &Value, endpoints: &[&Value]) -> Option<Value> {
    let (probe, protocol) = match check.get("http") {
        Some(http) => (http, http["scheme"].as_str().unwrap_or("HTTP")),
        None => (check.get("tcp")?, "TCP"),
    };
    let index = (endpoints.iter()).position(|it| it["name"] == probe["endpoint"])?;
    let mut fields = check.as_object()?.clone();
    fields.retain(|_, it| it.is_number());
    fields.insert("protocol".into(), format!("MESOS_{protocol}").into());
    fields.insert("portIndex".into(), index.into());
    fields.extend(probe.get("path").map(|it| ("path".into(), it.clone())));
    Some(fields.into())
}
