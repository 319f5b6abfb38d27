//! What people see of each list: one definition for tables, `--watch` and `tepui top`.

use super::joined;
use crate::{time_format, output::age};
use serde_json::Value;
use tepui_operator_api::{is_terminal, text};

/// One column.
#[derive(Clone, Copy)]
pub(crate) struct Column {
    pub(crate) heading: &'static str,
    /// Fields of a row that it is made of.
    pub(crate) fields: &'static [&'static str],
    pub(crate) show: fn(&Value) -> String,
}

/// A list of a master.
#[derive(Clone, Copy)]
pub(crate) struct List {
    /// Below `/tepui/v1/`.
    pub(crate) path: &'static str,
    /// One of it, in a sentence.
    pub(crate) one: &'static str,
    /// The command that lists all of them.
    pub(crate) command: &'static str,
    /// The field that people know a row by.
    pub(crate) id: &'static str,
    /// What a row may be called besides: fields of which one is enough, the id first.
    pub(crate) names: &'static [&'static str],
    /// Leaves out what is over.
    pub(crate) present: &'static str,
    /// Whether that is so of a row.
    pub(crate) is_over: fn(&Value) -> bool,
    pub(crate) columns: &'static [Column],
}

impl std::fmt::Debug for List {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str(self.path)
    }
}

impl List {
    /// The fields that its columns need.
    pub(crate) fn fields(&self) -> String {
        joined(self.columns.iter().flat_map(|it| it.fields.iter().copied()))
    }
}

macro_rules! column {
    ($heading:literal, $fields:expr, $show:expr) => {
        Column {
            heading: $heading,
            fields: &$fields,
            show: $show,
        }
    };
    // One field as it is.
    ($heading:literal, $field:literal) => {
        column!($heading, [$field], |it| plain(it, $field))
    };
}

/// Whether a task has ended; one whose end its framework has not heard of is on no past list yet.
pub(crate) fn is_over(task: &Value) -> bool {
    is_terminal(&format!("TASK_{}", text(task, "state").to_uppercase()))
}

pub(crate) static TASKS: List = List {
    path: "list/tasks",
    one: "task",
    command: "tepui ps --all",
    id: "id",
    names: &["id"],
    present: "state!=finished,failed,killed,lost,error,dropped,gone,gone_by_operator",
    is_over,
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

/// Tasks as they are read at a terminal: hosts and frameworks by name.
pub(crate) static NAMED_TASKS: List = List {
    columns: &[
        column!("TASK", "id"),
        column!("STATE", ["state"], |it| text(it, "state").to_uppercase()),
        column!("AGE", "launched"),
        column!("CPUS", "cpus"),
        column!("MB", "mem"),
        column!("HOST", ["host", "agent"], |it| named(it, "host", "agent")),
        column!("FRAMEWORK", ["framework_name", "framework"], |it| {
            named(it, "framework_name", "framework")
        }),
        column!("MESSAGE", "message"),
    ],
    ..TASKS
};

/// A name, or the id of what has none.
fn named(row: &Value, name: &str, id: &str) -> String {
    match text(row, name) {
        "" => text(row, id).to_owned(),
        name => name.to_owned(),
    }
}

pub(crate) static AGENTS: List = List {
    path: "list/agents",
    one: "agent",
    command: "tepui agents",
    id: "id",
    names: &["id", "host", "address"],
    present: "state!=gone",
    is_over: |it| text(it, "state") == "gone",
    columns: &[
        column!("AGENT", "id"),
        column!("ADDRESS", "address"),
        column!("STATE", "state"),
        column!("AGE", "registered"),
        column!("CPUS USED", ["cpus_used", "cpus_total"], |it| used(
            it, "cpus"
        )),
        column!("MB USED", ["mem_used", "mem_total"], |it| used(it, "mem")),
        column!("TASKS", "tasks"),
        column!("ATTRIBUTES", "attributes"),
    ],
};

pub(crate) static FRAMEWORKS: List = List {
    path: "list/frameworks",
    one: "framework",
    command: "tepui frameworks",
    id: "id",
    names: &["id", "name"],
    present: "state!=completed",
    is_over: |it| text(it, "state") == "completed",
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
            format!("{} cpus", plain(it, "cpus_offered"))
        }),
    ],
};

