//! Connects the local standard input or terminal to the task of `tepui run -i` or `-t`.

use crate::session::{Outcome, Session, SessionError, SignalMode, Streams, terminal};
use anyhow::Result;
use serde_json::json;
use std::io;
use tepui_operator_api::Api;

/// Attaches to a task until it ends. Returns `None` if it had already ended.
pub(super) async fn attach(
    api: Api,
    framework: String,
    task: String,
    interactive: bool,
    tty: bool,
) -> Result<Option<Outcome>> {
    let start = json!({"attach": true, "stdin": interactive, "tty": tty.then(terminal::size)});
    let has_ended = |it: &SessionError| matches!(&*it.reason, "not_running" | "not_found");
    let session = match Session::open(&api, &framework, &task, start).await {
        Err(error) if error.downcast_ref().is_some_and(has_ended) => return Ok(None),
        session => session?,
    };
    if tty {
        return terminal::run(session, interactive).await.map(Some);
    }
    // Without a terminal, the output is read from the sandbox, as for any other run.
    let streams = Streams {
        stdout: Box::new(io::sink()),
        stderr: Box::new(io::sink()),
        ..Streams::inherit(true)
    };
    session.run(streams, SignalMode::Default).await.map(Some)
}
