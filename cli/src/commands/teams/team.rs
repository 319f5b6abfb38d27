//! `tepui team`: a team's own settings, together with the quota, weight and priority of its role.

use super::{change, fetch_directory, grants_of, leaving, rows, shares};
use crate::{
    Context,
    commands::quota::{self, ResourceAmount},
    confirm::{self, Impact},
    exit_code::FailureKind,
    output::{self, TableColumn},
};
use anyhow::{Context as _, Result};
use clap::Subcommand;
use serde_json::{Value, json};
use std::process::ExitCode;
use tepui_operator_api::{Api, text};
use tepui_service::auth::teams::IDS_PER_TEAM;

/// Options of `tepui team`.
#[derive(Debug, clap::Args)]
pub(crate) struct TeamOptions {
    #[command(subcommand)]
    command: TeamCommand,
}

#[derive(Debug, Subcommand)]
enum TeamCommand {
    /// List your teams with their usage and limits
    #[command(visible_alias = "ls")]
    List,
    /// Show a team's limits, its use of each shared pool, what it may use, and its members; or what a
    /// removed team has left
    Show {
        /// Team name
        name: String,
    },
    /// Create a team, which owns the role, the service group, and the jobs and secrets of its name
    Create(TeamSettings),
    /// Change a team; a list replaces the earlier one, and "" empties it
    Update(TeamSettings),
    /// Remove a team that has no tasks, with its grants and tokens, and list what it leaves behind
    #[command(visible_aliases = ["rm", "delete"])]
    Remove {
        /// Team name
        name: String,
    },
}

#[derive(Debug, clap::Args)]
struct TeamSettings {
    /// Team name, in lowercase
    name: String,
    /// Limit of CPUs, or "none"
    #[arg(long, value_name = "COUNT", value_parser = |it: &str| limit("cpus", it))]
    cpus: Option<ResourceAmount>,
    /// Limit of memory, such as 64G, or "none"
    #[arg(long, value_name = "SIZE", value_parser = |it: &str| limit("mem", it))]
    mem: Option<ResourceAmount>,
    /// Limit of disk space, or "none"
    #[arg(long, value_name = "SIZE", value_parser = |it: &str| limit("disk", it))]
    disk: Option<ResourceAmount>,
    /// Limit of GPUs, or "none"
    #[arg(long, value_name = "COUNT", value_parser = |it: &str| limit("gpus", it))]
    gpus: Option<ResourceAmount>,
    /// Fair-share weight (default: 1)
    #[arg(long)]
    weight: Option<f64>,
    /// Priority of its role, which none of its work exceeds; see `tepui preemption`
    #[arg(long, allow_negative_numbers = true)]
    priority: Option<i64>,
    /// Host names that it may route, such as shop.example.org or *.shop.example.org
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    hosts: Option<Vec<String>>,
    /// Unix users that its tasks may run as, besides its own
    #[arg(long, value_name = "USER,...", value_delimiter = ',')]
    users: Option<Vec<String>>,
    /// Container networks that it may join, besides TEAM.*
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    networks: Option<Vec<String>>,
    /// External volumes that it may mount, besides TEAM.*
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    volumes: Option<Vec<String>>,
    /// Host directories that its images may mount, such as its data on NFS
    #[arg(long, value_name = "DIR,...", value_delimiter = ',')]
    directories: Option<Vec<String>>,
    /// Whether it may use root, privileged containers, host paths and all of the balancer's labels
    #[arg(long = "allow_root", alias = "allow-root", value_name = "true|false")]
    allow_root: Option<bool>,
    /// Go ahead although running work is affected, or exceeds the limits
    #[arg(long)]
    force: bool,
}

fn limit(name: &str, amount: &str) -> Result<ResourceAmount, String> {
    quota::parse_amount(&format!("{name}={amount}"))
}

/// Formats an amount of a role as `USED of LIMIT`.
fn usage(team: &Value, name: &str) -> String {
    let used = team["used"][name].as_f64().unwrap_or_default();
    match team["limits"][name].as_f64() {
        Some(limit) => format!("{used} of {limit}"),
        None => used.to_string(),
    }
}

fn names(team: &Value, key: &str) -> String {
    Vec::from_iter(rows(team, key).iter().filter_map(Value::as_str)).join(", ")
}

const COLUMNS: [TableColumn; 6] = [
    ("TEAM", |it| text(it, "name").to_owned()),
    ("CPUS", |it| usage(it, "cpus")),
    ("MEMORY (MB)", |it| usage(it, "mem")),
    ("GPUS", |it| usage(it, "gpus")),
    ("WEIGHT", |it| {
        it["weight"].as_f64().unwrap_or(1.0).to_string()
    }),
    ("HOSTS", |it| names(it, "hosts")),
];

