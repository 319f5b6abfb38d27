//! Starts the processes of a cluster for tests and benchmarks: finds the [`binaries`], reserves
//! [`ports`], runs a [`process`] or a [`server`], [`wait`]s for it and speaks raw [`http`] to it.
//!
//! # Invariants
//! - It depends on no other crate of the workspace, so the tests of any crate can use it.
//! - It builds nothing, because a build would replace binaries that other tests are running.

pub mod binaries;
pub mod http;
pub mod namespace_cluster;
pub mod namespaces;
pub mod ports;
pub mod process;
pub mod server;
pub mod virtual_ip;
pub mod wait;
