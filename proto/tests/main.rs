//! The integration tests of this crate, linked as one program.

mod codec;
mod corpus;
mod golden;
mod mesos_schema;
mod properties;
mod reference;
