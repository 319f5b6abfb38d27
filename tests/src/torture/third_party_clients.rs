//! Torture frameworks that do not use Tepui's client library: unmodified pymesos, and plain HTTP.
//! Each is a Python process that prints its calls and events, which go to the same checker as those
//! of the other frameworks.

use super::history::{ExpectedOutcome, WorkloadHistory};
use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::{path::Path, process::Stdio, sync::Arc};
use tepui_scheduler_api::v1;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::Command,
    sync::watch,
};

/// Configuration of one third-party framework.
#[derive(Debug)]
pub struct ThirdPartyConfig {
    /// `pymesos` or `http`.
    pub kind: &'static str,
    /// A Python interpreter with the required packages.
    pub python: String,
    /// The masters' API addresses.
    pub masters: Vec<String>,
    /// Number of concurrent tasks.
    pub tasks: usize,
    /// Directory in which each execution of a task appends a line to the task's file.
    pub executions_dir: std::path::PathBuf,
    /// Seed for choosing task kinds.
    pub seed: u64,
}

/// Runs a framework until it is told to stop and all its tasks have terminated.
///
/// # Errors
/// If the process exits earlier or fails.
pub async fn run(
    config: ThirdPartyConfig,
    history: Arc<WorkloadHistory>,
    mut stopped: watch::Receiver<bool>,
) -> Result<()> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/torture_framework.py");
    let mut child = Command::new(&config.python)
        .arg(script)
        .args([config.kind, config.kind])
        .arg(config.masters.join(","))
        .arg(&config.executions_dir)
        .arg(config.tasks.to_string())
        .arg(config.seed.to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("starting {}", config.python))?;
    let mut stdin = child.stdin.take().context("stdin is not piped")?;
    let stdout = child.stdout.take().context("stdout is not piped")?;
    let mut lines = BufReader::new(stdout).lines();
    let mut stop_sent = false;
    loop {
        tokio::select! {
            line = lines.next_line() => match line? {
                Some(line) => {
                    if record_line(config.kind, &line, &history)? {
                        break;
                    }
                }
                None => bail!("the {} framework exited unexpectedly", config.kind),
            },
            _ = stopped.changed(), if !stop_sent => {
                stop_sent = true;
                stdin.write_all(b"stop\n").await?;
                stdin.flush().await?;
            }
        }
    }
    let status = child.wait().await?;
    if status.success() {
        Ok(())
    } else {
        bail!("the {} framework exited with {status}", config.kind)
    }
}

/// Records one output line in the history. Returns `true` for the final line.
fn record_line(kind: &str, line: &str, history: &WorkloadHistory) -> Result<bool> {
    let message: Value = serde_json::from_str(line).with_context(|| format!("{kind}: {line}"))?;
    if let Some(task) = message["launch"].as_str() {
        let expect = match message["expect"].as_str() {
            Some("killed") => ExpectedOutcome::Killed,
            Some(text) => ExpectedOutcome::Exit(text.trim_start_matches("exit ").parse()?),
            None => bail!("{kind}: {line}"),
        };
        history.record_launch(task, expect);
    } else if message["offers"].is_u64() {
        history.record_offer();
    } else if let Some(task) = message["task"].as_str() {
        history.record_update(&parse_status(task, &message["update"])?);
    } else if message["error"].is_string() {
        history.record_unexpected(format!("{kind} received an error: {}", message["error"]));
    }
    Ok(message["ended"].as_bool() == Some(true))
}

fn parse_status(task: &str, update: &Value) -> Result<v1::TaskStatus> {
    let text = |field: &str| update[field].as_str().map(str::to_owned);
    let state = text("state").and_then(|it| v1::TaskState::from_str_name(&it));
    let reason = text("reason").and_then(|it| v1::task_status::Reason::from_str_name(&it));
    Ok(v1::TaskStatus {
        task_id: v1::TaskId { value: task.into() },
        state: state.with_context(|| format!("update has no valid state: {update}"))? as i32,
        // UUIDs are only compared, so they are not decoded.
        uuid: text("uuid").map(|it| it.into_bytes().into()),
        reason: reason.map(|it| it as i32),
        message: text("message"),
        ..v1::TaskStatus::default()
    })
}
