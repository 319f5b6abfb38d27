//! `/tepui/v1/agents/ID/PATH`: what an agent has at PATH, for those who cannot reach it.
//!
//! The agent answers as it would at its own port, to whom the master names. Its rules may be
//! other than those here, so both must permit it: a sandbox belongs to who its task runs as.

use crate::{
    api::context::App,
    view::{
        View,
        authorization::{names_executor, user_of_command, user_of_framework, user_of_task},
    },
};
use axum::response::Response;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use std::sync::Arc;
use tepui_master_machine::model::{AgentId, FrameworkId};
use tepui_server::{
    access::{Client, permit, permit_all, refuse},
    accounts,
    auth::{Realm, acls::Action, users::effective},
    body::Refusal,
    api_error::Failure,
    proto::tepui::agent::v1::{Fetch, Header},
    respond,
    routing::{Request, parameter},
};

/// What of a request the agent gets to see.
const ASKED: [HeaderName; 3] = [header::ACCEPT, header::ACCEPT_ENCODING, header::RANGE];
/// What of its answer the reader does; all that begin with `tepui-` besides.
const ANSWERED: [HeaderName; 6] = [
    header::CONTENT_TYPE,
    header::CONTENT_LENGTH,
    header::CONTENT_ENCODING,
    header::CONTENT_DISPOSITION,
    header::CONTENT_RANGE,
    header::CACHE_CONTROL,
];

/// Types of which a browser runs nothing.
const PLAIN: [&str; 3] = ["application/json", "application/octet-stream", "text/plain"];

/// Names the agent whose answer this is, and not its master's: a 404 may be either's.
const FROM: HeaderName = HeaderName::from_static("tepui-agent");

/// What a path of an agent shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shown {
    File,
    Output,
    Containers,
    Flags,
    Metrics,
    /// Frameworks, tasks and executors of everybody.
    State,
}

/// What can be read so: nothing else is passed on.
const SHOWN: [(&str, Shown); 12] = [
    ("containers", Shown::Containers),
    ("files/browse", Shown::File),
    ("files/download", Shown::File),
    ("files/read", Shown::File),
    ("flags", Shown::Flags),
    ("metrics/snapshot", Shown::Metrics),
    ("monitor/statistics", Shown::Containers),
    ("state", Shown::State),
    ("tepui/v1/output", Shown::Output),
    ("tepui/v1/output/at", Shown::Output),
    ("tepui/v1/output/search", Shown::Output),
    ("tepui/v1/runs", Shown::Output),
];

/// Passes a read on to an agent.
pub(crate) async fn read(app: Arc<App>, request: Request) -> Result<Response, Refusal> {
    let Request {
        parts,
        rest,
        client,
        ..
    } = request;
    app.elsewhere(&parts).await?;
    respond::check_method(&parts.method, "GET")?;
    let (id, path) = rest.split_once('/').unwrap_or((&rest, ""));
    let Some((_, what)) = SHOWN.iter().find(|(it, _)| *it == path) else {
        let paths = SHOWN.map(|(it, _)| it).join(", ");
        let text = format!("expected /tepui/v1/agents/ID/PATH, where PATH is one of {paths}\n");
        return Err(Failure::new(StatusCode::NOT_FOUND, text).into());
    };
    let query = parts.uri.query();
    check(&app, &client, path, *what, query).await?;
    // Reading may need no account here, and one there.
    let authority = app.settings.authority.now();
    let shown = || accounts::admit(&authority, Realm::ReadWrite, &parts.headers);
    let reader = client.principal.or_else(|| shown().ok().flatten());
    let headers = ASKED.iter().filter_map(|name| {
        Some(Header {
            name: name.to_string(),
            value: parts.headers.get(name)?.to_str().ok()?.to_owned(),
        })
    });
    let fetch = Fetch {
        path: match query {
            Some(query) => format!("/{path}?{query}"),
            None => format!("/{path}"),
        },
        principal: reader.map_or(String::new(), |it| it.to_string()),
        headers: headers.collect(),
        ..Fetch::default()
    };
    let agent = AgentId::from(id);
    let answer = app.relay.ask(&app.destinations, &agent, fetch).await?;
    let head = answer.head.clone();
    let mut response = Response::new(answer.into_body());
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
            && (ANSWERED.contains(&name) || name.as_str().starts_with("tepui-"))
        {
            response.headers_mut().insert(name, value);
        }
    }
    contain(response.headers_mut());

    if let Ok(id) = HeaderValue::try_from(id) {
        response.headers_mut().insert(FROM, id);
    }
    Ok(response)
}

/// Has a browser save what it might run otherwise: here it would do so in the master's name, and the content
/// may be a task's.
fn contain(headers: &mut HeaderMap) {
    let kind = headers.get(header::CONTENT_TYPE);
    let kind = kind.and_then(|it| it.to_str().ok()).unwrap_or_default();
    let kind = kind.split(';').next().unwrap_or_default().trim();
    if !PLAIN.contains(&kind) {
        let bytes = HeaderValue::from_static("application/octet-stream");
        headers.insert(header::CONTENT_TYPE, bytes);
        let save = HeaderValue::from_static("attachment");
        headers.entry(header::CONTENT_DISPOSITION).or_insert(save);
    }
}

