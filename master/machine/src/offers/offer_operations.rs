//! RESERVE, UNRESERVE, CREATE, DESTROY, GROW_VOLUME and SHRINK_VOLUME, applied by a framework to
//! offered resources or by an operator to available ones.
//!
//! These operations are speculative: the pool, the agent's total and the allocator change
//! immediately, and the agent gets a command with its new total. The log is authoritative for
//! reservations and volumes.

use core::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use tepui_model::framework::{Capability, FrameworkInfo};
use tepui_model::id::{AgentId, FrameworkId, Principal};
use tepui_model::operation::{OfferOperation, OperationKind};
use tepui_model::resources::{Conversion, MAX_RANGES_AND_ITEMS, MAX_RESOURCES, Resources};
use tepui_model::role::Role;
use tepui_model::validation::{self, OperationContext};
use tepui_model::wire::{self, OperationState, offer::operation::Type};
use tepui_protocol::log;
use tepui_protocol::log::operation::Kind;

use crate::machine::Machine;
use crate::offers::accept::AcceptContext;
use crate::operator_calls::OperatorRejection;
use crate::output::ResponseStatus;

/// How long resources are filtered after an operator's operation rescinded their offer.
const OPERATOR_RESCIND_FILTER: Duration = Duration::from_secs(5);
/// Maximum encoded size of an agent's total resources. Every operation logs the total twice.
const MAX_TOTAL_BYTES: usize = 512 << 10;

impl Machine {
    /// Applies one operation of an ACCEPT to its resource pool.
    pub(crate) fn apply_framework_operation(
        &mut self,
        accept: &mut AcceptContext,
        operation: &OfferOperation,
    ) -> Result<(), String> {
        let Some(info) = self.framework_infos.get(&accept.framework_id).cloned() else {
            return Err("unknown framework".to_owned());
        };
        self.validate_operation(
            &accept.agent_id,
            operation,
            info.principal.as_ref(),
            Some((&info, &accept.role)),
        )?;
        let conversion = operation.conversion().map_err(|error| error.to_string())?;
        let stays_in_pool = operation.result_stays_in_pool();
        let mut pool = accept.pool.clone();
        if !pool.try_sub(&conversion.consumed) {
            return Err(format!(
                "insufficient resources: the operation needs {}, but the offers have only {} left",
                conversion.consumed, accept.pool
            ));
        }
        self.check_agent_shares(accept, &conversion.consumed)
            .map_err(|exceeded| exceeded.to_string())?;
        let total = self.converted_total(&accept.agent_id, &conversion)?;
        check_range_and_item_limit(&total)?;
        self.check_total_size(&accept.agent_id, &total)?;
        if let OperationKind::Destroy { volumes } = &operation.kind {
            self.rescind_offers_with_volumes(&accept.agent_id, volumes);
        }
        if stays_in_pool {
            pool.add(&conversion.converted);
        }
        accept.pool = pool;
        self.agents.set_total(&accept.agent_id, total);
        self.sync_total_to_allocator(&accept.agent_id);
        self.allocator.update_allocation(
            &accept.framework_id,
            &accept.agent_id,
            &conversion.consumed,
            &conversion.converted,
        );
        let framework_id = accept.framework_id.clone();
        let role = accept.role.clone();
        self.count_operation(&framework_id, operation.kind.kind());
        self.log_and_send_operation(&accept.agent_id, Some((&framework_id, &role)), operation);
        if !stays_in_pool {
            // The result can be used only in a later offer.
            self.recover_resources(&framework_id, &accept.agent_id, &conversion.converted, None);
        }
        Ok(())
    }

    /// Counts an applied operation in the framework's metrics.
    pub(crate) fn count_operation(&self, framework_id: &FrameworkId, kind: Type) {
        if let Some(metrics) = self.frameworks.metrics(framework_id) {
            metrics.operations.add(kind, 1);
        }
    }

