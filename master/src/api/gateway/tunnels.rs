//! The leader's end of the [tunnels](tepui_service::tunnel) that built-in schedulers open.

use super::{
    Refusal, ServiceRequest, Upstream,
    names::{Kind, Service},
};
use crate::api::context::AppContext;
use axum::{body::Body, response::Response};
use http::{HeaderValue, StatusCode, Uri, header};
use hyper::{client::conn::http2::SendRequest, upgrade::OnUpgrade};
use hyper_util::rt::TokioIo;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tepui_service::{
    http::{
        api_error::ApiError,
        body::HttpRejection,
        respond,
        routing::{RoutedRequest, query_param},
    },
    security::audit,
    tunnel::{self, Caller},
};
use tokio::{
    sync::{Semaphore, watch},
    time::timeout,
};

/// How long a request waits for a tunnel. A failover after a process exits takes less.
const TUNNEL_WAIT: Duration = Duration::from_secs(5);
/// Maximum number of tunnels on which one request is tried.
const MAX_ATTEMPTS: usize = 3;

#[derive(Debug)]
struct Tunnel {
    sender: SendRequest<Body>,
    /// Without a permit, a request would wait for some stream to end.
    permits: Arc<Semaphore>,
}

/// The open tunnels, by framework ID.
#[derive(Debug, Default)]
pub(super) struct Tunnels(watch::Sender<BTreeMap<String, Arc<Tunnel>>>);

impl Tunnels {
    pub(super) fn is_open(&self, framework: &str) -> bool {
        let tunnels = self.0.borrow();
        let tunnel = tunnels.get(framework);
        tunnel.is_some_and(|it| !it.sender.is_closed())
    }

    /// Waits until the framework has another tunnel, or none. A request that the scheduler has
    /// abandoned can replace `tunnel` and close again before this task wakes up.
    async fn replaced(&self, framework: &str, tunnel: &Arc<Tunnel>) {
        let mut tunnels = self.0.subscribe();
        let is_other = |it: &Arc<Tunnel>| !Arc::ptr_eq(it, tunnel);
        // Cannot fail, since `self` owns the sender.
        let _ = tunnels
            .wait_for(|all| all.get(framework).is_none_or(is_other))
            .await;
    }

    /// Waits until a framework has a tunnel other than `previous`.
    async fn wait_for_other(&self, framework: &str, previous: Option<&Arc<Tunnel>>) -> Arc<Tunnel> {
        let mut tunnels = self.0.subscribe();
        loop {
            let current = tunnels.borrow_and_update().get(framework).cloned();
            match current {
                Some(it) if !previous.is_some_and(|old| Arc::ptr_eq(old, &it)) => return it,
                // Cannot fail, since `self` owns the sender.
                _ => drop(tunnels.changed().await),
            }
        }
    }
}

