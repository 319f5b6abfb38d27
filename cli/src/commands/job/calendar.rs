//! `tepui job calendar`: manages named sets of days on which jobs do not run.

use super::client::{self, ChronosClient};
use crate::{
    Context,
    confirm::{self, Impact},
    ids,
    output::{self, TableColumn},
};
use anyhow::Result;
use clap::Subcommand;
use serde::Serialize;
use serde_json::{Value, json};

#[derive(Debug, Subcommand)]
pub(super) enum CalendarCommand {
    /// List calendars with their excluded days and the jobs that use them
    #[command(visible_alias = "ls")]
    List,
    /// Create a calendar or replace its days; takes effect immediately for the jobs that use it
    Set {
        /// Calendar name
        name: String,
        /// Complete list of days to exclude: 2026-12-25 (date), 12-25 (every year),
        /// 2026-12-24/2027-01-06 (range) or SUN (weekday)
        #[arg(required = true, value_name = "DAY")]
        days: Vec<String>,
    },
    /// Delete a calendar that no job uses
    #[command(visible_aliases = ["rm", "remove"])]
    Delete {
        /// Calendar name, or a unique prefix or suffix of it
        name: String,
    },
}

#[derive(Serialize)]
struct CalendarRow {
    days: Vec<String>,
    jobs: Vec<String>,
    name: String,
}

const COLUMNS: &[TableColumn<CalendarRow>] = &[
    ("CALENDAR", |row| row.name.clone()),
    ("JOBS", |row| row.jobs.join(", ")),
    ("DAYS WITHOUT RUNS", |row| row.days.join(", ")),
];

fn calendar_path(name: &str) -> String {
    format!("/calendars/{}", client::percent_encode(name))
}

/// Runs a `tepui job calendar` subcommand.
pub(super) async fn run(
    context: &Context,
    client: &ChronosClient,
    command: CalendarCommand,
) -> Result<()> {
    match command {
        CalendarCommand::List => list(context, client).await,
        CalendarCommand::Set { name, days } => {
            let question = format!("Set the excluded days of calendar {name}?");
            confirm::prompt(context, Impact::Normal, &question)?;
            client
                .request("PUT", &calendar_path(&name), &[], &json!(days))
                .await?;
            let message = format!(
                "{name}: jobs that use this calendar will not run on {}",
                days.join(", ")
            );
            output::print_result(context, &json!({ "name": name, "days": days }), &message)
        }
        CalendarCommand::Delete { name } => {
            let calendars = client.calendars().await?;
            let names = calendars.keys().map(String::as_str);
            let name = ids::resolve_partial("calendar", "tepui job calendar list", &name, names)?;
            confirm::prompt(
                context,
                Impact::Irreversible,
                &format!("Delete calendar {name}?"),
            )?;
            client
                .request("DELETE", &calendar_path(&name), &[], &Value::Null)
                .await?;
            super::print_result(context, &name, "deleted")
        }
    }
}

async fn list(context: &Context, client: &ChronosClient) -> Result<()> {
    let jobs = client.jobs().await?;
    let rows = client.calendars().await?.into_iter().map(|(name, days)| {
        let jobs = jobs.iter().filter(|job| job.calendars.contains(&name));
        let jobs = jobs.map(|job| job.name.to_string()).collect();
        CalendarRow { days, jobs, name }
    });
    let rows: Vec<CalendarRow> = rows.collect();
    let empty_message =
        "no calendars found; create one with `tepui job calendar set holidays 12-25 12-26`";
    Ok(output::print_table_or(
        context,
        &rows,
        COLUMNS,
        empty_message,
    )?)
}
