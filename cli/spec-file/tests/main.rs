//! The integration tests of this crate, linked as one program.

mod recorded;
mod schema;
mod typed;
