//! The endpoints that change something: forms and JSON, as the older interface has them.

use crate::{
    api::{context::App, operator, get_handlers::show_present},
    render::{maintenance, roles},
    shell::input_queue::Class,
    view::authorization::Seen,
};
use axum::response::Response;
use http::{Method, StatusCode, request::Parts};
use serde_json::Value;
use std::{collections::BTreeMap, sync::Arc};
use tepui_master_machine::{
    input::{Input, OperatorRequest},
    model::{
        AgentId, FrameworkId, TaskId,
        wire::{
            offer::{Operation, operation},
            quota::QuotaRequest,
        },
    },
};
use tepui_server::{
    body::{self, Refusal},
    api_error::Failure,
    proto::json,
    respond,
    routing::{self, Request},
};

/// Answers a POST with what became of the change that `read` finds in its body.
async fn post(
    app: &App,
    request: Request,
    read: impl FnOnce(&[u8]) -> Result<OperatorRequest, Failure>,
) -> Result<Response, Refusal> {
    let Request {
        parts,
        body,
        client,
        ..
    } = request;
    app.elsewhere(&parts).await?;
    respond::check_method(&parts.method, "POST")?;
    let change = read(&body::read(&parts.headers, body).await?)?;
    Ok(respond::empty(app.operate(&client, change).await?))
}

fn is_read(parts: &Parts) -> bool {
    parts.method == Method::GET || parts.method == Method::HEAD
}

/// `/machine/down`: a JSON array of machines.
pub(crate) async fn machine_down(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let read = |body: &[u8]| {
        let machines = array("machines", body)?;
        Ok(OperatorRequest::StartMaintenance { machines })
    };
    post(&app, request, read).await
}

/// `/machine/up`: a JSON array of machines.
pub(crate) async fn machine_up(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let read = |body: &[u8]| {
        let machines = array("machines", body)?;
        Ok(OperatorRequest::StopMaintenance { machines })
    };
    post(&app, request, read).await
}

/// `/maintenance/schedule`.
pub(crate) async fn maintenance_schedule(
    app: Arc<App>,
    request: Request,
) -> Result<Response, Refusal> {
    app.elsewhere(&request.parts).await?;
    if is_read(&request.parts) {
        let write = |seen: &Seen| json::encode(&maintenance::schedule(seen));
        return show_present(&app, &request.parts, &request.client, write).await;
    }
    let Request {
        parts,
        body,
        client,
        ..
    } = request;
    respond::check_method(&parts.method, "GET, POST")?;
    let schedule = decode(&body::read(&parts.headers, body).await?)?;
    let change = OperatorRequest::UpdateMaintenanceSchedule { schedule };
    Ok(respond::empty(app.operate(&client, change).await?))
}

/// `/weights`.
pub(crate) async fn weights(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    app.elsewhere(&request.parts).await?;
    if is_read(&request.parts) {
        return show_present(&app, &request.parts, &request.client, roles::weights).await;
    }
    let Request {
        parts,
        body,
        client,
        ..
    } = request;
    respond::check_method(&parts.method, "GET, PUT")?;
    let weights = array("weights", &body::read(&parts.headers, body).await?)?;
    let change = operator::weights(&weights)?;
    Ok(respond::empty(app.operate(&client, change).await?))
}

/// `/quota`, and `/quota/ROLE` to remove one.
pub(crate) async fn quota(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    app.elsewhere(&request.parts).await?;
    if is_read(&request.parts) {
        return show_present(&app, &request.parts, &request.client, roles::quota).await;
    }
    let Request {
        parts,
        body,
        rest,
        client,
    } = request;
    respond::check_method(&parts.method, "GET, POST, DELETE")?;
    let body = body::read(&parts.headers, body).await?;
    if parts.method == Method::DELETE {
        // The role is the rest of the path, which may have slashes of its own.
        let change = operator::remove_quota(&app, &client, &percent_decoded(&rest)).await;
        let change = change.map_err(|failure| {
            let path = parts.uri.path();
            Failure::new(
                failure.status,
                format!("DELETE {path}: {}", failure.message),
            )
        })?;
        return Ok(respond::empty(app.operate(&client, change).await?));
    }
    let change = operator::set_quota(&app, &client, &decode::<QuotaRequest>(&body)?).await?;
    let status = app.operate(&client, change).await;
    // Here Mesos calls a guarantee beyond the cluster's capacity a conflict.
    let status = status.map_err(
        |failure| match failure.message.starts_with("guarantees of all") {
            true => Failure::new(
                StatusCode::CONFLICT,
                format!("{}; 'force' skips this check", failure.message),
            ),
            false => failure,
        },
    );
    Ok(respond::empty(status?))
}

fn percent_decoded(text: &str) -> String {
    routing::pairs(&text.replace('+', "%2B"))
        .next()
        .map(|(key, _)| key)
        .unwrap_or_default()
}

fn decode<M: prost::Message + prost::Name + Default>(body: &[u8]) -> Result<M, Failure> {
    json::decode(body).map_err(|error| Failure::bad_request(error.to_string()))
}

/// A JSON array of messages.
fn array<M: prost::Message + prost::Name + Default>(
    name: &str,
    text: &[u8],
) -> Result<Vec<M>, Failure> {
    let bad = |problem: String| Failure::bad_request(format!("{name}: {problem}"));
    if body::check_json(text).is_err() {
        return Err(bad("too many objects and values".to_owned()));
    }
    let value: Value = serde_json::from_slice(text).map_err(|error| bad(error.to_string()))?;
    let Value::Array(items) = value else {
        return Err(bad("expected a JSON array".to_owned()));
    };
    let items = items.iter().enumerate();
    items
        .map(|(index, item)| {
            json::from_value(item).map_err(|error| bad(format!("[{index}]: {error}")))
        })
        .collect()
}

