//! Transports to a master: the v1 HTTP API and gRPC.
//!
//! A transport opens one subscription and yields its messages. Retries, timeouts, call ordering and
//! acknowledgements belong to the session state machine, so both transports behave alike.

pub(crate) mod grpc;
pub(crate) mod http;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use tepui_proto::mesos::v1::scheduler;
use tepui_scheduler_machine::{
    CallMode, MAX_PENDING_CALLS, OutgoingCall, Result, SubscribeError, SubscribeRequest,
};
use tepui_tls::Client as Tls;
use tokio::sync::mpsc;

/// The protocol that a session uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Transport {
    /// gRPC, with one bidirectional stream. It is the most efficient, but only Tepui masters
    /// support it.
    #[default]
    Grpc,
    /// The v1 HTTP API with protobuf encoding. It works with any Mesos v1 master.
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
    /// Events from the master. The last item is an `Err` that holds the result of the stream.
    pub(crate) events: mpsc::Receiver<Result<scheduler::Event, Result<()>>>,
    /// Calls to send, in order.
    pub(crate) calls: mpsc::Sender<OutgoingCall>,
    /// The result of each call, with its call id.
    pub(crate) responses: mpsc::Receiver<(u64, Result<()>)>,
    /// `host:port` of every master that the leader knows; may be empty.
    pub(crate) masters: Vec<String>,
}

/// The transport's ends of the channels of a [`Subscription`].
struct TransportChannels {
    events: mpsc::Sender<Result<scheduler::Event, Result<()>>>,
    calls: mpsc::Receiver<OutgoingCall>,
    responses: mpsc::Sender<(u64, Result<()>)>,
}

impl Subscription {
    fn new(masters: Option<&str>) -> (Subscription, TransportChannels) {
        let (event_sender, events) = mpsc::channel(MAX_BUFFERED_EVENTS);
        // Sized for the state machine's limit of in-flight calls.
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

/// Maximum number of events buffered between the network and the session. It is deliberately small,
/// because one OFFERS event of a large cluster has hundreds of kilobytes. The socket's flow control
/// provides the backpressure.
const MAX_BUFFERED_EVENTS: usize = 16;

/// Request header: the number of seconds for which a follower should wait for a leader.
pub(crate) const WAIT_HEADER: &str = "tepui-wait";
/// Request header: an unreachable leader that the master should not redirect to.
pub(crate) const DEAD_LEADER_HEADER: &str = "tepui-not";
/// Response header: the addresses of all masters, separated by commas.
pub(crate) const MASTERS_HEADER: &str = "tepui-masters";
/// gRPC response metadata in which a follower gives the leader's address.
pub(crate) const LEADER_HEADER: &str = "tepui-leader";

/// The credentials with which a framework authenticates to the masters.
#[derive(Clone)]
pub struct Credentials {
    /// The principal, as listed in the masters' `--credentials`.
    pub principal: String,
    /// The principal's secret.
    pub secret: String,
}

impl std::fmt::Debug for Credentials {
    /// Omits the secret, which must not appear in logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let principal = &self.principal;
        f.debug_struct("Credentials")
            .field("principal", principal)
            .finish_non_exhaustive()
    }
}

impl Credentials {
    /// Returns the `authorization` header value for HTTP Basic authentication.
    pub(crate) fn authorization_header(&self) -> String {
        let pair = format!("{}:{}", self.principal, self.secret);
        format!("Basic {}", BASE64_STANDARD.encode(pair))
    }
}

pub(crate) fn parse_master_list(masters: &str) -> Vec<String> {
    let parts = masters.split(',').filter(|it| !it.is_empty());
    parts.map(str::to_owned).collect()
}

/// The authentication and TLS settings for connections to masters.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConnectionSecurity {
    /// The value of the `authorization` header.
    pub(crate) authorization: Option<String>,
    /// `None` for clear text.
    pub(crate) tls: Option<Tls>,
}

/// Opens a subscription. A follower waits briefly for a leader other than the dead one, and
/// redirects to it.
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
