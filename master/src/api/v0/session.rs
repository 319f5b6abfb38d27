//! The sessions of v0 schedulers. A session's task owns the link to the scheduler and forwards the
//! events of its subscription. It ends with either of them.

use super::{ClientKey, V0Api};
use crate::{
    api::scheduler_http::{SchedulerSubscription, open_subscription, record_subscribe_outcome},
    shell::dispatcher::StreamReceiver,
};
use parking_lot::Mutex;
use std::{
    collections::{HashMap, VecDeque},
    io,
    sync::Arc,
};
use tepui_libprocess::{
    Callback, Inflow, Link, Message,
    scheduler::{self, EventTranslator},
};
use tepui_master_machine::{
    input::{AcceptBatch, SchedulerCall, SchedulerTransport, StreamRef},
    model::{
        FrameworkId, Principal,
        call::{Call, Subscribe},
        event::Event,
    },
    output::MessageBody,
};
use tepui_service::{
    auth::Realm,
    http::api_error::ApiError,
    security::{access::ClientIdentity, teams::Revocation},
};
use tokio::sync::mpsc;

/// Number of schedulers with an ended session that are remembered.
const MAX_DISCONNECTED: usize = 1024;

/// A request to subscribe.
#[derive(Debug)]
pub(super) struct Registration {
    pub(super) client: ClientIdentity,
    pub(super) subscribe: Box<Subscribe>,
    /// Whether the scheduler may replace a connected instance of its framework.
    pub(super) failover: bool,
}

#[derive(Debug, Default)]
pub(super) struct Sessions {
    open: Mutex<HashMap<ClientKey, Arc<Session>>>,
    /// Schedulers whose session has ended, which their drivers do not notice. Oldest first.
    disconnected: Mutex<VecDeque<ClientKey>>,
}

#[derive(Debug)]
struct Session {
    /// Closed once the session is ending.
    registrations: mpsc::Sender<Registration>,
    /// Set once the state machine has accepted a registration.
    framework: Mutex<Option<Arc<SubscribedFramework>>>,
    inflow: Inflow,
}

#[derive(Debug)]
struct SubscribedFramework {
    id: FrameworkId,
    client: ClientIdentity,
    subscription: SchedulerSubscription,
}

/// The events of a subscription.
struct EventSource {
    events: StreamReceiver,
    translator: EventTranslator,
}

impl Sessions {
    fn framework(&self, key: &ClientKey) -> Option<Arc<SubscribedFramework>> {
        self.open.lock().get(key)?.framework.lock().clone()
    }

    pub(super) fn inflow(&self, key: &ClientKey) -> Inflow {
        let open = self.open.lock();
        open.get(key)
            .map(|it| it.inflow.clone())
            .unwrap_or_default()
    }

    pub(super) fn principal(&self, key: &ClientKey) -> Option<Principal> {
        self.framework(key)?.client.principal.clone()
    }

    /// Returns whether a scheduler other than `key` is connected as this framework.
    fn is_held_by_other(&self, key: &ClientKey, id: &FrameworkId) -> bool {
        self.open.lock().iter().any(|(other, session)| {
            let is_holder = session
                .framework
                .lock()
                .as_ref()
                .is_some_and(|it| it.id == *id);
            is_holder && other != key && !session.registrations.is_closed()
        })
    }

    /// Returns whether a scheduler's session has ended, and forgets that it has.
    fn take_disconnected(&self, key: &ClientKey) -> bool {
        let mut disconnected = self.disconnected.lock();
        let index = disconnected.iter().position(|it| it == key);
        index.and_then(|it| disconnected.remove(it)).is_some()
    }

    /// Removes a session unless another has replaced it. Unless its driver `will_register` again,
    /// its next call gets an error, which aborts it.
    fn remove(&self, key: ClientKey, session: &Arc<Session>, will_register: bool) {
        let mut open = self.open.lock();
        if !open.get(&key).is_some_and(|it| Arc::ptr_eq(it, session)) {
            return;
        }
        open.remove(&key);
        if will_register {
            return;
        }
        let mut disconnected = self.disconnected.lock();
        if disconnected.len() >= MAX_DISCONNECTED {
            disconnected.pop_front();
        }
        disconnected.push_back(key);
    }
}

