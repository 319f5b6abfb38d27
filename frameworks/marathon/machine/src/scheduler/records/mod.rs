//! What is stored, row by row. A change of one thing writes a few small rows, whatever else there is.
//!
//! | name | value |
//! |---|---|
//! | `definitions/shop/web@VERSION` | a version of an app; never changes |
//! | `apps/shop/web` | which version is wanted |
//! | `groups/shop` | a group |
//! | `changes/VERSION` | what a version of the root group changed |
//! | `instances/shop_web.instance-UUID` | an instance that has, or had, a task |
//! | `deployments/UUID`, `progress/UUID` | a deployment, and how far it is |
//! | `failures/shop/web` | how the last failed task has ended |
//! | `released/shop_web.instance-UUID` | what is still to be given back |
//! | `secrets/NAME` | a secret, as it is |

mod definitions;
mod deployments;
mod instances;

pub(super) use definitions::{
    ChangesRecord, CurrentVersionRecord, GroupRecord, changes_record_name, definition_record_name,
    writes_for_changes,
};
pub(super) use deployments::{DeploymentRecord, writes_for_deployment};
pub(super) use instances::{
    FailureRecord, InstanceRecord, OrphanedReservationRecord, encode_failure, failure_record_name,
    write_for_instance,
};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use tepui_driver_machine::{InvalidRecord, StoredRecord};

/// Kinds of rows, by how their names begin.
pub(super) const DEFINITIONS: &str = "definitions";
pub(super) const APPS: &str = "apps";
pub(super) const GROUPS: &str = "groups";
pub(super) const CHANGES: &str = "changes/";
pub(super) const INSTANCES: &str = "instances/";
pub(super) const DEPLOYMENTS: &str = "deployments/";
pub(super) const PROGRESS: &str = "progress/";
pub(super) const FAILURES: &str = "failures";
pub(super) const RELEASED: &str = "released/";
pub(super) const SECRETS: &str = "secrets/";

pub(super) fn secret_record_name(name: &str) -> String {
    format!("{SECRETS}{name}")
}

/// JSON of something that is always JSON.
fn to_json(value: &impl Serialize) -> Bytes {
    // Plain data with texts as keys cannot fail.
    serde_json::to_vec(value).unwrap_or_default().into()
}

/// Reads the value of a row.
pub(super) fn parse_record<T: DeserializeOwned>(record: &StoredRecord) -> Result<T, InvalidRecord> {
    serde_json::from_slice(&record.value).map_err(|error| invalid_record(record, error))
}

/// A row that makes no sense.
pub(super) fn invalid_record(record: &StoredRecord, reason: impl ToString) -> InvalidRecord {
    InvalidRecord {
        name: record.name.clone(),
        reason: reason.to_string(),
    }
}

#[cfg(test)]
mod stored_format_tests;
