//! The integration tests of this crate, linked as one program.

mod fault_free;
mod frame_order;
mod mutations;
mod regressions;
mod seeds;
