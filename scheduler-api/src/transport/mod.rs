//! The two ways to speak to a master: the v1 HTTP API and gRPC.
//!
//! A transport opens one subscription and yields its messages; the session's machine does the
//! rest (retry, time-outs, order of calls, acknowledgement), so that both behave alike.

pub(crate) mod grpc;
pub(crate) mod http;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use tepui_proto::mesos::v1::scheduler;
use tepui_scheduler_machine::{
    CallMode, MAX_PENDING_CALLS, OutgoingCall, Result, SubscribeError, SubscribeRequest,
};
use tepui_tls::Client as Tls;
use tokio::sync::mpsc;

/// Which protocol a session speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Transport {
    /// gRPC: one stream in both directions, the cheapest. Tepui masters only.
    #[default]
    Grpc,
    /// The v1 HTTP API in protobuf: any Mesos v1 master.
    Http,
}

impl Transport {
    pub(crate) fn call_mode(self) -> CallMode {
        match self {
            Transport::Grpc => CallMode::Streamed,
            Transport::Http => CallMode::Answered,
        }
    }
}

/// An open subscription.
pub(crate) struct Subscription {
    /// Messages of the master; the last item says how the stream ended.
    pub(crate) events: mpsc::Receiver<Result<scheduler::Event, Result<()>>>,
    /// Calls are sent in this order.
    pub(crate) calls: mpsc::Sender<OutgoingCall>,
    /// What became of them, by number.
    pub(crate) responses: mpsc::Receiver<(u64, Result<()>)>,
    /// `host:port` of every master that the leader knows of; may be empty.
    pub(crate) masters: Vec<String>,
}

/// The subscription's ends that the transport keeps.
struct TransportChannels {
    events: mpsc::Sender<Result<scheduler::Event, Result<()>>>,
    calls: mpsc::Receiver<OutgoingCall>,
    responses: mpsc::Sender<(u64, Result<()>)>,
}

impl Subscription {
    fn new(masters: Option<&str>) -> (Subscription, TransportChannels) {
        let (event_sender, events) = mpsc::channel(MAX_BUFFERED_EVENTS);
        // As many as the machine lets be on their way.
        let (calls, call_receiver) = mpsc::channel(MAX_PENDING_CALLS);
        let (response_sender, responses) = mpsc::channel(MAX_PENDING_CALLS);
        let subscription = Subscription {
            events,
            calls,
            responses,
            masters: masters.map_or_else(Vec::new, parse_master_list),
        };
        let channels = TransportChannels {
            events: event_sender,
            calls: call_receiver,
            responses: response_sender,
        };
        (subscription, channels)
    }
}

/// Events that may wait between the network and the session. One offers event of a
/// large cluster is hundreds of kilobytes, so this is small on purpose: the socket's
/// flow control is the real queue.
const MAX_BUFFERED_EVENTS: usize = 16;

/// Seconds for which a master that does not lead is asked to wait for a leader.
pub(crate) const WAIT_HEADER: &str = "tepui-wait";
/// A leader that cannot be reached, to which it need not send us.
pub(crate) const DEAD_LEADER_HEADER: &str = "tepui-not";
/// Every master, in the answer to a subscription.
pub(crate) const MASTERS_HEADER: &str = "tepui-masters";
/// Metadata in which a follower names the leader.
pub(crate) const LEADER_HEADER: &str = "tepui-leader";

/// Who a framework is to the masters, and what proves it.
#[derive(Clone)]
pub struct Credentials {
    /// The principal, known to the masters' `--credentials`.
    pub principal: String,
    /// Its secret.
    pub secret: String,
}

impl std::fmt::Debug for Credentials {
    /// Without the secret, which must not get into logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let principal = &self.principal;
        f.debug_struct("Credentials")
            .field("principal", principal)
            .finish_non_exhaustive()
    }
}

impl Credentials {
    /// The value of an `authorization` header.
    pub(crate) fn authorization_header(&self) -> String {
        let pair = format!("{}:{}", self.principal, self.secret);
        format!("Basic {}", BASE64_STANDARD.encode(pair))
    }
}

pub(crate) fn parse_master_list(masters: &str) -> Vec<String> {
    let parts = masters.split(',').filter(|it| !it.is_empty());
    parts.map(str::to_owned).collect()
}

/// How masters let us in.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConnectionSecurity {
    /// The header of that name.
    pub(crate) authorization: Option<String>,
    /// In clear text without.
    pub(crate) tls: Option<Tls>,
}

/// Opens a subscription. A master that does not lead waits a moment for a leader other than the
/// dead one, and names it.
pub(crate) async fn open(
    transport: Transport,
    request: SubscribeRequest,
    security: ConnectionSecurity,
) -> Result<Subscription, SubscribeError> {
    match transport {
        Transport::Grpc => grpc::open(request, security).await,
        Transport::Http => http::open(request, security).await,
    }
}
