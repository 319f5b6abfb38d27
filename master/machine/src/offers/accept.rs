//! The ACCEPT call. Validates the offer list as a whole, applies the operations one by one to the
//! pooled resources, and returns the remainder to the allocator.

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

use tepui_model::id::{AgentId, FrameworkId, OfferId};
use tepui_model::operation::{OfferOperation, OperationKind};
use tepui_model::resources::Resources;
use tepui_model::role::Role;
use tepui_model::wire::TaskState;
use tepui_model::wire::task_status::Reason;

use crate::counters::Counter;
use crate::frameworks::framework_metrics::OfferOutcome;
use crate::input::AcceptBatch;
use crate::machine::Machine;
use crate::offers::offer_table::OutstandingOffer;

/// State of an ACCEPT call while its operations are applied.
#[derive(Debug)]
pub(crate) struct AcceptContext {
    pub(crate) framework_id: FrameworkId,
    pub(crate) agent_id: AgentId,
    pub(crate) role: Role,
    /// Resources available to the next operation, all allocated to `role`.
    pub(crate) pool: Resources,
    /// Shared volumes used by the launched tasks, counted once per use.
    pub(crate) shared_volume_uses: Resources,
    /// Total size of the stored secrets that the tasks so far have referred to.
    pub(crate) secret_bytes: usize,
}

impl Machine {
    pub(crate) fn handle_accept(
        &mut self,
        framework_id: &FrameworkId,
        offer_ids: &[OfferId],
        operations: Vec<OfferOperation>,
        refuse_for: Option<Duration>,
        batch: AcceptBatch,
    ) {
        for operation in operations.iter().filter(|_| !batch.has_previous) {
            if let OperationKind::Launch { tasks } = &operation.kind {
                self.counters.increment(if tasks.is_empty() {
                    Counter::MessagesDeclineOffers
                } else {
                    Counter::MessagesLaunchTasks
                });
            }
        }
        self.record_offer_response(framework_id, offer_ids);
        let validation = self.validate_offers(framework_id, offer_ids);
        let mut offered = Resources::default();
        // The offered resources before earlier batches of this call consumed any.
        let mut original_resources = Resources::default();
        let mut accepted_offer = None;
        let offer_numbers: BTreeSet<u64> = offer_ids
            .iter()
            .filter_map(|offer_id| self.find_framework_offer(framework_id, offer_id))
            .collect();
        if validation.is_ok()
            && !batch.has_previous
            && let Some(metrics) = self.frameworks.metrics(framework_id)
        {
            metrics
                .offers
                .add(OfferOutcome::Accepted, offer_numbers.len());
        }
        for number in offer_numbers {
            let Some(offer) = self.remove_offer(number) else {
                continue;
            };
            if validation.is_ok() {
                offered += offer.resources.allocate(&offer.role);
                let before = offer
                    .original_resources
                    .as_ref()
                    .unwrap_or(&offer.resources);
                original_resources += before.allocate(&offer.role);
                accepted_offer = Some(offer);
            } else {
                self.recover_offer(&offer, None);
            }
        }
        let offer = match (validation, accepted_offer) {
            (Ok(()), Some(accepted_offer)) => accepted_offer,
            (Err(message), _) => {
                self.reject_operations(
                    framework_id,
                    &operations,
                    TaskState::TaskDropped,
                    Reason::InvalidOffers,
                    &message,
                );
                return;
            }
            (Ok(()), None) => return,
        };
        let agent_id = offer.agent_id.clone();
        if !self.agents.is_connected(&agent_id) {
            // Defensive: an agent's offers are rescinded when it disconnects, so validation should
            // have failed.
            let known = self.agents.get(&agent_id).is_some();
            self.recover_resources(framework_id, &agent_id, &offered, None);
            let (reason, message) = if known {
                (Reason::AgentDisconnected, "Agent disconnected")
            } else {
                (Reason::AgentRemoved, "Agent removed")
            };
            self.reject_operations(
                framework_id,
                &operations,
                TaskState::TaskDropped,
                reason,
                message,
            );
            return;
        }
        let accept = AcceptContext {
            framework_id: framework_id.clone(),
            agent_id,
            role: offer.role.clone(),
            pool: offered,
            shared_volume_uses: Resources::default(),
            secret_bytes: 0,
        };
        self.use_shortlist((framework_id, &offer.role), &operations);
        let accept = self.apply_operations(accept, operations);
        if batch.has_next {
            let id = offer_ids[0].clone();
            self.hold_remainder_for_next_batch(
                accept,
                original_resources,
                OutstandingOffer { id, ..offer },
            );
        } else {
            let (client, unused) = ((framework_id, &offer.role), &accept.pool);
            self.settle_demand(client, &offer.agent_id, &original_resources, unused);
            let refuse_for =
                self.record_offer_use(&offer, *unused != original_resources, refuse_for);
            let refuse_for = self.filter_duration(offer.made_at, refuse_for);
            self.return_remainder(accept, &original_resources, refuse_for);
        }
    }