/// Handles a scheduler's request for a tunnel.
pub(in crate::api) async fn handle_open(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let (mut parts, client) = (request.parts, request.client);
    respond::check_method(&parts.method, "GET")?;
    app.redirect_if_follower(&parts).await?;
    // Subscribed before the snapshot, which fails if the term has already ended.
    let mut term = app.shared.subscribe_fence();
    let protocol = parts.headers.get(header::UPGRADE);
    let is_tunnel = protocol.is_some_and(|it| it == tunnel::PROTOCOL);
    let upgrade = parts.extensions.remove::<OnUpgrade>().filter(|_| is_tunnel);
    let id = query_param(parts.uri.query(), "framework");
    let (upgrade, id) = upgrade.zip(id).ok_or_else(|| {
        ApiError::bad_request("expected ?framework=ID and 'Upgrade: tepui-tunnel' over HTTP/1.1\n")
    })?;
    let view = app.snapshot().await?;
    let record = view.state().framework_by_str(&id);
    let record = record.filter(|it| !it.completed && Service::new(it).kind() != Kind::Other);
    let record = record.ok_or_else(|| {
        let reason = format!("no built-in scheduler is registered with the framework ID {id:?}\n");
        ApiError::new(StatusCode::NOT_FOUND, reason)
    })?;
    // If frameworks do not authenticate, any client could subscribe with this ID as well.
    let principal = client.principal.as_ref();
    let is_owner = principal.is_none_or(|it| it.as_str() == record.principal);
    let reason =
        "the framework belongs to another principal; use the account that it subscribes with";
    let outcome = is_owner.then_some(()).ok_or(reason);
    audit::record(&client, format_args!("TUNNEL of framework {id}"), outcome);
    outcome.map_err(|it| ApiError::new(StatusCode::FORBIDDEN, it))?;
    tokio::spawn(async move {
        let Ok(io) = upgrade.await else { return };
        let Ok((sender, connection)) = tunnel::connect(Box::new(TokioIo::new(io))).await else {
            return;
        };
        let permits = Arc::new(Semaphore::new(tunnel::MAX_REQUESTS as usize));
        let (tunnel, tunnels) = (Arc::new(Tunnel { sender, permits }), &app.gateway.tunnels);
        tunnels
            .0
            .send_modify(|all| drop(all.insert(id.clone(), tunnel.clone())));
        tokio::select! {
            () = connection => {}
            // The scheduler has a new leader, and the old one may hang.
            () = tunnels.replaced(&id, &tunnel) => {}
            _ = term.changed() => {}
            () = app.stop.stopped() => {}
        }
        tunnels
            .0
            .send_modify(|all| all.retain(|_, it| !Arc::ptr_eq(it, &tunnel)));
    });
    let mut response = respond::empty(StatusCode::SWITCHING_PROTOCOLS);
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static(tunnel::PROTOCOL));
    Ok(response)
}

/// Sends a request through a scheduler's tunnel. If the tunnel fails, a read is repeated on the
/// next one, and a write only if the scheduler certainly did not handle it.
pub(super) async fn send(
    app: &AppContext,
    service: &Service<'_>,
    caller: &Caller,
    uri: &Uri,
    request: &ServiceRequest,
) -> Result<Upstream, Refusal> {
    let (name, id) = (service.name, &service.record.framework_id);
    let mut failed = None;
    for _ in 0..MAX_ATTEMPTS {
        let next = app.gateway.tunnels.wait_for_other(id, failed.as_ref());
        let Ok(tunnel) = timeout(TUNNEL_WAIT, next).await else {
            break;
        };
        let permit = tunnel.permits.clone().try_acquire_owned().map_err(|_| {
            let limit = tunnel::MAX_REQUESTS;
            Refusal::Unavailable(format!(
                "{limit} requests to {name:?} are already in progress; try again later"
            ))
        })?;
        let mut outgoing = request.for_framework(uri);
        caller.write(outgoing.headers_mut());
        let mut sender = tunnel.sender.clone();
        match sender.try_send_request(outgoing).await {
            Ok(response) => return Ok((response, Box::new(permit))),
            Err(error) if tunnel::was_turned_away(error.error()) => failed = Some(tunnel),
            Err(error) if request.is_write() && error.message().is_none() => {
                let cause = tepui_errors::chain(&error.into_error());
                return Err(Refusal::failed("the scheduler", &cause));
            }
            Err(_) => failed = Some(tunnel),
        }
    }
    Err(Refusal::Unavailable(format!(
        "the scheduler {name:?} (framework {id}) is not connected to the leading master: start it, \
         or check its log; if it now runs under another framework ID, tear down this framework"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn a_tunnel_ends_even_if_its_replacement_is_already_gone() {
        let tunnels = Tunnels::default();
        let open = async || {
            let (io, _) = tokio::io::duplex(1);
            let (sender, _) = tunnel::connect(Box::new(io)).await.unwrap();
            let permits = Arc::new(Semaphore::new(1));
            let tunnel = Arc::new(Tunnel { sender, permits });
            let all = BTreeMap::from([("jobs".to_owned(), tunnel.clone())]);
            tunnels.0.send_replace(all);
            tunnel
        };
        let first = open().await;
        let mut replaced = Box::pin(tunnels.replaced("jobs", &first));
        assert!(replaced.as_mut().now_or_never().is_none());
        open().await;
        tunnels.0.send_modify(BTreeMap::clear);
        assert!(replaced.now_or_never().is_some());
    }
}
