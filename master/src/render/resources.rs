//! Writes resources in the JSON formats of the v0 endpoints.

use std::collections::BTreeMap;
use tepui_master_machine::model::{
    Quantities, Resources, Role,
    offer::FrameworkFormat,
    resources::{ResourceFormat, Summary, Value},
    wire,
};
use tepui_master_query::{json::JsonWriter, view::authorization::Approver};
use tepui_service::proto::json;

/// The format in which offers are shown to operators.
pub(crate) const OPERATOR_OFFER_FORMAT: FrameworkFormat = FrameworkFormat {
    multi_role: true,
    refinement: true,
};

/// Writes totals by resource name: scalars as numbers, ranges and sets as strings.
pub(crate) fn write_summary(writer: &mut JsonWriter, resources: &Resources) {
    let Summary(totals) = resources.summary();
    writer.object(|writer| {
        for (name, value) in &totals {
            match value {
                Value::Scalar(amount) => writer.double_field(name, amount.as_f64()),
                Value::Ranges(ranges) => writer.string_field(name, &ranges.to_string()),
                Value::Set(items) => {
                    let items: Vec<&str> = items.iter().collect();
                    writer.string_field(name, &format!("{{{}}}", items.join(", ")));
                }
            }
        }
    });
}

/// Writes each role's reserved resources with [`write_summary`].
pub(crate) fn write_reserved_summaries(
    writer: &mut JsonWriter,
    reserved: &BTreeMap<Role, Resources>,
) {
    writer.object(|writer| {
        for (role, resources) in reserved {
            writer.key(role.as_str());
            write_summary(writer, resources);
        }
    });
}

/// Writes scalar quantities by name. Absent resources are omitted.
pub(crate) fn write_quantities(writer: &mut JsonWriter, quantities: &Quantities) {
    writer.object(|writer| {
        for (name, amount) in quantities.iter() {
            writer.double_field(name, amount.as_f64());
        }
    });
}

/// Writes every resource that the client may view as protobuf JSON, in the endpoint resource
/// format.
pub(crate) fn write_full(writer: &mut JsonWriter, approver: &Approver, resources: &Resources) {
    let mut resources = resources.to_wire_for(ResourceFormat::Endpoint);
    approver.filter_resources(&mut resources);
    writer.array(|writer| {
        for resource in resources {
            writer.raw(&json::encode::<wire::Resource>(&resource));
        }
    });
}
