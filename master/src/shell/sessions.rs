//! Which queue a call waits in: that of its subscription, whatever connection it came on.
//!
//! So a scheduler that sends calls on many connections at once delays itself alone, and
//! is itself what is closed when one of its calls makes the machine panic. Calls that name
//! no open subscription share one queue: the machine will refuse them.

use crate::shell::{input_queue::Producer, machine_thread::ReplicaEvent};
use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
};
use tepui_master_machine::{
    input::SchedulerCall,
    model::{
        FrameworkId, Principal,
        call::{Call, Subscribe},
    },
};

/// A subscription, as those who make its calls know it.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) producer: Arc<Producer<ReplicaEvent>>,
    /// Who subscribed, if anybody authenticated.
    principal: Option<Principal>,
    /// Whose it is, once its framework has been told.
    framework_id: OnceLock<FrameworkId>,
    /// Bytes of its framework's description.
    bytes: AtomicUsize,
}

/// Bytes of a description that cost as much as one more role.
const ROLE: usize = 500;

/// Bytes by which a framework is described.
pub(crate) fn bytes(subscribe: &Subscribe) -> usize {
    subscribe.framework_info.payload.len() + subscribe.offer_constraints_payload.len()
}

/// What it costs to write a framework down, in roles.
pub(crate) fn load(subscribe: &Subscribe) -> usize {
    let roles = subscribe.framework_info.roles.len();
    roles.max(bytes(subscribe) / ROLE)
}

impl Session {
    /// Whether the call is one of its framework, by who subscribed it: while the subscription is open, the
    /// machine would admit it.
    pub(crate) fn admits(&self, call: &SchedulerCall) -> bool {
        self.framework_id.get() == Some(&call.framework_id) && self.principal == call.principal
    }

    /// Whether the call names another framework than the one that is known to have subscribed.
    pub(crate) fn is_of_another(&self, call: &SchedulerCall) -> bool {
        let own = self.framework_id.get();
        own.is_some_and(|it| *it != call.framework_id)
    }

    /// What a call costs that has the framework written down anew, in roles; nothing for others.
    pub(crate) fn load_of(&self, call: &Call) -> usize {
        match call {
            Call::UpdateFramework(it) => {
                self.bytes.store(bytes(it), Ordering::Relaxed);
                load(it)
            }
            // Its row is written anew, however many roles it names: that matters where it is long.
            Call::Suppress { .. } | Call::Revive { .. } => {
                self.bytes.load(Ordering::Relaxed) / ROLE
            }
            _ => 0,
        }
    }

    /// The framework has been told that it is subscribed.
    pub(crate) fn belongs_to(&self, framework_id: &FrameworkId) {
        // It is told once.
        let _ = self.framework_id.set(framework_id.clone());
    }
}

/// Subscriptions by `Mesos-Stream-Id`.
#[derive(Debug)]
pub(crate) struct Sessions {
    open: Mutex<HashMap<Arc<str>, Arc<Session>>>,
    strangers: Arc<Session>,
}

impl Sessions {
    /// Nobody is subscribed. `strangers` is the queue of those who never were.
    pub(crate) fn new(strangers: Producer<ReplicaEvent>) -> Sessions {
        Sessions {
            open: Mutex::default(),
            strangers: session(Arc::new(strangers), None),
        }
    }

    /// Whole entries only are in the map, so a panic elsewhere leaves it intact.
    fn lock(&self) -> MutexGuard<'_, HashMap<Arc<str>, Arc<Session>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A subscription begins, of a framework that is not known yet. Its description has this [length](bytes).
    pub(crate) fn open(
        &self,
        stream_id: Arc<str>,
        producer: Arc<Producer<ReplicaEvent>>,
        principal: Option<Principal>,
        length: usize,
    ) -> Arc<Session> {
        let session = session(producer, principal);
        session.bytes.store(length, Ordering::Relaxed);
        self.lock().insert(stream_id, session.clone());
        session
    }

    /// A subscription ended.
    pub(crate) fn close(&self, stream_id: &str) {
        self.lock().remove(stream_id);
    }

    /// The subscription that a call names, or what stands for none.
    pub(crate) fn of(&self, stream_id: Option<&str>) -> Arc<Session> {
        let known = stream_id.and_then(|it| self.lock().get(it).cloned());
        known.unwrap_or_else(|| self.strangers.clone())
    }
}

fn session(producer: Arc<Producer<ReplicaEvent>>, principal: Option<Principal>) -> Arc<Session> {
    Arc::new(Session {
        producer,
        principal,
        framework_id: OnceLock::new(),
        bytes: AtomicUsize::new(0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::input_queue::{Class, Intake};
    use tepui_master_machine::{
        input::{ConnectionId, Slice, StreamRef},
        model::{call::Call, id::Uuid},
    };

    fn acknowledgement(framework_id: &str, principal: Option<&str>) -> SchedulerCall {
        SchedulerCall {
            reply: None,
            framework_id: framework_id.into(),
            stream: StreamRef::Header(Some("one".into())),
            principal: principal.map(Principal::from),
            call: Call::Acknowledge {
                agent_id: "a".into(),
                task_id: "t".into(),
                uuid: Uuid::default(),
            },
            slice: Slice::default(),
        }
    }

    #[test]
    fn calls_wait_with_their_subscription() {
        let intake = Intake::new();
        let connect = |id| intake.connect(ConnectionId(id), Class::Client);
        let sessions = Sessions::new(connect(0));
        sessions.open("one".into(), Arc::new(connect(1)), None, 1);
        let source = |stream_id| sessions.of(stream_id).producer.source();
        assert_eq!(source(Some("one")), ConnectionId(1));
        assert_eq!(source(Some("two")), ConnectionId(0));
        assert_eq!(source(None), ConnectionId(0));
        sessions.close("one");
        assert_eq!(source(Some("one")), ConnectionId(0));
    }

    #[test]
    fn a_subscription_admits_calls_of_its_framework_alone() {
        let intake = Intake::new();
        let connect = |id| intake.connect(ConnectionId(id), Class::Client);
        let sessions = Sessions::new(connect(0));
        let alice = Some(Principal::from("alice"));
        let session = sessions.open("one".into(), Arc::new(connect(1)), alice, 1);
        let of = acknowledgement;
        assert!(!session.admits(&of("f", Some("alice"))), "nobody was told");
        session.belongs_to(&"f".into());
        assert!(session.admits(&of("f", Some("alice"))));
        assert!(!session.admits(&of("g", Some("alice"))));
        assert!(!session.admits(&of("f", Some("bob"))));
        assert!(!session.admits(&of("f", None)));
        assert!(!sessions.of(None).admits(&of("f", None)));
    }
}
