//! Formats jobs and runs for display.

use super::client::{self, ChronosClient};
use crate::{
    Context,
    output::{self, TableColumn},
    scheduler_client::describe_decline_reason,
    time_format,
};
use anyhow::Result;
use jiff::civil::DateTime;
use serde_json::Value;
use tepui_operator_api::text;

const JOB_COLUMNS: &[TableColumn] = &[
    ("JOB", |it| text(it, "name").to_owned()),
    ("STATE", display_state),
    ("LAST RUN", |it| match text(it, "last") {
        "" => String::new(),
        last => format!("{last} {} ago", output::format_age(it["ended"].as_f64())),
    }),
    ("NEXT RUN", format_next_run),
    ("RUNS", format_trigger),
];

const RUN_COLUMNS: &[TableColumn] = &[
    ("RUN", |it| client::run_timestamp(text(it, "id")).to_owned()),
    ("STATE", |it| text(it, "status").to_owned()),
    ("BEGAN", |it| age(text(first_attempt(it), "launchedAt"))),
    ("TOOK", run_duration),
    ("EXIT", |it| match it["exitStatus"].as_i64() {
        Some(status) => status.to_string(),
        None => String::new(),
    }),
    ("HOST", |it| text(last_attempt(it), "hostname").to_owned()),
    ("WHY", run_details),
];

/// Number of runs that `job show` lists.
const MAX_RECENT_RUNS: usize = 5;

fn u64_field(value: &Value, key: &str) -> u64 {
    value[key].as_u64().unwrap_or_default()
}

/// Formats the time elapsed since the timestamp `at`.
fn age(at: &str) -> String {
    output::format_age(time_format::parse_time(at, 0.0).ok())
}

/// Returns the state of a job, derived from its running and queued runs.
fn state(job: &Value) -> String {
    match (u64_field(job, "running"), u64_field(job, "queued")) {
        (1, _) => "running".to_owned(),
        (0, 0) if job["disabled"] == true => "disabled".to_owned(),
        (0, 0) => "idle".to_owned(),
        (0, _) => "waiting".to_owned(),
        (running, _) => format!("running {running}"),
    }
}

/// Returns the state that tables and the web UI show. In JSON, a failed job's `state` is `idle`.
fn display_state(job: &Value) -> String {
    match (state(job), text(job, "last")) {
        (state, "failed" | "excused") if state == "idle" => "failed".to_owned(),
        (state, _) => state,
    }
}

/// Formats the time until a job is next due.
fn format_next_run(job: &Value) -> String {
    let remaining = job["next"].as_f64().map(|it| it - time_format::now());
    match remaining {
        None => String::new(),
        Some(remaining) if remaining <= 0.0 => "now".to_owned(),
        Some(remaining) => format!("in {}", output::format_duration(remaining)),
    }
}

