//! Counts of the inputs that the state machine forwards or drops without a checkpoint record.

/// Counters since the agent started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MessageCounters {
    /// Messages between frameworks and executors that were forwarded, in either direction.
    pub forwarded_messages: u64,
    /// Such messages that were dropped, because the executor or the master was not connected.
    pub dropped_messages: u64,
    /// Status updates for a task that the sending executor does not have.
    pub unknown_task_updates: u64,
}

impl MessageCounters {
    pub(crate) fn count_message(&mut self, is_forwarded: bool) {
        if is_forwarded {
            self.forwarded_messages += 1;
        } else {
            self.dropped_messages += 1;
        }
    }
}
