//! Writes the audit lines of a request, with the objects that its handler has named.

use http::StatusCode;
use tepui_framework_machine::api::audit::AuditedObjects;
use tepui_service::security::{access::ClientIdentity, audit::PendingAuditRecord};

/// A request in progress. It is logged when it is dropped, so also if the client does not wait.
pub(super) struct AuditedRequest<'a> {
    pub client: &'a ClientIdentity,
    /// The method and the path.
    pub line: String,
    pub objects: AuditedObjects,
    /// The status of the response, once there is one.
    pub status: Option<StatusCode>,
}

impl AuditedRequest<'_> {
    pub(super) fn set_status(&mut self, status: StatusCode) {
        self.status = Some(status);
    }
}

impl Drop for AuditedRequest<'_> {
    fn drop(&mut self) {
        let failure = (self.status).filter(|code| code.is_client_error() || code.is_server_error());
        let mut lines = self.objects.lines(&self.line);
        if failure.is_some() {
            // Nothing has changed, and the names may be any text of any amount.
            lines.truncate(1);
        }
        for line in lines {
            let record = PendingAuditRecord::new(self.client, line);
            if self.status.is_some() {
                record.finish(failure.as_ref().map_or(Ok(()), |code| Err(code.as_str())));
            }
        }
    }
}
