//! The executor API, `/api/v1/executor`: calls from custom executors, and their event streams.

use super::context::ApiContext;
use crate::shell::executors::ExecutorEventReceiver;
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::stream;
use http::{HeaderValue, StatusCode, header, request::Parts};
use prost::Message as _;
use std::{sync::Arc, time::Duration};
use tepui_agent_machine::{
    ExecutorStatus, drop_oversized_data,
    input::{AgentInput, ExecutorCall, SubscriptionId},
    model::{
        id, truncate,
        wire::{
            TaskState, TaskStatus,
            executor::{Call, Event, call::Type, event},
            task_status::Source,
        },
    },
};
use tepui_service::{
    http::{
        api_error::ApiError,
        body::{self, HttpRejection},
        respond,
        routing::RoutedRequest,
    },
    proto::{json, media::ContentType, recordio},
};
use tokio::time::MissedTickBehavior;

/// Maximum size of `data` in a status update, which the agent keeps until the framework
/// acknowledges it. Spark sends results of up to 1 MB.
const MAX_STATUS_DATA_BYTES: usize = 2 << 20;
/// Maximum size of an executor-to-framework message.
const MAX_MESSAGE_BYTES: usize = 4 << 20;

/// Interval between heartbeat events, as in Mesos.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30 * 60);

/// Handles one executor call. The checks run in the same order as in Mesos.
pub(super) async fn handle_call(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, body, .. } = request;
    let token_container = authenticate_executor(&app, &parts)?;
    let call = body::read_call::<Call>(&parts.method, &parts.headers, body).await?;
    let call = call.message;
    let kind = validate_call(&call)?;
    if kind == Type::Heartbeat {
        return Ok(respond::empty(StatusCode::ACCEPTED));
    }
    let key = (&call.framework_id.value, &call.executor_id.value);
    let executor = app.inbox.executor_status(key.0, key.1).await;
    let executor = check_executor(executor, &call, token_container.as_deref())?;
    if kind == Type::Subscribe {
        let accept = body::negotiate(&parts.headers)?;
        let (guard, events, input) = open_subscription(&app, call)?;
        app.inbox.send(input).await;
        return Ok(event_stream_response(guard, events, accept));
    }
    if !executor.is_subscribed {
        let text = "the executor is not subscribed\n";
        return Err(ApiError::new(StatusCode::FORBIDDEN, text).into());
    }
    submit_call(&app, call).await?;
    Ok(respond::empty(StatusCode::ACCEPTED))
}

/// Checks the result of looking up the executor that a call names, and that a token is its own.
pub(super) fn check_executor(
    found: Option<Option<ExecutorStatus>>,
    call: &Call,
    token_container: Option<&str>,
) -> Result<ExecutorStatus, ApiError> {
    let executor = found.ok_or_else(|| {
        let text = "the agent is still recovering; retry later\n";
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text)
    })?;
    let executor = executor.ok_or_else(|| {
        ApiError::bad_request(format!(
            "framework {:?} has no executor {:?} on this agent; tasks without a custom executor \
             are run by the agent itself\n",
            call.framework_id.value, call.executor_id.value
        ))
    })?;
    if token_container.is_some_and(|it| it != executor.container_id) {
        let text = "the token belongs to another executor\n";
        return Err(ApiError::new(StatusCode::FORBIDDEN, text));
    }
    Ok(executor)
}

/// Opens the subscription for a SUBSCRIBE call. Returns it with the input that the caller must send
/// to the state machine.
pub(super) fn open_subscription(
    app: &Arc<ApiContext>,
    call: Call,
) -> Result<(SubscriptionGuard, ExecutorEventReceiver, AgentInput), ApiError> {
    let (framework_id, executor_id) = (call.framework_id.value, call.executor_id.value);
    let subscribe = call.subscribe.unwrap_or_default();
    let updates = subscribe.unacknowledged_updates.into_iter();
    let mut updates: Vec<TaskStatus> = updates.map(|it| it.status).collect();
    for status in &mut updates {
        validate_and_count(app, status, &executor_id)?;
    }
    let tasks = subscribe.unacknowledged_tasks.into_iter();
    let (subscription, events) = app.executors.subscribe(&framework_id, &executor_id);
    // From here on, dropping the guard reports the end of the subscription.
    let guard = SubscriptionGuard {
        app: app.clone(),
        framework_id: framework_id.clone(),
        executor_id: executor_id.clone(),
        subscription,
    };
    let call = ExecutorCall::Subscribe {
        subscription,
        tasks: tasks.map(|it| it.task_id.value).collect(),
        updates,
    };
    let input = AgentInput::Executor {
        framework_id,
        executor_id,
        call,
    };
    Ok((guard, events, input))
}

