//! Handlers of the write endpoints, which take form-encoded or JSON bodies as in the Mesos v0 API.

use crate::{
    api::{context::AppContext, drain, get_handlers::respond_as_leader, operator},
    flow_control::input_queue::ConnectionClass,
    render::{maintenance, roles},
};
use axum::response::Response;
use http::{Method, StatusCode, request::Parts};
use serde_json::Value;
use std::{collections::BTreeMap, sync::Arc};
use tepui_master_machine::{
    input::{MasterInput, OperatorRequest},
    model::{
        AgentId, FrameworkId, TaskId,
        wire::{
            offer::{Operation, operation},
            quota::QuotaRequest,
        },
    },
};
use tepui_master_query::view::authorization::AuthorizedView;
use tepui_service::{
    http::{
        api_error::ApiError,
        body::{self, HttpRejection},
        respond,
        routing::{self, RoutedRequest},
    },
    proto::json,
};

/// Handles a POST: builds a request from the body with `parse`, applies it, and responds with the
/// resulting status.
pub(super) async fn handle_post(
    app: &AppContext,
    request: RoutedRequest,
    parse: impl FnOnce(&[u8]) -> Result<OperatorRequest, ApiError>,
) -> Result<Response, HttpRejection> {
    let RoutedRequest {
        parts,
        body,
        client,
        ..
    } = request;
    app.redirect_if_follower(&parts).await?;
    respond::check_method(&parts.method, "POST")?;
    let write_request = parse(&body::read(&parts.headers, body).await?)?;
    Ok(respond::empty(
        app.submit_operator_request(&client, write_request).await?,
    ))
}

/// Parses a JSON body. An error names the field.
pub(super) fn parse_typed<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    if body::check_json_size(body).is_err() {
        return Err(ApiError::bad_request("too many objects and values"));
    }
    let mut json = serde_json::Deserializer::from_slice(body);
    let value = serde_path_to_error::deserialize(&mut json)
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    json.end()
        .map_err(|error| ApiError::bad_request(error.to_string()))?;
    Ok(value)
}

fn is_get_or_head(parts: &Parts) -> bool {
    parts.method == Method::GET || parts.method == Method::HEAD
}

/// Handles `/machine/down`. The body is a JSON array of machine IDs.
pub(crate) async fn machine_down(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parse = |body: &[u8]| {
        let machines = decode_json_array("machines", body)?;
        Ok(OperatorRequest::StartMaintenance { machines })
    };
    handle_post(&app, request, parse).await
}

/// Handles `/machine/up`. The body is a JSON array of machine IDs.
pub(crate) async fn machine_up(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parse = |body: &[u8]| {
        let machines = decode_json_array("machines", body)?;
        Ok(OperatorRequest::StopMaintenance { machines })
    };
    handle_post(&app, request, parse).await
}

/// Handles `/maintenance/schedule`.
pub(crate) async fn maintenance_schedule(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    app.redirect_if_follower(&request.parts).await?;
    if is_get_or_head(&request.parts) {
        let render = |view: &AuthorizedView| json::encode(&maintenance::get_schedule(view));
        return respond_as_leader(&app, &request.parts, &request.client, render).await;
    }
    let RoutedRequest {
        parts,
        body,
        client,
        ..
    } = request;
    respond::check_method(&parts.method, "GET, POST")?;
    let schedule = decode_json(&body::read(&parts.headers, body).await?)?;
    let write_request = OperatorRequest::UpdateMaintenanceSchedule { schedule };
    Ok(respond::empty(
        app.submit_operator_request(&client, write_request).await?,
    ))
}

/// Handles `/weights`.
pub(crate) async fn weights(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    app.redirect_if_follower(&request.parts).await?;
    if is_get_or_head(&request.parts) {
        return respond_as_leader(&app, &request.parts, &request.client, roles::render_weights)
            .await;
    }
    let RoutedRequest {
        parts,
        body,
        client,
        ..
    } = request;
    respond::check_method(&parts.method, "GET, PUT")?;
    let weights = decode_json_array("weights", &body::read(&parts.headers, body).await?)?;
    let write_request = operator::update_weights_request(&weights)?;
    Ok(respond::empty(
        app.submit_operator_request(&client, write_request).await?,
    ))
}

