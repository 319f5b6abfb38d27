//! `tepui status`: shows a cluster summary with alerts, most severe first, or the details of a
//! named object.

use crate::{
    Context,
    commands::{self, scheduler_alerts},
    exit_code::FailureKind,
    ids,
    lists::{
        columns::{AGENTS, FRAMEWORKS, ListSpec, ROLES, TASKS, format_field},
        pages::get_json,
    },
    output::{self, TableColumn},
};
use anyhow::Result;
use serde_json::{Value, json};
use std::process::ExitCode;
use tepui_operator_api::{Api, list, text};
use tepui_service::observability::alert::Alert;
use tepui_workload::services::id::INSTANCE_SEPARATOR;

/// Options of `tepui status`.
#[derive(Debug, clap::Args)]
pub(crate) struct StatusOptions {
    /// Service to show, or a task, agent, framework or role, matched by a part of its ID, name or
    /// hostname
    #[arg(id = "anything", value_name = "NAME")]
    name: Option<String>,
}

/// Table columns for search results.
const SEARCH_RESULT_COLUMNS: &[TableColumn] = &[
    ("WHAT", |it| result_kind(it).to_owned()),
    ("ID", |it| text(it, "id").to_owned()),
    ("NAME", |it| text(it, "name").to_owned()),
    ("", |it| text(it, "detail").to_owned()),
];

/// Returns the list that contains objects of `kind`, such as `tasks`.
fn list_by_kind(kind: &str) -> Option<&'static ListSpec> {
    let lists = [&TASKS, &AGENTS, &FRAMEWORKS, &ROLES];
    let mut lists = lists.into_iter();
    lists.find(|it| it.path.strip_prefix("list/") == Some(kind))
}

fn result_kind(result: &Value) -> &'static str {
    list_by_kind(text(result, "about")).map_or("", |it| it.singular)
}

