//! `tepui init`, `tepui join` and `tepui host`: hosts that set themselves up and renew their own
//! certificates.
//!
//! `setup` has what `init` and `join` share. A host's secret, keys and certificates are in
//! `identity`, and the configuration of its systemd units in `units` and `config`. `renewal` is the
//! daemon, which also writes the cluster's settings (`applied`) and restarts `servers` for `upgrade`.

mod address;
mod applied;
mod config;
mod defaults;
mod files;
mod firewall;
mod identity;
mod init;
mod join;
mod mailbox;
mod remove;
mod renewal;
mod reset;
mod servers;
mod settings;
mod setup;
mod token;
mod units;
mod upgrade;

pub(crate) use defaults::arguments_of as default_arguments;
pub(crate) use init::{InitOptions, run as init};
pub(crate) use join::{JoinOptions, run as join};
pub(crate) use renewal::run as renew;

use crate::commands::rows;
use crate::{
    Context,
    confirm::{self, Impact},
    exit_code::FailureKind,
    output::{self, TableColumn},
    time_format,
};
use anyhow::Result;
use clap::Subcommand;
use serde_json::{Value, json};
use std::{process::ExitCode, time::Duration};
use tepui_operator_api::{Api, text};
use tepui_service::auth::hosts::{HostComponent, protocol::NOT_INITIALIZED};
use tokio::time::Instant;

/// Options of `tepui host`.
#[derive(Debug, clap::Args)]
pub(crate) struct HostOptions {
    #[command(subcommand)]
    command: HostCommand,
}

impl HostOptions {
    /// Returns whether this is the daemon, which uses no context.
    pub(crate) fn is_daemon(&self) -> bool {
        matches!(self.command, HostCommand::Renew)
    }

    /// Returns whether the command acts on this host alone, and contacts no cluster.
    pub(crate) fn is_offline(&self) -> bool {
        matches!(self.command, HostCommand::Reset(_))
    }
}

#[derive(Debug, Subcommand)]
enum HostCommand {
    /// List the hosts that have joined, their certificates' state and their outdated servers
    #[command(visible_alias = "ls")]
    List,
    /// Drain a host's agent, remove its master, and end its identity
    #[command(visible_alias = "rm")]
    Remove(remove::RemoveOptions),
    /// Return this host to its state before `init` or `join`, without a cluster; volumes stay
    Reset(reset::ResetOptions),
    /// Show and change the flags that all hosts' servers get
    Settings(settings::SettingsOptions),
    /// Restart the servers that have a new release or new settings, one host at a time
    Upgrade(upgrade::UpgradeOptions),
    /// Manage the tokens with which hosts join
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Replace the cluster's CAs and all certificates, without an interruption
    RotateCa(RotateOptions),
    /// Keep this host's certificates, settings and list of masters current; the unit tepui-host runs this
    Renew,
}

#[derive(Debug, clap::Args)]
struct RotateOptions {
    /// How long certificates are valid from now on (default: as before)
    #[arg(
        long = "certificate_lifetime",
        alias = "certificate-lifetime",
        value_name = "TIME"
    )]
    #[arg(value_parser = time_format::parse_duration)]
    certificate_lifetime: Option<Duration>,
    /// End the rotation in progress now. Hosts that are down renew when they return
    #[arg(long, conflicts_with = "certificate_lifetime")]
    finish: bool,
    /// How long to wait for all hosts
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = time_format::parse_duration)]
    timeout: Duration,
}

const COLUMNS: [TableColumn; 6] = [
    ("HOST", |it| text(it, "name").to_owned()),
    ("ADDRESS", |it| text(it, "address").to_owned()),
    ("COMPONENTS", format_components),
    ("CERTIFICATES", |it| text(it, "state").to_owned()),
    ("INSTALLED", |row| {
        text(&row["servers"], "release").to_owned()
    }),
    ("OUTDATED", |row| join_names(&row["servers"], "outdated")),
];

fn format_components(row: &Value) -> String {
    join_names(row, "components")
}

fn join_names(object: &Value, key: &str) -> String {
    let names = rows(object, key).iter().filter_map(Value::as_str);
    names.collect::<Vec<_>>().join(",")
}

fn parse_component(name: &str) -> Result<HostComponent, &'static str> {
    HostComponent::parse(name).ok_or("expected master, agent or balancer")
}

/// Returns the hosts, join tokens and CA of a cluster that has them.
async fn fetch(api: &Api) -> Result<Value> {
    let hosts = api.master("/tepui/v1/hosts", &[]).await?;
    if hosts["ca"].is_null() {
        Err(FailureKind::NotFound.error(NOT_INITIALIZED))
    } else {
        Ok(hosts)
    }
}

/// Makes one change, and returns the response.
async fn change(api: &Api, kind: &str, fields: Value) -> Result<Value> {
    let body = json!({ kind: fields });
    let response = api.post("/tepui/v1/hosts/update", &body).await?;
    Ok(serde_json::from_str(&response)?)
}

/// Runs a `tepui host` subcommand.
pub(crate) async fn run(context: &Context, options: HostOptions) -> Result<ExitCode> {
    let api = || context.api();
    match options.command {
        HostCommand::List => {
            output::print_table(context, rows(&fetch(&api()?).await?, "hosts"), &COLUMNS)?;
        }
        HostCommand::Remove(options) => remove::run(context, &api()?, options).await?,
        HostCommand::Reset(options) => reset::run(context, &options)?,
        HostCommand::Settings(options) => settings::run(context, &api()?, options).await?,
        HostCommand::Upgrade(options) => return upgrade::run(context, &api()?, options).await,
        HostCommand::Token(command) => token::run(context, &api()?, command).await?,
        HostCommand::RotateCa(options) => rotate(context, &api()?, options).await?,
        HostCommand::Renew => return renew().await,
    }
    Ok(ExitCode::SUCCESS)
}

async fn rotate(context: &Context, api: &Api, options: RotateOptions) -> Result<()> {
    let is_rotating = |hosts: &Value| hosts["ca"]["rotating"] == true;
    let mut hosts = fetch(api).await?;
    if options.finish {
        confirm::prompt(context, Impact::Normal, "Stop trusting the previous CA?")?;
        change(api, "finish_rotation", json!({})).await?;
    } else if !is_rotating(&hosts) || options.certificate_lifetime.is_some() {
        confirm::prompt(context, Impact::Normal, "Replace the cluster's CA?")?;
        let seconds = options.certificate_lifetime.map(|it| it.as_secs());
        change(
            api,
            "start_rotation",
            json!({"certificate_seconds": seconds}),
        )
        .await?;
    }
    let started = Instant::now();
    loop {
        // The masters go on through a change of leader.
        if let Ok(current) = fetch(api).await {
            hosts = current;
            if !is_rotating(&hosts) {
                break;
            }
        }
        if started.elapsed() > options.timeout {
            let waiting = rows(&hosts, "hosts")
                .iter()
                .filter(|it| it["state"] != "current");
            return Err(FailureKind::TimedOut.error(format!(
                "the rotation goes on, and still waits for {}; `tepui host rotate-ca --finish` ends \
                 it without them",
                Vec::from_iter(waiting.map(|it| text(it, "name"))).join(", ")
            )));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let message = format!(
        "hosts trust only the new CA; replace your own copies of {} with the new one",
        files::CA
    );
    output::print_result(context, &hosts["ca"], &message)
}
