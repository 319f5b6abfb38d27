//! `tepui role`: shows the resource usage of roles and sets their weights.

use crate::{
    Context,
    confirm::{self, Impact},
    ids,
    lists::{
        self, ListOptions,
        columns::{FRAMEWORKS, ROLES, format_field},
        pages::quote_value,
    },
    output,
};
use anyhow::Result;
use clap::Subcommand;
use serde_json::{Value, json};
use std::process::ExitCode;
use tepui_operator_api::{Api, text};

/// Options of `tepui role`.
#[derive(Debug, clap::Args)]
pub(crate) struct RoleOptions {
    #[command(subcommand)]
    command: RoleCommand,
}

#[derive(Debug, Subcommand)]
enum RoleCommand {
    /// List roles
    #[command(visible_alias = "ls")]
    List(ListOptions),
    /// Show the details of a role and its frameworks
    #[command(visible_aliases = ["inspect", "status"])]
    Show {
        /// Role name
        role: String,
    },
    /// Set the fair-share weight of a role
    Weight {
        /// Role name
        role: String,
        /// Weight relative to other roles, whose default weight is 1
        weight: f64,
    },
}

/// Runs a `tepui role` subcommand.
pub(crate) async fn run(context: &Context, options: RoleOptions) -> Result<ExitCode> {
    match options.command {
        RoleCommand::List(listing) => lists::print_list(context, &ROLES, &listing, true).await?,
        RoleCommand::Show { role } => {
            let api = context.api()?;
            let role = ids::resolve(&api, &ROLES, &role).await?;
            show(context, &api, role).await?;
        }
        RoleCommand::Weight { role, weight } => {
            let question = format!("Set the weight of role {role} to {weight}?");
            confirm::prompt(context, Impact::Normal, &question)?;
            let request = json!({ "weight_infos": [{ "role": role, "weight": weight }] });
            context.api()?.call("UPDATE_WEIGHTS", request).await?;
            let result = json!({ "name": role, "weight": weight });
            output::print_result(
                context,
                &result,
                &format!("weight of role {role} set to {weight}"),
            )?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the details of a role, followed by its frameworks.
pub(crate) async fn show(context: &Context, api: &Api, mut role: Value) -> Result<()> {
    let name = text(&role, "name");
    let filter = format!("roles={}", quote_value(name));
    let frameworks = lists::fetch_related(context, api, &FRAMEWORKS, filter).await?;
    if context.json {
        role["members"] = frameworks.into();
        return Ok(output::print_line(format_args!("{role:#}"))?);
    }
    let field = |name: &str| format_field(&role, name);
    let amounts = |kind: &str, unit: &str| {
        let parts = ["used", "offered", "reserved", "guarantee", "limit"];
        let parts = parts.map(|metric| match field(&format!("{kind}_{metric}")).as_str() {
            "" => String::new(),
            "0" if metric != "limit" => String::new(),
            value => format!("{value}{unit} {metric}"),
        });
        let parts: Vec<_> = parts.into_iter().filter(|it| !it.is_empty()).collect();
        parts.join(", ")
    };
    output::print_fields(&[
        ("role", field("name")),
        ("weight", field("weight")),
        (
            "frameworks",
            format!(
                "{}, {} waiting for offers",
                field("frameworks"),
                field("waiting")
            ),
        ),
        ("tasks", field("tasks")),
        ("cpus", amounts("cpus", "")),
        ("memory", amounts("mem", " MB")),
        ("disk", amounts("disk", " MB")),
        ("gpus", amounts("gpus", "")),
    ])?;
    lists::print_related(&FRAMEWORKS, &frameworks)
}
