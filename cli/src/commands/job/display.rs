//! Formats jobs and runs for display.

use super::{
    client::{self, ChronosClient, ListedJob, ListedRun},
    graph, queue, tasks,
};
use crate::{
    Context,
    host_names::HostNames,
    output::{self, TableColumn},
    response::WithJson,
    scheduler_client::describe_decline_reason,
    time_format,
};
use anyhow::Result;
use jiff::civil::DateTime;
use serde_json::{Value, json};
use std::{borrow::Borrow, io::IsTerminal};
use tepui_chronos::responses::{
    AttemptJson, JobRow, JobSummary, OrUnknown, PreviewJson, RunCause, RunJson, RunOutcomeJson,
    RunStateJson, SkipReason, WaitReasonJson,
};
use tepui_framework_machine::Timestamp;
use tepui_operator_api::text;

const JOB_COLUMNS: &[TableColumn<ListedJob>] = &[
    ("JOB", |job| job.name.to_string()),
    ("STATE", |job| display_state(job)),
    ("LAST RUN", |job| match &job.last {
        Some(last) => format!("{last} {} ago", output::format_age(job.ended)),
        None => String::new(),
    }),
    ("NEXT RUN", |job| format_next_run(job)),
    ("RUNS", |job| format_trigger(job)),
];

const RUN_COLUMNS: &[TableColumn<ListedRun>] = &[
    ("RUN", |run| client::run_timestamp(&run.id).to_owned()),
    ("STATE", |run| run.status.to_string()),
    ("BEGAN", |run| {
        output::format_timestamp_age(first_launch(run))
    }),
    ("TOOK", |run| run_duration(run)),
    ("EXIT", |run| exit_status(run)),
    ("HOST", |run| host(run)),
    ("WHY", |run| run_details(run)),
];

/// Number of runs that `job show` lists.
const MAX_RECENT_RUNS: usize = 5;

/// Formats the time elapsed since the timestamp `at`.
fn age(at: &str) -> String {
    output::format_age(time_format::parse_time(at, 0.0).ok())
}

/// Returns the state of a job, derived from its running and queued runs.
fn state(job: &JobRow) -> String {
    match (job.running, job.queued) {
        (1, _) => "running".to_owned(),
        (0, 0) if job.disabled => "disabled".to_owned(),
        (0, 0) => "idle".to_owned(),
        (0, _) => "waiting".to_owned(),
        (running, _) => format!("running {running}"),
    }
}

/// Returns the state that tables and the web UI show. In JSON, a failed job's `state` is `idle`.
fn display_state(job: &JobRow) -> String {
    match (state(job), job.last.as_deref().unwrap_or_default()) {
        (state, "failed" | "excused") if state == "idle" => "failed".to_owned(),
        (state, _) => state,
    }
}

/// Formats the time until a job is next due.
fn format_next_run(job: &JobRow) -> String {
    let remaining = job.next.map(|next| next - time_format::now());
    match remaining {
        None => String::new(),
        Some(remaining) if remaining <= 0.0 => "now".to_owned(),
        Some(remaining) => format!("in {}", output::format_duration(remaining)),
    }
}

/// Formats the parents of a job as `after a and b` or `after a or b`. Returns an empty string if it
/// has none.
fn format_parents(parents: &[impl Borrow<str>], is_any: bool) -> String {
    match (parents.is_empty(), is_any) {
        (true, _) => String::new(),
        (false, true) => format!("after {}", parents.join(" or ")),
        (false, false) => format!("after {}", parents.join(" and ")),
    }
}

/// Formats the parents in a job's definition.
pub(super) fn format_dependencies(definition: &Value) -> String {
    let parents: Vec<&str> = graph::parents(definition).collect();
    format_parents(&parents, definition["parentRule"] == "ANY")
}

