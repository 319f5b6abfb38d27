//! The scheduler's end of the masters' gateway. While this process is the leader, it keeps a
//! [tunnel](tepui_service::tunnel) to the leading master open and serves its handlers on it.

use crate::{LeaderLocation, SchedulerHandle, SendScheduler, api::cluster_proxy};
use axum::{Router, extract::Request, response::Response};
use futures_util::FutureExt;
use http::{HeaderValue, StatusCode};
use std::time::Duration;
use tepui_operator_api::{Api, Error};
use tepui_service::{
    auth::BasicAuthenticator,
    http::{listener::ShutdownSignal, respond},
    reload::Reloadable,
    security::accounts::set_verified_principal,
    tunnel::{self, Caller},
};
use tower::ServiceExt;

/// The delay before a new tunnel is requested doubles with each failure, within these limits.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Keeps the tunnel open whenever this process is the leader.
pub(crate) struct GatewayClient<S: SendScheduler> {
    pub(crate) handle: SchedulerHandle<S>,
    /// A client with the credentials and TLS settings of the framework's session.
    pub(crate) cluster: Api,
    pub(crate) authority: Reloadable<BasicAuthenticator>,
    pub(crate) router: Router,
}

impl<S: SendScheduler> GatewayClient<S> {
    /// Runs until `stop` is triggered.
    pub(crate) async fn run(self, stop: ShutdownSignal) {
        tokio::select! {
            () = self.reconnect_forever() => {}
            () = stop.stopped() => {}
        }
    }

    async fn reconnect_forever(&self) {
        let mut subscriptions = self.handle.watch_framework_id();
        let mut delay = MIN_RETRY_DELAY;
        let mut warned = None;
        loop {
            let location = self.handle.leader_location();
            let framework = subscriptions.borrow_and_update().clone();
            // A new subscription means another master or another framework ID.
            let changed = async {
                tokio::select! {
                    () = self.handle.wait_for_leader_change(&location) => {}
                    _ = subscriptions.changed() => {}
                }
            };
            let mut changed = changed.boxed();
            let Some(framework) = framework.filter(|_| location == LeaderLocation::Local) else {
                changed.await;
                continue;
            };
            let opened = tokio::select! {
                opened = self.open(&framework) => opened,
                () = &mut changed => continue,
            };
            match opened {
                Ok(connection) => {
                    tracing::info!("connected to the gateway of the leading master");
                    let (router, authority) = (self.router.clone(), self.authority.clone());
                    let handler = move |request| {
                        handle_request(router.clone(), authority.clone(), request).boxed()
                    };
                    tunnel::serve(Box::new(connection), Box::new(handler), changed).await;
                    (delay, warned) = (MIN_RETRY_DELAY, None);
                    tokio::time::sleep(delay).await;
                }
                Err(error) => {
                    // Other errors are left to the session to report, and a master of an earlier
                    // release responds with 404.
                    let warning = match &error {
                        Error::Refused { status, .. } if *status == StatusCode::FORBIDDEN => {
                            Some("the gateway refused this scheduler")
                        }
                        error if tepui_tls::is_tls_failure(error) => Some(
                            "TLS to the gateway failed; check --tls_ca_file and the certificates",
                        ),
                        _ => None,
                    };
                    let error = format!("{:#}", anyhow::Error::new(error));
                    match warning.filter(|it| warned != Some(*it)) {
                        Some(warning) => tracing::warn!(error, "{warning}"),
                        None => tracing::debug!(error, "cannot connect to the gateway"),
                    }
                    warned = warning.or(warned);
                    delay = tokio::select! {
                        () = tokio::time::sleep(delay) => (delay * 2).min(MAX_RETRY_DELAY),
                        () = changed => MIN_RETRY_DELAY,
                    };
                }
            }
        }
    }

    async fn open(&self, framework: &str) -> Result<tepui_operator_api::Upgraded, Error> {
        let cluster = leading_master_first(&self.cluster, &self.handle);
        let (path, query) = (format!("/{}", tunnel::ROUTE), [("framework", framework)]);
        cluster.upgrade(&path, &query, tunnel::PROTOCOL).await
    }
}

/// Returns a client that tries the leading master first, which may not be among those configured at
/// startup.
pub(super) fn leading_master_first<S: SendScheduler>(
    cluster: &Api,
    handle: &SchedulerHandle<S>,
) -> Api {
    match handle.master() {
        Some(it) if it.hostname().contains(':') => {
            cluster.first(format!("[{}]:{}", it.hostname(), it.port))
        }
        Some(it) => cluster.first(format!("{}:{}", it.hostname(), it.port)),
        None => cluster.clone(),
    }
}

/// Returns why the caller is not admitted, as a value of [`tunnel::REFUSAL_HEADER`].
fn refusal(authority: &BasicAuthenticator, caller: &Caller) -> Option<&'static str> {
    let (accounts, principal) = (authority.credentials(), caller.identity.principal.as_ref());
    let has_account = principal.is_some_and(|it| accounts.secret(it.as_str()).is_some());
    match authority.is_enabled() {
        // The handlers apply the caller's grants.
        _ if caller.directory_version.is_some() => None,
        true => (!has_account && !caller.is_operator).then_some(tunnel::NO_ACCOUNT),
        false => (!caller.may_register).then_some(tunnel::NOT_PERMITTED),
    }
}

/// Returns whether a path reads the cluster with the scheduler's account, which would bypass the
/// caller's ACLs. The scheduler's own endpoints are its own data.
fn is_cluster_read(path: &str) -> bool {
    let path = path.strip_prefix("/tepui/v1/");
    path.is_some_and(|it| it != cluster_proxy::ENDPOINTS_PATH && cluster_proxy::is_proxied_path(it))
}

async fn handle_request(
    router: Router,
    authority: Reloadable<BasicAuthenticator>,
    mut request: Request,
) -> Response {
    let caller = Caller::take(request.headers_mut());
    if let Some(refusal) = refusal(&authority.current(), &caller) {
        let mut response = respond::empty(StatusCode::FORBIDDEN);
        let refusal = HeaderValue::from_static(refusal);
        let headers = response.headers_mut();
        headers.insert(tunnel::REFUSAL_HEADER, refusal);
        return response;
    }
    if is_cluster_read(request.uri().path()) {
        let reason = "this path is not served through the gateway; request it from the master, \
                      without /service/NAME\n";
        return respond::text(StatusCode::NOT_FOUND, reason);
    }
    if let Some(principal) = &caller.identity.principal {
        // For `whoami`, which reads only headers.
        set_verified_principal(request.headers_mut(), principal);
    }
    // A request on the scheduler's own port cannot carry an extension.
    request.extensions_mut().insert(caller);
    let response = router.oneshot(request).await;
    response.unwrap_or_else(|never| match never {})
}
