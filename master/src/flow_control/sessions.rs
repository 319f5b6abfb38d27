//! Scheduler sessions: routes each call to the input queue of its subscription, whichever
//! connection it arrived on.
//!
//! A scheduler that sends calls on many connections at once thus delays only itself, and its own
//! subscription is closed if one of its calls makes the state machine panic. Calls that name no
//! open subscription share one queue, and the state machine rejects them.

use crate::{
    flow_control::{framework_rate_limit::FrameworkThrottle, input_queue::InputSender},
    shell::machine_thread::ReplicaEvent,
};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::HashMap,
    sync::{
        Arc, OnceLock,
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

/// A scheduler's subscription, as seen by the handlers of its calls.
#[derive(Debug)]
pub(crate) struct SchedulerSession {
    pub(crate) input_sender: Arc<InputSender<ReplicaEvent>>,
    pub(crate) throttle: FrameworkThrottle,
    /// The principal that subscribed, if it was authenticated.
    principal: Option<Principal>,
    /// Set once SUBSCRIBED has been sent to the framework.
    framework_id: OnceLock<FrameworkId>,
    /// Encoded size of the framework's `FrameworkInfo` and offer constraints.
    framework_bytes: AtomicUsize,
}

/// For rate limiting, this many bytes of a framework's description cost as much as one role.
const BYTES_PER_ROLE: usize = 500;

/// Returns the encoded size of a framework's `FrameworkInfo` and offer constraints.
pub(crate) fn framework_size(subscribe: &Subscribe) -> usize {
    subscribe.framework_info.payload.len() + subscribe.offer_constraints_payload.len()
}

/// Returns the cost of storing a framework, in roles, for rate limiting.
pub(crate) fn subscribe_cost(subscribe: &Subscribe) -> usize {
    let roles = subscribe.framework_info.roles.len();
    roles.max(framework_size(subscribe) / BYTES_PER_ROLE)
}

impl SchedulerSession {
    /// Returns whether the call has the framework ID and principal of this subscription. If so, the
    /// state machine admits it as long as the subscription is open.
    pub(crate) fn is_own_call(&self, call: &SchedulerCall) -> bool {
        self.framework_id.get() == Some(&call.framework_id) && self.principal == call.principal
    }

    /// Returns whether the subscribed framework is known and the call names a different one.
    pub(crate) fn is_for_other_framework(&self, call: &SchedulerCall) -> bool {
        let subscribed_id = self.framework_id.get();
        subscribed_id.is_some_and(|it| *it != call.framework_id)
    }

    /// Returns the cost, in roles, of a call that rewrites the framework's record, and 0 for any
    /// other call.
    pub(crate) fn call_cost(&self, call: &Call) -> usize {
        match call {
            Call::UpdateFramework(update) => {
                self.framework_bytes
                    .store(framework_size(update), Ordering::Relaxed);
                subscribe_cost(update)
            }
            // These calls rewrite the whole record however many roles they name, so the cost
            // depends on its size.
            Call::Suppress { .. } | Call::Revive { .. } => {
                self.framework_bytes.load(Ordering::Relaxed) / BYTES_PER_ROLE
            }
            _ => 0,
        }
    }

    /// Records the framework ID that was sent in SUBSCRIBED.
    pub(crate) fn set_framework_id(&self, framework_id: &FrameworkId) {
        // SUBSCRIBED is sent only once per session.
        let _ = self.framework_id.set(framework_id.clone());
    }
}

/// Open scheduler sessions by `Mesos-Stream-Id`.
#[derive(Debug)]
pub(crate) struct SchedulerSessions {
    by_stream_id: Mutex<HashMap<Arc<str>, Arc<SchedulerSession>>>,
    fallback: Arc<SchedulerSession>,
}

impl SchedulerSessions {
    /// Creates an empty registry. `fallback_sender` queues the calls that name no open
    /// subscription.
    pub(crate) fn new(fallback_sender: InputSender<ReplicaEvent>) -> SchedulerSessions {
        SchedulerSessions {
            by_stream_id: Mutex::default(),
            fallback: new_session(
                Arc::new(fallback_sender),
                None,
                FrameworkThrottle::default(),
            ),
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Arc<str>, Arc<SchedulerSession>>> {
        self.by_stream_id.lock()
    }

    /// Opens a session whose framework ID is not known yet. `framework_bytes` is the result of
    /// [`framework_size`].
    pub(crate) fn open(
        &self,
        stream_id: Arc<str>,
        input_sender: Arc<InputSender<ReplicaEvent>>,
        principal: Option<Principal>,
        framework_bytes: usize,
        throttle: FrameworkThrottle,
    ) -> Arc<SchedulerSession> {
        let session = new_session(input_sender, principal, throttle);
        session
            .framework_bytes
            .store(framework_bytes, Ordering::Relaxed);
        self.lock().insert(stream_id, session.clone());
        session
    }

    /// Removes the session of a subscription that has ended.
    pub(crate) fn close(&self, stream_id: &str) {
        self.lock().remove(stream_id);
    }

    /// Returns the session with this stream ID, or the shared fallback session if there is none.
    pub(crate) fn get_or_fallback(&self, stream_id: Option<&str>) -> Arc<SchedulerSession> {
        let session = stream_id.and_then(|it| self.lock().get(it).cloned());
        session.unwrap_or_else(|| self.fallback.clone())
    }
}

fn new_session(
    input_sender: Arc<InputSender<ReplicaEvent>>,
    principal: Option<Principal>,
    throttle: FrameworkThrottle,
) -> Arc<SchedulerSession> {
    Arc::new(SchedulerSession {
        input_sender,
        throttle,
        principal,
        framework_id: OnceLock::new(),
        framework_bytes: AtomicUsize::new(0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flow_control::input_queue::{ConnectionClass, InputQueue};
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
        sessions.open(
            "one".into(),
            Arc::new(connect(1)),
            None,
            1,
            FrameworkThrottle::default(),
        );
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
        let session = sessions.open(
            "one".into(),
            Arc::new(connect(1)),
            alice,
            1,
            FrameworkThrottle::default(),
        );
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
