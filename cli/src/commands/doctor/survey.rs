//! Asks the masters, agents and DNS servers for what `tepui doctor` examines.

use crate::commands::network;
use crate::commands::rows;
use crate::{
    Context,
    commands::scheduler_alerts,
    lists::{ListOptions, columns::AGENTS, pages::get_json},
    time_format,
};
use anyhow::{Result, ensure};
use futures_util::{StreamExt as _, stream};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tepui_operator_api::{Api, text};
use tepui_service::observability::{health, metrics::Metrics};
use tokio::{
    net::{UdpSocket, lookup_host},
    time::timeout,
};

/// The most agents whose metrics and names are examined. Alerts cover all.
const MAX_AGENTS: usize = 1000;
const CONCURRENT_REQUESTS: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(5);
/// A DNS query for the A record of `leader.mesos`.
const LEADER_QUERY: &[u8] = b"\x7e\x91\0\0\0\x01\0\0\0\0\0\0\x06leader\x05mesos\0\0\x01\0\x01";

/// A master or an agent.
#[derive(Debug)]
pub(super) struct Server {
    /// `master` or `agent`.
    pub(super) kind: &'static str,
    pub(super) address: String,
    /// The name under which its host has joined.
    pub(super) host_name: Option<String>,
    /// An agent's ID.
    pub(super) id: Option<String>,
    pub(super) metrics: Result<Metrics, String>,
    /// The least and the most by which its clock can be ahead of this host's.
    pub(super) clock: Option<(f64, f64)>,
}

impl Server {
    pub(super) fn subject(&self) -> String {
        let (kind, address) = (self.kind, &self.address);
        match &self.host_name {
            Some(name) => format!("{kind} {name} ({address})"),
            None => format!("{kind} {address}"),
        }
    }

    /// Sends a GET request to a master itself, or to an agent through the leader.
    pub(super) async fn get(&self, api: &Api, path: &str, query: &[(&str, &str)]) -> Result<Value> {
        let response = match &self.id {
            None => api.agent(&self.address, path, query, TIMEOUT).await?,
            Some(id) => {
                let path = format!("/tepui/v1/agents/{id}{path}");
                api.read(&path, query, "application/json", TIMEOUT).await?
            }
        };
        Ok(tepui_operator_api::error_for_status(response)
            .await?
            .json()
            .await?)
    }

    async fn examine(mut self, api: &Api) -> Server {
        let sent = time_format::now();
        let response = self.get(api, "/metrics/snapshot", &[]).await;
        let metrics = response.and_then(|it| Ok(serde_json::from_value::<Metrics>(it)?));
        let time = metrics.as_ref().ok().and_then(|it| it.get(health::TIME));
        self.clock = time.map(|it| (it - time_format::now(), it - sent));
        self.metrics = metrics.map_err(|it| format!("{it:#}"));
        self
    }
}

/// The responses. One that failed is null, or empty.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) members: Value,
    pub(super) overview: Value,
    /// Those of the masters and the schedulers.
    pub(super) alerts: Vec<tepui_service::observability::alert::Alert>,
    pub(super) hosts: Value,
    pub(super) routes: Value,
    pub(super) networks: Value,
    pub(super) servers: Vec<Server>,
    /// The names of masters and agents that do not resolve on this host.
    pub(super) unresolved: Vec<String>,
    /// The DNS servers that do not respond.
    pub(super) silent_dns: Vec<IpAddr>,
    /// The DNS servers that answer everyone at a public address.
    pub(super) open_resolvers: Vec<IpAddr>,
}

impl Survey {
    pub(super) fn has_leader(&self) -> bool {
        !self.members["leader"].is_null()
    }
}

