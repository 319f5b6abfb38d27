//! What the schedulers' HTTP APIs have in common. Routes and error formats follow Marathon and
//! Chronos, which differ, so each scheduler has its own.

pub mod audit;
pub mod request;
pub mod response;
pub mod ui_stream;
