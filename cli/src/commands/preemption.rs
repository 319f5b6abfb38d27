//! `tepui preemption`: decides whose tasks may be killed for whose.

use crate::{
    Context,
    confirm::{self, Impact},
    exit_code::FailureKind,
    output::{self, TableColumn},
    time_format,
};
use anyhow::{Result, ensure};
use clap::Subcommand;
use serde_json::{Value, json};
use std::{collections::BTreeMap, process::ExitCode, time::Duration};
use tepui_operator_api::{Api, text};

/// The priority of a role that may preempt, unless the command gives one. That of others is 0.
const PREEMPTING_PRIORITY: i64 = 100;

/// Options of `tepui preemption`.
#[derive(Debug, clap::Args)]
pub(crate) struct PreemptionOptions {
    #[command(subcommand)]
    command: PreemptionCommand,
}

#[derive(Debug, Subcommand)]
enum PreemptionCommand {
    /// Show which roles preempt, and which can be preempted
    #[command(visible_aliases = ["list", "ls"])]
    Show,
    /// Replace the settings of the named roles and their subroles; other roles keep theirs
    Set(SetOptions),
    /// Remove the settings of roles; those of the masters' --preemption apply again
    #[command(visible_alias = "rm")]
    Remove {
        /// Role names
        #[arg(required = true)]
        roles: Vec<String>,
    },
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = true)]
struct SetOptions {
    /// Role that may preempt roles of a lower priority (default priority: 100)
    #[arg(long, value_name = "ROLE[=PRIORITY]", value_parser = parse_role)]
    preempts: Vec<RankedRole>,
    /// Role whose tasks may be killed for roles of a higher priority (default priority: 0)
    #[arg(long, value_name = "ROLE[=PRIORITY]", value_parser = parse_role)]
    preemptible: Vec<RankedRole>,
    /// Role within which work may preempt tasks of a lower `priority`
    #[arg(long, value_name = "ROLE")]
    by_priority: Vec<String>,
    /// Role in --preempts whose unused guarantee is lent to preemptible roles
    #[arg(long, value_name = "ROLE")]
    lends: Vec<String>,
    /// Role that neither preempts nor is preempted, whatever its parent role or the masters' flag says
    #[arg(long, value_name = "ROLE")]
    exempt: Vec<String>,
    /// Time that a victim has to exit, such as 30s
    #[arg(long, value_name = "TIME", value_parser = time_format::parse_duration)]
    grace: Option<Duration>,
}

/// A role, and its priority if one is given.
type RankedRole = (String, Option<i64>);

fn parse_role(input: &str) -> Result<RankedRole, String> {
    match input.rsplit_once('=') {
        None => Ok((input.to_owned(), None)),
        Some((role, priority)) => match priority.parse() {
            Ok(priority) => Ok((role.to_owned(), Some(priority))),
            Err(_) => Err(format!("expected an integer priority, such as {role}=10")),
        },
    }
}

impl SetOptions {
    /// Returns the body of the request.
    fn change(&self) -> Result<Value> {
        let mut roles: BTreeMap<&str, Value> = BTreeMap::new();
        let mut given = BTreeMap::new();
        for (field, default, ranked) in [
            ("preemptible", 0, &self.preemptible),
            ("preempts", PREEMPTING_PRIORITY, &self.preempts),
        ] {
            for (role, priority) in ranked {
                if let Some(priority) = priority {
                    ensure!(
                        *given.entry(role).or_insert(*priority) == *priority,
                        FailureKind::Usage
                            .error(format!("role {role} has two priorities; give one"))
                    );
                }
                let setting = roles.entry(role).or_default();
                setting[field] = true.into();
                setting["priority"] = given.get(role).copied().unwrap_or(default).into();
            }
        }
        for (field, names) in [("by_priority", &self.by_priority), ("lends", &self.lends)] {
            for role in names {
                roles.entry(role).or_default()[field] = true.into();
            }
        }
        for role in &self.exempt {
            ensure!(
                *roles.entry(role).or_insert(json!({})) == json!({}),
                FailureKind::Usage.error(format!(
                    "role {role} is in --exempt and in another option; remove one"
                ))
            );
        }
        Ok(json!({"roles": roles, "grace_seconds": self.grace.map(|it| it.as_secs_f64())}))
    }
}

/// Runs a `tepui preemption` subcommand.
pub(crate) async fn run(context: &Context, options: PreemptionOptions) -> Result<ExitCode> {
    let change = match options.command {
        PreemptionCommand::Show => None,
        PreemptionCommand::Set(options) => Some(options.change()?),
        PreemptionCommand::Remove { roles } => {
            let roles = BTreeMap::from_iter(roles.iter().map(|it| (it, Value::Null)));
            Some(json!({ "roles": roles }))
        }
    };
    let api = context.api()?;
    if let Some(change) = change {
        confirm::prompt(context, Impact::Normal, "Change the preemption settings?")?;
        api.post("/tepui/v1/preemption/update", &change).await?;
    }
    show(context, &api).await?;
    Ok(ExitCode::SUCCESS)
}

fn yes_or_no(row: &Value, field: &str) -> String {
    if row[field] == true { "yes" } else { "no" }.to_owned()
}

const COLUMNS: [TableColumn; 7] = [
    ("ROLE", |it| text(it, "role").to_owned()),
    ("PRIORITY", |it| it["priority"].to_string()),
    ("PREEMPTS", |it| yes_or_no(it, "preempts")),
    ("PREEMPTIBLE", |it| yes_or_no(it, "preemptible")),
    ("BY-PRIORITY", |it| yes_or_no(it, "by_priority")),
    ("LENDS", |it| yes_or_no(it, "lends")),
    ("SOURCE", |it| text(it, "source").to_owned()),
];

async fn show(context: &Context, api: &Api) -> Result<()> {
    let settings = api.master("/tepui/v1/preemption", &[]).await?;
    let roles = settings["roles"].as_array().map_or(&[][..], Vec::as_slice);
    if context.json || roles.is_empty() {
        let message = "preemption is off; turn it on with `tepui preemption set`";
        return output::print_result(context, &settings, message);
    }
    output::print_text_table(roles, &COLUMNS)?;
    let grace = settings["grace_seconds"].as_f64().unwrap_or_default();
    Ok(output::print_line(format_args!(
        "\nvictims have {grace} s to exit"
    ))?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args as _, FromArgMatches as _};

    fn roles(words: &str) -> Result<Value> {
        let command = SetOptions::augment_args(clap::Command::new("set").no_binary_name(true));
        let matches = command.try_get_matches_from(words.split_whitespace())?;
        Ok(SetOptions::from_arg_matches(&matches)?.change()?["roles"].take())
    }

    #[test]
    fn options_of_one_role_are_combined() {
        let words =
            "--preempts a --lends a --preempts b --preemptible b=5 --preemptible c --exempt c/d";
        let expected = json!({
            "a": {"priority": 100, "preempts": true, "lends": true},
            "b": {"priority": 5, "preempts": true, "preemptible": true},
            "c": {"priority": 0, "preemptible": true},
            "c/d": {},
        });
        assert_eq!(roles(words).unwrap(), expected);
    }

    #[test]
    fn contradictions_are_refused() {
        for words in [
            "",
            "--preempts a=x",
            "--preempts a=1 --preemptible a=2",
            "--preempts a --exempt a",
        ] {
            assert!(roles(words).is_err(), "{words}");
        }
    }
}
