//! Column definitions for each list, shared by tables, `--watch` and `tepui top`.

use super::join_unique;
use crate::{host_names, output::format_age, time_format};
use serde_json::Value;
use std::sync::LazyLock;
use tepui_operator_api::{is_terminal, text};

/// A column of a list.
#[derive(Clone, Copy)]
pub(crate) struct ListColumn {
    pub(crate) heading: &'static str,
    /// Row fields needed to render the column.
    pub(crate) fields: &'static [&'static str],
    pub(crate) show: fn(&Value) -> String,
}

/// Describes a list endpoint of the master and how to display its rows.
#[derive(Clone, Copy)]
pub(crate) struct ListSpec {
    /// Path relative to `/tepui/v1/`.
    pub(crate) path: &'static str,
    /// Singular noun for messages, such as `task`.
    pub(crate) singular: &'static str,
    /// The command that lists all rows, for hints in error messages.
    pub(crate) list_command: &'static str,
    /// The field that identifies a row to users.
    pub(crate) id_field: &'static str,
    /// Fields by which a row can be looked up, starting with the ID.
    pub(crate) name_fields: &'static [&'static str],
    /// Filter that excludes terminated objects.
    pub(crate) live_filter: &'static str,
    /// Returns whether a row describes a terminated object.
    pub(crate) is_terminated: fn(&Value) -> bool,
    pub(crate) columns: &'static [ListColumn],
}

impl std::fmt::Debug for ListSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.path)
    }
}

impl ListSpec {
    /// Returns the comma-separated fields that the columns need; empty for all fields.
    pub(crate) fn required_fields(&self) -> String {
        let fields = self.columns.iter().flat_map(|it| it.fields.iter().copied());
        // Masters of older releases reject a request that names a field they do not have.
        if fields
            .clone()
            .any(|field| ["drain_deadline", "host_name", "service"].contains(&field))
        {
            String::new()
        } else {
            join_unique(fields)
        }
    }
}

macro_rules! column {
    ($heading:literal, $fields:expr, $show:expr) => {
        ListColumn {
            heading: $heading,
            fields: &$fields,
            show: $show,
        }
    };
    // A column that shows a single field with the default formatting.
    ($heading:literal, $field:literal) => {
        column!($heading, [$field], |it| format_field(it, $field))
    };
}

/// Returns whether a task is in a terminal state. This checks the state because a task is not
/// listed as completed until its framework acknowledges the terminal update.
pub(crate) fn is_terminated(task: &Value) -> bool {
    is_terminal(&format!("TASK_{}", text(task, "state").to_uppercase()))
}

pub(crate) static TASKS: ListSpec = ListSpec {
    path: "list/tasks",
    singular: "task",
    list_command: "tepui ps --all",
    id_field: "id",
    name_fields: &["id"],
    live_filter: "state!=finished,failed,killed,lost,error,dropped,gone,gone_by_operator",
    is_terminated,
    columns: &[
        column!("TASK", "id"),
        column!("STATE", ["state"], |it| text(it, "state").to_uppercase()),
        column!("AGE", "launched"),
        column!("CPUS", "cpus"),
        column!("MB", "mem"),
        column!("AGENT", "agent"),
        column!("FRAMEWORK", "framework"),
        column!("MESSAGE", "message"),
    ],
};

/// Task list for terminals, with names instead of the IDs of agents and frameworks.
pub(crate) static NAMED_TASKS: ListSpec = ListSpec {
    columns: &[
        column!("TASK", "id"),
        column!("STATE", ["state"], |it| text(it, "state").to_uppercase()),
        column!("AGE", "launched"),
        column!("CPUS", "cpus"),
        column!("MB", "mem"),
        column!("HOST", ["host", "host_name", "agent"], |task| {
            match host_names::of_row(task) {
                "" => text(task, "agent").to_owned(),
                name => name.to_owned(),
            }
        }),
        column!(
            "OWNER",
            ["service", "job", "framework_name", "framework"],
            format_owner
        ),
        column!("MESSAGE", "message"),
    ],
    ..TASKS
};

const TASK_GPUS: ListColumn = column!("GPUS BUSY", ["gpus_measured", "gpus"], |task| {
    format_busy_gpus(task, "gpus")
});
const AGENT_GPUS: ListColumn = column!("GPUS BUSY", ["gpus_measured", "gpus_used"], |agent| {
    format_busy_gpus(agent, "gpus_used")
});

/// The lists of `tepui top`.
pub(crate) static TOP_TASKS: LazyLock<ListSpec> = LazyLock::new(|| with_column(TASKS, TASK_GPUS));
pub(crate) static TOP_AGENTS: LazyLock<ListSpec> =
    LazyLock::new(|| with_column(NAMED_AGENTS, AGENT_GPUS));

