//! Renders an [`AgentView`](tepui_agent_machine::output::AgentView) as the JSON of the Mesos
//! endpoints and as operator API messages. Performs no I/O.

pub(crate) mod containers;
pub(crate) mod executors;
pub(crate) mod state;
pub(crate) mod tasks;
pub(crate) mod values;
