//! What a team's name owns, whether or not the team exists, each with the command that deletes it.
//!
//! The schedulers' objects are read from their variables, so no scheduler has to run.

use crate::api::{context::AppContext, gateway, volumes::param};
use axum::response::Response;
use serde::Serialize;
use serde_json::{Value, json};
use std::{collections::BTreeSet, sync::Arc};
use tepui_master_machine::{config::PreemptionOverrides, input::OperatorRequest};
use tepui_master_query::{records, volumes::AgentVolumes};
use tepui_service::{
    auth::teams::team_of_unix_user,
    http::{
        api_error::ApiError,
        body::HttpRejection,
        respond::{self, ResponseOptions},
        routing::RoutedRequest,
    },
    security::access::{Authenticator as _, ClientIdentity},
};
use tepui_state::{ClusterState, master_variables};
use tepui_workload::{
    jobs::JOBS_PREFIX,
    services::keys::{self, APPS, DEFINITIONS, SECRETS},
};

/// Something that outlasts a team, a user or a token.
#[derive(Debug, Serialize)]
pub(super) struct Leftover {
    pub(super) kind: &'static str,
    pub(super) name: String,
    /// What deletes it.
    command: String,
    /// Whether it only configures a role, and holds nothing that the team has made.
    pub(super) is_setting: bool,
}

impl Leftover {
    /// `command` has `{}` in the place of the name, which a team may have chosen.
    pub(super) fn new(kind: &'static str, name: &str, command: &str) -> Leftover {
        Leftover {
            kind,
            name: name.to_owned(),
            command: command.replace("{}", &shell_word(name)),
            is_setting: false,
        }
    }
}