/// Formats a timestamp from the scheduler for display, such as `Wed 2026-12-23 07:30 +01:00`.
pub(super) fn format_time(at: &str) -> String {
    let (local_time, rest) = at
        .split_at_checked("2026-12-23T07:30:00".len())
        .unwrap_or((at, ""));
    let Ok(time) = local_time.parse::<DateTime>() else {
        return at.to_owned();
    };
    let format = match time.second() {
        0 => "%a %Y-%m-%d %H:%M",
        _ => "%a %Y-%m-%d %H:%M:%S",
    };
    let offset = rest.trim_start_matches(|it: char| it == '.' || it.is_ascii_digit());
    let offset = if offset == "Z" { "UTC" } else { offset };
    format!("{} {offset}", time.strftime(format))
}

fn format_times<'a>(times: impl Iterator<Item = &'a str>) -> String {
    let times: Vec<String> = times.map(format_time).collect();
    times.join(", ")
}

/// Returns the command of a job followed by its arguments.
fn command_line(job: &JobSummary) -> String {
    let line = format!("{} {}", job.command, job.arguments.join(" "));
    line.trim().to_owned()
}

/// Describes the `array` or `gang` of a definition.
fn format_task_set(job: &Value) -> String {
    let (array, gang) = (&job["array"], &job["gang"]);
    match &array["parallelism"] {
        Value::Number(limit) => format!("array of {}, {limit} at a time", array["count"]),
        _ if array.is_object() => format!("array of {}", array["count"]),
        _ if gang.is_object() => format!("gang of {}", gang["count"]),
        _ => String::new(),
    }
}

/// Formats what triggers a job: its schedule and time zone, or its parents.
fn format_trigger(job: &JobRow) -> String {
    let dependencies = format_parents(&job.parents, job.any);
    let schedule = match job.schedule.as_deref().unwrap_or_default() {
        schedule if schedule.starts_with("R0/") => "manual only",
        schedule => schedule,
    };
    let parts = [schedule, &job.zone, &dependencies];
    let parts: Vec<&str> = parts.into_iter().filter(|it| !it.is_empty()).collect();
    parts.join(" ")
}

pub(super) fn exit_status(run: &RunJson) -> String {
    run.exit_status.map(|it| it.to_string()).unwrap_or_default()
}

pub(super) fn host(run: &RunJson) -> String {
    let attempt = run.attempts.last();
    attempt
        .map(|it| it.hostname.to_string())
        .unwrap_or_default()
}

/// Replaces the hostnames in runs with the names of their hosts. Their JSON stays as it is.
pub(super) async fn name_hosts(context: &Context, runs: &mut [ListedRun]) {
    let names = HostNames::fetch(context).await;
    for run in runs.iter_mut().map(|run| &mut run.decoded) {
        for attempt in &mut run.attempts {
            attempt.hostname = names.display(&attempt.hostname).into();
        }
        if let Some(held) = run.queue.as_mut().and_then(|queue| queue.held.as_mut()) {
            held.hostname = names.display(&held.hostname);
        }
    }
}

fn first_launch(run: &RunJson) -> Option<Timestamp> {
    run.attempts.first()?.launched_at
}

/// Formats the time from a run's first launch to its end, or to now if it has not ended.
pub(super) fn run_duration(run: &RunJson) -> String {
    let Some(started) = first_launch(run) else {
        return String::new();
    };
    let ended = match run.state {
        Some(RunStateJson::Over { at, .. }) => time_format::whole_seconds(at),
        _ => time_format::now(),
    };
    output::format_duration(ended - time_format::whole_seconds(started))
}

/// Formats what a run is waiting for. Returns `None` for a reason of a later release.
pub(super) fn wait_reason(waits_for: &WaitReasonJson) -> Option<String> {
    Some(match waits_for {
        WaitReasonJson::Attempt { until } => {
            format!("retrying at {}", format_time(&until.to_string()))
        }
        WaitReasonJson::Run { run } => format!("waiting for {run} to end"),
        WaitReasonJson::Role { reason } => reason.to_string(),
        WaitReasonJson::Offers { reason, offers, .. } => match reason {
            None => "waiting for an offer".to_owned(),
            Some(reason) => format!(
                "{} declined: {}",
                output::format_count(offers.unwrap_or_default(), "offer"),
                describe_decline_reason(reason)
            ),
        },
        WaitReasonJson::Unknown => return None,
    })
}

