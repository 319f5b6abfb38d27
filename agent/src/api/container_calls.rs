//! The operator calls that launch, wait for, kill, remove and attach to containers.

use super::{
    container_access::{self, Caller},
    context::ApiContext,
    process_io,
};
use crate::nested::{LaunchCall, Launched, Outcome, SIGKILL};
use axum::response::Response;
use http::{StatusCode, request::Parts};
use std::collections::BTreeMap;
use tepui_agent_machine::model::{
    ContainerId,
    wire::{
        self,
        agent::{
            Call, Response as Answer,
            call::{Type, attach_container_input},
            response,
        },
        task_status::Reason,
    },
};
use tepui_containerizer::Limitation;
use tepui_service::{
    http::{
        api_error::ApiError,
        body::{self, CallStream, HttpRejection},
        respond::{self, ResponseOptions},
        routing,
    },
    security::audit::PendingAuditRecord,
};

/// Maximum number of ancestors in a container ID.
const MAX_DEPTH: usize = 16;
/// The highest signal number of Linux.
const MAX_SIGNAL: i32 = 64;

/// A valid call on one container.
pub(super) struct ContainerCall {
    pub(super) kind: Type,
    pub(super) id: ContainerId,
    pub(super) operation: Operation,
}

/// What a call does. The deprecated calls for nested containers do the same as their successors.
pub(super) enum Operation {
    Launch(Box<LaunchCall>),
    Wait,
    Kill(i32),
    Remove,
    AttachInput,
    AttachOutput,
}

fn missing(field: &str) -> ApiError {
    ApiError::bad_request(format!("Expecting '{field}' to be present"))
}

impl ContainerCall {
    /// Takes the arguments out of a call. Returns `None` if it is not about a container.
    ///
    /// # Errors
    /// Returns 400 with the name of the missing or invalid field.
    #[allow(deprecated)]
    pub(super) fn take(kind: Type, call: &mut Call) -> Result<Option<ContainerCall>, ApiError> {
        let name = kind.as_str_name().to_ascii_lowercase();
        macro_rules! arguments {
            ($field:ident) => {
                call.$field.take().ok_or_else(|| missing(&name))?
            };
        }
        let launch = |id: wire::ContainerId, command, container, resources, limits| {
            let call = LaunchCall {
                id: ContainerId::from_wire(&id),
                command,
                container,
                resources,
                limits,
                is_session: kind == Type::LaunchNestedContainerSession,
            };
            (id, Operation::Launch(Box::new(call)))
        };
        let kill = |id, signal: Option<i32>| (id, Operation::Kill(signal.unwrap_or(SIGKILL)));
        let (id, operation) = match kind {
            Type::LaunchContainer => {
                let it = arguments!(launch_container);
                let limits = it.limits.into_iter().collect();
                launch(
                    it.container_id,
                    it.command,
                    it.container,
                    it.resources,
                    limits,
                )
            }
            Type::LaunchNestedContainer => {
                let it = arguments!(launch_nested_container);
                launch(
                    it.container_id,
                    it.command,
                    it.container,
                    Vec::new(),
                    BTreeMap::new(),
                )
            }
            Type::LaunchNestedContainerSession => {
                let it = arguments!(launch_nested_container_session);
                launch(
                    it.container_id,
                    it.command,
                    it.container,
                    Vec::new(),
                    BTreeMap::new(),
                )
            }
            Type::WaitContainer => (arguments!(wait_container).container_id, Operation::Wait),
            Type::WaitNestedContainer => (
                arguments!(wait_nested_container).container_id,
                Operation::Wait,
            ),
            Type::KillContainer => {
                let it = arguments!(kill_container);
                kill(it.container_id, it.signal)
            }
            Type::KillNestedContainer => {
                let it = arguments!(kill_nested_container);
                kill(it.container_id, it.signal)
            }
            Type::RemoveContainer => (arguments!(remove_container).container_id, Operation::Remove),
            Type::RemoveNestedContainer => (
                arguments!(remove_nested_container).container_id,
                Operation::Remove,
            ),
            Type::AttachContainerOutput => (
                arguments!(attach_container_output).container_id,
                Operation::AttachOutput,
            ),
            Type::AttachContainerInput => {
                let it = arguments!(attach_container_input);
                if it.r#type() != attach_container_input::Type::ContainerId {
                    return Err(ApiError::bad_request(
                        "Expecting 'attach_container_input.type' of the first call to be \
                         CONTAINER_ID\n",
                    ));
                }
                let id = it.container_id;
                let id = id.ok_or_else(|| missing("attach_container_input.container_id"))?;
                (id, Operation::AttachInput)
            }
            _ => return Ok(None),
        };
        let id = ContainerId::from_wire(&id);
        let invalid = |reason: String| Err(ApiError::bad_request(format!("{name}.{reason}\n")));
        if let Err(error) = id.validate("container_id") {
            return invalid(error.to_string());
        }
        if id.depth() > MAX_DEPTH {
            return invalid(format!("container_id has more than {MAX_DEPTH} ancestors"));
        }
        if id.parent.is_none() && name.contains("nested") {
            return Err(missing(&format!("{name}.container_id.parent")));
        }
        if let Operation::Kill(signal) = operation
            && !(1..=MAX_SIGNAL).contains(&signal)
        {
            return invalid(format!("signal is {signal}; expected 1 to {MAX_SIGNAL}"));
        }
        Ok(Some(ContainerCall {
            kind,
            id,
            operation,
        }))
    }
}

