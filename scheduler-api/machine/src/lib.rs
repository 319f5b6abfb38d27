//! What a client of the masters decides: pure, synchronous, deterministic.
//!
//! [`Session`] is a framework's life with the masters, [`state`] the client of their state service.
//! `tepui-scheduler-api` gives it sockets and
//! a clock; the simulator gives it a network and time of its own, and finds there what is wrong
//! with the order of things.
//!
//! # Invariants
//! - At most one subscription at a time; the framework's id never changes in a session.
//! - An update is acknowledged when the framework has taken it, and not before: the call is made
//!   from the [`Receipt`] that came with the event.
//! - Calls reach the master in the order in which they were made. One whose answer is lost took
//!   effect before the next subscription or never does.
//! - A write of the state service keeps its mark however often it is sent.
//! - A subscription says what the framework said last: roles that were suppressed stay so.

pub mod backoff;
pub mod call;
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
