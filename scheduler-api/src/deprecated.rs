//! Old names of renamed public items, kept so that existing programs still compile.

use crate::{
    CallPermit, Driver, Result,
    state::{Expect, Options, Variable},
    v1::scheduler,
};
use std::time::Duration;

#[deprecated(note = "renamed to `CallPermit`")]
#[doc(hidden)]
pub use crate::CallPermit as Room;

/// Re-exported by [`crate::state`].
pub(crate) mod in_state {
    #[deprecated(note = "renamed to `take_over`")]
    #[doc(hidden)]
    pub use crate::state::take_over as succeed;
}

impl Driver {
    #[deprecated(note = "renamed to `reserve`")]
    #[doc(hidden)]
    pub async fn room(&self) -> Result<CallPermit<'_>> {
        self.reserve().await
    }
}

impl CallPermit<'_> {
    #[deprecated(note = "renamed to `call_with_response`")]
    #[doc(hidden)]
    pub fn ask(self, call: scheduler::Call) -> impl Future<Output = Result<()>> + Send + use<> {
        self.call_with_response(call)
    }
}

impl Options {
    #[deprecated(note = "renamed to `timeout`")]
    #[doc(hidden)]
    #[must_use]
    pub fn patience(self, timeout: Duration) -> Self {
        self.timeout(timeout)
    }
}

impl Expect {
    #[deprecated(note = "renamed to `from_read`")]
    #[doc(hidden)]
    pub fn what_was(variable: &Option<Variable>) -> Expect {
        Self::from_read(variable)
    }
}
