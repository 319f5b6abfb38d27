//! The cluster's archive without I/O: where it is, what it holds, and what is deleted from it.

pub mod api;
pub mod layout;
pub mod pack;
pub mod retention;
pub mod segment;
mod settings;
pub mod volume_backup;

pub use settings::{Bucket, Credentials, InvalidSetting, Kind, Location, Settings};
