//! Definitions from a client's request to the next root group, without instances and deployments.

mod compare;
mod harness;
mod limits;
mod random;
mod recorded;
mod updates;
mod validation;