/// `/tepui/v1/kill`: `{"framework_id": "...", "task_id": "..."}`.
pub(crate) async fn kill(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let read = |body: &[u8]| {
        let value: Value = serde_json::from_slice(body)
            .map_err(|error| Failure::bad_request(error.to_string()))?;
        let field = |name: &str| match value.get(name).and_then(Value::as_str) {
            Some(text) if !text.is_empty() => Ok(text.to_owned()),
            _ => Err(Failure::bad_request(format!(
                "Expecting '{name}' to be a string"
            ))),
        };
        Ok(OperatorRequest::KillTask {
            framework_id: FrameworkId::from(field("framework_id")?),
            task_id: TaskId::from(field("task_id")?),
        })
    };
    post(&app, request, read).await
}

/// Of any form.
const FIELDS: &[&str] = &["frameworkId", "slaveId", "resources", "source", "volumes"];

/// The fields of a form, which are ids and JSON arrays.
struct Form(BTreeMap<String, String>);

impl Form {
    fn read(body: &[u8]) -> Form {
        let text = String::from_utf8_lossy(body);
        let pairs = routing::pairs(&text).filter(|(name, _)| FIELDS.contains(&&**name));
        Form(pairs.collect())
    }

    fn field(&self, name: &str) -> Result<&str, Failure> {
        let found = self.0.get(name).filter(|it| !it.is_empty());
        found.map(String::as_str).ok_or_else(|| {
            Failure::bad_request(format!(
                "Missing '{name}' in the body: expecting {name}=value"
            ))
        })
    }

    fn list<M: prost::Message + prost::Name + Default>(
        &self,
        name: &str,
    ) -> Result<Vec<M>, Failure> {
        array(name, self.field(name)?.as_bytes())
    }
}

/// `/teardown`.
pub(crate) async fn teardown(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let read = |body: &[u8]| {
        let framework_id = FrameworkId::from(Form::read(body).field("frameworkId")?);
        Ok(OperatorRequest::Teardown { framework_id })
    };
    post(&app, request, read).await
}

/// An operation on the resources of an agent, which `read` finds in the form beside `slaveId`.
async fn operate(
    app: &App,
    request: Request,
    read: impl FnOnce(&Form) -> Result<Operation, Failure>,
) -> Result<Response, Refusal> {
    let read = |body: &[u8]| {
        let form = Form::read(body);
        Ok(OperatorRequest::AgentOperation {
            agent_id: AgentId::from(form.field("slaveId")?),
            operation: Box::new(read(&form)?),
        })
    };
    post(app, request, read).await
}

/// `/reserve`.
pub(crate) async fn reserve(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let read = |form: &Form| {
        let source = match form.0.contains_key("source") {
            true => form.list("source")?,
            false => Vec::new(),
        };
        let resources = form.list("resources")?;
        Ok(Operation {
            r#type: Some(operation::Type::Reserve as i32),
            reserve: Some(operation::Reserve { source, resources }),
            ..Operation::default()
        })
    };
    operate(&app, request, read).await
}

/// `/unreserve`.
pub(crate) async fn unreserve(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let read = |form: &Form| {
        let resources = form.list("resources")?;
        Ok(Operation {
            r#type: Some(operation::Type::Unreserve as i32),
            unreserve: Some(operation::Unreserve { resources }),
            ..Operation::default()
        })
    };
    operate(&app, request, read).await
}

/// `/create-volumes`.
pub(crate) async fn create_volumes(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let read = |form: &Form| {
        let volumes = form.list("volumes")?;
        Ok(Operation {
            r#type: Some(operation::Type::Create as i32),
            create: Some(operation::Create { volumes }),
            ..Operation::default()
        })
    };
    operate(&app, request, read).await
}

/// `/destroy-volumes`.
pub(crate) async fn destroy_volumes(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let read = |form: &Form| {
        let volumes = form.list("volumes")?;
        Ok(Operation {
            r#type: Some(operation::Type::Destroy as i32),
            destroy: Some(operation::Destroy { volumes }),
            ..Operation::default()
        })
    };
    operate(&app, request, read).await
}

/// `/tepui/v1/panic`, for tests of the recovery: 202, and the machine panics over an input of the
/// subscription that `Mesos-Stream-Id` names, or of a client of its own.
pub(crate) async fn panic(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let Request { parts, body, .. } = request;
    app.elsewhere(&parts).await?;
    respond::check_method(&parts.method, "POST")?;
    body::read(&parts.headers, body).await?;
    if !app.settings.flags.inject_panics {
        let reason = "panics are not injected here\n";
        return Err(Failure::new(StatusCode::NOT_FOUND, reason).into());
    }
    let stream_id = parts.headers.get("mesos-stream-id");
    let producer = match stream_id.and_then(|it| it.to_str().ok()) {
        Some(stream_id) => app.sessions.of(Some(stream_id)).producer.clone(),
        None => {
            let client = app.destinations.connection();
            Arc::new(app.intake.connect(client, Class::Client))
        }
    };
    let source = producer.source();
    producer
        .send(Input::InjectPanic {
            connection: Some(source),
        })
        .await;
    Ok(respond::empty(StatusCode::ACCEPTED))
}
