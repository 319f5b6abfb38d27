//! Handlers of `/tepui/v1/teams`: the directory as its reader may see it, changes to it, and the
//! copies for schedulers and agents.

use crate::{
    api::{context::AppContext, gateway, post_handlers, sso, state_watchers, team_changes},
    shell::peers::membership,
};
use axum::response::Response;
use http::StatusCode;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tepui_master_machine::{
    input::OperatorRequest,
    teams::{KnownAccounts, SealedChange},
};
use tepui_service::{
    auth::{
        Principal, Realm,
        acls::Action,
        teams::{
            Change, ChangeError, Component, Directory, Grants, Level, Need, Recipient, unix_id,
            unix_user,
        },
    },
    http::{
        api_error::ApiError,
        body::{self, HttpRejection},
        respond::{self, ResponseOptions},
        routing::{RoutedRequest, query_param},
    },
    observability::system,
    security::access::{Authenticator as _, ClientIdentity, authorize, deny},
};

const MAX_CHANGE_BYTES: usize = 1 << 20;
/// How long a request for a copy waits for a change. It bounds how long a scheduler keeps asking a
/// leader that has frozen.
const COPY_WAIT: Duration = Duration::from_secs(10);

/// Handles `GET /tepui/v1/teams`.
pub(super) async fn handle_get(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    let rules = app.rules();
    let (directory, name) = (rules.directory(), client.principal.as_ref());
    let grants = match directory.enforced {
        true => directory.grants(name.map(Principal::as_str)).into_owned(),
        false if rules.is_authorized(name, Action::ManageMasters, None) => {
            Grants::of(None, Level::Operator)
        }
        false => Grants::default(),
    };
    let json = render(directory, name.map_or("", Principal::as_str), &grants);
    Ok(ResponseOptions::from_request(&parts).json(json.to_string()))
}

/// Lists the reader's teams, and the users and tokens that are its own or that it manages.
fn render(directory: &Directory, reader: &str, grants: &Grants) -> Value {
    let is_operator = grants.permit(Need::Cluster(Level::Operator), &[]);
    let manages = |team: &str| grants.permit(Need::Team(team, Level::Operator), &[]);
    let teams = directory.teams.iter();
    let teams = teams.filter(|it| grants.permit(Need::Team(it.0, Level::Viewer), &[]));
    let teams = teams.map(|(name, team)| {
        let mut row = json!(team);
        row["name"] = json!(name);
        row["user"] = json!(unix_user(name));
        row["uid"] = json!(unix_id(name));
        row["first_id"] = json!(directory.id_range(name).map(|range| *range.start()));
        row
    });
    let operators = directory.operators.iter();
    let operators = operators.filter(|it| !directory.users.contains_key(*it));
    let users = directory.users.keys().chain(operators).filter_map(|name| {
        let mut held = directory.grants(Some(name)).into_owned();
        if !is_operator && name != reader {
            held.teams.retain(|team, _| manages(team));
            (held.cluster, held.components) = Default::default();
            held.teams.keys().next()?;
        }
        let has_password = directory.secret_hash(name).is_some();
        let mut row = json!({"name": name, "grants": held, "password": has_password});
        if let Some(account) = directory.unix_account(name) {
            row["unix_account"] = json!(account);
        }
        Some(row)
    });
    let tokens = directory.tokens.iter().filter(|(name, token)| {
        let owner = name.rsplit_once('/').map_or("", |it| it.0);
        let is_managed = directory.teams.contains_key(owner) && manages(owner);
        let is_visible = is_operator || is_managed || owner == reader || *name == reader;
        is_visible && token.expires > system::now() as u64
    });
    let tokens = tokens.map(|(name, it)| {
        let grants = directory.grants(Some(name));
        json!({"name": name, "grants": grants, "expires": it.expires, "created_by": it.created_by})
    });
    let provider = directory.provider.as_ref().filter(|_| !grants.is_empty());
    let provider = provider.map(|it| {
        json!({
            "issuer": it.issuer,
            "client_id": it.client_id,
            "audience": it.audience(),
            "clients": it.clients.as_deref().unwrap_or_default(),
            "accepts_any_client": it.accepts_any_client(),
            "scopes": it.scopes,
            "name_claim": it.name_claim,
            "groups_claim": it.groups_claim,
        })
    });
    json!({
        "provider": provider,
        "own_unix_account": directory.unix_account(reader),
        "enforced": directory.enforced,
        "teams": Vec::from_iter(teams),
        "users": Vec::from_iter(users),
        "tokens": Vec::from_iter(tokens),
    })
}

