//! What pages ask of single jobs beside Chronos' API, below `/tepui/v1/`. All jobs together are told by `browse`.

use super::{
    response,
    ui_stream::{seconds, word},
    request::{Call, Outcome},
    create_update,
    error::Error,
};
use crate::{
    Job, Schedule,
    command::{Ask, Place, Post},
    graph::JobName,
    job::{self, Invalid, Problem},
    runs::{Cause, Run, State},
    schedule::Steps,
};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tepui_driver_machine::Timestamp;

/// Jobs that are shown on one timeline.
const LANES: usize = 100;
/// Runs that come are left out where more than these would be in one lane: they would lie on each other.
const MARKS: u32 = 200;

/// A run on a timeline, in seconds since the epoch.
#[derive(Serialize)]
struct Mark {
    /// The time in its id.
    run: i64,
    state: &'static str,
    /// When it should have begun.
    due: f64,
    /// When its first task was launched.
    #[serde(skip_serializing_if = "Option::is_none")]
    start: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<f64>,
}

impl Mark {
    fn of(run: &Run) -> Mark {
        let due = match run.cause {
            Cause::Schedule(due) => due.last,
            _ => run.made_at(),
        };
        let end = match run.state {
            State::Over { at, .. } => Some(at),
            _ => None,
        };
        Mark {
            run: run.id.at.0,
            state: word(run),
            due: seconds(due),
            start: run.attempts.first().map(|it| seconds(it.launched_at)),
            end: end.map(seconds),
        }
    }
}

/// `GET coming/{name}`: when a job is due next (`count`, 10), as the clock of its zone shows it.
pub(super) fn coming(call: &Call<'_>) -> Outcome {
    let runs = next(call.job()?, call.present.now, create_update::count(call)?);
    Ok(response::ok(&json!({ "runs": runs })).into())
}

fn next(job: &Job, now: Timestamp, count: usize) -> Vec<String> {
    let schedule = job.schedule().into_iter();
    let times = schedule.flat_map(|it| it.coming(now).map(|at| it.zone().text(at)));
    times.take(count).collect()
}

/// `GET timeline`: runs of some jobs (`job`, for each) between two moments (`from` and `to`, seconds since the
/// epoch), and those that come.
pub(super) fn timeline(call: &Call<'_>) -> Outcome {
    let named = call.query.iter().filter(|(it, _)| it == "job");
    let mut names: Vec<JobName> = named.map(|(_, name)| name.as_str().into()).collect();
    let mut seen = BTreeSet::new();
    names.retain(|it| seen.insert(it.clone()));
    if names.len() > LANES {
        return Err(Error::invalid(format!("job: expected at most {LANES}")));
    }
    let (from, to) = (moment(call, "from")?, moment(call, "to")?);
    if to <= from {
        return Err(Error::invalid("to: expected a time after from"));
    }
    let now = call.present.now;
    let state = &call.view().state;
    // However many lanes there are. Some have thousands of excluded days between two runs, and of a schedule that ends all
    // runs have to be walked through.
    let steps = Steps::MOMENT.among(names.len());
    let lanes = names.iter().filter_map(|name| {
        let job = state.jobs.get(name)?;
        let marks = state.runs_of(name).map(|it| Mark::of(it));
        let is_shown = |it: &Mark| {
            it.due <= seconds(to) && it.end.unwrap_or_else(|| seconds(now)) >= seconds(from)
        };
        let runs: Vec<Mark> = marks.filter(is_shown).collect();
        let schedule = job.schedule().filter(|_| !job.disabled);
        // One that is due already waits for its turn.
        let coming = schedule.map(|it| spaced(it, now, (from, to), steps));
        let coming = coming.unwrap_or_default().into_iter().map(seconds);
        let coming: Vec<f64> = coming.collect();
        Some(json!({ "name": name, "runs": runs, "coming": coming }))
    });
    let lanes: Vec<Value> = lanes.collect();
    Ok(response::ok(&json!({ "jobs": lanes, "at": seconds(now) })).into())
}

