//! `tepui quota`: manages the resource limits and guarantees of roles.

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
    /// List the usage, limits and guarantees of roles
    #[command(visible_alias = "ls")]
    List(ListOptions),
    /// Show the usage, limits and guarantees of a role
    Show {
        /// Role name
        role: String,
    },
    /// Update the quota of a role; resources that are not specified are unchanged
    Set {
        /// Role name
        role: String,
        /// Resource limits, such as "cpus=10,mem=64G"; "cpus=none" removes a limit
        #[arg(long, value_name = "NAME=AMOUNT,...", value_delimiter = ',', value_parser = parse_amount)]
        limit: Vec<ResourceAmount>,
        /// Guaranteed resources, in the same format as --limit
        #[arg(long, value_name = "NAME=AMOUNT,...", value_delimiter = ',', value_parser = parse_amount)]
        guarantee: Vec<ResourceAmount>,
        /// Apply the quota even if total guarantees would exceed the cluster's capacity
        #[arg(long)]
        force: bool,
    },
    /// Remove the quota of a role
    #[command(visible_alias = "rm")]
    Remove {
        /// Role name
        role: String,
    },
}

/// A resource name and quantity. `None` removes the limit or guarantee.
pub(super) type ResourceAmount = (String, Option<f64>);

/// Parses `NAME=AMOUNT`, such as `mem=64G`.
pub(super) fn parse_amount(input: &str) -> Result<ResourceAmount, String> {
    let (name, value) = input
        .split_once(['=', ':'])
        .ok_or_else(|| format!("{input:?}: expected NAME=AMOUNT, such as cpus=10"))?;
    let value =
        match (name, value) {
            (_, "" | "none") => None,
            ("mem" | "disk", value) => Some(sizes::parse_megabytes(value)?),
            (_, value) => Some(value.parse::<f64>().map_err(|_| {
                format!("{input:?}: expected a number, such as {name}=10, or none")
            })?),
        };
    Ok((name.to_owned(), value))
}

/// Runs a `tepui quota` subcommand.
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
                FailureKind::Usage.error("at least one of --limit and --guarantee is required")
            );
            confirm::prompt(
                context,
                Impact::Normal,
                &format!("Update the quota of role {role}?"),
            )?;
            let quota = update(&context.api()?, &role, limit, guarantee, force).await?;
            output::print_result(context, &quota, &format!("quota of role {role} updated"))?;
        }
        QuotaCommand::Remove { role } => {
            confirm::prompt(
                context,
                Impact::Normal,
                &format!("Remove the quota of role {role}?"),
            )?;
            let quota = json!({ "role": role, "limits": {}, "guarantees": {} });
            let request = json!({ "quota_configs": [quota] });
            context.api()?.call("UPDATE_QUOTA", request).await?;
            output::print_result(context, &quota, &format!("quota of role {role} removed"))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Changes the named amounts of a role's quota, and returns the whole quota.
pub(super) async fn update(
    api: &Api,
    role: &str,
    limits: Vec<ResourceAmount>,
    guarantees: Vec<ResourceAmount>,
    force: bool,
) -> Result<Value> {
    let mut quota = current_quota(api, role).await?;
    apply_amounts(&mut quota["limits"], limits);
    apply_amounts(&mut quota["guarantees"], guarantees);
    let request = json!({ "force": force, "quota_configs": [quota] });
    api.call("UPDATE_QUOTA", request).await?;
    Ok(quota)
}

/// Returns a role's current quota config as raw JSON, so that an update preserves unknown fields.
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
