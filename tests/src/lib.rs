//! End-to-end test harness: clusters of the built binaries with one or more masters, a byte-level
//! HTTP client, and comparison with golden recordings.

pub mod chronos;
mod cleanup;
pub mod cluster;
pub mod cni;
pub mod dig;
pub mod discovery;
pub mod doc_tables;
pub mod golden;
pub mod golden_replay;
pub mod http;
pub mod load;
pub mod marathon;
pub mod masters;
pub mod scheduler;
pub mod scheduler_process;
pub mod storage_files;
pub mod torture;
pub mod virtual_ip;
pub mod zookeeper;