/// Returns what a run is waiting for, or how it ended.
pub(super) fn run_reason(run: &RunJson) -> String {
    match run.waits_for.as_ref().and_then(wait_reason) {
        Some(reason) => reason,
        None => match &run.state {
            Some(RunStateJson::Over {
                end: RunOutcomeJson::Skipped(reason),
                ..
            }) => skip_reason(reason, run),
            _ => run.attempts.last().map(attempt_summary).unwrap_or_default(),
        },
    }
}

/// Returns the WHY column of a run: what triggered it, followed by its place in the queue and what it
/// is waiting for, or by how it ended.
pub(super) fn run_details(run: &RunJson) -> String {
    let cause = match run.known_cause() {
        Some(RunCause::Manual) => "started manually".to_owned(),
        Some(RunCause::Marked) => "marked as successful".to_owned(),
        Some(RunCause::Early(_)) => "triggered early because the clock was far ahead".to_owned(),
        Some(RunCause::Repeat(run)) => format!("retry of {run}"),
        Some(RunCause::Parent(parent)) => format!("after {parent}"),
        Some(RunCause::Schedule(_)) | None => String::new(),
    };
    let place = run
        .queue
        .as_ref()
        .map_or(String::new(), queue::format_place);
    let progress = run.tasks.map(tasks::format_progress).unwrap_or_default();
    let parts = [cause, progress, place, run_reason(run)]
        .into_iter()
        .filter(|it| !it.is_empty());
    parts.collect::<Vec<_>>().join("; ")
}

/// Returns the last status message of an attempt, followed by its last line of output.
fn attempt_summary(attempt: &AttemptJson) -> String {
    let message = attempt.last.as_ref().map_or("", |status| &status.message);
    match attempt.last_lines.lines().last() {
        Some(line) => format!("{message}: {line}"),
        None => message.to_owned(),
    }
}

fn skip_reason(reason: &OrUnknown<SkipReason>, run: &RunJson) -> String {
    let times = match run.known_cause() {
        Some(RunCause::Schedule(due)) if due.count > 1 => format!("{} scheduled runs: ", due.count),
        _ => String::new(),
    };
    let reason = match reason {
        OrUnknown::Known(reason) => match reason {
            SkipReason::Merged => "merged into a later run that was also due",
            SkipReason::TooLate => "missed its start deadline",
            SkipReason::Disabled => "the job was disabled",
            SkipReason::Cancelled => "the queue was cleared",
            SkipReason::Early => "not due yet",
            SkipReason::TooMany => "the job had too many unfinished runs",
            SkipReason::NoRoom => "the scheduler's storage quota on the masters was exceeded",
            SkipReason::Dependency => "its dependency can no longer be met",
        },
        OrUnknown::Unknown(other) => other.as_str().unwrap_or_default(),
    };
    format!("{times}{reason}")
}

pub(super) async fn list(context: &Context, client: &ChronosClient) -> Result<()> {
    let mut jobs = client.jobs().await?;
    for job in &mut jobs {
        job.json["state"] = state(job).into();
    }
    let empty_message = "no jobs found; create one with `tepui job create -f FILE`";
    Ok(output::print_table_or(
        context,
        &jobs,
        JOB_COLUMNS,
        empty_message,
    )?)
}

