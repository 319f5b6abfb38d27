//! Scheduler API calls: parsing and stateless validation.

use crate::{
    AgentId, ExecutorId, FrameworkId, OfferId, OperationId, Principal, Role, TaskId, Uuid,
    framework::FrameworkInfo, id::ResourceProviderId, operation::OfferOperation, payload, wire,
};
use bytes::Bytes;
use std::fmt;
use std::sync::Arc;
use wire::scheduler::call::Type;

pub use crate::offer::OfferFilters;

#[doc(hidden)]
pub use crate::deprecated::in_call::*;

/// The reason a call is rejected with 400 Bad Request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidCall {
    /// The invalid field.
    pub field: &'static str,
    /// The error message, which names the field.
    pub message: String,
}

impl fmt::Display for InvalidCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for InvalidCall {}

/// The body of a SUBSCRIBE or UPDATE_FRAMEWORK call.
#[derive(Clone, PartialEq, Debug)]
pub struct Subscribe {
    /// The framework's description. Not validated yet, because validation errors are reported on
    /// the event stream.
    pub framework_info: FrameworkInfo,
    /// Roles that receive no offers until they are revived.
    pub suppressed_roles: Vec<Role>,
    /// Constraints on which agents are offered to the framework.
    pub offer_constraints: Option<Arc<wire::scheduler::OfferConstraints>>,
    /// The encoded `mesos.v1.scheduler.OfferConstraints` as received; empty if absent.
    pub offer_constraints_payload: Bytes,
}

impl Subscribe {
    /// Checks that the principal in `framework_info` matches the authenticated principal. Passes if
    /// either is absent.
    ///
    /// # Errors
    /// Fails if the two principals differ.
    pub fn check_principal(&self, authenticated: Option<&Principal>) -> Result<(), InvalidCall> {
        match (authenticated, &self.framework_info.principal) {
            (Some(authenticated), Some(claimed)) if authenticated != claimed => Err(InvalidCall {
                field: "framework_info.principal",
                message: format!(
                    "'framework_info.principal' is {claimed:?}, but {authenticated:?} authenticated"
                ),
            }),
            _ => Ok(()),
        }
    }
}

/// A task listed in a RECONCILE call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReconcileTask {
    /// The task ID.
    pub task_id: TaskId,
    /// The agent that the framework believes is running the task.
    pub agent_id: Option<AgentId>,
}

/// An operation listed in a RECONCILE_OPERATIONS call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReconcileOperation {
    /// The operation ID.
    pub operation_id: OperationId,
    /// The agent that the framework believes has the operation.
    pub agent_id: Option<AgentId>,
    /// The resource provider whose resources the operation affects.
    pub resource_provider_id: Option<ResourceProviderId>,
}

