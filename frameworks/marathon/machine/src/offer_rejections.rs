//! Why something waits: what each agent says to it, as far as its last offer is known.

use crate::{
    App, Instance,
    state::{Queued, View},
};
use prost::Message;
use std::collections::BTreeMap;
use tepui_driver_machine::{
    Timestamp,
    constraint::Spread,
    offer_matching::{Demand, Reason, Room, Terms},
};
use tepui_model::wire;

/// What agents offered last, ready to be asked about: by role.
pub struct Rooms(BTreeMap<String, Vec<Offered>>);

/// An offer of which something is wanted.
#[derive(Clone, Debug)]
pub struct Offered {
    /// As it came.
    pub offer: wire::Offer,
    /// When.
    pub at: Timestamp,
    room: Room,
}

impl Rooms {
    /// The last offer of each agent. All other things that decide are as they were `now`.
    pub fn new(view: &View, now: Timestamp) -> Rooms {
        let terms = Terms {
            now,
            ..view.terms.clone()
        };
        let mut rooms: BTreeMap<String, Vec<Offered>> = BTreeMap::new();
        for ((role, _), it) in &view.offers {
            let offer = wire::Offer::decode(it.offer.clone()).ok();
            // One that makes no sense was declined.
            let room = offer.as_ref().and_then(|it| Room::new(it, &terms).ok());
            if let (Some(offer), Some(room)) = (offer, room) {
                let at = it.at;
                let offered = Offered { offer, at, room };
                rooms.entry(role.clone()).or_default().push(offered);
            }
        }
        Rooms(rooms)
    }

    /// The agents that something cannot be launched on, each with the first reason. No more than `most`
    /// are asked.
    pub fn refusals<'a>(
        &'a self,
        view: &View,
        queued: &Queued,
        most: usize,
    ) -> impl Iterator<Item = (&'a Offered, Reason)> + use<'a> {
        let instances = view.state.instances.get(&queued.app.id);
        let instances = instances.into_iter().flat_map(|it| it.values());
        let instances: Vec<&Instance> = instances.map(|it| &**it).collect();
        let (demand, others) = (demand(queued, &instances), spread(&queued.app, &instances));
        let rooms = self.0.get(&queued.app.role).into_iter().flatten();
        let refusal = move |it: &Offered| it.room.refusal(&demand, &others);
        rooms
            .take(most)
            .filter_map(move |it| Some((it, refusal(it)?)))
    }
}

/// What the next one needs. Where all that wait have volumes somewhere, it is these.
fn demand(queued: &Queued, instances: &[&Instance]) -> Demand {
    let mut demand = (*queued.demand).clone();
    let mut waiting = instances.iter().filter(|it| it.is_waiting());
    if let Some(claim) = &mut demand.claim {
        claim.is_new = waiting.any(|it| it.reservation.is_none());
    }
    demand
}

fn spread(app: &App, instances: &[&Instance]) -> Spread {
    // Definitions are checked: their constraints can be used.
    let mut spread = Spread::new(&app.constraints).unwrap_or_default();
    let others = instances.iter().filter(|it| it.is_spread_with(Some(app)));
    let places = others.filter_map(|it| it.place.as_ref());
    places.for_each(|it| spread.add(&it.agent));
    spread
}
