//! Raw HTTP requests to a master, for behavior that an HTTP library does not allow.

use anyhow::{Context as _, Result, bail};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use tepui_cli::Context;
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

    /// Builds a request head: the request line, `Host`, `Authorization` if configured, and
    /// `extra_headers`.
    pub(super) fn request_head(&self, request_line: &str, extra_headers: &str) -> String {
        let authorization = self.context.credentials.as_ref().map(|it| {
            let pair = BASE64_STANDARD.encode(format!("{}:{}", it.principal, it.secret));
            format!("Authorization: Basic {pair}\r\n")
        });
        let authorization = authorization.unwrap_or_default();
        format!(
            "{request_line} HTTP/1.1\r\nHost: {}\r\n{authorization}{extra_headers}\r\n",
            self.master
        )
    }
}