    /// Validates the offer list. One invalid offer fails the whole call.
    fn validate_offers(
        &self,
        framework_id: &FrameworkId,
        offer_ids: &[OfferId],
    ) -> Result<(), String> {
        if offer_ids.is_empty() {
            return Err("No offers specified".to_owned());
        }
        let mut seen = BTreeSet::new();
        let mut first = None;
        for offer_id in offer_ids {
            if !seen.insert(offer_id) {
                return Err(format!("Duplicate offer '{offer_id}' in offer list"));
            }
            let number = self.parse_offer_number(offer_id);
            let Some(offer) = number.and_then(|number| self.offers.get(number)) else {
                return Err(format!("Offer '{offer_id}' is no longer valid"));
            };
            if offer.framework_id != *framework_id {
                return Err(format!("Offer '{offer_id}' was made to another framework"));
            }
            let (role, agent_id) = *first.get_or_insert((&offer.role, &offer.agent_id));
            if *role != offer.role {
                return Err(format!(
                    "Offers belong to different roles: expected '{role}', found '{}' in offer \
                     '{offer_id}'",
                    offer.role
                ));
            }
            if *agent_id != offer.agent_id {
                return Err(format!(
                    "Offers belong to different agents: expected '{agent_id}', found '{}' in \
                     offer '{offer_id}'",
                    offer.agent_id
                ));
            }
        }
        Ok(())
    }

    /// Rejects all operations. Every task, and every operation that has an ID, gets the same
    /// message.
    fn reject_operations(
        &mut self,
        framework_id: &FrameworkId,
        operations: &[OfferOperation],
        state: TaskState,
        reason: Reason,
        message: &str,
    ) {
        for operation in operations {
            if is_launch(operation) {
                self.reject_launch(framework_id, operation, state, reason, message);
            } else {
                self.reject_operation(framework_id, operation, None, message);
            }
        }
    }

    /// Rejects every task of one launch with the same status update.
    pub(crate) fn reject_launch(
        &mut self,
        framework_id: &FrameworkId,
        operation: &OfferOperation,
        state: TaskState,
        reason: Reason,
        message: &str,
    ) {
        for task in operation.tasks() {
            self.reject_task(
                framework_id,
                task.task_id.as_str(),
                task.agent_id.as_str(),
                state,
                reason,
                message,
            );
        }
    }

