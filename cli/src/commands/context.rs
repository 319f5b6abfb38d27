//! `tepui context`: manages named cluster connections, saved in a per-user file.

use crate::{
    commands::teams,
    context::GlobalOptions,
    contexts::{self, SavedContext},
    exit_code::FailureKind,
    output::{self, TableColumn},
};
use anyhow::{Result, ensure};
use clap::Subcommand;
use serde_json::{Value, json};
use std::process::ExitCode;
use tepui_cli_connection::sessions::{SessionFile, is_login_token};
use tepui_operator_api::{list, text};
use tepui_scheduler_api::Credentials;

/// Options of `tepui context`.
#[derive(Debug, clap::Args)]
pub(crate) struct ContextOptions {
    #[command(subcommand)]
    command: ContextCommand,
}

#[derive(Debug, Subcommand)]
enum ContextCommand {
    /// List contexts
    #[command(visible_alias = "ls")]
    List,
    /// Set the current context
    Use {
        /// Context name
        #[arg(id = "saved", value_name = "NAME")]
        name: String,
    },
    /// Add or replace a context, using --master and, if needed, --principal and --tls_ca_file
    Add {
        /// Context name
        name: String,
        /// Command that prints the principal's secret
        #[arg(
            long = "secret_command",
            alias = "secret-command",
            value_name = "COMMAND"
        )]
        secret_command: Option<String>,
        /// Addresses of the service scheduler, which then receives the context's credentials
        #[arg(long, value_name = "HOST:PORT,...")]
        services: Option<String>,
        /// Addresses of the job scheduler, which then receives the context's credentials
        #[arg(long, value_name = "HOST:PORT,...")]
        jobs: Option<String>,
        /// Require confirmation for every change to this cluster
        #[arg(long)]
        confirm: bool,
    },
    /// Delete a context, and forget its session
    #[command(visible_aliases = ["rm", "remove"])]
    Delete {
        /// Context name
        #[arg(id = "saved", value_name = "NAME")]
        name: String,
    },
    /// Print the command that gives another computer a context for this cluster; it has no secret
    Share,
}

const COLUMNS: &[TableColumn] = &[
    ("", |it| {
        if it["current"] == true { "*" } else { "" }.to_owned()
    }),
    ("CONTEXT", |it| text(it, "name").to_owned()),
    ("MASTERS", |it| text(it, "masters").to_owned()),
    ("PRINCIPAL", |it| text(it, "principal").to_owned()),
    ("CONFIRM", |it| {
        if it["confirm"] == true { "yes" } else { "" }.to_owned()
    }),
];

/// Warns about environment variables that override the current context.
pub(crate) fn warn_about_env_overrides() {
    for name in ["TEPUI_MASTER", "TEPUI_CONTEXT"] {
        if let Some(value) = std::env::var(name).ok().filter(|it| !it.is_empty()) {
            eprintln!("tepui: {name}={value} is set and overrides the current context");
        }
    }
}

/// Runs a `tepui context` subcommand. Only `share` contacts a cluster.
pub(crate) async fn run(global: GlobalOptions, options: ContextOptions) -> Result<ExitCode> {
    match options.command {
        ContextCommand::List => {
            let contexts = contexts::load()?;
            let current = contexts.current.as_deref();
            let rows = contexts
                .all
                .iter()
                .map(|(name, it)| context_row(name, it, current));
            let rows: Vec<Value> = rows.collect();
            let empty_message =
                "no contexts found; add one with `tepui context add NAME --master HOST:PORT`";
            output::print_table_or(&global.without_cluster()?, &rows, COLUMNS, empty_message)?;
            warn_about_env_overrides();
        }
        ContextCommand::Use { name } => {
            contexts::set_current(&name)?;
            warn_about_env_overrides();
            let result = json!({ "current": name });
            let message = format!("switched to context {name}");
            output::print_result(&global.without_cluster()?, &result, &message)?;
        }
        ContextCommand::Add {
            name,
            secret_command,
            services,
            jobs,
            confirm,
        } => {
            let masters = global.master.clone().unwrap_or_default();
            ensure!(
                !masters.is_empty(),
                FailureKind::Usage.error("--master is required to add a context")
            );
            let saved = SavedContext {
                masters,
                services,
                jobs,
                principal: global.access.account.principal.clone(),
                secret_command,
                ca_file: global.access.tls.ca.clone(),
                cert_file: global.access.tls.certificate.clone(),
                key_file: global.access.tls.key.clone(),
                confirm,
            };
            let file = contexts::save(&name, &saved)?;
            let current = contexts::load()?.current;
            let result = context_row(&name, &saved, current.as_deref());
            let message = format!("context {name} saved to {}", file.display());
            if global.json {
                output::print_line(format_args!("{result:#}"))?
            } else {
                output::print_line(format_args!("{message}"))?
            }
        }
        ContextCommand::Delete { name } => {
            delete(&name)?;
            let message = format!("deleted context {name}");
            output::print_result(
                &global.without_cluster()?,
                &json!({ "name": name }),
                &message,
            )?;
        }
        ContextCommand::Share => {
            let context = global.resolve(None).await?;
            let api = context.api()?;
            let members = list(api.members().await?, "masters")?;
            let masters: Vec<_> = members
                .iter()
                .map(|master| text(master, "address"))
                .collect();
            let command = teams::login_command(&api, &masters.join(",")).await?;
            output::print_result(&context, &json!({ "command": command }), &command)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Deletes a context, and its session unless another context has the same masters.
fn delete(name: &str) -> Result<()> {
    let masters = contexts::remove(name)?.masters;
    let others = contexts::load()?.all;
    if others.values().any(|other| other.masters == masters) {
        return Ok(());
    }
    let session = SessionFile::for_masters(&masters);
    if let Some(Credentials { principal, .. }) = session.load()
        && is_login_token(&principal)
    {
        eprintln!(
            "tepui: the masters keep its token until it expires, or until `tepui token revoke {principal}`"
        );
    }
    session.remove().map(drop)
}

fn context_row(name: &str, saved: &SavedContext, current: Option<&str>) -> Value {
    json!({
        "name": name,
        "masters": saved.masters,
        "principal": saved.principal,
        "confirm": saved.confirm,
        "current": current == Some(name),
    })
}