/// Adds a column before the last, which is the widest.
fn with_column(list: ListSpec, column: ListColumn) -> ListSpec {
    let mut columns = list.columns.to_vec();
    columns.insert(columns.len() - 1, column);
    ListSpec {
        columns: columns.leak(),
        ..list
    }
}

/// Formats how many of the `allocated` GPUs compute, as in `0.05/2`.
fn format_busy_gpus(row: &Value, allocated: &str) -> String {
    match (row["gpus_measured"].as_f64(), row[allocated].as_f64()) {
        (_, None) => String::new(),
        (None, Some(allocated)) => format!("?/{allocated}"),
        (Some(busy), Some(allocated)) => format!("{busy}/{allocated}"),
    }
}

/// Returns a task's service, its job, or else its framework.
fn format_owner(task: &Value) -> String {
    match (text(task, "service"), text(task, "job")) {
        ("", "") => name_or_id(task, "framework_name", "framework"),
        ("", job) => format!("job {job}"),
        (service, _) => service.to_owned(),
    }
}

/// Returns the `name` field, or the `id` field if the name is empty.
fn name_or_id(row: &Value, name: &str, id: &str) -> String {
    match text(row, name) {
        "" => text(row, id).to_owned(),
        name => name.to_owned(),
    }
}

const AGENT_ID: ListColumn = column!("AGENT", "id");
const AGENT_HOST: ListColumn = column!("HOST", ["host", "host_name"], |agent| {
    host_names::of_row(agent).to_owned()
});
const AGENT_ADDRESS: ListColumn = column!("ADDRESS", "address");
const AGENT_STATE: ListColumn = column!(
    "STATE",
    ["state", "drain_deadline", "conditions"],
    format_agent_state
);
const AGENT_AGE: ListColumn = column!("AGE", "registered");
const AGENT_CPUS: ListColumn = column!("CPUS USED", ["cpus_used", "cpus_total"], |agent| {
    format_usage(agent, "cpus")
});
const AGENT_MEMORY: ListColumn = column!("MB USED", ["mem_used", "mem_total"], |agent| {
    format_usage(agent, "mem")
});
const AGENT_TASKS: ListColumn = column!("TASKS", "tasks");
const AGENT_ATTRIBUTES: ListColumn = column!("ATTRIBUTES", "attributes");

pub(crate) static AGENTS: ListSpec = ListSpec {
    path: "list/agents",
    singular: "agent",
    list_command: "tepui agents",
    id_field: "id",
    name_fields: &["id", "host", "address"],
    live_filter: "state!=gone",
    is_terminated: |it| text(it, "state") == "gone",
    // Scripts count the columns of piped output, so HOST follows those of earlier releases.
    columns: &[
        AGENT_ID,
        AGENT_ADDRESS,
        AGENT_STATE,
        AGENT_AGE,
        AGENT_CPUS,
        AGENT_MEMORY,
        AGENT_TASKS,
        AGENT_ATTRIBUTES,
        AGENT_HOST,
    ],
};

/// Agent list for terminals, with the host ahead of its address.
pub(crate) static NAMED_AGENTS: ListSpec = ListSpec {
    columns: &[
        AGENT_ID,
        AGENT_HOST,
        AGENT_ADDRESS,
        AGENT_STATE,
        AGENT_AGE,
        AGENT_CPUS,
        AGENT_MEMORY,
        AGENT_TASKS,
        AGENT_ATTRIBUTES,
    ],
    ..AGENTS
};

pub(crate) static FRAMEWORKS: ListSpec = ListSpec {
    path: "list/frameworks",
    singular: "framework",
    list_command: "tepui frameworks",
    id_field: "id",
    name_fields: &["id", "name"],
    live_filter: "state!=completed",
    is_terminated: |it| text(it, "state") == "completed",
    columns: &[
        column!("FRAMEWORK", "id"),
        column!("NAME", "name"),
        column!("STATE", "state"),
        column!("AGE", "registered"),
        column!("ROLES", "roles"),
        column!("TASKS", ["running", "starting"], |it| {
            let count = |name: &str| it[name].as_f64().unwrap_or_default();
            (count("running") + count("starting")).to_string()
        }),
        column!("CPUS", "cpus_used"),
        column!("MB", "mem_used"),
        column!("OFFERED", ["cpus_offered"], |it| {
            format!("{} cpus", format_field(it, "cpus_offered"))
        }),
    ],
};

pub(crate) static ROLES: ListSpec = ListSpec {
    path: "list/roles",
    singular: "role",
    list_command: "tepui role list",
    id_field: "name",
    name_fields: &["name"],
    live_filter: "",
    is_terminated: |_| false,
    columns: &[
        column!("ROLE", "name"),
        column!("WEIGHT", "weight"),
        column!("FRAMEWORKS", "frameworks"),
        column!("WAITING", "waiting"),
        column!("TASKS", "tasks"),
        column!("CPUS", "cpus_used"),
        column!("MB", "mem_used"),
        column!("OFFERED", ["cpus_offered"], |it| {
            format!("{} cpus", format_field(it, "cpus_offered"))
        }),
    ],
};

