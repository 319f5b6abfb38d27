//! `tepui status`: how the cluster is, worst first; with a name, what that is.

use crate::{
    Context, commands, ids,
    lists::{
        columns::{AGENTS, FRAMEWORKS, List, ROLES, TASKS, plain},
        pages::get,
    },
    output::{self, Column},
    exit_code::Kind,
};
use anyhow::Result;
use serde_json::Value;
use std::process::ExitCode;
use tepui_operator_api::{Api, list, text};

/// Options of `tepui status`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// A task, an agent, a framework or a role: a part of its id, name or host
    #[arg(id = "anything", value_name = "NAME")]
    name: Option<String>,
}

/// Things that were found.
const FOUND: &[Column] = &[
    ("WHAT", |it| one(it).to_owned()),
    ("ID", |it| text(it, "id").to_owned()),
    ("NAME", |it| text(it, "name").to_owned()),
    ("", |it| text(it, "detail").to_owned()),
];

/// The lists that a name may be of.
fn list_of(about: &str) -> Option<&'static List> {
    let lists = [&TASKS, &AGENTS, &FRAMEWORKS, &ROLES];
    let mut lists = lists.into_iter();
    lists.find(|it| it.path.strip_prefix("list/") == Some(about))
}

fn one(found: &Value) -> &'static str {
    list_of(text(found, "about")).map_or("", |it| it.one)
}

/// Prints it.
pub(crate) async fn run(context: &Context, options: Options) -> Result<ExitCode> {
    let api = context.api()?;
    let Some(name) = options.name else {
        let overview = get(&api, "overview", &[]).await?;
        match context.json {
            true => output::line(format_args!("{overview:#}"))?,
            false => print(&overview)?,
        }
        return Ok(ExitCode::SUCCESS);
    };
    let found = get(&api, "search", &[("q", &name)]).await?;
    let found = list(found, "found")?;
    let exact = |it: &&Value| text(it, "id") == name || text(it, "name") == name;
    let exact: Vec<&Value> = found.iter().filter(exact).collect();
    match (exact.as_slice(), found.as_slice()) {
        (_, []) => return Err(Kind::NotFound.error(format!("nothing is called {name:?}"))),
        ([only], _) => show(context, &api, only).await?,
        (_, [only]) => show(context, &api, only).await?,
        _ => output::print(context, &found, FOUND)?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn show(context: &Context, api: &Api, found: &Value) -> Result<()> {
    let Some(list) = list_of(text(found, "about")) else {
        return Ok(output::print(context, std::slice::from_ref(found), FOUND)?);
    };
    let row = ids::find(api, list, text(found, "id")).await?;
    match list.one {
        "task" => commands::task::show(context, api, row, 10).await,
        "agent" => commands::agent::show(context, api, row).await,
        "framework" => commands::framework::show(context, api, row).await,
        _ => commands::role::show(context, api, row).await,
    }
}

/// Counts by state: `38 active, 2 unreachable`.
fn counts(all: &Value) -> String {
    let all = all.as_object().into_iter().flatten();
    let all = all.map(|(state, count)| format!("{count} {}", state.replace('_', " ")));
    match all.collect::<Vec<_>>() {
        none if none.is_empty() => "none".to_owned(),
        some => some.join(", "),
    }
}

/// What a cluster is made of, a line each.
pub(crate) fn facts(overview: &Value) -> Vec<(&'static str, String)> {
    let resources = &overview["resources"];
    let amounts = |kind: &str, unit: &str| {
        let amount = |what: &str| plain(&resources[kind], what);
        if ["", "0"].contains(&amount("total").as_str()) {
            return String::new();
        }
        let more = ["reserved", "offered"].map(|what| match amount(what).as_str() {
            "" | "0" => String::new(),
            some => format!(", {some} {what}"),
        });
        format!(
            "{} of {}{unit} used{}",
            amount("used"),
            amount("total"),
            more.concat()
        )
    };
    let version = match overview["versions"].as_object() {
        Some(of_agents) if of_agents.keys().any(|it| *it != plain(overview, "version")) => {
            let agents = of_agents
                .iter()
                .map(|(version, count)| format!("{version} on {count}"));
            let agents = agents.collect::<Vec<_>>().join(", ");
            format!("{}; agents: {agents}", plain(overview, "version"))
        }
        _ => plain(overview, "version"),
    };
    vec![
        ("cluster", plain(overview, "cluster")),
        ("version", version),
        ("leader", plain(overview, "leader")),
        ("agents", counts(&overview["agents"])),
        ("frameworks", counts(&overview["frameworks"])),
        ("tasks", counts(&overview["tasks"])),
        ("cpus", amounts("cpus", "")),
        ("memory", amounts("mem", " MB")),
        ("disk", amounts("disk", " MB")),
        ("gpus", amounts("gpus", "")),
    ]
}

/// What somebody should look at, with the command that shows it.
pub(crate) fn attention(overview: &Value) -> Vec<(String, String, String)> {
    let all = overview["attention"].as_array().into_iter().flatten();
    let rows = all.map(|it| {
        let (about, filter) = (text(it, "about"), text(it, "where"));
        let filter = format!("--where='{}'", filter.replace('\'', "'\\''"));
        let command = match (list_of(about), about) {
            (Some(list), _) => format!("tepui {} list {filter}", list.one),
            (None, "masters") => "tepui master list".to_owned(),
            (None, _) => format!("tepui events {filter}"),
        };
        let said = |name: &str| text(it, name).to_owned();
        (said("level"), said("text"), command)
    });
    rows.collect()
}

fn print(overview: &Value) -> Result<()> {
    output::print_facts(&facts(overview))?;
    let attention = attention(overview);
    output::line(format_args!(""))?;
    if attention.is_empty() {
        return Ok(output::line(format_args!("nothing needs attention"))?);
    }
    for (level, what, command) in attention {
        output::line(format_args!("{level:<8} {}", output::harmless(&what)))?;
        output::line(format_args!("         {command}"))?;
    }
    Ok(())
}
