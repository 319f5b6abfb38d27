//! Reads from an agent: on its own port, or through the masters if that is unreachable or rejects the
//! credentials.

use crate::{
    commands::{agent, archive},
    lists::{
        columns::AGENTS,
        pages::{ListQuery, quote_value},
    },
};
use anyhow::{Context as _, Result, bail};
use futures_util::TryStreamExt as _;
use std::{
    io::{self, Read},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use tepui_operator_api::{Api, Error, Response, StatusCode, text};
use tokio_util::io::{StreamReader, SyncIoBridge};

/// Header that marks a response proxied by a master as coming from the agent.
const AGENT_HEADER: &str = "tepui-agent";
/// A download fails much sooner if no data arrives.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The agent on which a task runs.
#[derive(Debug, Clone, Default)]
pub(crate) struct AgentLocation {
    /// The agent ID.
    pub(crate) agent: String,
    /// The agent's address (`host:port`).
    pub(crate) address: String,
    /// Whether it is known not to answer, so that the masters read from the archive instead.
    pub(crate) is_absent: bool,
}

impl AgentLocation {
    /// Stands for the archive.
    pub(crate) fn archive() -> AgentLocation {
        AgentLocation {
            agent: tepui_archive::api::AGENT_ID.to_owned(),
            address: "of the archive".to_owned(),
            is_absent: true,
        }
    }

    /// Asks the masters for the agent's address.
    pub(crate) async fn look_up(api: &Api, agent: &str) -> Result<AgentLocation> {
        let query = ListQuery {
            path: AGENTS.path,
            filter: format!("id={}", quote_value(agent)),
            ..ListQuery::default()
        };
        let rows = query.fetch_all(api).await?;
        let row = rows.iter().find(|row| text(row, "id") == agent);
        let is_lost = row.is_none_or(|row| agent::is_lost(row) || row["state"] == "gone");
        let is_absent = is_lost && archive::is_set(api).await;
        if row.is_none() && is_absent {
            return Ok(AgentLocation::archive());
        }
        let row = row.with_context(|| {
            format!("agent {agent} is no longer registered, so the task's logs are unavailable")
        })?;
        Ok(AgentLocation {
            agent: agent.to_owned(),
            address: text(row, "address").to_owned(),
            is_absent,
        })
    }
}

/// An agent has answered a download with an error.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) status: StatusCode,
    message: String,
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.message.trim() {
            "" => write!(f, "{}; the agent may need an upgrade", self.status),
            message => f.write_str(message),
        }
    }
}

impl std::error::Error for Refusal {}

#[derive(Debug)]
pub(crate) struct AgentClient {
    pub(super) api: Api,
    pub(super) location: AgentLocation,
    /// Whether the agent's own port cannot be used.
    via_master: AtomicBool,
}

impl AgentClient {
    pub(crate) fn new(api: &Api, location: AgentLocation) -> AgentClient {
        AgentClient {
            api: api.clone(),
            via_master: AtomicBool::new(location.is_absent),
            location,
        }
    }

    /// Returns the agent's response, whatever its status.
    pub(super) async fn get(
        &self,
        path: &str,
        query: &[(&str, &str)],
        timeout: Duration,
    ) -> Result<Response> {
        if let Some(response) = self.get_directly(path, query, timeout).await? {
            return Ok(response);
        }
        let response = self.get_via_master(path, query, timeout).await;
        self.via_master.store(response.is_ok(), Relaxed);
        response
    }

    /// Makes the next request go through the masters, if that can find a deleted sandbox in the archive.
    pub(super) async fn fall_back_to_archive(&self) -> bool {
        let may_help = !self.via_master.load(Relaxed) && archive::is_set(&self.api).await;
        self.via_master.fetch_or(may_help, Relaxed);
        may_help
    }

    /// Returns the body of a successful response, for a blocking thread to read.
    ///
    /// # Errors
    /// The agent cannot be reached, or there is a [`Refusal`].
    pub(crate) async fn download(
        &self,
        route: &str,
        query: &[(&str, &str)],
    ) -> Result<impl Read + Send + use<>> {
        let path = format!("/{route}");
        let mut response = self.get(&path, query, DOWNLOAD_TIMEOUT).await?;
        if response.status() == StatusCode::NOT_FOUND && self.fall_back_to_archive().await {
            response = self.get(&path, query, DOWNLOAD_TIMEOUT).await?;
        }
        let status = response.status();
        if !status.is_success() {
            let message = response.text().await?;
            bail!(Refusal { status, message });
        }
        let chunks = response.bytes_stream().map_err(io::Error::other);
        Ok(SyncIoBridge::new(Box::pin(StreamReader::new(chunks))))
    }

    /// Returns `None` if the request has to go through a master.
    pub(super) async fn get_directly(
        &self,
        path: &str,
        query: &[(&str, &str)],
        timeout: Duration,
    ) -> Result<Option<Response>> {
        if self.via_master.load(Relaxed) {
            return Ok(None);
        }
        let address = &self.location.address;
        match self.api.agent(address, path, query, timeout).await {
            Err(error) if needs_proxy(&error) => Ok(None),
            response => Ok(Some(response?)),
        }
    }

    /// Returns the agent's response, or the master's if that denies access.
    pub(super) async fn get_via_master(
        &self,
        path: &str,
        query: &[(&str, &str)],
        timeout: Duration,
    ) -> Result<Response> {
        let AgentLocation { agent, address, .. } = &self.location;
        let path = format!("/tepui/v1/agents/{agent}{path}");
        let failure = || format!("cannot read from agent {address} through the masters");
        let response = self.api.read(&path, query, "*/*", timeout).await;
        let response = response.with_context(failure)?;
        let is_from_agent = response.headers().contains_key(AGENT_HEADER);
        if is_from_agent || response.status() == StatusCode::FORBIDDEN {
            return Ok(response);
        }
        // Any other response from the master describes a proxy failure, not the task.
        bail!("{}: {}", failure(), response.text().await?.trim())
    }
}

/// Returns whether a direct request to an agent failed in a way that a master's proxy avoids.
fn needs_proxy(error: &Error) -> bool {
    error.is_unauthorized() || matches!(error, Error::Connection(cause) if cause.is_connect())
}
