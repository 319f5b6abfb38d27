//! `tepui host settings`: shows and changes the flags that the cluster gives to all its hosts.

use super::{
    change, defaults, fetch,
    units::{self, ExtraFlag},
    upgrade::HostList,
};
use crate::{
    Context,
    commands::network,
    confirm::{self, Impact},
    exit_code::FailureKind,
    output::{self, TableColumn},
};
use anyhow::{Context as _, Result, bail};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::{collections::BTreeMap, net::IpAddr};
use tepui_operator_api::{Api, Error, StatusCode};
use tepui_service::auth::hosts::settings::{FlagName, Settings};

const NEXT_STEP: &str = "`tepui host upgrade` restarts the servers that need it";

#[derive(Debug, clap::Args)]
pub(super) struct SettingsOptions {
    #[command(subcommand)]
    command: Option<SettingsCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum SettingsCommand {
    /// List the settings, and the hosts that have values of their own (the default)
    #[command(visible_alias = "ls")]
    List,
    /// Set flags on all hosts; `tepui host upgrade` then restarts their servers
    Set {
        /// A server's flag, such as lb.vip=10.0.0.100/24
        #[arg(value_name = "SERVER.FLAG=VALUE", required = true, value_parser = ExtraFlag::parse)]
        flags: Vec<ExtraFlag>,
    },
    /// Remove flags from all hosts, except where a host has a value of its own
    Unset {
        /// A setting, as in the list
        #[arg(value_name = "SERVER.FLAG", required = true)]
        names: Vec<String>,
    },
    /// Compare the cluster with what `tepui init` gives a new one
    Defaults {
        /// Add the defaults that the cluster lacks; the values that it has stay
        #[arg(long)]
        apply: bool,
    },
}

#[derive(Serialize)]
struct SettingRow {
    name: String,
    value: String,
    /// The hosts that have another value.
    overridden_on: Vec<String>,
}

const SETTING_COLUMNS: [TableColumn<SettingRow>; 3] = [
    ("SETTING", |row| row.name.clone()),
    ("VALUE", |row| row.value.clone()),
    ("DIFFERS ON", |row| row.overridden_on.join(",")),
];

#[derive(Serialize)]
struct DefaultRow {
    name: String,
    default: &'static str,
    /// The cluster's value.
    value: Option<String>,
    purpose: &'static str,
}

const DEFAULT_COLUMNS: [TableColumn<DefaultRow>; 4] = [
    ("SETTING", |row| row.name.clone()),
    ("DEFAULT", |row| row.default.to_owned()),
    ("THIS CLUSTER", |row| match row.value.as_deref() {
        None => "not set".to_owned(),
        Some(value) if value == row.default => "the default".to_owned(),
        Some(value) => value.to_owned(),
    }),
    ("PURPOSE", |row| row.purpose.to_owned()),
];

pub(super) async fn run(context: &Context, api: &Api, options: SettingsOptions) -> Result<()> {
    let values = match options.command.unwrap_or(SettingsCommand::List) {
        SettingsCommand::List => return list(context, api).await,
        SettingsCommand::Defaults { apply: false } => return show_defaults(context, api).await,
        SettingsCommand::Defaults { apply: true } => return apply_defaults(context, api).await,
        SettingsCommand::Set { flags } => {
            if let Some(message) = flags.iter().find_map(ExtraFlag::server_error) {
                return Err(FailureKind::Usage.error(message));
            }
            let values = flags
                .into_iter()
                .map(|flag| (flag.setting_name(), Some(flag.value)));
            values.collect::<BTreeMap<_, _>>()
        }
        SettingsCommand::Unset { names } => names.into_iter().map(|name| (name, None)).collect(),
    };
    // An older leader would only say that it does not know the change.
    read(api).await?;
    confirm::prompt(context, Impact::Normal, "Change the settings of all hosts?")?;
    change(api, "set_settings", json!({"values": values})).await?;
    let names: Vec<&str> = values.keys().map(String::as_str).collect();
    let message = format!("changed {}; {NEXT_STEP}", names.join(", "));
    output::print_result(context, &json!({"changed": names}), &message)
}

/// Returns the cluster's settings.
pub(super) async fn read(api: &Api) -> Result<Settings> {
    #[derive(Deserialize)]
    struct Response {
        settings: Settings,
    }
    match api.master("/tepui/v1/hosts/settings", &[]).await {
        Err(Error::Unanswered { status, .. }) if status == StatusCode::NOT_FOUND => {
            bail!("the masters are too old to store settings: run `tepui host upgrade` first")
        }
        response => Ok(serde_json::from_value::<Response>(response?)?.settings),
    }
}

/// Adds settings to the cluster's. Returns whether that has changed any.
pub(super) async fn store(api: &Api, settings: &Settings) -> Result<bool> {
    let stored = read(api).await?;
    let is_new = |(name, value): (&String, &String)| stored.get(name) != Some(value);
    let has_changes = settings.iter().any(is_new);
    if has_changes {
        change(api, "set_settings", json!({"values": settings})).await?;
    }
    Ok(has_changes)
}

async fn list(context: &Context, api: &Api) -> Result<()> {
    let hosts: HostList = serde_json::from_value(fetch(api).await?)?;
    let rows = read(api).await?.into_iter().map(|(name, value)| {
        let differing = hosts.hosts.iter().filter(|row| {
            let status = row.servers.as_ref();
            status.is_some_and(|status| status.overridden.contains(&name))
        });
        let overridden_on = differing.map(|row| row.host.name.clone()).collect();
        SettingRow {
            name,
            value,
            overridden_on,
        }
    });
    let rows: Vec<SettingRow> = rows.collect();
    let empty = "the cluster has no settings; see `tepui host settings defaults`";
    output::print_table_or(context, &rows, &SETTING_COLUMNS, empty)?;
    for row in rows.iter().filter(|row| !row.overridden_on.is_empty()) {
        if let Ok(name) = row.name.parse::<FlagName>() {
            let places = units::for_server(name.server).map(|unit| unit.places_of(&name.flag));
            eprintln!(
                "tepui: for a host to follow the cluster's {name}, remove {} there",
                places.unwrap_or_default()
            );
        }
    }
    Ok(())
}

async fn compare_with_defaults(api: &Api) -> Result<Vec<DefaultRow>> {
    let mut stored = read(api).await?;
    let settings = defaults::SETTINGS.iter().map(|setting| DefaultRow {
        name: setting.name(),
        default: setting.value,
        value: stored.remove(&setting.name()),
        purpose: setting.purpose,
    });
    let mut rows: Vec<DefaultRow> = settings.collect();
    rows.push(DefaultRow {
        name: format!("network {}", defaults::NETWORK),
        default: "a free subnet",
        value: defaults::find_network(api).await?,
        purpose: "the operators' tasks can have addresses of their own",
    });
    Ok(rows)
}

async fn show_defaults(context: &Context, api: &Api) -> Result<()> {
    let rows = compare_with_defaults(api).await?;
    output::print_table(context, &rows, &DEFAULT_COLUMNS)?;
    if rows.iter().any(|row| row.value.is_none()) {
        eprintln!("tepui: `tepui host settings defaults --apply` adds those that are not set");
    }
    Ok(())
}

/// The defaults that can stop existing work, and which an operator must therefore set by name.
const RUNTIME_SETTINGS: [&str; 2] = ["agent.image_runtime", "agent.confine_team_images"];

async fn apply_defaults(context: &Context, api: &Api) -> Result<()> {
    let (stored, mut missing) = (read(api).await?, defaults::settings());
    missing.retain(|name, _| !stored.contains_key(name));
    let runtimes: Vec<String> = missing
        .extract_if(.., |name, _| RUNTIME_SETTINGS.contains(&name.as_str()))
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    confirm::prompt(
        context,
        Impact::Normal,
        "Apply the defaults of a new cluster?",
    )?;
    if !runtimes.is_empty() {
        eprintln!(
            "tepui: left out what moves existing containers out of the Docker engine; read \
             /manual/docs/operate/team-images.md on a master, then run `tepui host settings set {}`",
            runtimes.join(" ")
        );
    }
    if store(api, &missing).await? {
        eprintln!("tepui: added the missing settings; {NEXT_STEP}");
    }
    let hosts: HostList = serde_json::from_value(fetch(api).await?)?;
    let addresses: Vec<IpAddr> = hosts.hosts.iter().map(|row| row.host.address).collect();
    let created = defaults::create_network(api, &addresses).await;
    created.with_context(|| format!("cannot create the network {}", defaults::NETWORK))?;
    network::wait_for_agents(api, defaults::NETWORK).await?;
    Ok(output::print_table(
        context,
        &compare_with_defaults(api).await?,
        &DEFAULT_COLUMNS,
    )?)
}
