//! Handlers of EXPLAIN: `GET /allocator/explain`, and the operator call over `/api/v1` and gRPC.
//!
//! All of them return an [`Explanation`], which the GET endpoint encodes as JSON. Error messages
//! use the field names of the endpoint that was called.

use crate::api::context::AppContext;
use axum::response::Response;
use http::StatusCode;
use std::sync::Arc;
use tepui_master_machine::model::{
    FrameworkId, Role, id,
    operator::{Explain, Explanation},
};
use tepui_service::{
    http::{
        api_error::ApiError,
        body::HttpRejection,
        respond::{self, ResponseOptions},
        routing::{self, RoutedRequest},
    },
    proto::json,
    security::access::ClientIdentity,
};

/// The names of the request fields at one endpoint, for error messages.
#[derive(Debug)]
struct ExplainFieldNames {
    framework: &'static str,
    role: &'static str,
}

const QUERY_FIELD_NAMES: ExplainFieldNames = ExplainFieldNames {
    framework: "framework",
    role: "role",
};

const CALL_FIELD_NAMES: ExplainFieldNames = ExplainFieldNames {
    framework: "explain.framework_id",
    role: "explain.role",
};

/// An EXPLAIN request that has passed stateless validation.
#[derive(Debug)]
struct ExplainQuery {
    framework_id: Option<FrameworkId>,
    role: Option<Role>,
}

impl ExplainQuery {
    fn new(
        framework_id: Option<&str>,
        role: Option<&str>,
        field_names: &ExplainFieldNames,
    ) -> Result<ExplainQuery, ApiError> {
        if framework_id.is_none() && role.is_none() {
            return Err(ApiError::bad_request(format!(
                "expected '{}', '{}', or both",
                field_names.framework, field_names.role
            )));
        }
        if let Some(raw_id) = framework_id {
            id::validate(field_names.framework, raw_id)
                .map_err(|error| ApiError::bad_request(error.to_string()))?;
        }
        let role = role.map(Role::new).transpose();
        Ok(ExplainQuery {
            framework_id: framework_id.map(FrameworkId::from),
            role: role
                .map_err(|error| ApiError::bad_request(format!("{}: {error}", field_names.role)))?,
        })
    }

    async fn execute(
        self,
        app: &AppContext,
        client: &ClientIdentity,
        field_names: &ExplainFieldNames,
    ) -> Result<Explanation, ApiError> {
        let result = app.explain(client, self.framework_id, self.role).await;
        result.map_err(|error| match error.status {
            StatusCode::NOT_FOUND => error.prefixed(&format!("{}: ", field_names.framework)),
            _ => error,
        })
    }
}

/// Handles the EXPLAIN operator call.
///
/// # Errors
/// 400 naming the invalid field; 404 if the framework is not active.
pub(crate) async fn handle_call(
    app: &AppContext,
    client: &ClientIdentity,
    call: &Explain,
) -> Result<Explanation, ApiError> {
    let framework_id = call.framework_id.as_ref().map(|it| it.value.as_str());
    let explain_query = ExplainQuery::new(framework_id, call.role.as_deref(), &CALL_FIELD_NAMES)?;
    explain_query.execute(app, client, &CALL_FIELD_NAMES).await
}

/// Handles `GET /allocator/explain?framework=ID&role=NAME`. At least one parameter is required.
pub(crate) async fn handle_http(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let parts = &request.parts;
    app.redirect_if_follower(parts).await?;
    respond::check_method(&parts.method, "GET")?;
    let query = parts.uri.query();
    let parameter = |name: &str| routing::query_param(query, name).filter(|it| !it.is_empty());
    let (framework_id, role) = (
        parameter(QUERY_FIELD_NAMES.framework),
        parameter(QUERY_FIELD_NAMES.role),
    );
    let explain_query =
        ExplainQuery::new(framework_id.as_deref(), role.as_deref(), &QUERY_FIELD_NAMES)?;
    let explanation = explain_query
        .execute(&app, &request.client, &QUERY_FIELD_NAMES)
        .await?;
    Ok(ResponseOptions::from_request(parts).json(json::encode(&explanation)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_use_field_names_of_the_endpoint() {
        let cases = [
            (
                None,
                None,
                "'explain.framework_id', 'explain.role', or both",
            ),
            (Some(""), None, "explain.framework_id"),
            (Some("a/b"), Some("*"), "explain.framework_id"),
            (Some("f"), Some("a//b"), "explain.role: "),
            (None, Some(""), "explain.role: "),
        ];
        for (framework_id, role, expected) in cases {
            let error = ExplainQuery::new(framework_id, role, &CALL_FIELD_NAMES).unwrap_err();
            assert_eq!(error.status, StatusCode::BAD_REQUEST);
            assert!(error.message.contains(expected), "{}", error.message);
        }
        let error = ExplainQuery::new(None, Some("a b"), &QUERY_FIELD_NAMES).unwrap_err();
        assert!(error.message.starts_with("role: "), "{}", error.message);
        assert!(ExplainQuery::new(Some("f"), Some("a/b"), &CALL_FIELD_NAMES).is_ok());
        assert!(ExplainQuery::new(None, Some("*"), &QUERY_FIELD_NAMES).is_ok());
    }
}
