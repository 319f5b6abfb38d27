//! Handlers of `/tepui/v1/certificates`, with their alerts and metrics. The leading master keeps the
//! load balancers' certificates, and [orders](orders) those that routes ask for.

mod acme;
pub(crate) mod orders;
mod pem;

use super::{context::AppContext, endpoint_hub, host_reports::name_some, post_handlers};
use axum::response::Response;
use http::StatusCode;
use parking_lot::Mutex;
use serde_json::json;
use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};
use tepui_https::{
    Change, Store,
    api::{AcmeUpdate, Bundle, List, Row, State, Update},
    renewal::Wanted,
};
use tepui_master_machine::{certificates::has_hosts, input::OperatorRequest, model::Principal};
use tepui_service::{
    auth::teams::{Component, Level},
    http::{
        api_error::ApiError,
        body::{self, HttpRejection},
        respond::{self, ResponseOptions},
        routing::{RoutedRequest, query_param},
    },
    observability::alert::{Alert, AlertKind},
};
use tepui_state::master_variables::OWNER;

/// A balancer that has not asked for this long is not waited for.
const BALANCER_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_BALANCERS: usize = 1000;
const MAX_PARAMETER_BYTES: usize = 300;

/// What the leader has derived from its state, and what the balancers hold.
#[derive(Debug, Default)]
pub(crate) struct Certificates {
    current: Mutex<Option<Arc<Current>>>,
    /// The digest that each balancer has, and when it said so.
    balancers: Mutex<BTreeMap<String, (String, Instant)>>,
}

#[derive(Debug)]
struct Current {
    /// The versions of the variables that `store` was read from.
    versions: Vec<u64>,
    store: Store,
    wanted: Wanted,
    bundle: Bundle,
}

fn wall_seconds() -> u64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs()
}

fn unavailable(message: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message.into())
}

/// Returns the committed records, and the hosts that the endpoint table asks for.
fn current(app: &Arc<AppContext>) -> Result<Arc<Current>, ApiError> {
    endpoint_hub::keep_alive(app);
    last_known(app)
}

/// Like [`current`], but leaves an idle table alone.
fn last_known(app: &AppContext) -> Result<Arc<Current>, ApiError> {
    let published = app.endpoints.subscribe().borrow().clone();
    let (Some(replica), Some(published)) = (app.replica.get(), published) else {
        return Err(unavailable(
            "the master is still reading the routes; try again",
        ));
    };
    let routes = published
        .table
        .services
        .values()
        .flat_map(|service| &service.routes);
    let wanted: Wanted = routes
        .filter(|route| route.https)
        .map(|route| route.host.clone())
        .collect();
    let state = replica.committed_state();
    let variables = || state.variables(OWNER, tepui_https::PREFIX, None);
    let versions: Vec<u64> = variables().map(|variable| variable.version).collect();
    let mut cached = app.certificates.current.lock();
    if let Some(current) = cached
        .as_ref()
        .filter(|current| current.versions == versions && current.wanted == wanted)
    {
        return Ok(current.clone());
    }
    let store =
        Store::read(variables().map(|variable| (variable.name.as_str(), &variable.value[..])));
    let store = store.map_err(|error| ApiError::new(StatusCode::CONFLICT, error.to_string()))?;
    let bundle = build_bundle(&store, &wanted);
    Ok(cached
        .insert(Arc::new(Current {
            versions,
            store,
            wanted,
            bundle,
        }))
        .clone())
}

/// Waits briefly for the endpoint table, which a cluster without balancers builds only on demand.
async fn await_current(app: &Arc<AppContext>) -> Result<Arc<Current>, ApiError> {
    endpoint_hub::keep_alive(app);
    let mut published = app.endpoints.subscribe();
    let _ = tokio::time::timeout(BALANCER_TIMEOUT, published.wait_for(Option::is_some)).await;
    last_known(app)
}