/// A scheduler API call.
#[derive(Clone, PartialEq, Debug)]
pub enum Call {
    /// Subscribes or resubscribes a framework.
    Subscribe(Box<Subscribe>),
    /// Removes the framework and kills all its tasks.
    Teardown,
    /// Accepts offers.
    Accept {
        /// The offers, which must all be for the same agent and role.
        offer_ids: Vec<OfferId>,
        /// The operations to apply, in order.
        operations: Vec<OfferOperation>,
        /// The filter for the unused resources.
        filters: OfferFilters,
    },
    /// Declines offers.
    Decline {
        /// The offers to decline.
        offer_ids: Vec<OfferId>,
        /// How long to wait before offering these resources again.
        filters: OfferFilters,
    },
    /// Accepts inverse offers, agreeing to release resources.
    AcceptInverseOffers {
        /// The inverse offers to accept.
        offer_ids: Vec<OfferId>,
        /// How long to wait before sending another inverse offer.
        filters: OfferFilters,
    },
    /// Declines inverse offers.
    DeclineInverseOffers {
        /// The inverse offers to decline.
        offer_ids: Vec<OfferId>,
        /// How long to wait before sending another inverse offer.
        filters: OfferFilters,
    },
    /// Clears offer filters and resumes offers.
    Revive {
        /// The roles to revive; empty means all. Not validated: an invalid role makes the call a
        /// no-op.
        roles: Vec<Role>,
    },
    /// Stops offers until the next REVIVE.
    Suppress {
        /// The roles to suppress; empty means all. Not validated: an invalid role makes the call a
        /// no-op.
        roles: Vec<Role>,
    },
    /// Kills a task.
    Kill {
        /// The task to kill.
        task_id: TaskId,
        /// The agent that the framework believes is running the task.
        agent_id: Option<AgentId>,
        /// Overrides the task's kill policy.
        kill_policy: Option<wire::KillPolicy>,
    },
    /// Shuts down an executor.
    Shutdown {
        /// The executor to shut down.
        executor_id: ExecutorId,
        /// The agent running the executor.
        agent_id: AgentId,
    },
    /// Acknowledges a task status update.
    Acknowledge {
        /// The agent that sent the update.
        agent_id: AgentId,
        /// The task that the update is for.
        task_id: TaskId,
        /// The UUID of the update.
        uuid: Uuid,
    },
    /// Acknowledges an operation status update.
    AcknowledgeOperationStatus {
        /// The agent that sent the update.
        agent_id: AgentId,
        /// The resource provider that sent the update.
        resource_provider_id: Option<ResourceProviderId>,
        /// The UUID of the update.
        uuid: Uuid,
        /// The operation that the update is for.
        operation_id: OperationId,
    },
    /// Requests the latest state of tasks.
    Reconcile {
        /// The tasks to reconcile; empty means all known tasks.
        tasks: Vec<ReconcileTask>,
    },
    /// Requests the latest state of operations.
    ReconcileOperations {
        /// The operations to reconcile; empty means all known operations.
        operations: Vec<ReconcileOperation>,
    },
    /// Sends a message to an executor.
    Message {
        /// The agent running the executor.
        agent_id: AgentId,
        /// The recipient.
        executor_id: ExecutorId,
        /// The opaque message body.
        data: Bytes,
    },
    /// Requests resources. The allocator ignores this call.
    Request {
        /// The resource requests.
        requests: Vec<wire::Request>,
    },
    /// Updates the framework's description.
    UpdateFramework(Box<Subscribe>),
}

/// Maximum number of offer IDs in one call.
pub const MAX_NAMED_OFFERS: usize = 500_000;
/// Maximum number of roles in one call, counting duplicates.
pub const MAX_NAMED_ROLES: usize = 20_000;

/// Protobuf field numbers that lead from a call to the payloads that are preserved.
mod field_number {
    pub(super) const SUBSCRIBE: u32 = 3;
    pub(super) const ACCEPT: u32 = 4;
    pub(super) const UPDATE_FRAMEWORK: u32 = 19;
    /// Field of `Subscribe` and `UpdateFramework`.
    pub(super) const FRAMEWORK_INFO: u32 = 1;
    pub(super) const OFFER_CONSTRAINTS: u32 = 3;
    /// Field of `Accept`.
    pub(super) const OPERATIONS: u32 = 2;
}

