//! Queries over the cluster state and its history.
//!
//! [`view`] is the state that readers see. [`listing`] filters, sorts and paginates it, together
//! with the resource usage in [`agent_reports`]. [`history`] derives events from the replicated log
//! and stores them on disk. [`json`] writes the responses, and [`records`] decodes the Mesos
//! messages stored in the state. [`workload`] names a task's service or job, [`volumes`] lists the
//! persistent volumes, and [`autoscaler`] reads the cluster autoscaler's status. [`accounting`]
//! reports allocated hours. The handlers that serve the queries are in `tepui-master`.

pub mod accounting;
pub mod agent_reports;
pub mod autoscaler;
pub mod history;
pub mod json;
pub mod listing;
pub mod records;
pub mod view;
pub mod volumes;
