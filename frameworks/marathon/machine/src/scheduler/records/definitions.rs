//! Records of apps, groups and root group changes.

use super::{APPS, CHANGES, GROUPS, to_json};
use crate::{
    App, PathId, Version, definition,
    state::{Group, RootGroupChanges, ValueChange},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};
use tepui_framework_machine::{RecordWrite, StoredRecord};
use tepui_workload::services::keys;

/// The current version of an app.
#[derive(Debug, Serialize, Deserialize)]
pub struct CurrentVersionRecord {
    pub version: Version,
}

/// Stored form of a [`Group`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupRecord {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dependencies: Vec<PathId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enforce_role: Option<bool>,
}

/// The changes made by one version of the root group, as (before, after) pairs. Apps are referenced
/// by version.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangesRecord {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub apps: BTreeMap<PathId, (Option<Version>, Option<Version>)>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub groups: BTreeMap<PathId, (Option<GroupRecord>, Option<GroupRecord>)>,
}

impl From<&Group> for GroupRecord {
    fn from(group: &Group) -> GroupRecord {
        GroupRecord {
            dependencies: group.dependencies.clone(),
            enforce_role: group.enforce_role,
        }
    }
}

impl From<GroupRecord> for Group {
    fn from(record: GroupRecord) -> Group {
        Group {
            dependencies: record.dependencies,
            enforce_role: record.enforce_role,
        }
    }
}

pub fn definition_record_name(id: &PathId, version: Version) -> String {
    keys::definition(id.as_str(), version)
}

pub fn changes_record_name(version: Version) -> String {
    format!("{CHANGES}{version}")
}

/// Returns the writes that change the instance count of an app's current version. The version
/// record is repeated, because the masters' endpoint table rereads the definition only then.
pub fn writes_for_instance_count(app: &App) -> [RecordWrite; 2] {
    let (id, version) = (&app.id, app.version);
    let put = |name, value| RecordWrite::Put(StoredRecord { name, value });
    [
        put(
            definition_record_name(id, version),
            definition::to_record(app).into(),
        ),
        put(
            format!("{APPS}{id}"),
            to_json(&CurrentVersionRecord { version }),
        ),
    ]
}

/// Returns the writes that store a new version of the root group.
pub fn writes_for_changes(version: Version, changes: &RootGroupChanges) -> Vec<RecordWrite> {
    let mut writes = Vec::with_capacity(changes.apps.len() * 2 + changes.groups.len() + 1);
    let mut put = |name, value| writes.push(RecordWrite::Put(StoredRecord { name, value }));
    for app in changes.apps.values().filter_map(|it| it.to.as_ref()) {
        let name = definition_record_name(&app.id, app.version);
        put(name, definition::to_record(app).into());
    }
    let version_of = |it: &Option<Arc<App>>| it.as_ref().map(|it| it.version);
    let group_of = |it: &Option<Arc<Group>>| it.as_deref().map(GroupRecord::from);
    let record = ChangesRecord {
        apps: changes
            .apps
            .iter()
            .map(|(id, ValueChange { from, to })| (id.clone(), (version_of(from), version_of(to))))
            .collect(),
        groups: changes
            .groups
            .iter()
            .map(|(id, ValueChange { from, to })| (id.clone(), (group_of(from), group_of(to))))
            .collect(),
    };
    put(changes_record_name(version), to_json(&record));
    for (id, (_, to)) in record.apps {
        let name = format!("{APPS}{id}");
        writes.push(match to {
            Some(version) => RecordWrite::Put(StoredRecord {
                name,
                value: to_json(&CurrentVersionRecord { version }),
            }),
            None => RecordWrite::Remove(name),
        });
    }
    for (id, (_, to)) in record.groups {
        let name = format!("{GROUPS}{id}");
        writes.push(match to {
            Some(group) => RecordWrite::Put(StoredRecord {
                name,
                value: to_json(&group),
            }),
            None => RecordWrite::Remove(name),
        });
    }
    writes
}
