//! One framework's life with the masters.
//!
//! [`Session::start`] spawns a task that owns the connection, the clock and the channels to
//! [`Events`] and [`Driver`]. What it does with them is decided by the machine
//! (`tepui-scheduler-machine`). The task ends when the framework is refused for good, torn
//! down, or when both halves are dropped.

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

/// How long a master may take to answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// How a session is made; see the fields.
#[derive(Debug, Clone)]
pub struct Options {
    /// `host:port` of some or all masters; the leader is found from any of them.
    pub masters: Vec<String>,
    /// Who the framework is. With an id it takes over from an earlier instance.
    pub framework: v1::FrameworkInfo,
    /// Roles that start without offers.
    pub suppressed_roles: Vec<String>,
    /// The protocol.
    pub transport: Transport,
    /// Who acknowledges.
    pub acknowledge: Acknowledge,
    /// Whether to ask for the state of all tasks after every reconnection.
    pub reconcile: bool,
    /// Where the masters admit only frameworks that they know. They go to the masters given and
    /// to those that these name as leaders.
    pub credentials: Option<Credentials>,
    /// How to know masters that speak TLS; in clear text without.
    pub tls: Option<Tls>,
}

impl Options {
    /// Defaults: gRPC, automatic acknowledgement, reconciliation on reconnect.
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

    /// Says who the framework is, and names it so in its info.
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

    /// Speaks TLS.
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Chooses the protocol.
    #[must_use]
    pub fn transport(mut self, transport: Transport) -> Self {
        self.transport = transport;
        self
    }

    /// Chooses who acknowledges.
    #[must_use]
    pub fn acknowledge(mut self, acknowledge: Acknowledge) -> Self {
        self.acknowledge = acknowledge;
        self
    }
}

/// The two halves of a running session.
#[derive(Debug)]
pub struct Session {
    /// Sends calls; cheap to clone.
    pub driver: Driver,
    /// Yields events.
    pub events: Events,
}

impl Session {
    /// Starts the session inside the current tokio runtime.
    ///
    /// # Errors
    /// [`Error::InvalidMaster`] when the list of masters is empty or malformed. That no
    /// master answers is not an error: the session keeps trying.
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
        // The machine gives out no more events than this before the framework takes one.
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
    /// The next event; `Err` once when the session ends for good, then `None`.
    pub async fn next(&mut self) -> Option<Result<Event>> {
        let delivery = self.events.recv().await?;
        Some(delivery.map(|EventDelivery { event, receipt }| {
            // There is room for as many as there are events; a session that is over needs none.
            let _ = self.receipts.try_send(receipt);
            event
        }))
    }
}

/// Sends the calls of a session.
///
/// Calls go out in the order in which they are made, and wait while the session is
/// between two masters. `Ok` means: over HTTP that the master accepted the call, over
/// gRPC that it was written to the stream. What became of it arrives as events.
#[derive(Debug, Clone)]
pub struct Driver {
    calls: mpsc::Sender<(Box<scheduler::Call>, ReplySender)>,
}

/// Where the answer of a call goes.
type ReplySender = oneshot::Sender<Result<()>>;

impl Driver {
    /// Sends any call; the framework id is filled in.
    ///
    /// # Errors
    /// [`Error::Rejected`] with the master's words, [`Error::Disconnected`] when it is
    /// not known whether the call arrived (it does not after the next [`Event::Subscribed`]),
    /// [`Error::Closed`] after the end.
    pub async fn call(&self, call: scheduler::Call) -> Result<()> {
        let (reply, response) = oneshot::channel();
        self.calls
            .send((Box::new(call), reply))
            .await
            .map_err(|_| Error::Closed)?;
        response.await.map_err(|_| Error::Closed)?
    }

