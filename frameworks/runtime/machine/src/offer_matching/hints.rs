//! What the master tells the built-in schedulers with an offer.

use super::MismatchReason;
use crate::room::Room;
use serde::{Deserialize, Serialize};

/// The offer attribute whose text is [`OfferHints`] in JSON. It is omitted if they are empty.
pub const HINTS_ATTRIBUTE: &str = "tepui_hints";

/// Facts that an offer's resources do not show.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OfferHints {
    /// The number of agents, if the event does not offer them all. Set in a role's first offer.
    pub agents: Option<u32>,
    /// Room on the agent that is held for another framework or role. Jobs may only backfill it.
    pub held: Option<Room>,
    /// The resources of which the role's quota allows no more.
    pub at_limit: Vec<String>,
    /// Whether the agent's GPUs were detected, not declared.
    pub has_detected_gpus: bool,
}

impl OfferHints {
    /// Returns whether the role's quota has limited the resource that is lacking.
    pub fn blames_quota(&self, reason: MismatchReason) -> bool {
        let mut limited = self.at_limit.iter();
        limited.any(|it| Some(it.as_str()) == reason.lacking_resource())
    }
}
