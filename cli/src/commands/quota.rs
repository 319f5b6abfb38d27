//! `tepui quota`: what roles may have at most, and what is kept for them.

use crate::{
    Context, commands,
    confirm::{self, Impact},
    exit_code::FailureKind,
    ids,
    lists::{
        self, ListOptions,
        columns::{QUOTAS, ROLES},
    },
    output, sizes,
};
use anyhow::{Result, ensure};
use clap::Subcommand;
use serde_json::{Value, json};
use std::process::ExitCode;
use tepui_operator_api::{Api, text};

/// Options of `tepui quota`.
#[derive(Debug, clap::Args)]
pub(crate) struct QuotaOptions {
    #[command(subcommand)]
    command: QuotaCommand,
}

#[derive(Debug, Subcommand)]
enum QuotaCommand {
    /// List what roles have, may have and are guaranteed
    #[command(visible_alias = "ls")]
    List(ListOptions),
    /// Print what a role has, may have and is guaranteed
    Show {
        /// The role
        role: String,
    },
    /// Change a role's quota; what is not named stays as it is
    Set {
        /// The role
        role: String,
        /// It may have so much at most: "cpus=10,mem=64G"; "cpus=none" takes a limit away
        #[arg(long, value_name = "NAME=AMOUNT,...", value_delimiter = ',', value_parser = parse_amount)]
        limit: Vec<ResourceAmount>,
        /// So much is kept for it
        #[arg(long, value_name = "NAME=AMOUNT,...", value_delimiter = ',', value_parser = parse_amount)]
        guarantee: Vec<ResourceAmount>,
        /// Also where more is guaranteed then than the cluster has
        #[arg(long)]
        force: bool,
    },
    /// Take a role's quota away
    #[command(visible_alias = "rm")]
    Remove {
        /// The role
        role: String,
    },
}

/// A resource, and how much of it; nothing for no bound.
type ResourceAmount = (String, Option<f64>);

/// Reads `mem=64G`.
fn parse_amount(input: &str) -> Result<ResourceAmount, String> {
    let (name, value) = input
        .split_once(['=', ':'])
        .ok_or_else(|| format!("{input:?}: expected NAME=AMOUNT, such as cpus=10"))?;
    let value = match (name, value) {
        (_, "" | "none") => None,
        ("mem" | "disk", value) => Some(sizes::parse_megabytes(value)?),
        (_, value) => Some(
            value
                .parse::<f64>()
                .map_err(|it| format!("{input:?}: {it}"))?,
        ),
    };
    Ok((name.to_owned(), value))
}

/// Runs one of them.
pub(crate) async fn run(context: &Context, options: QuotaOptions) -> Result<ExitCode> {
    match options.command {
        QuotaCommand::List(listing) => lists::print_list(context, &QUOTAS, &listing, true).await?,
        QuotaCommand::Show { role } => {
            let api = context.api()?;
            let row = ids::resolve(&api, &ROLES, &role).await?;
            commands::role::show(context, &api, row).await?;
        }
        QuotaCommand::Set {
            role,
            limit,
            guarantee,
            force,
        } => {
            let has_changes = !limit.is_empty() || !guarantee.is_empty();
            ensure!(
                has_changes,
                FailureKind::Usage.error("expected --limit or --guarantee")
            );
            confirm::prompt(
                context,
                Impact::Normal,
                &format!("Change the quota of role {role}?"),
            )?;
            let api = context.api()?;
            let mut quota = current_quota(&api, &role).await?;
            apply_amounts(&mut quota["limits"], limit);
            apply_amounts(&mut quota["guarantees"], guarantee);
            let request = json!({ "force": force, "quota_configs": [quota] });
            api.call("UPDATE_QUOTA", request).await?;
            output::print_result(context, &quota, &format!("the quota of {role} is changed"))?;
        }
        QuotaCommand::Remove { role } => {
            confirm::prompt(
                context,
                Impact::Normal,
                &format!("Take the quota of role {role} away?"),
            )?;
            let quota = json!({ "role": role, "limits": {}, "guarantees": {} });
            let request = json!({ "quota_configs": [quota] });
            context.api()?.call("UPDATE_QUOTA", request).await?;
            output::print_result(context, &quota, &format!("{role} has no quota any more"))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// A role's quota as it is: what we do not know of it is kept.
async fn current_quota(api: &Api, role: &str) -> Result<Value> {
    let mut response = api.call("GET_QUOTA", Value::Null).await?;
    let configs = response["get_quota"]["status"]["configs"].take();
    let configs = configs.as_array().into_iter().flatten();
    let found = configs
        .into_iter()
        .find(|it| text(it, "role") == role)
        .cloned();
    Ok(found.unwrap_or_else(|| json!({ "role": role })))
}

fn apply_amounts(quantities: &mut Value, amounts: Vec<ResourceAmount>) {
    if quantities.is_null() {
        *quantities = json!({});
    }
    for (name, amount) in amounts {
        match (amount, quantities.as_object_mut()) {
            (Some(value), Some(entries)) => drop(entries.insert(name, json!({ "value": value }))),
            (None, Some(entries)) => drop(entries.remove(&name)),
            (_, None) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unspecified_resources_are_unchanged() {
        let mut quantities =
            json!({ "cpus": { "value": 1 }, "mem": { "value": 2 }, "new": { "value": 3 } });
        let amounts = ["cpus=4", "mem=none", "disk=1G"].map(|it| parse_amount(it).unwrap());
        apply_amounts(&mut quantities, amounts.into());
        let expected =
            json!({ "cpus": { "value": 4.0 }, "new": { "value": 3 }, "disk": { "value": 1024.0 } });
        assert_eq!(quantities, expected);
        for input in ["cpus", "cpus=lots", "mem=1X"] {
            assert!(parse_amount(input).is_err(), "{input}");
        }
    }
}
