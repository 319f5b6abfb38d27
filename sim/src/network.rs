//! The simulated network: latency, partitions and ordered connections.
//!
//! Connections behave like TCP. Frames arrive in order; a partition stalls a connection and a long
//! partition resets it. A reset loses the frames in flight, and each end notices it at a different
//! time. Raft messages between masters can be individually lost, duplicated and reordered.

use crate::{
    clock::{MILLI, SECOND},
    random::SimRng,
};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
};
use tepui_master_machine::{
    input::StateRequest,
    output::{StateEvent, StateResponse},
};

/// A host on the simulated network.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum SimHost {
    /// A master, by number.
    Master(usize),
    /// An agent, by number.
    Agent(usize),
    /// A framework's scheduler, by number.
    Framework(usize),
    /// The cluster operator.
    Operator,
    /// A client of the state service, by number.
    StateClient(usize),
    /// The host of the cluster autoscaler's processes.
    Autoscaler,
    /// The load balancer.
    Balancer,
}

impl fmt::Display for SimHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SimHost::Master(it) => write!(f, "master {it}"),
            SimHost::Agent(it) => write!(f, "agent {it}"),
            SimHost::Framework(it) => write!(f, "fw {it}"),
            SimHost::Operator => f.write_str("operator"),
            SimHost::StateClient(it) => write!(f, "client {it}"),
            SimHost::Autoscaler => f.write_str("autoscaler"),
            SimHost::Balancer => f.write_str("balancer"),
        }
    }
}

/// Returns the address that clients use for a master.
pub fn address(master: usize) -> String {
    format!("master{master}:5050")
}

/// Returns the addresses of all masters, starting with `first`.
pub fn addresses(masters: usize, first: usize) -> Vec<String> {
    (0..masters)
        .map(|it| address((first + it) % masters))
        .collect()
}

/// Returns the number of the master at an address produced by [`address`].
pub fn master_at(address: &str) -> usize {
    let number = address
        .strip_prefix("master")
        .and_then(|it| it.strip_suffix(":5050"));
    number.and_then(|it| it.parse().ok()).unwrap_or_default()
}

/// A connection ID, never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConnId(pub u64);

/// One end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ConnEnd {
    /// The host that opened the connection.
    Client,
    /// The master.
    Server,
}

/// The request with which a client opens a connection.
#[derive(Clone, Debug)]
pub enum OpenRequest {
    /// An agent link.
    AgentLink,
    /// A scheduler's subscription.
    Subscribe {
        /// Encoded `mesos.v1.scheduler.Call`.
        call: Bytes,
        /// Whether later calls use the same stream, as with gRPC.
        streams_calls: bool,
    },
    /// A scheduler call on its own connection.
    Call {
        /// Encoded `mesos.v1.scheduler.Call`.
        call: Bytes,
        /// `Mesos-Stream-Id`.
        stream_id: String,
    },
    /// An operator request, identified by its number.
    OperatorRequest(usize),
    /// A request to the state service.
    State {
        /// The authenticated principal.
        principal: &'static str,
        /// The request.
        request: Box<StateRequest>,
    },
    /// A watch on the state service.
    Watch,
}

/// A message on a simulated connection.
#[derive(Clone, Debug)]
pub enum SimFrame {
    /// The first frame, with the client's request.
    Open(OpenRequest),
    /// The master accepts the link or subscription. Carries the `Mesos-Stream-Id`.
    Accepted(String),
    /// The master is not the leader. Carries the leader's number, if known.
    NotLeader(Option<usize>),
    /// Encoded `tepui.agent.v1.AgentMessage`.
    FromAgent(Bytes),
    /// Encoded `tepui.agent.v1.MasterMessage`.
    ToAgent(Bytes),
    /// Encoded `mesos.v1.scheduler.Call` on its subscription.
    Call(Bytes),
    /// Encoded `mesos.v1.scheduler.Event`.
    Event(Bytes),
    /// The response to a call: HTTP status and body.
    Response(u16, String),
    /// A response from the state service.
    StateResponse(Box<StateResponse>),
    /// An event on a state service watch.
    WatchEvent(Box<StateEvent>),
    /// A keep-alive probe, like an HTTP/2 PING on an idle connection.
    Ping,
    /// The reply to a ping.
    Pong,
    /// The peer closed the connection.
    Closed,
}

