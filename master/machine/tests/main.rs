//! The integration tests of this crate, linked as one program.

mod accept_batches;
mod agent_loading;
mod disconnected_frameworks;
mod group_commit;
mod idle_offers;
mod log_bytes;
mod metrics;
mod quotas;
mod random_histories;
mod reconcile;
mod scenarios;
mod secrets;
mod service_instances;
mod support;
mod variables;