impl Call {
    /// Parses a call and runs the checks that need neither cluster state nor the principal.
    ///
    /// `raw` is the request body, if it was protobuf. Messages that are forwarded (tasks,
    /// executors, framework descriptions) are sliced from it to preserve unknown fields.
    ///
    /// The framework ID is returned separately. Every call has one except an initial SUBSCRIBE.
    ///
    /// # Errors
    /// Returns the first failed check, in the same order as Mesos. The response status is 400.
    pub fn from_wire(
        call: wire::scheduler::Call,
        raw: Option<Bytes>,
    ) -> Result<(Option<FrameworkId>, Call), InvalidCall> {
        // An unrecognized type is treated as missing. An explicit UNKNOWN crashes a Mesos master.
        let kind = match call.r#type() {
            Type::Unknown => return Err(missing_field("type")),
            kind => kind,
        };
        let id = call.framework_id.as_ref().map(FrameworkId::from_wire);
        if kind == Type::Subscribe {
            let Some(it) = call.subscribe else {
                return Err(missing_field("subscribe"));
            };
            let info_id = it.framework_info.id.as_ref();
            let call_id = call.framework_id.as_ref();
            let id_value =
                |it: Option<&wire::FrameworkId>| it.map_or("", |it| &it.value).to_owned();
            if id_value(info_id) != id_value(call_id) {
                return Err(InvalidCall {
                    field: "framework_id",
                    message: "'framework_id' differs from 'subscribe.framework_info.id'".into(),
                });
            }
            let raw = raw.and_then(|it| payload::path(&it, &[field_number::SUBSCRIBE]));
            let subscribe = parse_subscribe(
                it.framework_info,
                it.suppressed_roles,
                it.offer_constraints,
                raw,
            )?;
            let id = subscribe.framework_info.id.clone();
            return Ok((id, Call::Subscribe(Box::new(subscribe))));
        }
        if id.is_none() {
            return Err(missing_field("framework_id"));
        }
        Ok((id.clone(), parse_call(kind, call, id, raw)?))
    }

    /// Returns the protobuf enum name of the call type.
    pub fn name(&self) -> &'static str {
        self.kind().as_str_name()
    }

    /// Returns the protobuf call type.
    pub fn kind(&self) -> Type {
        match self {
            Call::Subscribe(_) => Type::Subscribe,
            Call::Teardown => Type::Teardown,
            Call::Accept { .. } => Type::Accept,
            Call::Decline { .. } => Type::Decline,
            Call::AcceptInverseOffers { .. } => Type::AcceptInverseOffers,
            Call::DeclineInverseOffers { .. } => Type::DeclineInverseOffers,
            Call::Revive { .. } => Type::Revive,
            Call::Suppress { .. } => Type::Suppress,
            Call::Kill { .. } => Type::Kill,
            Call::Shutdown { .. } => Type::Shutdown,
            Call::Acknowledge { .. } => Type::Acknowledge,
            Call::AcknowledgeOperationStatus { .. } => Type::AcknowledgeOperationStatus,
            Call::Reconcile { .. } => Type::Reconcile,
            Call::ReconcileOperations { .. } => Type::ReconcileOperations,
            Call::Message { .. } => Type::Message,
            Call::Request { .. } => Type::Request,
            Call::UpdateFramework(_) => Type::UpdateFramework,
        }
    }
}

fn missing_field(field: &'static str) -> InvalidCall {
    let message = format!("Expecting '{field}' to be present");
    InvalidCall { field, message }
}

