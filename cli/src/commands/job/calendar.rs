//! `tepui job calendar`: days on which several jobs do not run.

use super::client::{self, Way};
use crate::{
    Context,
    confirm::{self, Deed},
    ids,
    output::{self, Column},
};
use anyhow::Result;
use clap::Subcommand;
use serde_json::{Value, json};
use tepui_operator_api::text;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List calendars with their days, and the jobs that keep them
    #[command(visible_alias = "ls")]
    List,
    /// Make a calendar, or give one other days; jobs that keep it follow at once
    Set {
        /// Its name
        name: String,
        /// All of its days: 2026-12-25, 12-25 for each year, 2026-12-24/2027-01-06, or SUN
        #[arg(required = true, value_name = "DAY")]
        days: Vec<String>,
    },
    /// Delete a calendar that no job keeps
    #[command(visible_aliases = ["rm", "remove"])]
    Delete {
        /// Its name, or a beginning or end of it that no other has
        name: String,
    },
}

const COLUMNS: &[Column] = &[
    ("CALENDAR", |it| text(it, "name").to_owned()),
    ("JOBS", |it| words(&it["jobs"])),
    ("DAYS WITHOUT RUNS", |it| words(&it["days"])),
];

fn words(list: &Value) -> String {
    let words = list.as_array().into_iter().flatten();
    words
        .filter_map(Value::as_str)
        .collect::<Vec<_>>()
        .join(", ")
}

fn path(name: &str) -> String {
    format!("/calendars/{}", client::escaped(name))
}

/// Runs one of them.
pub(super) async fn run(context: &Context, way: &Way, command: Command) -> Result<()> {
    match command {
        Command::List => list(context, way).await,
        Command::Set { name, days } => {
            let question = format!("Give the calendar {name} these days?");
            confirm::ask(context, Deed::Usual, &question)?;
            way.ask("PUT", &path(&name), &[], &json!(days)).await?;
            let said = format!("{name}: no job that keeps it runs on {}", days.join(", "));
            output::tell_answer(context, &json!({ "name": name, "days": days }), &said)
        }
        Command::Delete { name } => {
            let calendars = way.calendars().await?;
            let names = calendars.keys().map(String::as_str);
            let name = ids::choose("calendar", "tepui job calendar list", &name, names)?;
            confirm::ask(context, Deed::Final, &format!("Delete {name}?"))?;
            way.ask("DELETE", &path(&name), &[], &Value::Null).await?;
            super::done(context, &name, "is deleted")
        }
    }
}

async fn list(context: &Context, way: &Way) -> Result<()> {
    let jobs = way.jobs().await?;
    let rows = way.calendars().await?.into_iter().map(|(name, days)| {
        let keeps = |it: &&Value| {
            let kept = it["calendars"].as_array().into_iter().flatten();
            kept.filter_map(Value::as_str).any(|it| it == name)
        };
        let jobs = jobs.iter().filter(keeps).map(|it| text(it, "name"));
        let jobs: Vec<&str> = jobs.collect();
        json!({ "name": name, "days": days, "jobs": jobs })
    });
    let rows: Vec<Value> = rows.collect();
    let none = "there are no calendars; `tepui job calendar set holidays 12-25 12-26` makes one";
    Ok(output::print_or(context, &rows, COLUMNS, none)?)
}