    /// Waits until there is room for a call whose answer nobody waits for: the way to make many of them in
    /// their order.
    ///
    /// # Errors
    /// [`Error::Closed`] after the end.
    pub async fn reserve(&self) -> Result<CallPermit<'_>> {
        let permit = self.calls.reserve().await;
        permit.map(CallPermit).map_err(|_| Error::Closed)
    }

    /// Launches `tasks` on the agent of `offer` and declines what is left of it.
    ///
    /// # Errors
    /// As [`Driver::call`].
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

    /// Declines an offer; `refuse` is how long not to be offered the same again
    /// (Mesos' default of 5 s when `None`).
    ///
    /// # Errors
    /// As [`Driver::call`].
    pub async fn decline(&self, offer: v1::OfferId, refuse: Option<Duration>) -> Result<()> {
        let filters = refuse.map(|time| v1::Filters {
            refuse_seconds: Some(time.as_secs_f64()),
        });
        self.call(call::decline(vec![offer], filters)).await
    }

    /// Kills a task by its own kill policy.
    ///
    /// # Errors
    /// As [`Driver::call`].
    pub async fn kill(&self, task_id: v1::TaskId) -> Result<()> {
        self.call(call::kill(task_id, None, None)).await
    }

    /// Acknowledges a status update. Statuses without uuid need no answer and get none.
    ///
    /// # Errors
    /// As [`Driver::call`].
    pub async fn acknowledge(&self, status: &v1::TaskStatus) -> Result<()> {
        match call::acknowledgement(status) {
            Some(call) => self.call(call).await,
            None => Ok(()),
        }
    }

    /// Asks for the state of all active tasks.
    ///
    /// # Errors
    /// As [`Driver::call`].
    pub async fn reconcile(&self) -> Result<()> {
        self.call(call::reconcile(Vec::new())).await
    }

    /// Ends the framework: its tasks are killed and its id is never taken again.
    ///
    /// # Errors
    /// As [`Driver::call`].
    pub async fn teardown(&self) -> Result<()> {
        self.call(call::teardown()).await
    }
}

/// Room for one call.
#[derive(Debug)]
pub struct CallPermit<'a>(mpsc::Permit<'a, (Box<scheduler::Call>, ReplySender)>);

impl CallPermit<'_> {
    /// Makes the call; the framework id is filled in. What became of it arrives as events.
    pub fn call(self, call: scheduler::Call) {
        drop(self.call_with_response(call));
    }

    /// The same, and tells what the master answers.
    ///
    /// # Errors
    /// As [`Driver::call`].
    pub fn call_with_response(
        self,
        call: scheduler::Call,
    ) -> impl Future<Output = Result<()>> + Send + use<> {
        let (reply, response) = oneshot::channel();
        self.0.send((Box::new(call), reply));
        async { response.await.unwrap_or(Err(Error::Closed)) }
    }
}

/// The task behind a session.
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
                    // Who waits for room with a call has to hear of it before he takes this.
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

    /// Does what the machine says; how the session ended, if it did.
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
                // The machine sends no more than there is room for, and misses the answer of one
                // that is lost here.
                let _ = subscription.calls.try_send(call);
            }
        }
        for (caller, result) in output.answer {
            // The caller may have gone; the call was made all the same.
            let _ = caller.send(result);
        }
        for delivery in output.deliver {
            if let Event::Disconnected { cause } = &delivery.event {
                tracing::info!(cause, "subscription lost; reconnecting");
            }
            // There is room, or nobody listens.
            let _ = self.events.try_send(Ok(delivery));
        }
        output.over
    }
}

type SubscribeFuture = Pin<Box<dyn Future<Output = Result<Subscription, SubscribeError>> + Send>>;

/// The way to a master.
enum MasterConnection {
    None,
    Opening(SubscribeFuture),
    Open(Subscription),
}

impl MasterConnection {
    /// What comes from the master; its events only if they are wanted. Cancel safe.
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
                // Both have said their last word.
                else => std::future::pending().await,
            },
        }
    }
}
