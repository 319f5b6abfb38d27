//! The JSON Schemas of definition files.

use serde_json::Value;
use tepui_chronos_machine::job::field_table::JOB;
use tepui_fields::schema::document;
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