/// Sends an UPDATE or MESSAGE call to the state machine.
pub(super) async fn submit_call(app: &ApiContext, call: Call) -> Result<(), ApiError> {
    let is_update = call.r#type() == Type::Update;
    let (framework_id, executor_id) = (call.framework_id.value, call.executor_id.value);
    let call = match (call.update, call.message) {
        (Some(mut update), _) if is_update => {
            validate_and_count(app, &mut update.status, &executor_id)?;
            ExecutorCall::Update(Box::new(update.status))
        }
        (_, message) => {
            let data = message.unwrap_or_default().data;
            if data.len() > MAX_MESSAGE_BYTES {
                let text = format!(
                    "message.data has {} bytes: expected at most {MAX_MESSAGE_BYTES}\n",
                    data.len()
                );
                return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, text));
            }
            ExecutorCall::Message(data)
        }
    };
    let input = AgentInput::Executor {
        framework_id,
        executor_id,
        call,
    };
    app.inbox.send(input).await;
    Ok(())
}

fn validate_and_count(
    app: &ApiContext,
    status: &mut TaskStatus,
    executor_id: &str,
) -> Result<(), ApiError> {
    let result = validate_status(status, executor_id);
    result.inspect_err(|_| app.counters.count_malformed_status_update())
}

/// Returns the call's type after checking that the field for that type is present.
fn validate_call(call: &Call) -> Result<Type, ApiError> {
    let (kind, field, is_present) = match call.r#type.map(Type::try_from) {
        Some(Ok(Type::Subscribe)) => (Type::Subscribe, "subscribe", call.subscribe.is_some()),
        Some(Ok(Type::Update)) => (Type::Update, "update", call.update.is_some()),
        Some(Ok(Type::Message)) => (Type::Message, "message", call.message.is_some()),
        Some(Ok(Type::Heartbeat)) => (Type::Heartbeat, "", true),
        _ => (Type::Unknown, "type", false),
    };
    if is_present {
        Ok(kind)
    } else {
        Err(ApiError::bad_request(format!(
            "Expecting '{field}' to be present"
        )))
    }
}

/// Validates a status update from an executor. Oversized `data` is dropped rather than rejected,
/// because the executor would resend a rejected update forever.
fn validate_status(status: &mut TaskStatus, executor_id: &str) -> Result<(), ApiError> {
    drop_oversized_data(status, MAX_STATUS_DATA_BYTES);
    // Copy the UUID: it is retained, and as a slice it would keep the whole request body alive.
    status.uuid = status.uuid.take().map(|it| Bytes::copy_from_slice(&it));
    let status_executor_id = status.executor_id.as_ref();
    let error = if status.task_id.value.len() > id::MAX_ID_BYTES {
        "task_id: expected at most 255 bytes"
    } else if status.uuid.as_ref().is_none_or(|it| it.len() != 16) {
        "uuid: expected 16 bytes"
    } else if status.source() != Source::Executor {
        "source: expected SOURCE_EXECUTOR"
    } else if status.state() == TaskState::TaskStaging {
        "state: TASK_STAGING may be set only by the agent"
    } else if status_executor_id.is_some_and(|it| it.value != executor_id) {
        "executor_id: expected the executor_id of the call, or none"
    } else {
        return Ok(());
    };
    let task = truncate::truncate_str(&status.task_id.value, truncate::MAX_NAME);
    Err(ApiError::bad_request(format!(
        "the status of task {task:?} has an invalid {error}\n"
    )))
}

