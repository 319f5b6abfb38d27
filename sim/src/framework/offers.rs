//! What a scheduler does with offers, and with inverse ones.

use super::{About, Event, Framework};
use crate::{
    offer_strategies,
    clock::SECOND,
    core::{Core, Event as WorldEvent},
    trace::note,
    workload::{Kind, RACKS},
};
use tepui_driver_machine::Input;
use tepui_model::wire::{
    self,
    scheduler::{self, call},
};

impl Framework {
    /// Agrees to leave an agent, or does not.
    pub(super) fn answer_inverse(&mut self, core: &mut Core, offers: Vec<wire::InverseOffer>) {
        for offer in offers {
            let inverse_offer_ids = vec![offer.id];
            let filters = Some(wire::Filters {
                refuse_seconds: Some(*self.random.pick(&[0.0, 1.0, 5.0])),
            });
            let call = match self.random.chance(500) {
                true => scheduler::Call {
                    r#type: Some(call::Type::AcceptInverseOffers as i32),
                    accept_inverse_offers: Some(call::AcceptInverseOffers {
                        inverse_offer_ids,
                        filters,
                    }),
                    ..scheduler::Call::default()
                },
                false => scheduler::Call {
                    r#type: Some(call::Type::DeclineInverseOffers as i32),
                    decline_inverse_offers: Some(call::DeclineInverseOffers {
                        inverse_offer_ids,
                        filters,
                    }),
                    ..scheduler::Call::default()
                },
            };
            self.call(core, call, About::Nothing);
        }
    }

    pub(super) fn offered(&mut self, core: &mut Core, offers: Vec<wire::Offer>) {
        if let Some(process) = &self.process {
            let roles = offers.iter().map(offer_strategies::role_of);
            let mut roles = roles.filter(|it| process.muted || !process.roles.contains(it));
            if let Some(role) = roles.next() {
                let text = format!(
                    "framework {} is offered something as {role}; it subscribed as {:?} and \
                     suppressed all: {}",
                    self.number, process.roles, process.muted
                );
                core.violate("frameworks", text);
            }
        }
        if let Some(rack) = self.style.rack {
            let mut agents = offers.iter().map(offer_strategies::agent_of);
            if let Some(agent) = agents.find(|it| it % RACKS != rack) {
                let text = format!(
                    "framework {} is offered agent {agent}, which is not in rack {rack}",
                    self.number
                );
                core.violate("frameworks", text);
            }
        }
        core.checkers
            .frameworks
            .offered(core.now, self.number, offers.len());
        match self.style.kind {
            Kind::Silent => {}
            Kind::Services { .. } | Kind::Jobs => self.serve(core, Input::Offers(offers)),
            Kind::Rough => {
                let Some(process) = &mut self.process else {
                    return;
                };
                if process.kept.is_empty() {
                    let wait = self.random.below(2 * SECOND);
                    core.after(
                        wait,
                        WorldEvent::Framework(self.number, self.life, Event::AnswerAll),
                    );
                }
                process.kept.extend(offers);
            }
            Kind::Hoarder => {
                let wait = self.random.between(3 * SECOND, 15 * SECOND);
                self.later(core, wait, Event::Answer(offers));
            }
            _ => self.answer_offers(core, offers),
        }
    }

    /// Several offers in one call, of several agents now and then.
    pub(super) fn answer_roughly(&mut self, core: &mut Core) {
        let Some(process) = &mut self.process else {
            return;
        };
        let mut kept = std::mem::take(&mut process.kept);
        kept.sort_by_key(offer_strategies::place_of);
        let together = self.random.chance(100);
        let same = |left: &wire::Offer, right: &wire::Offer| {
            offer_strategies::place_of(left) == offer_strategies::place_of(right)
        };
        let groups = kept.chunk_by(|left, right| together || same(left, right));
        for offers in groups {
            let (style, random) = (&self.style, &mut self.random);
            let answer =
                offer_strategies::answer_roughly(core, style, self.number, &mut self.store, random, offers);
            let about = About::Answer {
                tasks: answer.tasks,
                offers: offers.iter().map(|it| it.id.value.clone()).collect(),
            };
            self.call(core, answer.call, about);
        }
    }

    pub(super) fn answer_offers(&mut self, core: &mut Core, offers: Vec<wire::Offer>) {
        for offer in offers {
            let verdict = core
                .checkers
                .frameworks
                .may_offer(core.now, self.number, &offer);
            core.judge("frameworks", verdict);
            let answer = offer_strategies::answer(
                core,
                &self.style,
                self.number,
                &self.principal(),
                &mut self.store,
                &mut self.random,
                &offer,
            );
            let tasks = answer.tasks.clone();
            if !tasks.is_empty() {
                note!(
                    core,
                    self.host(),
                    "launches {tasks:?} on {}",
                    offer.agent_id.value
                );
            }
            let about = match self.style.kind {
                Kind::Picky => About::Refuse(Box::new(offer)),
                _ => About::Answer {
                    tasks,
                    offers: vec![offer.id.value],
                },
            };
            self.call(core, answer.call, about);
        }
    }
}
