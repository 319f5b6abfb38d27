//! Handlers of `/tepui/v1/hosts`: operators list and change the hosts, and hosts join and renew their
//! certificates.

use crate::{
    api::{context::AppContext, host_clocks, host_reports, post_handlers, teams},
    config::supported_cluster_version,
};
use axum::response::Response;
use http::StatusCode;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};
use tepui_protocol::log::AgentState;
use tepui_service::{
    auth::{
        hosts::{
            Authority, Host, HostChange, HostComponent, Hosts, Role, id_of,
            protocol::{
                HostFiles, JoinRequest, Joined, NOT_INITIALIZED, Renewal, RestartRequest,
                TokenClaims,
            },
            settings,
        },
        teams::Change,
    },
    http::{
        api_error::ApiError,
        body::HttpRejection,
        respond::{self, ResponseOptions},
        routing::RoutedRequest,
    },
    observability::system,
    security::{
        access::{Authenticator as _, ClientIdentity},
        audit,
    },
    text_file,
};

const MAX_REQUEST_BYTES: usize = 64 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// An operator's change.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Update {
    Init {
        id: String,
        host: Host,
        authority: Box<Authority>,
    },
    Remove {
        id: String,
    },
    CreateToken {
        components: BTreeSet<HostComponent>,
        seconds: u64,
    },
    RevokeToken {
        id: String,
    },
    StartRotation {
        certificate_seconds: Option<u64>,
    },
    FinishRotation {},
    SetSettings {
        values: BTreeMap<String, Option<String>>,
    },
}

/// An operator's request for a restart.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Restart {
    /// The host's ID.
    host: String,
    request: RestartRequest,
}

/// The autoscaler's change.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum NodeUpdate {
    Invite { name: String, seconds: u64 },
    Remove { name: String },
}

pub(super) fn current(app: &AppContext) -> Arc<Hosts> {
    app.rules().directory().hosts.clone()
}

fn authority_of(hosts: &Hosts) -> Result<&Authority, ApiError> {
    let missing = || ApiError::new(StatusCode::CONFLICT, NOT_INITIALIZED);
    hosts.authority.as_ref().ok_or_else(missing)
}

/// Fails while this master must not date a certificate.
fn check_clock(app: &AppContext) -> Result<(), ApiError> {
    if host_clocks::outvoting_masters(app).is_empty() {
        return Ok(());
    }
    let message = "the leader's clock disagrees with those of the other masters: try again when another one leads";
    Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message))
}

fn forbidden(message: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::FORBIDDEN, message)
}

fn invalid(error: anyhow::Error) -> ApiError {
    ApiError::bad_request(format!("{error:#}"))
}

/// Returns a POST request's client and body, on the leader.
async fn read<T: DeserializeOwned>(
    app: &AppContext,
    request: RoutedRequest,
) -> Result<(ClientIdentity, T, ResponseOptions), HttpRejection> {
    let parts = &request.parts;
    app.redirect_if_follower(parts).await?;
    respond::check_method(&parts.method, "POST")?;
    // Anyone may send these, so they take nothing from the budget for large bodies.
    let body = axum::body::to_bytes(request.body, MAX_REQUEST_BYTES);
    let Ok(Ok(body)) = tokio::time::timeout(REQUEST_TIMEOUT, body).await else {
        let message = format!("expected at most {MAX_REQUEST_BYTES} bytes of JSON, without delay");
        return Err(ApiError::bad_request(message).into());
    };
    let options = ResponseOptions::from_request(parts);
    Ok((request.client, post_handlers::parse_typed(&body)?, options))
}

async fn submit(app: &AppContext, by: &ClientIdentity, change: HostChange) -> Result<(), ApiError> {
    teams::submit(app, by, Change::Hosts(change.into())).await
}

