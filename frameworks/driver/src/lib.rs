//! What surrounds every scheduler of ours: its leadership, its rows in the masters' state service, its
//! session with the masters, and its doors.
//!
//! [`start`] runs a [`Scheduler`] in this process. Of all processes that are started with the same folder one
//! leads; the others pass on what they are asked ([`doors`]), and take over when it ends. [`process`] makes a
//! binary of one.
//!
//! ```text
//!  doors ──ask──▶ ┌───────── reign ─────────┐ ──calls──▶ session ──▶ masters
//!        ◀─reply─ │ Journal with the machine │ ◀─events─
//!  views, notes ◀─└────────────┬────────────┘
//!                              └── rows, one commit after the other ──▶ state service
//! ```
//!
//! # Invariants
//! - Whatever is stored was decided by the leader of that moment: each commit depends on its row.
//! - Nothing is said before it is stored; `tepui_driver_machine::Journal` sees to that.
//! - The framework's id is stored before the masters hear of it.
//! - Rows in a newer format version are never parsed or changed, and the framework does not subscribe.
//! - Losing the leadership ends no process: the machine is thrown away, and the process stands again.

pub mod api;
mod clock;
mod counters;
mod event_buffer;
mod handle;
pub mod import;
mod keys;
mod leader_election;
mod leader_loop;
mod leader_record;
mod leader_watcher;
pub mod metrics;
pub mod process;
mod session;

pub use counters::CounterSnapshot;
pub use event_buffer::{EventId, EventSubscriber};
pub use handle::{CommandError, LeaderLocation, SchedulerHandle};
pub use leader_record::LeaderRecord;
pub use tepui_driver_machine as machine;
pub use tepui_scheduler_api::Credentials;

use handle::SharedState;
use machine::Scheduler;
use std::{sync::Arc, time::Duration};
use tepui_scheduler_api::{
    Tls,
    state::{self, State},
};

/// A scheduler whose parts can go from thread to thread: every one of ours.
pub trait SendScheduler:
    Scheduler<
        Settings: Send + Sync,
        Command: Send,
        Reply: Send,
        Event: Send + Sync,
        View: Send + Sync,
    > + Send
    + 'static
{
}

impl<S> SendScheduler for S where
    S: Scheduler<
            Settings: Send + Sync,
            Command: Send,
            Reply: Send,
            Event: Send + Sync,
            View: Send + Sync,
        > + Send
        + 'static
{
}

/// How long a leader that says nothing keeps the leadership. One that ends is missed at once, so this is
/// for machines that fall silent; an election of the masters is far shorter.
const LEADER_LEASE_TTL: Duration = Duration::from_secs(5);

/// How a scheduler is run.
#[derive(Debug, Clone)]
pub struct RuntimeOptions<T> {
    /// `host:port` of some or all masters.
    pub masters: Vec<String>,
    /// Who the scheduler is, where the masters ask for it.
    pub credentials: Option<Credentials>,
    /// How to know masters that speak TLS; in clear text without.
    pub tls: Option<Tls>,
    /// Where its rows are in the state service: others with the same folder take part in its elections.
    pub key_prefix: String,
    /// Where others reach the doors of this process: `http://host:port`.
    pub url: String,
    /// For the machine.
    pub settings: T,
}

/// Why a scheduler cannot be run.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The list of masters is empty or malformed.
    #[error(transparent)]
    Masters(tepui_scheduler_api::Error),
    /// The system gives no thread.
    #[error("cannot start the scheduler thread")]
    Thread(#[source] std::io::Error),
}

/// Takes part in the elections of a scheduler, and runs it while this process leads; its doors have to be
/// open already. To be called within a runtime.
///
/// # Errors
/// It cannot be run. That no master answers is no error.
pub fn start<S: SendScheduler>(
    options: RuntimeOptions<S::Settings>,
) -> Result<SchedulerHandle<S>, StartError> {
    let state = State::with(state::Options {
        masters: options.masters.clone(),
        credentials: options.credentials.clone(),
        tls: options.tls.clone(),
        patience: Duration::from_secs(30),
    });
    let shared = Arc::new(SharedState::new(&options.url));
    leader_election::start(options, state.map_err(StartError::Masters)?, shared.clone())
        .map_err(StartError::Thread)?;
    Ok(SchedulerHandle::new(shared))
}
