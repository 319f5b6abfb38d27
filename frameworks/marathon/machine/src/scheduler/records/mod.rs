//! The stored records of the scheduler. A single change writes a few small records, regardless of
//! the size of the state.
//!
//! | name | value |
//! |---|---|
//! | `definitions/shop/web@VERSION` | one version of an app; only autoscaling rewrites it |
//! | `apps/shop/web` | the app's current version |
//! | `groups/shop` | a group |
//! | `changes/VERSION` | the changes made by one version of the root group |
//! | `instances/shop_web.instance-UUID` | an instance that has, or had, a task |
//! | `deployments/UUID`, `progress/UUID` | a deployment and its progress |
//! | `canaries/shop/web` | which instances are canaries; only masters read it |
//! | `failures/shop/web` | the app's last task failure |
//! | `released/shop_web.instance-UUID` | a reservation that has yet to be released |
//! | `secrets/NAME` | the raw value of a secret; masters read it to resolve references |

mod definitions;
mod deployments;
mod instances;

pub(super) use definitions::{
    ChangesRecord, CurrentVersionRecord, GroupRecord, changes_record_name, definition_record_name,
    writes_for_changes, writes_for_instance_count,
};
pub(super) use deployments::{DeploymentRecord, write_for_canaries, writes_for_deployment};
pub(super) use instances::{
    FailureRecord, InstanceRecord, OrphanedReservationRecord, encode_failure, failure_record_name,
    write_for_instance,
};
pub(super) use tepui_workload::services::keys::{
    APPS, INSTANCES, SECRETS, secret as secret_record_name,
};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use tepui_framework_machine::{InvalidRecord, StoredRecord};

/// Name prefixes of the records that only the scheduler reads.
pub(super) const GROUPS: &str = "groups";
pub(super) const CHANGES: &str = "changes/";
pub(super) const DEPLOYMENTS: &str = "deployments/";
pub(super) const PROGRESS: &str = "progress/";
pub(super) const FAILURES: &str = "failures";
pub(super) const RELEASED: &str = "released/";

/// Returns the top-level group of the service, instance or secret that a record is about.
pub(super) fn owner_of(name: &str) -> Option<&str> {
    let (owner, _) = match name.strip_prefix(INSTANCES).or(name.strip_prefix(RELEASED)) {
        Some(instance) => instance.split_once('_')?,
        None => name.split_once('/')?.1.split_once('/')?,
    };
    Some(owner)
}

/// Serializes a value whose serialization cannot fail.
fn to_json(value: &impl Serialize) -> Bytes {
    // Plain data with string keys always serializes.
    serde_json::to_vec(value).unwrap_or_default().into()
}

/// Parses the JSON value of a record.
pub(super) fn parse_record<T: DeserializeOwned>(record: &StoredRecord) -> Result<T, InvalidRecord> {
    serde_json::from_slice(&record.value).map_err(|error| invalid_record(record, error))
}

/// Returns the error for a record that is corrupt or inconsistent.
pub(super) fn invalid_record(record: &StoredRecord, reason: impl ToString) -> InvalidRecord {
    InvalidRecord {
        name: record.name.clone(),
        reason: reason.to_string(),
    }
}

#[cfg(test)]
mod reader_tests;
#[cfg(test)]
mod stored_format_tests;
