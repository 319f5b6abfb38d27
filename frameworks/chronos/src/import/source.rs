//! Jobs of a Chronos, out of its answers.

use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use tepui_driver::machine::Timestamp;

/// What a job has done, and not what it is.
const TOLD: [&str; 6] = [
    "disabled",
    "errorCount",
    "errorsSinceLastSuccess",
    "lastError",
    "lastSuccess",
    "successCount",
];

/// All that are meant, by name.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub jobs: BTreeMap<String, Body>,
}

/// A job as it can be sent.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Body(Map<String, Value>);

impl Found {
    /// Out of the answer to `GET jobs`; only these, if some are named.
    pub fn new(answer: &Value, only: &[String]) -> Found {
        let jobs = answer.as_array().into_iter().flatten().map(Body::new);
        let jobs = jobs.map(|it| (it.name().to_owned(), it));
        let is_meant = |name: &String| only.is_empty() || only.contains(name);
        Found {
            jobs: jobs.filter(|(name, _)| is_meant(name)).collect(),
        }
    }

    /// Their names, parents before their children.
    pub fn order(&self) -> Vec<&str> {
        let mut order = Vec::new();
        let mut left: BTreeSet<&str> = self.jobs.keys().map(String::as_str).collect();
        while !left.is_empty() {
            let waits = |name: &&str| self.jobs[*name].parents().any(|it| left.contains(it));
            let ready: Vec<&str> = left.iter().copied().filter(|it| !waits(it)).collect();
            if ready.is_empty() {
                // They wait for one another: whoever takes them says so.
                order.extend(&left);
                break;
            }
            left.retain(|it| !ready.contains(it));
            order.extend(ready);
        }
        order
    }
}

impl Body {
    /// Without what would be refused when it is sent: lists show files in both ways, and parents that are none.
    pub fn new(shown: &Value) -> Body {
        let mut body = shown.as_object().cloned().unwrap_or_default();
        body.retain(|_, value| !value.is_null());
        let has = |body: &Map<String, Value>, key: &str| {
            let list = body.get(key).and_then(Value::as_array);
            list.is_some_and(|it| !it.is_empty())
        };
        if has(&body, "fetch") {
            body.remove("uris");
        }
        match has(&body, "parents") {
            true => drop(body.remove("schedule")),
            false => drop(body.remove("parents")),
        }
        Body(body)
    }

    fn text(&self, key: &str) -> &str {
        self.0.get(key).and_then(Value::as_str).unwrap_or_default()
    }

    pub fn name(&self) -> &str {
        self.text("name")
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
    fn schedule(&self) -> Option<(&str, &str, &str)> {
        let (count, rest) = self.text("schedule").split_once('/')?;
        let (start, period) = rest.rsplit_once('/')?;
        Some((count, start, period))
    }

    /// When it is due next, if it is.
    pub fn start(&self) -> Option<Timestamp> {
        let (count, start, _) = self.schedule()?;
        start.parse().ok().filter(|_| count != "R0")
    }

    /// Whether both are the same job. Schedules move on by themselves, and say less then.
    pub fn is_like(&self, other: &Body) -> bool {
        let steps = |it: &Body| it.schedule().map(|(_, _, period)| period.to_owned());
        if steps(self) != steps(other) {
            return false;
        }
        let is_told = |key: &str| TOLD.contains(&key) || key == "schedule";
        self.0.iter().all(|(key, value)| {
            let other = other.0.get(key).unwrap_or(&Value::Null);
            is_told(key) || is_same(value, other)
        })
    }
}

/// Whether two values mean the same: 128 is 128.0, and who has nothing need not say so.
fn is_same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) => one.as_f64() == other.as_f64(),
        (Value::Array(one), Value::Array(other)) => {
            let mut pairs = one.iter().zip(other);
            one.len() == other.len() && pairs.all(|(one, other)| is_same(one, other))
        }
        (Value::Object(one), Value::Object(other)) => {
            let of = |it: &Map<String, Value>, key: &str| it.get(key).cloned().unwrap_or_default();
            let mut keys = one.keys().chain(other.keys());
            keys.all(|key| is_same(&of(one, key), &of(other, key)))
        }
        _ => one == other || is_nothing(one) && is_nothing(other),
    }
}

fn is_nothing(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(switch) => !switch,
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

    fn found(jobs: Value) -> Found {
        Found::new(&jobs, &[])
    }

    #[test]
    fn parents_come_before_their_children() {
        let child = |name: &str, parents: &[&str]| json!({ "name": name, "parents": parents });
        let jobs = found(json!([
            child("a", &["c"]),
            child("b", &["a", "gone"]),
            { "name": "c", "schedule": "R//P1D", "parents": [] },
            child("x", &["y"]),
            child("y", &["x"]),
        ]));
        assert_eq!(jobs.order(), ["c", "a", "b", "x", "y"]);
        assert_eq!(jobs.jobs["c"].with_disabled(true).get("parents"), None);
        let one = Found::new(&json!([{ "name": "a" }, { "name": "b" }]), &["b".into()]);
        assert_eq!(one.order(), ["b"]);
    }

    /// As the list of 3.0 shows a job and as it is after some runs.
    #[test]
    fn a_job_stays_the_same_while_it_runs() {
        let job = |schedule: &str, cpus: Value, count: u32| {
            Body::new(&json!({
                "name": "a", "schedule": schedule, "cpus": cpus, "successCount": count,
                "uris": ["x"], "fetch": [{ "uri": "x", "extract": true }], "container": null,
            }))
        };
        let first = job("R5/2026-12-23T00:00:00.000Z/P1D", json!(1), 0);
        let later = job("R3/2026-12-25T00:00:00.000Z/P1D", json!(1.0), 2);
        assert!(first.is_like(&later));
        assert!(!first.is_like(&job("R5/2026-12-23T00:00:00.000Z/P2D", json!(1), 0)));
        assert!(!first.is_like(&job("R5/2026-12-23T00:00:00.000Z/P1D", json!(2), 0)));
        assert_eq!(first.with_disabled(false).get("uris"), None);
        assert_eq!(
            first.start().map(|it| it.to_string()).as_deref(),
            Some("2026-12-23T00:00:00.000Z")
        );
        assert_eq!(
            job("R0/2026-12-23T00:00:00.000Z/P1D", json!(1), 0).start(),
            None
        );
    }
}
