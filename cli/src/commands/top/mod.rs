//! `tepui top`: the cluster at work, on the whole screen, with the keys of the web interface.
//!
//! What is typed, the list and the overview come each from a source of its own; [`state`] decides what a key
//! does, [`screen`] draws. Nothing can be changed from here without `--write`.

mod keys;
mod screen;
mod state;

use crate::{
    Context,
    commands::explain,
    lists::live::{Live, Rows},
    output,
    exit_code::Kind,
    sandbox::{From, Source, Stream, To},
};
use anyhow::{Context as _, Result};
use crossterm::{
    cursor::{Hide, Show},
    terminal::{self, EnterAlternateScreen, LeaveAlternateScreen},
};
use serde_json::json;
use state::{Act, State, View};
use std::{
    io::{self, IsTerminal, Write},
    process::ExitCode,
    time::Duration,
};
use tepui_operator_api::Api;
use tepui_proto::json as wire;

/// Between two looks at what a task writes.
const LOGS_EVERY: Duration = Duration::from_secs(1);
/// How long an agent may take to show it.
const PATIENCE: Duration = Duration::from_secs(2);
/// Lines of output that are shown at most.
const LINES: usize = 500;

/// Options of `tepui top`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// What to begin with
    #[arg(value_enum, default_value_t = View::Tasks)]
    view: View,
    /// Only rows that meet all conditions, as with `tepui task list`
    #[arg(long = "where", value_name = "CONDITIONS")]
    filter: Option<String>,
    /// Let keys kill tasks and drain agents, after a question
    #[arg(long)]
    write: bool,
}

/// The terminal as it was, however this ends.
struct Restore;

impl Drop for Restore {
    fn drop(&mut self) {
        // Nobody is left to be told.
        let _ = terminal::disable_raw_mode();
        let _ = crossterm::execute!(io::stdout(), Show, LeaveAlternateScreen);
    }
}

/// Shows the cluster until somebody has seen enough.
pub(crate) async fn run(context: &Context, options: Options) -> Result<ExitCode> {
    let api = context.api()?;
    let mut overview = Live::new(api.clone(), "overview", &[]);
    if context.json {
        loop {
            let event = overview.next().await?;
            if event.name == "page" {
                output::line(format_args!("{}", event.data))?;
            }
        }
    }
    if !io::stdout().is_terminal() || !io::stdin().is_terminal() {
        let text =
            "top needs a terminal; `tepui status` says it once, `top --json` with every change";
        return Err(Kind::Usage.error(text));
    }
    // The first answer may be an error, which belongs to the usual screen.
    let first = overview.next().await?;
    let mut state = State::new(
        options.view,
        options.filter.unwrap_or_default(),
        options.write,
    );
    state.overview = first.data;
    terminal::enable_raw_mode()?;
    let _restore = Restore;
    crossterm::execute!(io::stdout(), EnterAlternateScreen, Hide)?;
    let mut typed = keys::typed();
    let mut rows = Rows::default();
    let mut overview = overview.in_background();
    let mut live = Live::of(api.clone(), &state.question()).in_background();
    let mut source: Option<Source> = None;
    let mut tick = tokio::time::interval(LOGS_EVERY);
    loop {
        draw(&state)?;
        let act = tokio::select! {
            key = typed.recv() => state.press(key.context("the terminal is gone")?),
            Some(event) = live.recv() => {
                match event {
                    Ok(event) => {
                        rows.take(event);
                        state.set_rows(rows.all(), rows.matched);
                    }
                    // A filter that the master does not understand, for one.
                    Err(error) => state.refuse(format!("{error:#}")),
                }
                Act::Nothing
            }
            event = overview.recv() => {
                let event = event.context("nobody tells how the cluster is")??;
                if event.name == "page" {
                    state.overview = event.data;
                }
                Act::Nothing
            }
            _ = tick.tick(), if source.is_some() => Act::Read,
        };
        match act {
            Act::Nothing => {}
            Act::Leave => return Ok(ExitCode::SUCCESS),
            Act::List => {
                rows = Rows::default();
                live = Live::of(api.clone(), &state.question()).in_background();
            }
            Act::Close => source = None,
            Act::Logs(task) => match Source::of_task(&api, &task).await {
                Ok(it) => source = Some(it),
                Err(error) => state.say(format!("{error:#}")),
            },
            Act::Read => {
                if let Some(source) = &source {
                    let read = tokio::time::timeout(PATIENCE, newest(source)).await;
                    let lines = match read {
                        Ok(Ok(lines)) => lines,
                        Ok(Err(error)) => vec![format!("{error:#}")],
                        Err(_) => vec!["its agent does not answer".to_owned()],
                    };
                    state.fill(lines);
                }
            }
            Act::Explain(framework) => match why(&api, &framework).await {
                Ok(lines) => state.fill(lines),
                Err(error) => state.say(format!("{error:#}")),
            },
            Act::Do(call) => match change(&api, &call).await {
                Ok(()) => state.say("done".to_owned()),
                Err(error) => state.say(format!("{error:#}")),
            },
        }
    }
}

fn draw(state: &State) -> Result<()> {
    let (width, height) = terminal::size().unwrap_or((80, 24));
    let frame = screen::frame(state, width.into(), height.into());
    let mut to = io::stdout().lock();
    to.write_all(frame.as_bytes())?;
    Ok(to.flush()?)
}

/// The end of both streams of a task.
async fn newest(source: &Source) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for stream in [Stream::Stderr, Stream::Stdout] {
        source.go_back(stream, LINES).await?;
        let mut to = To::Memory(Vec::new());
        source.copy(stream, From::Start, false, &mut to).await?;
        let To::Memory(data) = to else { continue };
        if data.is_empty() {
            continue;
        }
        lines.push(format!("--- {}", stream.name()));
        let text = String::from_utf8_lossy(&data).into_owned();
        lines.extend(text.lines().map(str::to_owned));
    }
    Ok(lines)
}

/// Why a framework gets what it gets.
async fn why(api: &Api, framework: &str) -> Result<Vec<String>> {
    let answer = api
        .master("/allocator/explain", &[("framework", framework)])
        .await?;
    let answer = wire::from_value(&answer)?;
    let names = explain::Names::of(api, &answer).await;
    explain::lines(&answer, &names)
}

/// Something that a key has changed, after a question.
#[derive(Debug, Clone, PartialEq)]
enum Call {
    Kill { framework: String, task: String },
    Drain { agent: String },
}

async fn change(api: &Api, call: &Call) -> Result<()> {
    match call {
        Call::Kill { framework, task } => {
            let body = json!({ "framework_id": framework, "task_id": task });
            api.post("/tepui/v1/kill", &body).await?;
        }
        Call::Drain { agent } => {
            let order = json!({ "agent_id": { "value": agent } });
            api.call("DRAIN_AGENT", order).await?;
        }
    }
    Ok(())
}