impl SimFrame {
    /// Returns the value that identifies this frame in the trace hash.
    pub fn digest(&self) -> u64 {
        use crate::trace::bytes_hash;
        match self {
            SimFrame::Open(OpenRequest::AgentLink) => 1,
            SimFrame::Open(
                OpenRequest::Subscribe { call, .. } | OpenRequest::Call { call, .. },
            ) => 2 ^ bytes_hash(call),
            SimFrame::Open(OpenRequest::OperatorRequest(number)) => 3 ^ *number as u64,
            SimFrame::Open(OpenRequest::State { request: it, .. }) => {
                14 ^ bytes_hash(format!("{it:?}").as_bytes())
            }
            SimFrame::Open(OpenRequest::Watch) => 15,
            SimFrame::StateResponse(it) => 16 ^ bytes_hash(format!("{it:?}").as_bytes()),
            SimFrame::WatchEvent(it) => 17 ^ bytes_hash(format!("{it:?}").as_bytes()),
            SimFrame::Accepted(_) => 4,
            SimFrame::NotLeader(_) => 5,
            SimFrame::FromAgent(bytes) => 6 ^ bytes_hash(bytes),
            SimFrame::ToAgent(bytes) => 7 ^ bytes_hash(bytes),
            SimFrame::Call(bytes) => 8 ^ bytes_hash(bytes),
            SimFrame::Event(bytes) => 9 ^ bytes_hash(bytes),
            SimFrame::Response(status, _) => 10 ^ u64::from(*status),
            SimFrame::Closed => 11,
            SimFrame::Ping => 12,
            SimFrame::Pong => 13,
        }
    }
}

/// Latency and loss parameters of the network.
#[derive(Clone, Copy, Debug)]
pub struct NetworkQuality {
    /// Minimum message latency.
    pub delay_min: u64,
    /// Maximum message latency, apart from delay spikes.
    pub delay_max: u64,
    /// Raft messages lost, per thousand.
    pub loss: u64,
    /// Raft messages duplicated, per thousand.
    pub duplication: u64,
    /// Messages with ten times the latency, per thousand.
    pub delay_spikes: u64,
}

impl NetworkQuality {
    /// A fast local network without loss.
    pub const RELIABLE: NetworkQuality = NetworkQuality {
        delay_min: MILLI / 20,
        delay_max: MILLI / 2,
        loss: 0,
        duplication: 0,
        delay_spikes: 0,
    };
}

/// A partition between two groups of hosts.
#[derive(Clone, Debug)]
struct Partition {
    number: u64,
    from: BTreeSet<SimHost>,
    to: BTreeSet<SimHost>,
    symmetric: bool,
}

#[derive(Debug, Default)]
struct ConnDirection {
    // Arrival time of the latest frame; later frames never arrive before it.
    last_due: u64,
    // Frames held until a partition heals.
    stalled: VecDeque<SimFrame>,
    // Number of frames sent but not yet read.
    unread: usize,
}

#[derive(Debug)]
struct ConnState {
    client: SimHost,
    server: SimHost,
    to_server: ConnDirection,
    to_client: ConnDirection,
}

impl ConnState {
    fn direction(&mut self, to: ConnEnd) -> &mut ConnDirection {
        match to {
            ConnEnd::Client => &mut self.to_client,
            ConnEnd::Server => &mut self.to_server,
        }
    }

    fn hosts(&self, to: ConnEnd) -> (SimHost, SimHost) {
        match to {
            ConnEnd::Client => (self.server, self.client),
            ConnEnd::Server => (self.client, self.server),
        }
    }
}

/// A scheduled arrival of a frame, which may be a close notification.
#[derive(Debug)]
pub struct FrameArrival {
    /// The arrival time.
    pub due: u64,
    /// The connection.
    pub conn: ConnId,
    /// The receiving end.
    pub to: ConnEnd,
    /// The frame.
    pub frame: SimFrame,
}

