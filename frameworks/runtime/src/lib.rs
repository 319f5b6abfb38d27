//! The framework runtime: the I/O shell shared by the built-in schedulers (Marathon and Chronos).
//! It provides leader election, persistence in the masters' state service, the Mesos session, and
//! the HTTP API.
//!
//! [`start`] runs a [`Scheduler`] in this process. Processes that are started with the same key
//! prefix elect one leader. The followers forward requests to it ([`api`]) and take over when it
//! fails. [`process`] turns a scheduler into a binary.
//!
//! ```text
//!  HTTP API ──command──▶ ┌─────── leader loop ───────┐ ──calls──▶ session ──▶ masters
//!           ◀───reply─── │ Journal and state machine │ ◀─events──
//!  views, events ◀────── └─────────────┬─────────────┘
//!                                      └── records, one commit at a time ──▶ state service
//! ```
//!
//! # Invariants
//! - Only the current leader can write: every commit is conditional on the version of its leader
//!   record (the fencing token).
//! - No output is sent before its records are durable; [`machine::Journal`] enforces this.
//! - The framework ID is stored before the framework subscribes with it.
//! - Records in a newer format version are never parsed or changed, and the framework does not
//!   subscribe.
//! - Losing leadership does not end the process: it drops the state machine and rejoins the
//!   election.

mod activity_writer;
pub mod agents;
pub mod api;
mod clock;
pub mod drain_status;
mod event_buffer;
mod features;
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

pub use event_buffer::{EventId, EventSubscriber};
pub use handle::{CommandError, LeaderLocation, SchedulerHandle};
pub use leader_record::LeaderRecord;
pub use tepui_framework_machine as machine;
pub use tepui_scheduler_api::Credentials;

use handle::SharedState;
use machine::{Scheduler, feature_gate::Candidate};
use std::{sync::Arc, time::Duration};
use tepui_operator_api::Api;
use tepui_scheduler_api::{
    Tls,
    state::{self, State},
};

/// A [`Scheduler`] whose types can be sent between threads. All built-in schedulers qualify.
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

/// How long a leader that stops renewing its lease remains leader. A process exit is detected
/// immediately, so this matters only for hosts that become unresponsive. An election among the
/// masters takes far less time.
const LEADER_LEASE_TTL: Duration = Duration::from_secs(5);

/// Options for [`start`].
#[derive(Debug, Clone)]
pub struct RuntimeOptions<T> {
    /// `host:port` of some or all masters.
    pub masters: Vec<String>,
    /// The scheduler's credentials, if the masters require authentication.
    pub credentials: Option<Credentials>,
    /// TLS settings for connections to the masters; `None` means plaintext.
    pub tls: Option<Tls>,
    /// The prefix of the scheduler's variables in the state service. Processes with the same prefix
    /// take part in the same election.
    pub key_prefix: String,
    /// The URL at which other processes reach this one's HTTP API: `http://host:port`.
    pub url: String,
    /// The state machine's settings.
    pub settings: T,
}

/// Why a scheduler cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The list of masters is empty or malformed.
    #[error(transparent)]
    Masters(tepui_scheduler_api::Error),
    /// The operating system could not create a thread.
    #[error("cannot start the scheduler thread")]
    Thread(#[source] std::io::Error),
}

/// Joins the scheduler's leader election and runs the scheduler whenever this process is leader.
/// Must be called within a Tokio runtime, after the HTTP port is bound.
///
/// # Errors
/// The list of masters is invalid, or the thread cannot be started. Unreachable masters are not an
/// error.
pub fn start<S: SendScheduler>(
    options: RuntimeOptions<S::Settings>,
) -> Result<SchedulerHandle<S>, StartError> {
    let state_options = state::Options {
        masters: options.masters.clone(),
        credentials: options.credentials.clone(),
        tls: options.tls.clone(),
        patience: Duration::from_secs(30),
    };
    let label = Candidate::encode_label(features::supported_version::<S>(), &options.url);
    let state = State::with_label(state_options, &label);
    let shared = Arc::new(SharedState::new(&options.url));
    leader_election::start(options, state.map_err(StartError::Masters)?, shared.clone())
        .map_err(StartError::Thread)?;
    Ok(SchedulerHandle::new(shared))
}

fn operator_client(
    masters: &[String],
    tls: Option<&Tls>,
    credentials: Option<&Credentials>,
) -> anyhow::Result<Api> {
    let mut api = Api::new(masters)?;
    if let Some(tls) = tls {
        api = api.tls(tls)?;
    }
    Ok(match credentials {
        Some(account) => api.credentials(&account.principal, &account.secret),
        None => api,
    })
}
