//! Decides when the archive answers a request for a task's output or results in place of its agent.

use super::{current, logs, results, unavailable};
use crate::api::context::AppContext;
use axum::{body::Body, response::Response};
use http::{HeaderValue, StatusCode, header};
use tepui_master_machine::{AgentCondition, model::AgentId};
use tepui_service::{
    http::{body::HttpRejection, respond, routing::query_param},
    security::access::ClientIdentity,
    tunnel::percent_encode,
};
use tepui_state::is_terminal;
use tepui_workload::results::{LIST_ROUTE, TAR_ROUTE};

pub(in crate::api) const DOWNLOAD_ROUTE: &str = "files/download";

/// A GET request for an agent's route.
#[derive(Clone, Copy)]
pub(in crate::api) struct Read<'a> {
    pub app: &'a AppContext,
    pub client: &'a ClientIdentity,
    pub agent: &'a AgentId,
    pub path: &'a str,
    pub query: Option<&'a str>,
}

/// What has become of a task's sandbox.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sandbox {
    /// Its agent may come back with more output.
    Away,
    Gone,
}

/// Returns a response with bytes that a task has written.
pub(super) fn binary_response(body: Body) -> Response {
    let mut response = Response::new(body);
    let content_type = HeaderValue::from_static("application/octet-stream");
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}

/// Turns the query of [`DOWNLOAD_ROUTE`] into one for a task's output, if its path is that of a log.
pub(in crate::api) fn log_download_query(query: Option<&str>) -> Option<String> {
    let path = query_param(query, "path")?;
    let names = Vec::from_iter(path.trim_start_matches('/').split('/').map(percent_encode));
    match Vec::from_iter(names.iter().map(String::as_str))[..] {
        [
            "frameworks",
            framework,
            "executors",
            executor,
            "runs",
            "latest",
            stream @ ("stdout" | "stderr"),
        ] => Some(format!(
            "framework={framework}&executor={executor}&stream={stream}"
        )),
        _ => None,
    }
}

impl Read<'_> {
    /// Returns a parameter that is not empty.
    pub(super) fn param(&self, name: &str) -> Option<String> {
        query_param(self.query, name).filter(|value| !value.is_empty())
    }

    /// Returns `None` if the agent is to be asked.
    pub(in crate::api) async fn for_absent_agent(self) -> Result<Option<Response>, HttpRejection> {
        if current(self.app).is_none() {
            return Ok(None);
        }
        let view = self.app.snapshot().await?;
        if view
            .state()
            .agent(self.agent)
            .is_none_or(|agent| agent.is_given_up())
        {
            let missing = || {
                respond::text(
                    StatusCode::NOT_FOUND,
                    "neither an agent nor the archive has that\n",
                )
            };
            return Ok(Some(
                self.answer(Sandbox::Gone).await?.unwrap_or_else(missing),
            ));
        }
        let is_silent = view
            .agent_conditions(self.agent)
            .has(AgentCondition::Silent);
        if is_silent || !self.app.agent_relay.is_connected(self.agent) {
            return self.answer(Sandbox::Away).await;
        }
        Ok(None)
    }

    /// For a request that the agent has answered with 404. So it does until a new task has a sandbox,
    /// whose readers must not wait for the archive.
    pub(in crate::api) async fn for_deleted_sandbox(
        self,
    ) -> Result<Option<Response>, HttpRejection> {
        let (Some(executor), Some(_)) = (self.param("executor"), current(self.app)) else {
            return Ok(None);
        };
        let view = self.app.snapshot().await?;
        let is_live = view
            .state()
            .tasks_of_agent(self.agent)
            .any(|(_, id, task)| {
                (id.as_str() == executor || task.executor_id() == executor)
                    && !is_terminal(task.state)
            });
        if is_live {
            return Ok(None);
        }
        self.answer(Sandbox::Gone).await
    }

    async fn answer(self, sandbox: Sandbox) -> Result<Option<Response>, HttpRejection> {
        let Some(archive) = current(self.app) else {
            return Ok(None);
        };
        let slot = self.app.reader_slot(self.client.principal.as_ref())?;
        match self.path {
            LIST_ROUTE => results::list(&archive, self).await,
            TAR_ROUTE => results::tar(&archive, self, slot).await,
            _ => match logs::find(&archive, self).await.map_err(unavailable)? {
                Some(log) if self.path == DOWNLOAD_ROUTE => {
                    Ok(Some(logs::download(log, self, slot)?))
                }
                Some(log) => logs::answer(&log, self, sandbox).await,
                None => Ok(None),
            },
        }
    }
}
