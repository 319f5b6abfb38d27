//! Routes the state machine's outgoing messages to open streams and pending requests.
//!
//! Delivery runs on the state machine thread, so nothing here may block. A stream with a slow
//! reader is closed, and other clients are unaffected.

use crate::shell::mailbox::{MailboxReceiver, MailboxSendError, MailboxSender, mailbox};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
};
use tepui_master_machine::{
    input::{ConnectionId, RequestId},
    model::operator::Explanation,
    output::{Destination, MessageBody, OutboxMessage, ResponseStatus, StateEvent, StateResponse},
};
use tokio::sync::{mpsc, oneshot};

/// Maximum number of messages queued for a stream before its reader is disconnected: about 15 MB of
/// status updates. A framework that responds to a thousand offers one by one before it reads again
/// is ten thousand updates behind, and must not be mistaken for a stalled one. It gets no offers
/// meanwhile, or it would fall further behind.
pub(crate) const STREAM_QUEUE_CAPACITY: usize = 32_768;

/// The state machine's response to a request.
#[derive(Debug, Clone)]
pub(crate) struct MachineResponse {
    pub(crate) status: ResponseStatus,
    /// Empty if there are no details.
    pub(crate) message: String,
}

/// The response to EXPLAIN, or its rejection.
pub(crate) type ExplainResult = Result<Box<Explanation>, MachineResponse>;

/// Queue length at which a scheduler counts as lagging. It exceeds the number of messages that a
/// large ACCEPT causes, yet takes little memory.
const LAG_HIGH_WATERMARK: usize = 1024;

/// Queue length at which a lagging scheduler has caught up.
const LAG_LOW_WATERMARK: usize = LAG_HIGH_WATERMARK / 4;

/// The sending half of a scheduler or agent stream.
#[derive(Debug)]
struct StreamSender {
    sender: MailboxSender<MessageBody>,
    /// Whether the reader has been reported to the state machine as lagging. Written only with the
    /// dispatcher locked.
    is_lagging: Arc<AtomicBool>,
}

/// The receiving half of a scheduler or agent stream.
#[derive(Debug)]
pub(crate) struct StreamReceiver {
    receiver: MailboxReceiver<MessageBody>,
    connection: ConnectionId,
    is_lagging: Arc<AtomicBool>,
    dispatcher: Arc<Dispatcher>,
}

impl StreamReceiver {
    /// Returns whether a message is queued.
    pub(crate) fn has_more(&self) -> bool {
        self.receiver.len() > 0
    }

    /// Receives the next message, or `None` once the stream is closed and drained.
    pub(crate) async fn recv(&mut self) -> Option<MessageBody> {
        loop {
            let message = self.receiver.recv().await;
            if self.is_lagging.load(Ordering::Acquire) && self.receiver.len() <= LAG_LOW_WATERMARK {
                let _registry = self.dispatcher.lock();
                self.is_lagging.store(false, Ordering::Release);
                (self.dispatcher.on_progress)(self.connection, ReaderProgress::CaughtUp);
            }
            match message {
                Some(MessageBody::CatchUpMarker) => {
                    (self.dispatcher.on_progress)(self.connection, ReaderProgress::ReachedMarker)
                }
                message => return message,
            }
        }
    }
}

/// Limits on the events queued for a state service watch, by count and by bytes. A single event may
/// exceed the byte limit. On overflow the watch is closed and its client has to watch again.
pub(crate) const WATCH_QUEUE_CAPACITY: usize = 4096;
const MAX_WATCH_BACKLOG_BYTES: usize = 8 << 20;

/// Backlog accounting shared by both halves of a watch.
#[derive(Debug, Default)]
struct WatchBacklog {
    bytes: AtomicUsize,
    /// Set if the watch is closed because its reader was too slow.
    overflowed: AtomicBool,
}

#[derive(Debug)]
struct WatchSender {
    sender: mpsc::Sender<WatchItem>,
    backlog: Arc<WatchBacklog>,
}

impl WatchSender {
    /// Queues an event. Returns `false` if the backlog is full or the reader is gone.
    fn send(&self, event: StateEvent) -> bool {
        let (event_bytes, backlog_bytes) = (
            event.queued_bytes(),
            self.backlog.bytes.load(Ordering::Acquire),
        );
        if backlog_bytes > 0 && backlog_bytes + event_bytes > MAX_WATCH_BACKLOG_BYTES {
            self.backlog.overflowed.store(true, Ordering::Release);
            return false;
        }
        self.backlog.bytes.fetch_add(event_bytes, Ordering::AcqRel);
        match self.sender.try_send(WatchItem::Event(event)) {
            Ok(()) => true,
            Err(error) => {
                let full = matches!(error, mpsc::error::TrySendError::Full(_));
                self.backlog.overflowed.store(full, Ordering::Release);
                false
            }
        }
    }
}

