//! Audit log: the principal, source address, operation and outcome of each request, and the reason
//! for a rejection.
//!
//! One line is logged per operation, under the target [`TARGET`]: every change requested by an
//! operator, every framework subscription, and everything that an ACL denies. Permitted reads are
//! not logged. Of the request's content only names and IDs are logged, because the rest may be
//! secret.

use crate::security::access::ClientIdentity;
use std::fmt;

/// The `tracing` target of audit lines.
pub const TARGET: &str = "audit";
/// Maximum length of a field, so that client input cannot fill the disk.
const MAX_FIELD_CHARS: usize = 500;

/// Logs one audit line. An `Err` outcome holds the reason for the rejection.
pub fn record(client: &ClientIdentity, what: impl fmt::Display, outcome: Result<(), &str>) {
    let (who, from) = principal_and_address(client);
    // String fields are logged with control characters escaped, which prevents log injection.
    let what = truncate(&what.to_string());
    let what = what.as_str();
    match outcome {
        Ok(()) => tracing::info!(target: TARGET, who, from, what, outcome = "allowed"),
        Err(why) => {
            let why = truncate(why);
            let why = why.as_str();
            tracing::info!(target: TARGET, who, from, what, outcome = "refused", why);
        }
    }
}

/// An audited operation whose outcome is not yet known.
///
/// If it is dropped because the client stopped waiting, it is logged with the outcome `unknown`.
#[derive(Debug)]
pub struct PendingAuditRecord {
    client: ClientIdentity,
    /// `None` once the line has been logged.
    operation: Option<String>,
}

impl PendingAuditRecord {
    /// Starts a record for an operation requested by `client`.
    pub fn new(client: &ClientIdentity, what: String) -> PendingAuditRecord {
        PendingAuditRecord {
            client: client.clone(),
            operation: Some(what),
        }
    }

    /// Logs the operation with its outcome.
    pub fn finish(mut self, outcome: Result<(), &str>) {
        if let Some(what) = self.operation.take() {
            record(&self.client, what, outcome);
        }
    }
}

impl Drop for PendingAuditRecord {
    fn drop(&mut self) {
        if let Some(what) = self.operation.take() {
            let (who, from) = principal_and_address(&self.client);
            let what = truncate(&what);
            let what = what.as_str();
            let why = "the client did not wait for the response";
            tracing::info!(target: TARGET, who, from, what, outcome = "unknown", why);
        }
    }
}

/// Returns the client's principal and address, formatted for the log.
fn principal_and_address(client: &ClientIdentity) -> (&str, String) {
    let who = client.principal.as_ref().map_or("nobody", |it| it.as_str());
    let from = client.address.map(|it| it.to_string());
    (who, from.unwrap_or_default())
}

fn truncate(text: &str) -> String {
    text.chars().take(MAX_FIELD_CHARS).collect()
}
