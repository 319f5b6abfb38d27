//! The integration tests of this crate, linked as one program.

mod files;
mod journal;
mod offer_matching;
