//! `tepui team`, `user`, `token`, `auth`, `sso` and `login`: the clients of the masters' directory of teams.

mod auth;
mod leaving;
mod login;
mod shares;
mod sso;
mod team;
mod token;
mod user;

pub(crate) use auth::{AuthOptions, run as run_auth};
pub(crate) use login::{LoginOptions, login, login_command, logout};
pub(crate) use sso::{SsoOptions, run as run_sso};
pub(crate) use team::{TeamOptions, run as run_team};
pub(crate) use token::{TokenOptions, run as run_token};
pub(crate) use user::{UserOptions, run as run_user};

use crate::commands::rows;
use crate::{Context, exit_code::FailureKind, output};
use anyhow::Result;
use serde_json::{Value, json};
use std::time::Duration;
use tepui_operator_api::Api;
use tepui_service::auth::teams::{Component, Grants, Level, Need};

/// How long `tepui run` waits to learn its caller's team.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// A level or a component, as the command line names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum GrantName {
    Viewer,
    Deployer,
    Operator,
    Agent,
    Scheduler,
    Balancer,
    Dns,
    Autoscaler,
}

enum Grant {
    Level(Level),
    Component(Component),
}

impl From<GrantName> for Grant {
    fn from(name: GrantName) -> Grant {
        match name {
            GrantName::Viewer => Grant::Level(Level::Viewer),
            GrantName::Deployer => Grant::Level(Level::Deployer),
            GrantName::Operator => Grant::Level(Level::Operator),
            GrantName::Agent => Grant::Component(Component::Agent),
            GrantName::Scheduler => Grant::Component(Component::Scheduler),
            GrantName::Balancer => Grant::Component(Component::Balancer),
            GrantName::Dns => Grant::Component(Component::Dns),
            GrantName::Autoscaler => Grant::Component(Component::Autoscaler),
        }
    }
}

/// Returns the teams, users and tokens that the caller may see.
async fn fetch_directory(api: &Api) -> Result<Value> {
    Ok(api.master("/tepui/v1/teams", &[]).await?)
}

/// Makes one change, prints its warnings, and returns the response.
async fn change(api: &Api, kind: &str, fields: Value) -> Result<Value> {
    let body = json!({ kind: fields });
    let response = api.post("/tepui/v1/teams/update", &body).await?;
    let response = serde_json::from_str(&response)?;
    for warning in rows(&response, "warnings").iter().filter_map(Value::as_str) {
        eprintln!("tepui: warning: {}", output::sanitize(warning));
    }
    Ok(response)
}

/// Reads the `grants` of a row. What a later release has added counts as nothing.
fn grants_of(row: &Value) -> Grants {
    serde_json::from_value(row["grants"].clone()).unwrap_or_default()
}

/// Returns the caller's principal, and its grants while teams are on.
async fn whoami(api: &Api) -> Result<Value> {
    Ok(api.master("/tepui/v1/whoami", &[]).await?)
}

/// Returns the role of a run that names none: the caller's team, unless it may use the role `*`.
pub(crate) async fn default_role(context: &Context) -> Result<Option<String>> {
    default_team(context, "--role").await
}

/// Returns the caller's only team, unless it may work outside teams. `flag` names another.
async fn default_team(context: &Context, flag: &str) -> Result<Option<String>> {
    let lookup = async {
        context.credentials.as_ref()?;
        let api = context.api().ok()?;
        let caller = tokio::time::timeout(LOOKUP_TIMEOUT, whoami(&api)).await;
        Some(grants_of(&caller.ok()?.ok()?))
    };
    let grants = lookup.await.unwrap_or_default();
    let is_unlimited = grants.permit(Need::Cluster(Level::Operator), &[Component::Scheduler]);
    let teams = grants.teams.iter().filter(|it| *it.1 >= Level::Deployer);
    let teams = Vec::from_iter(teams.map(|it| it.0.as_str()));
    let choices = match teams[..] {
        _ if is_unlimited => return Ok(None),
        _ if grants.cluster == Some(Level::Deployer) => "see `tepui team list`".to_owned(),
        // The masters explain what is missing.
        [] => return Ok(None),
        [team] => return Ok(Some(team.to_owned())),
        _ => teams.join(" or "),
    };
    Err(FailureKind::Usage.error(format!("say with {flag} which team runs it: {choices}")))
}

/// Who submits a script, and in which team.
#[derive(Debug)]
pub(crate) struct Submitter {
    pub(crate) has_teams: bool,
    pub(crate) team: Option<String>,
    /// The team's `--directories`.
    pub(crate) directories: Vec<String>,
    pub(crate) unix_account: Option<String>,
}

impl Submitter {
    /// Without an answer from the masters, teams are taken to be off.
    pub(crate) async fn find(context: &Context, team: Option<&str>) -> Result<Submitter> {
        let team = match team {
            Some(team) => Some(team.to_owned()),
            None => default_team(context, "--team").await?,
        };
        let lookup = async { fetch_directory(&context.api().ok()?).await.ok() };
        let directory = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await;
        let directory = directory.ok().flatten().unwrap_or_default();
        let mut teams = rows(&directory, "teams").iter();
        let own = teams.find(|row| row["name"].as_str() == team.as_deref());
        if let Some(team) = team
            .as_ref()
            .filter(|_| own.is_none() && !directory.is_null())
        {
            return Err(FailureKind::NotFound.error(format!("--team: you have no team {team:?}")));
        }
        let directories = own.into_iter().flat_map(|row| rows(row, "directories"));
        Ok(Submitter {
            has_teams: directory["enforced"] == true,
            directories: directories
                .filter_map(Value::as_str)
                .map(str::to_owned)
                .collect(),
            unix_account: directory["own_unix_account"].as_str().map(str::to_owned),
            team,
        })
    }
}
