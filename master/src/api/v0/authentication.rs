//! CRAM-MD5 exchanges with v0 schedulers, and the principals that they have proven.

use super::{ClientKey, V0Api};
use http::Extensions;
use parking_lot::Mutex;
use std::{
    collections::{HashMap, VecDeque},
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_libprocess::{
    Callback, Message, Pid,
    cram_md5::{self, Challenge, ChallengeResponse},
};
use tepui_master_machine::model::Principal;
use tepui_service::{
    http::api_error::ApiError,
    security::{access::ClientIdentity, accounts, audit},
};
use tokio::sync::mpsc;

/// How long a scheduler has to register after it has authenticated.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum number of schedulers that have authenticated but not registered.
const MAX_UNREGISTERED: usize = 4096;

/// The exchanges in progress, and the results that no session has taken over yet.
#[derive(Debug, Default)]
pub(super) struct Authentications {
    /// By authenticating actor. Each holds a link, which bounds their number.
    exchanges: Mutex<HashMap<ClientKey, Exchange>>,
    /// Oldest first.
    proven: Mutex<VecDeque<(ClientKey, Principal, Instant)>>,
}

#[derive(Debug)]
struct Exchange {
    /// The scheduler on whose behalf the actor authenticates.
    scheduler: Pid,
    challenge: Challenge,
    /// Dropping it closes the link.
    replies: mpsc::Sender<Message>,
}

impl Authentications {
    /// Returns the principal that a scheduler has recently proven.
    pub(super) fn principal(&self, scheduler: &ClientKey) -> Option<Principal> {
        let mut proven = self.proven.lock();
        while proven
            .front()
            .is_some_and(|it| it.2.elapsed() > REGISTRATION_TIMEOUT)
        {
            proven.pop_front();
        }
        let found = proven.iter().find(|it| it.0 == *scheduler);
        found.map(|it| it.1.clone())
    }

    /// Forgets a proof, so that a later process with the same PID cannot use it.
    pub(super) fn forget(&self, scheduler: &ClientKey) {
        self.proven.lock().retain(|it| it.0 != *scheduler);
    }

    fn remember(&self, scheduler: ClientKey, principal: Principal) {
        self.forget(&scheduler);
        let mut proven = self.proven.lock();
        if proven.len() >= MAX_UNREGISTERED {
            proven.pop_front();
        }
        proven.push_back((scheduler, principal, Instant::now()));
    }
}

impl V0Api {
    /// Starts an exchange with the actor `key`, replacing any earlier one.
    pub(super) fn start_authentication(
        self: &Arc<Self>,
        key: ClientKey,
        scheduler: Pid,
    ) -> Result<(), ApiError> {
        let callback = self.reserve_callback(&key)?;
        // Room for the challenge and the outcome.
        let (replies, receiver) = mpsc::channel(2);
        let exchange = Exchange {
            scheduler,
            challenge: Challenge::new(rand::random()),
            replies,
        };
        self.authentications
            .exchanges
            .lock()
            .insert(key.clone(), exchange);
        let api = self.clone();
        tokio::spawn(async move {
            let timeout = api.app.settings.flags.authentication_v0_timeout;
            let result = tokio::time::timeout(timeout, api.send_replies(&callback, receiver)).await;
            if let Err(error) = result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                let problem = format!("{}: {error}", key.0);
                api.warn("cannot complete a v0 authentication", &problem);
            }
            api.authentications
                .exchanges
                .lock()
                .retain(|_, it| !it.replies.is_closed());
        });
        Ok(())
    }

    async fn send_replies(
        &self,
        callback: &Callback,
        mut replies: mpsc::Receiver<Message>,
    ) -> io::Result<()> {
        let mut link = callback.connect(&self.own_pid()?).await?;
        link.send(&cram_md5::mechanisms()).await?;
        while let Some(reply) = replies.recv().await {
            link.send(&reply).await?;
        }
        link.close().await;
        Ok(())
    }

    pub(super) fn send_challenge(&self, key: &ClientKey) {
        if let Some(exchange) = self.authentications.exchanges.lock().get(key) {
            // The queue is full only if the client repeats its request.
            let _ = exchange.replies.try_send(exchange.challenge.to_message());
        }
    }

    /// Ends an exchange. Without accounts, any response is accepted and proves no principal, as in
    /// the v1 API.
    pub(super) fn check_response(
        &self,
        key: &ClientKey,
        peer: SocketAddr,
        extensions: &Extensions,
        ChallengeResponse { principal, digest }: &ChallengeResponse,
    ) {
        let Some(exchange) = self.authentications.exchanges.lock().remove(key) else {
            return;
        };
        let mut outcome = Ok(true);
        if self.requires_authentication() {
            let authenticator = self.app.settings.authenticator.current();
            let secret = authenticator.credentials().secret(principal);
            let verify = || exchange.challenge.verify(secret, digest);
            outcome = accounts::verify_throttled(extensions, peer, principal, digest, verify)
                .ok_or("too many wrong secrets for this principal from your address; retry later");
            if outcome == Ok(true) {
                let principal = Principal::from(principal.as_str());
                let client = ClientIdentity::new(Some(principal.clone()), extensions);
                audit::record(&client, "v0 authentication", Ok(()));
                let scheduler = (exchange.scheduler, key.1);
                self.authentications.remember(scheduler, principal);
            } else {
                let reason = outcome.err().unwrap_or("unknown principal or wrong secret");
                self.warn("a v0 authentication failed", &format!("{peer}: {reason}"));
            }
        }
        let _ = exchange.replies.try_send(cram_md5::outcome(outcome));
    }
}
