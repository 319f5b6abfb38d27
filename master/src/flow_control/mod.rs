//! Flow control: decides when a call is processed, so that a busy client delays only itself.
//!
//! A scheduler call passes through six modules on its way from a handler to the state machine:
//!
//! 1. [`sessions`] finds the call's subscription, whichever connection the call arrived on. The
//!    session determines the queue that the call joins, and its cost in roles.
//! 2. [`framework_rate_limit`] delays the call according to `--rate_limits`.
//! 3. [`role_rate_limit`] delays a call that rewrites a very large framework record, per account or
//!    address. It rejects the call with 503 if the delay would be too long.
//! 4. [`input_queue`] passes the call from the handler's task to the state machine thread. The
//!    handler waits while its queue is full. Control messages (commits, elections) have priority
//!    over all calls.
//! 5. [`accept_batches`] splits a large ACCEPT into batches as it is queued, so that each step of
//!    the state machine is short.
//! 6. [`fair_queue`] stores the queued calls and selects the next ones: round robin over the
//!    connections, with priority for agents and a fixed share of the turns for clients.
//!
//! Agent messages, operator requests and state service requests start at step 4.
//!
//! The last two modules are pure. They are defined in `tepui-master-machine`, because the simulator
//! shares them and may not depend on tokio.

pub(crate) mod framework_rate_limit;
pub(crate) mod input_queue;
pub(crate) mod role_rate_limit;
pub(crate) mod sessions;

#[allow(
    unused_imports,
    reason = "only `fair_queue` calls it; listed to complete the path"
)]
pub(crate) use tepui_master_machine::flow_control::accept_batches;
pub(crate) use tepui_master_machine::flow_control::fair_queue;
