//! `tepui top`: a live, full-screen view of the cluster with the same key bindings as the web UI.
//!
//! Key presses, list updates and overview updates arrive on separate channels. [`state`] handles
//! the keys and [`screen`] renders. The view is read-only unless `--write` is given.

mod keys;
mod screen;
mod state;

use crate::{
    Context,
    commands::explain,
    exit_code::FailureKind,
    lists::live::{ListSubscription, LivePage},
    output,
    sandbox::{LogDestination, LogStream, StartPosition, TaskLogReader},
};
use anyhow::{Context as _, Result};
use crossterm::{
    cursor::{Hide, Show},
    terminal::{self, EnterAlternateScreen, LeaveAlternateScreen},
};
use serde_json::json;
use state::{TopAction, TopState, TopView};
use std::{
    io::{self, IsTerminal, Write},
    process::ExitCode,
    time::Duration,
};
use tepui_operator_api::Api;
use tepui_proto::json as wire;

/// Interval between refreshes of the log view.
const LOG_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for reading logs from the agent.
const LOG_READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of lines shown per log stream.
const MAX_LOG_LINES: usize = 500;

/// Options of `tepui top`.
#[derive(Debug, clap::Args)]
pub(crate) struct TopOptions {
    /// Initial view
    #[arg(value_enum, default_value_t = TopView::Tasks)]
    view: TopView,
    /// Show only rows that match all conditions; same syntax as in `tepui task list`
    #[arg(long = "where", value_name = "CONDITIONS")]
    filter: Option<String>,
    /// Enable the keys that kill tasks and drain agents (with confirmation)
    #[arg(long)]
    write: bool,
}

/// Restores the terminal on drop.
struct TerminalGuard;

impl Drop for TerminalGuard {
    fn drop(&mut self) {
        // Errors cannot be reported at this point.
        let _ = terminal::disable_raw_mode();
        let _ = crossterm::execute!(io::stdout(), Show, LeaveAlternateScreen);
    }
}

/// Runs `tepui top` until the user quits.
pub(crate) async fn run(context: &Context, options: TopOptions) -> Result<ExitCode> {
    let api = context.api()?;
    let mut overview = ListSubscription::new(api.clone(), "overview", &[]);
    if context.json {
        loop {
            let event = overview.next().await?;
            if event.name == "page" {
                output::print_line(format_args!("{}", event.data))?;
            }
        }
    }
    if !io::stdout().is_terminal() || !io::stdin().is_terminal() {
        let message = "top requires a terminal; use `tepui status` for a one-time summary, or `tepui top \
             --json` to stream updates";
        return Err(FailureKind::Usage.error(message));
    }
    // Wait for the first event before entering the alternate screen, so that an error stays
    // visible.
    let first = overview.next().await?;
    let mut state = TopState::new(
        options.view,
        options.filter.unwrap_or_default(),
        options.write,
    );
    state.overview = first.data;
    terminal::enable_raw_mode()?;
    let _terminal_guard = TerminalGuard;
    crossterm::execute!(io::stdout(), EnterAlternateScreen, Hide)?;
    let mut key_presses = keys::spawn_reader();
    let mut rows = LivePage::default();
    let mut overview = overview.spawn();
    // The first filter comes from `--where`; later ones are typed at the prompt.
    let mut first_query = state.list_query();
    first_query.is_from_flags = true;
    let mut list_events = ListSubscription::for_list(api.clone(), &first_query).spawn();
    let mut log_reader: Option<TaskLogReader> = None;
    let mut tick = tokio::time::interval(LOG_POLL_INTERVAL);
    loop {
        draw(&state)?;
        let action = tokio::select! {
            key = key_presses.recv() => state.handle_key(key.context("the terminal was closed")?),
            Some(event) = list_events.recv() => {
                match event {
                    Ok(event) => {
                        rows.apply(event);
                        state.set_rows(rows.to_vec(), rows.matched);
                    }
                    // For example, the master rejected the filter.
                    Err(error) => state.show_error(format!("{error:#}")),
                }
                TopAction::None
            }
            event = overview.recv() => {
                let event = event.context("the cluster overview stream ended")??;
                if event.name == "page" {
                    state.overview = event.data;
                }
                TopAction::None
            }
            _ = tick.tick(), if log_reader.is_some() => TopAction::RefreshLogs,
        };
        match action {
            TopAction::None => {}
            TopAction::Quit => return Ok(ExitCode::SUCCESS),
            TopAction::ReloadList => {
                rows = LivePage::default();
                list_events = ListSubscription::for_list(api.clone(), &state.list_query()).spawn();
            }
            TopAction::ClosePager => log_reader = None,
            TopAction::OpenLogs(task) => match TaskLogReader::for_task(&api, &task).await {
                Ok(reader) => log_reader = Some(reader),
                Err(error) => state.set_status(format!("{error:#}")),
            },
            TopAction::RefreshLogs => {
                if let Some(log_reader) = &log_reader {
                    let result =
                        tokio::time::timeout(LOG_READ_TIMEOUT, read_log_tail(log_reader)).await;
                    let lines = match result {
                        Ok(Ok(lines)) => lines,
                        Ok(Err(error)) => vec![format!("{error:#}")],
                        Err(_) => vec!["timed out reading logs from the agent".to_owned()],
                    };
                    state.set_pager_lines(lines);
                }
            }
            TopAction::Explain(framework) => match explain_offers(&api, &framework).await {
                Ok(lines) => state.set_pager_lines(lines),
                Err(error) => state.set_status(format!("{error:#}")),
            },
            TopAction::Execute(operation) => match execute_operation(&api, &operation).await {
                Ok(()) => state.set_status("done".to_owned()),
                Err(error) => state.set_status(format!("{error:#}")),
            },
        }
    }
}

