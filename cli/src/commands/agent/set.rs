//! `tepui agent set`: changes an agent's attributes and resources while its tasks run.

use super::{AgentArg, confirmation_question, send_agent_call};
use crate::{
    Context,
    confirm::{self, Impact},
    exit_code::FailureKind,
    ids,
    lists::columns::AGENTS,
    output,
};
use anyhow::{Result, ensure};
use serde_json::{Map, Value, json};
use std::time::Duration;
use tepui_operator_api::{Api, text};
use tokio::time::{sleep, timeout};

const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Options of `tepui agent set`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
pub(super) struct SetOptions {
    #[command(flatten)]
    agent: AgentArg,
    /// Set an attribute, such as rack=r2; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_entry, group = "change")]
    attribute: Vec<(String, String)>,
    /// Remove an attribute; may be repeated
    #[arg(
        long = "remove_attribute",
        alias = "remove-attribute",
        value_name = "NAME",
        group = "change"
    )]
    remove_attribute: Vec<String>,
    /// Set the total of a resource, such as cpus=16, mem=32768 (MB) or ports=[31000-32000]; may be
    /// repeated
    #[arg(long, value_name = "NAME=AMOUNT", value_parser = parse_entry, group = "change")]
    resource: Vec<(String, String)>,
    /// Return to the agent's --attributes and --resources first
    #[arg(long, group = "change")]
    reset: bool,
}

fn parse_entry(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once(['=', ':']).ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub(super) async fn run(context: &Context, api: &Api, options: SetOptions) -> Result<()> {
    let agent = ids::resolve(api, &AGENTS, &options.agent.agent).await?;
    confirm::prompt(
        context,
        Impact::Normal,
        &confirmation_question("Change", &agent),
    )?;
    let entries =
        |it: Vec<(String, String)>| it.into_iter().map(|(name, it)| (name, Value::from(it)));
    let removed = options
        .remove_attribute
        .into_iter()
        .map(|it| (it, Value::Null));
    // A task that started after the agent's check could use what is removed.
    let pauses = (options.reset || !options.resource.is_empty()) && agent["state"] == "active";
    let change = json!({
        "reset": options.reset,
        "attributes": Map::from_iter(removed.chain(entries(options.attribute))),
        "resources": Map::from_iter(entries(options.resource)),
    });
    if pauses {
        send_agent_call(api, "DEACTIVATE_AGENT", &agent).await?;
    }
    let changed = reconfigure(api, text(&agent, "id"), &change).await;
    if pauses {
        send_agent_call(api, "REACTIVATE_AGENT", &agent).await?;
    }
    let mut result = changed?;
    result["id"] = agent["id"].clone();
    let [id, resources, attributes] = ["id", "resources", "attributes"].map(|it| text(&result, it));
    let attributes = if attributes.is_empty() {
        "none"
    } else {
        attributes
    };
    let message = format!("{id} has {resources}; attributes: {attributes}");
    output::print_result(context, &result, &message)
}

/// Sends the change, and waits until the agent has registered again.
async fn reconfigure(api: &Api, id: &str, change: &Value) -> Result<Value> {
    let registered_at = async || {
        let agents = api.master("/slaves", &[("slave_id", id)]).await?;
        anyhow::Ok(agents["slaves"][0]["reregistered_time"].as_f64())
    };
    let before = registered_at().await?;
    let (path, query) = ("/tepui/v1/reconfigure", [("agent", id)]);
    let result = api.request("POST", path, &query, change).await?;
    let registered = async {
        while !registered_at().await.is_ok_and(|it| it > before) {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(REGISTRATION_TIMEOUT, registered)
        .await
        .map_err(|_| {
            FailureKind::TimedOut.error(format!("{id} has not registered again; see its log"))
        })?;
    let current = api.request("POST", path, &query, &json!({})).await?;
    ensure!(
        current["overrides"] == result["overrides"],
        "{id} has kept {}, because what you removed came into use meanwhile; see its log",
        text(&current, "resources")
    );
    Ok(json!({"attributes": current["attributes"], "resources": current["resources"]}))
}
