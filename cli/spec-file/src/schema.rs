//! The JSON Schemas of definition files.

use serde_json::{Value, json};
use tepui_chronos_machine::job::field_table::JOB;
use tepui_fields::{Type, schema::NamedTypes};
use tepui_marathon_machine::definition::field_table::{GROUP, POD, SERVICE, SERVICE_POD_OR_GROUP};

/// Returns the schema of a file of services, pods and groups.
pub fn service() -> Value {
    let named = [("service", &SERVICE), ("pod", &POD), ("group", &GROUP)];
    document("Tepui service", &SERVICE_POD_OR_GROUP, &named)
}

/// Returns the schema of a file of pods.
pub fn pod() -> Value {
    document("Tepui pod", &POD, &[("pod", &POD)])
}

/// Returns the schema of a file of jobs.
pub fn job() -> Value {
    document("Tepui job", &JOB, &[("job", &JOB)])
}

/// Returns the schema of the field tables, with `files[].source`, which only the command line reads.
fn document(title: &str, definition: &Type, named: NamedTypes) -> Value {
    let mut schema = tepui_fields::schema::document(title, definition, named);
    for (name, _) in named {
        if let Some(file) = schema["definitions"][name].pointer_mut("/properties/files/items") {
            file["properties"]["source"] = json!({
                "type": ["string", "number"],
                "description": "A local UTF-8 file with the text, relative to this file.",
            });
            file["required"] = json!(["path"]);
            file["oneOf"] = json!([{"required": ["content"]}, {"required": ["source"]}]);
        }
    }
    schema
}
