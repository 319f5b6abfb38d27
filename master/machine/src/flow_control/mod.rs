//! Decides the order and size of the steps in which calls are processed.

pub mod accept_batches;
pub mod fair_queue;
