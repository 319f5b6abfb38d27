//! The audit log: who did what, from where, allowed or refused and why.
//!
//! One line an act, under the target [`TARGET`]: every change that an operator asks for, every
//! framework that comes, and everything that a rule refuses. What is only read by those who may is not
//! in it, nor is anything that a request says beyond names and ids: it may be secret.

use crate::access::ClientIdentity;
use std::fmt;

/// Of all its lines.
pub const TARGET: &str = "audit";
/// Letters of a field at most: what a client sent must not fill the disk.
const MAX_FIELD_CHARS: usize = 500;

/// Writes one line; an error is why it was refused.
pub fn record(client: &ClientIdentity, what: impl fmt::Display, outcome: Result<(), &str>) {
    let (who, from) = principal_and_address(client);
    // Texts are written with their control characters escaped: nobody forges a line.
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

/// An act whose outcome is not known yet. It gets its line also when whoever asked does not wait for that.
#[derive(Debug)]
pub struct PendingAuditRecord {
    client: ClientIdentity,
    /// Nothing once it is written.
    operation: Option<String>,
}

impl PendingAuditRecord {
    /// Somebody asks for something.
    pub fn new(client: &ClientIdentity, what: String) -> PendingAuditRecord {
        PendingAuditRecord {
            client: client.clone(),
            operation: Some(what),
        }
    }

    /// That came of it.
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

/// Who, and from where.
fn principal_and_address(client: &ClientIdentity) -> (&str, String) {
    let who = client.principal.as_ref().map_or("nobody", |it| it.as_str());
    let from = client.address.map(|it| it.to_string());
    (who, from.unwrap_or_default())
}

fn truncate(text: &str) -> String {
    text.chars().take(MAX_FIELD_CHARS).collect()
}