/// Authenticates an executor by its bearer token and returns its container ID. With authentication
/// enabled the token is required, and checked before the body is read, because any other client
/// could impersonate the executor. Otherwise a request without a token returns `None`.
fn authenticate_executor(app: &ApiContext, parts: &Parts) -> Result<Option<String>, ApiError> {
    let bearer_token = parts.headers.get(header::AUTHORIZATION);
    let bearer_token = bearer_token.and_then(|it| it.to_str().ok()?.strip_prefix("Bearer "));
    let text = match bearer_token {
        Some(token) => match app.executors.verify_token(token) {
            Some(container) => return Ok(Some(container.to_owned())),
            None => "the token does not belong to any executor on this agent\n",
        },
        None if !app.settings.authenticator.current().is_enabled() => return Ok(None),
        None => {
            "expecting 'Authorization: Bearer' with the executor's MESOS_EXECUTOR_AUTHENTICATION_TOKEN\n"
        }
    };
    Err(ApiError::new(StatusCode::FORBIDDEN, text))
}

/// Closes an executor subscription and notifies the state machine when dropped.
pub(super) struct SubscriptionGuard {
    app: Arc<ApiContext>,
    framework_id: String,
    executor_id: String,
    subscription: SubscriptionId,
}

impl Drop for SubscriptionGuard {
    fn drop(&mut self) {
        self.app.executors.close(self.subscription);
        let (inbox, call) = (
            self.app.inbox.clone(),
            AgentInput::Executor {
                framework_id: std::mem::take(&mut self.framework_id),
                executor_id: std::mem::take(&mut self.executor_id),
                call: ExecutorCall::Unsubscribed(self.subscription),
            },
        );
        // There is no runtime only while the agent shuts down.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { inbox.send(call).await });
        }
    }
}

fn event_stream_response(
    guard: SubscriptionGuard,
    events: ExecutorEventReceiver,
    accept: ContentType,
) -> Response {
    let first = tokio::time::Instant::now() + HEARTBEAT_INTERVAL;
    let mut heartbeats = tokio::time::interval_at(first, HEARTBEAT_INTERVAL);
    heartbeats.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let records = stream::unfold((guard, events, heartbeats), move |state| async move {
        let (guard, mut events, mut heartbeats) = state;
        let event = tokio::select! {
            event = events.next() => event?,
            _ = heartbeats.tick() => Event {
                r#type: Some(event::Type::Heartbeat as i32),
                ..Event::default()
            },
        };
        let payload = match accept {
            ContentType::Json => Bytes::from(json::encode(&event)),
            _ => event.encode_to_vec().into(),
        };
        let record = Ok::<_, std::convert::Infallible>(recordio::encode(&payload));
        Some((record, (guard, events, heartbeats)))
    });
    let mut response = Response::new(Body::from_stream(records));
    let kind = HeaderValue::from_static(accept.as_str());
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_agent_machine::model::wire::{ExecutorId, TaskId};

    #[test]
    fn validate_status_names_the_invalid_field() {
        let valid = TaskStatus {
            task_id: TaskId { value: "t".into() },
            state: TaskState::TaskRunning as i32,
            source: Some(Source::Executor as i32),
            uuid: Some(vec![1; 16].into()),
            ..TaskStatus::default()
        };
        assert!(validate_status(&mut valid.clone(), "e").is_ok());
        let mut oversized = TaskStatus {
            data: Some(vec![0; MAX_STATUS_DATA_BYTES + 1].into()),
            ..valid.clone()
        };
        assert!(validate_status(&mut oversized, "e").is_ok());
        assert!(oversized.data.is_none() && oversized.message().contains("2097153"));
        type StatusEdit = fn(&mut TaskStatus);
        let changes: [(&str, StatusEdit); 5] = [
            ("task_id", |it| it.task_id.value = "t".repeat(256)),
            ("uuid", |it| it.uuid = None),
            ("source", |it| it.source = Some(Source::Agent as i32)),
            ("state", |it| it.state = TaskState::TaskStaging as i32),
            ("executor_id", |it| {
                it.executor_id = Some(ExecutorId { value: "f".into() });
            }),
        ];
        for (field, change) in changes {
            let mut invalid = valid.clone();
            change(&mut invalid);
            let error = validate_status(&mut invalid, "e").unwrap_err();
            assert!(error.message.contains(field), "{}", error.message);
        }
    }
}
