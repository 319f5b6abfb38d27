//! Jobs and runs as people see them.

use super::client::{self, Way};
use crate::{
    Context, time_format,
    output::{self, Column},
    exit_code::Kind,
    scheduler_client::meaning,
};
use anyhow::{Result, ensure};
use jiff::civil::DateTime;
use serde_json::Value;
use tepui_operator_api::text;

const JOBS: &[Column] = &[
    ("JOB", |it| text(it, "name").to_owned()),
    ("STATE", |it| text(it, "state").to_owned()),
    ("LAST RUN", |it| match text(it, "last") {
        "" => String::new(),
        last => format!("{last} {} ago", output::age(it["ended"].as_f64())),
    }),
    ("NEXT RUN", next),
    ("RUNS", trigger),
];

const RUNS: &[Column] = &[
    ("RUN", |it| client::stamp(text(it, "id")).to_owned()),
    ("STATE", |it| text(it, "status").to_owned()),
    ("BEGAN", |it| age(text(first(it), "launchedAt"))),
    ("TOOK", took),
    ("EXIT", |it| match it["exitStatus"].as_i64() {
        Some(status) => status.to_string(),
        None => String::new(),
    }),
    ("HOST", |it| text(last(it), "hostname").to_owned()),
    ("WHY", why),
];

/// So many runs are shown with their job.
const SHOWN: usize = 5;

fn number(value: &Value, key: &str) -> u64 {
    value[key].as_u64().unwrap_or_default()
}

/// How long ago a time was.
fn age(at: &str) -> String {
    output::age(time_format::read(at, 0.0).ok())
}

/// What a job does.
fn state(job: &Value) -> String {
    match (number(job, "running"), number(job, "queued")) {
        (1, _) => "running".to_owned(),
        (0, 0) if job["disabled"] == true => "disabled".to_owned(),
        (0, 0) => "idle".to_owned(),
        (0, _) => "waiting".to_owned(),
        (running, _) => format!("running {running}"),
    }
}

/// In how long a job is due.
fn next(job: &Value) -> String {
    let left = job["next"].as_f64().map(|it| it - time_format::now());
    match left {
        None => String::new(),
        Some(left) if left <= 0.0 => "now".to_owned(),
        Some(left) => format!("in {}", output::length(left)),
    }
}

/// The jobs after which a job runs, if it does.
pub(super) fn after(job: &Value) -> String {
    let parents = job["parents"].as_array().into_iter().flatten();
    let parents: Vec<&str> = parents.filter_map(Value::as_str).collect();
    // A row says it in one way, a definition in the other.
    let is_any = job["any"] == true || job["parentRule"] == "ANY";
    match (parents.is_empty(), is_any) {
        (true, _) => String::new(),
        (false, true) => format!("after {}", parents.join(" or ")),
        (false, false) => format!("after {}", parents.join(" and ")),
    }
}

/// A time as the scheduler says it, for people: `Wed 2026-12-23 07:30 +01:00`.
pub(super) fn moment(at: &str) -> String {
    let (clock, rest) = at
        .split_at_checked("2026-12-23T07:30:00".len())
        .unwrap_or((at, ""));
    let Ok(time) = clock.parse::<DateTime>() else {
        return at.to_owned();
    };
    let form = match time.second() {
        0 => "%a %Y-%m-%d %H:%M",
        _ => "%a %Y-%m-%d %H:%M:%S",
    };
    let offset = rest.trim_start_matches(|it: char| it == '.' || it.is_ascii_digit());
    let offset = if offset == "Z" { "UTC" } else { offset };
    format!("{} {offset}", time.strftime(form))
}

fn moments<'a>(all: impl Iterator<Item = &'a str>) -> String {
    let all: Vec<String> = all.map(moment).collect();
    all.join(", ")
}

/// What a job executes, with its arguments.
fn command(job: &Value) -> String {
    let arguments = job["arguments"].as_array().into_iter().flatten();
    let arguments = arguments.filter_map(Value::as_str);
    let parts = std::iter::once(text(job, "command")).chain(arguments);
    parts.collect::<Vec<_>>().join(" ").trim().to_owned()
}

/// What starts a job.
fn trigger(job: &Value) -> String {
    let after = after(job);
    let schedule = match text(job, "schedule") {
        none if none.starts_with("R0/") => "by hand alone",
        schedule => schedule,
    };
    let parts = [schedule, text(job, "zone"), &after];
    let parts: Vec<&str> = parts.into_iter().filter(|it| !it.is_empty()).collect();
    parts.join(" ")
}

