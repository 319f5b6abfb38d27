//! The agent operator API, `/api/v1`.

use super::{
    authorization,
    container_access::Caller,
    container_calls::{self, ContainerCall},
    context::ApiContext,
};
use crate::render::{containers::ContainerFilter, state};
use axum::response::Response;
use http::{StatusCode, header, request::Parts};
use std::sync::Arc;
use tepui_agent_machine::model::wire::agent::{Call, Response as Answer, call::Type, response};
use tepui_service::{
    auth::acls::Action,
    http::{
        api_error::ApiError,
        body::{self, CallStream, HttpRejection},
        common_endpoints::{self, run_blocking},
        respond::{self, ResponseOptions},
        routing::RoutedRequest,
    },
    observability::{logging, version},
    proto::{json, media::ContentType},
    security::{access::ClientIdentity, acl_file::resource_roles},
};

/// Handles one operator call. The checks run in the same order as in Mesos.
pub(super) async fn handle_call(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest {
        parts,
        body,
        client,
        ..
    } = request;
    let is_stream = parts.method == http::Method::POST && is_recordio_request(&parts);
    let (mut call, input) = if is_stream {
        let (first, rest) = CallStream::open::<Call>(&parts.headers, body).await?;
        (first, Some(rest))
    } else {
        let call = body::read_call::<Call>(&parts.method, &parts.headers, body).await?;
        (call.message, None)
    };
    let kind = validate_call(&call)?;
    let container_call = ContainerCall::take(kind, &mut call)?;
    if is_stream != (kind == Type::AttachContainerInput) {
        let reason = "'Content-Type' must be application/recordio for ATTACH_CONTAINER_INPUT, and only \
             for that call\n";
        let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        return Err(ApiError::new(status, reason).into());
    }
    let id = container_call.as_ref().map(|it| &it.id);
    let caller = Caller::identify(&app, client, &parts.headers, id)?;
    if let Some(call) = container_call {
        return container_calls::execute(&app, &caller, &parts, call, input).await;
    }
    let (client, accept) = (caller.client, body::negotiate(&parts.headers)?);
    authorization::authorize_call(&app, &client, kind)?;
    let Some(reply) = execute_call(&app, &client, kind, call).await? else {
        return Ok(respond::empty(StatusCode::OK));
    };
    let options = ResponseOptions::from_request(&parts);
    if accept != ContentType::Json {
        return Ok(options.message(accept, &reply));
    }
    // Serializing and compressing a thousand tasks is too slow for an async worker.
    let render = move || {
        let mut value = json::to_value(&reply);
        state::insert_empty_lists(&mut value);
        options.body(accept.as_str(), value.to_string().into())
    };
    Ok(run_blocking(render).await)
}

/// Returns whether `Content-Type` declares the body to be a RecordIO stream of calls.
fn is_recordio_request(parts: &Parts) -> bool {
    parts
        .headers
        .get(header::CONTENT_TYPE)
        .is_some_and(|it| it.as_bytes() == b"application/recordio")
}

/// Returns the call's type after checking that the field for that type is present.
/// [`ContainerCall::take`] checks the calls on containers.
///
/// # Errors
/// Returns 400 with the name of the missing field, or 501 for UNKNOWN.
fn validate_call(call: &Call) -> Result<Type, ApiError> {
    let missing = |field: &str| ApiError::bad_request(format!("Expecting '{field}' to be present"));
    let kind = match call.r#type {
        None => return Err(missing("type")),
        Some(number) => Type::try_from(number).map_err(|_| missing("type"))?,
    };
    #[allow(deprecated)]
    let (field, present) = match kind {
        Type::Unknown => {
            let reason = "calls of type UNKNOWN are not supported\n";
            return Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, reason));
        }
        Type::GetMetrics => ("get_metrics", call.get_metrics.is_some()),
        Type::SetLoggingLevel => ("set_logging_level", call.set_logging_level.is_some()),
        Type::ListFiles => ("list_files", call.list_files.is_some()),
        Type::ReadFile => ("read_file", call.read_file.is_some()),
        Type::AddResourceProviderConfig => (
            "add_resource_provider_config",
            call.add_resource_provider_config.is_some(),
        ),
        Type::UpdateResourceProviderConfig => (
            "update_resource_provider_config",
            call.update_resource_provider_config.is_some(),
        ),
        Type::RemoveResourceProviderConfig => (
            "remove_resource_provider_config",
            call.remove_resource_provider_config.is_some(),
        ),
        Type::MarkResourceProviderGone => (
            "mark_resource_provider_gone",
            call.mark_resource_provider_gone.is_some(),
        ),
        _ => ("", true),
    };
    if present {
        Ok(kind)
    } else {
        Err(missing(field))
    }
}

