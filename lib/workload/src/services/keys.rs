//! The names of the variables in the state service that masters read. A scheduler named `marathon`
//! keeps the record `apps/shop/web` in the variable `marathon/rows/apps/shop/web`.

use std::fmt::Display;

/// Followed by a service's ID, which starts with a slash: its current version.
pub const APPS: &str = "apps";
/// Followed by a service's ID: its [`CanaryRecord`](crate::services::CanaryRecord), until the canaries are
/// promoted or given up.
pub const CANARIES: &str = "canaries";
/// Starts the name of a [`definition`].
pub const DEFINITIONS: &str = "definitions";
/// Followed by an instance's ID: its state.
pub const INSTANCES: &str = "instances/";
/// Followed by a secret's name: its raw value.
pub const SECRETS: &str = "secrets/";
/// Follows a scheduler's name in the variable that holds its framework ID.
pub const FRAMEWORK_ID: &str = "/framework";

/// Separates a scheduler's name from the name of a record.
const ROWS: &str = "/rows/";

/// Returns the name of the variable that holds a scheduler's record.
pub fn variable(scheduler: &str, record: &str) -> String {
    format!("{scheduler}{ROWS}{record}")
}

/// Returns the name of the record that holds one version of a service.
pub fn definition(service_id: &str, version: impl Display) -> String {
    format!("{DEFINITIONS}{service_id}@{version}")
}

/// Returns the name of the record that holds a secret.
pub fn secret(name: &str) -> String {
    format!("{SECRETS}{name}")
}

/// A record whose change affects endpoints.
#[derive(Debug, PartialEq, Eq)]
pub enum RecordKey<'a> {
    /// The current version of the app or pod with this ID.
    App(&'a str),
    /// The canaries of the app or pod with this ID.
    Canary(&'a str),
    /// The instance with this ID.
    Instance(&'a str),
}

/// Splits a variable's name into the scheduler's name and the record.
pub fn parse_variable(variable: &str) -> Option<(&str, RecordKey<'_>)> {
    let (scheduler, record) = variable.split_once(ROWS)?;
    let service = |prefix| record.strip_prefix(prefix).filter(|id| id.starts_with('/'));
    let app = service(APPS).map(RecordKey::App);
    let canary = || service(CANARIES).map(RecordKey::Canary);
    let instance = || record.strip_prefix(INSTANCES).map(RecordKey::Instance);
    Some((scheduler, app.or_else(canary).or_else(instance)?))
}