fn first(run: &Value) -> &Value {
    &run["attempts"][0]
}

fn last(run: &Value) -> &Value {
    let attempts = run["attempts"].as_array();
    attempts.and_then(|it| it.last()).unwrap_or(&Value::Null)
}

/// From the first launch to the end, or until now.
fn took(run: &Value) -> String {
    let read = |it: &str| time_format::read(it, 0.0).ok();
    let Some(began) = read(text(first(run), "launchedAt")) else {
        return String::new();
    };
    let ended = read(text(&run["state"]["over"], "at"));
    output::length(ended.unwrap_or_else(time_format::now) - began)
}

/// Why a run is there, or why it waits, or what was said at its end.
pub(super) fn why(run: &Value) -> String {
    let waits = &run["waitsFor"];
    let reason = match text(waits, "kind") {
        "attempt" => format!("tries again at {}", text(waits, "until")),
        "run" => format!("waits for the end of {}", text(waits, "run")),
        "role" => text(waits, "reason").to_owned(),
        "offers" => match text(waits, "reason") {
            "" => "waits for an offer".to_owned(),
            reason => format!(
                "{} offers were of no use: {}",
                number(waits, "offers"),
                meaning(reason)
            ),
        },
        _ => match &run["state"]["over"]["end"]["skipped"] {
            Value::String(reason) => skipped(reason, run),
            _ => ended(last(run)),
        },
    };
    let cause = &run["cause"];
    let cause = match cause.as_str() {
        Some("manual") => "by hand".to_owned(),
        Some("marked") => "marked as a success".to_owned(),
        _ if !cause["early"].is_null() => "by a clock that was far ahead".to_owned(),
        _ => match (text(cause, "parent"), text(cause, "repeat")) {
            ("", "") => String::new(),
            ("", run) => format!("again for {run}"),
            (parent, _) => format!("after {parent}"),
        },
    };
    let parts = [cause, reason].into_iter().filter(|it| !it.is_empty());
    parts.collect::<Vec<_>>().join("; ")
}

/// What was said of a task at last, and what it wrote at last.
fn ended(attempt: &Value) -> String {
    let message = text(&attempt["last"], "message");
    match text(attempt, "lastLines").lines().last() {
        Some(line) => format!("{message}: {line}"),
        None => message.to_owned(),
    }
}

fn skipped(reason: &str, run: &Value) -> String {
    let due = &run["cause"]["schedule"];
    let times = match number(due, "count") {
        0 | 1 => String::new(),
        count => format!("{count} due times: "),
    };
    let reason = match reason {
        "merged" => "a later one was due as well, and its run is for both",
        "tooLate" => "it could not start in time",
        "disabled" => "the job was disabled",
        "cancelled" => "somebody emptied the queue",
        "early" => "its time has not come yet",
        "tooMany" => "too many runs of the job were not over",
        "noRoom" => "the masters kept no more of the scheduler",
        other => other,
    };
    format!("{times}{reason}")
}

pub(super) async fn list(context: &Context, way: &Way) -> Result<()> {
    let mut jobs = way.jobs().await?;
    for job in &mut jobs {
        job["state"] = state(job).into();
    }
    let none = "there are no jobs; `tepui job create -f FILE` makes one";
    Ok(output::print_or(context, &jobs, JOBS, none)?)
}