fn build_bundle(store: &Store, wanted: &Wanted) -> Bundle {
    let directory = store.account.as_ref().map(|account| &account.directory);
    let mut certificates: Vec<_> = store.certificates.values().collect();
    certificates.sort_by_key(|certificate| {
        let is_outdated =
            certificate.directory.is_some() && certificate.directory.as_ref() != directory;
        (is_outdated, Reverse(certificate.not_after))
    });
    let thumbprint = store
        .account
        .as_ref()
        .map(|account| account.thumbprint.clone())
        .unwrap_or_default();
    let mut bundle = Bundle {
        digest: String::new(),
        certificates: certificates
            .into_iter()
            .map(|certificate| certificate.pem.clone())
            .collect(),
        challenges: store
            .orderable(wanted)
            .map(|host| (host.clone(), thumbprint.clone()))
            .collect(),
    };
    bundle.digest = hex::encode(ring::digest::digest(
        &ring::digest::SHA256,
        json!(bundle).to_string().as_bytes(),
    ));
    bundle
}

impl Certificates {
    /// Returns whether there are balancers, and all of them have a bundle.
    fn is_served(&self, digest: &str) -> bool {
        let mut balancers = self.balancers.lock();
        balancers.retain(|_, (_, asked_at)| asked_at.elapsed() < BALANCER_TIMEOUT);
        !balancers.is_empty() && balancers.values().all(|(held, _)| held == digest)
    }
}

/// Only teams tell a balancer from other clients, who must not get the keys.
fn require_teams(app: &AppContext) -> Result<(), ApiError> {
    let message = "the cluster keeps certificates only with teams on; run `tepui auth enable`, or give the balancers --ssl_certs";
    let has_teams = app.settings.authorizer.current().teams().is_some();
    has_teams
        .then_some(())
        .ok_or_else(|| ApiError::new(StatusCode::CONFLICT, message))
}

fn visible_rows(app: &AppContext, current: &Current, principal: Option<&Principal>) -> Vec<Row> {
    let authorizer = app.settings.authorizer.current();
    let mut rows = current.store.rows(&current.wanted, wall_seconds());
    rows.retain(|row| {
        authorizer
            .teams()
            .is_none_or(|directory| has_hosts(directory, principal, Level::Viewer, &row.hosts))
    });
    rows
}

/// Handles `GET /tepui/v1/certificates`.
pub(super) async fn handle_list(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    app.redirect_if_follower(&request.parts).await?;
    respond::check_method(&request.parts.method, "GET")?;
    let current = await_current(&app).await?;
    let list = List {
        directory: current
            .store
            .account
            .as_ref()
            .map(|account| account.directory.clone()),
        certificates: visible_rows(&app, &current, request.client.principal.as_ref()),
    };
    Ok(ResponseOptions::from_request(&request.parts).json(json!(list).to_string()))
}

/// Handles `POST /tepui/v1/certificates/update`.
pub(super) async fn handle_update(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    post_handlers::handle_post(&app, request, |body| {
        require_teams(&app)?;
        let change = match post_handlers::parse_typed(body)? {
            Update::Add { pem } => {
                let certificate = pem::read(&pem.0)
                    .map_err(|error| ApiError::bad_request(format!("pem: {error}")))?;
                if certificate.not_after < wall_seconds() {
                    return Err(ApiError::bad_request(
                        "pem: the certificate has expired; renew it",
                    ));
                }
                Change::Put(certificate)
            }
            Update::Remove { name } => Change::Remove(host_name(&name)?),
            Update::Retry { name } => Change::Retry(host_name(&name)?),
        };
        Ok(OperatorRequest::ChangeCertificates(Box::new(change)))
    })
    .await
}

fn host_name(text: &str) -> Result<String, ApiError> {
    pem::host_name(text).ok_or_else(|| {
        ApiError::bad_request("name: expected a host name, such as shop.example.org")
    })
}

/// Handles `POST /tepui/v1/certificates/acme`. It opens the account before it responds.
pub(super) async fn handle_acme(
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
    let account = match post_handlers::parse_typed(&body::read(&parts.headers, body).await?)? {
        AcmeUpdate::Disable {} => None,
        AcmeUpdate::Enable(new) => {
            require_teams(&app)?;
            let held = await_current(&app).await?.store.account.clone();
            // A binding may work only once, and CAs limit new accounts.
            let is_same = |held: &tepui_https::Account| {
                (&held.directory, &held.email, &held.ca) == (&new.directory, &new.email, &new.ca)
            };
            if held.as_ref().is_some_and(is_same) {
                return Ok(respond::empty(StatusCode::OK));
            }
            Some(
                acme::open_account(new)
                    .await
                    .map_err(|error| ApiError::bad_request(format!("{error:#}")))?,
            )
        }
    };
    let change = OperatorRequest::ChangeCertificates(Box::new(Change::SetAccount(account)));
    Ok(respond::empty(
        app.submit_operator_request(&client, change).await?,
    ))
}