/// Handles `GET /tepui/v1/hosts`.
pub(super) async fn handle_list(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parts = &request.parts;
    if !request.subpath.is_empty() {
        return Ok(respond::not_found());
    }
    app.redirect_if_follower(parts).await?;
    respond::check_method(&parts.method, "GET")?;
    let hosts = current(&app);
    let states = host_reports::states(&app, &hosts);
    let mut members = Vec::from_iter(hosts.members.iter().zip(states));
    members.sort_by_key(|((_, host), _)| &host.name);
    let members = members.into_iter().map(|((id, host), state)| {
        let mut row = json!(host);
        (row["id"], row["state"]) = (json!(id), json!(state.name()));
        if let Some((mut report, age)) = host_reports::last(&app, id) {
            if let Some(servers) = &mut report.servers {
                // A viewer could guess a password from it.
                let digest = std::mem::take(&mut servers.settings_digest);
                let is_pending = digest != settings::digest(&hosts.settings_of(host));
                row["settings_pending"] = json!(is_pending);
            }
            (row["servers"], row["report_age_seconds"]) = (json!(report.servers), json!(age));
        }
        row
    });
    let now = system::now() as u64;
    let tokens = hosts.tokens.iter().filter(|(_, token)| token.expires > now);
    let tokens = tokens.map(|(id, token)| {
        let mut row = json!(token);
        row["id"] = json!(id);
        row
    });
    let ca = hosts.authority.as_ref().map(|it| {
        json!({
            "generation": it.generation,
            "rotating": it.is_rotating(),
            "certificate_seconds": it.certificate_seconds,
        })
    });
    let findings = host_reports::findings(&app).into_iter().map(|it| {
        json!({"check": it.kind, "error": it.is_error(), "problem": it.problem, "remedy": it.remedy})
    });
    let list = json!({
        "ca": ca,
        "cluster_version": app.replica.get().map(|replica| replica.cluster_version()),
        "supported_cluster_version": supported_cluster_version(),
        "hosts": Vec::from_iter(members),
        "tokens": Vec::from_iter(tokens),
        "findings": Vec::from_iter(findings),
    });
    Ok(ResponseOptions::from_request(parts).json(list.to_string()))
}

/// Handles `GET /tepui/v1/hosts/settings`. Their values may be passwords, so the list has none.
pub(super) async fn handle_settings(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parts = &request.parts;
    app.redirect_if_follower(parts).await?;
    respond::check_method(&parts.method, "GET")?;
    let hosts = current(&app);
    authority_of(&hosts)?;
    let response = json!({"settings": hosts.settings});
    Ok(ResponseOptions::from_request(parts).json(response.to_string()))
}

/// Handles `POST /tepui/v1/hosts/restart`, which the operator repeats until the host's `servers` in
/// the response show the outcome. So a new leader needs to know nothing of it.
pub(super) async fn handle_restart(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let (client, Restart { host: id, request }, options) = read(&app, request).await?;
    let hosts = current(&app);
    let unknown = || ApiError::bad_request("host: there is no such host; see `tepui host list`");
    let host = hosts.members.get(&id).ok_or_else(unknown)?;
    let what = format!("RESTART of {:?} on host {:?}", request.servers, host.name);
    if app.host_reports.restarts.put(&id, request, system::now()) {
        audit::record(&client, what, Ok(()));
    }
    let servers = host_reports::last(&app, &id).and_then(|(report, _)| report.servers);
    Ok(options.json(json!({"servers": servers}).to_string()))
}

/// Handles `POST /tepui/v1/hosts/update`. The response has the text of a new token.
pub(super) async fn handle_update(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let (client, update, options) = read(&app, request).await?;
    let (hosts, mut response) = (current(&app), json!({}));
    let change = match update {
        Update::Init {
            id,
            host,
            authority,
        } => {
            tepui_certificates::pin(&authority).map_err(invalid)?;
            let authority = *authority;
            HostChange::Init {
                id,
                host,
                authority,
            }
        }
        Update::Remove { id } => HostChange::Remove { id },
        Update::CreateToken {
            components,
            seconds,
        } => {
            let text = new_token(&hosts, components.clone())?;
            let id = id_of(&text);
            response = json!({"id": id, "token": text});
            HostChange::CreateToken {
                id,
                components,
                seconds,
            }
        }
        Update::RevokeToken { id } => HostChange::RevokeToken { id },
        Update::StartRotation {
            certificate_seconds,
        } => {
            check_clock(&app)?;
            let previous = authority_of(&hosts)?;
            let seconds = certificate_seconds.unwrap_or(previous.certificate_seconds);
            let now = system::now() as u64;
            let next = tepui_certificates::new_authority(Some(previous), seconds, now);
            HostChange::StartRotation(next.map_err(invalid)?)
        }
        Update::FinishRotation {} => HostChange::FinishRotation {
            generation: authority_of(&hosts)?.generation,
        },
        Update::SetSettings { values } => HostChange::SetSettings(values),
    };
    submit(&app, &client, change).await?;
    Ok(options.json(response.to_string()))
}

