//! A scheduler's handling of offers and inverse offers.

use super::{CallContext, FrameworkEvent, SimFramework};
use crate::{
    clock::SECOND,
    core::{SimContext, SimEvent as WorldEvent},
    offer_strategies,
    trace::note,
    workload::{RACKS, WorkloadKind},
};
use tepui_framework_machine::SchedulerInput;
use tepui_model::wire::{
    self,
    scheduler::{self, call},
};

impl SimFramework {
    /// Randomly accepts or declines each inverse offer.
    pub(super) fn respond_to_inverse_offers(
        &mut self,
        core: &mut SimContext,
        offers: Vec<wire::InverseOffer>,
    ) {
        for offer in offers {
            let inverse_offer_ids = vec![offer.id];
            let filters = Some(wire::Filters {
                refuse_seconds: Some(*self.random.pick(&[0.0, 1.0, 5.0])),
            });
            let call = if self.random.chance(500) {
                scheduler::Call {
                    r#type: Some(call::Type::AcceptInverseOffers as i32),
                    accept_inverse_offers: Some(call::AcceptInverseOffers {
                        inverse_offer_ids,
                        filters,
                    }),
                    ..scheduler::Call::default()
                }
            } else {
                scheduler::Call {
                    r#type: Some(call::Type::DeclineInverseOffers as i32),
                    decline_inverse_offers: Some(call::DeclineInverseOffers {
                        inverse_offer_ids,
                        filters,
                    }),
                    ..scheduler::Call::default()
                }
            };
            self.send_call(core, call, CallContext::Untracked);
        }
    }

    pub(super) fn handle_offers(&mut self, core: &mut SimContext, offers: Vec<wire::Offer>) {
        if let Some(process) = &self.process {
            let roles = offers.iter().map(offer_strategies::role_of);
            let mut roles = roles
                .filter(|it| process.suppressed_since_subscribe || !process.roles.contains(it));
            if let Some(role) = roles.next() {
                let text = format!(
                    "framework {} got an unexpected offer for role {role}; subscribed roles: \
                     {:?}, all suppressed: {}",
                    self.number, process.roles, process.suppressed_since_subscribe
                );
                core.report_violation("frameworks", text);
            }
        }
        if let Some(rack) = self.style.rack {
            let mut agents = offers.iter().map(offer_strategies::agent_index_of);
            if let Some(agent) = agents.find(|it| it % RACKS != rack) {
                let text = format!(
                    "framework {} was offered agent {agent}, which is not in rack {rack}",
                    self.number
                );
                core.report_violation("frameworks", text);
            }
        }
        match self.style.kind {
            WorkloadKind::Silent => {}
            WorkloadKind::Services { .. } | WorkloadKind::Pods | WorkloadKind::Jobs => {
                self.step_scheduler(core, SchedulerInput::Offers(offers))
            }
            WorkloadKind::Rough => {
                let Some(process) = &mut self.process else {
                    return;
                };
                if process.held_offers.is_empty() {
                    let wait = self.random.below(2 * SECOND);
                    core.schedule_after(
                        wait,
                        WorldEvent::Framework(
                            self.number,
                            self.epoch,
                            FrameworkEvent::RespondToHeldOffers,
                        ),
                    );
                }
                process.held_offers.extend(offers);
            }
            WorkloadKind::Hoarder => {
                let wait = self.random.between(3 * SECOND, 15 * SECOND);
                self.schedule(core, wait, FrameworkEvent::RespondToOffers(offers));
            }
            _ => self.respond_to_offers(core, offers),
        }
    }

    /// Responds to the held offers with one call per agent and role, or occasionally with one call
    /// for all.
    pub(super) fn respond_to_held_offers(&mut self, core: &mut SimContext) {
        let Some(process) = &mut self.process else {
            return;
        };
        let mut held = std::mem::take(&mut process.held_offers);
        held.sort_by_key(offer_strategies::agent_and_role);
        let mix_agents = self.random.chance(100);
        let same = |left: &wire::Offer, right: &wire::Offer| {
            offer_strategies::agent_and_role(left) == offer_strategies::agent_and_role(right)
        };
        let groups = held.chunk_by(|left, right| mix_agents || same(left, right));
        for offers in groups {
            let (style, random) = (&self.style, &mut self.random);
            let response = offer_strategies::respond_erratically(
                core,
                style,
                self.number,
                &mut self.store,
                random,
                offers,
            );
            let context = CallContext::OfferResponse {
                tasks: response.tasks,
                offers: offers.iter().map(|it| it.id.value.clone()).collect(),
            };
            self.send_call(core, response.call, context);
        }
    }

    pub(super) fn respond_to_offers(&mut self, core: &mut SimContext, offers: Vec<wire::Offer>) {
        for offer in offers {
            let verdict =
                core.checkers
                    .frameworks
                    .check_not_filtered(core.now, self.number, &offer);
            core.report_if_err("frameworks", verdict);
            let response = offer_strategies::respond_to_offer(
                core,
                &self.style,
                self.number,
                &self.principal(),
                &mut self.store,
                &mut self.random,
                &offer,
            );
            let tasks = response.tasks.clone();
            if !tasks.is_empty() {
                note!(
                    core,
                    self.host(),
                    "launches {tasks:?} on {}",
                    offer.agent_id.value
                );
            }
            let context = match self.style.kind {
                WorkloadKind::Picky => CallContext::LongDecline(Box::new(offer)),
                _ => CallContext::OfferResponse {
                    tasks,
                    offers: vec![offer.id.value],
                },
            };
            self.send_call(core, response.call, context);
        }
    }
}
