//! The v1 operator API (`/api/v1`), served over HTTP and gRPC.

use crate::{
    api::{context::AppContext, explain, operator_stream, web_ui},
    render::{agents, frameworks, maintenance, operations, roles, state, tasks, v1},
};
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use tepui_master_machine::{
    input::OperatorRequest,
    model::{
        AgentId, FrameworkId,
        wire::{
            self,
            master::{Call, call::Type, response},
        },
    },
};
use tepui_service::{
    auth::acls::Action,
    http::{
        api_error::ApiError,
        body,
        common_endpoints::{self, run_blocking},
        respond::{self, ResponseOptions},
        routing::RoutedRequest,
    },
    observability::{logging, version},
    proto::media::ContentType,
    security::access::{ClientIdentity, authorize, deny},
};

/// The result of a successful operator call.
#[derive(Debug)]
pub(crate) enum OperatorReply {
    /// 200 with a response message.
    Message(Box<wire::master::Response>),
    /// A status code with an empty body.
    Status(StatusCode),
}

/// Handles one call over HTTP. The checks run in the same order as in Mesos.
pub(crate) async fn handle_http(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, body::HttpRejection> {
    let RoutedRequest {
        parts,
        body,
        client,
        ..
    } = request;
    app.redirect_if_follower(&parts).await?;
    let decoded = body::read_call::<Call>(&parts.method, &parts.headers, body).await?;
    let reject = |error: ApiError| Box::new(error.into_response());
    let kind = validate_call(&decoded.message).map_err(reject)?;
    web_ui::check_call_allowed(&app, &parts.headers, kind).map_err(reject)?;
    let accept = body::negotiate(&parts.headers)?;
    if kind == Type::Subscribe {
        return operator_stream::subscribe_http(&app, client, accept).map_err(reject);
    }
    match handle_call(&app, &client, kind, decoded.message).await {
        Ok(OperatorReply::Message(message)) => {
            let options = ResponseOptions::from_request(&parts);
            Ok(run_blocking(move || match accept {
                ContentType::Json => {
                    options.body(accept.as_str(), v1::render_response(&message).into())
                }
                _ => options.message(accept, message.as_ref()),
            })
            .await)
        }
        Ok(OperatorReply::Status(status)) => Ok(respond::empty(status)),
        Err(error) => Err(reject(error)),
    }
}

/// Checks that the call has the field that its type requires, and returns the type.
///
/// # Errors
/// 400 naming the missing field; 501 for type UNKNOWN.
pub(crate) fn validate_call(call: &Call) -> Result<Type, ApiError> {
    let missing = |field: &str| ApiError::bad_request(format!("Expecting '{field}' to be present"));
    let kind = match call.r#type {
        None => return Err(missing("type")),
        Some(number) => Type::try_from(number).map_err(|_| missing("type"))?,
    };
    #[expect(deprecated, reason = "Mesos clients still use the deprecated calls")]
    let (field, present) = match kind {
        Type::Unknown => {
            let reason = "call type UNKNOWN is not supported";
            return Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, reason));
        }
        Type::GetMetrics => ("get_metrics", call.get_metrics.is_some()),
        Type::SetLoggingLevel => ("set_logging_level", call.set_logging_level.is_some()),
        Type::ListFiles => ("list_files", call.list_files.is_some()),
        Type::ReadFile => ("read_file", call.read_file.is_some()),
        Type::UpdateWeights => ("update_weights", call.update_weights.is_some()),
        Type::ReserveResources => ("reserve_resources", call.reserve_resources.is_some()),
        Type::UnreserveResources => ("unreserve_resources", call.unreserve_resources.is_some()),
        Type::CreateVolumes => ("create_volumes", call.create_volumes.is_some()),
        Type::DestroyVolumes => ("destroy_volumes", call.destroy_volumes.is_some()),
        Type::GrowVolume => ("grow_volume", call.grow_volume.is_some()),
        Type::ShrinkVolume => ("shrink_volume", call.shrink_volume.is_some()),
        Type::UpdateMaintenanceSchedule => (
            "update_maintenance_schedule",
            call.update_maintenance_schedule.is_some(),
        ),
        Type::StartMaintenance => ("start_maintenance", call.start_maintenance.is_some()),
        Type::StopMaintenance => ("stop_maintenance", call.stop_maintenance.is_some()),
        Type::DrainAgent => ("drain_agent", call.drain_agent.is_some()),
        Type::DeactivateAgent => ("deactivate_agent", call.deactivate_agent.is_some()),
        Type::ReactivateAgent => ("reactivate_agent", call.reactivate_agent.is_some()),
        Type::UpdateQuota => ("update_quota", call.update_quota.is_some()),
        Type::SetQuota => ("set_quota", call.set_quota.is_some()),
        Type::RemoveQuota => ("remove_quota", call.remove_quota.is_some()),
        Type::Teardown => ("teardown", call.teardown.is_some()),
        Type::MarkAgentGone => ("mark_agent_gone", call.mark_agent_gone.is_some()),
        Type::Explain => ("explain", call.explain.is_some()),
        _ => ("", true),
    };
    if present {
        Ok(kind)
    } else {
        Err(missing(field))
    }
}

