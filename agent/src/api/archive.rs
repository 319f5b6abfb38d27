//! The masters' check of the archive, and the output of containers that outlive an agent.

use super::{authorization, context::ApiContext, volume_copies::require_master};
use crate::shell::uploads::OutputSource;
use axum::response::Response;
use http::StatusCode;
use prost::Message as _;
use std::sync::Arc;
use tepui_containerizer::ContainerizerKind;
use tepui_protocol::{ARCHIVE_CHECK_TEXT, link::ObjectAddress};
use tepui_service::{
    http::{
        api_error::ApiError,
        body::{self, HttpRejection},
        respond,
        routing::RoutedRequest,
    },
    security::access::Authenticator as _,
};

/// Serves [`ARCHIVE_CHECK_ROUTE`](tepui_protocol::ARCHIVE_CHECK_ROUTE).
pub(super) async fn handle_check(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    require_master(&request.parts, "tepui archive check")?;
    let address = ObjectAddress::decode(body::read(&request.parts.headers, request.body).await?);
    let address = address.map_err(|error| ApiError::bad_request(error.to_string()))?;
    Ok(
        match app
            .links
            .archive
            .write(address, ARCHIVE_CHECK_TEXT.into())
            .await
        {
            Ok(()) => respond::empty(StatusCode::OK),
            Err(error) => respond::text(StatusCode::BAD_GATEWAY, error.to_string()),
        },
    )
}

/// Follows the output of the recovered containers, and notes those that have ended meanwhile.
pub(crate) async fn follow_recovered(app: &ApiContext) {
    let (view, rules) = (app.view().await.unwrap_or_default(), app.rules());
    for container in app.containerizer.containers() {
        let description = app.containerizer.describe(&container);
        let description =
            description.filter(|described| described.kind != ContainerizerKind::Group);
        let owner = authorization::container_user(&rules, &view, &container);
        if let Some((described, owner)) = description.zip(owner) {
            let task = Some(described.task_id).filter(|task| !task.is_empty());
            app.uploads.follow(OutputSource {
                job: app
                    .containerizer
                    .pending_result(&container)
                    .map(|record| record.task),
                container,
                framework: described.framework_id,
                task: task.unwrap_or(described.executor_id),
                owner,
                is_earlier_index: false,
                sandbox: described.sandbox,
            });
        }
    }
    for container in app.uploads.containers() {
        if app.containerizer.has_ended(&container) != Some(false) {
            app.uploads.end(&container);
        }
    }
}
