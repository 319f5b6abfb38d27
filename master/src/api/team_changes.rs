//! What the author of a change to the directory is told: what it leaves behind, and what looks like
//! a mistake.

use crate::api::{
    context::AppContext,
    team_property::{self, Leftover},
};
use http::StatusCode;
use serde_json::{Value, json};
use tepui_service::{
    auth::teams::{Change, GROUP_PREFIX, TeamChange},
    http::api_error::ApiError,
    observability::system,
    security::access::{Authenticator as _, ClientIdentity},
};

/// The most objects that a refusal names.
const MAX_NAMED: usize = 10;

/// Examines an authorized change before it is made, and returns the start of its response.
pub(super) async fn examine(
    app: &AppContext,
    client: &ClientIdentity,
    change: &mut Change,
) -> Result<Value, ApiError> {
    let directory = app.rules().directory().clone();
    let created = directory.created_tokens(change, system::now() as u64);
    let (key, leftovers) = match change {
        Change::CreateTeam(team)
            if !team.inherit && directory.removed_teams.contains(&team.name) =>
        {
            let property = team_property::list(app, client, &team.name).await?;
            refuse_inheritance(&team.name, &property)?;
            if team_property::has_history(app, &team.name).await? {
                return Err(history_conflict(&team.name));
            }
            return Ok(json!({}));
        }
        Change::RemoveTeam { name, owns_nothing } => {
            let property = team_property::list(app, client, name).await?;
            *owns_nothing = property.iter().all(|object| object.is_setting);
            ("left", property)
        }
        Change::RemoveUser { revoke_created, .. } | Change::RevokeToken { revoke_created, .. } => {
            let tokens = created.names.iter();
            let tokens = tokens.map(|name| Leftover::new("token", name, "tepui token revoke {}"));
            let join_tokens = created.join_tokens.iter();
            let join_tokens =
                join_tokens.map(|id| Leftover::new("join token", id, "tepui host token revoke {}"));
            let key = if *revoke_created { "revoked" } else { "left" };
            (key, tokens.chain(join_tokens).collect())
        }
        _ => return Ok(json!({})),
    };
    Ok(json!({ key: leftovers }))
}

fn refuse_inheritance(team: &str, property: &[Leftover]) -> Result<(), ApiError> {
    let objects = property.iter().filter(|object| !object.is_setting);
    let mut names =
        Vec::from_iter(objects.map(|object| format!("{} {}", object.kind, object.name)));
    if names.is_empty() {
        return Ok(());
    }
    if names.len() > MAX_NAMED {
        let rest = names.split_off(MAX_NAMED).len();
        names.push(format!("and {rest} more"));
    }
    let message = format!(
        "name: the removed team '{team}' has left {}. Delete what `tepui team show {team}` lists, \
         choose another name, or hand it over with `tepui team create {team}` or the field \
         `inherit`\n",
        names.join(", ")
    );
    Err(ApiError::new(StatusCode::CONFLICT, message))
}

fn history_conflict(team: &str) -> ApiError {
    let message = format!(
        "name: a new team could read the history of the removed team '{team}': earlier versions of its \
         services, or the logs of its tasks. Choose another name, or hand it over with `tepui team create \
         {team}` or the field `inherit`\n"
    );
    ApiError::new(StatusCode::CONFLICT, message)
}

/// Adds the `warnings` about a change that has been made.
pub(super) fn add_warnings(app: &AppContext, change: &Change, response: &mut Value) {
    let accounts = app.settings.authenticator.current();
    let directory = accounts.directory();
    let warnings = match change {
        Change::CreateTeam(TeamChange { name, hosts, .. })
        | Change::UpdateTeam(TeamChange { name, hosts, .. })
            if hosts.is_some() =>
        {
            directory.host_warnings(name)
        }
        // Below cluster version 5, the masters cannot record the removal.
        Change::RemoveTeam {
            name,
            owns_nothing: false,
        } if !directory.removed_teams.contains(name) => vec![format!(
            "until `tepui master upgrade`, the jobs and services of a removed team go on running, and \
             a new team '{name}' inherits all that is left; delete it now"
        )],
        Change::SetLevel {
            name,
            level: Some(_),
            ..
        }
        | Change::SetComponent {
            name,
            granted: true,
            ..
        } => {
            let is_known = name.starts_with(GROUP_PREFIX)
                || directory.secret_hash(name).is_some()
                || directory.operators.contains(name)
                || accounts.credentials().principals().any(|own| own == name);
            Vec::from_iter((!is_known).then(|| {
                format!(
                    "no user or account of the masters has the name '{name}', so the grant is for \
                     whoever gets it, or has it in a certificate; if it is misspelled, revoke it"
                )
            }))
        }
        _ => Vec::new(),
    };
    if !warnings.is_empty() {
        response["warnings"] = json!(warnings);
    }
}
