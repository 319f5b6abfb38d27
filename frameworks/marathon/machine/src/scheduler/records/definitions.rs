//! Rows of apps and groups, and of what changed them.

use super::{APPS, CHANGES, DEFINITIONS, GROUPS, json};
use crate::{
    App, PathId, Version, definition,
    state::{Change, Changes, Group},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};
use tepui_driver_machine::{Row, Write};

/// Which version of an app is wanted.
#[derive(Debug, Serialize, Deserialize)]
pub struct WantedRow {
    pub version: Version,
}

/// A group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupRow {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dependencies: Vec<PathId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enforce_role: Option<bool>,
}

/// What a version of the root group changed: before and after. Apps are named by their versions.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangesRow {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub apps: BTreeMap<PathId, (Option<Version>, Option<Version>)>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub groups: BTreeMap<PathId, (Option<GroupRow>, Option<GroupRow>)>,
}

impl From<&Group> for GroupRow {
    fn from(group: &Group) -> GroupRow {
        GroupRow {
            dependencies: group.dependencies.clone(),
            enforce_role: group.enforce_role,
        }
    }
}

impl From<GroupRow> for Group {
    fn from(row: GroupRow) -> Group {
        Group {
            dependencies: row.dependencies,
            enforce_role: row.enforce_role,
        }
    }
}

pub fn definition_name(id: &PathId, version: Version) -> String {
    format!("{DEFINITIONS}{id}@{version}")
}

pub fn changes_name(version: Version) -> String {
    format!("{CHANGES}{version}")
}

/// All rows of a change.
pub fn changes(version: Version, changes: &Changes) -> Vec<Write> {
    let mut writes = Vec::with_capacity(changes.apps.len() * 2 + changes.groups.len() + 1);
    let mut put = |name, value| writes.push(Write::Put(Row { name, value }));
    for app in changes.apps.values().filter_map(|it| it.to.as_ref()) {
        let name = definition_name(&app.id, app.version);
        put(name, definition::to_row(app).into());
    }
    let version_of = |it: &Option<Arc<App>>| it.as_ref().map(|it| it.version);
    let group_of = |it: &Option<Arc<Group>>| it.as_deref().map(GroupRow::from);
    let row = ChangesRow {
        apps: changes
            .apps
            .iter()
            .map(|(id, Change { from, to })| (id.clone(), (version_of(from), version_of(to))))
            .collect(),
        groups: changes
            .groups
            .iter()
            .map(|(id, Change { from, to })| (id.clone(), (group_of(from), group_of(to))))
            .collect(),
    };
    put(changes_name(version), json(&row));
    for (id, (_, to)) in row.apps {
        let name = format!("{APPS}{id}");
        writes.push(match to {
            Some(version) => Write::Put(Row {
                name,
                value: json(&WantedRow { version }),
            }),
            None => Write::Remove(name),
        });
    }
    for (id, (_, to)) in row.groups {
        let name = format!("{GROUPS}{id}");
        writes.push(match to {
            Some(group) => Write::Put(Row {
                name,
                value: json(&group),
            }),
            None => Write::Remove(name),
        });
    }
    writes
}