impl V0Api {
    /// Passes a registration to the scheduler's session, which is started if necessary.
    pub(super) fn register(
        self: &Arc<Self>,
        key: ClientKey,
        registration: Registration,
    ) -> Result<(), ApiError> {
        let mut open = self.sessions.open.lock();
        if let Some(session) = open.get(&key).filter(|it| !it.registrations.is_closed()) {
            // If the queue is full, this is a repetition.
            let _ = session.registrations.try_send(registration);
            return Ok(());
        }
        let callback = self.reserve_callback(&key)?;
        self.sessions.take_disconnected(&key);
        let (registrations, receiver) = mpsc::channel(1);
        let session = Arc::new(Session {
            registrations,
            framework: Mutex::default(),
            inflow: Inflow::default(),
        });
        open.insert(key.clone(), session.clone());
        let api = self.clone();
        let fence = self.app.shared.subscribe_fence();
        let first_fence = fence.borrow().clone();
        tokio::spawn(async move {
            let mut task = SessionTask {
                api: &api,
                key: &key,
                session: &session,
                source: None,
            };
            if let Err(error) = task.run(&callback, registration, receiver).await {
                let problem = format!("{}: {error}", key.0);
                api.warn("the connection to a v0 scheduler failed", &problem);
                task.await_last_calls().await;
            }
            // ZooKeeper tells the driver about every new term.
            let has_term_ended = !api.app.shared.is_leading() || *fence.borrow() != first_fence;
            let will_register = has_term_ended && api.app.settings.zookeeper.is_some();
            api.sessions.remove(key.clone(), &session, will_register);
        });
        Ok(())
    }

    /// Submits a call on the sender's own subscription.
    pub(super) async fn submit(
        self: &Arc<Self>,
        key: &ClientKey,
        framework_id: FrameworkId,
        call: Call,
    ) -> Result<(), ApiError> {
        let name = call.name();
        let result = match self.sessions.framework(key) {
            None if self.sessions.take_disconnected(key) => {
                return self.send_once(key, scheduler::error("Framework disconnected"));
            }
            None => Err("the sender is not registered with this master".to_owned()),
            Some(it) if it.id != framework_id => Err("it names another framework".to_owned()),
            Some(it) if it.client.principal != self.principal(key) => {
                Err("the sender's account was removed".to_owned())
            }
            Some(it) if self.app.is_quarantined(it.client.principal.as_ref()) => {
                Err("the sender's principal is temporarily blocked".to_owned())
            }
            Some(it) => {
                let call = SchedulerCall {
                    reply: None,
                    framework_id,
                    stream: StreamRef::Header(Some(it.subscription.stream_id.clone())),
                    principal: it.client.principal.clone(),
                    call,
                    batch: AcceptBatch::default(),
                };
                let result = self.app.submit_call(&it.client, call).await;
                result.map(drop).map_err(|error| error.message)
            }
        };
        if let Err(reason) = result {
            self.warn(
                "dropped a v0 call",
                &format!("{name} from {}: {reason}", key.0),
            );
        }
        Ok(())
    }
}

struct SessionTask<'a> {
    api: &'a V0Api,
    key: &'a ClientKey,
    session: &'a Session,
    /// Kept until it is replaced or the task ends: without a reader, a subscription counts as
    /// closed.
    source: Option<EventSource>,
}