/// Handles `GET /tepui/v1/certificates/bundle?balancer=NAME&have=DIGEST`, the only response with keys.
pub(super) async fn handle_bundle(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    app.redirect_if_follower(&request.parts).await?;
    respond::check_method(&request.parts.method, "GET")?;
    require_teams(&app)?;
    let principal = request.client.principal.as_ref().map(Principal::as_str);
    let authorizer = app.settings.authorizer.current();
    let grants = authorizer
        .teams()
        .map(|directory| directory.grants(principal));
    if !grants.is_some_and(|grants| grants.components.contains(&Component::Balancer)) {
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "only load balancers get the certificates' keys",
        )
        .into());
    }
    let [name, have] = ["balancer", "have"].map(|key| {
        let value = query_param(request.parts.uri.query(), key);
        value
            .filter(|value| value.len() <= MAX_PARAMETER_BYTES)
            .unwrap_or_default()
    });
    let current = current(&app)?;
    let bundle = Some(&current.bundle).filter(|bundle| bundle.digest != have);
    let mut balancers = app.certificates.balancers.lock();
    if balancers.len() >= MAX_BALANCERS {
        balancers.retain(|_, (_, asked_at)| asked_at.elapsed() < BALANCER_TIMEOUT);
    }
    if balancers.len() < MAX_BALANCERS {
        balancers.insert(name, (have, Instant::now()));
    }
    Ok(ResponseOptions::from_request(&request.parts).json(json!(bundle).to_string()))
}

/// Returns the alerts about all certificates.
pub(super) fn alerts(app: &AppContext) -> Vec<Alert> {
    let Ok(current) = last_known(app) else {
        return Vec::new();
    };
    let rows = current.store.rows(&current.wanted, wall_seconds());
    let alert = |state: State| {
        let rows: Vec<&Row> = rows.iter().filter(|row| row.state == state).collect();
        let reason = rows.first()?.problem.as_deref().unwrap_or_default();
        let hosts = name_some(rows.iter().map(|row| row.hosts[0].as_str()).collect());
        let (kind, add) = (
            AlertKind::Certificates,
            "run `tepui certificate add` with a new one, or `tepui certificate remove`",
        );
        Some(match state {
            State::Valid | State::Ordering => return None,
            State::Failing => {
                let problem = format!("cannot get a certificate for {hosts}: {reason}");
                Alert::error(
                    kind,
                    problem,
                    "check that the name leads to the balancers' port 80, then run `tepui certificate retry`",
                )
            }
            State::Missing => {
                let problem = format!(
                    "routes ask for HTTPS, but there is no certificate for {hosts}: {reason}"
                );
                Alert::warning(
                    kind,
                    problem,
                    "run `tepui certificate add`, or `tepui certificate acme`",
                )
            }
            State::Expiring => Alert::warning(
                kind,
                format!("the certificate for {hosts} expires soon"),
                add,
            ),
            State::Expired => Alert::error(
                kind,
                format!("the certificate for {hosts} has expired"),
                add,
            ),
        })
    };
    State::ALL.into_iter().filter_map(alert).collect()
}

/// Adds the number of certificates in each state. Only the leader counts them.
pub(super) fn export_metrics(app: &AppContext, metrics: &mut BTreeMap<String, f64>) {
    let rows = last_known(app).map(|current| current.store.rows(&current.wanted, wall_seconds()));
    let rows = rows.unwrap_or_default();
    for state in State::ALL {
        let count = rows.iter().filter(|row| row.state == state).count();
        metrics.insert(
            format!("tepui/route_certificates/{}", state.name()),
            count as f64,
        );
    }
}
