//! The integration tests of this crate, linked as one program.

mod attacks;
mod commands;
mod common;
mod docker;
mod docker_tasks;
mod fetch;
mod file_systems;
mod freezing;
mod images;
mod isolation;
mod probes;
mod process;
mod registry;
mod secrets;
mod shared_parent;
mod upgrade;
