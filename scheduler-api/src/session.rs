//! The I/O shell of a framework's session.
//!
//! [`Session::start`] spawns a task that owns the connection, the clock and the channels to
//! [`Events`] and [`Driver`]. The state machine in `tepui-scheduler-machine` makes all decisions.
//! The task ends when the framework is permanently rejected or torn down, or when [`Events`] is
//! dropped.

use crate::{
    clock::Clock,
    transport::{self, ConnectionSecurity, Credentials, Subscription, Transport},
};
use std::{future::Future, pin::Pin, time::Duration};
use tepui_proto::mesos::v1::{self, scheduler};
use tepui_scheduler_machine::{
    self as machine, Acknowledge, Error, Event, EventDelivery, EventReceipt, Result, SessionConfig,
    SessionInput, SessionOutput, SubscribeError, SubscriptionAction, call,
};
use tepui_tls::Client as Tls;
use tokio::sync::{mpsc, oneshot};

/// Timeout for the master's response to a subscription or call.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// How long [`Driver::teardown`] waits for the master to end the session.
const TEARDOWN_CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);

/// Options for [`Session::start`].
#[derive(Debug, Clone)]
pub struct Options {
    /// `host:port` of some or all masters. Any of them is enough to find the leader.
    pub masters: Vec<String>,
    /// The framework info to subscribe with. If it has an id, the session takes over from an
    /// earlier instance.
    pub framework: v1::FrameworkInfo,
    /// Roles that are suppressed initially.
    pub suppressed_roles: Vec<String>,
    /// The transport protocol.
    pub transport: Transport,
    /// How status updates are acknowledged.
    pub acknowledge: Acknowledge,
    /// Whether to request implicit reconciliation after every resubscription.
    pub reconcile: bool,
    /// Credentials for masters that authenticate frameworks. They are sent to the configured
    /// masters and to the masters that those report.
    pub credentials: Option<Credentials>,
    /// TLS settings. Without them, connections are in clear text.
    pub tls: Option<Tls>,
}

impl Options {
    /// Creates options with the defaults: gRPC, automatic acknowledgement, and reconciliation on
    /// reconnect.
    pub fn new<S: Into<String>>(
        masters: impl IntoIterator<Item = S>,
        framework: v1::FrameworkInfo,
    ) -> Self {
        Self {
            masters: masters.into_iter().map(Into::into).collect(),
            framework,
            suppressed_roles: Vec::new(),
            transport: Transport::default(),
            acknowledge: Acknowledge::default(),
            reconcile: true,
            credentials: None,
            tls: None,
        }
    }

    /// Sets the credentials, and the principal in the framework info.
    #[must_use]
    pub fn credentials(mut self, principal: impl Into<String>, secret: impl Into<String>) -> Self {
        let principal = principal.into();
        self.framework.principal = Some(principal.clone());
        self.credentials = Some(Credentials {
            principal,
            secret: secret.into(),
        });
        self
    }

    /// Enables TLS.
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Sets the transport protocol.
    #[must_use]
    pub fn transport(mut self, transport: Transport) -> Self {
        self.transport = transport;
        self
    }

    /// Sets how status updates are acknowledged.
    #[must_use]
    pub fn acknowledge(mut self, acknowledge: Acknowledge) -> Self {
        self.acknowledge = acknowledge;
        self
    }
}

/// A running session, split into its sending and receiving halves.
#[derive(Debug)]
pub struct Session {
    /// Sends calls; cheap to clone.
    pub driver: Driver,
    /// Yields events.
    pub events: Events,
}

impl Session {
    /// Starts the session on the current tokio runtime.
    ///
    /// # Errors
    /// [`Error::InvalidMaster`] if the list of masters is empty or malformed. Unreachable masters
    /// are not an error: the session keeps retrying.
    pub fn start(options: Options) -> Result<Session> {
        let config = SessionConfig {
            masters: options.masters,
            framework: options.framework,
            suppressed_roles: options.suppressed_roles,
            calls: options.transport.call_mode(),
            acknowledge: options.acknowledge,
            reconcile: options.reconcile,
            patience: REQUEST_TIMEOUT,
        };
        let state_machine = machine::Session::new(config, rand::random())?;
        let (call_sender, calls) = mpsc::channel(machine::MAX_PENDING_CALLS);
        // The state machine never has more unconsumed events outstanding than this.
        let (event_sender, events) = mpsc::channel(machine::MAX_PENDING_EVENTS);
        let (receipt_sender, receipts) = mpsc::channel(machine::MAX_PENDING_EVENTS);
        let task = SessionTask {
            state_machine,
            clock: Clock::start(),
            transport: options.transport,
            security: ConnectionSecurity {
                authorization: options
                    .credentials
                    .as_ref()
                    .map(Credentials::authorization_header),
                tls: options.tls,
            },
            connection: MasterConnection::None,
            calls,
            events: event_sender,
            receipts,
        };
        tokio::spawn(task.run());
        Ok(Session {
            driver: Driver { calls: call_sender },
            events: Events {
                events,
                receipts: receipt_sender,
            },
        })
    }
}

