//! State machines of the scheduler client: pure, synchronous and deterministic.
//!
//! [`Session`] manages a framework's subscription, and [`state`] is the client of the masters'
//! state service. `tepui-scheduler-api` is the I/O shell that supplies sockets and a clock. The
//! simulator supplies a virtual network and virtual time instead, to find ordering bugs.
//!
//! # Invariants
//! - There is at most one subscription at a time, and the framework id never changes within a
//!   session.
//! - A status update is acknowledged only after the framework has consumed it: the call is built
//!   from the [`EventReceipt`] that came with the event.
//! - Calls reach the master in the order in which they were made. A call whose response is lost
//!   takes effect before the next subscription or not at all.
//! - A state service write keeps its write mark (idempotency key) across retries.
//! - A resubscription reflects the framework's latest calls: suppressed roles stay suppressed.

pub mod backoff;
pub mod call;
mod deprecated;
mod error;
mod event;
pub mod leader;
mod session;
pub mod state;

pub use error::{Error, Result};
pub use event::{Event, IncomingEvent};
pub use session::{
    Acknowledge, CallMode, EventDelivery, EventReceipt, MAX_PENDING_CALLS, MAX_PENDING_EVENTS,
    OutgoingCall, Session, SessionConfig, SessionInput, SessionOutput, SubscribeError,
    SubscribeRequest, SubscriptionAction,
};
pub use tepui_model::time::Instant;
pub use tepui_proto::mesos::v1;

#[doc(hidden)]
pub use deprecated::*;
