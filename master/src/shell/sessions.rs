//! Which queue a call waits in: that of its subscription, whatever connection it came on.
//!
//! So a scheduler that sends calls on many connections at once delays itself alone, and
//! is itself what is closed when one of its calls makes the machine panic. Calls that name
//! no open subscription share one queue: the machine will refuse them.

use crate::shell::{input_queue::InputSender, machine_thread::ReplicaEvent};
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
pub(crate) struct SchedulerSession {
    pub(crate) input_sender: Arc<InputSender<ReplicaEvent>>,
    /// Who subscribed, if anybody authenticated.
    principal: Option<Principal>,
    /// Whose it is, once its framework has been told.
    framework_id: OnceLock<FrameworkId>,
    /// Bytes of its framework's description.
    framework_bytes: AtomicUsize,
}

/// Bytes of a description that cost as much as one more role.
const BYTES_PER_ROLE: usize = 500;

/// Bytes by which a framework is described.
pub(crate) fn framework_size(subscribe: &Subscribe) -> usize {
    subscribe.framework_info.payload.len() + subscribe.offer_constraints_payload.len()
}

/// What it costs to write a framework down, in roles.
pub(crate) fn subscribe_cost(subscribe: &Subscribe) -> usize {
    let roles = subscribe.framework_info.roles.len();
    roles.max(framework_size(subscribe) / BYTES_PER_ROLE)
}

impl SchedulerSession {
    /// Whether the call is one of its framework, by who subscribed it: while the subscription is open, the
    /// machine would admit it.
    pub(crate) fn is_own_call(&self, call: &SchedulerCall) -> bool {
        self.framework_id.get() == Some(&call.framework_id) && self.principal == call.principal
    }

    /// Whether the call names another framework than the one that is known to have subscribed.
    pub(crate) fn is_for_other_framework(&self, call: &SchedulerCall) -> bool {
        let subscribed_id = self.framework_id.get();
        subscribed_id.is_some_and(|it| *it != call.framework_id)
    }

    /// What a call costs that has the framework written down anew, in roles; nothing for others.
    pub(crate) fn call_cost(&self, call: &Call) -> usize {
        match call {
            Call::UpdateFramework(update) => {
                self.framework_bytes
                    .store(framework_size(update), Ordering::Relaxed);
                subscribe_cost(update)
            }
            // Its row is written anew, however many roles it names: that matters where it is long.
            Call::Suppress { .. } | Call::Revive { .. } => {
                self.framework_bytes.load(Ordering::Relaxed) / BYTES_PER_ROLE
            }
            _ => 0,
        }
    }

    /// The framework has been told that it is subscribed.
    pub(crate) fn set_framework_id(&self, framework_id: &FrameworkId) {
        // It is told once.
        let _ = self.framework_id.set(framework_id.clone());
    }
}

/// Subscriptions by `Mesos-Stream-Id`.
#[derive(Debug)]
pub(crate) struct SchedulerSessions {
    by_stream_id: Mutex<HashMap<Arc<str>, Arc<SchedulerSession>>>,
    fallback: Arc<SchedulerSession>,
}

impl SchedulerSessions {
    /// Nobody is subscribed. `strangers` is the queue of those who never were.
    pub(crate) fn new(fallback_sender: InputSender<ReplicaEvent>) -> SchedulerSessions {
        SchedulerSessions {
            by_stream_id: Mutex::default(),
            fallback: new_session(Arc::new(fallback_sender), None),
        }
    }

    /// Whole entries only are in the map, so a panic elsewhere leaves it intact.
    fn lock(&self) -> MutexGuard<'_, HashMap<Arc<str>, Arc<SchedulerSession>>> {
        self.by_stream_id
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// A subscription begins, of a framework that is not known yet. Its description has this [length](bytes).
    pub(crate) fn open(
        &self,
        stream_id: Arc<str>,
        input_sender: Arc<InputSender<ReplicaEvent>>,
        principal: Option<Principal>,
        framework_bytes: usize,
    ) -> Arc<SchedulerSession> {
        let session = new_session(input_sender, principal);
        session
            .framework_bytes
            .store(framework_bytes, Ordering::Relaxed);
        self.lock().insert(stream_id, session.clone());
        session
    }

    /// A subscription ended.
    pub(crate) fn close(&self, stream_id: &str) {
        self.lock().remove(stream_id);
    }

    /// The subscription that a call names, or what stands for none.
    pub(crate) fn get_or_fallback(&self, stream_id: Option<&str>) -> Arc<SchedulerSession> {
        let session = stream_id.and_then(|it| self.lock().get(it).cloned());
        session.unwrap_or_else(|| self.fallback.clone())
    }
}

fn new_session(
    input_sender: Arc<InputSender<ReplicaEvent>>,
    principal: Option<Principal>,
) -> Arc<SchedulerSession> {
    Arc::new(SchedulerSession {
        input_sender,
        principal,
        framework_id: OnceLock::new(),
        framework_bytes: AtomicUsize::new(0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::input_queue::{ConnectionClass, InputQueue};
    use tepui_master_machine::{
        input::{AcceptBatch, ConnectionId, StreamRef},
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
            batch: AcceptBatch::default(),
        }
    }

    #[test]
    fn calls_are_queued_by_subscription() {
        let input_queue = InputQueue::new();
        let connect = |id| input_queue.connect(ConnectionId(id), ConnectionClass::Client);
        let sessions = SchedulerSessions::new(connect(0));
        sessions.open("one".into(), Arc::new(connect(1)), None, 1);
        let source = |stream_id| sessions.get_or_fallback(stream_id).input_sender.source();
        assert_eq!(source(Some("one")), ConnectionId(1));
        assert_eq!(source(Some("two")), ConnectionId(0));
        assert_eq!(source(None), ConnectionId(0));
        sessions.close("one");
        assert_eq!(source(Some("one")), ConnectionId(0));
    }

    #[test]
    fn session_accepts_only_calls_of_its_framework_and_principal() {
        let input_queue = InputQueue::new();
        let connect = |id| input_queue.connect(ConnectionId(id), ConnectionClass::Client);
        let sessions = SchedulerSessions::new(connect(0));
        let alice = Some(Principal::from("alice"));
        let session = sessions.open("one".into(), Arc::new(connect(1)), alice, 1);
        let ack = acknowledgement;
        assert!(
            !session.is_own_call(&ack("f", Some("alice"))),
            "SUBSCRIBED has not been sent yet"
        );
        session.set_framework_id(&"f".into());
        assert!(session.is_own_call(&ack("f", Some("alice"))));
        assert!(!session.is_own_call(&ack("g", Some("alice"))));
        assert!(!session.is_own_call(&ack("f", Some("bob"))));
        assert!(!session.is_own_call(&ack("f", None)));
        assert!(!sessions.get_or_fallback(None).is_own_call(&ack("f", None)));
    }
}