/// Receives the events of a session.
#[derive(Debug)]
pub struct Events {
    events: mpsc::Receiver<Result<EventDelivery>>,
    receipts: mpsc::Sender<EventReceipt>,
}

impl Events {
    /// Returns the next event. If the session fails permanently, returns `Err` once; after its end,
    /// returns `None`.
    pub async fn next(&mut self) -> Option<Result<Event>> {
        let delivery = self.events.recv().await?;
        Some(delivery.map(|EventDelivery { event, receipt }| {
            // The channel has capacity for a receipt per outstanding event, and a finished session
            // needs none.
            let _ = self.receipts.try_send(receipt);
            event
        }))
    }
}

/// Sends the calls of a session.
///
/// Calls are sent in the order in which they are made, and are queued while the session is
/// reconnecting. Over HTTP, `Ok` means that the master accepted the call; over gRPC, that it was
/// written to the stream. The effects of a call arrive as events.
#[derive(Debug, Clone)]
pub struct Driver {
    calls: mpsc::Sender<(Box<scheduler::Call>, ReplySender)>,
}

/// The channel that returns a call's result to its caller.
type ReplySender = oneshot::Sender<Result<()>>;

impl Driver {
    /// Sends any call. The session fills in the framework id.
    ///
    /// # Errors
    /// - [`Error::Rejected`] with the master's error message.
    /// - [`Error::Disconnected`] if it is unknown whether the call arrived. It cannot take effect
    ///   after the next [`Event::Subscribed`].
    /// - [`Error::Closed`] if the session has ended.
    pub async fn call(&self, call: scheduler::Call) -> Result<()> {
        let (reply, response) = oneshot::channel();
        self.calls
            .send((Box::new(call), reply))
            .await
            .map_err(|_| Error::Closed)?;
        response.await.map_err(|_| Error::Closed)?
    }

    /// Waits for capacity in the call queue and reserves it for one call. Use this to send many
    /// calls in order without awaiting each response.
    ///
    /// # Errors
    /// [`Error::Closed`] if the session has ended.
    pub async fn reserve(&self) -> Result<CallPermit<'_>> {
        let permit = self.calls.reserve().await;
        permit.map(CallPermit).map_err(|_| Error::Closed)
    }

    /// Launches `tasks` on the agent of `offer` and declines the remaining resources.
    ///
    /// # Errors
    /// See [`Driver::call`].
    pub async fn launch(
        &self,
        offer: &v1::Offer,
        tasks: Vec<v1::TaskInfo>,
        filters: Option<v1::Filters>,
    ) -> Result<()> {
        let offers = vec![offer.id.clone()];
        self.call(call::accept(offers, vec![call::launch(tasks)], filters))
            .await
    }

    /// Declines an offer. Its resources are not offered to this framework again for `refuse`, or
    /// for Mesos' default of 5 s if that is `None`.
    ///
    /// # Errors
    /// See [`Driver::call`].
    pub async fn decline(&self, offer: v1::OfferId, refuse: Option<Duration>) -> Result<()> {
        let filters = refuse.map(|time| v1::Filters {
            refuse_seconds: Some(time.as_secs_f64()),
        });
        self.call(call::decline(vec![offer], filters)).await
    }

    /// Kills a task, using its own kill policy.
    ///
    /// # Errors
    /// See [`Driver::call`].
    pub async fn kill(&self, task_id: v1::TaskId) -> Result<()> {
        self.call(call::kill(task_id, None, None)).await
    }

    /// Acknowledges a status update. Does nothing for a status without a uuid, which needs no
    /// acknowledgement.
    ///
    /// # Errors
    /// See [`Driver::call`].
    pub async fn acknowledge(&self, status: &v1::TaskStatus) -> Result<()> {
        match call::acknowledgement(status) {
            Some(call) => self.call(call).await,
            None => Ok(()),
        }
    }

    /// Requests the latest state of all active tasks (implicit reconciliation).
    ///
    /// # Errors
    /// See [`Driver::call`].
    pub async fn reconcile(&self) -> Result<()> {
        self.call(call::reconcile(Vec::new())).await
    }

    /// Removes the framework. Its tasks are killed, and its id cannot be used again.
    ///
    /// Waits up to 5 s for the master to end the session, so the process may exit afterwards.
    ///
    /// # Errors
    /// See [`Driver::call`].
    pub async fn teardown(&self) -> Result<()> {
        self.call(call::teardown()).await?;
        // Over gRPC the call may still be in this process' buffers. The wait is bounded because a
        // session whose events are not consumed does not see the end of its stream.
        let _ = tokio::time::timeout(TEARDOWN_CONFIRMATION_TIMEOUT, self.calls.closed()).await;
        Ok(())
    }
}

