//! Old names of renamed public items, kept so that existing programs still compile.

use crate::Client;
use std::path::PathBuf;

#[deprecated(note = "renamed to `ClientAuth`")]
#[doc(hidden)]
pub use crate::ClientAuth as Asked;

impl Client {
    #[deprecated(note = "renamed to `with_client_cert`")]
    #[doc(hidden)]
    #[must_use]
    pub fn showing(self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Client {
        self.with_client_cert(certificate, key)
    }
}
