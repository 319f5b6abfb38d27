//! A session over lost connections.

use super::{
    session::{Error, SessionKey, ZkSession},
    url::ZkUrl,
};
use std::time::Duration;

/// Between two rounds over all servers.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
/// Well below a session's time-out, or a server that was away for a moment would cost the
/// session.
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// Keeps a session: each connection goes on with it as long as the servers know it.
pub(super) struct SessionConnector {
    url: ZkUrl,
    session_timeout: Duration,
    key: SessionKey,
    /// The server that was tried last.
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

    /// A connection, however long it takes.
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
        // Once in a row is enough for the log.
        if !std::mem::replace(&mut self.failure_logged, true) {
            let error = tepui_errors::chain(error);
            tracing::warn!(server, error, "cannot connect to ZooKeeper; retrying");
        }
    }
}
