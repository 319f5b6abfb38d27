//! Old names of renamed public items, kept so that existing programs still compile.

use crate::{Api, Error, Result};
use std::time::Duration;

#[deprecated(note = "renamed to `is_stale`")]
#[doc(hidden)]
pub use crate::is_stale as is_of_the_past;

#[deprecated(note = "renamed to `error_for_status`")]
#[doc(hidden)]
pub use crate::error_for_status as taken;

impl Api {
    #[deprecated(note = "renamed to `read_timeout`")]
    #[doc(hidden)]
    pub fn patient(self, timeout: Duration) -> Result<Self> {
        self.read_timeout(timeout)
    }
}

impl Error {
    #[deprecated(note = "renamed to `is_unauthorized`")]
    #[doc(hidden)]
    pub fn is_not_admitted(&self) -> bool {
        self.is_unauthorized()
    }
}