/// Returns the user and the program for the audit log. Arguments and variables may hold secrets.
fn describe_command(command: Option<&wire::CommandInfo>) -> String {
    let Some(command) = command else {
        return String::new();
    };
    let program = if command.shell() {
        "sh"
    } else {
        command.value()
    };
    let user = command.user.as_ref().map(|it| format!(" as '{it}'"));
    format!("{}: {program}", user.unwrap_or_default())
}

/// Authorizes and executes a call. `input` is the rest of a streaming request.
pub(super) async fn execute(
    app: &ApiContext,
    caller: &Caller,
    parts: &Parts,
    call: ContainerCall,
    input: Option<CallStream>,
) -> Result<Response, HttpRejection> {
    let format = process_io::negotiate(call.kind, &parts.headers)?;
    if !app.nested.is_recovered() {
        let text = "the agent is still recovering; retry later\n";
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text).into());
    }
    let (id, nested, client) = (&call.id, &app.nested, &caller.client);
    let mut what = format!("{} {}", call.kind.as_str_name(), nested.audit_name(id));
    match &call.operation {
        Operation::Launch(launch) => what += &describe_command(launch.command.as_ref()),
        Operation::Kill(signal) => what += &format!(" with signal {signal}"),
        _ => {}
    }
    caller.authorize(app, &call, &what).await?;
    let empty = || respond::empty(StatusCode::OK);
    Ok(match call.operation {
        Operation::Launch(launch) => {
            let group_user = match id.parent.as_deref().filter(|it| nested.is_group(it)) {
                Some(group) => {
                    Some(container_access::owner(app, group).await?.ok_or_else(|| {
                        ApiError::bad_request(format!(
                            "the parent container '{group}' is not running\n"
                        ))
                    })?)
                }
                None => None,
            };
            let plan = nested.plan(*launch, group_user);
            if let Ok(plan) = &plan {
                caller
                    .authorize_users(app, call.kind, id, plan, &what)
                    .await?;
            }
            let launching = async {
                let plan = plan.map_err(|it| ApiError::bad_request(it + "\n"))?;
                nested.launch(plan, client).await
            };
            match audited(caller, &what, launching).await? {
                Launched::Already => respond::empty(StatusCode::ACCEPTED),
                Launched::Started => empty(),
                Launched::Session(output) => process_io::output_response(format, output, ()),
            }
        }
        Operation::Wait => {
            let answer = wait_answer(call.kind, &nested.wait(id).await?);
            ResponseOptions::from_request(parts).message(body::negotiate(&parts.headers)?, &answer)
        }
        Operation::Kill(signal) => {
            audited(caller, &what, nested.kill(id, signal)).await?;
            empty()
        }
        Operation::Remove => {
            audited(caller, &what, nested.remove(id)).await?;
            empty()
        }
        Operation::AttachOutput => {
            let from_start = routing::query_param(parts.uri.query(), "from_start");
            let attaching = nested.attach(id, from_start.as_deref() == Some("true"), client);
            let attachment = audited(caller, &what, attaching).await?;
            let guard = (attachment.permit, caller.audit_end(&what));
            process_io::output_response(format, attachment.output, guard)
        }
        Operation::AttachInput => {
            let attaching = async {
                let attachment = nested.attach(id, false, client).await?;
                let stdio = attachment.stdio.as_ref();
                if let Some(reason) = stdio.and_then(|it| it.no_input_reason.as_ref()) {
                    let message = format!("container '{id}' takes no input: {reason}\n");
                    return Err(ApiError::bad_request(message));
                }
                Ok((attachment, nested.claim_input(id)?))
            };
            let (attachment, _claim) = audited(caller, &what, attaching).await?;
            let _end = caller.audit_end(&what);
            // A client cannot know that the command has just exited, so that is not an error.
            if let (Some(calls), Some(stdio)) = (input, &attachment.stdio) {
                process_io::relay_input(calls, stdio, attachment.output).await?;
            }
            empty()
        }
    })
}

