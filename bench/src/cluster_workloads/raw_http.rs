//! Raw HTTP requests to a master, for behavior that an HTTP library does not allow.

use anyhow::{Context as _, Result, bail};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use tepui_cli_connection::Context;
use tepui_test_support::http;
use tepui_tls::stream::{self, Io};

/// One master's address and connection settings.
#[derive(Clone, Debug)]
pub(super) struct MasterEndpoint {
    /// `HOST:PORT`.
    pub(super) master: String,
    /// Client context for the whole cluster.
    pub(super) context: Context,
}

impl MasterEndpoint {
    /// Returns the endpoint of the leading master.
    pub(super) async fn find_leader(context: &Context) -> Result<MasterEndpoint> {
        for master in context.masters() {
            // Each master serves its own metrics; this endpoint does not redirect.
            let master_api = context.api_for(vec![master.clone()])?;
            let metrics = master_api.master("/metrics/snapshot", &[]).await?;
            if metrics["master/elected"].as_f64() == Some(1.0) {
                let context = context.clone();
                return Ok(MasterEndpoint { master, context });
            }
        }
        bail!("none of the masters is the leader")
    }

    /// Opens a connection without sending a request.
    pub(super) async fn connect(&self) -> Result<Box<dyn Io>> {
        let (host, port) = self
            .master
            .rsplit_once(':')
            .context("master address has no port")?;
        let address = (host, port.parse()?);
        let connection = stream::connect(address, self.context.tls.as_ref(), &["http/1.1"]).await;
        connection.with_context(|| self.master.clone())
    }

    /// Builds a request head, adding `Host` and, if configured, `Authorization`.
    pub(super) fn request_head(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
    ) -> String {
        let authorization = self.context.credentials.as_ref().map(|account| {
            let pair = format!("{}:{}", account.principal, account.secret);
            format!("Basic {}", BASE64_STANDARD.encode(pair))
        });
        let mut headers = headers.to_vec();
        headers.extend(
            authorization
                .as_deref()
                .map(|value| ("Authorization", value)),
        );
        http::request_head(&self.master, method, path, &headers)
    }
}