    /// Applies an operator's operation to available resources, rescinding just enough offers first.
    /// Returns 409 if the resources are insufficient even then.
    pub(crate) fn apply_operator_operation(
        &mut self,
        agent_id: &AgentId,
        operation: &wire::offer::Operation,
        principal: Option<&Principal>,
    ) -> Result<(), OperatorRejection> {
        let bad_request =
            |message: String| OperatorRejection::new(ResponseStatus::BadRequest, message);
        let operation = OfferOperation::from_wire(operation.clone(), None);
        if self.agents.get(agent_id).is_none() {
            return Err(bad_request(format!(
                "agent_id: agent '{agent_id}' is not registered"
            )));
        }
        self.validate_operation(agent_id, &operation, principal, None)
            .map_err(bad_request)?;
        let conversion = operation
            .conversion()
            .map_err(|error| bad_request(error.to_string()))?;
        // Check up front whether rescinding all offers would be enough.
        let mut recoverable = self.available_resources(agent_id);
        for number in self.offers.numbers_for_agent(agent_id) {
            if let Some(offer) = self.offers.get(number) {
                recoverable.add(&offer.resources);
            }
        }
        let conflict = || {
            OperatorRejection::new(
                ResponseStatus::Conflict,
                format!(
                    "resources {} are not available on agent '{agent_id}'",
                    conversion.consumed
                ),
            )
        };
        if !recoverable.contains(&conversion.consumed) {
            return Err(conflict());
        }
        let total = self
            .converted_total(agent_id, &conversion)
            .map_err(|_| conflict())?;
        check_range_and_item_limit(&total).map_err(bad_request)?;
        self.check_total_size(agent_id, &total)
            .map_err(bad_request)?;
        // All checks have passed. Offers are rescinded only now, so that a rejected operation
        // rescinds none.
        if let OperationKind::Destroy { volumes } = &operation.kind {
            self.rescind_offers_with_volumes(agent_id, volumes);
        }
        for number in self.offers.numbers_for_agent(agent_id) {
            if self
                .available_resources(agent_id)
                .contains(&conversion.consumed)
            {
                break;
            }
            self.rescind_offer_with_filter(number, Some(OPERATOR_RESCIND_FILTER));
        }
        self.agents.set_total(agent_id, total);
        self.sync_total_to_allocator(agent_id);
        self.log_and_send_operation(agent_id, None, &operation);
        self.allocation_schedule.trigger(self.now);
        Ok(())
    }

    /// Returns the agent's resources that are neither used nor offered.
    pub(crate) fn available_resources(&self, agent_id: &AgentId) -> Resources {
        let Some(agent) = self.agents.get(agent_id) else {
            return Resources::default();
        };
        let mut unavailable = self.used_resources(agent_id);
        for number in self.offers.numbers_for_agent(agent_id) {
            if let Some(offer) = self.offers.get(number) {
                unavailable.add(&offer.resources);
            }
        }
        agent.offerable_resources().difference(&unavailable)
    }

    fn converted_total(
        &self,
        agent_id: &AgentId,
        conversion: &Conversion,
    ) -> Result<Resources, String> {
        let Some(agent) = self.agents.get(agent_id) else {
            return Err(format!("unknown agent '{agent_id}'"));
        };
        let mut total = Resources::clone(&agent.total);
        let conversion = Conversion {
            consumed: conversion.consumed.unallocate(),
            converted: conversion.converted.unallocate(),
        };
        total
            .apply(&conversion)
            .map_err(|error| error.to_string())?;
        Ok(total)
    }

    /// Checks that the agent's total stays small enough to log with every operation and to parse
    /// back as one list. An operation that does not grow the total always passes.
    fn check_total_size(&self, agent_id: &AgentId, total: &Resources) -> Result<(), String> {
        let bytes = |it: &Resources| {
            it.to_wire()
                .iter()
                .map(wire::Resource::encoded_len)
                .sum::<usize>()
        };
        let current_total = self.agents.get(agent_id).map(|it| &it.total);
        let grows_past_limit = |size: &dyn Fn(&Resources) -> usize, limit: usize| {
            size(total) > limit && current_total.is_none_or(|it| size(total) > size(it))
        };
        if grows_past_limit(&Resources::len, MAX_RESOURCES)
            || grows_past_limit(&bytes, MAX_TOTAL_BYTES)
        {
            return Err(format!(
                "the agent's reservations and volumes would exceed the limit of {MAX_RESOURCES} \
                 resources or {MAX_TOTAL_BYTES} bytes"
            ));
        }
        Ok(())
    }

