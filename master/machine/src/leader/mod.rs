//! The leader term around the state machine: group commit, the outbox and panic recovery.

pub(crate) mod cluster_time;
pub mod committed_state;
pub mod group_commit;
pub mod outbox;
pub mod panic_recovery;
pub mod recovery_state;
