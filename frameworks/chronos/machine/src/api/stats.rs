//! `job/stat` and `stats`: how long runs take. A time is from when a run was due to its end.

use super::{
    response,
    request::{Call, Outcome},
};
use crate::{
    graph::JobName,
    runs::{Attempt, End, Run, Times},
    state::View,
};
use serde_json::{Map, Value, json};
use std::cmp::Ordering;
use tepui_driver_machine::{Timestamp, wire::TaskState};

/// What is said of a list of times, by its names in answers.
const MEASURES: [(&str, f64); 5] = [
    ("75thPercentile", 0.75),
    ("95thPercentile", 0.95),
    ("98thPercentile", 0.98),
    ("99thPercentile", 0.99),
    ("median", 0.5),
];

/// What a name stands for, in milliseconds.
fn measure(times: &Times, name: &str) -> Option<f64> {
    let part = MEASURES.iter().find(|(known, _)| *known == name);
    match part {
        Some((_, part)) => Some(times.quantile(*part)),
        None => (name == "mean").then(|| times.mean()),
    }
}

/// `GET job/stat/{name}`
pub(super) fn of_job(call: &Call<'_>) -> Outcome {
    let job = call.job()?;
    let (view, name) = (call.view(), call.name());
    let times = Times::of(&view.state, &name);
    let measures = MEASURES.iter();
    let mut histogram: Map<String, Value> = measures
        .map(|(name, part)| ((*name).to_owned(), times.quantile(*part).into()))
        .collect();
    histogram.insert("mean".into(), times.mean().into());
    histogram.insert("count".into(), times.count().into());
    let history = history(view, &name).take(call.present.settings.history_limit);
    let history = history.map(|(run, attempt)| task(run, attempt, job.data_processing));
    let history: Vec<Value> = history.collect();
    let stat = json!({ "histogram": histogram, "taskStatHistory": history });
    Ok(response::ok(&stat).into())
}

/// Every task, the latest first.
fn history<'a>(view: &'a View, job: &'a JobName) -> impl Iterator<Item = (&'a Run, &'a Attempt)> {
    let runs = view.state.runs_of(job).rev();
    runs.flat_map(|run| run.attempts.iter().rev().map(|it| (&**run, it)))
}

fn task(run: &Run, attempt: &Attempt, counts: bool) -> Value {
    let is_last = run.attempt() == Some(attempt);
    let last = attempt.last.as_ref();
    let is_under_way = is_last && !run.is_over() && run.has_task();
    let end = last.filter(|_| !is_under_way).map(|it| it.since);
    let status = match last.map(|it| it.state) {
        _ if is_under_way && attempt.started_at.is_none() => "Idle",
        _ if is_under_way => "Running",
        Some(TaskState::TaskFinished) if !is_last || run.end() != Some(End::Failed) => "Success",
        _ => "Fail",
    };
    let start = attempt.started_at.unwrap_or(attempt.launched_at);
    let mut task = json!({
        "taskId": attempt.task_id,
        "jobName": run.id.job,
        "slaveId": attempt.agent_id,
        "startTime": time(Some(start)),
        "endTime": time(end),
        "status": status,
    });
    if let Some(end) = end {
        task["duration"] = duration(end.since(start).as_secs()).into();
    }
    if counts {
        task["numElementsProcessed"] = attempt.processed.into();
    }
    task
}

/// `12/17/26 17:28:48`, in UTC.
fn time(at: Option<Timestamp>) -> String {
    let time = at.and_then(|it| jiff::Timestamp::from_millisecond(it.0).ok());
    time.map_or_else(
        || "N/A".to_owned(),
        |it| it.strftime("%m/%d/%y %H:%M:%S").to_string(),
    )
}

/// `1h2m3s`, without what is zero but for the seconds.
fn duration(seconds: u64) -> String {
    let (hours, minutes) = (seconds / 3600, seconds / 60 % 60);
    let part = |number: u64, unit: &str| match number {
        0 => String::new(),
        number => format!("{number}{unit}"),
    };
    format!(
        "{}{}{}s",
        part(hours, "h"),
        part(minutes, "m"),
        seconds % 60
    )
}

/// `GET stats/{percentile}`: all jobs by how long they take, in seconds.
pub(super) fn of_all(call: &Call<'_>) -> Outcome {
    let (state, wanted) = (&call.view().state, call.name());
    let times = state.jobs.keys().filter_map(|name| {
        let time = measure(&Times::of(state, name), &wanted)?;
        Some((name, time / 1000.0))
    });
    let mut times: Vec<(&JobName, f64)> = times.collect();
    times.sort_by(|(_, a), (_, b)| b.partial_cmp(a).unwrap_or(Ordering::Equal));
    let times = times.into_iter();
    let times = times.map(|(name, time)| json!({ "jobNameLabel": name, "time": time }));
    Ok(response::ok(&times.collect::<Vec<Value>>()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_no_empty_parts() {
        assert_eq!(
            (duration(7), duration(90_061)),
            ("7s".into(), "25h1m1s".into())
        );
    }
}
