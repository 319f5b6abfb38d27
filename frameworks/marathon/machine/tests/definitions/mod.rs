//! Tests app and group definitions, from the client's request to the next root group, without
//! instances or deployments.

mod harness;
mod limits;
mod random;
mod recorded;
mod updates;
mod validation;
