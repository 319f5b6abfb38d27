//! Old names of renamed public items, kept so that existing programs still compile.

use crate::json::Size;

#[deprecated(note = "renamed to `non_utf8`")]
#[doc(hidden)]
pub mod texts {
    pub use crate::non_utf8::*;

    #[deprecated(note = "renamed to `replace_invalid_utf8`")]
    #[doc(hidden)]
    pub use crate::non_utf8::replace_invalid_utf8 as readable;
}

/// Re-exported by [`crate::wire`].
pub(crate) mod in_wire {
    #[deprecated(note = "renamed to `check_decoded_size`")]
    #[doc(hidden)]
    pub use crate::wire::check_decoded_size as check_weight;
}

impl Size {
    #[deprecated(note = "renamed to `for_non_json`")]
    #[doc(hidden)]
    #[must_use]
    pub fn of_no_json() -> Size {
        Self::for_non_json()
    }
}