/// Executes a call that passed [`validate_call`]. Returns `None` if the response has no body.
async fn execute_call(
    app: &Arc<ApiContext>,
    client: &ClientIdentity,
    kind: Type,
    call: Call,
) -> Result<Option<Answer>, ApiError> {
    let empty_response = |kind: response::Type| Answer {
        r#type: Some(kind as i32),
        ..Default::default()
    };
    #[allow(deprecated)]
    Ok(Some(match kind {
        Type::GetHealth => Answer {
            get_health: Some(response::GetHealth { healthy: true }),
            ..empty_response(response::Type::GetHealth)
        },
        Type::GetFlags => Answer {
            get_flags: Some(response::GetFlags {
                flags: common_endpoints::get_flags(&**app),
            }),
            ..empty_response(response::Type::GetFlags)
        },
        Type::GetVersion => Answer {
            get_version: Some(response::GetVersion {
                version_info: version::info(),
            }),
            ..empty_response(response::Type::GetVersion)
        },
        Type::GetMetrics => Answer {
            get_metrics: Some(response::GetMetrics {
                metrics: common_endpoints::get_metrics(&**app, client).await?,
            }),
            ..empty_response(response::Type::GetMetrics)
        },
        Type::GetLoggingLevel => Answer {
            get_logging_level: Some(response::GetLoggingLevel {
                level: logging::level(),
            }),
            ..empty_response(response::Type::GetLoggingLevel)
        },
        Type::SetLoggingLevel => {
            if let Some(it) = call.set_logging_level {
                common_endpoints::set_logging_level(client, it.level, &it.duration)
                    .map_err(with_trailing_newline)?;
            }
            return Ok(None);
        }
        Type::PruneImages => {
            let excluded = call.prune_images.unwrap_or_default().excluded_images;
            let excluded = crate::image_gc_config::docker_names(excluded);
            let pruned = async {
                let (containerizer, is_enough) = (&app.containerizer, async || false);
                containerizer
                    .prune_image_store(&excluded, is_enough)
                    .await?;
                containerizer.prune_images(&excluded, is_enough).await
            };
            pruned.await.map_err(|error| {
                let message = format!("cannot prune images: {error}\n");
                ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)
            })?;
            return Ok(None);
        }
        Type::ListFiles => {
            let path = call.list_files.map(|it| it.path).unwrap_or_default();
            let file_infos = common_endpoints::list_files(&**app, client, path)
                .await
                .map_err(with_trailing_newline)?;
            Answer {
                list_files: Some(response::ListFiles { file_infos }),
                ..empty_response(response::Type::ListFiles)
            }
        }
        Type::ReadFile => {
            let it = call.read_file.unwrap_or_default();
            let chunk = common_endpoints::read_file(&**app, client, it.path, it.offset, it.length);
            let chunk = chunk.await.map_err(with_trailing_newline)?;
            let read = response::ReadFile {
                size: chunk.size,
                data: chunk.data,
            };
            Answer {
                read_file: Some(read),
                ..empty_response(response::Type::ReadFile)
            }
        }
        Type::GetState => {
            let tasks = app.authorized_view(client, &[Action::ViewTasks]).await?;
            let executors = app
                .authorized_view(client, &[Action::ViewExecutors])
                .await?;
            Answer {
                get_state: Some(state::get_state(&tasks, &executors)),
                ..empty_response(response::Type::GetState)
            }
        }
        Type::GetContainers => {
            let view = app
                .authorized_view(client, &[Action::ViewContainers])
                .await?;
            let all = app.containers(&view, &ContainerFilter::default()).await;
            let mut containers: Vec<_> = all.into_iter().map(|it| it.into_v1()).collect();
            let options = call.get_containers.unwrap_or_default();
            containers.extend(app.other_containers(client, &view, options).await);
            Answer {
                // Omitted when empty, as in Mesos.
                get_containers: (!containers.is_empty())
                    .then_some(response::GetContainers { containers }),
                ..empty_response(response::Type::GetContainers)
            }
        }
        Type::GetFrameworks => Answer {
            get_frameworks: Some(state::get_frameworks(
                &app.authorized_view(client, &[]).await?,
            )),
            ..empty_response(response::Type::GetFrameworks)
        },
        Type::GetExecutors => Answer {
            get_executors: Some(state::get_executors(
                &app.authorized_view(client, &[Action::ViewExecutors])
                    .await?,
            )),
            ..empty_response(response::Type::GetExecutors)
        },
        Type::GetOperations => Answer {
            get_operations: Some(state::get_operations(
                &app.authorized_view(client, &[]).await?,
            )),
            ..empty_response(response::Type::GetOperations)
        },
        Type::GetTasks => Answer {
            get_tasks: Some(state::get_tasks(
                &app.authorized_view(client, &[Action::ViewTasks]).await?,
            )),
            ..empty_response(response::Type::GetTasks)
        },
        Type::GetAgent => {
            let mut agent = state::get_agent(&app.view().await?, &app.info);
            if let Some(info) = &mut agent.agent_info {
                info.resources.retain(|it| {
                    resource_roles(it).all(|it| authorization::can_view_role(app, client, it))
                });
            }
            Answer {
                get_agent: Some(agent),
                ..empty_response(response::Type::GetAgent)
            }
        }
        Type::GetResourceProviders => Answer {
            get_resource_providers: Some(response::GetResourceProviders::default()),
            ..empty_response(response::Type::GetResourceProviders)
        },
        // The calls on resource providers. Those on containers never get here.
        _ => {
            let reason = format!(
                "{} is not supported by this agent yet\n",
                kind.as_str_name()
            );
            return Err(ApiError::new(StatusCode::NOT_IMPLEMENTED, reason));
        }
    }))
}

/// Appends the newline that ends every error message of this endpoint.
fn with_trailing_newline(error: ApiError) -> ApiError {
    ApiError::new(error.status, error.message + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validation_error(text: &str) -> (u16, String) {
        let call: Call = json::decode(text.as_bytes()).unwrap();
        let error = validate_call(&call).unwrap_err();
        (error.status.as_u16(), error.message)
    }

    #[test]
    fn error_names_the_missing_field() {
        for (text, field) in [
            ("{}", "'type'"),
            (r#"{"type":"READ_FILE"}"#, "'read_file'"),
            (r#"{"type":"GET_METRICS"}"#, "'get_metrics'"),
        ] {
            let (status, message) = validation_error(text);
            assert_eq!(status, 400, "{text}");
            assert!(message.contains(field), "{text}: {message}");
        }
        assert_eq!(validation_error(r#"{"type":"UNKNOWN"}"#).0, 501);
    }
}
