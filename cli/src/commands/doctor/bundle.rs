//! `tepui doctor --bundle`: an archive for a support request.
//!
//! It takes only what holds no secrets: lists and events rather than definitions, and flags as `/flags`
//! shows them, without the commands and the labels' values, which may contain passwords.

use super::survey::Survey;
use crate::{
    Context,
    lists::{
        ListOptions,
        columns::{AGENTS, FRAMEWORKS, ROLES, TASKS},
        pages::get_json,
    },
    time_format,
};
use anyhow::{Context as _, Result};
use flate2::{Compression, write::GzEncoder};
use serde_json::{Value, json};
use std::{fs::File, os::unix::fs::OpenOptionsExt as _, path::Path, process::Command};
use tepui_operator_api::{Api, text};

/// The most agents whose flags, metrics and logs are included.
const MAX_AGENTS: usize = 20;
const LOG_BYTES: u64 = 1 << 20;
const JOURNAL_LINES: &str = "20000";

struct Bundle(tar::Builder<GzEncoder<File>>);

impl Bundle {
    fn add(&mut self, name: &str, bytes: &[u8]) -> Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(time_format::now() as u64);
        Ok(self
            .0
            .append_data(&mut header, format!("tepui-bundle/{name}"), bytes)?)
    }

    /// Adds a response, or the reason why there is none.
    fn add_json(&mut self, name: &str, response: Result<Value>) -> Result<()> {
        let value = response.unwrap_or_else(|it| json!({"error": format!("{it:#}")}));
        self.add(&format!("{name}.json"), format!("{value:#}\n").as_bytes())
    }
}

pub(super) async fn write(
    context: &Context,
    survey: &Survey,
    report: &Value,
    path: &Path,
) -> Result<()> {
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path);
    let file = file.with_context(|| format!("--bundle: cannot create {}", path.display()))?;
    let mut bundle = Bundle(tar::Builder::new(GzEncoder::new(
        file,
        Compression::default(),
    )));
    for (name, value) in [
        ("findings", report),
        ("masters", &survey.members),
        ("overview", &survey.overview),
        ("hosts", &survey.hosts),
        ("routes", &survey.routes),
    ] {
        bundle.add_json(name, Ok(value.clone()))?;
    }
    let api = context.api()?;
    if survey.has_leader() {
        for list in [&AGENTS, &FRAMEWORKS, &ROLES, &TASKS] {
            let rows = ListOptions::default()
                .to_query(list, false, true)
                .fetch_all(&api)
                .await;
            let rows = rows.map(|it| it.into_iter().map(without_label_values).collect());
            bundle.add_json(&format!("{}s", list.singular), rows)?;
        }
        bundle.add_json(
            "events",
            get_json(&api, "history", &[("limit", "1000")]).await,
        )?;
    }
    add_servers(&mut bundle, &api, survey).await?;
    let journal = [
        "--unit=tepui-*",
        "--no-pager",
        "--output=short-iso",
        "--lines",
        JOURNAL_LINES,
    ];
    if let Ok(output) = Command::new("journalctl").args(journal).output() {
        bundle.add("journal.log", &output.stdout)?;
    }
    Ok(bundle.0.into_inner()?.finish()?.sync_all()?)
}

async fn add_servers(bundle: &mut Bundle, api: &Api, survey: &Survey) -> Result<()> {
    let masters = survey.servers.iter().filter(|it| it.id.is_none());
    let agents = survey.servers.iter().filter(|it| it.id.is_some());
    for server in masters.chain(agents.take(MAX_AGENTS)) {
        let dir = format!("{} {}", server.kind, server.address)
            .replace(|it: char| !it.is_ascii_alphanumeric() && it != '.', "-");
        bundle.add_json(
            &format!("{dir}/metrics"),
            Ok(json!(server.metrics.as_ref().ok())),
        )?;
        let flags = server.get(api, "/flags", &[]).await.map(without_commands);
        bundle.add_json(&format!("{dir}/flags"), flags)?;
        // Only a server with --log_dir has this file.
        let log = if server.id.is_some() {
            "/slave/log"
        } else {
            "/master/log"
        };
        let read = async |offset: String| {
            let length = LOG_BYTES.to_string();
            server
                .get(
                    api,
                    "/files/read",
                    &[("path", log), ("offset", &offset), ("length", &length)],
                )
                .await
        };
        if let Some(size) = read("-1".into())
            .await
            .ok()
            .and_then(|it| it["offset"].as_u64())
        {
            let (mut offset, mut tail) = (size.saturating_sub(LOG_BYTES), String::new());
            // One response may hold less than was asked for.
            while offset < size {
                let part = read(offset.to_string()).await.unwrap_or_default();
                tail += text(&part, "data");
                offset += match text(&part, "data").len() as u64 {
                    0 => break,
                    length => length,
                };
            }
            bundle.add(&format!("{dir}/server.log"), tail.as_bytes())?;
        }
    }
    Ok(())
}

fn without_commands(mut response: Value) -> Value {
    let flags = response["flags"].as_object_mut().into_iter().flatten();
    for (_, value) in flags.filter(|it| it.0.ends_with("_command")) {
        *value = "***".into();
    }
    response
}

fn without_label_values(mut row: Value) -> Value {
    let labels = row.get_mut("labels").and_then(Value::as_object_mut);
    for (_, value) in labels.into_iter().flatten() {
        *value = "***".into();
    }
    row
}
