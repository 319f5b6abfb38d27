//! The table as Prometheus targets, for `http_sd_configs`.

use crate::{Protocol, Update};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// Returns one target group for each TCP endpoint in a snapshot, in any state, so that Prometheus
/// also sees the tasks that fail. `port` selects ports by name or index.
pub fn targets(snapshot: &Update, port: Option<&str>) -> Vec<Value> {
    let services: BTreeMap<_, _> = snapshot.services.iter().map(|it| (&it.key, it)).collect();
    let mut groups = Vec::new();
    for task in &snapshot.tasks {
        let Some(service) = services.get(&task.service) else {
            continue;
        };
        for endpoint in task
            .endpoints
            .iter()
            .filter(|it| it.protocol == Protocol::Tcp)
        {
            let (name, index) = (endpoint.name.as_deref(), endpoint.index.to_string());
            if port.is_some_and(|it| name != Some(it) && index != it) {
                continue;
            }
            let mut labels = Map::new();
            let mut set = |key: &str, value: Value| {
                let key = key.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
                labels.insert(format!("__meta_tepui_{key}"), value);
            };
            set("service", json!(service.name));
            set("framework", json!(service.framework));
            set("task", json!(task.id));
            set("host", json!(task.host));
            set("state", json!(task.state));
            set("port_name", json!(name.unwrap_or_default()));
            set("port_index", json!(index));
            for (key, value) in task.labels(service) {
                set(&format!("label_{key}"), json!(value));
            }
            for (key, value) in &endpoint.labels {
                set(&format!("port_label_{key}"), json!(value));
            }
            groups.push(json!({"targets": [endpoint.socket_address()], "labels": labels}));
        }
    }
    groups
}
