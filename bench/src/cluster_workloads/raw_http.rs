//! Requests to a master that are written byte by byte, as no library would.

use anyhow::{Context as _, Result, bail};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use tepui_cli::Context;
use tepui_tls::stream::{self, Io};

/// A master, and how it is spoken to.
#[derive(Clone, Debug)]
pub(super) struct Door {
    /// `HOST:PORT`.
    pub(super) master: String,
    /// With the others of its cluster.
    pub(super) reach: Context,
}

impl Door {
    /// That of the master that leads.
    pub(super) async fn of_leader(reach: &Context) -> Result<Door> {
        for master in reach.masters() {
            // Each speaks for itself here; nobody is sent on.
            let own = reach.api_at(vec![master.clone()])?;
            let metrics = own.master("/metrics/snapshot", &[]).await?;
            if metrics["master/elected"].as_f64() == Some(1.0) {
                let reach = reach.clone();
                return Ok(Door { master, reach });
            }
        }
        bail!("none of the masters leads")
    }

    /// A connection on which nothing was said yet.
    pub(super) async fn open(&self) -> Result<Box<dyn Io>> {
        let (host, port) = self.master.rsplit_once(':').context("no port")?;
        let at = (host, port.parse()?);
        let opened = stream::connect(at, self.reach.tls.as_ref(), &["http/1.1"]).await;
        opened.with_context(|| self.master.clone())
    }

    /// A request's first lines, with `more` of them, up to the body.
    pub(super) fn head(&self, first: &str, more: &str) -> String {
        let account = self.reach.credentials.as_ref().map(|it| {
            let pair = BASE64_STANDARD.encode(format!("{}:{}", it.principal, it.secret));
            format!("Authorization: Basic {pair}\r\n")
        });
        let account = account.unwrap_or_default();
        format!(
            "{first} HTTP/1.1\r\nHost: {}\r\n{account}{more}\r\n",
            self.master
        )
    }
}
