//! What the tests of real processes share: a cluster of the built binaries with
//! one master or several, an HTTP
//! client that shows the bytes, and the comparison with recorded exchanges.

pub mod chronos;
mod cleanup;
pub mod cluster;
pub mod doc_tables;
pub mod golden;
pub mod golden_replay;
pub mod http;
pub mod marathon;
pub mod masters;
pub mod scheduler;
pub mod scheduler_process;
pub mod storage_files;
pub mod torture;
pub mod zookeeper;
