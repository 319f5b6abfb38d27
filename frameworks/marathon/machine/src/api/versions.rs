//! Handlers for the version history of apps.

use super::{
    apps::only_apps,
    error::ErrorResponse,
    request::{HandlerResult, RequestContext},
    response,
    types::VersionListJson,
};
use crate::Version;

/// Parses the `{version}` path parameter.
///
/// # Errors
/// 422 if it is not a timestamp.
pub(super) fn parse_version(ctx: &RequestContext<'_>) -> Result<Version, ErrorResponse> {
    let version = ctx.path_param.parse::<Version>();
    version.map_err(|error| ErrorResponse::unprocessable(error.to_string()))
}

/// Lists an app's versions, newest first.
pub(super) fn list(ctx: &RequestContext<'_>) -> HandlerResult {
    let app = ctx.app()?;
    let history = ctx.view.state.history.apps.get(&app.id);
    let apps = only_apps(history.into_iter().flat_map(|it| it.values().rev()));
    let versions = apps.map(|app| app.version).collect();
    Ok(response::ok(&VersionListJson { versions }).into())
}

pub(super) fn get(ctx: &RequestContext<'_>) -> HandlerResult {
    let version = parse_version(ctx)?;
    let history = ctx.view.state.history.apps.get(&ctx.id);
    match history
        .and_then(|it| it.get(&version))
        .filter(|it| !it.is_pod())
    {
        Some(app) => Ok(response::ok(&**app).into()),
        None => Err(ErrorResponse::not_found(format!(
            "App '{}' does not exist in version {version}",
            ctx.id
        ))),
    }
}
