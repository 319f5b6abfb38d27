//! `iso8601` and `dependency`: a job is to be this from now on. `preview`: when it would run.

use super::{
    response,
    request::{Call, Outcome},
    error::Error,
};
use crate::{
    command::{Ask, Place, Post},
    job::{self, Door, Invalid, Reading, Terms},
};
use serde_json::{Value, json};
use tepui_driver_machine::Timestamp;

/// So many coming runs are shown, at most.
const MOST_SHOWN: i32 = 1000;

fn define(call: &Call<'_>, door: Door, place: Place) -> Outcome {
    let post = Post {
        door,
        dialect: call.dialect(),
        place,
    };
    call.order(Ask::Define(post, body(call)?))
}

pub(super) fn body(call: &Call<'_>) -> Result<Value, Error> {
    let body = job::parse(call.request.body());
    body.map_err(|it| Error::invalid(it.to_string()))
}

/// `POST iso8601`, in 2.4 also `PUT`
pub(super) fn scheduled(call: &Call<'_>) -> Outcome {
    define(call, Door::Iso8601, Place::Any)
}

/// `POST dependency`
pub(super) fn dependent(call: &Call<'_>) -> Outcome {
    define(call, Door::Dependency, Place::Any)
}

/// `PUT dependency`
pub(super) fn replaced(call: &Call<'_>) -> Outcome {
    define(call, Door::Dependency, Place::Taken)
}

/// Where a body belongs that does not say it.
pub(super) fn door(body: &Value) -> Door {
    match body.get("parents") {
        Some(_) => Door::Dependency,
        None => Door::Iso8601,
    }
}

/// What a body would be as a job, in the place of the one that is there.
pub(super) fn read(call: &Call<'_>, body: &Value) -> Result<Reading, Invalid> {
    let name = job::name(body).unwrap_or_default();
    let terms = Terms {
        door: door(body),
        dialect: call.dialect(),
        old: call.view().state.jobs.get(&*name).map(|it| &**it),
        defaults: &call.present.settings.defaults,
        calendars: &call.view().state.calendars,
        now: call.present.now,
    };
    let read = job::read(body, &terms)?;
    Ok(match terms.old {
        Some(old) => Reading {
            job: read.job.replacing(old),
            ..read
        },
        None => read,
    })
}

/// How many coming runs are wanted: 10, unless `count` says otherwise.
pub(super) fn count(call: &Call<'_>) -> Result<usize, Error> {
    let count = call.number("count", 10)?.clamp(0, MOST_SHOWN);
    Ok(count.unsigned_abs() as usize)
}

/// `POST preview`: the next runs (`count`, 10) of the job in the body, which is not stored, and what of it would
/// be left out.
pub(super) fn preview(call: &Call<'_>) -> Outcome {
    let read = read(call, &body(call)?);
    let read = read.map_err(|it| Error::invalid(it.to_string()))?;
    let schedule = read.job.schedule().into_iter();
    let coming = schedule.flat_map(|it| it.coming(call.present.now));
    let coming: Vec<Timestamp> = coming.take(count(call)?).collect();
    let notices = read.notices.iter().map(ToString::to_string);
    let notices: Vec<String> = notices.collect();
    Ok(response::ok(&json!({ "runs": coming, "notices": notices })).into())
}
