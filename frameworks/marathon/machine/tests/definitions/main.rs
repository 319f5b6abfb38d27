//! Definitions from a client's request to the next root group, without instances and deployments.

mod limits;
mod updates;
mod compare;
mod random;
mod recorded;
mod validation;
mod harness;