fn new_token(hosts: &Hosts, components: BTreeSet<HostComponent>) -> Result<String, ApiError> {
    let pin = tepui_certificates::pin(authority_of(hosts)?).map_err(invalid)?;
    Ok(TokenClaims { components, pin }.seal(&rand::random()))
}

/// Handles `POST /tepui/v1/hosts/nodes`. The response to an invitation has what `tepui join` needs.
pub(super) async fn handle_nodes(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let (client, update, options) = read(&app, request).await?;
    let hosts = current(&app);
    let (change, response) = match update {
        NodeUpdate::Invite { name, seconds } => {
            let token = new_token(&hosts, [HostComponent::Agent].into())?;
            let (id, masters) = (id_of(&token), app.leadership.borrow().masters.clone());
            let response = json!({"token": token, "masters": masters});
            (HostChange::InviteNode { id, name, seconds }, response)
        }
        // An error would keep the autoscaler from deleting the node.
        NodeUpdate::Remove { .. } if hosts.is_unused() => return Ok(options.json("{}".to_owned())),
        NodeUpdate::Remove { name } => (HostChange::RemoveNode { name }, json!({})),
    };
    submit(&app, &client, change).await?;
    Ok(options.json(response.to_string()))
}

/// Returns the ID of the host that has sent a request, unless it was removed.
fn identify(hosts: &Hosts, renewal: &Renewal) -> Result<String, ApiError> {
    let id = id_of(&renewal.secret);
    if hosts.removed.contains(&id) {
        Err(ApiError::new(
            StatusCode::GONE,
            "this host was removed from the cluster",
        ))
    } else {
        Ok(id)
    }
}

fn cluster_id(app: &AppContext) -> String {
    let member = app.peers.local_member.get();
    member.map_or_else(String::new, |it| it.identity.cluster_id.clone())
}

/// Records a member's report, and returns what it stores.
fn files_for(
    app: &AppContext,
    hosts: &Hosts,
    (id, host): (&str, &Host),
    Renewal { keys, report, .. }: Renewal,
) -> Result<HostFiles, ApiError> {
    let (authority, now) = (authority_of(hosts)?, system::now());
    if host.is_master() {
        app.host_reports.clocks.record(host.address, report.time);
    }
    // The host keeps its certificates, and asks again soon.
    let is_due = authority.is_due(report.held, now as u64) && check_clock(app).is_ok();
    let issued =
        is_due.then(|| tepui_certificates::issue(authority, (id, host), &keys, now as u64));
    app.host_reports.record(id, report, now);
    let mut masters = app.leadership.borrow().masters.clone();
    masters.sort();
    Ok(HostFiles {
        cluster_id: cluster_id(app),
        masters,
        raft_addresses: app.peers.raft_addresses(),
        trusted: authority.cluster.trusted(),
        issued: issued.transpose().map_err(invalid)?,
        authority: host.is_master().then(|| authority.clone()),
        poll_seconds: host_reports::poll_seconds(hosts),
        settings: Some(hosts.settings_of(host)),
        restart: app.host_reports.restarts.get(id, now),
    })
}

