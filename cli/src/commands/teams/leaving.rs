//! What a removed team, user or token leaves behind.

use super::{change, rows};
use crate::{
    Context,
    confirm::{self, Impact},
    output,
};
use anyhow::Result;
use serde_json::{Value, json};
use tepui_operator_api::{Api, text};

/// The options of a command that ends a user or a token.
#[derive(Debug, clap::Args)]
pub(super) struct CreatedTokens {
    /// Also revoke the tokens and join tokens that it has created, and those that they have; without
    /// this they are listed, and keep working
    #[arg(long = "revoke_created", alias = "revoke-created")]
    revoke_created: bool,
}

impl CreatedTokens {
    /// Makes the change `kind` to a user or a token, and prints `done` and the tokens.
    pub(super) async fn end(
        self,
        context: &Context,
        api: &Api,
        kind: &str,
        name: &str,
        done: &str,
    ) -> Result<()> {
        let mut fields = json!({ "name": name });
        // Masters of an earlier release refuse the field.
        if self.revoke_created {
            fields["revoke_created"] = true.into();
        }
        let response = change(api, kind, fields).await?;
        let heading = "These tokens stem from it, and still work:";
        print_removal(context, name, response, done, heading)
    }
}

/// Removes a team, and lists what it has owned.
pub(super) async fn remove_team(context: &Context, api: &Api, name: &str) -> Result<()> {
    let question = format!("Remove team {name}, with its grants and tokens?");
    confirm::prompt(context, Impact::Irreversible, &question)?;
    let response = change(api, "remove_team", json!({ "name": name })).await?;
    let done = format!("removed team {name}");
    print_removal(
        context,
        name,
        response,
        &done,
        "It leaves these behind, each with the command that deletes it:",
    )
}

fn print_removal(
    context: &Context,
    name: &str,
    mut response: Value,
    done: &str,
    heading: &str,
) -> Result<()> {
    response["name"] = name.into();
    output::print_result(context, &response, done)?;
    if context.json {
        return Ok(());
    }
    for token in rows(&response, "revoked") {
        let line = format!("revoked {} {}", text(token, "kind"), text(token, "name"));
        output::print_line(format_args!("{}", output::sanitize(&line)))?;
    }
    print_objects(heading, rows(&response, "left"))
}

fn print_objects(heading: &str, objects: &[Value]) -> Result<()> {
    if !objects.is_empty() {
        output::print_line(format_args!("{heading}"))?;
        output::print_lines(&Vec::from_iter(objects.iter().map(format_object)))?;
    }
    Ok(())
}

/// A table would cut the command short on a narrow terminal.
fn format_object(object: &Value) -> String {
    let [kind, name, command] = ["kind", "name", "command"].map(|key| text(object, key));
    output::sanitize(&format!("  {kind} {name}: {command}"))
}

/// Returns what a removed team has left, or `None` if the name is not known as one. Masters tell
/// only the cluster's operators, and refuse an inheritance by themselves.
async fn fetch_property(api: &Api, name: &str) -> Option<Value> {
    let query = [("name", name)];
    let property = api.master("/tepui/v1/teams/property", &query).await.ok()?;
    (property["removed"] == true).then_some(property)
}

/// Lists what a removed team has left. Returns whether the name is that of one.
pub(super) async fn show_removed_team(context: &Context, api: &Api, name: &str) -> Result<bool> {
    let Some(property) = fetch_property(api, name).await else {
        return Ok(false);
    };
    let objects = rows(&property, "objects");
    if objects.is_empty() {
        return Ok(false);
    }
    output::print_result(context, &property, &format!("team {name} was removed"))?;
    if !context.json {
        print_objects("It has left behind:", objects)?;
    }
    Ok(true)
}

/// Asks whether a new team shall get what a removed one has left. Returns whether there is any.
pub(super) async fn confirm_inheritance(context: &Context, api: &Api, name: &str) -> Result<bool> {
    let property = fetch_property(api, name).await.unwrap_or_default();
    let objects = rows(&property, "objects");
    let has_history = property["has_history"] == true;
    if objects.is_empty() && !has_history {
        return Ok(false);
    }
    eprintln!("tepui: warning: a removed team of this name has left what a new one inherits:");
    for object in objects {
        eprintln!("{}", format_object(object));
    }
    if has_history {
        eprintln!("  its history: earlier versions of services, and the logs and events of tasks");
    } else if objects.iter().all(|object| object["is_setting"] == true) {
        return Ok(false);
    }
    let question = format!("Hand all of this over to the new team {name}?");
    confirm::prompt(context, Impact::Unintended, &question)?;
    Ok(true)
}
