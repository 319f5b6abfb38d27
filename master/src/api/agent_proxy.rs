//! `/tepui/v1/agents/ID/PATH`: proxies a GET request for PATH to an agent, for clients that cannot
//! reach the agent directly. `GET /slave/ID/PATH` and `GET /agent/ID/PATH` are aliases.
//!
//! The agent responds as it would on its own port to the principal that the master names. Its ACLs
//! may differ from the master's, so both must permit the request. A sandbox is authorized by the
//! user that its task runs as. Once the master has forgotten a job's task, the agent's response says
//! who that was. The [archive](archive::reads) answers for a task whose agent or sandbox is gone.

use crate::api::{agent_call_acls::task_owner, archive, context::AppContext};
use axum::{body::Body, response::Response};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use std::sync::Arc;
use tepui_master_machine::model::{AgentId, FrameworkId};
use tepui_master_query::view::{
    View,
    authorization::{has_executor_info, user_of_command, user_of_framework, user_of_task},
};
use tepui_protocol::link::{AnswerHead, Fetch, Header};
use tepui_service::{
    auth::{
        Realm,
        acls::{Action, Authorizer, Forbidden},
        teams::team_of_unix_user,
        users::effective_user,
    },
    http::{
        api_error::ApiError,
        body::HttpRejection,
        respond,
        routing::{RoutedRequest, percent_decode, query_param},
    },
    security::{
        access::{ClientIdentity, authorize, authorize_all, deny},
        accounts, csrf,
    },
};
use tepui_workload::results;

/// The request headers that are forwarded to the agent.
const FORWARDED_REQUEST_HEADERS: [HeaderName; 3] =
    [header::ACCEPT, header::ACCEPT_ENCODING, header::RANGE];
/// The response headers that are returned to the client, in addition to all `tepui-*` headers.
const FORWARDED_RESPONSE_HEADERS: [HeaderName; 7] = [
    HeaderName::from_static("message-content-type"),
    header::CONTENT_TYPE,
    header::CONTENT_LENGTH,
    header::CONTENT_ENCODING,
    header::CONTENT_DISPOSITION,
    header::CONTENT_RANGE,
    header::CACHE_CONTROL,
];

/// Content types that browsers never execute.
const SAFE_CONTENT_TYPES: [&str; 5] = [
    "application/json",
    "application/recordio",
    "application/x-protobuf",
    "application/octet-stream",
    "text/plain",
];

/// Names the agent that produced the response, so that clients can tell an agent's 404 from the
/// master's.
const AGENT_HEADER: HeaderName = HeaderName::from_static("tepui-agent");

/// The kind of data that an agent endpoint exposes, which determines how it is authorized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AgentEndpointKind {
    File,
    Output,
    /// The results of one task, or of a job's runs.
    Results,
    Containers,
    Flags,
    Metrics,
    /// The agent serves it to every client.
    Public,
    /// The frameworks, tasks and executors of all users.
    State,
}

/// The one proxied endpoint where GET has a side effect: it can block the task.
const READER_PATH: &str = "tepui/v1/output/reader";

/// The allowlist of agent endpoints that are proxied.
const PROXIED_ENDPOINTS: [(&str, AgentEndpointKind); 17] = [
    ("containers", AgentEndpointKind::Containers),
    ("files/browse", AgentEndpointKind::File),
    ("files/download", AgentEndpointKind::File),
    ("files/read", AgentEndpointKind::File),
    ("flags", AgentEndpointKind::Flags),
    ("health", AgentEndpointKind::Public),
    ("metrics/snapshot", AgentEndpointKind::Metrics),
    ("monitor/statistics", AgentEndpointKind::Containers),
    ("state", AgentEndpointKind::State),
    ("tepui/v1/output", AgentEndpointKind::Output),
    ("tepui/v1/output/at", AgentEndpointKind::Output),
    (READER_PATH, AgentEndpointKind::Output),
    ("tepui/v1/output/search", AgentEndpointKind::Output),
    (results::LIST_ROUTE, AgentEndpointKind::Results),
    (results::TAR_ROUTE, AgentEndpointKind::Output),
    ("tepui/v1/runs", AgentEndpointKind::Output),
    ("version", AgentEndpointKind::Public),
];

