//! Copies from the sandbox of a task that has ended, in which no `tar` can run.

use super::{extract::Extraction, split_path};
use crate::sandbox::{AgentClient, AgentLocation};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use std::io;
use tepui_operator_api::{Api, text};
use tepui_workload::results::TAR_ROUTE;
use tokio::task::spawn_blocking;

/// `task` is a row of the task list.
pub(super) async fn download(api: &Api, task: &Value, path: &str, destination: &str) -> Result<()> {
    let id = text(task, "id");
    ensure!(
        !path.starts_with('/'),
        "task {id} has ended, and only its sandbox is left; give a path relative to that"
    );
    let (parent, name) = split_path(path);
    let executor = Some(text(task, "executor")).filter(|executor| !executor.is_empty());
    let mut query = vec![
        ("framework", text(task, "framework")),
        ("executor", executor.unwrap_or(id)),
        ("parent", parent),
        ("name", name),
    ];
    let container = Some(text(task, "container")).filter(|container| !container.is_empty());
    query.extend(container.map(|container| ("container", container)));
    let agent = AgentClient::new(api, AgentLocation::look_up(api, text(task, "agent")).await?);
    let archive = agent.download(TAR_ROUTE, &query).await;
    let mut archive =
        archive.with_context(|| format!("cannot read {path:?} in the sandbox of task {id}"))?;
    if destination == "-" {
        spawn_blocking(move || io::copy(&mut archive, &mut io::stdout().lock())).await??;
        return Ok(());
    }
    let extraction = Extraction::prepare(destination, name)?;
    let extract = move || {
        extraction.unpack(&mut archive)?;
        // A response that has broken off between two files fails only here.
        io::copy(&mut archive, &mut io::sink())?;
        extraction.install()
    };
    spawn_blocking(extract).await?
}