/// Returns whether calls of this type are read-only.
pub(crate) fn is_read_only(kind: Type) -> bool {
    matches!(
        kind,
        Type::ListFiles | Type::ReadFile | Type::Subscribe | Type::Explain
    ) || kind.as_str_name().starts_with("GET_")
}

/// Handles a call that passed [`validate_call`], other than SUBSCRIBE.
///
/// # Errors
/// The call is rejected, with the status code that Mesos uses.
pub(crate) async fn handle_call(
    app: &Arc<AppContext>,
    client: &ClientIdentity,
    kind: Type,
    call: Call,
) -> Result<OperatorReply, ApiError> {
    if let Some(action) = required_action(kind) {
        authorize(&**app, client, action, None)
            .map_err(|forbidden| deny(client, kind.as_str_name(), &forbidden))?;
    }
    if let Some(request) = to_write_request(app, client, kind, &call).await? {
        let status = app.submit_operator_request(client, request).await;
        // Mesos returns 400 for an unknown agent, except in MARK_AGENT_GONE.
        let status = status.map_err(|error| match error.status {
            StatusCode::NOT_FOUND if kind != Type::MarkAgentGone => {
                ApiError::bad_request(error.message)
            }
            _ => error,
        });
        return status.map(OperatorReply::Status);
    }
    if let (Type::SetLoggingLevel, Some(args)) = (kind, &call.set_logging_level) {
        common_endpoints::set_logging_level(client, args.level, &args.duration)?;
        return Ok(OperatorReply::Status(StatusCode::OK));
    }
    handle_read(app, client, kind, call)
        .await
        .map(|result| OperatorReply::Message(Box::new(result)))
}

/// Returns the ACL action that the call as a whole requires. Writes and per-object reads return
/// `None`: they are authorized in the state machine and the view, which know the objects involved.
#[expect(deprecated, reason = "Mesos clients still use the deprecated calls")]
fn required_action(kind: Type) -> Option<Action> {
    match kind {
        Type::GetFlags => Some(Action::ViewFlags),
        Type::SetLoggingLevel => Some(Action::SetLogLevel),
        // No authorization: every client gets the same response.
        Type::Unknown
        | Type::GetHealth
        | Type::GetVersion
        | Type::GetMetrics
        | Type::GetLoggingLevel
        | Type::GetMaster => None,
        // Authorized per file by `CommonEndpoints::authorize_file`.
        Type::ListFiles | Type::ReadFile => None,
        // Filtered per object in `view::authorization`.
        Type::GetState
        | Type::GetAgents
        | Type::GetFrameworks
        | Type::GetExecutors
        | Type::GetOperations
        | Type::GetTasks
        | Type::GetRoles
        | Type::GetWeights
        | Type::GetQuota
        | Type::GetMaintenanceStatus
        | Type::GetMaintenanceSchedule
        | Type::Subscribe => None,
        // Authorized by the state machine.
        Type::UpdateWeights
        | Type::ReserveResources
        | Type::UnreserveResources
        | Type::CreateVolumes
        | Type::DestroyVolumes
        | Type::GrowVolume
        | Type::ShrinkVolume
        | Type::UpdateMaintenanceSchedule
        | Type::StartMaintenance
        | Type::StopMaintenance
        | Type::UpdateQuota
        | Type::SetQuota
        | Type::RemoveQuota
        | Type::Teardown
        | Type::MarkAgentGone
        | Type::DrainAgent
        | Type::DeactivateAgent
        | Type::ReactivateAgent
        | Type::Explain => None,
    }
}