pub(crate) static ROLES: List = List {
    path: "list/roles",
    one: "role",
    command: "tepui role list",
    id: "name",
    names: &["name"],
    present: "",
    is_over: |_| false,
    columns: &[
        column!("ROLE", "name"),
        column!("WEIGHT", "weight"),
        column!("FRAMEWORKS", "frameworks"),
        column!("WAITING", "waiting"),
        column!("TASKS", "tasks"),
        column!("CPUS", "cpus_used"),
        column!("MB", "mem_used"),
        column!("OFFERED", ["cpus_offered"], |it| {
            format!("{} cpus", plain(it, "cpus_offered"))
        }),
    ],
};

/// Roles by what they may have. An amount that is not limited is left empty.
pub(crate) static QUOTAS: List = List {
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
    command: "tepui quota list",
    ..ROLES
};

pub(crate) static EVENTS: List = List {
    path: "history",
    one: "event",
    command: "tepui events",
    id: "key",
    names: &["key"],
    present: "",
    is_over: |_| false,
    columns: &[
        column!("TIME", "at"),
        column!("LEVEL", "level"),
        column!("BY", "principal"),
        column!("WHAT", "text"),
    ],
};

/// Fields that are seconds since the epoch, of which people want to know how long ago that was.
const AGES: [&str; 3] = ["since", "launched", "registered"];
/// The same, where the time itself is what matters.
const TIMES: [&str; 2] = ["at", "ends_at"];

/// A field as people read it; empty when the row has none.
pub(crate) fn plain(row: &Value, field: &str) -> String {
    let (name, entry) = field.split_once('.').unwrap_or((field, ""));
    let value = &row[name];
    if AGES.contains(&name) {
        return age(value.as_f64());
    }
    if let (true, Some(at)) = (TIMES.contains(&name), value.as_f64()) {
        return time_format::local(at);
    }
    match value {
        Value::Object(pairs) if !entry.is_empty() => pairs.get(entry).map_or(String::new(), one),
        Value::Object(pairs) => {
            let pairs = pairs.iter().map(|(name, it)| format!("{name}={}", one(it)));
            pairs.collect::<Vec<_>>().join(" ")
        }
        Value::Array(all) => all.iter().map(one).collect::<Vec<_>>().join(","),
        single => one(single),
    }
}

fn one(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Number(number) => match number.as_f64() {
            // Without the ".0" that JSON may have.
            Some(it) => it.to_string(),
            None => number.to_string(),
        },
        other => other.to_string(),
    }
}

/// Of how much.
fn used(row: &Value, kind: &str) -> String {
    let amount = |what: &str| plain(row, &format!("{kind}_{what}"));
    format!("{} of {}", amount("used"), amount("total"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn fields_are_read_as_people_do() {
        let row = json!({
            "cpus": 2.0, "mem": 0.5, "healthy": true, "roles": ["a", "b"],
            "attributes": { "rack": "r1", "zone": "b" }, "ports": ["31000", "31002-31005"],
        });
        for (field, shown) in [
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
            assert_eq!(plain(&row, field), shown, "{field}");
        }
    }

    #[test]
    fn columns_are_fields_of_their_lists() {
        let text = include_str!("../../../docs/web-api.md");
        for (list, title) in [
            (&TASKS, "tasks"),
            (&NAMED_TASKS, "tasks"),
            (&AGENTS, "agents"),
            (&FRAMEWORKS, "frameworks"),
            (&ROLES, "roles"),
            (&QUOTAS, "roles"),
            (&EVENTS, "events"),
        ] {
            let at = text.find(&format!("\n### {title}\n")).expect(title);
            let section = text[at + 1..].split("\n#").next().expect(title);
            for field in list.fields().split(',') {
                assert!(section.contains(&format!("`{field}`")), "{title}: {field}");
            }
        }
    }
}
