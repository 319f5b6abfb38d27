//! Passes frames to a scheduler's client, and dispatches the events that the client delivers.

use super::{ClientEvent, RESTART_DELAY, SchedulerClient, SimFramework};
use crate::{
    core::SimContext,
    network::{ConnId, SimFrame},
    trace::note,
};
use tepui_framework_machine::SchedulerInput;
use tepui_model::wire;
use tepui_scheduler_machine as machine;

impl SimFramework {
    /// Handles a frame from a master.
    pub fn handle_frame(&mut self, core: &mut SimContext, conn: ConnId, frame: SimFrame) {
        let handle = self.framework_handle();
        let Some(frame) = self.handle_state_frame(core, conn, frame) else {
            return self.poll_client(core);
        };
        match self.process.as_mut().map(|it| &mut it.client) {
            Some(SchedulerClient::Native(client)) => client.handle_frame(core, handle, conn, frame),
            Some(SchedulerClient::ThirdParty(client)) => {
                client.handle_frame(
                    core,
                    handle,
                    &mut self.random,
                    (conn, frame),
                    self.is_slow_reader,
                );
            }
            None => {}
        }
        self.poll_client(core);
    }

    /// Handles the client's pending output. A slow reader gets no scheduler events.
    pub(super) fn poll_client(&mut self, core: &mut SimContext) {
        self.drain_client_events(core);
        if let Some(process) = &mut self.process {
            process.changed_while_slow &= self.is_slow_reader;
        }
        if self.leader.is_some() {
            // Responses free up capacity for more calls.
            self.send_pending_calls(core);
        }
    }

    fn drain_client_events(&mut self, core: &mut SimContext) {
        while let Some(client_event) = self.next_client_event() {
            match client_event {
                ClientEvent::FrameworkEvent(event, receipt) => {
                    self.handle_scheduler_event(core, *event);
                    let handle = self.framework_handle();
                    if let Some(receipt) = receipt
                        && let Some(SchedulerClient::Native(client)) =
                            self.process.as_mut().map(|it| &mut it.client)
                    {
                        client.confirm_event(core, handle, receipt);
                    }
                }
                ClientEvent::Response(context, status) => {
                    self.handle_response(core, context, status)
                }
                ClientEvent::Error(text) => self.handle_error(core, &text),
                ClientEvent::SessionEnded(text) if self.leader.is_some() => {
                    self.handle_error(core, &text);
                    self.handle_session_ended(core);
                }
                ClientEvent::SessionEnded(text) => {
                    self.handle_error(core, &text);
                    self.crash(core);
                    self.start_after(core, RESTART_DELAY);
                }
            }
        }
    }

    /// Returns the client's next output. Scheduler events are withheld while the scheduler is slow
    /// or applies backpressure.
    fn next_client_event(&mut self) -> Option<ClientEvent> {
        let is_full = self.leader.as_ref().is_some_and(|it| it.is_full());
        let slow = self.is_slow_reader || is_full;
        match &mut self.process.as_mut()?.client {
            SchedulerClient::Native(client) => client.next_notification(slow),
            SchedulerClient::ThirdParty(client) => client.next_event(),
        }
    }

    fn handle_scheduler_event(&mut self, core: &mut SimContext, event: machine::Event) {
        let event = match event {
            machine::Event::Rescind(id) if self.leader.is_some() => {
                return self.step_scheduler(core, SchedulerInput::Rescind(id));
            }
            machine::Event::Failure {
                agent_id: Some(agent),
                executor_id: None,
                ..
            } if self.leader.is_some() => {
                return self.step_scheduler(core, SchedulerInput::AgentLost(agent));
            }
            machine::Event::Update(status) if self.leader.is_some() => {
                self.handle_status_update(core, (*status).clone());
                return self.step_scheduler(core, SchedulerInput::StatusUpdate(status));
            }
            machine::Event::Disconnected { .. } if self.leader.is_some() => {
                return self.handle_disconnected(core);
            }
            machine::Event::InverseOffers(offers) if self.leader.is_some() => {
                return self.step_scheduler(core, SchedulerInput::InverseOffers(offers));
            }
            machine::Event::RescindInverseOffer(id) if self.leader.is_some() => {
                return self.step_scheduler(core, SchedulerInput::RescindInverseOffer(id));
            }
            machine::Event::UpdateOperationStatus(_) if self.leader.is_some() => return,
            event => event,
        };
        match event {
            machine::Event::Subscribed {
                framework_id,
                again,
                ..
            } => self.handle_subscribed(core, framework_id.value, again),
            machine::Event::Offers(offers) => self.handle_offers(core, offers),
            machine::Event::Rescind(id) => {
                if let Some(process) = &mut self.process {
                    process.held_offers.retain(|it| it.id != id);
                }
            }
            machine::Event::Update(status) => self.handle_status_update(core, *status),
            machine::Event::UpdateOperationStatus(status) => {
                self.handle_operation_update(core, *status)
            }
            machine::Event::InverseOffers(offers) => self.respond_to_inverse_offers(core, offers),
            machine::Event::Disconnected { .. } => {
                if let Some(process) = &mut self.process {
                    process.held_offers.clear();
                }
            }
            _ => {}
        }
    }

    fn handle_subscribed(&mut self, core: &mut SimContext, id: String, is_resubscription: bool) {
        if let Some(known_id) = &self.store.id
            && *known_id != id
        {
            let text = format!("framework {known_id} resubscribed but was assigned the id {id}");
            core.report_violation("frameworks", text);
        }
        note!(core, self.host(), "is subscribed as {id}");
        core.checkers
            .frameworks
            .on_subscribed(core.now, self.number, &id);
        self.store.id = Some(id);
        if let Some(process) = &mut self.process
            && self.uses_native_client
            && process.pending_changes == 0
            && !process.changed_while_slow
        {
            // The session resubscribes with the last acknowledged roles and suppression.
            process.suppressed_since_subscribe = process.acknowledged_demand.suppressed;
            process.roles = process.acknowledged_demand.roles.iter().cloned().collect();
        }
        if self.leader.is_some() {
            let value = self.store.id.clone().unwrap_or_default();
            let framework_id = wire::FrameworkId { value };
            let region = None;
            return self.step_scheduler(
                core,
                SchedulerInput::Subscribed {
                    framework_id,
                    region,
                },
            );
        }
        if is_resubscription {
            // The session has already reconciled.
            self.schedule_reconcile(core)
        } else {
            self.reconcile(core)
        }
    }

    /// Handles an ERROR event or the end of the session.
    fn handle_error(&mut self, core: &mut SimContext, text: &str) {
        note!(core, self.host(), "receives an error: {text}");
        if text.contains("has been removed") {
            let id = self.store.id.take().unwrap_or_default();
            let verdict = core
                .checkers
                .frameworks
                .check_removed(core.now, self.number, &id);
            core.report_if_err("frameworks", verdict);
            core.checkers.tasks.on_framework_removed(core.now, &id);
            self.store.tasks.clear();
            self.store.volumes.clear();
        }
    }
}
