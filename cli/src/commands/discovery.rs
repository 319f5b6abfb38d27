//! `tepui discovery`: decides which table balancers, DNS servers and Consul bridges serve.

use crate::{
    Context,
    confirm::{self, Impact},
    credentials, output,
};
use anyhow::Result;
use serde_json::json;
use std::process::ExitCode;
use tepui_endpoints::consumers::REPLACES_PREFIX;
use tepui_scheduler_api::state::{Expect, State};

/// Options of `tepui discovery`.
#[derive(Debug, clap::Args)]
pub(crate) struct DiscoveryOptions {
    #[command(subcommand)]
    command: DiscoveryCommand,
}

#[derive(Debug, clap::Subcommand)]
enum DiscoveryCommand {
    /// Make balancers, DNS servers and Consul bridges give up an earlier table for this cluster's
    Accept {
        /// ID of the earlier table, as `tepui status` and the programs' logs give it
        #[arg(long, value_name = "ID", value_parser = parse_table_id)]
        replace: String,
    },
}

fn parse_table_id(text: &str) -> Result<String, &'static str> {
    let is_allowed = |it: u8| it.is_ascii_alphanumeric() || b"-_.".contains(&it);
    if (1..=80).contains(&text.len()) && text.bytes().all(is_allowed) {
        Ok(text.to_owned())
    } else {
        Err("expected the ID from the alert in `tepui status`")
    }
}

/// Runs a `tepui discovery` subcommand.
pub(crate) async fn run(context: &Context, options: DiscoveryOptions) -> Result<ExitCode> {
    let DiscoveryCommand::Accept { replace } = options.command;
    let question = format!("Stop serving the endpoints of table {replace}?");
    confirm::prompt(context, Impact::Irreversible, &question)?;
    let state = State::with(context.state_options())?;
    let name = format!("{REPLACES_PREFIX}{replace}");
    let written = state.set(name, "", Expect::Any).await;
    // It has no precondition that could fail.
    _ = written.map_err(|it| credentials::add_credentials_hint(it.into()))?;
    if context.json {
        output::print_line(format_args!("{}", json!({ "replaced": replace })))?;
    } else {
        output::print_line(format_args!("this cluster's table replaces {replace}"))?;
    }
    Ok(ExitCode::SUCCESS)
}
