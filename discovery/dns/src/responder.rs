//! What the UDP and TCP listeners need of a server or a relay.

use crate::{clients::ClientFilter, forward::Forward, message::Transport};

/// Answers DNS queries.
pub(crate) trait Responder: Send + Sync {
    /// Returns who may ask.
    fn clients(&self) -> &ClientFilter;

    /// Writes the response to `out`, which stays empty if none is due, or returns the query to forward.
    fn handle(&self, query: &[u8], transport: Transport, out: &mut Vec<u8>) -> Option<Forward>;
}
