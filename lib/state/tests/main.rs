//! The integration tests of this crate, linked as one program.

mod cluster_version;
mod encoded;
mod operations;
mod properties;
