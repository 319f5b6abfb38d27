//! Warns of DC/OS' `VIP_n` labels, which have no effect.

use serde_json::Value;
use tepui_workload::short_names;

const PREFIX: &str = "VIP_";

/// Returns a warning for each service with such a label, in a definition of an app, pod or group.
pub(super) fn warnings(definition: &Value, parent: &str) -> Vec<String> {
    let id = super::definition::resolve_id(definition["id"].as_str().unwrap_or_default(), parent);
    let members = ["apps", "pods", "groups"].into_iter();
    let members: Vec<&Value> = members
        .filter_map(|key| definition[key].as_array())
        .flatten()
        .collect();
    if !members.is_empty() {
        return members
            .into_iter()
            .flat_map(|member| warnings(member, &id))
            .collect();
    }
    let warning = find_label(definition).map(|label| {
        format!(
            "{id}: the label {label} has no effect; on a virtual network, its group reaches the \
             service as '{}', and `tepui service show {id}` has its address",
            short_names::service(&id)
        )
    });
    warning.into_iter().collect()
}

fn find_label(value: &Value) -> Option<&str> {
    match value {
        Value::Array(items) => items.iter().find_map(find_label),
        Value::Object(fields) => {
            let labels = fields.get("labels").and_then(Value::as_object);
            let is_vip = |key: &&str| {
                key.strip_prefix(PREFIX)
                    .is_some_and(|rest| rest.parse::<u32>().is_ok())
            };
            let mut keys = labels
                .into_iter()
                .flat_map(|labels| labels.keys())
                .map(String::as_str);
            keys.find(is_vip)
                .or_else(|| fields.values().find_map(find_label))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_label_of_a_port_is_found_inside_a_group() {
        let group = json!({"id": "/shop", "apps": [
            {"id": "db", "portDefinitions": [{"labels": {"VIP_0": "/db:5432"}}]},
            {"id": "web", "labels": {"VIP_LOUNGE": "open"}},
        ]});
        let [warning] = &warnings(&group, "")[..] else {
            panic!("expected one warning")
        };
        assert!(warning.starts_with("/shop/db: the label VIP_0") && warning.contains("as 'db'"));
    }
}
