//! The connections that carry the links of no-op agents.

use anyhow::Result;
use futures_util::stream::BoxStream;
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};
use tepui_protocol::link::{AgentMessage, MasterMessage, agent_link_client::AgentLinkClient};
use tepui_service::{http::body::MAX_BODY, links::UpgradedLink};
use tokio::{net::TcpStream, sync::Mutex};
use tokio_stream::{StreamExt, wrappers::ReceiverStream};
use tonic::transport::{Channel, Endpoint};

/// Default number of agents that share one connection to a master. A real agent has its own.
pub(crate) const AGENTS_PER_CONNECTION: usize = 100;

/// Interval at which a master that refuses connections is probed.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// Connections to the masters, shared by groups of agents.
#[derive(Debug)]
pub(crate) struct ConnectionPool {
    /// Indexed by master, then by agent group.
    channels: Vec<Vec<Channel>>,
    masters: Vec<SocketAddr>,
    /// When each master last accepted a probe. Locked by the agent that is probing it.
    listening_at: Vec<Mutex<Instant>>,
    /// Number of agents per group.
    agents_per_connection: usize,
}

impl ConnectionPool {
    /// Creates a pool for `agents` agents. Connections are opened on first use.
    pub(crate) fn new(masters: &[SocketAddr], agents: usize) -> Result<ConnectionPool> {
        ConnectionPool::with_sharing(masters, agents, AGENTS_PER_CONNECTION)
    }

    /// Creates a pool with one connection per master for every `agents_per_connection` agents.
    pub(crate) fn with_sharing(
        masters: &[SocketAddr],
        agents: usize,
        agents_per_connection: usize,
    ) -> Result<ConnectionPool> {
        let groups = if agents_per_connection > 1 {
            agents.div_ceil(agents_per_connection)
        } else {
            0
        };
        let mut channels = Vec::new();
        for master in masters {
            let endpoint = Endpoint::from_shared(format!("http://{master}"))?
                .tcp_nodelay(true)
                .connect_timeout(Duration::from_secs(2));
            channels.push((0..groups).map(|_| endpoint.connect_lazy()).collect());
        }
        Ok(ConnectionPool {
            channels,
            masters: masters.to_vec(),
            listening_at: masters.iter().map(|_| Mutex::new(Instant::now())).collect(),
            agents_per_connection,
        })
    }

    /// Waits until a master accepts connections. One agent probes it for all: the refused attempts
    /// of real agents cost only their own hosts and that of the dead master, but here they would
    /// take the CPU from the masters that are measured.
    pub(super) async fn wait_until_listening(&self, master: usize) {
        let since = Instant::now();
        let mut listening_at = self.listening_at[master].lock().await;
        while *listening_at < since {
            match TcpStream::connect(self.masters[master]).await {
                Ok(_) => *listening_at = Instant::now(),
                Err(_) => tokio::time::sleep(PROBE_INTERVAL).await,
            }
        }
    }

    /// Opens an agent's link to a master. An agent with its own connection uses the same upgraded
    /// HTTP link as a real agent.
    pub(super) async fn open_link(
        &self,
        master: usize,
        agent: usize,
        outgoing: ReceiverStream<AgentMessage>,
    ) -> Result<BoxStream<'static, Result<MasterMessage, String>>> {
        let mut request = tonic::Request::new(outgoing);
        (request.metadata_mut()).insert("authorization", crate::teams::AUTHORIZATION.parse()?);
        let Some(channel) = self.channels[master].get(agent / self.agents_per_connection) else {
            let master = self.masters[master].to_string();
            let (metadata, _, outgoing) = request.into_parts();
            let link = UpgradedLink::open(&master, None, metadata.into_headers()).await?;
            return Ok(link.exchange_messages(outgoing, MAX_BODY));
        };
        let incoming = AgentLinkClient::new(channel.clone())
            .attach(request)
            .await?;
        Ok(Box::pin(
            incoming
                .into_inner()
                .map(|it| it.map_err(|it| it.to_string())),
        ))
    }
}
