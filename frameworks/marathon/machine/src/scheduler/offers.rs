//! Offers: instances that wait are launched where there is room for them.

use super::{Services, reservations};
use crate::{
    App, Instance, PathId, Version,
    definition::VersionInfo,
    instance::{Condition, Health, Place, Reservation},
    launch::{self, Launch},
};
use prost::Message;
use std::{sync::Arc, time::Duration};
use tepui_driver_machine::{
    call,
    offer_matching::{Claim, Demand, Placement, Room, Terms},
};
use tepui_model::wire::{self, Filters, OfferId, offer::Operation};

/// An offer in hand.
pub(super) struct Hand {
    pub room: Room,
    /// What is to be done with it before the launches, in this order.
    pub operations: Vec<Operation>,
    /// Something that was reserved is given back.
    pub gives_back: bool,
    pub tasks: Vec<wire::TaskInfo>,
    /// Bytes of them.
    pub length: usize,
}

/// Bytes of tasks that are launched with one offer, beyond the last one: masters take 64 MB, and less of what is made of many
/// small parts.
const LENGTH: usize = 4 << 20;

impl Hand {
    /// Whether it has as many tasks as it may have.
    pub fn is_full(&self, most: usize) -> bool {
        self.tasks.len() >= most || self.length >= LENGTH
    }
}

impl Services {
    /// Offers that came, ready to be filled. Those of which nothing can be made are declined.
    pub(super) fn hands(&mut self, offers: Vec<wire::Offer>) -> Vec<Hand> {
        let terms = Terms {
            seed: self.ids.draw(),
            ..self.terms()
        };
        let (mut hands, mut useless) = (Vec::with_capacity(offers.len()), Vec::new());
        for offer in offers {
            match Room::new(&offer, &terms) {
                Ok(room) => hands.push(Hand {
                    room,
                    operations: Vec::new(),
                    gives_back: false,
                    tasks: Vec::new(),
                    length: 0,
                }),
                Err(_) => useless.push(offer.id.clone()),
            }
            let agent = &offer.agent_id.value;
            if !self.session.agents.contains(agent) {
                self.session.agents.insert(agent.clone());
            }
            // Readers are told why something waits.
            if !self.queue.is_empty() {
                self.session.see(&offer, self.now.wall);
            }
        }
        self.decline(useless, self.appetite.filters());
        hands
    }

    /// What decides about offers beside them.
    pub(super) fn terms(&self) -> Terms {
        Terms {
            now: self.now.wall,
            draining: self.settings.draining,
            region: self.session.region.clone(),
            seed: 0,
        }
    }

    fn decline(&mut self, offers: Vec<OfferId>, filters: Filters) {
        if !offers.is_empty() {
            self.out.call.push(call::decline(offers, Some(filters)));
        }
    }

    /// Fills offers with what waits, and gives the rest back.
    pub(super) fn serve(&mut self, mut hands: Vec<Hand>) {
        for hand in &mut hands {
            self.clear_out(hand);
            self.return_home(hand);
        }
        // When there was no time for all who wait, the rest is to come back at once. So is what was given
        // back by an agent: that it was is seen by what is offered then.
        let has_more = self.seat(&mut hands);
        let at_once = Filters {
            refuse_seconds: Some(Duration::ZERO.as_secs_f64()),
        };
        let mut useless = Vec::new();
        for mut hand in hands {
            let filters = match has_more || hand.gives_back {
                true => at_once,
                false => self.appetite.filters(),
            };
            if !hand.tasks.is_empty() {
                hand.operations.push(call::launch(hand.tasks));
            }
            match hand.operations.is_empty() {
                true => useless.push(hand.room.id),
                false => {
                    let offers = vec![hand.room.id];
                    let call = call::accept(offers, hand.operations, Some(filters));
                    self.out.call.push(call);
                }
            }
        }
        self.decline(
            useless,
            if has_more {
                at_once
            } else {
                self.appetite.filters()
            },
        );
        if self.queue.is_empty() {
            self.session.offers.clear();
        }
        self.is_held |= self.room.obstacle(self.touched.bytes()).is_some();
    }