/// Proxies a GET request to an agent.
pub(crate) async fn handle_proxy(
    app: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest {
        parts,
        subpath,
        client,
        ..
    } = request;
    app.redirect_if_follower(&parts).await?;
    respond::check_method(&parts.method, "GET")?;
    let (id, path) = subpath.split_once('/').unwrap_or((&subpath, ""));
    let Some((_, kind)) = PROXIED_ENDPOINTS.iter().find(|(it, _)| *it == path) else {
        let paths = PROXIED_ENDPOINTS.map(|(it, _)| it).join(", ");
        let message = format!("expected /tepui/v1/agents/ID/PATH, where PATH is one of {paths}\n");
        return Err(ApiError::new(StatusCode::NOT_FOUND, message).into());
    };
    if path == READER_PATH {
        csrf::reject_cross_site_navigation(&parts.headers)?;
    }
    let query = parts.uri.query();
    let agent = AgentId::from(id);
    let log_query = archive::reads::log_download_query(query)
        .filter(|_| path == archive::reads::DOWNLOAD_ROUTE);
    let is_archived = matches!(kind, AgentEndpointKind::Output | AgentEndpointKind::Results)
        && path != READER_PATH
        || log_query.is_some();
    let archived = archive::reads::Read {
        app: &app,
        client: &client,
        agent: &agent,
        path,
        query: log_query.as_deref().or(query),
    };
    // The archive authorizes a read itself.
    if is_archived && let Some(response) = archived.for_absent_agent().await? {
        return Ok(mark_agent(id, response));
    }
    let reject = |forbidden| {
        let kind = format_args!("READ of {path} on an agent");
        deny(&client, kind, &forbidden)
    };
    let unless_owned = match authorize_read(&app, &client, *kind, query).await? {
        Decision::Permitted => None,
        Decision::UnknownOwner(forbidden) if path != READER_PATH => Some(forbidden),
        Decision::UnknownOwner(forbidden) | Decision::Denied(forbidden) => {
            return Err(reject(forbidden).into());
        }
    };
    // The agent may require authentication for reads even if the master does not.
    let authenticator = app.settings.authenticator.current();
    let authenticate_for_write =
        || accounts::authenticate(&authenticator, Realm::ReadWrite, &parts.headers);
    let principal = client
        .principal
        .clone()
        .or_else(|| authenticate_for_write().ok().flatten());
    let headers = FORWARDED_REQUEST_HEADERS.iter().filter_map(|name| {
        Some(Header {
            name: name.to_string(),
            value: parts.headers.get(name)?.to_str().ok()?.to_owned(),
        })
    });
    let slot = app.reader_slot(principal.as_ref())?;
    let fetch = Fetch {
        path: match query {
            Some(query) => format!("/{path}?{query}"),
            None => format!("/{path}"),
        },
        principal: principal.map_or(String::new(), |it| it.to_string()),
        headers: headers.collect(),
        ..Fetch::default()
    };
    let agent_response = app
        .agent_relay
        .request(&app.dispatcher, &agent, fetch, slot)
        .await?;
    let head = agent_response.head.clone();
    if is_archived
        && head.status == 404
        && let Some(response) = archived.for_deleted_sandbox().await?
    {
        return Ok(mark_agent(id, response));
    }
    if let Some(forbidden) = unless_owned {
        authorize_named_owners(&app, &client, &head, forbidden).map_err(reject)?;
    }
    Ok(client_response(id, head, agent_response.into_body()))
}

/// Converts the response of agent `id` into one that is safe to serve from the master's origin.
pub(super) fn client_response(id: &str, head: AnswerHead, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = u16::try_from(head.status)
        .ok()
        .and_then(|it| StatusCode::from_u16(it).ok())
        .unwrap_or(StatusCode::BAD_GATEWAY);
    for Header { name, value } in head.headers {
        let header = (
            HeaderName::try_from(name.as_str()),
            HeaderValue::try_from(value),
        );
        if let (Ok(name), Ok(value)) = header
            && (FORWARDED_RESPONSE_HEADERS.contains(&name) || name.as_str().starts_with("tepui-"))
        {
            response.headers_mut().insert(name, value);
        }
    }
    force_download_if_unsafe(response.headers_mut());
    mark_agent(id, response)
}

fn mark_agent(id: &str, mut response: Response) -> Response {
    if let Ok(id) = HeaderValue::try_from(id) {
        response.headers_mut().insert(AGENT_HEADER, id);
    }
    response
}

/// Makes the browser download content that it might otherwise execute. A task may control the
/// content, and it would run with the master's origin (XSS).
fn force_download_if_unsafe(headers: &mut HeaderMap) {
    let content_type = headers.get(header::CONTENT_TYPE);
    let content_type = content_type
        .and_then(|it| it.to_str().ok())
        .unwrap_or_default();
    let essence = content_type.split(';').next().unwrap_or_default().trim();
    // Of a comma-separated list, browsers use the last type.
    if !SAFE_CONTENT_TYPES.contains(&essence) || content_type.contains(',') {
        let octet_stream = HeaderValue::from_static("application/octet-stream");
        headers.insert(header::CONTENT_TYPE, octet_stream);
        let attachment = HeaderValue::from_static("attachment");
        headers
            .entry(header::CONTENT_DISPOSITION)
            .or_insert(attachment);
    }
}

