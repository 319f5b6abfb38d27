//! Serializers for the read endpoints: `/state` and its parts with the same JSON keys as in Mesos,
//! and the corresponding v1 API messages.
//!
//! Each submodule renders one kind of object, and [`state`] combines them. The output depends only
//! on a [`View`](tepui_master_query::view::View) and the master's identity.

pub(crate) mod agents;
pub(crate) mod frameworks;
pub(crate) mod maintenance;
pub(crate) mod operations;
pub(crate) mod resources;
pub(crate) mod roles;
pub(crate) mod state;
pub(crate) mod tasks;
pub(crate) mod v1;