/// Whether somebody may read that of an agent.
async fn check(
    app: &App,
    client: &Client,
    path: &str,
    what: Shown,
    query: Option<&str>,
) -> Result<(), Failure> {
    let rules = app.settings.rules.now();
    if rules.show_everything() {
        return Ok(());
    }
    let refuse = |forbidden| {
        let what = format_args!("READ of {path} of an agent");
        refuse(client, what, &forbidden)
    };
    let permit = |action, object: Option<&str>| permit(app, client, action, object).map_err(refuse);
    let permit_all = |action| permit_all(app, client, action).map_err(refuse);
    let (action, object) = match what {
        // What the rules here hide an agent without rules would show.
        Shown::State => {
            permit_all(Action::ViewFrameworks)?;
            permit_all(Action::ViewExecutors)?;
            return permit_all(Action::ViewTasks);
        }
        Shown::Flags => (Action::ViewFlags, None),
        Shown::Metrics => (Action::GetEndpoints, Some("/metrics/snapshot".to_owned())),
        Shown::Containers => (Action::ViewContainers, None),
        Shown::File | Shown::Output => match owner(what, query) {
            None => (Action::AccessMesosLogs, None),
            Some((framework, task)) => {
                let view = app.snapshot().await?;
                let user = user(&view, &framework, &task);
                let row = view.state().framework(&FrameworkId::from(&*framework));
                if let (None, Some(row)) = (&user, row) {
                    // Whose it was is not known any more. What is forbidden to see of the framework's user stays so.
                    let of_framework = user_of_framework(row);
                    permit(Action::AccessSandboxes, Some(effective(&of_framework)))?;
                }
                if user.is_none() {
                    return permit_all(Action::AccessSandboxes);
                }
                (Action::AccessSandboxes, user)
            }
        },
    };
    permit(action, object.as_deref())
}

/// Whose a file is: framework and executor, where a task without one is its own; nothing for what is the
/// agent's.
fn owner(what: Shown, query: Option<&str>) -> Option<(String, String)> {
    if what == Shown::Output {
        return Some((
            parameter(query, "framework")?,
            parameter(query, "executor")?,
        ));
    }
    let path = parameter(query, "path")?;
    let parts: Vec<&str> = path.split('/').filter(|it| !it.is_empty()).collect();
    parts.windows(4).find_map(|it| match it {
        ["frameworks", framework, "executors", task] => {
            Some(((*framework).to_owned(), (*task).to_owned()))
        }
        _ => None,
    })
}

/// As whom a task runs, or ran; nobody for one that is not known.
fn user(view: &View, framework: &str, task: &str) -> Option<String> {
    let id = FrameworkId::from(framework);
    let state = view.state();
    let live = state.tasks_of_framework(&id).map(|(_, row)| row);
    let mut all = live.chain(state.completed_tasks(&id));
    let row = all.find(|it| it.task_id.as_str() == task || it.executor_id() == task)?;
    let info = row.info_payload();
    let own = match !row.executor_id().is_empty() && !names_executor(info) {
        // Of a group the executor alone says it, whose sandbox it is.
        true => {
            let executor = state.executor(&id, &row.agent_id, &row.executor_id().into());
            let executor = executor.filter(|it| it.container_id == row.container_id())?;
            user_of_command(&executor.executor_info_payload)
        }
        false => user_of_task(info),
    };
    let framework = || state.framework(&id).map(|it| user_of_framework(it));
    own.or_else(framework).map(|it| effective(&it).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_browser_would_run_is_saved() {
        for (kind, expected) in [
            ("text/html", "application/octet-stream"),
            ("image/svg+xml", "application/octet-stream"),
            ("text/javascript", "application/octet-stream"),
            ("text/plain; charset=utf-8", "text/plain; charset=utf-8"),
            ("application/json", "application/json"),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
            contain(&mut headers);
            assert_eq!(headers[header::CONTENT_TYPE], expected);
            let saved = headers.contains_key(header::CONTENT_DISPOSITION);
            assert_eq!(saved, kind != expected, "{kind}");
        }
        let mut nothing = HeaderMap::new();
        contain(&mut nothing);
        assert_eq!(nothing[header::CONTENT_DISPOSITION], "attachment");
    }

    #[test]
    fn files_say_whose_they_are() {
        let task = |framework: &str, task: &str| Some((framework.into(), task.into()));
        for (what, query, expected) in [
            (
                Shown::Output,
                "framework=F&executor=web.1&stream=stdout&path=/x",
                task("F", "web.1"),
            ),
            (
                Shown::File,
                "path=/frameworks/F/executors/t/runs/latest/stdout",
                task("F", "t"),
            ),
            (
                Shown::File,
                "framework=own&executor=own&path=//w/slaves/S/frameworks/F/executors/t/runs/c",
                task("F", "t"),
            ),
            (Shown::File, "path=/slave/log", None),
            (Shown::File, "path=/", None),
        ] {
            assert_eq!(owner(what, Some(query)), expected, "{query}");
        }
    }
}
