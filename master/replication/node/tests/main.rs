//! The integration tests of this crate, linked as one program.

mod cluster;
mod driver;