impl SessionTask<'_> {
    /// Serves the scheduler until its subscription ends. An error means that the link has failed.
    async fn run(
        &mut self,
        callback: &Callback,
        first: Registration,
        mut registrations: mpsc::Receiver<Registration>,
    ) -> io::Result<()> {
        // Connect first, so that a scheduler that cannot be reached replaces no other.
        let mut link = callback.connect(&self.api.own_pid()?).await?;
        let mut next = Some(first);
        while let Some(registration) = next.take() {
            let (accounts, client) = (&self.api.app.settings.authenticator, &registration.client);
            let revocation = Revocation::new(accounts, client.principal.clone(), Realm::Frameworks);
            match self.subscribe(registration).await {
                Ok(source) => {
                    let source = self.source.insert(source);
                    // Repetitions that arrived in the meantime need no answer of their own.
                    while registrations.try_recv().is_ok() {}
                    link.send(&source.translator.registered()).await?;
                    tokio::select! {
                        it = forward_events(&mut link, source, &mut registrations) => next = it?,
                        () = revocation.revoked() => {
                            link.send(&scheduler::error("Access was revoked")).await?;
                        }
                    }
                }
                Err(Some(error)) => link.send(&error).await?,
                Err(None) => {}
            }
        }
        drop(registrations);
        link.close().await;
        Ok(())
    }

    /// Keeps the subscription open while calls arrive. They use another connection than the link,
    /// so the exit of a scheduler can overtake them, and the last is often the teardown.
    async fn await_last_calls(&mut self) {
        let discard_events = async {
            if let Some(source) = &mut self.source {
                while source.events.recv().await.is_some() {}
            }
            std::future::pending().await
        };
        tokio::select! {
            () = self.session.inflow.drained() => {}
            () = discard_events => {}
        }
    }

    /// Opens a subscription. It replaces the session's previous one only after the state machine
    /// has accepted it, because a disconnection would start the failover timeout.
    ///
    /// # Errors
    /// The message for the scheduler, or `None` if it should repeat its registration.
    async fn subscribe(&self, registration: Registration) -> Result<EventSource, Option<Message>> {
        let Registration {
            client,
            subscribe,
            failover,
        } = registration;
        let V0Api { app, sessions, .. } = self.api;
        let returning_id = subscribe.framework_info.id.as_ref().filter(|_| !failover);
        if returning_id.is_some_and(|it| sessions.is_held_by_other(self.key, it)) {
            return Err(Some(scheduler::error("Framework failed over")));
        }
        let is_reregistration = returning_id.is_some();
        // Whoever knows the PID of an authenticated scheduler on their host could act as it.
        let pid = client
            .principal
            .is_none()
            .then(|| self.key.0.to_string().into());
        let opened = open_subscription(app, subscribe, &client, SchedulerTransport::V0 { pid });
        let (subscription, mut events) = opened.await.map_err(|_| None)?;
        let first = events.recv().await.ok_or(None)?;
        record_subscribe_outcome(&client, &subscription.session, &first);
        let MessageBody::Event { event, .. } = first else {
            return Err(None);
        };
        let (id, master_info) = match event.as_ref() {
            Event::Subscribed {
                framework_id,
                master_info,
                ..
            } => (framework_id.clone(), master_info.as_ref().clone()),
            Event::Error(reason) => return Err(Some(scheduler::error(reason))),
            _ => return Err(None),
        };
        let translator = EventTranslator {
            framework_id: id.to_wire(),
            master_info,
            is_reregistration,
            reveals_agent_pids: client.principal.is_none(),
        };
        *self.session.framework.lock() = Some(Arc::new(SubscribedFramework {
            id,
            client,
            subscription,
        }));
        self.api.authentications.forget(self.key);
        Ok(EventSource { events, translator })
    }
}

/// Forwards events until the subscription ends, or until the scheduler reregisters, in which case
/// the registration is returned.
async fn forward_events(
    link: &mut Link,
    source: &mut EventSource,
    registrations: &mut mpsc::Receiver<Registration>,
) -> io::Result<Option<Registration>> {
    loop {
        let message = tokio::select! {
            error = link.failure() => return Err(error),
            Some(registration) = registrations.recv() => {
                // A driver that lost its master has ignored the offers since, and needs new ones.
                if registration.subscribe.framework_info.id.is_some() {
                    return Ok(Some(registration));
                }
                Some(source.translator.registered())
            }
            message = source.events.recv() => match message {
                Some(MessageBody::Event { event, format }) => {
                    source.translator.translate(event.to_wire(format))
                }
                _ => return Ok(None),
            },
        };
        if let Some(message) = message {
            link.send(&message).await?;
        }
    }
}
