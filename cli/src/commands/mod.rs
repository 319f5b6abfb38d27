//! One module per command or command group. `ps`, `agents` and `frameworks` are in `task`, `agent`
//! and `framework`.

pub(crate) mod agent;
pub(crate) mod apply;
pub(crate) mod archive;
pub(crate) mod autoscaler;
pub(crate) mod certificate;
pub(crate) mod completions;
pub(crate) mod context;
pub(crate) mod cp;
pub(crate) mod daemon;
pub(crate) mod demo;
pub(crate) mod discovery;
pub(crate) mod doctor;
pub(crate) mod events;
pub(crate) mod exec;
pub(crate) mod explain;
pub(crate) mod framework;
pub(crate) mod gpu_hosts;
pub(crate) mod host;
pub(crate) mod job;
pub(crate) mod kill;
pub(crate) mod local;
pub(crate) mod logs;
pub(crate) mod maintenance;
pub(crate) mod master;
mod mesos_json;
pub(crate) mod network;
pub(crate) mod preemption;
pub(crate) mod probe;
pub(crate) mod quota;
pub(crate) mod role;
pub(crate) mod run;
mod scheduler_alerts;
pub(crate) mod schema;
pub(crate) mod secret;
pub(crate) mod server;
pub(crate) mod service;
pub(crate) mod state;
pub(crate) mod status;
pub(crate) mod submit;
pub(crate) mod task;
pub(crate) mod teams;
pub(crate) mod top;
pub(crate) mod ui;
pub(crate) mod usage;
pub(crate) mod volume;
pub(crate) mod wait;

use serde_json::Value;

/// Returns the rows of one list in a response.
fn rows<'a>(response: &'a Value, key: &str) -> &'a [Value] {
    response[key].as_array().map_or(&[], Vec::as_slice)
}
