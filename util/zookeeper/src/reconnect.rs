//! Keeps a ZooKeeper session alive across lost connections.

use super::{
    session::{Error, SessionKey, ZkSession},
    url::ZkUrl,
};
use std::time::Duration;

/// Initial delay between two passes over the server list.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// Must stay well below the session timeout, or a brief server outage would expire the session.
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// Opens connections that resume the same session until it expires.
pub(super) struct SessionConnector {
    url: ZkUrl,
    session_timeout: Duration,
    key: SessionKey,
    /// Index of the server that was tried last.
    server_index: usize,
    failure_logged: bool,
}

impl SessionConnector {
    pub(super) fn new(url: ZkUrl, session_timeout: Duration) -> SessionConnector {
        SessionConnector {
            url,
            session_timeout,
            key: SessionKey::default(),
            server_index: std::process::id() as usize,
            failure_logged: false,
        }
    }

    /// Connects to one of the servers, retrying indefinitely with exponential backoff.
    pub(super) async fn connect(&mut self) -> ZkSession {
        let mut backoff = INITIAL_BACKOFF;
        loop {
            for _ in 0..self.url.servers.len() {
                self.server_index = (self.server_index + 1) % self.url.servers.len();
                let server = self.url.servers[self.server_index].clone();
                match self.try_connect(&server).await {
                    Ok(session) => {
                        self.key = session.key.clone();
                        self.failure_logged = false;
                        tracing::info!(server, session = self.key.id, "connected to ZooKeeper");
                        return session;
                    }
                    Err(error) => self.log_failure(&server, &error),
                }
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    async fn try_connect(&mut self, server: &str) -> Result<ZkSession, Error> {
        let credentials = self.url.credentials.as_deref();
        let result = ZkSession::open(server, self.session_timeout, &self.key, credentials).await;
        match result {
            Err(Error::Expired) if self.key.id != 0 => {
                tracing::info!(session = self.key.id, "the ZooKeeper session has expired");
                self.key = SessionKey::default();
                ZkSession::open(server, self.session_timeout, &self.key, credentials).await
            }
            result => result,
        }
    }

    fn log_failure(&mut self, server: &str, error: &Error) {
        // Log only the first of consecutive failures.
        if !std::mem::replace(&mut self.failure_logged, true) {
            let error = tepui_errors::chain(error);
            tracing::warn!(server, error, "cannot connect to ZooKeeper; retrying");
        }
    }
}
