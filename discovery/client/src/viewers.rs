//! `--private_status`: asks the masters whether a client may see the names of all services.
//!
//! A discovery program has no accounts. It passes the client's credentials on in a request that only
//! a viewer of the whole cluster may make.

use crate::{Cluster, Tables};
use anyhow::Result;
use axum::{
    extract::{Request, State},
    http::{
        HeaderMap, HeaderValue, StatusCode,
        header::{AUTHORIZATION, WWW_AUTHENTICATE},
    },
    middleware::Next,
    response::{IntoResponse, Response},
};
use std::{iter::once, sync::Arc, time::Duration};
use tokio::{sync::Semaphore, time::timeout};

/// Every master answers it, also without a leader, and its response is small.
const PATH: &str = "/flags";
const MASTER_TIMEOUT: Duration = Duration::from_secs(2);
/// Half of Prometheus' default timeout.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// Anyone can cause a check, and each takes a connection.
const MAX_CONCURRENT_CHECKS: usize = 8;

/// Why a client is not admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// It has sent no credentials, or wrong ones.
    Unauthenticated,
    /// Its account may not view the whole cluster.
    Forbidden,
    /// No master has given an answer.
    Unavailable,
}

impl IntoResponse for Denial {
    fn into_response(self) -> Response {
        const NEED: &str = "this path needs a token or password of a viewer of the cluster\n";
        match self {
            Denial::Unauthenticated => {
                let challenge = [(WWW_AUTHENTICATE, r#"Basic realm="tepui""#)];
                (StatusCode::UNAUTHORIZED, challenge, NEED).into_response()
            }
            Denial::Forbidden => (StatusCode::FORBIDDEN, NEED).into_response(),
            Denial::Unavailable => {
                let reason = "no master can check the credentials; try again\n";
                (StatusCode::SERVICE_UNAVAILABLE, reason).into_response()
            }
        }
    }
}

/// Admits the viewers of a cluster.
#[derive(Clone, Debug)]
pub struct Viewers {
    http: reqwest::Client,
    scheme: &'static str,
    /// Names the masters.
    tables: Tables,
    checks: Arc<Semaphore>,
}

impl Viewers {
    /// Returns a check with the masters of `tables`.
    ///
    /// # Errors
    /// The cluster's CA file cannot be read.
    pub fn new(cluster: &Cluster, tables: Tables) -> Result<Viewers> {
        tepui_tls::install_crypto();
        let http = reqwest::Client::builder()
            .timeout(MASTER_TIMEOUT)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none());
        let (http, scheme) = match &cluster.state.tls {
            // Without this program's certificate, which a master would take for the client's.
            Some(tls) => {
                let settings = tepui_tls::Client::new(tls.authorities()).settings(&["http/1.1"])?;
                (http.tls_backend_preconfigured(settings), "https")
            }
            None => (http.tls_certs_only([]), "http"),
        };
        Ok(Viewers {
            http: http.build()?,
            scheme,
            tables,
            checks: Arc::new(Semaphore::new(MAX_CONCURRENT_CHECKS)),
        })
    }

    /// Checks the credentials in a request's headers.
    ///
    /// # Errors
    /// Says why the client is not admitted.
    pub async fn check(&self, headers: &HeaderMap) -> Result<(), Denial> {
        let credentials = headers.get(AUTHORIZATION).ok_or(Denial::Unauthenticated)?;
        let answer = timeout(CHECK_TIMEOUT, self.ask_masters(credentials)).await;
        answer.unwrap_or(Err(Denial::Unavailable))
    }

    /// The middleware that lets only viewers through.
    pub async fn admit(State(viewers): State<Viewers>, request: Request, next: Next) -> Response {
        let (head, body) = request.into_parts();
        match viewers.check(&head.headers).await {
            Ok(()) => next.run(Request::from_parts(head, body)).await,
            Err(denial) => denial.into_response(),
        }
    }

    async fn ask_masters(&self, credentials: &HeaderValue) -> Result<(), Denial> {
        let _turn = self.checks.acquire().await;
        let table = self.tables.borrow().clone();
        let masters = table.ok_or(Denial::Unavailable)?.masters;
        let mut addresses = Vec::from_iter(&masters.members);
        addresses.retain(|master| **master != masters.leader);
        for master in once(&masters.leader).chain(addresses) {
            let request = self.http.get(format!("{}://{master}{PATH}", self.scheme));
            let response = request.header(AUTHORIZATION, credentials).send().await;
            match response.map(|response| response.status()) {
                Ok(StatusCode::OK) => return Ok(()),
                Ok(StatusCode::FORBIDDEN) => return Err(Denial::Forbidden),
                Ok(StatusCode::UNAUTHORIZED | StatusCode::TOO_MANY_REQUESTS) => {
                    return Err(Denial::Unauthenticated);
                }
                _ => {}
            }
        }
        Err(Denial::Unavailable)
    }
}
