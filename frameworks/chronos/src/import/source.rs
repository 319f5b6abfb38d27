//! Parses and compares the jobs that a Chronos API returns.

use serde_json::{Map, Value};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_chronos_machine::{Schedule, schedule::MisfireConfig};
use tepui_framework_runtime::machine::Timestamp;

/// Fields that describe a job's status rather than its definition.
const STATUS_FIELDS: [&str; 7] = [
    "awaitingHandOver",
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

/// Whether and how a job may run on the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TargetState {
    Enabled,
    /// It runs only when started manually.
    Disabled,
    /// It does not run at all.
    AwaitingHandOver,
}

impl JobInventory {
    /// Parses the response to `GET jobs`.
    pub fn new(response: &Value) -> JobInventory {
        let jobs = response.as_array().into_iter().flatten().map(JobBody::new);
        JobInventory {
            jobs: jobs.map(|it| (it.name().to_owned(), it)).collect(),
        }
    }

    /// Unless `only` is empty, keeps only these jobs or, with `whole_graphs`, their graphs.
    pub fn select(&mut self, only: &[String], whole_graphs: bool) {
        let mut selected: BTreeSet<String> = only.iter().cloned().collect();
        for graph in self.graphs() {
            if whole_graphs && graph.iter().any(|it| selected.contains(*it)) {
                selected.extend(graph.into_iter().map(str::to_owned));
            }
        }
        self.jobs
            .retain(|name, _| only.is_empty() || selected.contains(name));
    }

    /// Returns whether the job exists and is enabled.
    pub fn is_enabled(&self, name: &str) -> bool {
        self.jobs.get(name).is_some_and(|it| !it.is_disabled())
    }

    /// Returns the dependency graphs: the sets of jobs that are connected in either direction, each
    /// with parents first.
    pub fn graphs(&self) -> Vec<Vec<&str>> {
        let mut neighbors: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (child, job) in &self.jobs {
            for parent in job.parents() {
                neighbors.entry(child).or_default().push(parent);
                neighbors.entry(parent).or_default().push(child);
            }
        }
        let (mut graphs, mut graph_of) = (Vec::<Vec<&str>>::new(), BTreeMap::new());
        for name in self.dependency_order() {
            if !graph_of.contains_key(name) {
                let mut stack = vec![name];
                while let Some(it) = stack.pop() {
                    graph_of.insert(it, graphs.len());
                    stack.extend(neighbors.remove(it).unwrap_or_default());
                }
                graphs.push(Vec::new());
            }
            graphs[graph_of[name]].push(name);
        }
        graphs
    }

    /// Returns the time by which all parents of a job had last triggered it.
    pub fn last_trigger(&self, job: &JobBody) -> Option<Timestamp> {
        let times = job.parents().map(|it| self.jobs.get(it)?.triggers().1);
        times.min().flatten()
    }

