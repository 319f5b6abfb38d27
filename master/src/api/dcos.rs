//! The DC/OS endpoints that its CLI needs besides the gateway's: cluster metadata, capabilities,
//! master addresses and login. Package management and the system APIs are refused.

use crate::api::{
    context::{AppContext, no_leader_response},
    forward::{LeaderOnly, is_forwarded},
};
use axum::response::Response;
use http::{HeaderValue, StatusCode, header, request::Parts};
use serde_json::{Value, json};
use std::sync::Arc;
use tepui_service::{
    auth::Realm::{self, ReadOnly, ReadWrite},
    http::{
        api_error::ApiError,
        body::HttpRejection,
        respond::{self, ResponseOptions},
        routing::{Route, RoutedRequest},
    },
    observability::version,
    security::access::{Authenticator, RouteAccess::Public},
    web_ui::{TOKEN_LOGIN_PATH, handle_token_login, is_ui_request},
};

type Outcome = Result<Response, HttpRejection>;

const CAPABILITIES_TYPE: &str = "application/vnd.dcos.capabilities+json;charset=utf-8;version=v1";
/// The CLI prints the message of a package error only if it has this media type.
const PACKAGE_ERROR_TYPE: &str = "application/vnd.dcos.package.error+json;charset=utf-8;version=v1";

/// Returns the routes of the DC/OS endpoints.
pub(super) fn routes() -> Vec<Route<AppContext>> {
    vec![
        Route::call(
            "acs/api/v1/auth/login",
            Public,
            handle_token_login::<AppContext>,
        ),
        get("acs/api/v1/auth/providers", &[], login_providers),
        get("capabilities", &[ReadOnly], capabilities),
        get("dcos-metadata/dcos-version.json", &[], dcos_version),
        get("mesos_dns/v1/hosts", &[ReadOnly], hosts),
        get("metadata", &[ReadOnly], metadata),
        Route::call("package", Public, refuse_package),
        // The CLI asks for a password only if this path requires one.
        get(
            "pkgpanda/active.buildinfo.full.json",
            &[ReadOnly, ReadWrite],
            |_, request| Ok(json_response(request, &json!({}))),
        ),
        Route::call("system/health", Public, refuse_system_api),
        Route::call("system/v1", Public, refuse_system_api),
    ]
}

/// Creates a GET route that authenticates in `realms` itself, to add the DC/OS challenge to a 401.
fn get(
    path: &'static str,
    realms: &'static [Realm],
    handler: fn(&AppContext, &RoutedRequest) -> Outcome,
) -> Route<AppContext> {
    Route::call(
        path,
        Public,
        move |app: Arc<AppContext>, request: RoutedRequest| async move {
            for realm in realms {
                app.admit(*realm, &request.parts.headers)
                    .map_err(add_token_challenge)?;
            }
            respond::check_method(&request.parts.method, "GET")?;
            handler(&app, &request)
        },
    )
}

/// Puts the `acsjwt` challenge before the Basic one, because the CLI recognizes only the first.
fn add_token_challenge(mut rejection: HttpRejection) -> HttpRejection {
    let headers = rejection.headers_mut();
    if let Some(basic) = headers.remove(header::WWW_AUTHENTICATE) {
        headers.append(header::WWW_AUTHENTICATE, HeaderValue::from_static("acsjwt"));
        headers.append(header::WWW_AUTHENTICATE, basic);
    }
    rejection
}

fn json_response(request: &RoutedRequest, value: &Value) -> Response {
    ResponseOptions::from_request(&request.parts).json(value.to_string())
}

fn cluster_id(app: &AppContext) -> Option<&str> {
    let member = app.peers.local_member.get()?;
    Some(&member.identity.cluster_id)
}

/// Returns the name to report for a cluster without `--cluster`, on DC/OS paths only:
/// `dcos cluster setup` fails if `/mesos/state-summary` has none.
pub(super) fn default_cluster_name(app: &AppContext, parts: &Parts) -> Option<String> {
    // A follower forwards this endpoint only below `/mesos/`, and for the web UI.
    let is_dcos_path = parts.extensions.get::<LeaderOnly>().is_some()
        || is_forwarded(parts) && !is_ui_request(&parts.headers);
    let id = cluster_id(app).filter(|_| is_dcos_path);
    id.map(str::to_owned)
}

fn metadata(app: &AppContext, request: &RoutedRequest) -> Outcome {
    let id = cluster_id(app).ok_or_else(|| Box::new(no_leader_response()))?;
    Ok(json_response(request, &json!({ "CLUSTER_ID": id })))
}

fn dcos_version(_: &AppContext, request: &RoutedRequest) -> Outcome {
    Ok(json_response(
        request,
        &json!({ "version": version::TEPUI }),
    ))
}

/// `METRONOME` enables `dcos job`. Without `LOGGING`, the CLI reads logs through the files API.
fn capabilities(_: &AppContext, request: &RoutedRequest) -> Outcome {
    let body = json!({ "capabilities": [{ "name": "METRONOME" }] }).to_string();
    Ok(ResponseOptions::from_request(&request.parts).body(CAPABILITIES_TYPE, body.into()))
}

fn login_providers(app: &AppContext, request: &RoutedRequest) -> Outcome {
    let mut providers = json!({});
    let accounts = app.settings.authenticator.current();
    if !accounts.credentials().is_empty() || accounts.teams().is_some() {
        providers["dcos-users"] = json!({
            "authentication-type": "dcos-uid-password",
            "client-method": "dcos-usercredential-post-receive-authtoken",
            "description": "The accounts of the masters",
            "config": { "start_flow_url": TOKEN_LOGIN_PATH },
        });
    }
    Ok(json_response(request, &providers))
}

/// Lists the masters or the leader in the format of Mesos-DNS. `ip` is the host that a master
/// advertises, even if that is a name: the CLI finds the leader by comparing it with `hostname` in
/// `/state`.
fn hosts(app: &AppContext, request: &RoutedRequest) -> Outcome {
    let name = request.subpath.trim_end_matches('.');
    let addresses = match name {
        "master.mesos" => app.leadership.borrow().masters.clone(),
        "leader.mesos" => vec![app.leader().ok_or_else(|| Box::new(no_leader_response()))?],
        _ => {
            return Err(unsupported(
                "only master.mesos and leader.mesos can be looked up here; query `tepui dns` for other names",
            ));
        }
    };
    let records = addresses.iter().map(|address| {
        let host = address.rsplit_once(':').map_or(address.as_str(), |it| it.0);
        json!({ "host": format!("{name}."), "ip": host.trim_matches(['[', ']']) })
    });
    Ok(json_response(request, &records.collect()))
}

/// Returns a 422, the only status for which every command of the CLI prints the body.
fn unsupported(message: &str) -> HttpRejection {
    ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, message).into()
}

async fn refuse_system_api(_: Arc<AppContext>, _: RoutedRequest) -> Outcome {
    Err(unsupported(
        "Tepui has no DC/OS metrics, components or diagnostics; use the web console at /ui/, or \
         the Prometheus metrics of the masters and agents",
    ))
}

async fn refuse_package(_: Arc<AppContext>, request: RoutedRequest) -> Outcome {
    let message = "Tepui has no package manager. Deploy the package's Marathon app with \
         `dcos marathon app add`.";
    let body = json!({ "type": "Unsupported", "message": message }).to_string();
    let mut response =
        ResponseOptions::from_request(&request.parts).body(PACKAGE_ERROR_TYPE, body.into());
    *response.status_mut() = StatusCode::NOT_IMPLEMENTED;
    Ok(response)
}
