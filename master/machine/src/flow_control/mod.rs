//! Decides the order and size of the steps in which calls are processed.
//!
//! These are the pure parts of flow control, which the master and the simulator share. The module
//! comment of `master/src/flow_control/mod.rs` explains the whole path of a call.

pub mod accept_batches;
pub mod fair_queue;