/// Converts a write call to a state machine request. Returns `None` for reads.
#[expect(deprecated, reason = "Mesos clients still use the deprecated calls")]
async fn to_write_request(
    app: &AppContext,
    client: &ClientIdentity,
    kind: Type,
    call: &Call,
) -> Result<Option<OperatorRequest>, ApiError> {
    let agent = |id: &wire::AgentId| AgentId::from_wire(id);
    Ok(match kind {
        Type::Teardown => call
            .teardown
            .as_ref()
            .map(|args| OperatorRequest::Teardown {
                framework_id: FrameworkId::from_wire(&args.framework_id),
            }),
        Type::MarkAgentGone => call.mark_agent_gone.as_ref().map(|args| {
            let agent_id = agent(&args.agent_id);
            OperatorRequest::MarkAgentGone { agent_id }
        }),
        Type::DeactivateAgent => call.deactivate_agent.as_ref().map(|args| {
            let agent_id = agent(&args.agent_id);
            OperatorRequest::DeactivateAgent { agent_id }
        }),
        Type::ReactivateAgent => call.reactivate_agent.as_ref().map(|args| {
            let agent_id = agent(&args.agent_id);
            OperatorRequest::ReactivateAgent { agent_id }
        }),
        Type::DrainAgent => match &call.drain_agent {
            Some(args) => Some(OperatorRequest::DrainAgent {
                agent_id: agent(&args.agent_id),
                max_grace_period_ns: args
                    .max_grace_period
                    .as_ref()
                    .map(grace_period_ns)
                    .transpose()?,
                mark_gone: args.mark_gone(),
            }),
            None => None,
        },
        Type::UpdateWeights => match &call.update_weights {
            Some(args) => Some(update_weights_request(&args.weight_infos)?),
            None => None,
        },
        Type::UpdateQuota => call
            .update_quota
            .as_ref()
            .map(|args| OperatorRequest::UpdateQuota {
                force: args.force(),
                configs: args.quota_configs.clone(),
            }),
        Type::SetQuota => match &call.set_quota {
            Some(args) => Some(set_quota_request(app, client, &args.quota_request).await?),
            None => None,
        },
        Type::RemoveQuota => match &call.remove_quota {
            Some(args) => Some(remove_quota_request(app, client, &args.role).await?),
            None => None,
        },
        Type::UpdateMaintenanceSchedule => call.update_maintenance_schedule.as_ref().map(|args| {
            let schedule = args.schedule.clone();
            OperatorRequest::UpdateMaintenanceSchedule { schedule }
        }),
        Type::StartMaintenance => call.start_maintenance.as_ref().map(|args| {
            let machines = args.machines.clone();
            OperatorRequest::StartMaintenance { machines }
        }),
        Type::StopMaintenance => call.stop_maintenance.as_ref().map(|args| {
            let machines = args.machines.clone();
            OperatorRequest::StopMaintenance { machines }
        }),
        Type::ReserveResources
        | Type::UnreserveResources
        | Type::CreateVolumes
        | Type::DestroyVolumes
        | Type::GrowVolume
        | Type::ShrinkVolume => agent_operation_request(kind, call)?,
        _ => None,
    })
}

fn grace_period_ns(duration: &prost_types::Duration) -> Result<u64, ApiError> {
    let seconds = u64::try_from(duration.seconds).ok();
    let nanos = u64::try_from(duration.nanos).ok();
    seconds
        .and_then(|it| it.checked_mul(1_000_000_000)?.checked_add(nanos?))
        .ok_or_else(|| {
            ApiError::bad_request("'drain_agent.max_grace_period' is negative or too large")
        })
}

/// Builds an UPDATE_WEIGHTS request, with the weights converted to millionths.
pub(crate) fn update_weights_request(
    infos: &[wire::WeightInfo],
) -> Result<OperatorRequest, ApiError> {
    let weights = infos.iter().map(|info| {
        let role = info.role().to_owned();
        match crate::flag_values::weight_to_millionths(info.weight) {
            Some(micro) => Ok((role, micro)),
            None => Err(ApiError::bad_request(format!(
                "invalid weight '{}' for role '{role}': expected 0.000001 to 1000000000",
                info.weight
            ))),
        }
    });
    Ok(OperatorRequest::UpdateWeights {
        weights: weights.collect::<Result<_, _>>()?,
    })
}

