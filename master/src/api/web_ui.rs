//! The web interface of a master: its pages, and what who looks at them may do.

use crate::api::{context::App, operator};
use http::{HeaderMap, request::Parts};
use include_dir::{Dir, include_dir};
use serde_json::{Map, Value};
use std::sync::{Arc, LazyLock};
use tepui_master_machine::model::wire::master::call::Type;
use tepui_server::{
    accounts,
    auth::{
        Authority, Realm,
        acls::{Action, Side},
    },
    api_error::Failure,
    web_ui::{About, Cookies, Interface, Pages, changes, check_change},
};

static BUILT: Dir = include_dir!("$CARGO_MANIFEST_DIR/../web/dist/cluster");
static PAGES: LazyLock<Pages> = LazyLock::new(|| {
    let page = include_str!("../../../web/dist/cluster/index.html");
    Pages::new(&BUILT, page)
});

impl Interface for App {
    fn pages(&self) -> &'static Pages {
        &PAGES
    }

    fn about(&self) -> About<'_> {
        let settings = &self.settings;
        let authority = settings.authority.now();
        let asks = |realm| authority.requires(realm);
        let is_closed = asks(Realm::ReadWrite) && asks(Realm::Frameworks);
        let membership = self.peers.membership.get();
        About {
            cluster: settings.flags.cluster.as_deref(),
            id: membership.map(|it| it.identity.cluster_id.as_str()),
            is_readonly: settings.flags.webui_readonly,
            is_open: !(settings.listen.ip().is_loopback() || is_closed),
            is_tls: settings.tls.is_some(),
        }
    }

    fn authority(&self) -> Arc<Authority> {
        self.settings.authority.now()
    }

    fn cookies(&self) -> &Cookies {
        &self.cookies
    }

    /// Every action of the access rules.
    fn permitted(&self, headers: &HeaderMap) -> Map<String, Value> {
        let authority = self.settings.authority.now();
        let rules = self.settings.rules.now();
        let permits = |action: Action| {
            let realm = realm(action);
            let admitted = accounts::admit(&authority, realm, headers);
            let is_open = realm == Realm::ReadOnly || !self.settings.flags.webui_readonly;
            is_open && admitted.is_ok_and(|it| rules.permits_for_some(it.as_ref(), action))
        };
        let actions = Action::ALL.iter().filter(|it| it.row().side != Side::Agent);
        actions
            .map(|it| (it.row().key.to_owned(), permits(*it).into()))
            .collect()
    }
}

/// The realm that an action is asked for in.
fn realm(action: Action) -> Realm {
    match action {
        Action::RegisterFrameworks | Action::RunTasks | Action::UseVariables => Realm::Frameworks,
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

/// Whether the interface may send a request that changes something.
///
/// # Errors
/// 403 when `--webui_readonly` forbids that.
pub(crate) fn check_write(app: &App, path: &str, parts: &Parts) -> Result<(), Failure> {
    // Its calls are all POST: `check_call` knows more.
    let is_free = matches!(path, "api/v1" | "tepui/v1/session");
    match changes(&parts.method) && !is_free {
        true => check_change(app, &parts.headers),
        false => Ok(()),
    }
}

/// The same for an operator's call.
///
/// # Errors
/// As above.
pub(crate) fn check_call(app: &App, headers: &HeaderMap, kind: Type) -> Result<(), Failure> {
    match operator::reads(kind) {
        true => Ok(()),
        false => check_change(app, headers),
    }
}
