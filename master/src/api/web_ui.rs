//! The master's web UI: its static assets, and the actions that its users may perform.

use crate::api::{context::AppContext, operator};
use http::{HeaderMap, request::Parts};
use include_dir::{Dir, include_dir};
use serde_json::{Map, Value};
use std::sync::LazyLock;
use tepui_master_machine::model::wire::master::call::Type;
use tepui_service::{
    auth::{
        Realm,
        acls::{Action, EnforcedBy},
    },
    http::api_error::ApiError,
    security::accounts,
    web_ui::{
        EmbeddedAssets, SessionCookies, WebUiInfo, WebUiService, check_writable, is_mutating,
    },
};

static DIST_DIR: Dir = include_dir!("$CARGO_MANIFEST_DIR/../web/dist/cluster");
static ASSETS: LazyLock<EmbeddedAssets> = LazyLock::new(|| {
    let page = include_str!("../../../web/dist/cluster/index.html");
    EmbeddedAssets::new(&DIST_DIR, page)
});

impl WebUiService for AppContext {
    fn assets(&self) -> &'static EmbeddedAssets {
        &ASSETS
    }

    fn ui_info(&self) -> WebUiInfo<'_> {
        let settings = &self.settings;
        let authenticator = settings.authenticator.current();
        let requires_auth = |realm| authenticator.requires(realm);
        let is_protected = requires_auth(Realm::ReadWrite) && requires_auth(Realm::Frameworks);
        let membership = self.peers.local_member.get();
        WebUiInfo {
            cluster: settings.flags.cluster.as_deref(),
            session_scope: membership.map(|it| it.identity.cluster_id.as_str()),
            is_readonly: settings.flags.webui_readonly,
            is_unauthenticated: !(settings.listen.ip().is_loopback() || is_protected),
            is_tls: settings.tls.is_some(),
        }
    }

    fn cookies(&self) -> &SessionCookies {
        &self.cookies
    }

    /// Returns, for each ACL action that the master enforces, whether the client may perform it on
    /// at least one object.
    fn permitted_actions(&self, headers: &HeaderMap) -> Map<String, Value> {
        let authenticator = self.settings.authenticator.current();
        let authorizer = self.settings.authorizer.current();
        let is_permitted = |action: Action| {
            let realm = realm_for_action(action);
            let authenticated = accounts::authenticate(&authenticator, realm, headers);
            let is_enabled = realm == Realm::ReadOnly || !self.settings.flags.webui_readonly;
            is_enabled
                && authenticated
                    .is_ok_and(|it| authorizer.is_authorized_for_any(it.as_ref(), action))
        };
        let actions = Action::ALL
            .iter()
            .filter(|it| it.row().enforced_by != EnforcedBy::Agent);
        actions
            .map(|it| (it.row().key.to_owned(), is_permitted(*it).into()))
            .collect()
    }
}

/// Returns the authentication realm of the endpoints that perform an action.
fn realm_for_action(action: Action) -> Realm {
    match action {
        Action::RegisterFrameworks
        | Action::RunTasks
        | Action::UseSecrets
        | Action::UseVariables => Realm::Frameworks,
        Action::AccessMesosLogs | Action::AccessSandboxes => Realm::ReadOnly,
        _ if ["view_", "get_"]
            .iter()
            .any(|it| action.row().key.starts_with(it)) =>
        {
            Realm::ReadOnly
        }
        _ => Realm::ReadWrite,
    }
}

/// Checks that a mutating request from the web UI is allowed.
///
/// # Errors
/// 403 if `--webui_readonly` is set.
pub(crate) fn check_request_allowed(
    app: &AppContext,
    path: &str,
    parts: &Parts,
) -> Result<(), ApiError> {
    // Operator API reads are POST requests too, so `check_call_allowed` decides by call type.
    let is_exempt =
        matches!(path, "api/v1" | "tepui/v1/session") || path.starts_with("tepui/v1/sso/");
    if is_mutating(&parts.method) && !is_exempt {
        check_writable(app, &parts.headers)
    } else {
        Ok(())
    }
}

/// Checks that an operator API call from the web UI is allowed.
///
/// # Errors
/// 403 if the call is a write and `--webui_readonly` is set.
pub(crate) fn check_call_allowed(
    app: &AppContext,
    headers: &HeaderMap,
    kind: Type,
) -> Result<(), ApiError> {
    if operator::is_read_only(kind) {
        Ok(())
    } else {
        check_writable(app, headers)
    }
}