/// Runs `tepui status`.
pub(crate) async fn run(context: &Context, options: StatusOptions) -> Result<ExitCode> {
    let api = context.api()?;
    let Some(name) = options.name else {
        let mut overview = get_json(&api, "overview", &[]).await?;
        let all = scheduler_alerts::fetch_all(&api, &overview).await;
        if context.json {
            if let Some(fields) = overview.as_object_mut() {
                fields.insert("alerts".to_owned(), json!(all));
            }
            output::print_line(format_args!("{overview:#}"))?;
        } else {
            print_overview(&overview, &all)?;
        }
        return Ok(ExitCode::SUCCESS);
    };
    let results = get_json(&api, "search", &[("q", &name)]).await?;
    let results = list(results, "found")?;
    let exact = |result: &&Value| {
        ["id", "name", "host_name"]
            .iter()
            .any(|key| text(result, key) == name)
    };
    let exact: Vec<&Value> = results.iter().filter(exact).collect();
    // The tasks of a service carry its name, and must not hide it.
    let is_instance =
        |it: &&Value| text(it, "id").contains(INSTANCE_SEPARATOR) && text(it, "id") != name;
    // Scripts that look up a task by its name still get the task.
    let is_task_lookup = context.json && !exact.is_empty();
    if !is_task_lookup
        && exact.iter().all(is_instance)
        && commands::service::show_if_service(context, &name).await?
    {
        return Ok(ExitCode::SUCCESS);
    }
    match (exact.as_slice(), results.as_slice()) {
        (_, []) => {
            return Err(FailureKind::NotFound.error(format!(
                "no service, task, agent, framework or role matches {name:?}"
            )));
        }
        ([only], _) => show_result(context, &api, only).await?,
        (_, [only]) => show_result(context, &api, only).await?,
        _ => output::print_table(context, &results, SEARCH_RESULT_COLUMNS)?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn show_result(context: &Context, api: &Api, result: &Value) -> Result<()> {
    let Some(list) = list_by_kind(text(result, "about")) else {
        return Ok(output::print_table(
            context,
            std::slice::from_ref(result),
            SEARCH_RESULT_COLUMNS,
        )?);
    };
    let row = ids::resolve(api, list, text(result, "id")).await?;
    match list.singular {
        "task" => commands::task::show(context, api, row, 10).await,
        "agent" => commands::agent::show(context, api, row).await,
        "framework" => commands::framework::show(context, api, row).await,
        _ => commands::role::show(context, api, row).await,
    }
}

/// Formats counts by state, such as `38 active, 2 unreachable`. Like the lists, it leaves out
/// completed frameworks and agents that are gone.
fn format_counts(counts: &Value) -> String {
    let counts = counts.as_object().into_iter().flatten();
    let counts = counts.filter(|(state, _)| !matches!(state.as_str(), "completed" | "gone"));
    let counts = counts.map(|(state, count)| format!("{count} {}", state.replace('_', " ")));
    match counts.collect::<Vec<_>>() {
        none if none.is_empty() => "none".to_owned(),
        some => some.join(", "),
    }
}

/// Returns the cluster summary as pairs of label and value.
pub(crate) fn summary_fields(overview: &Value) -> Vec<(&'static str, String)> {
    let resources = &overview["resources"];
    let amounts = |kind: &str, unit: &str| {
        let amount = |key: &str| format_field(&resources[kind], key);
        if ["", "0"].contains(&amount("total").as_str()) {
            return String::new();
        }
        let extras = ["reserved", "offered"].map(|key| match amount(key).as_str() {
            "" | "0" => String::new(),
            value => format!(", {value} {key}"),
        });
        let actual = match resources[kind]["actual"].as_f64() {
            Some(megabytes) if !unit.is_empty() => format!(", {megabytes:.0}{unit} in use"),
            Some(actual) => format!(", {actual:.2} in use"),
            None => String::new(),
        };
        format!(
            "{} of {}{unit} allocated{actual}{}",
            amount("used"),
            amount("total"),
            extras.concat()
        )
    };
    let version = match overview["versions"].as_object() {
        Some(agent_versions)
            if agent_versions
                .keys()
                .any(|it| *it != format_field(overview, "version")) =>
        {
            let agents = agent_versions
                .iter()
                .map(|(version, count)| format!("{version} on {count}"));
            let agents = agents.collect::<Vec<_>>().join(", ");
            format!("{}; agents: {agents}", format_field(overview, "version"))
        }
        _ => format_field(overview, "version"),
    };
    vec![
        ("cluster", format_field(overview, "cluster")),
        ("version", version),
        ("leader", format_field(overview, "leader")),
        ("agents", format_counts(&overview["agents"])),
        ("frameworks", format_counts(&overview["frameworks"])),
        ("tasks", format_counts(&overview["tasks"])),
        ("cpus", amounts("cpus", "")),
        ("memory", amounts("mem", " MB")),
        ("disk", amounts("disk", " MB")),
        ("gpus", amounts("gpus", "")),
    ]
}

fn print_overview(overview: &Value, alerts: &[Alert]) -> Result<()> {
    output::print_fields(&summary_fields(overview))?;
    output::print_line(format_args!(""))?;
    if alerts.is_empty() {
        return Ok(output::print_line(format_args!("no alerts"))?);
    }
    for alert in alerts {
        let (level, command) = (alert.level.name(), alert.subject.command());
        output::print_line(format_args!("{level:<8} {}", output::sanitize(&alert.text)))?;
        output::print_line(format_args!("         {}", output::sanitize(&command)))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_compares_allocated_with_actual_use() {
        let fields = summary_fields(&json!({
            "frameworks": {"active": 2, "completed": 6, "detached": 1},
            "resources": {
                "cpus": {"total": 4.0, "used": 0.5, "actual": 0.123, "measured": 3.0},
                "mem": {"total": 4096.0, "used": 128.0, "actual": 20.4},
                "disk": {"total": 8192.0, "used": 0.0, "measured": 25600.0},
            },
        }));
        for expected in [
            ("frameworks", "2 active, 1 detached"),
            ("cpus", "0.5 of 4 allocated, 0.12 in use"),
            ("memory", "128 of 4096 MB allocated, 20 MB in use"),
            ("disk", "0 of 8192 MB allocated"),
        ] {
            assert!(
                fields.contains(&(expected.0, expected.1.to_owned())),
                "{fields:?}"
            );
        }
    }
}