fn parse_call(
    kind: Type,
    call: wire::scheduler::Call,
    framework_id: Option<FrameworkId>,
    raw: Option<Bytes>,
) -> Result<Call, InvalidCall> {
    Ok(match kind {
        // The caller has already handled SUBSCRIBE and rejected UNKNOWN.
        Type::Unknown | Type::Subscribe => return Err(missing_field("type")),
        Type::Teardown => Call::Teardown,
        Type::Accept => {
            let message = call.accept.ok_or_else(|| missing_field("accept"))?;
            let raw: Vec<Bytes> = raw
                .and_then(|it| payload::path(&it, &[field_number::ACCEPT]))
                .map(|it| payload::fields(&it, field_number::OPERATIONS))
                .filter(|raw: &Vec<Bytes>| raw.len() == message.operations.len())
                .unwrap_or_default();
            let operations = message.operations.into_iter().enumerate();
            Call::Accept {
                offer_ids: parse_offer_ids("offer_ids", message.offer_ids)?,
                operations: operations
                    .map(|(index, message)| OfferOperation::from_wire(message, raw.get(index)))
                    .collect(),
                filters: OfferFilters::from_wire(message.filters.as_ref()),
            }
        }
        Type::Decline => {
            let message = call.decline.ok_or_else(|| missing_field("decline"))?;
            Call::Decline {
                offer_ids: parse_offer_ids("offer_ids", message.offer_ids)?,
                filters: OfferFilters::from_wire(message.filters.as_ref()),
            }
        }
        Type::AcceptInverseOffers => {
            let message = call.accept_inverse_offers;
            let message = message.ok_or_else(|| missing_field("accept_inverse_offers"))?;
            Call::AcceptInverseOffers {
                offer_ids: parse_offer_ids("inverse_offer_ids", message.inverse_offer_ids)?,
                filters: OfferFilters::from_wire(message.filters.as_ref()),
            }
        }
        Type::DeclineInverseOffers => {
            let message = call.decline_inverse_offers;
            let message = message.ok_or_else(|| missing_field("decline_inverse_offers"))?;
            Call::DeclineInverseOffers {
                offer_ids: parse_offer_ids("inverse_offer_ids", message.inverse_offer_ids)?,
                filters: OfferFilters::from_wire(message.filters.as_ref()),
            }
        }
        Type::Revive => Call::Revive {
            roles: parse_roles("roles", call.revive.unwrap_or_default().roles)?,
        },
        Type::Suppress => Call::Suppress {
            roles: parse_roles("roles", call.suppress.unwrap_or_default().roles)?,
        },
        Type::Kill => {
            let message = call.kill.ok_or_else(|| missing_field("kill"))?;
            Call::Kill {
                task_id: message.task_id.into(),
                agent_id: message.agent_id.map(AgentId::from),
                kill_policy: message.kill_policy,
            }
        }
        Type::Shutdown => {
            let message = call.shutdown.ok_or_else(|| missing_field("shutdown"))?;
            Call::Shutdown {
                executor_id: message.executor_id.into(),
                agent_id: message.agent_id.into(),
            }
        }
        Type::Acknowledge => {
            let message = call
                .acknowledge
                .ok_or_else(|| missing_field("acknowledge"))?;
            Call::Acknowledge {
                uuid: parse_uuid("acknowledge.uuid", &message.uuid)?,
                agent_id: message.agent_id.into(),
                task_id: message.task_id.into(),
            }
        }
        Type::AcknowledgeOperationStatus => {
            let message = call.acknowledge_operation_status;
            let message = message.ok_or_else(|| missing_field("acknowledge_operation_status"))?;
            let uuid = parse_uuid("acknowledge_operation_status.uuid", &message.uuid)?;
            let agent_id = message.agent_id.map(AgentId::from);
            Call::AcknowledgeOperationStatus {
                agent_id: agent_id
                    .ok_or_else(|| missing_field("acknowledge_operation_status.agent_id"))?,
                resource_provider_id: message.resource_provider_id.map(ResourceProviderId::from),
                uuid,
                operation_id: message.operation_id.into(),
            }
        }
        Type::Reconcile => {
            let message = call.reconcile.ok_or_else(|| missing_field("reconcile"))?;
            let tasks = message.tasks.into_iter().map(|message| ReconcileTask {
                task_id: message.task_id.into(),
                agent_id: message.agent_id.map(AgentId::from),
            });
            Call::Reconcile {
                tasks: tasks.collect(),
            }
        }
        Type::ReconcileOperations => {
            let message = call.reconcile_operations;
            let message = message.ok_or_else(|| missing_field("reconcile_operations"))?;
            let operations = message
                .operations
                .into_iter()
                .map(|message| ReconcileOperation {
                    operation_id: message.operation_id.into(),
                    agent_id: message.agent_id.map(AgentId::from),
                    resource_provider_id: message
                        .resource_provider_id
                        .map(ResourceProviderId::from),
                });
            Call::ReconcileOperations {
                operations: operations.collect(),
            }
        }
        Type::Message => {
            let message = call.message.ok_or_else(|| missing_field("message"))?;
            Call::Message {
                agent_id: message.agent_id.into(),
                executor_id: message.executor_id.into(),
                data: message.data,
            }
        }
        Type::Request => {
            let message = call.request.ok_or_else(|| missing_field("request"))?;
            Call::Request {
                requests: message.requests,
            }
        }
        Type::UpdateFramework => {
            let message = call.update_framework;
            let message = message.ok_or_else(|| missing_field("update_framework"))?;
            let raw = raw.and_then(|it| payload::path(&it, &[field_number::UPDATE_FRAMEWORK]));
            let update = parse_subscribe(
                message.framework_info,
                message.suppressed_roles,
                message.offer_constraints,
                raw,
            )?;
            if update.framework_info.id != framework_id {
                return Err(InvalidCall {
                    field: "framework_id",
                    message: "'framework_id' differs from 'update_framework.framework_info.id'"
                        .into(),
                });
            }
            Call::UpdateFramework(Box::new(update))
        }
    })
}

