//! Definitions from a client's request to what clients read.

mod extensions;
mod harness;
mod recorded;