/// Handles `GET /tepui/v1/teams/plan`.
pub(super) async fn handle_plan(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    app.redirect_if_follower(&parts).await?;
    respond::check_method(&parts.method, "GET")?;
    check_ready(&app).await?;
    let accounts = app.settings.authenticator.current();
    let known = KnownAccounts {
        in_file: (accounts.credentials().principals().map(str::to_owned)).collect(),
        table_followers: app.endpoints.followers.lock().clone(),
    };
    let query = OperatorRequest::PlanTeams(known);
    let json = app.query_machine(&client, query).await?;
    Ok(ResponseOptions::from_request(&parts).json(json))
}

/// Checks that every client has an account, and that no scheduler without teams could lead.
async fn check_ready(app: &AppContext) -> Result<(), ApiError> {
    use Realm::*;
    let refuse = |message: String| Err(ApiError::new(StatusCode::CONFLICT, message));
    let realms = [ReadOnly, ReadWrite, Frameworks, Agents];
    if !realms
        .into_iter()
        .all(|it| app.settings.auth_config.requires_auth(it))
    {
        return refuse(
            "teams need masters that authenticate all clients: give agents and schedulers accounts, \
             and start the masters with --credentials and without --authenticate_* flags"
                .to_owned(),
        );
    }
    let view = app.snapshot().await?;
    for (name, principal) in gateway::built_in_schedulers(view.state()) {
        let list = state_watchers::list(app, Some(&principal.into()), &format!("{name}/leader"));
        let Some(list) = list.filter(|it| it["complete"] == true) else {
            return refuse("the leading master has just changed: try again in 5 seconds".into());
        };
        let mut watchers = list["watchers"].as_array().into_iter().flatten();
        if let Some(older) = watchers.find(|it| it["label"] == "") {
            return refuse(format!(
                "an older process of the scheduler {name:?} could lead: upgrade or stop the one \
                 that connects from {}",
                older["address"]
            ));
        }
    }
    Ok(())
}

/// Handles `POST /tepui/v1/teams/update`. The response has the text of a new token.
pub(super) async fn handle_update(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest {
        parts,
        body,
        client,
        ..
    } = request;
    app.redirect_if_follower(&parts).await?;
    respond::check_method(&parts.method, "POST")?;
    let mut change = parse_change(&body::read(&parts.headers, body).await?)?;
    // The state machine decides. This check keeps others from causing the work below.
    let decision = match app.rules().teams() {
        Some(it) => it
            .authorize(client.principal.as_ref().map(Principal::as_str), &change)
            .map_err(Into::into),
        None => authorize(&*app, &client, Action::ManageMasters, None),
    };
    decision.map_err(|it| deny(&client, change.describe(), &it))?;
    // What is prepared takes effect later, so its authors must be known too.
    if matches!(change, Change::Enable { .. }) || client.principal.is_none() {
        check_ready(&app).await?;
    }
    if let Change::SetProvider(provider) = &mut change {
        provider.validate().map_err(ApiError::bad_request)?;
        let connection = sso::Connection::open((**provider).clone()).await;
        let connection = connection.map_err(|it| ApiError::bad_request(format!("{it:#}")))?;
        **provider = connection.provider;
    }
    let mut json = team_changes::examine(&app, &client, &mut change).await?;
    let sealed = seal(change).await;
    let (token, change) = sealed.map_err(|it| ApiError::bad_request(it.to_string()))?;
    submit(&app, &client, change.clone()).await?;
    team_changes::add_warnings(&app, &change, &mut json);
    if let Some(token) = token {
        json["token"] = token.into();
    }
    Ok(ResponseOptions::from_request(&parts).json(json.to_string()))
}

