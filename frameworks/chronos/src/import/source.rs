//! Parses and compares the jobs that a Chronos API returns.

use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use tepui_framework_runtime::machine::Timestamp;

/// Fields that describe a job's status rather than its definition.
const STATUS_FIELDS: [&str; 6] = [
    "disabled",
    "errorCount",
    "errorsSinceLastSuccess",
    "lastError",
    "lastSuccess",
    "successCount",
];

/// The selected jobs of one scheduler, by name.
#[derive(Debug, Default)]
pub(super) struct JobInventory {
    pub jobs: BTreeMap<String, JobBody>,
}

/// A job definition in a form that can be posted.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct JobBody(Map<String, Value>);

impl JobInventory {
    /// Parses the response to `GET jobs`. If `only` is not empty, keeps only the named jobs.
    pub fn new(response: &Value, only: &[String]) -> JobInventory {
        let jobs = response.as_array().into_iter().flatten().map(JobBody::new);
        let jobs = jobs.map(|it| (it.name().to_owned(), it));
        let is_selected = |name: &String| only.is_empty() || only.contains(name);
        JobInventory {
            jobs: jobs.filter(|(name, _)| is_selected(name)).collect(),
        }
    }

    /// Returns the job names in topological order, parents first.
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
                // The remaining jobs contain a cycle. The target rejects it with its own error.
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
    /// Removes the fields that a POST would reject. Job lists return both `uris` and `fetch`, and
    /// may include an empty `parents`.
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

    /// Returns the request body with `disabled` set to `is_disabled`.
    pub fn with_disabled(&self, is_disabled: bool) -> Value {
        let mut body = self.0.clone();
        body.insert("disabled".to_owned(), is_disabled.into());
        Value::Object(body)
    }

    /// Splits the schedule into repeat count, start and period.
    fn schedule_parts(&self) -> Option<(&str, &str, &str)> {
        let (count, rest) = self.string_field("schedule").split_once('/')?;
        let (start, period) = rest.rsplit_once('/')?;
        Some((count, start, period))
    }

    /// Returns the next due time, if there is one.
    pub fn next_start(&self) -> Option<Timestamp> {
        let (count, start, _) = self.schedule_parts()?;
        start.parse().ok().filter(|_| count != "R0")
    }

    /// Returns whether both jobs have the same definition. Only the period of the schedule is
    /// compared, because its count and start change with each run.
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

/// Returns whether two JSON values are equivalent: 128 equals 128.0, and an absent value equals an
/// empty, false or zero one.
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

    /// Compares a job as Chronos 3.0 lists it, before and after some runs.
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
