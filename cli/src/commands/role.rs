//! `tepui role`: what roles have, and how much of the cluster is theirs.

use crate::{
    Context,
    confirm::{self, Deed},
    ids,
    lists::{
        self, Listing,
        columns::{FRAMEWORKS, ROLES, plain},
        pages::quoted,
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
pub(crate) struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List roles
    #[command(visible_alias = "ls")]
    List(Listing),
    /// Print all about a role, and its frameworks
    #[command(visible_aliases = ["inspect", "status"])]
    Show {
        /// Its name
        role: String,
    },
    /// Give a role a greater or a smaller share than others
    Weight {
        /// Its name
        role: String,
        /// Its share beside those of others, which are 1 unless said
        weight: f64,
    },
}

/// Runs one of them.
pub(crate) async fn run(context: &Context, options: Options) -> Result<ExitCode> {
    match options.command {
        Command::List(listing) => lists::show(context, &ROLES, &listing, true).await?,
        Command::Show { role } => {
            let api = context.api()?;
            let role = ids::find(&api, &ROLES, &role).await?;
            show(context, &api, role).await?;
        }
        Command::Weight { role, weight } => {
            let question = format!("Give role {role} the weight {weight}?");
            confirm::ask(context, Deed::Usual, &question)?;
            let order = json!({ "weight_infos": [{ "role": role, "weight": weight }] });
            context.api()?.call("UPDATE_WEIGHTS", order).await?;
            let answer = json!({ "name": role, "weight": weight });
            output::tell_answer(context, &answer, &format!("{role} has the weight {weight}"))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints a role's row, and those of its frameworks.
pub(crate) async fn show(context: &Context, api: &Api, mut role: Value) -> Result<()> {
    let name = text(&role, "name");
    let condition = format!("roles={}", quoted(name));
    let frameworks = lists::of(context, api, &FRAMEWORKS, condition).await?;
    if context.json {
        role["members"] = frameworks.into();
        return Ok(output::line(format_args!("{role:#}"))?);
    }
    let field = |name: &str| plain(&role, name);
    let amounts = |kind: &str, unit: &str| {
        let said = ["used", "offered", "reserved", "guarantee", "limit"];
        let said = said.map(|what| match field(&format!("{kind}_{what}")).as_str() {
            "" => String::new(),
            "0" if what != "limit" => String::new(),
            some => format!("{some}{unit} {what}"),
        });
        let said: Vec<_> = said.into_iter().filter(|it| !it.is_empty()).collect();
        said.join(", ")
    };
    output::print_facts(&[
        ("role", field("name")),
        ("weight", field("weight")),
        (
            "frameworks",
            format!(
                "{}, {} wait for offers",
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
    lists::print_below(&FRAMEWORKS, &frameworks)
}