/// The outcome of a frame's arrival.
#[derive(Debug)]
pub enum ArrivalOutcome {
    /// The frame is delivered to the host.
    Deliver(SimHost, SimFrame),
    /// A partition holds the frame.
    Stalled {
        /// Whether it is the connection's first stalled frame, which starts the stall timeout.
        starts_timeout: bool,
    },
    /// The frame is dropped.
    Lost,
}

/// The simulated network.
#[derive(Debug)]
pub struct SimNetwork {
    random: SimRng,
    /// The current latency and loss parameters.
    pub quality: NetworkQuality,
    partitions: Vec<Partition>,
    connections: BTreeMap<ConnId, ConnState>,
    last_conn_id: u64,
    last_partition_id: u64,
}

/// Minimum time after which a stalled connection is reset.
pub const MIN_STALL_TIMEOUT: u64 = 15 * SECOND;
/// Maximum time after which a stalled connection is reset.
pub const MAX_STALL_TIMEOUT: u64 = 40 * SECOND;

impl SimNetwork {
    /// Creates a network without partitions.
    pub fn new(seed: u64, quality: NetworkQuality) -> SimNetwork {
        SimNetwork {
            random: SimRng::new(seed, "network"),
            quality,
            partitions: Vec::new(),
            connections: BTreeMap::new(),
            last_conn_id: 0,
            last_partition_id: 0,
        }
    }

    /// Draws the latency of a message.
    pub fn delay(&mut self) -> u64 {
        let quality = self.quality;
        let delay = self.random.between(quality.delay_min, quality.delay_max);
        if self.random.chance(quality.delay_spikes) {
            delay * 10
        } else {
            delay
        }
    }

    /// Returns the network's random number generator.
    pub fn rng(&mut self) -> &mut SimRng {
        &mut self.random
    }

    /// Returns whether no partition separates two hosts, in either direction.
    pub fn is_connected(&self, one: SimHost, other: SimHost) -> bool {
        !self.is_partitioned(one, other) && !self.is_partitioned(other, one)
    }

    /// Returns whether a partition blocks traffic from `from` to `to`.
    pub fn is_partitioned(&self, from: SimHost, to: SimHost) -> bool {
        self.partitions.iter().any(|partition| {
            (partition.from.contains(&from) && partition.to.contains(&to))
                || (partition.symmetric
                    && partition.from.contains(&to)
                    && partition.to.contains(&from))
        })
    }

    /// Partitions one group of hosts from another and returns the partition's ID.
    pub fn partition(
        &mut self,
        from: BTreeSet<SimHost>,
        to: BTreeSet<SimHost>,
        symmetric: bool,
    ) -> u64 {
        self.last_partition_id += 1;
        self.partitions.push(Partition {
            number: self.last_partition_id,
            from,
            to,
            symmetric,
        });
        self.last_partition_id
    }

    /// Heals a partition and returns the frames that it held.
    pub fn heal(&mut self, number: u64, now: u64) -> Vec<FrameArrival> {
        self.partitions
            .retain(|partition| partition.number != number);
        self.release_stalled(now)
    }

    /// Heals all partitions and returns the frames that they held.
    pub fn heal_all(&mut self, now: u64) -> Vec<FrameArrival> {
        self.partitions.clear();
        self.release_stalled(now)
    }

    fn release_stalled(&mut self, now: u64) -> Vec<FrameArrival> {
        let mut arrivals = Vec::new();
        let conns: Vec<ConnId> = self.connections.keys().copied().collect();
        for conn in conns {
            for to in [ConnEnd::Client, ConnEnd::Server] {
                let Some(connection) = self.connections.get_mut(&conn) else {
                    continue;
                };
                let (from, host) = connection.hosts(to);
                if connection.direction(to).stalled.is_empty() || self.is_partitioned(from, host) {
                    continue;
                }
                let Some(connection) = self.connections.get_mut(&conn) else {
                    continue;
                };
                // Stalled frames are due immediately, so that frames still in flight do not
                // overtake them.
                for frame in std::mem::take(&mut connection.direction(to).stalled) {
                    arrivals.push(FrameArrival {
                        due: now,
                        conn,
                        to,
                        frame,
                    });
                }
            }
        }
        arrivals
    }