/// Builds the request for the deprecated SET_QUOTA call, whose guarantees also become the limits.
/// Fails if the role already has a quota.
pub(crate) async fn set_quota_request(
    app: &AppContext,
    client: &ClientIdentity,
    request: &wire::quota::QuotaRequest,
) -> Result<OperatorRequest, ApiError> {
    let role = request.role.clone().filter(|it| !it.is_empty());
    let role = role.ok_or_else(|| ApiError::bad_request("Expecting 'role' to be present"))?;
    if may_set_quota(app, client, &role) && app.snapshot().await?.state().quota(&role).is_some() {
        return Err(ApiError::bad_request(format!(
            "role '{role}' already has a quota: remove it first"
        )));
    }
    let mut amounts = std::collections::BTreeMap::new();
    for resource in &request.guarantee {
        let Some(scalar) = resource.scalar else {
            return Err(ApiError::bad_request(format!(
                "guarantee: '{}' is not a scalar resource",
                resource.name
            )));
        };
        if amounts.insert(resource.name.clone(), scalar).is_some() {
            return Err(ApiError::bad_request(format!(
                "guarantee: '{}' is listed more than once",
                resource.name
            )));
        }
    }
    Ok(OperatorRequest::UpdateQuota {
        force: request.force(),
        configs: vec![wire::quota::QuotaConfig {
            role,
            guarantees: amounts.clone(),
            limits: amounts,
        }],
    })
}

/// Returns whether the client may update the role's quota. If not, callers skip their existence
/// check, so that the state machine rejects the request without revealing whether a quota exists.
fn may_set_quota(app: &AppContext, client: &ClientIdentity, role: &str) -> bool {
    authorize(app, client, Action::UpdateQuotas, Some(role)).is_ok()
}

/// Builds the request that resets a role's quota. Fails if the role has no quota.
pub(crate) async fn remove_quota_request(
    app: &AppContext,
    client: &ClientIdentity,
    role: &str,
) -> Result<OperatorRequest, ApiError> {
    if may_set_quota(app, client, role) && app.snapshot().await?.state().quota(role).is_none() {
        return Err(ApiError::bad_request(format!("role '{role}' has no quota")));
    }
    Ok(OperatorRequest::UpdateQuota {
        force: true,
        configs: vec![wire::quota::QuotaConfig {
            role: role.to_owned(),
            ..Default::default()
        }],
    })
}

/// Converts a reservation or volume call, such as RESERVE_RESOURCES, to an operation on an agent.
fn agent_operation_request(kind: Type, call: &Call) -> Result<Option<OperatorRequest>, ApiError> {
    use wire::offer::{Operation, operation};
    let mut operation = Operation::default();
    let mut set = |kind: operation::Type| operation.r#type = Some(kind as i32);
    let missing = |field: &str| ApiError::bad_request(format!("Expecting '{field}' to be present"));
    let agent_id = match kind {
        Type::ReserveResources => {
            set(operation::Type::Reserve);
            call.reserve_resources.as_ref().map(|args| {
                operation.reserve = Some(operation::Reserve {
                    source: args.source.clone(),
                    resources: args.resources.clone(),
                });
                args.agent_id.clone()
            })
        }
        Type::UnreserveResources => {
            set(operation::Type::Unreserve);
            call.unreserve_resources.as_ref().map(|args| {
                let resources = args.resources.clone();
                operation.unreserve = Some(operation::Unreserve { resources });
                args.agent_id.clone()
            })
        }
        Type::CreateVolumes => {
            set(operation::Type::Create);
            call.create_volumes.as_ref().map(|args| {
                let volumes = args.volumes.clone();
                operation.create = Some(operation::Create { volumes });
                args.agent_id.clone()
            })
        }
        Type::DestroyVolumes => {
            set(operation::Type::Destroy);
            call.destroy_volumes.as_ref().map(|args| {
                let volumes = args.volumes.clone();
                operation.destroy = Some(operation::Destroy { volumes });
                args.agent_id.clone()
            })
        }
        Type::GrowVolume => {
            set(operation::Type::GrowVolume);
            let args = call
                .grow_volume
                .as_ref()
                .ok_or_else(|| missing("grow_volume"))?;
            operation.grow_volume = Some(operation::GrowVolume {
                volume: args.volume.clone(),
                addition: args.addition.clone(),
            });
            let agent = args.agent_id.clone();
            Some(agent.ok_or_else(|| missing("grow_volume.agent_id"))?)
        }
        _ => {
            set(operation::Type::ShrinkVolume);
            let args = call
                .shrink_volume
                .as_ref()
                .ok_or_else(|| missing("shrink_volume"))?;
            operation.shrink_volume = Some(operation::ShrinkVolume {
                volume: args.volume.clone(),
                subtract: args.subtract,
            });
            let agent = args.agent_id.clone();
            Some(agent.ok_or_else(|| missing("shrink_volume.agent_id"))?)
        }
    };
    Ok(agent_id.map(|agent_id| OperatorRequest::AgentOperation {
        agent_id: AgentId::from_wire(&agent_id),
        operation: Box::new(operation),
    }))
}

