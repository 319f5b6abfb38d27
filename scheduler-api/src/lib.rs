//! Client library for writing frameworks.
//!
//! A framework subscribes to the leading master, receives [`Event`]s such as resource offers and
//! task status updates, and sends calls through a [`Driver`]. [`Session`] handles the protocol
//! details that every framework needs: it finds the leader, resubscribes with the same framework
//! id, monitors heartbeats, acknowledges status updates and reconciles after a disconnection. The
//! messages are those of the Mesos v1 API ([`v1`]).
//!
//! # A minimal framework
//!
//! This framework launches one task on the first offer that fits, and exits when the task
//! terminates.
//!
//! ```no_run
//! use tepui_scheduler_api::{Event, Options, Session, task};
//!
//! # async fn run() -> tepui_scheduler_api::Result<()> {
//! let info = task::framework("", "hello");
//! let Session { driver, mut events } = Session::start(Options::new(["127.0.0.1:5050"], info))?;
//! let mut launched = false;
//! while let Some(event) = events.next().await {
//!     match event? {
//!         Event::Offers(offers) => {
//!             for offer in offers {
//!                 let fits = task::amount(&offer.resources, "cpus") >= 0.1;
//!                 if fits && !launched {
//!                     let hello = task::shell("echo hello");
//!                     let task = task::task("hello", &offer, 0.1, 32.0, hello);
//!                     driver.launch(&offer, vec![task], None).await?;
//!                     launched = true;
//!                 } else {
//!                     driver.decline(offer.id, None).await?;
//!                 }
//!             }
//!         }
//!         Event::Update(status) if task::is_terminal(status.state()) => {
//!             println!("{} ended as {:?}", status.task_id.value, status.state());
//!             driver.teardown().await?;
//!         }
//!         _ => {}
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Key concepts
//!
//! - **Offers** can be used once: [`Driver::launch`] returns the remainder of the offer to the
//!   cluster. An offer that is neither accepted nor declined withholds its resources from other
//!   frameworks.
//! - **Acknowledgements** make status updates reliable. [`Acknowledge::Automatic`] acknowledges an
//!   update when [`Events::next`] returns it. A framework that must persist the state first uses
//!   [`Acknowledge::Explicit`].
//! - **Failover**: persist the id from [`Event::Subscribed`], and start the next instance with it
//!   in `FrameworkInfo.id` within `failover_timeout`. Tasks keep running in the meantime.
//! - **Reconciliation**: after [`Event::Disconnected`], some calls may or may not have arrived. The
//!   session then reconciles all active tasks automatically. A task that the master does not know
//!   is reported as lost if it is reconciled explicitly ([`call::reconcile`]).
//! - **Persistent state**: [`state`] stores small variables, such as the framework's id and plans,
//!   in the masters' replicated log, and elects a leader among several instances.
//!
//! `examples/run_commands.rs` is a complete framework, and `examples/elect.rs` shows leader
//! election.
//!
//! # Invariants
//!
//! See `tepui-scheduler-machine`, which holds the state machines. This crate is their I/O shell:
//! sockets, tokio tasks and timers.

mod clock;
mod deprecated;
mod session;
pub mod state;
pub mod task;
mod transport;

pub use session::{CallPermit, Driver, Events, Options, Session};
pub use tepui_proto::mesos::v1;
pub use tepui_scheduler_machine::{Acknowledge, Error, Event, Result, call};
pub use tepui_tls::Client as Tls;
pub use transport::{Credentials, Transport};

#[doc(hidden)]
pub use deprecated::*;
