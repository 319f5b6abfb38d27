//! The integration tests of this crate, linked as one program.

mod differential;
mod harness;
mod invalid_calls;
mod oracle;
mod properties;
mod scenarios;