fn draw(state: &TopState) -> Result<()> {
    let (width, height) = terminal::size().unwrap_or((80, 24));
    let frame = screen::render_frame(state, width.into(), height.into());
    let mut stdout = io::stdout().lock();
    stdout.write_all(frame.as_bytes())?;
    Ok(stdout.flush()?)
}

/// Returns the last lines of a task's stderr and stdout.
async fn read_log_tail(reader: &TaskLogReader) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for stream in [LogStream::Stderr, LogStream::Stdout] {
        reader.seek_to_last_lines(stream, MAX_LOG_LINES).await?;
        let mut sink = LogDestination::Memory(Vec::new());
        reader
            .copy(stream, StartPosition::Start, false, &mut sink)
            .await?;
        let LogDestination::Memory(data) = sink else {
            continue;
        };
        if data.is_empty() {
            continue;
        }
        lines.push(format!("--- {}", stream.name()));
        let text = String::from_utf8_lossy(&data).into_owned();
        lines.extend(text.lines().map(str::to_owned));
    }
    Ok(lines)
}

/// Returns the allocator's explanation of a framework's offers, as in `tepui explain`.
async fn explain_offers(api: &Api, framework: &str) -> Result<Vec<String>> {
    let explanation = api
        .master("/allocator/explain", &[("framework", framework)])
        .await?;
    let explanation = wire::from_value(&explanation)?;
    let names = explain::DisplayNames::fetch(api, &explanation).await;
    explain::format_explanation(&explanation, &names)
}

/// An operation that modifies the cluster. It is triggered by a key and requires confirmation.
#[derive(Debug, Clone, PartialEq)]
enum ClusterOperation {
    Kill { framework: String, task: String },
    Drain { agent: String },
}

async fn execute_operation(api: &Api, operation: &ClusterOperation) -> Result<()> {
    match operation {
        ClusterOperation::Kill { framework, task } => {
            let body = json!({ "framework_id": framework, "task_id": task });
            api.post("/tepui/v1/kill", &body).await?;
        }
        ClusterOperation::Drain { agent } => {
            let request = json!({ "agent_id": { "value": agent } });
            api.call("DRAIN_AGENT", request).await?;
        }
    }
    Ok(())
}