    /// Returns by how many successes each parent of a job is ahead of the slowest one.
    ///
    /// Chronos does not show these counts. They follow from the counters if the job has run as
    /// often as its slowest parent. Otherwise, a parent is ahead by one if it has succeeded since
    /// the job's last run.
    pub fn parent_leads<'a>(&'a self, job: &JobBody) -> BTreeMap<&'a str, u32> {
        let parents = job.parents().filter_map(|it| self.jobs.get(it));
        let parents: Vec<_> = parents.map(|it| (it.name(), it.triggers())).collect();
        let runs = job.result_count();
        let is_in_step = parents.iter().map(|(_, (count, _))| *count).min() == Some(runs);
        let lead = |(count, at): (i64, Option<Timestamp>)| {
            let counted = u32::try_from(count.saturating_sub(runs))
                .ok()
                .filter(|_| is_in_step);
            counted.unwrap_or(0).max(u32::from(at > job.last_result()))
        };
        let slowest = parents.iter().map(|it| lead(it.1)).min().unwrap_or(0);
        parents
            .iter()
            .map(|it| (it.0, lead(it.1) - slowest))
            .collect()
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
        if has_items(&body, "parents") {
            body.remove("schedule");
        } else {
            body.remove("parents");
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

    pub fn is_awaiting_hand_over(&self) -> bool {
        self.0.get("awaitingHandOver") == Some(&Value::Bool(true))
    }

    pub fn is_root(&self) -> bool {
        !self.0.contains_key("parents")
    }

    pub fn has_retries(&self) -> bool {
        self.integer_field("retries") > 0
    }

    fn integer_field(&self, key: &str) -> i64 {
        self.0.get(key).and_then(Value::as_i64).unwrap_or(0)
    }

    /// Returns the number of runs that have succeeded or used up their retries.
    pub fn result_count(&self) -> i64 {
        self.integer_field("successCount")
            .saturating_add(self.integer_field("errorCount"))
    }

    /// Returns when the last of these runs ended.
    pub fn last_result(&self) -> Option<Timestamp> {
        let time = |key| self.string_field(key).parse::<Timestamp>().ok();
        time("lastSuccess").max(time("lastError"))
    }

    /// Returns how often the job has triggered its children, and when it last did.
    fn triggers(&self) -> (i64, Option<Timestamp>) {
        match self.0.get("softError") {
            Some(Value::Bool(true)) => (self.result_count(), self.last_result()),
            _ => (
                self.integer_field("successCount"),
                self.string_field("lastSuccess").parse().ok(),
            ),
        }
    }

    pub fn parents(&self) -> impl Iterator<Item = &str> {
        let parents = self.0.get("parents").and_then(Value::as_array);
        parents.into_iter().flatten().filter_map(Value::as_str)
    }

    /// Returns the request body with `disabled` set to `is_disabled`.
    pub fn with_disabled(&self, is_disabled: bool) -> Value {
        let mut body = self.0.clone();
        body.insert("disabled".to_owned(), is_disabled.into());
        Value::Object(body)
    }

    /// Returns the request body that puts the job in `state` on the target.
    pub fn for_target(&self, state: TargetState) -> Value {
        let mut body = self.with_disabled(state != TargetState::Enabled);
        body["awaitingHandOver"] = (state == TargetState::AwaitingHandOver).into();
        body
    }

    /// Splits the schedule into repeat count, start and period.
    fn schedule_parts(&self) -> Option<(&str, &str, &str)> {
        let (count, rest) = self.string_field("schedule").split_once('/')?;
        let (start, period) = rest.rsplit_once('/')?;
        Some((count, start, period))
    }

    fn schedule(&self, now: Timestamp) -> Option<Schedule> {
        let zone = self.string_field("scheduleTimeZone");
        Schedule::parse(self.string_field("schedule"), zone, now).ok()
    }

    /// Returns the start of the schedule, which Chronos moves to the next due time at each launch.
    fn start(&self) -> Option<Timestamp> {
        self.schedule(Timestamp(0))?.start()
    }

    /// Returns the next due time, if there is one.
    pub fn next_start(&self) -> Option<Timestamp> {
        let (count, ..) = self.schedule_parts()?;
        self.start().filter(|_| count != "R0")
    }

    /// Returns the time between the next two due times.
    pub fn period(&self) -> Option<Duration> {
        let start = self.start()?;
        Some(self.schedule(start)?.next_after(start)?.since(start))
    }

    /// Returns about when the last scheduled run was due, if there may have been one. Chronos writes
    /// the start with milliseconds when it moves it.
    pub fn last_due(&self) -> Option<Timestamp> {
        self.schedule_parts()
            .filter(|(_, start, _)| start.contains('.'))?;
        let period = i64::try_from(self.period()?.as_millis()).ok()?;
        Some(Timestamp(self.start()?.0.saturating_sub(period)))
    }

    /// Returns the job with its schedule moved past a run that is due at `now`, if there is one.
    pub fn with_schedule_advanced(&self, now: Timestamp) -> JobBody {
        let mut job = self.clone();
        if let Some(mut schedule) = self.schedule(now) {
            // Only the progress of the schedule matters here.
            let _ = schedule.take_due_times(now, &MisfireConfig::default());
            job.0
                .insert("schedule".to_owned(), schedule.current_expression().into());
        }
        job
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
        JobInventory::new(&jobs)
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
        assert_eq!(jobs.graphs(), [vec!["c", "a", "b"], vec!["x", "y"]]);
        let mut jobs = jobs;
        jobs.select(&["a".into()], true);
        assert_eq!(jobs.dependency_order(), ["c", "a", "b"]);
        jobs.select(&["a".into()], false);
        assert_eq!(jobs.dependency_order(), ["a"]);
    }

    #[test]
    fn parent_that_has_run_since_its_child_is_ahead() {
        // The number of successes and the hour of the last one, for `a`, `b` and their child.
        for (runs, expected) in [
            ([(5, 1), (5, 2), (5, 3)], [0, 0]),
            ([(7, 4), (5, 2), (5, 3)], [2, 0]),
            // The child was added later.
            ([(9, 1), (7, 4), (2, 3)], [0, 1]),
            // Its last run was killed.
            ([(6, 4), (6, 5), (5, 3)], [0, 0]),
        ] {
            let job = |name: &str, parents: &[&str], (count, hour): (u32, u32)| {
                json!({ "name": name, "parents": parents, "successCount": count,
                    "lastSuccess": format!("2030-01-01T0{hour}:00:00.000Z") })
            };
            let jobs = inventory(json!([
                job("a", &[], runs[0]),
                job("b", &[], runs[1]),
                job("c", &["a", "b"], runs[2])
            ]));
            let leads = jobs.parent_leads(&jobs.jobs["c"]);
            assert_eq!([leads["a"], leads["b"]], expected, "{runs:?}");
        }
    }

    #[test]
    fn schedule_advances_only_past_a_due_run() {
        let job = JobBody::new(&json!({ "schedule": "R3/2030-01-01T12:00:00Z/PT1H" }));
        let at = |time: &str| job.with_schedule_advanced(time.parse().unwrap());
        assert_eq!(at("2030-01-01T11:59:00.000Z"), job);
        let advanced = at("2030-01-01T12:00:01.000Z");
        assert_eq!(advanced.0["schedule"], "R2/2030-01-01T13:00:00.000Z/PT1H");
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
