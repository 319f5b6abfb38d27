//! The integration tests of this crate, linked as one program.

mod aliases;
mod replay;