fn parse_subscribe(
    info: wire::FrameworkInfo,
    suppressed: Vec<String>,
    constraints: Option<wire::scheduler::OfferConstraints>,
    raw: Option<Bytes>,
) -> Result<Subscribe, InvalidCall> {
    let raw_field = |number| raw.as_ref().and_then(|it| payload::path(it, &[number]));
    let offer_constraints_payload = constraints.as_ref().map_or_else(Bytes::new, |it| {
        payload::or_encoded(raw_field(field_number::OFFER_CONSTRAINTS), it)
    });
    Ok(Subscribe {
        framework_info: FrameworkInfo::from_wire(info, raw_field(field_number::FRAMEWORK_INFO)),
        suppressed_roles: parse_roles("suppressed_roles", suppressed)?,
        offer_constraints: constraints.map(Arc::new),
        offer_constraints_payload,
    })
}

fn parse_roles(field: &'static str, roles: Vec<String>) -> Result<Vec<Role>, InvalidCall> {
    let roles = check_max_items(field, roles, MAX_NAMED_ROLES)?;
    Ok(roles.into_iter().map(Role::from).collect())
}

fn parse_offer_ids<T: Into<OfferId>>(
    field: &'static str,
    ids: Vec<T>,
) -> Result<Vec<OfferId>, InvalidCall> {
    let ids = check_max_items(field, ids, MAX_NAMED_OFFERS)?;
    Ok(ids.into_iter().map(Into::into).collect())
}

/// Limits the length of a list, because the state machine processes all its items in one step.
fn check_max_items<T>(
    field: &'static str,
    items: Vec<T>,
    max_items: usize,
) -> Result<Vec<T>, InvalidCall> {
    match items.len() {
        count if count > max_items => Err(InvalidCall {
            field,
            message: format!("'{field}' has {count} items; expected at most {max_items}"),
        }),
        _ => Ok(items),
    }
}