pub(super) async fn show(context: &Context, client: &ChronosClient, name: &str) -> Result<()> {
    let job: WithJson<JobSummary> = client.get(&client::job_path(name)).await?;
    let jobs = client.jobs().await?;
    let row = jobs.into_iter().find(|row| row.name == name);
    let row = row.unwrap_or_default();
    let next_runs = client.next_run_times(name, 3).await?;
    let mut runs = client.runs(name).await?;
    name_hosts(context, &mut runs).await;
    let withheld = match runs.iter().find_map(|run| run.queue.as_ref()) {
        Some(queue) => client.withheld(&queue.role).await,
        None => Vec::new(),
    };
    if context.json {
        let mut result = job.json;
        result["state"] = state(&row).into();
        result["coming"] = next_runs.into();
        result["runs"] = json!(runs);
        if !withheld.is_empty() {
            result["withheld"] = withheld.into();
        }
        return Ok(output::print_line(format_args!("{result:#}"))?);
    }
    let image = job
        .container
        .as_ref()
        .map_or("", |container| &container.image);
    let resources = output::format_resources(job.cpus, job.mem, job.disk, job.gpus);
    let format_count = |count: i64, last: &str| match last {
        "" => count.max(0).to_string(),
        at => format!("{}, most recently {} ago", count.max(0), age(at)),
    };
    output::print_fields(&[
        ("job", name.to_owned()),
        ("state", display_state(&row)),
        ("description", job.description.clone()),
        ("owner", job.owner.clone()),
        ("trigger", format_trigger(&row)),
        (
            "next runs",
            format_times(next_runs.iter().map(String::as_str)),
        ),
        ("command", command_line(&job)),
        ("image", image.to_owned()),
        ("tasks", format_task_set(&job.json)),
        ("resources", resources),
        (
            "last run",
            runs.iter()
                .find(|it| it.usage.is_some())
                .map(|it| tasks::format_usage(it))
                .unwrap_or_default(),
        ),
        (
            "succeeded",
            format_count(job.success_count, &job.last_success),
        ),
        ("failed", format_count(job.error_count, &job.last_error)),
    ])?;
    if !runs.is_empty() {
        output::print_line(format_args!(""))?;
        output::print_table(
            context,
            &runs[..runs.len().min(MAX_RECENT_RUNS)],
            RUN_COLUMNS,
        )?;
    }
    Ok(output::print_lines(&withheld)?)
}

/// Prints the runs of a job.
pub(super) fn print_history(context: &Context, name: &str, runs: &[ListedRun]) -> Result<()> {
    let empty_message = format!("{name} has not run yet; start it with `tepui job run {name}`");
    let mut columns = RUN_COLUMNS.to_vec();
    // Scripts rely on the columns of piped output.
    if std::io::stdout().is_terminal() {
        columns.insert(columns.len() - 1, ("USED", |run| tasks::format_usage(run)));
    }
    Ok(output::print_table_or(
        context,
        runs,
        &columns,
        &empty_message,
    )?)
}

/// Returns when a previewed job would run, followed by its errors and warnings.
pub(super) fn format_preview(job: &Value, preview: &PreviewJson) -> Vec<String> {
    let name = text(job, "name");
    let runs = format_times(preview.runs.iter().flatten().map(String::as_str));
    let dependencies = format_dependencies(job);
    let mut lines = vec![match (preview.faults.is_none(), &*runs, &*dependencies) {
        (false, ..) => format!("{name}: invalid"),
        (true, "", "") => format!("{name}: runs only when started manually"),
        (true, "", dependencies) => format!("{name}: runs {dependencies}"),
        (true, runs, _) => format!("{name}: runs {runs}"),
    }];
    lines.extend(format_diagnostics(preview));
    lines
}

