//! Old names of renamed public items, kept so that existing programs still compile.

use crate::{Resources, Role, operation::OfferOperation, resources::Reservation};

#[deprecated(note = "renamed to `bounded_regex`")]
#[doc(hidden)]
pub mod expression {
    pub use crate::bounded_regex::*;

    #[deprecated(note = "renamed to `check_complexity`")]
    #[doc(hidden)]
    pub use crate::bounded_regex::check_complexity as admit;
}

#[deprecated(note = "renamed to `truncate`")]
#[doc(hidden)]
pub mod text {
    pub use crate::truncate::*;

    #[deprecated(note = "renamed to `truncate_display`")]
    #[doc(hidden)]
    pub use crate::truncate::truncate_display as begin;

    #[deprecated(note = "renamed to `truncate_str`")]
    #[doc(hidden)]
    pub use crate::truncate::truncate_str as cut;
}

/// Re-exported by [`crate::agent`].
pub(crate) mod in_agent {
    #[deprecated(note = "renamed to `ReconfigurationError`")]
    #[doc(hidden)]
    pub type Incompatible = crate::agent::ReconfigurationError;

    #[deprecated(note = "renamed to `InvalidAgentInfo`")]
    #[doc(hidden)]
    pub use crate::agent::InvalidAgentInfo as Invalid;
}

/// Re-exported by [`crate::call`].
pub(crate) mod in_call {
    #[deprecated(note = "renamed to `InvalidCall`")]
    #[doc(hidden)]
    pub type Invalid = crate::call::InvalidCall;
}

/// Re-exported by [`crate::digest`].
pub(crate) mod in_digest {
    #[deprecated(note = "renamed to `DigestHeader`")]
    #[doc(hidden)]
    pub type Head<'a> = crate::digest::DigestHeader<'a>;
}

/// Re-exported by [`crate::framework`].
pub(crate) mod in_framework {
    #[deprecated(note = "renamed to `InvalidFrameworkInfo`")]
    #[doc(hidden)]
    pub use crate::framework::InvalidFrameworkInfo as Invalid;
}

/// Re-exported by [`crate::resources`].
pub(crate) mod in_resources {
    #[deprecated(note = "renamed to `MAX_RANGES_AND_ITEMS`")]
    #[doc(hidden)]
    pub const MAX_PIECES: usize = crate::resources::MAX_RANGES_AND_ITEMS;
}

/// Re-exported by [`crate::secrets`].
pub(crate) mod in_secrets {
    #[deprecated(note = "renamed to `redact_task`")]
    #[doc(hidden)]
    pub use crate::secrets::redact_task as hide;

    #[deprecated(note = "renamed to `redact_container`")]
    #[doc(hidden)]
    pub use crate::secrets::redact_container as hide_in_container;

    #[deprecated(note = "renamed to `redact_executor`")]
    #[doc(hidden)]
    pub use crate::secrets::redact_executor as hide_in_executor;

    #[deprecated(note = "renamed to `redact_encoded_container`")]
    #[doc(hidden)]
    pub use crate::secrets::redact_encoded_container as visible_container;

    #[deprecated(note = "renamed to `redact_encoded_health_check`")]
    #[doc(hidden)]
    pub use crate::secrets::redact_encoded_health_check as visible_health_check;
}

impl OfferOperation {
    #[deprecated(note = "renamed to `parse_error`")]
    #[doc(hidden)]
    pub fn fault(&self) -> Option<String> {
        self.parse_error()
    }
}

impl Resources {
    #[deprecated(note = "renamed to `range_and_item_count`")]
    #[doc(hidden)]
    pub fn pieces(&self) -> usize {
        self.range_and_item_count()
    }
}

impl Reservation {
    #[deprecated(note = "renamed to `new_static`")]
    #[doc(hidden)]
    pub fn fixed(role: Role) -> Reservation {
        Self::new_static(role)
    }
}
