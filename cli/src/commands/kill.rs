//! `tepui kill`: ends a task of any framework.

use crate::{
    Context,
    confirm::{self, Deed},
    ids,
    lists::columns::{TASKS, is_over},
    output,
};
use anyhow::{Result, bail};
use serde_json::json;
use std::process::ExitCode;
use tepui_operator_api::text;

/// Options of `tepui kill`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Task ids, or parts of them that no other has
    #[arg(required = true)]
    tasks: Vec<String>,
}

/// Asks the master to kill the tasks; the framework is told as of any other end.
pub(crate) async fn run(context: &Context, options: Options) -> Result<ExitCode> {
    let api = context.api()?;
    let mut killed = Vec::new();
    for wanted in &options.tasks {
        let task = ids::find(&api, &TASKS, wanted).await?;
        let (id, framework) = (text(&task, "id"), text(&task, "framework"));
        if is_over(&task) {
            bail!("task {id} has already ended ({})", text(&task, "state"));
        }
        let question = format!("Kill {id} of {}?", text(&task, "framework_name"));
        confirm::ask(context, Deed::Usual, &question)?;
        let body = json!({ "framework_id": framework, "task_id": id });
        api.post("/tepui/v1/kill", &body).await?;
        if !context.json {
            output::line(format_args!("killing {id}"))?;
        }
        killed.push(body);
    }
    if context.json {
        output::line(format_args!("{:#}", serde_json::Value::Array(killed)))?;
    }
    Ok(ExitCode::SUCCESS)
}
