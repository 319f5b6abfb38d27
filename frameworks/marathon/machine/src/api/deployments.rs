//! Handlers for `/v2/deployments`: active deployments.

use super::{
    error::ErrorResponse,
    request::{HandlerResult, RequestContext, render_deployment},
    response::{self, ApiResponse, AsString, LazySeq, SingleKey},
    serialize::{ReadinessResultJson, app_instances, readiness_results},
};
use crate::{
    Deployment, DeploymentId, PathId, State, Version,
    command::{CommandReply, RequestedChange},
    deployment::{ActionKind, DeploymentAction, DeploymentStep},
};
use http::StatusCode;
use serde::{Serialize, Serializer};
use std::collections::BTreeSet;

pub(super) fn list(ctx: &RequestContext<'_>) -> HandlerResult {
    let state = &ctx.view.state;
    let deployments = || {
        state
            .deployments
            .values()
            .map(|it| DeploymentJson::new(state, it))
    };
    Ok(response::ok(&LazySeq(deployments)).into())
}

/// Rolls a deployment back. With `force`, stops it without a rollback.
pub(super) fn cancel(ctx: &RequestContext<'_>) -> HandlerResult {
    let requested_id = ctx.id.as_str().trim_start_matches('/');
    let mut ids = ctx.view.state.deployments.keys();
    let Some(id) = ids.find(|it| it.to_string().eq_ignore_ascii_case(requested_id)) else {
        let message = format!("DeploymentPlan {requested_id} does not exist");
        return Err(ErrorResponse::not_found(message));
    };
    ctx.submit(
        RequestedChange::CancelDeployment(*id),
        |reply| match reply {
            CommandReply::DeploymentStarted { .. } => render_deployment(reply),
            _ => response::empty(StatusCode::ACCEPTED),
        },
    )
}

/// Renders the response to a dry run.
pub(super) fn render_plan(steps: &[DeploymentStep]) -> ApiResponse {
    response::ok(&SingleKey("steps", steps))
}

/// A deployment as listed by `/v2/deployments`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DeploymentJson<'a> {
    id: AsString<DeploymentId>,
    version: Version,
    affected_apps: BTreeSet<&'a PathId>,
    affected_pods: BTreeSet<&'a PathId>,
    steps: &'a [DeploymentStep],
    current_actions: Vec<CurrentActionJson<'a>>,
    /// Counted from 1.
    current_step: usize,
    total_steps: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CurrentActionJson<'a> {
    #[serde(flatten)]
    action: &'a DeploymentAction,
    readiness_check_results: Vec<ReadinessResultJson<'a>>,
}

impl<'a> DeploymentJson<'a> {
    fn new(state: &'a State, deployment: &'a Deployment) -> DeploymentJson<'a> {
        let current = deployment.steps.get(deployment.current_step);
        let actions = current.into_iter().flat_map(|it| &it.actions);
        let affected = |is_pod| {
            let actions = deployment.steps.iter().flat_map(|it| &it.actions);
            let actions = actions.filter(|it| it.is_pod == is_pod);
            actions.map(|it| &it.app).collect()
        };
        DeploymentJson {
            id: AsString(deployment.id),
            version: deployment.version,
            affected_apps: affected(false),
            affected_pods: affected(true),
            steps: &deployment.steps,
            current_actions: actions
                .map(|it| CurrentActionJson::new(state, it))
                .collect(),
            current_step: (deployment.current_step + 1).min(deployment.steps.len()),
            total_steps: deployment.steps.len(),
        }
    }
}

impl<'a> CurrentActionJson<'a> {
    fn new(state: &'a State, action: &'a DeploymentAction) -> CurrentActionJson<'a> {
        let app = state.apps.get(&action.app);
        let results =
            app.map(|app| readiness_results(app, app_instances(state, &app.id)).collect());
        CurrentActionJson {
            action,
            readiness_check_results: results.unwrap_or_default(),
        }
    }
}

impl Serialize for DeploymentStep {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        SingleKey("actions", &self.actions).serialize(serializer)
    }
}

impl Serialize for DeploymentAction {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (name, key) = match self.is_pod {
            true => (self.kind.pod_name(), "pod"),
            false => (self.kind.name(), "app"),
        };
        serializer.collect_map([("action", name), (key, self.app.as_str())])
    }
}

impl ActionKind {
    /// Returns the action's name in Marathon's API.
    pub fn name(self) -> &'static str {
        match self {
            ActionKind::Start => "StartApplication",
            ActionKind::Scale => "ScaleApplication",
            ActionKind::Restart => "RestartApplication",
            ActionKind::Stop => "StopApplication",
        }
    }

    /// Returns the name of the action on a pod.
    fn pod_name(self) -> &'static str {
        match self {
            ActionKind::Start => "StartPod",
            ActionKind::Scale => "ScalePod",
            ActionKind::Restart => "RestartPod",
            ActionKind::Stop => "StopPod",
        }
    }
}