fn parse_uuid(field: &'static str, bytes: &[u8]) -> Result<Uuid, InvalidCall> {
    let uuid = Uuid::from_slice(bytes).ok_or_else(|| InvalidCall {
        field,
        message: format!("'{field}' has {} bytes; expected 16", bytes.len()),
    })?;
    // No update has the nil UUID, and Mesos also rejects it.
    if bytes.iter().all(|it| *it == 0) {
        Err(InvalidCall {
            field,
            message: format!("'{field}' must not be the nil UUID"),
        })
    } else {
        Ok(uuid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;

    fn call(kind: Type) -> wire::scheduler::Call {
        wire::scheduler::Call {
            framework_id: Some(FrameworkId::from("m-0000").to_wire()),
            r#type: Some(kind.into()),
            ..Default::default()
        }
    }

    fn invalid_field(call: wire::scheduler::Call) -> &'static str {
        Call::from_wire(call, None).map_or_else(|it| it.field, |_| "")
    }

    #[test]
    fn calls_with_missing_fields_are_rejected() {
        for (kind, field) in [
            (Type::Unknown, "type"),
            (Type::Subscribe, "subscribe"),
            (Type::Accept, "accept"),
            (Type::Decline, "decline"),
            (Type::AcceptInverseOffers, "accept_inverse_offers"),
            (Type::DeclineInverseOffers, "decline_inverse_offers"),
            (Type::Kill, "kill"),
            (Type::Shutdown, "shutdown"),
            (Type::Acknowledge, "acknowledge"),
            (
                Type::AcknowledgeOperationStatus,
                "acknowledge_operation_status",
            ),
            (Type::Reconcile, "reconcile"),
            (Type::ReconcileOperations, "reconcile_operations"),
            (Type::Message, "message"),
            (Type::Request, "request"),
            (Type::UpdateFramework, "update_framework"),
            (Type::Revive, ""),
            (Type::Suppress, ""),
            (Type::Teardown, ""),
        ] {
            assert_eq!(invalid_field(call(kind)), field, "{kind:?}");
            let mut without_id = call(kind);
            without_id.framework_id = None;
            let expected = match kind {
                Type::Unknown | Type::Subscribe => field,
                _ => "framework_id",
            };
            assert_eq!(invalid_field(without_id), expected, "{kind:?}");
        }
        let mut unknown = call(Type::Revive);
        unknown.r#type = Some(999);
        assert_eq!(invalid_field(unknown), "type");
    }

    #[test]
    fn role_and_offer_counts_are_limited() {
        let role = || "*".to_owned();
        let revive = |count| wire::scheduler::Call {
            revive: Some(wire::scheduler::call::Revive {
                roles: vec![role(); count],
            }),
            ..call(Type::Revive)
        };
        let decline = |count| wire::scheduler::Call {
            decline: Some(wire::scheduler::call::Decline {
                offer_ids: vec![wire::OfferId::default(); count],
                ..Default::default()
            }),
            ..call(Type::Decline)
        };
        assert_eq!(invalid_field(revive(MAX_NAMED_ROLES)), "");
        assert_eq!(invalid_field(revive(MAX_NAMED_ROLES + 1)), "roles");
        assert_eq!(invalid_field(decline(MAX_NAMED_OFFERS)), "");
        assert_eq!(invalid_field(decline(MAX_NAMED_OFFERS + 1)), "offer_ids");
    }

    #[test]
    fn subscribe_requires_matching_framework_ids() {
        let id = |it: &str| Some(FrameworkId::from(it).to_wire());
        for (call_id, info_id, is_valid) in [
            (None, None, true),
            (id("a"), id("a"), true),
            (id(""), None, true),
            (id("a"), None, false),
            (None, id("a"), false),
            (id("a"), id("b"), false),
        ] {
            let subscribe = wire::scheduler::call::Subscribe {
                framework_info: wire::FrameworkInfo {
                    id: info_id.clone(),
                    ..Default::default()
                },
                ..Default::default()
            };
            let call = wire::scheduler::Call {
                framework_id: call_id.clone(),
                subscribe: Some(subscribe),
                ..call(Type::Subscribe)
            };
            let field = if is_valid { "" } else { "framework_id" };
            assert_eq!(invalid_field(call), field, "{call_id:?} {info_id:?}");
        }
    }

    #[test]
    fn uuid_must_be_16_bytes_and_non_nil() {
        let acknowledge = |uuid: &[u8]| {
            let mut call = call(Type::Acknowledge);
            call.acknowledge = Some(wire::scheduler::call::Acknowledge {
                uuid: Bytes::copy_from_slice(uuid),
                ..Default::default()
            });
            invalid_field(call)
        };
        assert_eq!(acknowledge(&[7; 16]), "");
        assert_eq!(acknowledge(&[0; 16]), "acknowledge.uuid");
        assert_eq!(acknowledge(&[7; 15]), "acknowledge.uuid");
        assert_eq!(acknowledge(&[]), "acknowledge.uuid");
    }

    #[test]
    fn task_payload_preserves_unknown_fields() {
        // Encode a task with unknown field 1000 manually, as a newer client would send it.
        let mut task = wire::TaskInfo {
            name: "t".into(),
            ..Default::default()
        }
        .encode_to_vec();
        task.extend_from_slice(&[0xc2, 0x3e, 3, b'n', b'e', b'w']);
        let wrap = |number: u8, inner: &[u8]| {
            let mut outer = vec![number << 3 | 2, u8::try_from(inner.len()).unwrap()];
            outer.extend_from_slice(inner);
            outer
        };
        let mut operation = vec![1 << 3, 1];
        operation.extend(wrap(2, &wrap(1, &task)));
        let mut body = call(Type::Accept).encode_to_vec();
        body.extend(wrap(4, &wrap(2, &operation)));
        let body = Bytes::from(body);
        let decoded = wire::scheduler::Call::decode(body.clone()).unwrap();
        let (_, call) = Call::from_wire(decoded, Some(body)).unwrap();
        let Call::Accept { operations, .. } = call else {
            panic!("{call:?}");
        };
        assert_eq!(operations[0].tasks()[0].payload, task);
    }

    #[test]
    fn claimed_principal_must_match_authenticated_principal() {
        let mut info = wire::FrameworkInfo::default();
        let check = |info: &wire::FrameworkInfo, authenticated: Option<&str>| {
            let authenticated = authenticated.map(Principal::from);
            parse_subscribe(info.clone(), Vec::new(), None, None)
                .expect("subscription is within the limits")
                .check_principal(authenticated.as_ref())
                .is_ok()
        };
        assert!(check(&info, Some("p")) && check(&info, None));
        info.principal = Some("p".into());
        assert!(check(&info, Some("p")) && check(&info, None));
        assert!(!check(&info, Some("q")));
    }
}