/// Roles with their quotas. The cell of an unset limit is empty.
pub(crate) static QUOTAS: ListSpec = ListSpec {
    columns: &[
        column!("ROLE", "name"),
        column!("CPUS", "cpus_consumed"),
        column!("OF AT MOST", "cpus_limit"),
        column!("GUARANTEED", "cpus_guarantee"),
        column!("MB", "mem_consumed"),
        column!("OF AT MOST", "mem_limit"),
        column!("GUARANTEED", "mem_guarantee"),
        column!("WAITING", "waiting"),
    ],
    list_command: "tepui quota list",
    ..ROLES
};

pub(crate) static EVENTS: ListSpec = ListSpec {
    path: "history",
    singular: "event",
    list_command: "tepui events",
    id_field: "key",
    name_fields: &["key"],
    live_filter: "",
    is_terminated: |_| false,
    columns: &[
        column!("TIME", "at"),
        column!("LEVEL", "level"),
        column!("BY", "principal"),
        column!("WHAT", "text"),
    ],
};

/// Timestamp fields (seconds since the epoch) that are displayed as an age.
const AGE_FIELDS: [&str; 3] = ["since", "launched", "registered"];
/// Timestamp fields that are displayed as local time.
const TIMESTAMP_FIELDS: [&str; 3] = ["at", "ends_at", "drain_deadline"];

/// Formats a field for display. A missing field yields an empty string.
pub(crate) fn format_field(row: &Value, field: &str) -> String {
    let (name, entry) = field.split_once('.').unwrap_or((field, ""));
    let value = &row[name];
    if AGE_FIELDS.contains(&name) {
        return format_age(value.as_f64());
    }
    if let (true, Some(timestamp)) = (TIMESTAMP_FIELDS.contains(&name), value.as_f64()) {
        return time_format::format_local(timestamp);
    }
    match value {
        Value::Object(pairs) if !entry.is_empty() => {
            pairs.get(entry).map_or(String::new(), format_scalar)
        }
        Value::Object(pairs) => {
            let pairs = pairs
                .iter()
                .map(|(name, it)| format!("{name}={}", format_scalar(it)));
            pairs.collect::<Vec<_>>().join(" ")
        }
        Value::Array(items) => items
            .iter()
            .map(format_scalar)
            .collect::<Vec<_>>()
            .join(","),
        single => format_scalar(single),
    }
}

fn format_scalar(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Number(number) => match number.as_f64() {
            // Omit the trailing ".0" of whole numbers.
            Some(it) => it.to_string(),
            None => number.to_string(),
        },
        other => other.to_string(),
    }
}

/// Formats an agent's state, with the deadline of a graceful drain and its conditions.
fn format_agent_state(row: &Value) -> String {
    let state = format_field(row, "state");
    let state = match format_field(row, "drain_deadline").as_str() {
        "" => state,
        deadline => format!("{state} until {deadline}"),
    };
    match format_field(row, "conditions").as_str() {
        "" => state,
        conditions => format!("{state} ({conditions})"),
    }
}

/// Formats the usage of a resource as `USED of TOTAL`.
fn format_usage(row: &Value, kind: &str) -> String {
    let amount = |suffix: &str| format_field(row, &format!("{kind}_{suffix}"));
    format!("{} of {}", amount("used"), amount("total"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn formats_fields_for_display() {
        let row = json!({
            "cpus": 2.0, "mem": 0.5, "healthy": true, "roles": ["a", "b"],
            "attributes": { "rack": "r1", "zone": "b" }, "ports": ["31000", "31002-31005"],
        });
        for (field, expected) in [
            ("cpus", "2"),
            ("mem", "0.5"),
            ("healthy", "true"),
            ("roles", "a,b"),
            ("attributes", "rack=r1 zone=b"),
            ("attributes.rack", "r1"),
            ("attributes.row", ""),
            ("ports", "31000,31002-31005"),
            ("message", ""),
            ("since", ""),
        ] {
            assert_eq!(format_field(&row, field), expected, "{field}");
        }
    }

    #[test]
    fn column_fields_are_documented() {
        let docs = include_str!("../../../docs/reference/web-api.md");
        for (list, title) in [
            (&TASKS, "tasks"),
            (&NAMED_TASKS, "tasks"),
            (&AGENTS, "agents"),
            (&FRAMEWORKS, "frameworks"),
            (&ROLES, "roles"),
            (&QUOTAS, "roles"),
            (&EVENTS, "events"),
        ] {
            let start = docs.find(&format!("\n### {title}\n")).expect(title);
            let section = docs[start + 1..].split("\n#").next().expect(title);
            for field in list.columns.iter().flat_map(|it| it.fields) {
                assert!(section.contains(&format!("`{field}`")), "{title}: {field}");
            }
        }
    }
}