/// An item received on a watch.
#[derive(Debug)]
pub(crate) enum WatchItem {
    Event(StateEvent),
    /// The final item, with the reason for closing.
    Close(ResponseStatus, Arc<str>),
}

/// The receiving half of a watch.
#[derive(Debug)]
pub(crate) struct WatchReceiver {
    receiver: mpsc::Receiver<WatchItem>,
    backlog: Arc<WatchBacklog>,
}

impl WatchReceiver {
    /// Receives the next item. Once the watch is closed, the error says whether the reader was too
    /// slow.
    pub(crate) async fn recv(&mut self) -> Result<WatchItem, bool> {
        match self.receiver.recv().await {
            Some(item) => {
                if let WatchItem::Event(event) = &item {
                    self.backlog
                        .bytes
                        .fetch_sub(event.queued_bytes(), Ordering::AcqRel);
                }
                Ok(item)
            }
            None => Err(self.backlog.overflowed.load(Ordering::Acquire)),
        }
    }
}

/// The reply channel of a request that has no response yet.
#[derive(Debug)]
enum PendingRequest {
    Plain(oneshot::Sender<MachineResponse>),
    State(oneshot::Sender<StateResponse>),
    Explanation(oneshot::Sender<ExplainResult>),
}

#[derive(Debug, Default)]
struct DispatcherState {
    streams: HashMap<ConnectionId, StreamSender>,
    watches: HashMap<ConnectionId, WatchSender>,
    requests: HashMap<RequestId, PendingRequest>,
}

/// Progress of a scheduler in reading its stream, reported for backpressure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReaderProgress {
    Lagging,
    CaughtUp,
    /// The reader has reached a [`MessageBody::CatchUpMarker`].
    ReachedMarker,
}

/// Callback that receives [`ReaderProgress`] reports.
type ProgressCallback = Box<dyn Fn(ConnectionId, ReaderProgress) + Send + Sync>;

/// Registry of open streams, watches and pending requests.
pub(crate) struct Dispatcher {
    inner: Mutex<DispatcherState>,
    next_id: AtomicU64,
    /// Called with the dispatcher locked, so that the reports for one stream stay in order.
    on_progress: ProgressCallback,
}

impl fmt::Debug for Dispatcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dispatcher").finish_non_exhaustive()
    }
}