/// Runs a `tepui team` subcommand.
pub(crate) async fn run(context: &Context, options: TeamOptions) -> Result<ExitCode> {
    let api = context.api()?;
    match options.command {
        TeamCommand::List => {
            let teams = fetch_teams(&api).await?;
            let empty_message = "no teams found; create one with `tepui team create NAME`";
            output::print_table_or(context, &teams, &COLUMNS, empty_message)?;
        }
        TeamCommand::Show { name } => {
            if !leaving::show_removed_team(context, &api, &name).await? {
                show_with_shares(context, &api, &name).await?;
            }
        }
        TeamCommand::Create(settings) => set(context, &api, "create_team", settings).await?,
        TeamCommand::Update(settings) => set(context, &api, "update_team", settings).await?,
        TeamCommand::Remove { name } => leaving::remove_team(context, &api, &name).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the caller's teams, each with its members and the figures of its role.
async fn fetch_teams(api: &Api) -> Result<Vec<Value>> {
    let (directory, roles) = (
        fetch_directory(api).await?,
        api.master("/roles", &[]).await?,
    );
    if directory["enforced"] != true {
        eprintln!("tepui: teams are off; turn them on with `tepui auth enable`");
    }
    let teams = rows(&directory, "teams").iter().map(|team| {
        let (mut team, name) = (team.clone(), text(team, "name"));
        let role = rows(&roles, "roles").iter().find(|it| it["name"] == name);
        let role = role.unwrap_or(&Value::Null);
        team["used"] = role["quota"]["consumed"].clone();
        team["limits"] = role["quota"]["limit"].clone();
        team["weight"] = json!(role["weight"].as_f64().unwrap_or(1.0));
        let principals = rows(&directory, "users")
            .iter()
            .chain(rows(&directory, "tokens"));
        let members = principals.filter_map(|it| {
            let level = *grants_of(it).teams.get(name)?;
            Some(json!({"name": it["name"], "level": level}))
        });
        team["members"] = members.collect();
        team
    });
    Ok(teams.collect())
}

async fn fetch_team(api: &Api, name: &str) -> Result<Value> {
    let mut teams = fetch_teams(api).await?.into_iter();
    let team = teams.find(|team| team["name"] == name);
    team.ok_or_else(|| FailureKind::NotFound.error(format!("you have no team {name:?}")))
}

async fn show_with_shares(context: &Context, api: &Api, name: &str) -> Result<()> {
    let mut team = fetch_team(api, name).await?;
    let shares = shares::fetch(api, name).await;
    team["shares"] = json!(shares);
    show(context, &team)?;
    if !context.json {
        shares::print(&shares)?;
    }
    Ok(())
}

/// Formats the IDs that the users of a team's images have on the hosts, apart from root.
fn image_ids(team: &Value) -> String {
    let first = team["first_id"].as_u64();
    let range =
        first.map(|first| format!("{} to {}", first + 1, first + u64::from(IDS_PER_TEAM) - 1));
    range.unwrap_or_default()
}

fn show(context: &Context, team: &Value) -> Result<()> {
    if context.json {
        return Ok(output::print_line(format_args!("{team:#}"))?);
    }
    let members = rows(team, "members").iter();
    let members = members.map(|it| format!("{} ({})", text(it, "name"), text(it, "level")));
    Ok(output::print_fields(&[
        ("team", text(team, "name").to_owned()),
        ("cpus", usage(team, "cpus")),
        ("memory", format!("{} MB", usage(team, "mem"))),
        ("disk", format!("{} MB", usage(team, "disk"))),
        ("gpus", usage(team, "gpus")),
        ("weight", team["weight"].as_f64().unwrap_or(1.0).to_string()),
        (
            "runs as",
            format!("{} (ID {})", text(team, "user"), team["uid"]),
        ),
        ("image IDs", image_ids(team)),
        ("hosts", names(team, "hosts")),
        ("other users", names(team, "users")),
        ("other networks", names(team, "networks")),
        ("other volumes", names(team, "volumes")),
        ("directories", names(team, "directories")),
        (
            "root",
            if team["root"] == true { "allowed" } else { "" }.to_owned(),
        ),
        ("members", Vec::from_iter(members).join(", ")),
    ])?)
}

async fn set(context: &Context, api: &Api, kind: &str, settings: TeamSettings) -> Result<()> {
    let name = &settings.name;
    confirm::prompt(
        context,
        Impact::Normal,
        &format!("Store the settings of team {name}?"),
    )?;
    let list = |it: &Option<Vec<String>>| {
        json!(
            it.as_ref()
                .map(|it| Vec::from_iter(it.iter().filter(|it| !it.is_empty())))
        )
    };
    let mut fields = json!({
        "name": name,
        "hosts": list(&settings.hosts),
        "users": list(&settings.users),
        "networks": list(&settings.networks),
        "volumes": list(&settings.volumes),
        "root": settings.allow_root,
        "force": settings.force,
    });
    // Masters of an earlier release refuse these fields.
    if settings.directories.is_some() {
        fields["directories"] = list(&settings.directories);
    }
    if kind == "create_team" && leaving::confirm_inheritance(context, api, name).await? {
        fields["inherit"] = true.into();
    }
    change(api, kind, fields).await?;
    set_role(api, &settings)
        .await
        .with_context(|| format!("team {name} is stored, but not the settings of its role"))?;
    show(context, &fetch_team(api, name).await?)
}

async fn set_role(api: &Api, settings: &TeamSettings) -> Result<()> {
    let name = &settings.name;
    let limits = [
        &settings.cpus,
        &settings.mem,
        &settings.disk,
        &settings.gpus,
    ];
    let limits = Vec::from_iter(limits.into_iter().flatten().cloned());
    if !limits.is_empty() {
        let updated = quota::update(api, name, limits, Vec::new(), settings.force).await;
        updated.context("cannot set its limits (one below what is in use needs --force)")?;
    }
    if let Some(weight) = settings.weight {
        let request = json!({"weight_infos": [{"role": name, "weight": weight}]});
        api.call("UPDATE_WEIGHTS", request).await?;
    }
    if let Some(priority) = settings.priority {
        let current = api.master("/tepui/v1/preemption", &[]).await?;
        let role = rows(&current, "roles")
            .iter()
            .find(|it| it["role"] == *name);
        let mut setting = role.and_then(Value::as_object).cloned().unwrap_or_default();
        setting.retain(|_, it| it.is_boolean());
        setting.insert("priority".to_owned(), priority.into());
        let request = json!({"roles": { name: setting }});
        api.post("/tepui/v1/preemption/update", &request).await?;
    }
    Ok(())
}
