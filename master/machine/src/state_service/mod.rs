//! The state service: variables, leases and watches.

pub(crate) mod lease_timers;
pub mod variables;
pub(crate) mod watches;
