//! The I/O shell around the state machine: its thread, master links, containers and sandboxes.
//!
//! The HTTP handlers in `api` depend on this module, never the reverse.

mod address_copy;
pub(crate) mod agent_reserve;
pub(crate) mod clock;
pub(crate) mod condition_reports;
pub(crate) mod conditions;
pub(crate) mod container_spec;
pub(crate) mod containers;
pub(crate) mod counters;
pub(crate) mod detector;
pub(crate) mod directory_copy;
pub(crate) mod disk_reclaimer;
mod disk_scan;
pub(crate) mod disk_watcher;
mod disk_wipes;
pub(crate) mod dns_relay;
pub(crate) mod estimator;
pub(crate) mod executors;
pub(crate) mod former_resources;
pub(crate) mod gc;
mod group_members;
pub(crate) mod ignored_fields;
pub(crate) mod machine_thread;
pub(crate) mod master_links;
pub(crate) mod network_copy;
mod process_shares;
mod released_volumes;
pub(crate) mod reverse_proxy;
pub(crate) mod statistics;
pub(crate) mod task_field_support;
pub(crate) mod team_images;
pub(crate) mod uploads;
pub(crate) mod usage_history;
pub(crate) mod usage_reporter;
mod user_namespace;
pub(crate) mod volume_copy;
mod volume_gids;
pub(crate) mod volume_reporter;
pub(crate) mod volumes;
