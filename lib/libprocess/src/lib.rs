//! The v0 (libprocess) protocol of Mesos, as a translation onto the v1 calls and events.
//!
//! A message is an HTTP POST to `/ACTOR/MESSAGE_NAME` that names its sender's [`Pid`]. The response
//! carries no data: the receiver answers with a POST of its own, over a [`Link`] to that PID.
//! [`scheduler`] and [`executor`] translate messages without I/O. Masters and agents own the
//! sessions.

pub mod cram_md5;
pub mod executor;
#[doc(hidden)]
pub mod fuzzing;
mod guard;
mod inflow;
mod link;
mod message;
mod pid;
mod request;
pub mod scheduler;

pub use guard::CallbackNetworks;
pub use inflow::Inflow;
pub use link::{Callback, Link, LinkLimits};
pub use message::{InvalidMessage, Message};
pub use pid::Pid;
pub use request::{Envelope, disabled, is_message};