/// Hashes a change's secrets, and returns it with the text of a new token. Passwords take turns at
/// normal priority: on a busy host, the background pool would outlast the client's timeout.
async fn seal(mut change: Change) -> Result<(Option<String>, Change), ChangeError> {
    static HASHING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let turn = match change {
        Change::SetPassword { .. } => Some(HASHING.lock().await),
        _ => None,
    };
    let sealing = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        Ok((change.seal(&rand::random())?, change))
    });
    let outcome = sealing.await;
    outcome.unwrap_or_else(|it| std::panic::resume_unwind(it.into_panic()))
}

/// Passes a sealed change to the state machine, and waits for its commit.
pub(super) async fn submit(
    app: &AppContext,
    client: &ClientIdentity,
    change: Change,
) -> Result<(), ApiError> {
    let random = rand::random();
    let request = OperatorRequest::ChangeTeams(Box::new(SealedChange { change, random }));
    app.submit_operator_request(client, request).await?;
    // Every master checks credentials itself, and the client's next request may go to any.
    if let Some(member) = app.peers.local_member.get() {
        membership::wait_for_followers(&member.handle).await;
    }
    Ok(())
}

/// Returns the tokens that stop working within a week. Those that were made for less than a month are
/// meant to.
pub(super) fn expiring_tokens(directory: &Directory) -> impl Iterator<Item = &str> {
    const DAY: u64 = 86_400;
    let now = system::now() as u64;
    let tokens = directory.tokens.iter().filter(move |(_, it)| {
        (now..now + 7 * DAY).contains(&it.expires)
            && it.expires >= it.created.unwrap_or(0) + 30 * DAY
    });
    tokens.filter(|_| directory.enforced).map(|it| &**it.0)
}

/// Adds the metrics of teams and single sign-on.
pub(super) fn export_metrics(app: &AppContext, metrics: &mut BTreeMap<String, f64>) {
    let (rules, sso) = (app.rules(), &app.sso);
    let directory = rules.directory();
    for (name, value) in [
        ("auth/enforced", u64::from(directory.enforced)),
        ("auth/teams", directory.teams.len() as u64),
        ("auth/users", directory.users.len() as u64),
        ("auth/tokens", directory.tokens.len() as u64),
        (
            "auth/tokens_expiring",
            expiring_tokens(directory).count() as u64,
        ),
        ("sso/sign_ins/succeeded", sso.sign_ins.load(Relaxed)),
        ("sso/sign_ins/failed", sso.failed_sign_ins.load(Relaxed)),
        ("sso/provider_down", sso.problem.lock().is_some().into()),
    ] {
        metrics.insert(format!("tepui/{name}"), value as f64);
    }
}

fn parse_change(body: &[u8]) -> Result<Change, ApiError> {
    if body.len() > MAX_CHANGE_BYTES {
        let message = format!("a change has at most {MAX_CHANGE_BYTES} bytes");
        return Err(ApiError::bad_request(message));
    }
    post_handlers::parse_typed(body)
}

/// Handles `GET /tepui/v1/teams/copy?version=`, which waits while the directory has that version.
pub(super) async fn handle_copy(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    app.redirect_if_follower(&parts).await?;
    let held = query_param(parts.uri.query(), "version").and_then(|it| it.parse().ok());
    let mut rules = app.settings.authorizer.clone();
    let changed = async {
        while Some(rules.current().directory().version) == held {
            rules.changed().await;
        }
    };
    let mut term = app.shared.subscribe_fence();
    term.mark_unchanged();
    tokio::select! {
        _ = tokio::time::timeout(COPY_WAIT, changed) => {}
        _ = term.changed() => {}
        () = app.stop.stopped() => {}
    }
    let directory = app.rules().directory().clone();
    let grants = directory.grants(client.principal.as_ref().map(Principal::as_str));
    if directory.enforced && !grants.permit(Need::Cluster(Level::Operator), &[Component::Scheduler])
    {
        let message = "only schedulers get a copy: run `tepui auth grant PRINCIPAL scheduler`\n";
        return Err(ApiError::new(StatusCode::FORBIDDEN, message).into());
    }
    Ok(if Some(directory.version) == held {
        respond::empty(StatusCode::NO_CONTENT)
    } else {
        ResponseOptions::from_request(&parts).json(directory.copy_for(Recipient::Scheduler))
    })
}
