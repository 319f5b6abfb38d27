//! The integration tests of this crate, linked as one program.

mod corpus;
mod golden;
mod malformed_input;
mod resource_properties;
