//! `tepui kill`: kills tasks of any framework.

use crate::{
    Context,
    confirm::{self, Impact},
    ids,
    lists::columns::{TASKS, is_terminated},
    output,
};
use anyhow::{Result, bail};
use serde_json::json;
use std::process::ExitCode;
use tepui_operator_api::text;

/// Options of `tepui kill`.
#[derive(Debug, clap::Args)]
pub(crate) struct KillOptions {
    /// Task IDs or unique partial IDs
    #[arg(required = true)]
    tasks: Vec<String>,
}

/// Asks the master to kill the tasks. Their frameworks receive the usual terminal status updates.
pub(crate) async fn run(context: &Context, options: KillOptions) -> Result<ExitCode> {
    let api = context.api()?;
    let mut killed = Vec::new();
    for task_id in &options.tasks {
        let task = ids::resolve(&api, &TASKS, task_id).await?;
        let (id, framework) = (text(&task, "id"), text(&task, "framework"));
        if is_terminated(&task) {
            bail!("task {id} has already ended ({})", text(&task, "state"));
        }
        let question = format!(
            "Kill task {id} of framework {}?",
            text(&task, "framework_name")
        );
        confirm::prompt(context, Impact::Normal, &question)?;
        let body = json!({ "framework_id": framework, "task_id": id });
        api.post("/tepui/v1/kill", &body).await?;
        if !context.json {
            output::print_line(format_args!("killing {id}"))?;
        }
        killed.push(body);
    }
    if context.json {
        output::print_line(format_args!("{:#}", serde_json::Value::Array(killed)))?;
    }
    Ok(ExitCode::SUCCESS)
}