/// What the master's ACLs say of a read.
enum Decision {
    Permitted,
    Denied(Forbidden),
    /// It is denied, unless the agent names an owner whose sandboxes the client may read.
    UnknownOwner(Forbidden),
}

/// Checks the master's ACLs for a read of an agent endpoint.
async fn authorize_read(
    app: &AppContext,
    client: &ClientIdentity,
    kind: AgentEndpointKind,
    query: Option<&str>,
) -> Result<Decision, ApiError> {
    let authorizer = app.settings.authorizer.current();
    if authorizer.allows_all_reads() {
        return Ok(Decision::Permitted);
    }
    let authorize_object = |action, object: Option<&str>| authorize(app, client, action, object);
    let authorize_every_object = |action| authorize_all(app, client, action);
    let permitted = match (kind, sandbox_owner(kind, query)) {
        // An agent without ACLs would return everything, including what the master's ACLs hide.
        (AgentEndpointKind::State, _) => {
            let actions = [
                Action::ViewFrameworks,
                Action::ViewExecutors,
                Action::ViewTasks,
            ];
            actions.into_iter().try_for_each(authorize_every_object)
        }
        (AgentEndpointKind::Public, _) => Ok(()),
        (AgentEndpointKind::Flags, _) => authorize_object(Action::ViewFlags, None),
        (AgentEndpointKind::Metrics, _) => {
            authorize_object(Action::GetEndpoints, Some("/metrics/snapshot"))
        }
        (AgentEndpointKind::Containers, _) => authorize_object(Action::ViewContainers, None),
        (AgentEndpointKind::Results, None) => {
            let permitted = authorize_every_object(Action::AccessSandboxes);
            return Ok(permitted.map_or_else(Decision::UnknownOwner, |()| Decision::Permitted));
        }
        (_, None) => authorize_object(Action::AccessMesosLogs, None),
        (_, Some((framework, task))) => {
            let view = app.snapshot().await?;
            let member = member_container(kind, query)
                .and_then(|container| member_user(&authorizer, &view, &framework, &container));
            match member.or_else(|| sandbox_user(&authorizer, &view, &framework, &task)) {
                Some(user) => authorize_object(Action::AccessSandboxes, Some(&user)),
                None => {
                    let permitted = authorize_unknown_sandbox(app, client, &view, &framework);
                    if let (Err(forbidden), false) = (&permitted, kind == AgentEndpointKind::File) {
                        return Ok(Decision::UnknownOwner(forbidden.clone()));
                    }
                    permitted
                }
            }
        }
    };
    Ok(permitted.map_or_else(Decision::Denied, |()| Decision::Permitted))
}

/// Authorizes the read of a sandbox whose user is unknown.
fn authorize_unknown_sandbox(
    app: &AppContext,
    client: &ClientIdentity,
    view: &View,
    framework: &str,
) -> Result<(), Forbidden> {
    if let Some(record) = view.state().framework(&FrameworkId::from(framework)) {
        // A client that is denied the framework user's sandboxes is denied this one, too.
        let user = user_of_framework(record);
        authorize(
            app,
            client,
            Action::AccessSandboxes,
            Some(effective_user(&user)),
        )?;
        // All of a team's framework is the team's.
        let has_teams = app.settings.authorizer.current().teams().is_some();
        if has_teams && team_of_unix_user(&user).is_some() {
            return Ok(());
        }
    }
    authorize_all(app, client, Action::AccessSandboxes)
}

/// Authorizes a response by the owners that it names. Without that header, it is `forbidden`.
fn authorize_named_owners(
    app: &AppContext,
    client: &ClientIdentity,
    head: &AnswerHead,
    forbidden: Forbidden,
) -> Result<(), Forbidden> {
    let mut headers = head.headers.iter();
    let named = headers.find(|header| header.name == results::OWNERS_HEADER);
    let mut owners = named.ok_or(forbidden)?.value.split_terminator(',');
    owners.try_for_each(|owner| {
        authorize(
            app,
            client,
            Action::AccessSandboxes,
            Some(&percent_decode(owner)),
        )
    })
}

