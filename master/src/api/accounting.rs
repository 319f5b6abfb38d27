//! Handler of `/tepui/v1/accounting`: the resource hours that were allocated in a range of days.

use crate::api::{
    context::AppContext,
    listing::{current_view, mark_if_stale},
};
use axum::response::Response;
use std::sync::Arc;
use tepui_master_machine::model::time::WallTime;
use tepui_master_query::accounting::UsageQuery;
use tepui_service::{
    http::{
        api_error::ApiError,
        body::HttpRejection,
        common_endpoints::run_blocking,
        respond::{self, ResponseOptions},
        routing::RoutedRequest,
    },
    observability::system,
};
use tepui_state::MASTER_VARIABLES_VERSION;

/// Handles `GET /tepui/v1/accounting`.
pub(crate) async fn handle(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, client, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    let (view, is_stale) = current_view(&app).await?;
    let (options, approver) = (ResponseOptions::from_request(&parts), app.approver(&client));
    let now = WallTime(system::now());
    let render = move || {
        let version = view.state().cluster_version();
        if version < MASTER_VARIABLES_VERSION {
            return Err(format!(
                "accounting needs cluster version {MASTER_VARIABLES_VERSION}, and the cluster is at \
                 version {version}: upgrade all masters, then run `tepui master upgrade`"
            ));
        }
        let query = UsageQuery::parse(parts.uri.query().unwrap_or_default(), now)?;
        let report = query.render(view.state(), &approver)?;
        Ok(if query.is_csv {
            options.body("text/csv; charset=utf-8", report.into())
        } else {
            options.json(report)
        })
    };
    let response = run_blocking(render).await.map_err(ApiError::bad_request)?;
    Ok(mark_if_stale(response, is_stale))
}