/// Reserved capacity for one call, returned by [`Driver::reserve`].
#[derive(Debug)]
pub struct CallPermit<'a>(mpsc::Permit<'a, (Box<scheduler::Call>, ReplySender)>);

impl CallPermit<'_> {
    /// Queues the call without waiting for the response. The session fills in the framework id, and
    /// the effects arrive as events.
    pub fn call(self, call: scheduler::Call) {
        drop(self.call_with_response(call));
    }

    /// Queues the call immediately and returns a future for the master's response.
    ///
    /// # Errors
    /// See [`Driver::call`].
    pub fn call_with_response(
        self,
        call: scheduler::Call,
    ) -> impl Future<Output = Result<()>> + Send + use<> {
        let (reply, response) = oneshot::channel();
        self.0.send((Box::new(call), reply));
        async { response.await.unwrap_or(Err(Error::Closed)) }
    }
}

/// The background task that runs a session.
struct SessionTask {
    state_machine: machine::Session<ReplySender>,
    clock: Clock,
    transport: Transport,
    security: ConnectionSecurity,
    connection: MasterConnection,
    calls: mpsc::Receiver<(Box<scheduler::Call>, ReplySender)>,
    events: mpsc::Sender<Result<EventDelivery>>,
    receipts: mpsc::Receiver<EventReceipt>,
}

impl SessionTask {
    async fn run(mut self) {
        let mut input = SessionInput::Tick;
        loop {
            let output = self.state_machine.step(self.clock.now(), input);
            if let Some(result) = self.execute_output(output) {
                if let Err(error) = result {
                    // Close the call queue first: the framework may be blocked on it, and would
                    // then never read this error.
                    self.calls.close();
                    let _ = self.events.send(Err(error)).await;
                }
                return;
            }
            let deadline = self.state_machine.next_deadline();
            input = tokio::select! {
                input = self.connection.next_input(self.state_machine.wants_events()) => input,
                Some((call, caller)) = self.calls.recv(), if self.state_machine.accepts_calls() => {
                    SessionInput::Call(call, caller)
                }
                Some(receipt) = self.receipts.recv() => SessionInput::Taken(receipt),
                () = self.clock.sleep_until(deadline) => SessionInput::Tick,
                () = self.events.closed() => return,
            };
        }
    }

    /// Performs the actions of one step. Returns the session's result if it has ended.
    fn execute_output(&mut self, output: SessionOutput<ReplySender>) -> Option<Result<()>> {
        match output.link {
            Some(SubscriptionAction::Open(request)) => {
                tracing::debug!(master = request.master, "subscribing");
                let opening = transport::open(self.transport, *request, self.security.clone());
                self.connection = MasterConnection::Opening(Box::pin(opening));
            }
            Some(SubscriptionAction::Close) => self.connection = MasterConnection::None,
            None => {}
        }
        for call in output.send {
            if let MasterConnection::Open(subscription) = &self.connection {
                // The state machine limits in-flight calls to the channel's capacity. A call that
                // is dropped here gets no response, like one lost in transit.
                let _ = subscription.calls.try_send(call);
            }
        }
        for (caller, result) in output.answer {
            // The caller may have stopped waiting; the call was sent regardless.
            let _ = caller.send(result);
        }
        for delivery in output.deliver {
            if let Event::Disconnected { cause } = &delivery.event {
                tracing::info!(cause, "subscription lost; reconnecting");
            }
            // Fails only if the receiver was dropped: the channel always has capacity.
            let _ = self.events.try_send(Ok(delivery));
        }
        output.over
    }
}

type SubscribeFuture = Pin<Box<dyn Future<Output = Result<Subscription, SubscribeError>> + Send>>;

/// The state of the connection to a master.
enum MasterConnection {
    None,
    Opening(SubscribeFuture),
    Open(Subscription),
}

impl MasterConnection {
    /// Returns the next input from the connection. Events are read only if `wants_events` is set.
    /// Cancel safe.
    async fn next_input(&mut self, wants_events: bool) -> SessionInput<ReplySender> {
        match self {
            MasterConnection::None => std::future::pending().await,
            MasterConnection::Opening(opening) => match opening.await {
                Ok(mut subscription) => {
                    let masters = std::mem::take(&mut subscription.masters);
                    *self = MasterConnection::Open(subscription);
                    SessionInput::Opened(masters)
                }
                Err(error) => {
                    tracing::debug!(?error, "subscription attempt failed");
                    *self = MasterConnection::None;
                    SessionInput::NotOpened(error)
                }
            },
            MasterConnection::Open(subscription) => tokio::select! {
                Some((call_id, result)) = subscription.responses.recv() => {
                    SessionInput::Answered(call_id, result)
                }
                Some(event) = subscription.events.recv(), if wants_events => match event {
                    Ok(event) => SessionInput::Event(Box::new(event)),
                    Err(result) => SessionInput::Ended(result),
                },
                // No channel is left to read from.
                else => std::future::pending().await,
            },
        }
    }
}