    /// Launches instances where their volumes are.
    fn return_home(&mut self, hand: &mut Hand) {
        for owner in hand.room.owners() {
            let instance = reservations::instance(&owner).and_then(|it| self.instance(&it));
            let waits = |it: &&Arc<Instance>| {
                it.is_waiting() && it.reservation.is_some() && self.has_room(&it.id.app, Some(it))
            };
            if hand.is_full(usize::MAX) {
                return;
            }
            let Some(instance) = instance.filter(waits).cloned() else {
                continue;
            };
            let Some((app, demand)) = self.demand(&instance.id.app) else {
                continue;
            };
            let claim = reservations::held(&self.settings, &app, &instance, owner);
            let demand = with_claim(&demand, claim);
            let Some(desk) = self.desks.get_mut(&instance.id.app) else {
                continue;
            };
            // Its own place does not speak against it.
            desk.remove(&instance);
            let placed = hand.room.place(&demand, &desk.spread);
            desk.add(&instance);
            if let Ok(placement) = placed {
                self.launch(hand, &app, &instance, placement, None);
            }
        }
    }

    /// What an app needs, if it can launch something.
    pub(super) fn demand(&self, id: &PathId) -> Option<(Arc<App>, Arc<Demand>)> {
        let desk = self.desks.get(id).filter(|it| it.can_launch(self.now.at))?;
        Some((desk.app.clone()?, desk.demand.clone()?))
    }

    /// Makes the task of an instance that has its place. Answers whether it could be made.
    pub(super) fn launch(
        &mut self,
        hand: &mut Hand,
        wanted: &Arc<App>,
        instance: &Instance,
        placement: Placement,
        reservation: Option<Reservation>,
    ) -> bool {
        // One that was only scaled since runs what it ran.
        let app = match is_same_task(&instance.app, wanted) {
            true => instance.app.clone(),
            false => wanted.clone(),
        };
        let (incarnation, room) = (instance.incarnation + 1, &hand.room);
        let task = launch::task(Launch {
            app: &app,
            task_id: instance.id.task(incarnation),
            agent_id: room.agent_id.clone(),
            hostname: &room.agent.hostname,
            ports: &placement.ports,
            resources: placement.resources,
            enforces_role: self.enforced_role(&app.id),
            secrets: &self.secrets,
            settings: &self.settings,
        });
        self.due.insert(app.id.clone());
        let task = match task {
            Ok(task) => task,
            Err(missing) => {
                if let Some(desk) = self.desks.get_mut(&app.id) {
                    desk.obstacle = Some(missing.to_string());
                }
                return false;
            }
        };
        let place = Place {
            agent_id: room.agent_id.value.clone(),
            agent: room.agent.clone(),
            ports: launch::host_ports(&placement.ports),
        };
        hand.operations.extend(placement.before);
        hand.length += task.encoded_len();
        hand.tasks.push(task);
        let now = self.now.wall;
        let reservation = reservation.map(Arc::new);
        let launched = self.put(Instance {
            condition: Condition::Provisioned,
            since: now,
            incarnation,
            place: Some(Arc::new(place)),
            staged_at: Some(now),
            started_at: None,
            addresses: Vec::new(),
            health: vec![Health::default(); app.health_checks.len()],
            readiness: None,
            check: None,
            reservation: reservation.or_else(|| instance.reservation.clone()),
            is_ending: false,
            app,
            ..instance.clone()
        });
        self.tell_of(&launched);
        self.watch_launch(&launched.id, incarnation, now);
        true
    }

    /// Whether the group of the top level makes its name the role of all that is in it.
    fn enforced_role(&self, id: &PathId) -> Option<bool> {
        let top = id.segments().next()?;
        let group = self.state.groups.get(&PathId::root().join(top))?;
        group.enforce_role
    }
}

pub(super) fn with_claim(demand: &Demand, claim: Claim) -> Demand {
    Demand {
        claim: Some(claim),
        ..demand.clone()
    }
}

/// Whether nothing differs that a task would notice.
fn is_same_task(a: &App, b: &App) -> bool {
    let plain = |app: &App| App {
        instances: 0,
        version: Version::default(),
        version_info: VersionInfo::default(),
        ..app.clone()
    };
    a.version == b.version || plain(a) == plain(b)
}