/// Handles `/quota`, and `DELETE /quota/ROLE`.
pub(crate) async fn quota(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    app.redirect_if_follower(&request.parts).await?;
    if is_get_or_head(&request.parts) {
        return respond_as_leader(&app, &request.parts, &request.client, roles::render_quota).await;
    }
    let RoutedRequest {
        parts,
        body,
        subpath,
        client,
    } = request;
    respond::check_method(&parts.method, "GET, POST, DELETE")?;
    let body = body::read(&parts.headers, body).await?;
    if parts.method == Method::DELETE {
        // The role is the rest of the path, because hierarchical roles contain slashes.
        let role = routing::percent_decode(&subpath);
        let write_request = operator::remove_quota_request(&app, &client, &role).await;
        let write_request = write_request.map_err(|error| {
            let path = parts.uri.path();
            ApiError::new(error.status, format!("DELETE {path}: {}", error.message))
        })?;
        return Ok(respond::empty(
            app.submit_operator_request(&client, write_request).await?,
        ));
    }
    let write_request =
        operator::set_quota_request(&app, &client, &decode_json::<QuotaRequest>(&body)?).await?;
    let status = app.submit_operator_request(&client, write_request).await;
    // On this endpoint Mesos returns 409 if the guarantees exceed the cluster's capacity.
    let status = status.map_err(|error| {
        if error.message.starts_with("guarantees of all") {
            ApiError::new(
                StatusCode::CONFLICT,
                format!("{}; set 'force' to skip this check", error.message),
            )
        } else {
            error
        }
    });
    Ok(respond::empty(status?))
}

fn decode_json<M: prost::Message + prost::Name + Default>(body: &[u8]) -> Result<M, ApiError> {
    json::decode(body).map_err(|error| ApiError::bad_request(error.to_string()))
}

/// Decodes a JSON array of protobuf messages. Errors are prefixed with `name`.
fn decode_json_array<M: prost::Message + prost::Name + Default>(
    name: &str,
    text: &[u8],
) -> Result<Vec<M>, ApiError> {
    let invalid = |problem: String| ApiError::bad_request(format!("{name}: {problem}"));
    if body::check_json_size(text).is_err() {
        return Err(invalid("too many objects and values".to_owned()));
    }
    let value: Value = serde_json::from_slice(text).map_err(|error| invalid(error.to_string()))?;
    let Value::Array(items) = value else {
        return Err(invalid("expected a JSON array".to_owned()));
    };
    let items = items.iter().enumerate();
    items
        .map(|(index, item)| {
            json::from_value(item).map_err(|error| invalid(format!("[{index}]: {error}")))
        })
        .collect()
}

/// Handles `/tepui/v1/drain`.
pub(crate) async fn drain_gracefully(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    handle_post(&app, request, drain::parse_request).await
}

/// Handles `/tepui/v1/kill`. The body is `{"framework_id": "...", "task_id": "..."}`.
pub(crate) async fn kill_task(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parse = |body: &[u8]| {
        let value: Value = serde_json::from_slice(body)
            .map_err(|error| ApiError::bad_request(error.to_string()))?;
        let field = |name: &str| match value.get(name).and_then(Value::as_str) {
            Some(text) if !text.is_empty() => Ok(text.to_owned()),
            _ => Err(ApiError::bad_request(format!(
                "Expecting '{name}' to be a string"
            ))),
        };
        Ok(OperatorRequest::KillTask {
            framework_id: FrameworkId::from(field("framework_id")?),
            task_id: TaskId::from(field("task_id")?),
        })
    };
    handle_post(&app, request, parse).await
}

/// The fields that any form endpoint uses. Others are dropped during parsing.
const FORM_FIELDS: &[&str] = &["frameworkId", "slaveId", "resources", "source", "volumes"];

/// The fields of a URL-encoded form. Each value is an ID or a JSON array.
struct FormFields(BTreeMap<String, String>);

impl FormFields {
    fn parse(body: &[u8]) -> FormFields {
        let text = String::from_utf8_lossy(body);
        let pairs =
            routing::parse_urlencoded(&text).filter(|(name, _)| FORM_FIELDS.contains(&&**name));
        FormFields(pairs.collect())
    }

