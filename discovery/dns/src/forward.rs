//! Forwards queries for other domains, and in a relay also those for the cluster's.

use crate::{
    config::Config,
    message::{Request, Response, Transport},
    names, tcp,
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use hickory_proto::{
    op::{Header, MessageType, Query, ResponseCode},
    serialize::binary::{BinDecodable, BinDecoder},
};
use std::{
    collections::VecDeque,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    net::{TcpStream, UdpSocket},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

/// The queries in flight for each zone. Each holds a socket. The limit also ends a forwarding loop.
const MAX_IN_FLIGHT: usize = 256;

/// How long a query waits for a silent resolver before it goes on to the next.
const TRIAL_PATIENCE: Duration = Duration::from_millis(250);
/// The queries in flight to a silent resolver. Others skip it, so a dead one delays only a few.
const MAX_TRIALS: usize = 16;
/// How long a query waits for one of the cluster's servers before the next is asked too.
const HEDGE_DELAY: Duration = Duration::from_millis(50);

struct Resolver {
    address: SocketAddr,
    /// Whether its last query got no response. The cause may be the name and not the resolver, so it
    /// keeps its place in the order, and any response clears this.
    is_silent: AtomicBool,
    trials: Arc<Semaphore>,
}

/// The resolvers of one zone.
struct Upstream {
    servers: Vec<Resolver>,
    /// Whether the last query failed, so that an outage is logged once.
    is_failing: AtomicBool,
    slots: Arc<Semaphore>,
    /// For the cluster's own servers, which all know the same names: the one that answered last.
    preferred: Option<AtomicUsize>,
}

/// The resolvers of all zones.
pub(crate) struct Forwarder {
    config: Arc<Config>,
    /// The most specific zone comes first. The last one is `""`, which stands for all names.
    zones: Vec<(String, Arc<Upstream>)>,
}

impl Forwarder {
    pub(crate) fn new(config: Arc<Config>) -> Forwarder {
        let zones = config.zone_resolvers.clone().into_iter();
        let zones = zones.chain([(String::new(), config.resolvers.clone())]);
        let resolver = |address| Resolver {
            address,
            is_silent: AtomicBool::new(false),
            trials: Arc::new(Semaphore::new(MAX_TRIALS)),
        };
        let upstream = |zone: &str, servers: Vec<_>| Upstream {
            preferred: (zone == config.domain).then(AtomicUsize::default),
            servers: servers.into_iter().map(resolver).collect(),
            is_failing: AtomicBool::new(false),
            slots: Arc::new(Semaphore::new(MAX_IN_FLIGHT)),
        };
        let mut zones: Vec<_> = zones
            .map(|(zone, servers)| (zone.clone(), Arc::new(upstream(&zone, servers))))
            .collect();
        zones.sort_by_key(|it| std::cmp::Reverse(it.0.len()));
        Forwarder { config, zones }
    }

    pub(crate) fn config(&self) -> &Arc<Config> {
        &self.config
    }

    /// Admits a query for forwarding, or writes the error response to `out`.
    pub(crate) fn admit(
        &self,
        request: Request,
        query: &[u8],
        out: &mut Vec<u8>,
    ) -> Option<Forward> {
        let mut zones = self.zones.iter();
        let zone =
            zones.find(|it| it.0.is_empty() || names::relative(&request.name, &it.0).is_some());
        let upstream = zone
            .map(|it| &it.1)
            .filter(|it| self.config.external_on && !it.servers.is_empty());
        let code = match upstream.map(|it| (it.clone(), it.slots.clone().try_acquire_owned())) {
            None => ResponseCode::Refused,
            Some((_, Err(_))) => ResponseCode::ServFail,
            Some((upstream, Ok(_slot))) => {
                let (query, config) = (query.to_vec(), self.config.clone());
                return Some(Forward {
                    request,
                    query,
                    upstream,
                    config,
                    _slot,
                });
            }
        };
        Response::new(&request, code, &self.config, out).finish();
        None
    }
}

/// Returns whether a response makes it needless to ask another server.
fn is_final(response: &Header) -> bool {
    !matches!(
        response.response_code,
        ResponseCode::ServFail | ResponseCode::Refused
    )
}

/// A query that was admitted for forwarding.
pub(crate) struct Forward {
    request: Request,
    query: Vec<u8>,
    upstream: Arc<Upstream>,
    config: Arc<Config>,
    _slot: OwnedSemaphorePermit,
}

impl Forward {
    /// Asks the resolvers in turn, and returns the response for the client.
    pub(crate) async fn resolve(mut self) -> Vec<u8> {
        // A random ID and a new source port make a response hard to forge, whatever the client's ID.
        let client_id = [self.query[0], self.query[1]];
        self.query[..2].copy_from_slice(&rand::random::<[u8; 2]>());
        let (forward, mut out) = (Arc::new(self), Vec::new());
        let (request, config) = (&forward.request, &forward.config);
        let response = match &forward.upstream.preferred {
            Some(preferred) => forward.ask_any(preferred).await,
            None => forward.ask_all().await,
        };
        if response.is_some() {
            forward.upstream.is_failing.store(false, Relaxed);
        } else if !forward.upstream.is_failing.swap(true, Relaxed) {
            let servers = forward.upstream.servers.iter();
            let servers: Vec<SocketAddr> = servers.map(|server| server.address).collect();
            tracing::warn!(?servers, "no resolver responds");
        }
        match response {
            Some((_, mut response)) if response.len() <= request.limit => {
                response[..2].copy_from_slice(&client_id);
                return response;
            }
            Some((header, _)) => {
                let mut response = Response::new(request, header.response_code, config, &mut out);
                response.set_truncated();
                response.finish();
            }
            None => Response::new(request, ResponseCode::ServFail, config, &mut out).finish(),
        }
        out
    }

    /// Keeps to the configured order, because the first resolver may know names that others do not.
    async fn ask_all(self: &Arc<Self>) -> Option<(Header, Vec<u8>)> {
        let servers = &self.upstream.servers;
        let is_silent = |it: &Resolver| it.is_silent.load(Relaxed);
        let (mut order, mut failure) = (VecDeque::from_iter(0..servers.len()), None);
        let mut unvisited = servers.len();
        while let Some(index) = order.pop_front() {
            unvisited = unvisited.saturating_sub(1);
            let mut later = servers.iter().rev().take(unvisited);
            let response = if is_silent(&servers[index]) && later.any(|it| !is_silent(it)) {
                let response = self.try_briefly(index).await;
                // It gets the full time if all others fail.
                order.extend(response.is_none().then_some(index));
                response
            } else {
                self.ask_and_note(index).await
            };
            let Some(response) = response else { continue };
            if is_final(&response.0) {
                return Some(response);
            }
            failure = Some(response);
        }
        failure
    }

    /// Asks servers that know the same names, and takes the first answer. A server that dies delays
    /// only the queries in flight, and only by [`HEDGE_DELAY`].
    async fn ask_any(&self, preferred: &AtomicUsize) -> Option<(Header, Vec<u8>)> {
        let (first, count) = (preferred.load(Relaxed), self.upstream.servers.len());
        let mut unasked = (first..count).chain(0..first);
        let ask = |index| async move { (index, self.ask_and_note(index).await) };
        let (mut pending, mut failure) = (FuturesUnordered::new(), None);
        loop {
            pending.extend(unasked.next().map(ask));
            match timeout(HEDGE_DELAY, pending.next()).await {
                Ok(Some((index, Some(response)))) if is_final(&response.0) => {
                    preferred.store(index, Relaxed);
                    return Some(response);
                }
                Ok(Some((_, response))) => failure = response.or(failure),
                Ok(None) => return failure,
                Err(_) => {}
            }
        }
    }

    /// Asks a silent resolver. The trial goes on in the background, so a late response still counts.
    async fn try_briefly(self: &Arc<Self>, index: usize) -> Option<(Header, Vec<u8>)> {
        let trials = self.upstream.servers[index].trials.clone();
        let (permit, forward) = (trials.try_acquire_owned().ok()?, self.clone());
        let trial = tokio::spawn(async move {
            let _permit = permit;
            forward.ask_and_note(index).await
        });
        timeout(TRIAL_PATIENCE, trial).await.ok()?.ok()?
    }

    async fn ask_and_note(&self, index: usize) -> Option<(Header, Vec<u8>)> {
        let server = &self.upstream.servers[index];
        let patience = Duration::from_secs(self.config.timeout.into());
        let response = timeout(patience, self.ask(server.address)).await;
        let response = response.ok().and_then(Result::ok);
        server.is_silent.store(response.is_none(), Relaxed);
        response
    }

    async fn ask(&self, server: SocketAddr) -> io::Result<(Header, Vec<u8>)> {
        let any: IpAddr = match server {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = UdpSocket::bind((any, 0)).await?;
        socket.connect(server).await?;
        socket.send(&self.query).await?;
        // The extra byte reveals a datagram that is too large for the client.
        let mut response = vec![0; self.request.limit + 1];
        let header = loop {
            let size = socket.recv(&mut response).await?;
            if let Some(header) = self.check(&response[..size]) {
                response.truncate(size);
                break header;
            }
        };
        drop(socket);
        // A client that asked over UDP repeats a truncated query over TCP, and then gets here.
        if !header.truncation || self.request.transport == Transport::Udp {
            return Ok((header, response));
        }
        let mut stream = TcpStream::connect(server).await?;
        tcp::write_message(&mut stream, &self.query).await?;
        let response = tcp::read_message(&mut stream).await?;
        Ok((
            self.check(&response).ok_or(io::ErrorKind::InvalidData)?,
            response,
        ))
    }

    /// Returns the header of `response` if it answers the query.
    fn check(&self, response: &[u8]) -> Option<Header> {
        let mut decoder = BinDecoder::new(response);
        let header = Header::read(&mut decoder).ok()?;
        let has_question = match header.counts.queries {
            // A server that does not understand a query need not repeat the question.
            0 => !matches!(
                header.response_code,
                ResponseCode::NoError | ResponseCode::NXDomain
            ),
            _ => Query::read(&mut decoder).ok()? == self.request.question,
        };
        let is_response =
            header.message_type == MessageType::Response && response[..2] == self.query[..2];
        (is_response && has_question).then_some(header)
    }
}