impl Dispatcher {
    /// Creates an empty dispatcher. `on_progress` is called when a scheduler starts lagging,
    /// catches up or reaches a catch-up marker. It must not block or call into the dispatcher.
    pub(crate) fn new(
        on_progress: impl Fn(ConnectionId, ReaderProgress) + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            inner: Mutex::default(),
            next_id: AtomicU64::default(),
            on_progress: Box::new(on_progress),
        })
    }

    fn lock(&self) -> MutexGuard<'_, DispatcherState> {
        self.inner.lock()
    }

    fn allocate_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Allocates an ID for a connection that sends inputs but receives no messages.
    pub(crate) fn new_connection_id(&self) -> ConnectionId {
        ConnectionId(self.allocate_id())
    }

    /// Opens a stream and returns its ID and receiver.
    pub(crate) fn open_stream(self: &Arc<Self>) -> (ConnectionId, StreamReceiver) {
        let id = self.new_connection_id();
        let (sender, receiver) = mailbox(STREAM_QUEUE_CAPACITY);
        let is_lagging = Arc::new(AtomicBool::new(false));
        let stream = StreamSender {
            sender,
            is_lagging: is_lagging.clone(),
        };
        self.lock().streams.insert(id, stream);
        let messages = StreamReceiver {
            receiver,
            connection: id,
            is_lagging,
            dispatcher: self.clone(),
        };
        (id, messages)
    }

    /// Removes a stream whose reader is gone.
    pub(crate) fn remove_stream(&self, id: ConnectionId) {
        self.lock().streams.remove(&id);
    }

    /// Returns whether the stream is open.
    #[cfg(test)]
    pub(crate) fn is_open(&self, id: ConnectionId) -> bool {
        self.lock().streams.contains_key(&id)
    }

    /// Registers a request and returns its ID and the receiver for its response. The receiver gets
    /// an error if the request is dropped without a response, as when leadership is lost.
    pub(crate) fn register_request(&self) -> (RequestId, oneshot::Receiver<MachineResponse>) {
        let id = RequestId(self.allocate_id());
        let (sender, receiver) = oneshot::channel();
        self.lock()
            .requests
            .insert(id, PendingRequest::Plain(sender));
        (id, receiver)
    }

    /// Like [`Dispatcher::register_request`], for a state service request.
    pub(crate) fn register_state_request(&self) -> (RequestId, oneshot::Receiver<StateResponse>) {
        let id = RequestId(self.allocate_id());
        let (sender, receiver) = oneshot::channel();
        self.lock()
            .requests
            .insert(id, PendingRequest::State(sender));
        (id, receiver)
    }

    /// Like [`Dispatcher::register_request`], for an EXPLAIN request.
    pub(crate) fn register_explain_request(&self) -> (RequestId, oneshot::Receiver<ExplainResult>) {
        let id = RequestId(self.allocate_id());
        let (sender, receiver) = oneshot::channel();
        let pending = PendingRequest::Explanation(sender);
        self.lock().requests.insert(id, pending);
        (id, receiver)
    }

    /// Opens a state service watch and returns its ID and receiver.
    pub(crate) fn open_watch(&self) -> (ConnectionId, WatchReceiver) {
        let id = self.new_connection_id();
        let (sender, receiver) = mpsc::channel(WATCH_QUEUE_CAPACITY);
        let backlog = Arc::<WatchBacklog>::default();
        let watch = WatchSender {
            sender,
            backlog: backlog.clone(),
        };
        self.lock().watches.insert(id, watch);
        (id, WatchReceiver { receiver, backlog })
    }

    /// Removes a watch whose reader is gone.
    pub(crate) fn remove_watch(&self, id: ConnectionId) {
        self.lock().watches.remove(&id);
    }

    /// Closes all watches. Called when the state machine that tracked them is replaced.
    pub(crate) fn close_watches(&self) {
        self.lock().watches.clear();
    }

    /// Removes a pending request. Its receiver, if still alive, gets an error.
    pub(crate) fn cancel_request(&self, id: RequestId) {
        self.lock().requests.remove(&id);
    }

    /// Delivers messages in order. Returns the streams and watches that were closed because their
    /// readers are too slow.
    pub(crate) fn deliver(&self, messages: Vec<OutboxMessage>) -> Vec<Destination> {
        let mut slow_readers = Vec::new();
        if messages.is_empty() {
            return slow_readers;
        }
        let mut inner = self.lock();
        for OutboxMessage { to, message, .. } in messages {
            match to {
                Destination::Reply(id) => {
                    // The client may have disconnected; the request has taken effect regardless.
                    match (inner.requests.remove(&id), message) {
                        (
                            Some(PendingRequest::Plain(sender)),
                            MessageBody::Response { status, message },
                        ) => {
                            let _ = sender.send(MachineResponse { status, message });
                        }
                        (
                            Some(PendingRequest::Explanation(sender)),
                            MessageBody::Explanation(it),
                        ) => {
                            let _ = sender.send(Ok(it));
                        }
                        (
                            Some(PendingRequest::Explanation(sender)),
                            MessageBody::Response { status, message },
                        ) => {
                            let _ = sender.send(Err(MachineResponse { status, message }));
                        }
                        (Some(PendingRequest::State(sender)), MessageBody::State(response)) => {
                            let _ = sender.send(*response);
                        }
                        _ => {}
                    }
                }
                Destination::Watch(id) => match message {
                    MessageBody::StateEvent(event) => {
                        let watch = inner.watches.get(&id);
                        let queued = watch.is_none_or(|it| it.send(event));
                        if !queued {
                            inner.watches.remove(&id);
                            slow_readers.push(to);
                        }
                    }
                    MessageBody::Close { status, reason } => {
                        if let Some(watch) = inner.watches.remove(&id) {
                            // If the queue is full, the reader sees the watch end but not the
                            // reason.
                            let _ = watch.sender.try_send(WatchItem::Close(status, reason));
                        }
                    }
                    _ => {}
                },
                Destination::Scheduler(id) | Destination::Agent(id) => {
                    let closes = matches!(message, MessageBody::Close { .. });
                    let Some(stream) = inner.streams.get(&id) else {
                        continue;
                    };
                    if matches!(to, Destination::Scheduler(_))
                        && stream.sender.len() >= LAG_HIGH_WATERMARK
                        && !stream.is_lagging.swap(true, Ordering::AcqRel)
                    {
                        (self.on_progress)(id, ReaderProgress::Lagging);
                    }
                    if let Err(error) = stream.sender.try_send(message) {
                        if error == MailboxSendError::Full {
                            slow_readers.push(to);
                        }
                        inner.streams.remove(&id);
                    } else if closes {
                        inner.streams.remove(&id);
                    }
                }
            }
        }
        slow_readers
    }

    /// Closes one stream or watch immediately.
    pub(crate) fn close(&self, id: ConnectionId) {
        let mut inner = self.lock();
        inner.streams.remove(&id);
        inner.watches.remove(&id);
    }

    /// Closes all streams and watches and fails all pending requests. Called when leadership is
    /// lost.
    pub(crate) fn close_all(&self) {
        let mut inner = self.lock();
        inner.streams.clear();
        inner.watches.clear();
        inner.requests.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_master_machine::output::SendCondition;

    fn event(to: ConnectionId) -> OutboxMessage {
        OutboxMessage {
            to: Destination::Agent(to),
            message: MessageBody::ToAgent(Box::default()),
            condition: SendCondition::Committed,
        }
    }

    #[tokio::test]
    async fn slow_reader_is_disconnected_without_affecting_others() {
        let dispatcher = Dispatcher::new(|_, _| {});
        let (slow, mut slow_stream) = dispatcher.open_stream();
        let (quick, mut quick_stream) = dispatcher.open_stream();
        for _ in 0..STREAM_QUEUE_CAPACITY {
            assert!(dispatcher.deliver(vec![event(slow)]).is_empty());
        }
        assert_eq!(
            dispatcher.deliver(vec![event(slow), event(quick)]),
            [Destination::Agent(slow)]
        );
        assert!(quick_stream.receiver.recv().await.is_some());
        assert!(!dispatcher.is_open(slow));
        // Messages that were already queued can still be read, then the stream ends.
        for _ in 0..STREAM_QUEUE_CAPACITY {
            assert!(slow_stream.receiver.recv().await.is_some());
        }
        assert!(slow_stream.receiver.recv().await.is_none());
    }

    #[tokio::test]
    async fn scheduler_lag_and_catch_up_are_each_reported_once() {
        let reports = Arc::new(Mutex::new(Vec::new()));
        let recorder = reports.clone();
        let dispatcher = Dispatcher::new(move |id, progress| {
            recorder.lock().push((id, progress));
        });
        let (scheduler, mut messages) = dispatcher.open_stream();
        let (agent, _agent_messages) = dispatcher.open_stream();
        for _ in 0..2 * LAG_HIGH_WATERMARK {
            let mut message = event(scheduler);
            message.to = Destination::Scheduler(scheduler);
            dispatcher.deliver(vec![message, event(agent)]);
        }
        assert_eq!(*reports.lock(), [(scheduler, ReaderProgress::Lagging)]);
        while messages.receiver.len() > LAG_LOW_WATERMARK + 1 {
            messages.recv().await.unwrap();
        }
        assert_eq!(reports.lock().len(), 1);
        messages.recv().await.unwrap();
        assert_eq!(
            *reports.lock(),
            [
                (scheduler, ReaderProgress::Lagging),
                (scheduler, ReaderProgress::CaughtUp)
            ]
        );
    }

    #[tokio::test]
    async fn catch_up_marker_is_reported_after_earlier_messages_are_read() {
        let reports = Arc::new(Mutex::new(Vec::new()));
        let recorder = reports.clone();
        let dispatcher = Dispatcher::new(move |id, progress| {
            recorder.lock().push((id, progress));
        });
        let (scheduler, mut messages) = dispatcher.open_stream();
        let to_scheduler = |message| OutboxMessage {
            to: Destination::Scheduler(scheduler),
            message,
            condition: SendCondition::Committed,
        };
        let sent = [
            event(scheduler).message,
            MessageBody::CatchUpMarker,
            event(scheduler).message,
        ];
        dispatcher.deliver(sent.map(to_scheduler).into());
        messages.recv().await.unwrap();
        assert!(reports.lock().is_empty());
        assert!(matches!(
            messages.recv().await,
            Some(MessageBody::ToAgent(_))
        ));
        assert_eq!(
            *reports.lock(),
            [(scheduler, ReaderProgress::ReachedMarker)]
        );
    }

    #[tokio::test]
    async fn request_gets_only_one_response() {
        let dispatcher = Dispatcher::new(|_, _| {});
        let (id, response) = dispatcher.register_request();
        let outgoing = OutboxMessage {
            to: Destination::Reply(id),
            message: MessageBody::Response {
                status: ResponseStatus::Accepted,
                message: String::new(),
            },
            condition: SendCondition::Committed,
        };
        dispatcher.deliver(vec![outgoing.clone(), outgoing]);
        assert_eq!(response.await.unwrap().status, ResponseStatus::Accepted);
    }

    #[tokio::test]
    async fn close_all_fails_pending_requests() {
        let dispatcher = Dispatcher::new(|_, _| {});
        let (_, response) = dispatcher.register_request();
        dispatcher.close_all();
        assert!(response.await.is_err());
    }
}