/// Runs an operation and records its outcome in the audit log.
async fn audited<T>(
    caller: &Caller,
    what: &str,
    operation: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    let record = PendingAuditRecord::new(&caller.client, what.to_owned());
    let result = operation.await;
    record.finish(
        result
            .as_ref()
            .map(drop)
            .map_err(|it| it.message.trim_end()),
    );
    result
}

#[allow(deprecated)]
fn wait_answer(kind: Type, outcome: &Outcome) -> Answer {
    let reason = match outcome {
        Outcome::Exited(_, Some(Limitation::Memory { .. })) => {
            Some(Reason::ContainerLimitationMemory)
        }
        Outcome::Exited(_, Some(Limitation::Disk { .. })) => Some(Reason::ContainerLimitationDisk),
        Outcome::Exited(_, Some(Limitation::Ports(_))) => Some(Reason::ContainerLimitation),
        Outcome::Exited(_, Some(Limitation::CompletionTime)) => {
            Some(Reason::MaxCompletionTimeReached)
        }
        _ => None,
    };
    let exit_status = outcome.wait_status();
    let is_abnormal = reason.is_some() || exit_status.is_none();
    let state = is_abnormal.then_some(wire::TaskState::TaskFailed as i32);
    let message = is_abnormal.then(|| outcome.to_string());
    let reason = reason.map(i32::from);
    match kind {
        Type::WaitNestedContainer => Answer {
            r#type: Some(response::Type::WaitNestedContainer as i32),
            wait_nested_container: Some(response::WaitNestedContainer {
                exit_status,
                state,
                reason,
                limitation: None,
                message,
            }),
            ..Default::default()
        },
        _ => Answer {
            r#type: Some(response::Type::WaitContainer as i32),
            wait_container: Some(response::WaitContainer {
                exit_status,
                state,
                reason,
                limitation: None,
                message,
            }),
            ..Default::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_service::proto::json;

    #[test]
    fn error_names_the_invalid_field() {
        for (text, field) in [
            (
                r#"{"type":"REMOVE_NESTED_CONTAINER"}"#,
                "'remove_nested_container'",
            ),
            (
                r#"{"type":"LAUNCH_NESTED_CONTAINER","launch_nested_container":{"container_id":{"value":"x"}}}"#,
                "'launch_nested_container.container_id.parent'",
            ),
            (
                r#"{"type":"WAIT_CONTAINER","wait_container":{"container_id":{"value":"x","parent":{"value":"a/b"}}}}"#,
                r#"wait_container.container_id "a/b""#,
            ),
            (
                r#"{"type":"KILL_CONTAINER","kill_container":{"container_id":{"value":"x"},"signal":-1}}"#,
                "kill_container.signal",
            ),
            (
                r#"{"type":"ATTACH_CONTAINER_INPUT","attach_container_input":{"type":"PROCESS_IO"}}"#,
                "'attach_container_input.type'",
            ),
        ] {
            let mut call: Call = json::decode(text.as_bytes()).unwrap();
            let error = ContainerCall::take(call.r#type(), &mut call).err().unwrap();
            assert_eq!(error.status, 400, "{text}");
            assert!(error.message.contains(field), "{text}: {}", error.message);
        }
    }
}
