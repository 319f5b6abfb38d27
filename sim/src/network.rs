//! The network between hosts: delays, cuts that stall or break, and connections whose bytes
//! arrive in order or not at all.
//!
//! A connection behaves as TCP does: first in, first out; a cut stalls it, and a cut that lasts
//! breaks it; a break loses what is under way, and each end learns of it in its own time. What
//! masters say to each other may be lost, doubled and overtaken one message at a time.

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

/// Who sits on the network.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum SimHost {
    /// A master, by number.
    Master(usize),
    /// An agent, by number.
    Agent(usize),
    /// A framework's scheduler, by number.
    Framework(usize),
    /// Who operates the cluster.
    Operator,
    /// A client of the state service, by number.
    StateClient(usize),
}

impl fmt::Display for SimHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SimHost::Master(it) => write!(f, "master {it}"),
            SimHost::Agent(it) => write!(f, "agent {it}"),
            SimHost::Framework(it) => write!(f, "fw {it}"),
            SimHost::Operator => f.write_str("operator"),
            SimHost::StateClient(it) => write!(f, "client {it}"),
        }
    }
}

/// Where a master is to its clients.
pub fn address(master: usize) -> String {
    format!("master{master}:5050")
}

/// Where all masters are, `first` first.
pub fn addresses(masters: usize, first: usize) -> Vec<String> {
    (0..masters)
        .map(|it| address((first + it) % masters))
        .collect()
}

/// The master at an address that was made here.
pub fn master_at(address: &str) -> usize {
    let number = address
        .strip_prefix("master")
        .and_then(|it| it.strip_suffix(":5050"));
    number.and_then(|it| it.parse().ok()).unwrap_or_default()
}

/// Names a connection for ever.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConnId(pub u64);

/// One end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ConnEnd {
    /// Who opened it.
    Client,
    /// The master.
    Server,
}

/// What a client wants of a master.
#[derive(Clone, Debug)]
pub enum OpenRequest {
    /// An agent's link.
    AgentLink,
    /// A scheduler's subscription: the call, and whether further calls ride on the same stream.
    Subscribe {
        /// Encoded `mesos.v1.scheduler.Call`.
        call: Bytes,
        /// As gRPC does.
        streams_calls: bool,
    },
    /// A scheduler's call on a connection of its own.
    Call {
        /// Encoded `mesos.v1.scheduler.Call`.
        call: Bytes,
        /// `Mesos-Stream-Id`.
        stream_id: String,
    },
    /// A write of the operator; which one is known by its number.
    OperatorRequest(usize),
    /// A request to the state service.
    State {
        /// Who authenticated.
        principal: &'static str,
        /// What.
        request: Box<StateRequest>,
    },
    /// A watch of the state service.
    Watch,
}

/// What travels on a connection.
#[derive(Clone, Debug)]
pub enum SimFrame {
    /// The first one: what the client wants.
    Open(OpenRequest),
    /// The master takes the link or the subscription; with a `Mesos-Stream-Id`.
    Accepted(String),
    /// The master does not lead; it names who does, when it knows.
    NotLeader(Option<usize>),
    /// Encoded `tepui.agent.v1.AgentMessage`.
    FromAgent(Bytes),
    /// Encoded `tepui.agent.v1.MasterMessage`.
    ToAgent(Bytes),
    /// Encoded `mesos.v1.scheduler.Call` on its subscription.
    Call(Bytes),
    /// Encoded `mesos.v1.scheduler.Event`.
    Event(Bytes),
    /// The answer of a call: HTTP status and text.
    Response(u16, String),
    /// The answer of the state service.
    StateResponse(Box<StateResponse>),
    /// To a watch of the state service.
    WatchEvent(Box<StateEvent>),
    /// Is anybody there? As HTTP/2 asks on a quiet connection.
    Ping,
    /// Somebody is.
    Pong,
    /// The other end is gone.
    Closed,
}