async fn handle_read(
    app: &Arc<AppContext>,
    client: &ClientIdentity,
    kind: Type,
    call: Call,
) -> Result<wire::master::Response, ApiError> {
    let mut result = wire::master::Response {
        r#type: response::Type::from_str_name(kind.as_str_name()).map(|it| it as i32),
        ..Default::default()
    };
    match kind {
        Type::GetHealth => result.get_health = Some(response::GetHealth { healthy: true }),
        Type::GetFlags => {
            let flags = common_endpoints::get_flags(&**app);
            result.get_flags = Some(response::GetFlags { flags });
        }
        Type::GetVersion => {
            let version_info = version::info();
            result.get_version = Some(response::GetVersion { version_info });
        }
        Type::GetMetrics => {
            let metrics = common_endpoints::get_metrics(&**app, client).await?;
            result.get_metrics = Some(response::GetMetrics { metrics });
        }
        Type::GetLoggingLevel => {
            result.get_logging_level = Some(response::GetLoggingLevel {
                level: logging::level(),
            });
        }
        Type::ListFiles => {
            let path = call.list_files.map(|it| it.path).unwrap_or_default();
            let file_infos = common_endpoints::list_files(&**app, client, path).await?;
            result.list_files = Some(response::ListFiles { file_infos });
        }
        Type::ReadFile => {
            let value = call.read_file.unwrap_or_default();
            let part =
                common_endpoints::read_file(&**app, client, value.path, value.offset, value.length)
                    .await?;
            result.read_file = Some(response::ReadFile {
                size: part.size,
                data: part.data,
            });
        }
        Type::Explain => {
            let request = call.explain.unwrap_or_default();
            result.explain = Some(explain::handle_call(app, client, &request).await?);
        }
        Type::GetMaster => {
            result.get_master = Some(response::GetMaster {
                master_info: Some(app.master_info()),
                start_time: Some(app.start_time),
                elected_time: Some(app.shared.status().elected_time),
            });
        }
        _ => read_from_view(app, client, kind, &mut result).await?,
    }
    Ok(result)
}

/// Handles the calls that read cluster state from the view.
async fn read_from_view(
    app: &AppContext,
    client: &ClientIdentity,
    kind: Type,
    result: &mut wire::master::Response,
) -> Result<(), ApiError> {
    let seen = app.authorized_view(client).await?;
    match kind {
        Type::GetState => result.get_state = Some(state::get_state(&seen)),
        Type::GetAgents => result.get_agents = Some(agents::get_agents(&seen)),
        Type::GetFrameworks => result.get_frameworks = Some(frameworks::get_frameworks(&seen)),
        Type::GetExecutors => result.get_executors = Some(frameworks::get_executors(&seen)),
        Type::GetOperations => result.get_operations = Some(operations::get_operations(&seen)),
        Type::GetTasks => result.get_tasks = Some(tasks::get_tasks(&seen)),
        Type::GetRoles => result.get_roles = Some(roles::get_roles(&seen)),
        Type::GetWeights => result.get_weights = roles::get_weights(&seen),
        Type::GetQuota => {
            let status = roles::quota_status(&seen);
            result.get_quota = Some(response::GetQuota { status });
        }
        Type::GetMaintenanceStatus => {
            let status = maintenance::get_status(&seen);
            result.get_maintenance_status = Some(response::GetMaintenanceStatus { status });
        }
        Type::GetMaintenanceSchedule => {
            let schedule = maintenance::get_schedule(&seen);
            result.get_maintenance_schedule = Some(response::GetMaintenanceSchedule { schedule });
        }
        other => {
            let reason = format!("call type {} is not supported", other.as_str_name());
            return Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, reason));
        }
    }
    Ok(())
}
