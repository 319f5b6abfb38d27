//! Calls of schedulers, read and checked as far as no state is needed.

use crate::{
    AgentId, ExecutorId, FrameworkId, OfferId, OperationId, Principal, Role, TaskId, Uuid,
    framework::FrameworkInfo, id::ResourceProviderId, operation::OfferOperation, payload, wire,
};
use bytes::Bytes;
use std::fmt;
use std::sync::Arc;
use wire::scheduler::call::Type;

pub use crate::offer::OfferFilters;

/// Why a call is answered with 400.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidCall {
    /// The field at fault.
    pub field: &'static str,
    /// What is wrong, naming the field.
    pub message: String,
}

impl fmt::Display for InvalidCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for InvalidCall {}

/// What SUBSCRIBE and UPDATE_FRAMEWORK say.
#[derive(Clone, PartialEq, Debug)]
pub struct Subscribe {
    /// Who the framework is. Not validated yet: a bad one is answered on the stream.
    pub framework_info: FrameworkInfo,
    /// Roles that get no offers until they are revived.
    pub suppressed_roles: Vec<Role>,
    /// Which agents are of use.
    pub offer_constraints: Option<Arc<wire::scheduler::OfferConstraints>>,
    /// `mesos.v1.scheduler.OfferConstraints` as it came; empty when there is none.
    pub offer_constraints_payload: Bytes,
}

impl Subscribe {
    /// Whether the framework claims to be who authenticated; claiming nothing is fine.
    ///
    /// # Errors
    /// It claims to be somebody else.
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

/// One task of RECONCILE.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReconcileTask {
    /// The task.
    pub task_id: TaskId,
    /// Where the framework thinks that it is.
    pub agent_id: Option<AgentId>,
}

/// One operation of RECONCILE_OPERATIONS.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReconcileOperation {
    /// The operation.
    pub operation_id: OperationId,
    /// Where the framework thinks that it is.
    pub agent_id: Option<AgentId>,
    /// The provider whose resources it concerns.
    pub resource_provider_id: Option<ResourceProviderId>,
}

/// A call of a scheduler.
#[derive(Clone, PartialEq, Debug)]
pub enum Call {
    /// A framework comes (back).
    Subscribe(Box<Subscribe>),
    /// A framework ends, and all its tasks with it.
    Teardown,
    /// Use offers.
    Accept {
        /// The offers, all of one agent and role.
        offer_ids: Vec<OfferId>,
        /// What to do with them, in order.
        operations: Vec<OfferOperation>,
        /// For what is left of them.
        filters: OfferFilters,
    },
    /// Use no offers.
    Decline {
        /// The offers.
        offer_ids: Vec<OfferId>,
        /// How long not to offer the same again.
        filters: OfferFilters,
    },
    /// Agree to give resources back.
    AcceptInverseOffers {
        /// The inverse offers.
        offer_ids: Vec<OfferId>,
        /// How long not to ask again.
        filters: OfferFilters,
    },
    /// Refuse to give resources back.
    DeclineInverseOffers {
        /// The inverse offers.
        offer_ids: Vec<OfferId>,
        /// How long not to ask again.
        filters: OfferFilters,
    },
    /// Drop filters, and ask for offers again.
    Revive {
        /// For these roles; empty for all. Not validated: a bad one makes the call do nothing.
        roles: Vec<Role>,
    },
    /// Ask for no offers.
    Suppress {
        /// For these roles; empty for all. Not validated: a bad one makes the call do nothing.
        roles: Vec<Role>,
    },
    /// End a task.
    Kill {
        /// The task.
        task_id: TaskId,
        /// Where the framework thinks that it is.
        agent_id: Option<AgentId>,
        /// In place of the task's own.
        kill_policy: Option<wire::KillPolicy>,
    },
    /// End an executor.
    Shutdown {
        /// The executor.
        executor_id: ExecutorId,
        /// Where it is.
        agent_id: AgentId,
    },
    /// A status update has been taken note of.
    Acknowledge {
        /// From where.
        agent_id: AgentId,
        /// Of which task.
        task_id: TaskId,
        /// Which one.
        uuid: Uuid,
    },
    /// An operation's status has been taken note of.
    AcknowledgeOperationStatus {
        /// From where.
        agent_id: AgentId,
        /// From which provider.
        resource_provider_id: Option<ResourceProviderId>,
        /// Which one.
        uuid: Uuid,
        /// Of which operation.
        operation_id: OperationId,
    },
    /// Say what became of tasks.
    Reconcile {
        /// The tasks; empty for all that are known.
        tasks: Vec<ReconcileTask>,
    },
    /// Say what became of operations.
    ReconcileOperations {
        /// The operations; empty for all that are known.
        operations: Vec<ReconcileOperation>,
    },
    /// Bytes for an executor.
    Message {
        /// Where it is.
        agent_id: AgentId,
        /// The executor.
        executor_id: ExecutorId,
        /// The bytes.
        data: Bytes,
    },
    /// Wishes for resources, which the allocator does not listen to.
    Request {
        /// The wishes.
        requests: Vec<wire::Request>,
    },
    /// Change the framework's description.
    UpdateFramework(Box<Subscribe>),
}

/// Offers that one call names.
pub const MAX_NAMED_OFFERS: usize = 500_000;
/// Roles that one call names, however often.
pub const MAX_NAMED_ROLES: usize = 20_000;

/// Numbers of fields on the way from a call to what is kept of it.
mod field_number {
    pub(super) const SUBSCRIBE: u32 = 3;
    pub(super) const ACCEPT: u32 = 4;
    pub(super) const UPDATE_FRAMEWORK: u32 = 19;
    /// In Subscribe and UpdateFramework.
    pub(super) const FRAMEWORK_INFO: u32 = 1;
    pub(super) const OFFER_CONSTRAINTS: u32 = 3;
    /// In Accept.
    pub(super) const OPERATIONS: u32 = 2;
}

impl Call {
    /// Reads a call and makes the checks that need neither state nor principal. `raw` is the body
    /// that it was decoded from, if that was protobuf: what is passed on (tasks, executors,
    /// descriptions of frameworks) is cut out of it, so that unknown fields survive.
    ///
    /// The framework's id comes apart; it is there in every call but a first SUBSCRIBE.
    ///
    /// # Errors
    /// The first check that fails, in Mesos' order; the answer is 400.
    pub fn from_wire(
        call: wire::scheduler::Call,
        raw: Option<Bytes>,
    ) -> Result<(Option<FrameworkId>, Call), InvalidCall> {
        // An unknown type counts as absent; UNKNOWN itself ends a real Mesos master.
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

    /// The name of the call's type on the wire.
    pub fn name(&self) -> &'static str {
        self.kind().as_str_name()
    }

    /// The call's type on the wire.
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
        // SUBSCRIBE was read before, and UNKNOWN refused.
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

/// All of them are worked on in one step.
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
    // Nobody makes this one, and Mesos refuses it too.
    match bytes.iter().all(|it| *it == 0) {
        true => Err(InvalidCall {
            field,
            message: format!("'{field}' must not be the nil UUID"),
        }),
        false => Ok(uuid),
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
        // A task with the unknown field 1000, wrapped by hand as a newer client would.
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