    fn required(&self, name: &str) -> Result<&str, ApiError> {
        let value = self.0.get(name).filter(|it| !it.is_empty());
        value.map(String::as_str).ok_or_else(|| {
            ApiError::bad_request(format!(
                "Missing '{name}' in the body: expecting {name}=value"
            ))
        })
    }

    fn json_array<M: prost::Message + prost::Name + Default>(
        &self,
        name: &str,
    ) -> Result<Vec<M>, ApiError> {
        decode_json_array(name, self.required(name)?.as_bytes())
    }
}

/// Handles `/teardown`.
pub(crate) async fn teardown(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parse = |body: &[u8]| {
        let framework_id = FrameworkId::from(FormFields::parse(body).required("frameworkId")?);
        Ok(OperatorRequest::Teardown { framework_id })
    };
    handle_post(&app, request, parse).await
}

/// Applies a resource operation, which `parse` builds from the form, to the agent named by
/// `slaveId`.
async fn handle_agent_operation(
    app: &AppContext,
    request: RoutedRequest,
    parse: impl FnOnce(&FormFields) -> Result<Operation, ApiError>,
) -> Result<Response, HttpRejection> {
    let parse = |body: &[u8]| {
        let form = FormFields::parse(body);
        Ok(OperatorRequest::AgentOperation {
            agent_id: AgentId::from(form.required("slaveId")?),
            operation: Box::new(parse(&form)?),
        })
    };
    handle_post(app, request, parse).await
}

/// Handles `/reserve`.
pub(crate) async fn reserve(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parse = |form: &FormFields| {
        let source = if form.0.contains_key("source") {
            form.json_array("source")?
        } else {
            Vec::new()
        };
        let resources = form.json_array("resources")?;
        Ok(Operation {
            r#type: Some(operation::Type::Reserve as i32),
            reserve: Some(operation::Reserve { source, resources }),
            ..Operation::default()
        })
    };
    handle_agent_operation(&app, request, parse).await
}

/// Handles `/unreserve`.
pub(crate) async fn unreserve(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parse = |form: &FormFields| {
        let resources = form.json_array("resources")?;
        Ok(Operation {
            r#type: Some(operation::Type::Unreserve as i32),
            unreserve: Some(operation::Unreserve { resources }),
            ..Operation::default()
        })
    };
    handle_agent_operation(&app, request, parse).await
}

/// Handles `/create-volumes`.
pub(crate) async fn create_volumes(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parse = |form: &FormFields| {
        let volumes = form.json_array("volumes")?;
        Ok(Operation {
            r#type: Some(operation::Type::Create as i32),
            create: Some(operation::Create { volumes }),
            ..Operation::default()
        })
    };
    handle_agent_operation(&app, request, parse).await
}

/// Handles `/destroy-volumes`.
pub(crate) async fn destroy_volumes(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parse = |form: &FormFields| {
        let volumes = form.json_array("volumes")?;
        Ok(Operation {
            r#type: Some(operation::Type::Destroy as i32),
            destroy: Some(operation::Destroy { volumes }),
            ..Operation::default()
        })
    };
    handle_agent_operation(&app, request, parse).await
}

/// Handles `/tepui/v1/panic`, which tests panic recovery. Responds with 202 and makes the state
/// machine panic on an input from the subscription named by `Mesos-Stream-Id`, or from a new
/// connection if the header is absent.
pub(crate) async fn inject_panic(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, body, .. } = request;
    app.redirect_if_follower(&parts).await?;
    respond::check_method(&parts.method, "POST")?;
    body::read(&parts.headers, body).await?;
    if !app.settings.flags.inject_panics {
        let reason = "panic injection is disabled (see --inject_panics)\n";
        return Err(ApiError::new(StatusCode::NOT_FOUND, reason).into());
    }
    let stream_id = parts.headers.get("mesos-stream-id");
    let producer = match stream_id.and_then(|it| it.to_str().ok()) {
        Some(stream_id) => app
            .sessions
            .get_or_fallback(Some(stream_id))
            .input_sender
            .clone(),
        None => {
            let client = app.dispatcher.new_connection_id();
            Arc::new(app.input_queue.connect(client, ConnectionClass::Client))
        }
    };
    let source = producer.source();
    producer
        .send(MasterInput::InjectPanic {
            connection: Some(source),
        })
        .await;
    Ok(respond::empty(StatusCode::ACCEPTED))
}