impl SimFrame {
    /// For the trace.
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

/// How well the network works.
#[derive(Clone, Copy, Debug)]
pub struct NetworkQuality {
    /// Shortest way of a message.
    pub delay_min: u64,
    /// Longest way of a message, most of the time.
    pub delay_max: u64,
    /// Messages between masters that are lost, in a thousand.
    pub loss: u64,
    /// Messages between masters that come twice, in a thousand.
    pub duplication: u64,
    /// Messages that take ten times as long, in a thousand.
    pub delay_spikes: u64,
}

impl NetworkQuality {
    /// A quiet network in one room.
    pub const RELIABLE: NetworkQuality = NetworkQuality {
        delay_min: MILLI / 20,
        delay_max: MILLI / 2,
        loss: 0,
        duplication: 0,
        delay_spikes: 0,
    };
}

/// A cut between two groups of hosts.
#[derive(Clone, Debug)]
struct Partition {
    number: u64,
    from: BTreeSet<SimHost>,
    to: BTreeSet<SimHost>,
    symmetric: bool,
}

#[derive(Debug, Default)]
struct ConnDirection {
    // Nothing overtakes what was sent before.
    last_due: u64,
    // Waits for a cut to end.
    stalled: VecDeque<SimFrame>,
    // Sent and not read.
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

/// A frame that is to arrive later, or an end that is to hear of a break.
#[derive(Debug)]
pub struct FrameArrival {
    /// When.
    pub due: u64,
    /// On which connection.
    pub conn: ConnId,
    /// At which end.
    pub to: ConnEnd,
    /// What.
    pub frame: SimFrame,
}

/// What happens to a frame at its arrival.
#[derive(Debug)]
pub enum ArrivalOutcome {
    /// The host there gets it.
    Deliver(SimHost, SimFrame),
    /// A cut holds it up; the first of a connection begins its time-out.
    Stalled {
        /// Whether a time-out is to be begun.
        starts_timeout: bool,
    },
    /// It is lost.
    Lost,
}

/// The network.
#[derive(Debug)]
pub struct SimNetwork {
    random: SimRng,
    /// As it is now.
    pub quality: NetworkQuality,
    partitions: Vec<Partition>,
    connections: BTreeMap<ConnId, ConnState>,
    last_conn_id: u64,
    last_partition_id: u64,
}

/// A connection that is cut off breaks after this long, at the earliest.
pub const MIN_STALL_TIMEOUT: u64 = 15 * SECOND;
/// ... and at the latest.
pub const MAX_STALL_TIMEOUT: u64 = 40 * SECOND;

impl SimNetwork {
    /// A whole network.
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

    /// How long a message is under way.
    pub fn delay(&mut self) -> u64 {
        let quality = self.quality;
        let delay = self.random.between(quality.delay_min, quality.delay_max);
        match self.random.chance(quality.delay_spikes) {
            true => delay * 10,
            false => delay,
        }
    }

    /// A draw of the network's own.
    pub fn rng(&mut self) -> &mut SimRng {
        &mut self.random
    }

    /// Whether nothing gets from one host to the other.
    pub fn is_partitioned(&self, from: SimHost, to: SimHost) -> bool {
        self.partitions.iter().any(|partition| {
            (partition.from.contains(&from) && partition.to.contains(&to))
                || (partition.symmetric
                    && partition.from.contains(&to)
                    && partition.to.contains(&from))
        })
    }

    /// Cuts one group off from another; returns the cut's number.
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

    /// Ends a cut; what it held up arrives.
    pub fn heal(&mut self, number: u64, now: u64) -> Vec<FrameArrival> {
        self.partitions
            .retain(|partition| partition.number != number);
        self.release_stalled(now)
    }

    /// Ends all cuts.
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
                // They are at the door: what is still on its way does not overtake them.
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

    /// Opens a connection. Whether anybody is there, the first frame finds out.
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

    /// Sends a frame towards one end; nothing when the connection is over.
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

    /// Who opened a connection.
    pub fn client(&self, conn: ConnId) -> Option<SimHost> {
        self.connections.get(&conn).map(|it| it.client)
    }

    /// Frames sent towards an end and not read there.
    pub fn unread(&mut self, conn: ConnId, to: ConnEnd) -> usize {
        self.connections
            .get_mut(&conn)
            .map_or(0, |it| it.direction(to).unread)
    }

    /// An end has read a frame.
    pub fn mark_read(&mut self, conn: ConnId, to: ConnEnd) {
        if let Some(connection) = self.connections.get_mut(&conn) {
            let direction = connection.direction(to);
            direction.unread = direction.unread.saturating_sub(1);
        }
    }

    /// A frame has come as far as the other side's door.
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

    /// A connection that was stalled when the time-out began: whether it still is.
    pub fn is_stalled(&self, conn: ConnId) -> bool {
        self.connections
            .get(&conn)
            .is_some_and(|it| !it.to_client.stalled.is_empty() || !it.to_server.stalled.is_empty())
    }

    /// Breaks a connection: what is under way is lost; both hosts, which learn of it by
    /// themselves, are returned.
    pub fn reset(&mut self, conn: ConnId) -> Option<(SimHost, SimHost)> {
        let connection = self.connections.remove(&conn)?;
        Some((connection.client, connection.server))
    }

    /// Connections of a host, oldest first, with the end that is not the host's.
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