    fn apply_operations(
        &mut self,
        mut accept: AcceptContext,
        operations: Vec<OfferOperation>,
    ) -> AcceptContext {
        // Mesos parses the resources of all launches of a call together, so one parse error fails
        // every task of the call.
        let parse_error = operations
            .iter()
            .filter(|operation| is_launch(operation))
            .find_map(OfferOperation::parse_error);
        for mut operation in operations {
            operation.inject_allocation(&accept.role);
            if !is_launch(&operation) {
                let result = self
                    .authorize_operation(&accept, &operation)
                    .and_then(|()| self.apply_framework_operation(&mut accept, &operation));
                if let Err(message) = result {
                    let (framework_id, agent_id) =
                        (accept.framework_id.clone(), accept.agent_id.clone());
                    self.reject_operation(&framework_id, &operation, Some(&agent_id), &message);
                }
                continue;
            }
            let group = matches!(operation.kind, OperationKind::LaunchGroup { .. });
            let reason = if group {
                Reason::TaskGroupInvalid
            } else {
                Reason::TaskInvalid
            };
            let error = parse_error.clone().or_else(|| {
                let kind = if group { "LAUNCH_GROUP" } else { "LAUNCH" };
                operation.id.as_ref().map(|id| {
                    format!(
                        "{kind} must not have an operation ID ('{id}'): tasks are reported by \
                         task status updates"
                    )
                })
            });
            match error {
                Some(message) => {
                    let framework_id = accept.framework_id.clone();
                    self.reject_launch(
                        &framework_id,
                        &operation,
                        TaskState::TaskError,
                        reason,
                        &message,
                    );
                }
                None if group => self.launch_group(&mut accept, &operation),
                None => self.launch_tasks(&mut accept, &operation),
            }
        }
        accept
    }

    /// Keeps the resources that this batch left as an offer for the next batch, under the ID that
    /// the framework knows.
    fn hold_remainder_for_next_batch(
        &mut self,
        accept: AcceptContext,
        original_resources: Resources,
        offer: OutstandingOffer,
    ) {
        let Some(number) = self.parse_offer_number(&offer.id) else {
            return;
        };
        for (volume, uses) in accept.shared_volume_uses.iter_counted() {
            // The remaining offer keeps its own copy of the volume, so each use needs another.
            let copy = Resources::from(volume.clone());
            for _ in 0..uses {
                let (framework_id, agent_id) = (&accept.framework_id, &accept.agent_id);
                self.allocator.add_allocation(framework_id, agent_id, &copy);
            }
        }
        let remainder = OutstandingOffer {
            resources: Arc::new(accept.pool.unallocate()),
            original_resources: Some(Arc::new(original_resources.unallocate())),
            ..offer
        };
        self.offers.insert(number, remainder, None);
    }

    fn authorize_operation(
        &mut self,
        accept: &AcceptContext,
        operation: &OfferOperation,
    ) -> Result<(), String> {
        let framework_id = &accept.framework_id;
        let permitted = self.check_operation_permissions(framework_id, &operation.kind);
        permitted.map_err(|forbidden| {
            let action = operation.kind.kind().as_str_name();
            self.record_denial(framework_id, action, forbidden.to_string())
        })
    }

    /// Returns unused resources to the allocator. Resources converted by an operation go back
    /// without a filter; untouched ones get the call's filter.
    fn return_remainder(
        &mut self,
        accept: AcceptContext,
        offered: &Resources,
        refuse_for: Option<Duration>,
    ) {
        let AcceptContext {
            framework_id,
            agent_id,
            mut pool,
            shared_volume_uses,
            ..
        } = accept;
        for (volume, uses) in shared_volume_uses.iter_counted() {
            // The offer held one copy of the volume; each use needs one.
            let copy = Resources::from(volume.clone());
            pool.saturating_sub(&copy);
            for _ in 1..uses {
                self.allocator
                    .add_allocation(&framework_id, &agent_id, &copy);
            }
        }
        let converted = pool.difference(offered);
        let untouched = pool.difference(&converted);
        self.return_unused_resources(&framework_id, &agent_id, &converted, None);
        self.return_unused_resources(&framework_id, &agent_id, &untouched, refuse_for);
    }
}

fn is_launch(operation: &OfferOperation) -> bool {
    match &operation.kind {
        OperationKind::Launch { .. } | OperationKind::LaunchGroup { .. } => true,
        OperationKind::Reserve { .. }
        | OperationKind::Unreserve { .. }
        | OperationKind::Create { .. }
        | OperationKind::Destroy { .. }
        | OperationKind::GrowVolume { .. }
        | OperationKind::ShrinkVolume { .. }
        | OperationKind::CreateDisk { .. }
        | OperationKind::DestroyDisk { .. }
        | OperationKind::Invalid { .. } => false,
    }
}
