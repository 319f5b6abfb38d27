//! `tepui quota`: what roles may have at most, and what is kept for them.

use crate::{
    Context,
    confirm::{self, Deed},
    commands, ids,
    lists::{
        self, Listing,
        columns::{QUOTAS, ROLES},
    },
    output,
    exit_code::Kind,
    sizes,
};
use anyhow::{Result, ensure};
use clap::Subcommand;
use serde_json::{Value, json};
use std::process::ExitCode;
use tepui_operator_api::{Api, text};

/// Options of `tepui quota`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List what roles have, may have and are guaranteed
    #[command(visible_alias = "ls")]
    List(Listing),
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
        #[arg(long, value_name = "NAME=AMOUNT,...", value_delimiter = ',', value_parser = amount)]
        limit: Vec<Amount>,
        /// So much is kept for it
        #[arg(long, value_name = "NAME=AMOUNT,...", value_delimiter = ',', value_parser = amount)]
        guarantee: Vec<Amount>,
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
type Amount = (String, Option<f64>);

/// Reads `mem=64G`.
fn amount(text: &str) -> Result<Amount, String> {
    let (name, value) = text
        .split_once(['=', ':'])
        .ok_or_else(|| format!("{text:?}: expected NAME=AMOUNT, such as cpus=10"))?;
    let value = match (name, value) {
        (_, "" | "none") => None,
        ("mem" | "disk", value) => Some(sizes::megabytes(value)?),
        (_, value) => Some(
            value
                .parse::<f64>()
                .map_err(|it| format!("{text:?}: {it}"))?,
        ),
    };
    Ok((name.to_owned(), value))
}

/// Runs one of them.
pub(crate) async fn run(context: &Context, options: Options) -> Result<ExitCode> {
    match options.command {
        Command::List(listing) => lists::show(context, &QUOTAS, &listing, true).await?,
        Command::Show { role } => {
            let api = context.api()?;
            let row = ids::find(&api, &ROLES, &role).await?;
            commands::role::show(context, &api, row).await?;
        }
        Command::Set {
            role,
            limit,
            guarantee,
            force,
        } => {
            let is_said = !limit.is_empty() || !guarantee.is_empty();
            ensure!(
                is_said,
                Kind::Usage.error("expected --limit or --guarantee")
            );
            confirm::ask(
                context,
                Deed::Usual,
                &format!("Change the quota of role {role}?"),
            )?;
            let api = context.api()?;
            let mut quota = present(&api, &role).await?;
            put(&mut quota["limits"], limit);
            put(&mut quota["guarantees"], guarantee);
            let order = json!({ "force": force, "quota_configs": [quota] });
            api.call("UPDATE_QUOTA", order).await?;
            output::tell_answer(context, &quota, &format!("the quota of {role} is changed"))?;
        }
        Command::Remove { role } => {
            confirm::ask(
                context,
                Deed::Usual,
                &format!("Take the quota of role {role} away?"),
            )?;
            let quota = json!({ "role": role, "limits": {}, "guarantees": {} });
            let order = json!({ "quota_configs": [quota] });
            context.api()?.call("UPDATE_QUOTA", order).await?;
            output::tell_answer(context, &quota, &format!("{role} has no quota any more"))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// A role's quota as it is: what we do not know of it is kept.
async fn present(api: &Api, role: &str) -> Result<Value> {
    let mut answer = api.call("GET_QUOTA", Value::Null).await?;
    let all = answer["get_quota"]["status"]["configs"].take();
    let all = all.as_array().into_iter().flatten();
    let found = all.into_iter().find(|it| text(it, "role") == role).cloned();
    Ok(found.unwrap_or_else(|| json!({ "role": role })))
}

fn put(bounds: &mut Value, amounts: Vec<Amount>) {
    if bounds.is_null() {
        *bounds = json!({});
    }
    for (name, amount) in amounts {
        match (amount, bounds.as_object_mut()) {
            (Some(value), Some(all)) => drop(all.insert(name, json!({ "value": value }))),
            (None, Some(all)) => drop(all.remove(&name)),
            (_, None) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_named_stays() {
        let mut bounds =
            json!({ "cpus": { "value": 1 }, "mem": { "value": 2 }, "new": { "value": 3 } });
        let amounts = ["cpus=4", "mem=none", "disk=1G"].map(|it| amount(it).unwrap());
        put(&mut bounds, amounts.into());
        let expected =
            json!({ "cpus": { "value": 4.0 }, "new": { "value": 3 }, "disk": { "value": 1024.0 } });
        assert_eq!(bounds, expected);
        for text in ["cpus", "cpus=lots", "mem=1X"] {
            assert!(amount(text).is_err(), "{text}");
        }
    }
}
