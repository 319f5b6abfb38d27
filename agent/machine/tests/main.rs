//! The integration tests of this crate, linked as one program.

mod checkpoint_barrier;
mod crashes;
mod scenarios;