/// Formats the parents of a job as `after a and b` or `after a or b`. Returns an empty string if it
/// has none.
pub(super) fn format_dependencies(job: &Value) -> String {
    let parents = job["parents"].as_array().into_iter().flatten();
    let parents: Vec<&str> = parents.filter_map(Value::as_str).collect();
    // List rows have the field `any`; job definitions have `parentRule`.
    let is_any = job["any"] == true || job["parentRule"] == "ANY";
    match (parents.is_empty(), is_any) {
        (true, _) => String::new(),
        (false, true) => format!("after {}", parents.join(" or ")),
        (false, false) => format!("after {}", parents.join(" and ")),
    }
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
fn command_line(job: &Value) -> String {
    let arguments = job["arguments"].as_array().into_iter().flatten();
    let arguments = arguments.filter_map(Value::as_str);
    let parts = std::iter::once(text(job, "command")).chain(arguments);
    parts.collect::<Vec<_>>().join(" ").trim().to_owned()
}

/// Formats what triggers a job: its schedule and time zone, or its parents.
fn format_trigger(job: &Value) -> String {
    let dependencies = format_dependencies(job);
    let schedule = match text(job, "schedule") {
        empty_message if empty_message.starts_with("R0/") => "manual only",
        schedule => schedule,
    };
    let parts = [schedule, text(job, "zone"), &dependencies];
    let parts: Vec<&str> = parts.into_iter().filter(|it| !it.is_empty()).collect();
    parts.join(" ")
}

fn first_attempt(run: &Value) -> &Value {
    &run["attempts"][0]
}

fn last_attempt(run: &Value) -> &Value {
    let attempts = run["attempts"].as_array();
    attempts.and_then(|it| it.last()).unwrap_or(&Value::Null)
}

/// Formats the time from a run's first launch to its end, or to now if it has not ended.
fn run_duration(run: &Value) -> String {
    let parse = |it: &str| time_format::parse_time(it, 0.0).ok();
    let Some(started) = parse(text(first_attempt(run), "launchedAt")) else {
        return String::new();
    };
    let ended = parse(text(&run["state"]["over"], "at"));
    output::format_duration(ended.unwrap_or_else(time_format::now) - started)
}

/// Returns the WHY column of a run: what triggered it, followed by what it is waiting for or how it
/// ended.
pub(super) fn run_details(run: &Value) -> String {
    let waits_for = &run["waitsFor"];
    let reason = match text(waits_for, "kind") {
        "attempt" => format!("retrying at {}", format_time(text(waits_for, "until"))),
        "run" => format!("waiting for {} to end", text(waits_for, "run")),
        "role" => text(waits_for, "reason").to_owned(),
        "offers" => match text(waits_for, "reason") {
            "" => "waiting for an offer".to_owned(),
            reason => format!(
                "{} declined: {}",
                output::format_count(u64_field(waits_for, "offers"), "offer"),
                describe_decline_reason(reason)
            ),
        },
        _ => match &run["state"]["over"]["end"]["skipped"] {
            Value::String(reason) => skip_reason(reason, run),
            _ => attempt_summary(last_attempt(run)),
        },
    };
    let cause = &run["cause"];
    let cause = match cause.as_str() {
        Some("manual") => "started manually".to_owned(),
        Some("marked") => "marked as successful".to_owned(),
        _ if !cause["early"].is_null() => {
            "triggered early because the clock was far ahead".to_owned()
        }
        _ => match (text(cause, "parent"), text(cause, "repeat")) {
            ("", "") => String::new(),
            ("", run) => format!("retry of {run}"),
            (parent, _) => format!("after {parent}"),
        },
    };
    let parts = [cause, reason].into_iter().filter(|it| !it.is_empty());
    parts.collect::<Vec<_>>().join("; ")
}

/// Returns the last status message of an attempt, followed by its last line of output.
fn attempt_summary(attempt: &Value) -> String {
    let message = text(&attempt["last"], "message");
    match text(attempt, "lastLines").lines().last() {
        Some(line) => format!("{message}: {line}"),
        None => message.to_owned(),
    }
}

fn skip_reason(reason: &str, run: &Value) -> String {
    let due = &run["cause"]["schedule"];
    let times = match u64_field(due, "count") {
        0 | 1 => String::new(),
        count => format!("{count} scheduled runs: "),
    };
    let reason = match reason {
        "merged" => "merged into a later run that was also due",
        "tooLate" => "missed its start deadline",
        "disabled" => "the job was disabled",
        "cancelled" => "the queue was cleared",
        "early" => "not due yet",
        "tooMany" => "the job had too many unfinished runs",
        "noRoom" => "the scheduler's storage quota on the masters was exceeded",
        other => other,
    };
    format!("{times}{reason}")
}

pub(super) async fn list(context: &Context, client: &ChronosClient) -> Result<()> {
    let mut jobs = client.jobs().await?;
    for job in &mut jobs {
        job["state"] = state(job).into();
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
    let mut job = client
        .request("GET", &client::job_path(name), &[], &Value::Null)
        .await?;
    let jobs = client.jobs().await?;
    let row = jobs.into_iter().find(|it| text(it, "name") == name);
    let row = row.unwrap_or_default();
    let next_runs = client.next_run_times(name, 3).await?;
    let runs = client.runs(name).await?;
    job["state"] = state(&row).into();
    if context.json {
        job["coming"] = next_runs.into();
        job["runs"] = runs.into();
        return Ok(output::print_line(format_args!("{job:#}"))?);
    }
    let amounts = [
        ("cpus", " cpus"),
        ("mem", " MB"),
        ("disk", " MB disk"),
        ("gpus", " gpus"),
    ];
    let amounts = amounts.iter().filter_map(|(key, unit)| {
        let amount = job[*key].as_f64().filter(|it| *it > 0.0)?;
        Some(format!("{amount}{unit}"))
    });
    let format_count = |count: &str, time_key: &str| match text(&job, time_key) {
        "" => u64_field(&job, count).to_string(),
        at => format!("{}, most recently {} ago", u64_field(&job, count), age(at)),
    };
    output::print_fields(&[
        ("job", name.to_owned()),
        ("state", display_state(&row)),
        ("description", text(&job, "description").to_owned()),
        ("owner", text(&job, "owner").to_owned()),
        ("trigger", format_trigger(&row)),
        (
            "next runs",
            format_times(next_runs.iter().map(String::as_str)),
        ),
        ("command", command_line(&job)),
        ("image", text(&job["container"], "image").to_owned()),
        ("resources", amounts.collect::<Vec<_>>().join(", ")),
        ("succeeded", format_count("successCount", "lastSuccess")),
        ("failed", format_count("errorCount", "lastError")),
    ])?;
    if !runs.is_empty() {
        output::print_line(format_args!(""))?;
        output::print_table(
            context,
            &runs[..runs.len().min(MAX_RECENT_RUNS)],
            RUN_COLUMNS,
        )?;
    }
    Ok(())
}

/// Prints the runs of a job.
pub(super) fn print_history(context: &Context, name: &str, runs: &[Value]) -> Result<()> {
    let empty_message = format!("{name} has not run yet; start it with `tepui job run {name}`");
    Ok(output::print_table_or(
        context,
        runs,
        RUN_COLUMNS,
        &empty_message,
    )?)
}

/// Returns when a previewed job would run, followed by its errors and warnings.
pub(super) fn format_preview(job: &Value) -> Vec<String> {
    let name = text(job, "name");
    let runs = job["runs"].as_array().into_iter().flatten();
    let runs = format_times(runs.filter_map(Value::as_str));
    let dependencies = format_dependencies(job);
    let mut lines = vec![match (job["faults"].is_null(), &*runs, &*dependencies) {
        (false, ..) => format!("{name}: invalid"),
        (true, "", "") => format!("{name}: runs only when started manually"),
        (true, "", dependencies) => format!("{name}: runs {dependencies}"),
        (true, runs, _) => format!("{name}: runs {runs}"),
    }];
    lines.extend(format_diagnostics(job));
    lines
}

/// Returns one line for each validation error in a preview, and for each field that is ignored or
/// reinterpreted.
pub(super) fn format_diagnostics(preview: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    for key in ["faults", "notices"] {
        for field in preview[key].as_array().into_iter().flatten() {
            let errors = field["errors"].as_array().into_iter().flatten();
            let errors = errors.filter_map(Value::as_str);
            let path = text(field, "path").trim_start_matches('/');
            lines.extend(errors.map(|it| format!("  {path}: {it}")));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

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
            assert_eq!(display_state(&job), expected, "{job}");
        }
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
        for (run, expected) in [
            (
                json!({ "cause": "manual", "waitsFor": { "kind": "offers", "reason": "InsufficientCpus", "offers": 3 } }),
                "started manually; 3 offers declined: insufficient CPU",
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
                json!({ "cause": { "schedule": { "count": 4 } },
                    "state": { "over": { "end": { "skipped": "disabled" } } } }),
                "4 scheduled runs: the job was disabled",
            ),
            (
                json!({ "cause": { "early": { "count": 1 } }, "state": { "over": { "end": { "skipped": "early" } } } }),
                "triggered early because the clock was far ahead; not due yet",
            ),
        ] {
            assert_eq!(run_details(&run), expected);
        }
    }
}