    /// Opens a connection. A missing listener is detected only when the first frame arrives.
    pub fn open(&mut self, client: SimHost, server: usize) -> ConnId {
        self.last_conn_id += 1;
        let conn = ConnId(self.last_conn_id);
        self.connections.insert(
            conn,
            ConnState {
                client,
                server: SimHost::Master(server),
                to_server: ConnDirection::default(),
                to_client: ConnDirection::default(),
            },
        );
        conn
    }

    /// Sends a frame to one end. Returns `None` if the connection is closed.
    pub fn send(
        &mut self,
        now: u64,
        conn: ConnId,
        to: ConnEnd,
        frame: SimFrame,
    ) -> Option<FrameArrival> {
        let delay = self.delay();
        let connection = self.connections.get_mut(&conn)?;
        let direction = connection.direction(to);
        direction.unread += 1;
        direction.last_due = direction.last_due.max(now + delay);
        Some(FrameArrival {
            due: direction.last_due,
            conn,
            to,
            frame,
        })
    }

    /// Returns the host that opened a connection.
    pub fn client(&self, conn: ConnId) -> Option<SimHost> {
        self.connections.get(&conn).map(|it| it.client)
    }

    /// Returns the number of frames sent to an end that it has not read.
    pub fn unread(&mut self, conn: ConnId, to: ConnEnd) -> usize {
        self.connections
            .get_mut(&conn)
            .map_or(0, |it| it.direction(to).unread)
    }

    /// Records that an end has read a frame.
    pub fn mark_read(&mut self, conn: ConnId, to: ConnEnd) {
        if let Some(connection) = self.connections.get_mut(&conn) {
            let direction = connection.direction(to);
            direction.unread = direction.unread.saturating_sub(1);
        }
    }

    /// Decides the outcome of a frame that has reached the receiving end.
    pub fn arrive(&mut self, conn: ConnId, to: ConnEnd, frame: SimFrame) -> ArrivalOutcome {
        let Some(connection) = self.connections.get_mut(&conn) else {
            return ArrivalOutcome::Lost;
        };
        let (from, host) = connection.hosts(to);
        let idle =
            connection.to_client.stalled.is_empty() && connection.to_server.stalled.is_empty();
        let has_backlog = !connection.direction(to).stalled.is_empty();
        if has_backlog || self.is_partitioned(from, host) {
            if let Some(connection) = self.connections.get_mut(&conn) {
                connection.direction(to).stalled.push_back(frame);
            }
            return ArrivalOutcome::Stalled {
                starts_timeout: idle,
            };
        }
        if matches!(frame, SimFrame::Closed) {
            self.connections.remove(&conn);
        }
        ArrivalOutcome::Deliver(host, frame)
    }

    /// Returns whether a connection still has stalled frames. Called when its stall timeout
    /// expires.
    pub fn is_stalled(&self, conn: ConnId) -> bool {
        self.connections
            .get(&conn)
            .is_some_and(|it| !it.to_client.stalled.is_empty() || !it.to_server.stalled.is_empty())
    }

    /// Resets a connection, dropping the frames in flight. Returns both hosts so that the caller
    /// can notify them.
    pub fn reset(&mut self, conn: ConnId) -> Option<(SimHost, SimHost)> {
        let connection = self.connections.remove(&conn)?;
        Some((connection.client, connection.server))
    }

    /// Returns a host's connections, oldest first, each with its remote end.
    pub fn connections_of(&self, host: SimHost) -> Vec<(ConnId, ConnEnd)> {
        let other = |(conn, connection): (&ConnId, &ConnState)| {
            if connection.client == host {
                Some((*conn, ConnEnd::Server))
            } else if connection.server == host {
                Some((*conn, ConnEnd::Client))
            } else {
                None
            }
        };
        self.connections.iter().filter_map(other).collect()
    }
}