/// # Errors
/// No master responds, or the caller may not read the whole cluster.
pub(super) async fn take(context: &Context) -> Result<Survey> {
    let api = &context.api()?;
    let members = api.members().await.map_err(|error| {
        let remedy = "check --master, and `systemctl status tepui-master` on the masters' hosts";
        anyhow::Error::from(error).context(remedy)
    })?;
    let mut survey = Survey {
        members,
        ..Survey::default()
    };
    let mut agents = Vec::new();
    if survey.has_leader() {
        survey.hosts = get_if_known(api, "/tepui/v1/hosts").await?;
        survey.networks = get_if_known(api, network::PATH).await?;
        survey.overview = get_json(api, "overview", &[]).await?;
        survey.alerts = scheduler_alerts::fetch_all(api, &survey.overview).await;
        survey.routes = get_json(api, "routes", &[]).await?;
        agents = ListOptions::default()
            .to_query(&AGENTS, false, true)
            .fetch_all(api)
            .await?;
        agents.retain(|it| {
            !matches!(
                text(it, "state"),
                "unreachable" | "disconnected" | "recovering"
            )
        });
        if agents.len() > MAX_AGENTS {
            eprintln!(
                "tepui: reading the metrics of {MAX_AGENTS} of {} agents",
                agents.len()
            );
            agents.truncate(MAX_AGENTS);
        }
    }
    let masters = rows(&survey.members, "masters");
    let server = |kind, row: &Value, id: Option<&str>| Server {
        kind,
        address: text(row, "address").to_owned(),
        host_name: host_name_at(&survey.hosts, text(row, "address")),
        id: id.map(str::to_owned),
        metrics: Ok(Metrics::new()),
        clock: None,
    };
    let servers = masters.iter().filter(|it| it["connected"] == true);
    let servers = servers.map(|it| server("master", it, None));
    let servers = servers.chain(
        agents
            .iter()
            .map(|it| server("agent", it, Some(text(it, "id")))),
    );
    let examined = stream::iter(servers).map(|it| it.examine(api));
    survey.servers = examined.buffered(CONCURRENT_REQUESTS).collect().await;

    let names = masters
        .iter()
        .filter_map(|it| Some(text(it, "address").rsplit_once(':')?.0));
    let names = names.chain(agents.iter().map(|it| text(it, "host")));
    let names: BTreeSet<&str> = names.map(|it| it.trim_matches(['[', ']'])).collect();
    let lookups = stream::iter(names).map(async |name| {
        let found = timeout(TIMEOUT, lookup_host((name, 0))).await;
        (!matches!(found, Ok(Ok(_)))).then(|| name.to_owned())
    });
    let unresolved: Vec<_> = lookups.buffered(CONCURRENT_REQUESTS).collect().await;
    survey.unresolved = unresolved.into_iter().flatten().collect();

    for host in rows(&survey.hosts, "hosts") {
        if rows(host, "components").contains(&"master".into())
            && let Ok(address) = text(host, "address").parse()
            && ask_dns(address).await.is_err()
        {
            survey.silent_dns.push(address);
        }
    }
    survey.open_resolvers = super::open_resolvers::find(&survey.hosts).await;
    Ok(survey)
}

/// Returns the name of the host that has a server's `IP:PORT`.
fn host_name_at(hosts: &Value, address: &str) -> Option<String> {
    let ip = address.parse::<SocketAddr>().ok()?.ip();
    let mut hosts = rows(hosts, "hosts").iter();
    let host = hosts.find(|host| text(host, "address").parse() == Ok(ip))?;
    Some(text(host, "name").to_owned())
}

/// Returns null if the master is too old to have the route.
async fn get_if_known(api: &Api, path: &str) -> Result<Value> {
    match api.master(path, &[]).await {
        Err(tepui_operator_api::Error::Unanswered { status, .. }) if status == 404 => {
            Ok(Value::Null)
        }
        response => Ok(response?),
    }
}

/// Succeeds on any response, since the server may have another domain.
async fn ask_dns(address: IpAddr) -> Result<()> {
    let socket = UdpSocket::bind(if address.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    })
    .await?;
    socket.connect(SocketAddr::new(address, 53)).await?;
    socket.send(LEADER_QUERY).await?;
    let mut response = [0; 512];
    timeout(TIMEOUT, socket.recv(&mut response)).await??;
    ensure!(response[..2] == LEADER_QUERY[..2], "not a DNS server");
    Ok(())
}
