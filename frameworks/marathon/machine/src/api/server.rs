//! What is about the process: who leads, how it was started, how it does. And what there was once.

use super::{
    Handled, Process, response,
    request::{Call, Outcome},
    error::Error,
    events::Filter,
};
use crate::{
    Json,
    definition::json::{Fields, choice, count, problems, text_that},
};
use http::{StatusCode, header};
use serde::Serialize;
use serde_json::{Value, json};
use std::time::Duration;

/// People are led to the pages for them.
pub(super) fn front(call: &Call<'_>) -> Outcome {
    Ok(match call.takes("text/html") {
        true => response::with(response::empty(StatusCode::FOUND), header::LOCATION, "/ui/").into(),
        false => response::empty(StatusCode::NO_CONTENT).into(),
    })
}

/// What the client names first of the types that there are; a text for who names none.
pub(super) fn ping(call: &Call<'_>) -> Outcome {
    let named = call.accepted().find_map(|it| match it {
        "application/json" | "application/*" => Some("application/json"),
        "text/html" => Some("text/html"),
        "text/plain" | "text/*" | "*/*" | "*" => Some("text/plain"),
        _ => None,
    });
    let is_silent = call.accepted().next().is_none();
    Ok(match named.or(is_silent.then_some("text/plain")) {
        Some("application/json") => response::ok("pong").into(),
        Some(kind) => {
            let text = response::text(StatusCode::OK, "pong");
            response::with(text, header::CONTENT_TYPE, kind).into()
        }
        None => response::empty(StatusCode::NO_CONTENT).into(),
    })
}

pub(super) fn config(call: &Call<'_>) -> Outcome {
    Ok(response::ok(&call.server.flags).into())
}

pub(super) fn loggers(_: &Call<'_>) -> Outcome {
    Ok(Handled::Process(Process::Loggers))
}

const LEVELS: &[(&str, &str)] = &[
    ("trace", "trace"),
    ("debug", "debug"),
    ("info", "info"),
    ("warn", "warn"),
    ("error", "error"),
];

/// What is to be logged from now on, or for a while.
pub(super) fn set_logger(call: &Call<'_>) -> Outcome {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Change {
        logger: String,
        level: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        duration_seconds: Option<u32>,
    }
    let body: Json = call.json()?;
    let mut it = Fields::of(&body);
    let change = Change {
        logger: it.required(
            "logger",
            text_that(|it| !it.is_empty(), "a name: ROOT is all"),
        ),
        level: it.required("level", choice(LEVELS)),
        duration_seconds: it.optional("durationSeconds", count),
    };
    let change = it.end(change).map_err(|it| Error::unread(&problems(it)))?;
    let period = change.duration_seconds;
    Ok(Handled::Process(Process::Log {
        level: change.level.to_owned(),
        period: period.map(|it| Duration::from_secs(it.into())),
        answer: response::ok(&change),
    }))
}

pub(super) fn metrics(_: &Call<'_>) -> Outcome {
    Ok(Handled::Process(Process::Metrics))
}

pub(super) fn prometheus(_: &Call<'_>) -> Outcome {
    Ok(Handled::Process(Process::Prometheus))
}

pub(super) fn events(call: &Call<'_>) -> Outcome {
    // Who takes anything does not know that this answer never ends.
    match call.accepted().any(|it| it == "text/event-stream") {
        true => Ok(Handled::Events(Filter::of(call))),
        false => Err(Error::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "events are for who says Accept: text/event-stream",
        )),
    }
}

/// `/v2/info`
pub(super) fn info(call: &Call<'_>) -> Outcome {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Info<'a> {
        name: &'static str,
        version: &'static str,
        buildref: &'a str,
        elected: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        leader: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        framework_id: Option<&'a str>,
        #[serde(flatten)]
        config: &'a Value,
    }
    let server = call.server;
    Ok(response::ok(&Info {
        name: "marathon",
        version: super::VERSION,
        buildref: &server.build,
        elected: call.leader.is_some(),
        leader: call.leader,
        framework_id: call.view.framework_id.as_deref(),
        config: &server.config,
    })
    .into())
}

pub(super) fn leader(call: &Call<'_>) -> Outcome {
    match call.leader {
        Some(leader) => Ok(response::ok(&json!({ "leader": leader })).into()),
        None => Err(Error::absent("There is no leader")),
    }
}

/// The answer leaves first.
pub(super) fn abdicate(call: &Call<'_>) -> Outcome {
    if ["backup", "restore"]
        .iter()
        .any(|it| call.value(it).is_some())
    {
        return Err(Error::unclear(
            "what is stored is part of the masters' state: `tepui master backup` saves it",
        ));
    }
    let answer = response::ok(&json!({ "message": "Leadership abdicated" }));
    Ok(Handled::Process(Process::Abdicate { answer }))
}

/// There are none.
pub(super) fn plugins(_: &Call<'_>) -> Outcome {
    Ok(response::ok(&json!({ "plugins": [] })).into())
}

pub(super) fn artifacts(_: &Call<'_>) -> Outcome {
    Err(Error::gone(
        "artifacts are not kept here, as since Marathon 1.5: name files of any web server in `fetch`",
    ))
}

pub(super) fn subscriptions(_: &Call<'_>) -> Outcome {
    Err(Error::gone(
        "nobody is called back, as since Marathon 1.5: follow /v2/events",
    ))
}

pub(super) fn schema(_: &Call<'_>) -> Outcome {
    Err(Error::gone(
        "there is no schema, as since Marathon 1.7: POST /v2/apps?dryRun=true checks a definition",
    ))
}