/// Returns one line for each validation error in a preview, and for each field that is ignored or
/// reinterpreted.
pub(super) fn format_diagnostics(preview: &PreviewJson) -> Vec<String> {
    let mut lines = Vec::new();
    for field in preview.faults.iter().chain(&preview.notices).flatten() {
        let path = field.path.trim_start_matches('/');
        lines.extend(
            field
                .errors
                .iter()
                .map(|error| format!("  {path}: {error}")),
        );
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::decode;

    #[test]
    fn formats_job_state_and_trigger() {
        for (job, expected_state, expected_trigger) in [
            (
                json!({ "schedule": "R//P1D", "zone": "CET" }),
                "idle",
                "R//P1D CET",
            ),
            (json!({ "disabled": true, "queued": 1 }), "waiting", ""),
            (
                json!({ "running": 2, "parents": ["a", "b"] }),
                "running 2",
                "after a and b",
            ),
            (
                json!({ "disabled": true, "parents": ["a", "b"], "any": true }),
                "disabled",
                "after a or b",
            ),
        ] {
            let job = decode(&job).unwrap();
            assert_eq!(
                (state(&job).as_str(), format_trigger(&job).as_str()),
                (expected_state, expected_trigger)
            );
        }
    }

    #[test]
    fn a_job_that_does_not_run_shows_its_last_failure() {
        for (job, expected) in [
            (json!({ "last": "failed" }), "failed"),
            (json!({ "last": "excused" }), "failed"),
            (json!({ "last": "killed" }), "idle"),
            (json!({ "last": "failed", "running": 1 }), "running"),
            (json!({ "last": "failed", "disabled": true }), "disabled"),
        ] {
            assert_eq!(display_state(&decode(&job).unwrap()), expected, "{job}");
        }
    }

    #[test]
    fn duration_is_the_difference_of_whole_seconds() {
        let state = json!({ "over": { "at": Timestamp(2100), "end": "succeeded" } });
        let run = json!({ "state": state, "attempts": [{ "launchedAt": Timestamp(1900) }] });
        assert_eq!(run_duration(&decode(&run).unwrap()), "1s");
    }

    #[test]
    fn formatted_times_keep_their_utc_offset() {
        for (at, expected) in [
            (
                "2026-12-23T07:30:00.000+01:00",
                "Wed 2026-12-23 07:30 +01:00",
            ),
            ("2026-12-23T06:13:20.500Z", "Wed 2026-12-23 06:13:20 UTC"),
            ("soon", "soon"),
        ] {
            assert_eq!(format_time(at), expected);
        }
    }

    #[test]
    fn run_details_show_cause_and_wait_reason() {
        let at = Timestamp(0);
        let due = |count: u64| json!({ "first": at, "last": at, "count": count });
        let skipped = |reason: &str| json!({ "over": { "at": at, "end": { "skipped": reason } } });
        for (run, expected) in [
            (
                json!({ "cause": "manual", "waitsFor": { "kind": "offers", "reason": "InsufficientCpus", "offers": 3 } }),
                "started manually; 3 offers declined: insufficient CPU",
            ),
            (
                json!({ "waitsFor": { "kind": "offers" }, "queue": {
                    "role": "batch", "place": 3, "queued": 40, "held": { "hostname": "a7" },
                } }),
                "3rd of 40 in the queue of role batch; room is held for it on a7; waiting for an offer",
            ),
            (
                json!({ "waitsFor": { "kind": "attempt", "until": "2026-12-23T06:13:20.500Z" } }),
                "retrying at Wed 2026-12-23 06:13:20 UTC",
            ),
            (
                json!({ "cause": { "parent": "a@1" }, "attempts": [{ "last": { "message": "m" } }] }),
                "after a@1; m",
            ),
            (
                json!({ "cause": "manual", "attempts": [
                    { "last": { "message": "m" }, "lastLines": "one\ntwo" },
                ] }),
                "started manually; m: two",
            ),
            (
                json!({ "cause": "webhook", "state": skipped("frozen") }),
                "frozen",
            ),
            (
                json!({ "cause": { "schedule": due(4) }, "state": skipped("disabled") }),
                "4 scheduled runs: the job was disabled",
            ),
            (
                json!({ "cause": { "early": due(1) }, "state": skipped("early") }),
                "triggered early because the clock was far ahead; not due yet",
            ),
        ] {
            assert_eq!(run_details(&decode(&run).unwrap()), expected);
        }
    }
}
