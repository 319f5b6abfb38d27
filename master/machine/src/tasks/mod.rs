//! Tasks: launch, kill, status updates and reconciliation.

pub(crate) mod kill;
pub(crate) mod launch;
pub(crate) mod lifecycle;
pub(crate) mod reconcile;
pub(crate) mod secrets;
pub(crate) mod service_instances;
pub(crate) mod statuses;
pub(crate) mod update_buffer;
pub(crate) mod updates;
