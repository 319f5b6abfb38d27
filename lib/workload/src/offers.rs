//! The attributes that the master adds to offers.

use crate::room::Room;
use serde::{Deserialize, Serialize};

/// The attribute that the master adds to offers while their agent's container engine is down.
pub const ENGINE_DOWN_ATTRIBUTE: &str = "tepui_engine_down";
/// The attribute with the number of GPUs that are left out of an offer because they are faulty.
pub const FAULTY_GPUS_ATTRIBUTE: &str = "tepui_faulty_gpus";
/// The attribute with the virtual networks that an offer's agent is not on, separated by commas.
pub const NETWORKS_DOWN_ATTRIBUTE: &str = "tepui_networks_down";

/// Returns whether the value of [`NETWORKS_DOWN_ATTRIBUTE`] names one of the `needed` networks.
pub fn lacks_network(down: Option<&str>, needed: &[String]) -> bool {
    down.is_some_and(|down| {
        needed
            .iter()
            .any(|name| down.split(',').any(|network| network == name))
    })
}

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
    /// Whether the cluster was restored, and an agent that has not registered since may run tasks of
    /// which there is no record.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_agents: bool,
    /// Whether the agent takes no tasks, and is offered only so that reservations can be released.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_for_release: bool,
}