fn shell_word(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._-".contains(letter);
    if text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Handles `GET /tepui/v1/teams/property?name=`.
pub(super) async fn handle(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    // Only the leader knows the released volumes.
    app.redirect_if_follower(&parts).await?;
    respond::check_method(&parts.method, "GET")?;
    let team = param(&parts, "name");
    let team = team.ok_or_else(|| ApiError::bad_request("expected the query 'name=TEAM'\n"))?;
    let is_removed = app.rules().directory().removed_teams.contains(&team);
    let objects = list(&app, &client, &team).await?;
    let has_history = has_history(&app, &team).await?;
    let json = json!({"removed": is_removed, "objects": objects, "has_history": has_history});
    Ok(ResponseOptions::from_request(&parts).json(json.to_string()))
}

/// Returns all that `team` owns, in an order in which it can be deleted. The client must be an
/// operator of the cluster.
pub(super) async fn list(
    app: &AppContext,
    client: &ClientIdentity,
    team: &str,
) -> Result<Vec<Leftover>, ApiError> {
    let networks = networks(app, client, team).await?;
    let view = app.snapshot().await?;
    let state = view.state();
    let is_own = |role: &str| role.split('/').next() == Some(team);
    let mut property = definitions(state, team);
    for (id, framework) in state.frameworks() {
        let roles = records::subscribed_roles(framework);
        let is_shared =
            tepui_workload::scheduler::claims_gateway(&records::decode_framework_info(framework));
        if !is_shared && roles.iter().any(|role| is_own(role.as_str())) {
            let command = "tepui framework teardown {}";
            property.push(Leftover::new("framework", id.as_str(), command));
        }
    }
    property.extend(volumes(app, state, is_own));
    property.extend(networks);
    property.extend(settings(state, is_own));
    Ok(property)
}

/// Returns whether the masters have versions of the team's services, its finished tasks, or anything of it
/// in the archive. No command deletes these, and a new team of that name can read them.
pub(super) async fn has_history(app: &AppContext, team: &str) -> Result<bool, ApiError> {
    let view = app.snapshot().await?;
    let state = view.state();
    let has_versions = gateway::built_in_schedulers(state).any(|(scheduler, _)| {
        let prefix = keys::variable(scheduler, &format!("{DEFINITIONS}/{team}/"));
        state.variables_with_prefix(&prefix).next().is_some()
    });
    let has_tasks = state
        .frameworks()
        .flat_map(|(id, _)| state.completed_tasks_by_role(id))
        .any(|(role, _)| role == team);
    let has_frameworks = state
        .completed_framework_users()
        .any(|(_, user)| team_of_unix_user(user) == Some(team));
    Ok(has_versions || has_tasks || has_frameworks || super::archive::holds_team(app, team).await)
}

fn definitions(state: &ClusterState, team: &str) -> Vec<Leftover> {
    let schedulers = gateway::built_in_schedulers(state);
    let schedulers = BTreeSet::from_iter(schedulers.map(|(name, _)| name));
    let mut found = Vec::new();
    for (kind, table, start, command) in [
        (
            "service",
            APPS,
            format!("/{team}/"),
            "tepui service delete {} --wait",
        ),
        (
            "job",
            JOBS_PREFIX,
            format!("{team}."),
            "tepui job delete {} --children detach",
        ),
        (
            "secret",
            SECRETS,
            format!("{team}/"),
            "tepui secret delete {}",
        ),
    ] {
        for scheduler in &schedulers {
            let table = keys::variable(scheduler, table);
            let prefix = format!("{table}{start}");
            let variables = state.variables_with_prefix(&prefix);
            let names = variables.map(|variable| &variable.name[table.len()..]);
            found.extend(names.map(|name| Leftover::new(kind, name, command)));
        }
    }
    found
}

/// Deleting a service releases its volumes, after which they can be purged.
fn volumes(app: &AppContext, state: &ClusterState, is_own: impl Fn(&str) -> bool) -> Vec<Leftover> {
    let mut found = Vec::new();
    for (id, agent) in state.agents().filter(|(_, agent)| !agent.is_given_up()) {
        let report = app.tables_cache.usages.volumes(id);
        let AgentVolumes { existing, released } = AgentVolumes::new(agent, report.as_deref());
        let existing = existing.into_iter().map(|volume| {
            let is_purged = volume.instance.is_some();
            (volume, is_purged)
        });
        let released = released.into_iter().map(|kept| (kept.volume, true));
        for (volume, is_purged) in existing.chain(released) {
            let command = if is_purged {
                "tepui volume purge {}"
            } else {
                "POST /destroy-volumes with what `tepui volume show {}` prints"
            };
            if is_own(&volume.role) {
                found.push(Leftover::new("volume", &volume.id, command));
            }
        }
    }
    found
}

async fn networks(
    app: &AppContext,
    client: &ClientIdentity,
    team: &str,
) -> Result<Vec<Leftover>, ApiError> {
    let request = OperatorRequest::GetNetworks { name: None };
    let json = app.query_machine(client, request).await?;
    let json: Value = serde_json::from_str(&json).unwrap_or_default();
    let networks = json["networks"].as_array().into_iter().flatten();
    // The masters remove an automatic network after its last task.
    let lasting = networks.filter(|network| network["automatic"] != true);
    let names = lasting.filter_map(|network| network["name"].as_str());
    let own = names.filter(|name| name.split_once('.').is_some_and(|(start, _)| start == team));
    let command = "tepui network remove {}";
    Ok(own
        .map(|name| Leftover::new("network", name, command))
        .collect())
}

fn settings(state: &ClusterState, is_own: impl Fn(&str) -> bool) -> Vec<Leftover> {
    let mut found = Vec::new();
    let mut add = |kind, role: &str, command: &str| {
        if is_own(role) {
            found.push(Leftover {
                is_setting: true,
                ..Leftover::new(kind, role, command)
            });
        }
    };
    for (id, agent) in state.agents().filter(|(_, agent)| !agent.is_given_up()) {
        let resources = agent.total();
        let reservations = resources
            .iter()
            .filter_map(|resource| resource.reservations.last());
        let command = format!("POST /unreserve for what agent {id} still has for the role");
        for role in BTreeSet::from_iter(reservations.map(|reservation| reservation.role())) {
            add("reservation", role, &command);
        }
    }
    for (role, _) in state.quotas() {
        add("quota", role, "tepui quota remove {}");
    }
    for (role, _) in state
        .weights()
        .filter(|(_, millionths)| *millionths != 1_000_000)
    {
        add("weight", role, "tepui role weight {} 1");
    }
    let stored = state.variable(master_variables::OWNER, master_variables::PREEMPTION);
    let overrides = stored.and_then(|variable| serde_json::from_slice(&variable.value).ok());
    let overrides: PreemptionOverrides = overrides.unwrap_or_default();
    for role in overrides.roles.keys() {
        add("priority", role, "tepui preemption remove {}");
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_word_of_its_command() {
        let command = |name| Leftover::new("job", name, "delete {} --wait").command;
        assert_eq!(command("lab.a-1"), "delete lab.a-1 --wait");
        assert_eq!(command("lab.it's $X"), r"delete 'lab.it'\''s $X' --wait");
    }
}
