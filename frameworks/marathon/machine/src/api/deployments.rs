//! Handlers for `/v2/deployments`: active deployments.

use super::{
    error::ErrorResponse,
    request::{HandlerResult, RequestContext, render_deployment},
    response::{self, ApiResponse, LazySeq, SingleKey},
    serialize::{app_instances, readiness_results},
    types::{ActionJson, DeploymentJson, StepJson},
};
use crate::{
    Deployment, PathId, State,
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

impl<'a> DeploymentJson<'a> {
    fn new(state: &'a State, deployment: &'a Deployment) -> DeploymentJson<'a> {
        let current = deployment.steps.get(deployment.current_step);
        let actions = current.into_iter().flat_map(|it| &it.actions);
        let affected = |is_pod| {
            let actions = deployment.steps.iter().flat_map(|it| &it.actions);
            let actions = actions.filter(|it| it.is_pod == is_pod);
            let ids: BTreeSet<&PathId> = actions.map(|action| &action.app).collect();
            ids.into_iter().map(|id| id.as_str().into()).collect()
        };
        DeploymentJson {
            id: deployment.id.to_string(),
            version: deployment.version,
            affected_apps: affected(false),
            affected_pods: affected(true),
            steps: deployment.steps.iter().map(StepJson::new).collect(),
            current_actions: actions
                .map(|action| ActionJson::with_readiness(state, action))
                .collect(),
            current_step: (deployment.current_step + 1).min(deployment.steps.len()),
            total_steps: deployment.steps.len(),
        }
    }
}

impl<'a> StepJson<'a> {
    pub(super) fn new(step: &'a DeploymentStep) -> StepJson<'a> {
        StepJson {
            actions: step.actions.iter().map(ActionJson::new).collect(),
        }
    }
}

impl<'a> ActionJson<'a> {
    fn new(action: &'a DeploymentAction) -> ActionJson<'a> {
        let id = Some(action.app.as_str().into());
        let (name, app, pod) = if action.is_pod {
            (action.kind.pod_name(), None, id)
        } else {
            (action.kind.name(), id, None)
        };
        ActionJson {
            action: name.into(),
            app,
            pod,
            readiness_check_results: None,
        }
    }

    fn with_readiness(state: &'a State, action: &'a DeploymentAction) -> ActionJson<'a> {
        let app = state.apps.get(&action.app);
        let results =
            app.map(|app| readiness_results(app, app_instances(state, &app.id)).collect());
        ActionJson {
            readiness_check_results: Some(results.unwrap_or_default()),
            ..ActionJson::new(action)
        }
    }
}

impl Serialize for DeploymentStep {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        StepJson::new(self).serialize(serializer)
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
    pub(super) fn pod_name(self) -> &'static str {
        match self {
            ActionKind::Start => "StartPod",
            ActionKind::Scale => "ScalePod",
            ActionKind::Restart => "RestartPod",
            ActionKind::Stop => "StopPod",
        }
    }
}
