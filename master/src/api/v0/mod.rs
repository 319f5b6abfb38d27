//! The v0 (libprocess) protocol for schedulers. Each registered scheduler has an ordinary
//! subscription, so the state machine sees only v1 calls and events.
//!
//! A well-formed message gets 202 even if it is dropped, as in Mesos: some drivers abort on any
//! other status, and all repeat their registration until a leader answers it.

mod authentication;
mod session;

use crate::api::{context::AppContext, scheduler_http::validate_call};
use authentication::Authentications;
use axum::{extract::Request, response::Response};
use http::StatusCode;
use session::{Registration, Sessions};
use std::{net::IpAddr, sync::Arc};
use tepui_libprocess::{
    Callback, Envelope, LinkLimits, Message, Pid,
    scheduler::{self, MASTER_ACTOR, SchedulerRequest},
};
use tepui_master_machine::model::{Principal, call::Call};
use tepui_service::{
    http::{
        api_error::ApiError,
        body::{HttpRejection, MAX_BODY},
        respond,
    },
    observability::log_throttle::LogThrottle,
    security::{access::ClientIdentity, audit},
};

/// Maximum size of a message from a client that must authenticate and has not.
const MAX_UNAUTHENTICATED_BYTES: usize = 256 << 10;

/// A client's PID and the address that its connections come from. A message with the same PID from
/// another address belongs to another client.
type ClientKey = (Pid, IpAddr);

/// The state of the v0 protocol on a master.
#[derive(Debug)]
pub(super) struct V0Api {
    app: Arc<AppContext>,
    links: LinkLimits,
    sessions: Sessions,
    authentications: Authentications,
    log_throttle: LogThrottle,
}

impl V0Api {
    pub(super) fn new(app: Arc<AppContext>) -> Arc<V0Api> {
        Arc::new(V0Api {
            app,
            links: LinkLimits::default(),
            sessions: Sessions::default(),
            authentications: Authentications::default(),
            log_throttle: LogThrottle::default(),
        })
    }

    /// Handles a request that carries a v0 message.
    pub(super) async fn handle(self: Arc<Self>, request: Request) -> Response {
        // A driver may exit right after its last message, which must not cancel the handling.
        respond::optional(match tokio::spawn(self.receive(request)).await {
            Ok(Ok(())) => respond::empty(StatusCode::ACCEPTED),
            Ok(Err(rejection)) => *rejection,
            Err(_) => respond::empty(StatusCode::INTERNAL_SERVER_ERROR),
        })
    }

    async fn receive(self: Arc<Self>, request: Request) -> Result<(), HttpRejection> {
        // Most drivers ignore responses, so refusals are logged too.
        let refuse = |error: ApiError| {
            self.warn("refused a v0 message", &error.message);
            HttpRejection::from(error)
        };
        if !self.app.settings.flags.enable_v0_api {
            return Err(refuse(tepui_libprocess::disabled("master")));
        }
        let envelope = Envelope::parse(&request).map_err(|it| refuse(it.into()))?;
        if envelope.actor != MASTER_ACTOR {
            return Err(Box::new(respond::not_found()));
        }
        let key = (envelope.from.clone(), envelope.peer.ip());
        let limit = if self.requires_authentication() && self.principal(&key).is_none() {
            MAX_UNAUTHENTICATED_BYTES
        } else {
            MAX_BODY
        };
        let (parts, body) = request.into_parts();
        let request = envelope.read(body, limit, scheduler::to_request).await?;
        let is_leading = self.app.shared.is_leading();
        self.app.v0_counters.count(&envelope.name, is_leading);
        let result = match request {
            _ if !is_leading => {
                let problem = "this master is not the leader; give the scheduler a zk:// URL";
                self.warn("dropped a v0 message", problem);
                Ok(())
            }
            SchedulerRequest::Authenticate(scheduler) => self.start_authentication(key, scheduler),
            SchedulerRequest::AuthenticationStart => {
                self.send_challenge(&key);
                Ok(())
            }
            SchedulerRequest::AuthenticationStep(response) => {
                self.check_response(&key, envelope.peer, &parts.extensions, &response);
                Ok(())
            }
            SchedulerRequest::Subscribe { call, failover } => match validate_call(*call, None) {
                Ok((_, Call::Subscribe(subscribe))) => {
                    let client = ClientIdentity::new(self.principal(&key), &parts.extensions);
                    let registration = Registration {
                        client,
                        subscribe,
                        failover,
                    };
                    self.register_if_authenticated(key, registration)
                }
                other => other.map(drop),
            },
            SchedulerRequest::Call(call) => match validate_call(*call, None) {
                Ok((Some(framework_id), call)) => {
                    let inflow = self.sessions.inflow(&key);
                    inflow.handle(self.submit(&key, framework_id, call)).await
                }
                other => other.map(drop),
            },
        };
        result.map_err(refuse)
    }

    fn register_if_authenticated(
        self: &Arc<Self>,
        key: ClientKey,
        registration: Registration,
    ) -> Result<(), ApiError> {
        let client = &registration.client;
        if self.requires_authentication() && client.principal.is_none() {
            let reason = "this master requires authentication: give the driver a credential";
            audit::record(client, "SUBSCRIBE", Err(reason));
            return self.send_once(&key, scheduler::error(reason));
        }
        if self.app.is_quarantined(client.principal.as_ref()) {
            return Ok(());
        }
        self.register(key, registration)
    }

    fn requires_authentication(&self) -> bool {
        let flags = &self.app.settings.flags;
        flags.credentials.is_some() || self.app.settings.authenticator.current().is_enabled()
    }

    /// Returns the principal that a client has authenticated as, if its account still exists.
    fn principal(&self, key: &ClientKey) -> Option<Principal> {
        let principal = self.authentications.principal(key);
        let principal = principal.or_else(|| self.sessions.principal(key))?;
        let accounts = self.app.settings.authenticator.current();
        accounts.credentials().secret(principal.as_str())?;
        Some(principal)
    }

    /// Returns the PID that this master advertises. Drivers ignore messages from any other.
    fn own_pid(&self) -> std::io::Result<Pid> {
        let info = &self.app.settings.machine.master_info;
        info.pid().parse().map_err(std::io::Error::other)
    }

    fn reserve_callback(&self, (pid, peer): &ClientKey) -> Result<Callback, ApiError> {
        let networks = &self.app.settings.flags.v0_callback_networks;
        self.links.reserve(networks, *peer, pid)
    }

    /// Sends a message to a client that has no session, in the background.
    fn send_once(self: &Arc<Self>, key: &ClientKey, message: Message) -> Result<(), ApiError> {
        let (api, callback) = (self.clone(), self.reserve_callback(key)?);
        tokio::spawn(async move {
            let mut link = callback.connect(&api.own_pid()?).await?;
            link.send(&message).await?;
            link.close().await;
            std::io::Result::Ok(())
        });
        Ok(())
    }

    /// Logs a rate-limited warning, because any client can cause it at will.
    fn warn(&self, what: &'static str, problem: &str) {
        if let Some(times) = self.log_throttle.record(what) {
            tracing::warn!(problem = problem.trim_end(), times, "{what}");
        }
    }
}
