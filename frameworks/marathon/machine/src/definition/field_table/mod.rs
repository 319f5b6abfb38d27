//! The field tables of services, groups and pods: everything that the scheduler reads or returns.
//! They give the command line's checks, the reference pages and the JSON Schemas.

mod extensions;
mod pod;
mod service;
#[cfg(test)]
mod tests;

pub(super) use extensions::{CANARY, FILE, POD_PRE_DEPLOY, PRE_DEPLOY, ROUTE};
pub use pod::POD;
pub(super) use service::{AUTOSCALE, UPGRADE_STRATEGY, URL_METRIC};
pub use service::{GROUP, SERVICE};

use tepui_fields::{
    Condition::HasKey,
    Type::{self, Choice},
};

/// A definition at the top level of a file.
pub static SERVICE_POD_OR_GROUP: Type = Choice(
    HasKey(&["apps", "groups"]),
    &GROUP,
    &Choice(HasKey(&["containers"]), &POD, &SERVICE),
);
