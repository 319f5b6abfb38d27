//! Renders values that several endpoints share, in the Mesos formats.

use serde_json::{Map, Value, json};
use tepui_agent_machine::model::{
    Resources, Role,
    resources::{ResourceFormat, Summary, Value as Amount},
    wire,
};
use tepui_service::proto::json::to_value;

/// Converts protobuf resources. Invalid ones yield an empty set, but validation on the master rules
/// them out.
pub(crate) fn resources_from_wire(wire: &[wire::Resource]) -> Resources {
    Resources::from_wire(wire).unwrap_or_default()
}

/// Renders totals by resource name: scalars as numbers, ranges and sets as strings.
pub(crate) fn summary_json(resources: &Resources) -> Value {
    let Summary(sums) = resources.summary();
    let render = |value: &Amount| match value {
        Amount::Scalar(amount) => json!(amount.as_f64()),
        Amount::Ranges(ranges) => json!(ranges.to_string()),
        Amount::Set(items) => {
            let items: Vec<&str> = items.iter().collect();
            json!(format!("{{{}}}", items.join(", ")))
        }
    };
    Value::Object(
        sums.iter()
            .map(|(name, value)| (name.clone(), render(value)))
            .collect(),
    )
}

/// Renders each role's reservations with `render`, keyed by role.
pub(crate) fn reservations_by_role(
    resources: &Resources,
    render: impl Fn(&Resources) -> Value,
) -> Value {
    let reserved = resources.reserved();
    let pairs = reserved
        .iter()
        .map(|(role, role_resources)| (role.as_str().to_owned(), render(role_resources)));
    Value::Object(pairs.collect())
}

/// Renders every resource as protobuf JSON, in the endpoint resource format.
pub(crate) fn full_resources_json(resources: &Resources) -> Value {
    resources
        .to_wire_for(ResourceFormat::Endpoint)
        .iter()
        .map(to_value)
        .collect()
}

/// Returns the role that the resources are allocated to, or `*` if they are unallocated.
pub(crate) fn allocation_role(resources: &Resources) -> String {
    let role = resources.allocations().into_keys().next();
    role.as_ref().map_or("*", Role::as_str).to_owned()
}

/// Renders attributes as an object of numbers and strings. If a name is repeated, the first value
/// wins.
pub(crate) fn attributes_json(attributes: &[wire::Attribute]) -> Value {
    let mut map = Map::new();
    for attribute in attributes {
        let value = if let Some(scalar) = &attribute.scalar {
            json!(scalar.value)
        } else if let Some(ranges) = &attribute.ranges {
            let parts = ranges
                .range
                .iter()
                .map(|it| format!("{}-{}", it.begin, it.end));
            json!(format!("[{}]", parts.collect::<Vec<_>>().join(", ")))
        } else if let Some(text) = &attribute.text {
            json!(text.value)
        } else {
            continue;
        };
        map.entry(attribute.name.clone()).or_insert(value);
    }
    Value::Object(map)
}

/// Renders labels as an array of key-value pairs, or returns `None` if there are none.
pub(crate) fn labels_json(labels: Option<&wire::Labels>) -> Option<Value> {
    let labels = labels.filter(|it| !it.labels.is_empty())?;
    Some(labels.labels.iter().map(to_value).collect())
}

/// Inserts `value` into a JSON object unless it is `None`.
pub(crate) fn insert_if_some(object: &mut Value, name: &str, value: Option<Value>) {
    if let (Some(object), Some(value)) = (object.as_object_mut(), value) {
        object.insert(name.to_owned(), value);
    }
}
