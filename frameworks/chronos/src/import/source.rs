//! Jobs of a Chronos, out of its answers.

use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use tepui_driver::machine::Timestamp;

/// What a job has done, and not what it is.
const STATUS_FIELDS: [&str; 6] = [
    "disabled",
    "errorCount",
    "errorsSinceLastSuccess",
    "lastError",
    "lastSuccess",
    "successCount",
];

/// All that are meant, by name.
#[derive(Debug, Default)]
pub(super) struct JobInventory {
    pub jobs: BTreeMap<String, JobBody>,
}

/// A job as it can be sent.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct JobBody(Map<String, Value>);

impl JobInventory {
    /// Out of the answer to `GET jobs`; only these, if some are named.
    pub fn new(response: &Value, only: &[String]) -> JobInventory {
        let jobs = response.as_array().into_iter().flatten().map(JobBody::new);
        let jobs = jobs.map(|it| (it.name().to_owned(), it));
        let is_selected = |name: &String| only.is_empty() || only.contains(name);
        JobInventory {
            jobs: jobs.filter(|(name, _)| is_selected(name)).collect(),
        }
    }

    /// Their names, parents before their children.
    pub fn dependency_order(&self) -> Vec<&str> {
        let mut order = Vec::new();
        let mut remaining: BTreeSet<&str> = self.jobs.keys().map(String::as_str).collect();
        while !remaining.is_empty() {
            let has_pending_parent =
                |name: &&str| self.jobs[*name].parents().any(|it| remaining.contains(it));
            let ready: Vec<&str> = remaining
                .iter()
                .copied()
                .filter(|it| !has_pending_parent(it))
                .collect();
            if ready.is_empty() {
                // They wait for one another: whoever takes them says so.
                order.extend(&remaining);
                break;
            }
            remaining.retain(|it| !ready.contains(it));
            order.extend(ready);
        }
        order
    }
}

impl JobBody {
    /// Without what would be refused when it is sent: lists show files in both ways, and parents that are none.
    pub fn new(listed_job: &Value) -> JobBody {
        let mut body = listed_job.as_object().cloned().unwrap_or_default();
        body.retain(|_, value| !value.is_null());
        let has_items = |body: &Map<String, Value>, key: &str| {
            let list = body.get(key).and_then(Value::as_array);
            list.is_some_and(|it| !it.is_empty())
        };
        if has_items(&body, "fetch") {
            body.remove("uris");
        }
        match has_items(&body, "parents") {
            true => drop(body.remove("schedule")),
            false => drop(body.remove("parents")),
        }
        JobBody(body)
    }

    fn string_field(&self, key: &str) -> &str {
        self.0.get(key).and_then(Value::as_str).unwrap_or_default()
    }

    pub fn name(&self) -> &str {
        self.string_field("name")
    }

    pub fn is_disabled(&self) -> bool {
        self.0.get("disabled") == Some(&Value::Bool(true))
    }

    fn parents(&self) -> impl Iterator<Item = &str> {
        let parents = self.0.get("parents").and_then(Value::as_array);
        parents.into_iter().flatten().filter_map(Value::as_str)
    }

    /// What is sent.
    pub fn with_disabled(&self, is_disabled: bool) -> Value {
        let mut body = self.0.clone();
        body.insert("disabled".to_owned(), is_disabled.into());
        Value::Object(body)
    }

    /// The parts of its schedule: how often, from when on, and the step.
    fn schedule_parts(&self) -> Option<(&str, &str, &str)> {
        let (count, rest) = self.string_field("schedule").split_once('/')?;
        let (start, period) = rest.rsplit_once('/')?;
        Some((count, start, period))
    }

    /// When it is due next, if it is.
    pub fn next_start(&self) -> Option<Timestamp> {
        let (count, start, _) = self.schedule_parts()?;
        start.parse().ok().filter(|_| count != "R0")
    }

    /// Whether both are the same job. Schedules move on by themselves, and say less then.
    pub fn has_same_definition(&self, other: &JobBody) -> bool {
        let period_of = |it: &JobBody| it.schedule_parts().map(|(_, _, period)| period.to_owned());
        if period_of(self) != period_of(other) {
            return false;
        }
        let is_ignored = |key: &str| STATUS_FIELDS.contains(&key) || key == "schedule";
        self.0.iter().all(|(key, value)| {
            let other = other.0.get(key).unwrap_or(&Value::Null);
            is_ignored(key) || is_equivalent(value, other)
        })
    }
}

/// Whether two values mean the same: 128 is 128.0, and who has nothing need not say so.
fn is_equivalent(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) => one.as_f64() == other.as_f64(),
        (Value::Array(one), Value::Array(other)) => {
            let mut pairs = one.iter().zip(other);
            one.len() == other.len() && pairs.all(|(one, other)| is_equivalent(one, other))
        }
        (Value::Object(one), Value::Object(other)) => {
            let field =
                |it: &Map<String, Value>, key: &str| it.get(key).cloned().unwrap_or_default();
            let mut keys = one.keys().chain(other.keys());
            keys.all(|key| is_equivalent(&field(one, key), &field(other, key)))
        }
        _ => one == other || is_empty_value(one) && is_empty_value(other),
    }
}

fn is_empty_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn inventory(jobs: Value) -> JobInventory {
        JobInventory::new(&jobs, &[])
    }

    #[test]
    fn parents_come_before_their_children() {
        let child = |name: &str, parents: &[&str]| json!({ "name": name, "parents": parents });
        let jobs = inventory(json!([
            child("a", &["c"]),
            child("b", &["a", "gone"]),
            { "name": "c", "schedule": "R//P1D", "parents": [] },
            child("x", &["y"]),
            child("y", &["x"]),
        ]));
        assert_eq!(jobs.dependency_order(), ["c", "a", "b", "x", "y"]);
        assert_eq!(jobs.jobs["c"].with_disabled(true).get("parents"), None);
        let one = JobInventory::new(&json!([{ "name": "a" }, { "name": "b" }]), &["b".into()]);
        assert_eq!(one.dependency_order(), ["b"]);
    }

    /// As the list of 3.0 shows a job and as it is after some runs.
    #[test]
    fn definition_comparison_ignores_progress() {
        let job = |schedule: &str, cpus: Value, count: u32| {
            JobBody::new(&json!({
                "name": "a", "schedule": schedule, "cpus": cpus, "successCount": count,
                "uris": ["x"], "fetch": [{ "uri": "x", "extract": true }], "container": null,
            }))
        };
        let first = job("R5/2026-12-23T00:00:00.000Z/P1D", json!(1), 0);
        let later = job("R3/2026-12-25T00:00:00.000Z/P1D", json!(1.0), 2);
        assert!(first.has_same_definition(&later));
        assert!(!first.has_same_definition(&job("R5/2026-12-23T00:00:00.000Z/P2D", json!(1), 0)));
        assert!(!first.has_same_definition(&job("R5/2026-12-23T00:00:00.000Z/P1D", json!(2), 0)));
        assert_eq!(first.with_disabled(false).get("uris"), None);
        assert_eq!(
            first.next_start().map(|it| it.to_string()).as_deref(),
            Some("2026-12-23T00:00:00.000Z")
        );
        assert_eq!(
            job("R0/2026-12-23T00:00:00.000Z/P1D", json!(1), 0).next_start(),
            None
        );
    }
}
