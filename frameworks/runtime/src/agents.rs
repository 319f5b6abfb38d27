//! Reads all agents from the master, as a scheduler would see them in offers.

use anyhow::Result;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tepui_operator_api::{Api, Error, StatusCode, list, text};
use tepui_workload::constraint::HOST_NAME_ATTRIBUTE;

/// Returns the JSON of `GetAgents`, with the name of each agent's host among its attributes.
///
/// # Errors
/// The master does not respond, or refuses.
pub async fn read_agents(api: &Api) -> Result<Value> {
    let mut response = api.call("GET_AGENTS", Value::Null).await?;
    let mut agents = response["get_agents"].take();
    let names = read_host_names(api).await?;
    for agent in items(&mut agents, "agents") {
        add_host_name(&mut agent["agent_info"], &names);
    }
    for info in items(&mut agents, "recovered_agents") {
        add_host_name(info, &names);
    }
    Ok(agents)
}

fn items<'a>(object: &'a mut Value, key: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    let array = object.get_mut(key).and_then(Value::as_array_mut);
    array.into_iter().flatten()
}

fn add_host_name(info: &mut Value, names: &BTreeMap<String, String>) {
    let Some(name) = names.get(text(&info["id"], "value")) else {
        return;
    };
    let attribute = json!({"name": HOST_NAME_ATTRIBUTE, "type": "TEXT", "text": {"value": name}});
    match &mut info["attributes"] {
        Value::Array(attributes) => attributes.insert(0, attribute),
        missing => *missing = json!([attribute]),
    }
}

/// Returns the names by agent ID.
async fn read_host_names(api: &Api) -> Result<BTreeMap<String, String>> {
    let (mut names, mut after) = (BTreeMap::new(), String::new());
    loop {
        let query = [
            ("where", "host_name!="),
            ("columns", "id,host_name"),
            ("limit", "1000"),
            ("after", &after),
        ];
        let page = match api.master("/tepui/v1/list/agents", &query).await {
            // A master of an earlier release has no such field, and no names in its offers.
            Err(Error::Unanswered {
                status: StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND,
                ..
            }) => return Ok(names),
            page => page?,
        };
        after = text(&page, "next").to_owned();
        for row in list(page, "rows")? {
            let (id, name) = (text(&row, "id"), text(&row, "host_name"));
            names.insert(id.to_owned(), name.to_owned());
        }
        if after.is_empty() {
            return Ok(names);
        }
    }
}
