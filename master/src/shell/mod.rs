//! The master's I/O shell: the threads, sockets, clocks and disk access around the pure state
//! machine.
//!
//! The handlers in `api` use this module. It must not use them.

mod directory_feed;
pub(crate) mod dispatcher;
pub(crate) mod divergence;
mod invariant_checker;
pub(crate) mod leadership;
pub(crate) mod machine_thread;
pub(crate) mod mailbox;
pub(crate) mod operator_events;
pub(crate) mod peers;
pub(crate) mod relay;
pub(crate) mod replica;
mod view_queue;
pub(crate) mod view_thread;
pub(crate) mod zookeeper;

/// Aborts a stream's reader task when the write half that owns this guard is dropped.
pub(crate) struct AbortOnDrop(pub(crate) tokio::task::JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
