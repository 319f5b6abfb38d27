//! The master's I/O shell: the threads, sockets, clocks and disk access around the pure state
//! machine.

mod agent_frames;
pub(crate) mod agent_links;
pub(crate) mod agent_reports;
pub(crate) mod dispatcher;
pub(crate) mod divergence;
pub(crate) mod input_queue;
mod invariant_checker;
pub(crate) mod leadership;
pub(crate) mod machine_thread;
pub(crate) mod mailbox;
pub(crate) mod operator_events;
pub(crate) mod peers;
pub(crate) mod relay;
pub(crate) mod replica;
pub(crate) mod sessions;
mod view_queue;
pub(crate) mod view_thread;
pub(crate) mod zookeeper;
