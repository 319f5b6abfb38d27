//! The integration tests of this crate, linked as one program.

mod accept_batches;
mod accounting;
mod agent_loading;
mod detected_gpus;
mod disconnected_frameworks;
mod gangs;
mod group_commit;
mod hints;
mod holds;
mod idle_offers;
mod kept_room;
mod lending;
mod log_bytes;
mod metrics;
mod preemption;
mod preemption_settings;
mod quotas;
mod random_histories;
mod reconcile;
mod scenarios;
mod secrets;
mod service_instances;
mod slow_frameworks;
mod support;
mod variables;
mod victims;
