//! `tepui context`: clusters by name, in a file of the person's own.

use crate::{
    context::Global,
    contexts::{self, Saved},
    output::{self, Column},
    exit_code::Kind,
};
use anyhow::{Result, ensure};
use clap::Subcommand;
use serde_json::{Value, json};
use std::process::ExitCode;
use tepui_operator_api::text;

/// Options of `tepui context`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List contexts
    #[command(visible_alias = "ls")]
    List,
    /// Talk to this cluster from now on
    Use {
        /// The context's name
        #[arg(id = "saved", value_name = "NAME")]
        name: String,
    },
    /// Add a context, or replace the one of that name: with --master, and --principal and
    /// --tls_ca_file where they are needed
    Add {
        /// Its name
        name: String,
        /// A command that prints the account's secret
        #[arg(
            long = "secret_command",
            alias = "secret-command",
            value_name = "COMMAND"
        )]
        secret_command: Option<String>,
        /// Ask before anything is changed there
        #[arg(long)]
        confirm: bool,
    },
}

const COLUMNS: &[Column] = &[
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

/// Says which variables count before the current context.
fn warn_of_variables() {
    for name in ["TEPUI_MASTER", "TEPUI_CONTEXT"] {
        if let Some(value) = std::env::var(name).ok().filter(|it| !it.is_empty()) {
            eprintln!("tepui: {name}={value} is set, and counts before the current context");
        }
    }
}

/// Runs one of them; none talks to a cluster.
pub(crate) fn run(global: Global, options: Options) -> Result<ExitCode> {
    match options.command {
        Command::List => {
            let contexts = contexts::read()?;
            let current = contexts.current.as_deref();
            let rows = contexts.all.iter().map(|(name, it)| row(name, it, current));
            let rows: Vec<Value> = rows.collect();
            let none = "no context is saved; `tepui context add NAME --master HOST:PORT` saves one";
            output::print_or(&global.alone()?, &rows, COLUMNS, none)?;
            warn_of_variables();
        }
        Command::Use { name } => {
            contexts::choose(&name)?;
            warn_of_variables();
            let answer = json!({ "current": name });
            let sentence = format!("{name} is the current context");
            output::tell_answer(&global.alone()?, &answer, &sentence)?;
        }
        Command::Add {
            name,
            secret_command,
            confirm,
        } => {
            let masters = global.master.clone().unwrap_or_default();
            ensure!(
                !masters.is_empty(),
                Kind::Usage.error("expected --master, the cluster's masters")
            );
            let saved = Saved {
                masters,
                principal: global.access.account.principal.clone(),
                secret_command,
                ca_file: global.access.tls.ca.clone(),
                cert_file: global.access.tls.certificate.clone(),
                key_file: global.access.tls.key.clone(),
                confirm,
            };
            let file = contexts::put(&name, &saved)?;
            let current = contexts::read()?.current;
            let answer = row(&name, &saved, current.as_deref());
            let sentence = format!("{name} is in {}", file.display());
            match global.json {
                true => output::line(format_args!("{answer:#}"))?,
                false => output::line(format_args!("{sentence}"))?,
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn row(name: &str, saved: &Saved, current: Option<&str>) -> Value {
    json!({
        "name": name,
        "masters": saved.masters,
        "principal": saved.principal,
        "confirm": saved.confirm,
        "current": current == Some(name),
    })
}
