//! End-to-end test harness: clusters of the built binaries with one or more masters, their clients,
//! and comparison with golden recordings. It builds on `tepui-test-support`.

pub mod chronos;
mod cleanup;
pub mod cluster;
pub mod cni;
pub mod dig;
pub mod discovery;
pub mod golden;
pub mod golden_replay;
pub mod load;
pub mod marathon;
pub mod masters;
pub mod scheduler;
pub mod scheduler_process;
pub mod storage_files;
pub mod torture;
pub mod zookeeper;

pub use tepui_test_support::{http, process, virtual_ip};