    /// Logs a validated operation and sends its command. The agent table must already hold the new
    /// total.
    fn log_and_send_operation(
        &mut self,
        agent_id: &AgentId,
        origin: Option<(&FrameworkId, &Role)>,
        operation: &OfferOperation,
    ) {
        let uuid = self.ids.next_uuid().to_string();
        let info_payload = Bytes::from(operation.to_wire().encode_to_vec());
        let agent = self.agents.get(agent_id);
        let wire_total = agent.map(|it| it.total.to_wire()).unwrap_or_default();
        self.log_operation(Kind::SetAgentResources(log::SetAgentResources {
            agent_id: agent_id.as_str().to_owned(),
            total: wire_total.clone(),
        }));
        let framework_id = origin
            .map(|(framework_id, _)| framework_id.as_str().to_owned())
            .unwrap_or_default();
        match (origin, &operation.id) {
            (Some((framework_id, role)), Some(id)) => self.log_pending_operation(
                &uuid,
                framework_id,
                agent_id,
                id.as_str(),
                info_payload.clone(),
                role.as_str(),
            ),
            // No feedback was requested, so the operation counts as finished once it is logged.
            _ => self
                .counters
                .count_terminal_operation(operation.kind.kind(), OperationState::OperationFinished),
        }
        self.issue_command(
            agent_id,
            log::command::Kind::ApplyOperation(log::ApplyOperation {
                uuid,
                framework_id,
                info_payload,
                total: wire_total,
                operation_id: operation
                    .id
                    .as_ref()
                    .map(|id| id.as_str().to_owned())
                    .unwrap_or_default(),
            }),
        );
    }

    /// Rescinds the other offers that hold one of the volumes, before a DESTROY.
    fn rescind_offers_with_volumes(&mut self, agent_id: &AgentId, volumes: &Resources) {
        let volumes = volumes.unallocate();
        for number in self.offers.numbers_for_agent(agent_id) {
            let has_volume = self.offers.get(number).is_some_and(|offer| {
                let resources = &offer.resources;
                volumes
                    .iter()
                    .any(|volume| resources.contains_resource(volume))
            });
            if has_volume {
                self.rescind_offer(number);
            }
        }
    }

    // ------------------------------------------------------------ validation

    /// Validates an operation. The model crate does the stateless checks; this adds those for CSI
    /// and for volumes in use. `principal` is the requester. `framework` is the offer's framework
    /// and role, or `None` for an operator.
    fn validate_operation(
        &self,
        agent_id: &AgentId,
        operation: &OfferOperation,
        principal: Option<&Principal>,
        framework: Option<(&FrameworkInfo, &Role)>,
    ) -> Result<(), String> {
        let Some(agent) = self.agents.get(agent_id) else {
            return Err(format!("agent '{agent_id}' is not registered"));
        };
        let context = OperationContext {
            principal,
            roles: framework.map(|(info, _)| &info.roles),
            allocation_role: framework.map(|(_, role)| role),
            shared_resources: framework
                .is_none_or(|(info, _)| info.is(Capability::SharedResources)),
            agent_capabilities: agent.capabilities.mesos,
            agent_total: &agent.total,
        };
        validation::operation_id(operation, context.agent_capabilities)
            .map_err(|rejection| rejection.message)?;
        validation::operation(operation, &context)?;
        self.check_reservation_names(framework, &operation.kind)?;
        match &operation.kind {
            OperationKind::Destroy { volumes } => {
                match self.find_volume_user(agent_id, &volumes.unallocate()) {
                    Some(user) => Err(format!(
                        "volumes {volumes} are in use by framework '{user}'"
                    )),
                    None => Ok(()),
                }
            }
            OperationKind::CreateDisk { .. } | OperationKind::DestroyDisk { .. } => Err(format!(
                "{}: disks of resource providers (CSI) are not supported yet",
                operation.kind.kind().as_str_name()
            )),
            OperationKind::Launch { .. } | OperationKind::LaunchGroup { .. } => {
                Err("tasks can only be launched by ACCEPT".to_owned())
            }
            OperationKind::Reserve { .. }
            | OperationKind::Unreserve { .. }
            | OperationKind::Create { .. }
            | OperationKind::GrowVolume { .. }
            | OperationKind::ShrinkVolume { .. }
            | OperationKind::Invalid { .. } => Ok(()),
        }
    }
}

/// Checks that the agent's total can be read back from the log, which stores it as one resource
/// list.
///
/// # Errors
/// The total has more than [`MAX_RANGES_AND_ITEMS`] ranges and set items.
pub(crate) fn check_range_and_item_limit(total: &Resources) -> Result<(), String> {
    match total.range_and_item_count() {
        0..=MAX_RANGES_AND_ITEMS => Ok(()),
        pieces => Err(format!(
            "the agent's resources would have {pieces} ranges and items; the limit is \
             {MAX_RANGES_AND_ITEMS}"
        )),
    }
}
