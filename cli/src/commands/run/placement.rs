//! The order in which a run tries offers.

use super::options::{DEFAULT_CPUS, RunOptions};
use tepui_scheduler_api::{task, v1};
use tepui_workload::{
    placement::{Candidate, Placement, Scorer},
    room::Room,
};

/// Returns the size of one task.
pub(super) fn needs(options: &RunOptions) -> Room {
    Room::new([options.cpus, options.mem, 0.0, options.gpus.into()])
}

pub(super) fn room_of(offer: &v1::Offer) -> Room {
    Room::new(Room::NAMES.map(|it| task::amount(&offer.resources, it)))
}

/// Sorts offers, best first. `launched` has the agent of each instance so far.
pub(super) fn sort_offers(
    offers: &mut [v1::Offer],
    options: &RunOptions,
    launched: &[&v1::AgentId],
) {
    let needs = needs(options);
    // The default says nothing about what the task really uses.
    let placement = if options.cpus == DEFAULT_CPUS {
        Placement::Spread
    } else {
        Placement::Pack
    };
    offers.sort_by_cached_key(|offer| {
        let agent = Candidate {
            free: room_of(offer),
            replicas: launched
                .iter()
                .map(|it| u32::from(**it == offer.agent_id))
                .sum(),
            tasks: 0,
        };
        Scorer::default().score(needs, agent, placement)
    });
}