/// Handles `POST /tepui/v1/hosts/renew`. A host's secret, unlike its certificates, does not expire.
pub(super) async fn handle_renew(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let (_, renewal, options): (_, Renewal, _) = read(&app, request).await?;
    let hosts = current(&app);
    let id = identify(&hosts, &renewal)?;
    let host = hosts.members.get(&id);
    let host = host.ok_or_else(|| forbidden("this host is unknown: run `tepui join` on it"))?;
    // A restored master has the backup's CAs until `tepui init` gives it the newer ones.
    if renewal.report.held.generation > authority_of(&hosts)?.generation {
        let message = "this host has a newer CA than the cluster: run `tepui join` on it";
        return Err(forbidden(message).into());
    }
    let files = files_for(&app, &hosts, (&id, host), renewal)?;
    Ok(options.json(json!(files).to_string()))
}

/// Handles `POST /tepui/v1/hosts/join`, which a host may repeat.
pub(super) async fn handle_join(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let (client, request, options) = read(&app, request).await?;
    let joined = join(&app, &client, request).await.inspect_err(|it| {
        audit::record(&client, "JOIN of a host", Err(&it.message));
    });
    Ok(options.json(joined?.to_string()))
}

async fn join(
    app: &AppContext,
    by: &ClientIdentity,
    request: JoinRequest,
) -> Result<Value, ApiError> {
    check_clock(app)?;
    let (hosts, token) = (current(app), id_of(&request.token));
    let id = identify(&hosts, &request.renewal)?;
    let host = hosts.admit(&token, &id, request.host.clone(), system::now() as u64);
    let host = host.map_err(forbidden)?;
    if request.cluster_id.is_some_and(|it| it != cluster_id(app)) {
        let message = "this host belongs to another cluster: run `tepui host remove` there, or `tepui host reset` on this host";
        return Err(forbidden(message));
    }
    // The address goes into certificates, so a host must show that it has it.
    let source = by.address.map(|it| it.ip().to_canonical());
    if let Some(source) = source.filter(|it| *it != host.address) {
        return Err(forbidden(format!(
            "address: the request comes from {source}; hosts must reach the masters without NAT"
        )));
    }
    let is_here = |it: &String| {
        it.parse()
            .is_ok_and(|it: SocketAddr| it.ip() == host.address)
    };
    if !hosts.members.contains_key(&id)
        && host.is_master()
        && app.peers.raft_addresses().iter().any(is_here)
    {
        return Err(forbidden(format!(
            "address: a master has it; if this host replaces it, run `tepui host remove {}` first",
            host.address
        )));
    }
    if hosts.members.get(&id) != Some(&host) {
        let (id, host) = (id.clone(), request.host);
        submit(app, by, HostChange::Join { token, id, host }).await?;
    }
    let key_file = app.settings.flags.encryption_key_file.as_deref();
    let encryption_keys = key_file.filter(|_| host.is_master()).map(text_file::read);
    let encryption_keys = encryption_keys.transpose().map_err(|error| {
        let message = format!("the leader cannot read its --encryption_key_file: {error}");
        ApiError::new(StatusCode::CONFLICT, message)
    })?;
    let (view, principal) = (app.snapshot().await?, Role::Agent.common_name(&id));
    let mut agents = view.state().agents().map(|it| it.1);
    let joined = Joined {
        has_agent: agents.any(|it| it.principal == principal && it.state() == AgentState::Admitted),
        files: files_for(app, &hosts, (&id, &host), request.renewal)?,
        host,
        encryption_keys,
    };
    Ok(json!(joined))
}

/// Ends a rotation of the CAs once every host has new certificates, until shutdown.
pub(crate) async fn finish_rotations(app: Arc<AppContext>) {
    let mut rules = app.settings.authorizer.clone();
    loop {
        let hosts = current(&app);
        let rotating = hosts.authority.as_ref().filter(|it| it.is_rotating());
        if let Some(authority) = rotating
            && app.is_serving_as_leader()
            && host_reports::all_have_renewed(&app, &hosts)
        {
            let generation = authority.generation;
            let change = HostChange::FinishRotation { generation };
            // After a failure, the next round or the next leader tries again.
            let _ = submit(&app, &ClientIdentity::default(), change).await;
        }
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(1)), if rotating.is_some() => {}
            _ = rules.changed() => {}
            () = app.stop.stopped() => return,
        }
    }
}
