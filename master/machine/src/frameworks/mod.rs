//! Frameworks: subscription, scheduler calls, failover and removal.

pub(crate) mod ack_latency;
pub(crate) mod detached_frameworks;
pub(crate) mod framework_failover;
pub mod framework_metrics;
pub(crate) mod framework_table;
pub(crate) mod scheduler_calls;
pub(crate) mod subscribe;