/// A parameter that is a moment.
fn moment(call: &Call<'_>, name: &str) -> Result<Timestamp, Error> {
    let text = call.value(name).unwrap_or_default();
    let seconds: i64 = text.parse().map_err(|_| {
        let text = format!("{name}: expected seconds since the epoch, and not '{text}'");
        Error::invalid(text)
    })?;
    Ok(Timestamp(seconds.saturating_mul(1000)))
}

/// The runs that come between two moments, without those that would lie on the one before, and as far as they are found
/// in so many steps.
fn spaced(
    schedule: &Schedule,
    now: Timestamp,
    (from, to): (Timestamp, Timestamp),
    mut steps: Steps,
) -> Vec<Timestamp> {
    let apart = to.since(from) / MARKS;
    let mut shown: Vec<Timestamp> = Vec::new();
    let mut left = schedule.left();
    let mut next = schedule.due_within(&mut steps).map(|it| it.max(now));
    if left.is_none() && next.is_some_and(|it| it < from) {
        // However far away that is, it is found at once.
        next = schedule.next_within(Timestamp(from.0.saturating_sub(1)), &mut steps);
    }
    while let Some(at) = next.filter(|it| *it <= to && left != Some(0)) {
        let last = shown.last();
        if at >= from && last.is_none_or(|last| at.since(*last) >= apart) {
            shown.push(at);
        }
        let after = match &mut left {
            Some(left) => {
                *left -= 1;
                at
            }
            // It is looked for behind a moment, and may be at this one.
            None => Timestamp(at.after(apart).0 - 1).max(at),
        };
        next = schedule.next_within(after, &mut steps);
    }
    shown
}

fn define(call: &Call<'_>, body: Value, place: Place) -> Outcome {
    let post = Post {
        door: create_update::door(&body),
        dialect: call.dialect(),
        place,
    };
    call.order(Ask::Define(post, body))
}

/// `POST job`: a new job. One that is there already is left as it is.
pub(super) fn create(call: &Call<'_>) -> Outcome {
    define(call, create_update::body(call)?, Place::Free)
}

/// `PUT job/{name}`: a job is to be this, and what it has done stays.
pub(super) fn replace(call: &Call<'_>) -> Outcome {
    let (body, name) = (create_update::body(call)?, call.name());
    if job::name(&body).as_deref() != Some(&*name) {
        let text = format!("name: expected '{name}', since the name of a job stays");
        return Err(Error::invalid(text));
    }
    define(call, body, Place::Kept)
}

/// `PUT disabled/{name}`: a job does not run by itself any more.
pub(super) fn disable(call: &Call<'_>) -> Outcome {
    call.order(Ask::Disable(call.name(), true))
}

/// `DELETE disabled/{name}`: it does again.
pub(super) fn enable(call: &Call<'_>) -> Outcome {
    call.order(Ask::Disable(call.name(), false))
}

/// `POST preview`: when the job in the body is due next (`count`, 10), and by field what is wrong in it, or is left
/// out. Nothing is stored.
pub(super) fn preview(call: &Call<'_>) -> Outcome {
    let body = create_update::body(call)?;
    let count = create_update::count(call)?;
    let told = match create_update::read(call, &body) {
        Ok(read) => json!({
            "runs": next(&read.job, call.present.now, count),
            "notices": by_field(&read.notices),
        }),
        Err(Invalid(problems)) => json!({ "faults": by_field(&problems) }),
    };
    Ok(response::ok(&told).into())
}

/// As Marathon tells of fields: `/container/volumes(0)/mode`.
fn by_field(problems: &[Problem]) -> Vec<Value> {
    let one = |it: &Problem| {
        let path = it.field.replace('.', "/");
        let path = path.replace('[', "(").replace(']', ")");
        json!({ "path": format!("/{path}"), "errors": [it.text] })
    };
    problems.iter().map(one).collect()
}