pub(super) async fn show(context: &Context, way: &Way, name: &str) -> Result<()> {
    let mut job = way.ask("GET", &client::job(name), &[], &Value::Null).await?;
    let jobs = way.jobs().await?;
    let row = jobs.into_iter().find(|it| text(it, "name") == name);
    let row = row.unwrap_or_default();
    let coming = way.coming(name, 3).await?;
    let runs = way.runs(name).await?;
    job["state"] = state(&row).into();
    if context.json {
        job["coming"] = coming.into();
        job["runs"] = runs.into();
        return Ok(output::line(format_args!("{job:#}"))?);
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
    let counted = |count: &str, when: &str| match text(&job, when) {
        "" => number(&job, count).to_string(),
        at => format!("{}, the last one {} ago", number(&job, count), age(at)),
    };
    output::print_facts(&[
        ("job", name.to_owned()),
        ("state", text(&job, "state").to_owned()),
        ("about", text(&job, "description").to_owned()),
        ("owner", text(&job, "owner").to_owned()),
        ("runs", trigger(&row)),
        ("next runs", moments(coming.iter().map(String::as_str))),
        ("command", command(&job)),
        ("image", text(&job["container"], "image").to_owned()),
        ("each has", amounts.collect::<Vec<_>>().join(", ")),
        ("succeeded", counted("successCount", "lastSuccess")),
        ("failed", counted("errorCount", "lastError")),
    ])?;
    if !runs.is_empty() {
        output::line(format_args!(""))?;
        output::print(context, &runs[..runs.len().min(SHOWN)], RUNS)?;
    }
    Ok(())
}

/// The runs of a job.
pub(super) fn history(context: &Context, name: &str, runs: &[Value]) -> Result<()> {
    let none = format!("{name} has not run yet; `tepui job run {name}` starts it");
    Ok(output::print_or(context, runs, RUNS, &none)?)
}

/// When jobs would run that are not made, and what is wrong with them.
pub(super) async fn preview(context: &Context, way: &Way, jobs: &[Value]) -> Result<()> {
    let (mut told, mut is_good) = (Vec::new(), true);
    for job in jobs {
        let mut answer = way.preview(job).await?;
        is_good &= answer["faults"].is_null();
        for key in ["name", "parents", "parentRule"] {
            answer[key] = job[key].clone();
        }
        told.push(answer);
    }
    match context.json {
        true => output::line(format_args!("{:#}", Value::Array(told)))?,
        false => output::lines(&told.iter().flat_map(previewed).collect::<Vec<_>>())?,
    }
    ensure!(is_good, Kind::Usage.error("not all of it would be taken"));
    Ok(())
}

fn previewed(job: &Value) -> Vec<String> {
    let name = text(job, "name");
    let runs = job["runs"].as_array().into_iter().flatten();
    let runs = moments(runs.filter_map(Value::as_str));
    let after = after(job);
    let mut lines = vec![match (job["faults"].is_null(), &*runs, &*after) {
        (false, ..) => format!("{name}: is refused"),
        (true, "", "") => format!("{name}: runs only by hand"),
        (true, "", after) => format!("{name}: runs {after}"),
        (true, runs, _) => format!("{name}: runs {runs}"),
    }];
    lines.extend(remarks(job));
    lines
}

/// A line for each mistake in a job, and for each part that is left out or taken for something else, as its preview says.
pub(super) fn remarks(preview: &Value) -> Vec<String> {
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
    fn a_job_says_what_it_does_and_what_starts_it() {
        for (job, state_, runs) in [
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
                (state(&job).as_str(), trigger(&job).as_str()),
                (state_, runs)
            );
        }
    }

    #[test]
    fn times_are_those_of_their_zone() {
        for (at, expected) in [
            (
                "2026-12-23T07:30:00.000+01:00",
                "Wed 2026-12-23 07:30 +01:00",
            ),
            ("2026-12-23T06:13:20.500Z", "Wed 2026-12-23 06:13:20 UTC"),
            ("soon", "soon"),
        ] {
            assert_eq!(moment(at), expected);
        }
    }

    #[test]
    fn a_run_says_why_it_is_there_and_why_it_waits() {
        for (run, expected) in [
            (
                json!({ "cause": "manual", "waitsFor": { "kind": "offers", "reason": "InsufficientCpus", "offers": 3 } }),
                "by hand; 3 offers were of no use: too few cpus",
            ),
            (
                json!({ "cause": { "parent": "a@1" }, "attempts": [{ "last": { "message": "m" } }] }),
                "after a@1; m",
            ),
            (
                json!({ "cause": "manual", "attempts": [
                    { "last": { "message": "m" }, "lastLines": "one\ntwo" },
                ] }),
                "by hand; m: two",
            ),
            (
                json!({ "cause": { "schedule": { "count": 4 } },
                    "state": { "over": { "end": { "skipped": "disabled" } } } }),
                "4 due times: the job was disabled",
            ),
            (
                json!({ "cause": { "early": { "count": 1 } }, "state": { "over": { "end": { "skipped": "early" } } } }),
                "by a clock that was far ahead; its time has not come yet",
            ),
        ] {
            assert_eq!(why(&run), expected);
        }
    }
}