/// Returns the framework and executor IDs of the sandbox that a request reads. A task without an
/// executor uses its task ID. Returns `None` for the agent's own files.
fn sandbox_owner(kind: AgentEndpointKind, query: Option<&str>) -> Option<(String, String)> {
    if kind != AgentEndpointKind::File {
        return Some((
            query_param(query, "framework")?,
            query_param(query, "executor")?,
        ));
    }
    let path = query_param(query, "path")?;
    let segments: Vec<&str> = path.split('/').filter(|it| !it.is_empty()).collect();
    segments.windows(4).find_map(|it| match it {
        ["frameworks", framework, "executors", task] => {
            Some(((*framework).to_owned(), (*task).to_owned()))
        }
        _ => None,
    })
}

/// Returns the container that a request reads, if it names that of a task in a group.
fn member_container(kind: AgentEndpointKind, query: Option<&str>) -> Option<String> {
    let container = match kind {
        AgentEndpointKind::Output | AgentEndpointKind::Results => query_param(query, "container")?,
        _ => {
            let path = query_param(query, "path").filter(|it| !it.contains(".."))?;
            let segments: Vec<&str> = path.split('/').filter(|it| !it.is_empty()).collect();
            let start = segments
                .windows(3)
                .position(|it| matches!(it, ["frameworks", _, "executors"]))?;
            (*segments.get(start + 5)?).to_owned()
        }
    };
    container.contains('.').then_some(container)
}

fn member_user(
    rules: &Authorizer,
    view: &View,
    framework: &str,
    container: &str,
) -> Option<String> {
    let (id, state) = (FrameworkId::from(framework), view.state());
    let live = state.tasks_of_framework(&id).map(|(_, record)| record);
    let mut tasks = live.chain(state.completed_tasks(&id));
    task_owner(
        rules,
        state,
        tasks.find(|it| it.container_id() == container)?,
    )
}

/// Returns the user that a task or executor runs or ran as, or `None` if it is unknown.
fn sandbox_user(rules: &Authorizer, view: &View, framework: &str, task: &str) -> Option<String> {
    let id = FrameworkId::from(framework);
    let state = view.state();
    let live = state.tasks_of_framework(&id).map(|(_, record)| record);
    let mut tasks = live.chain(state.completed_tasks(&id));
    let record = tasks.find(|it| it.task_id.as_str() == task || it.executor_id() == task)?;
    let info = record.info_payload();
    let explicit_user = if !record.executor_id().is_empty() && !has_executor_info(info) {
        // In a task group, the sandbox belongs to the executor, so only the executor's user counts.
        let executor = state.executor(&id, &record.agent_id, &record.executor_id().into());
        let executor = executor.filter(|it| it.container_id == record.container_id())?;
        user_of_command(&executor.executor_info_payload)
    } else {
        user_of_task(info)
    };
    let framework = || state.framework(&id).map(|it| user_of_framework(it));
    explicit_user
        .or_else(framework)
        .map(|it| rules.owner(effective_user(&it), record.role()).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executable_content_types_are_downloaded() {
        for (content_type, expected) in [
            ("text/html", "application/octet-stream"),
            ("text/plain;,text/html", "application/octet-stream"),
            ("image/svg+xml", "application/octet-stream"),
            ("text/javascript", "application/octet-stream"),
            ("text/plain; charset=utf-8", "text/plain; charset=utf-8"),
            ("application/json", "application/json"),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
            force_download_if_unsafe(&mut headers);
            assert_eq!(headers[header::CONTENT_TYPE], expected);
            let is_attachment = headers.contains_key(header::CONTENT_DISPOSITION);
            assert_eq!(is_attachment, content_type != expected, "{content_type}");
        }
        let mut no_headers = HeaderMap::new();
        force_download_if_unsafe(&mut no_headers);
        assert_eq!(no_headers[header::CONTENT_DISPOSITION], "attachment");
    }

    #[test]
    fn sandbox_owner_is_parsed_from_query() {
        let task = |framework: &str, task: &str| Some((framework.into(), task.into()));
        for (kind, query, expected) in [
            (
                AgentEndpointKind::Output,
                "framework=F&executor=web.1&stream=stdout&path=/x",
                task("F", "web.1"),
            ),
            (
                AgentEndpointKind::File,
                "path=/frameworks/F/executors/t/runs/latest/stdout",
                task("F", "t"),
            ),
            (
                AgentEndpointKind::File,
                "framework=own&executor=own&path=//w/slaves/S/frameworks/F/executors/t/runs/c",
                task("F", "t"),
            ),
            (AgentEndpointKind::File, "path=/slave/log", None),
            (AgentEndpointKind::File, "path=/", None),
        ] {
            assert_eq!(sandbox_owner(kind, Some(query)), expected, "{query}");
        }
    }
}
