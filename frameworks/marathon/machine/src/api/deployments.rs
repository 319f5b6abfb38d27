//! `/v2/deployments`: changes on their way.

use super::{
    response::{self, Answer, Each, Text, Under},
    request::{Call, Outcome, deployed},
    error::Error,
    serialize::{Readiness, instances, readiness},
};
use crate::{
    Deployment, DeploymentId, PathId, State, Version,
    command::{Change, Reply},
    deployment::{Action, ActionKind, Step},
};
use http::StatusCode;
use serde::{Serialize, Serializer};
use std::collections::BTreeSet;

pub(super) fn list(call: &Call<'_>) -> Outcome {
    let state = &call.view.state;
    let deployments = || state.deployments.values().map(|it| Info::new(state, it));
    Ok(response::ok(&Each(deployments)).into())
}

/// Goes back to what was before; with `force` it only stops where it is.
pub(super) fn cancel(call: &Call<'_>) -> Outcome {
    let wanted = call.id.as_str().trim_start_matches('/');
    let mut ids = call.view.state.deployments.keys();
    let Some(id) = ids.find(|it| it.to_string().eq_ignore_ascii_case(wanted)) else {
        let what = format!("DeploymentPlan {wanted} does not exist");
        return Err(Error::absent(what));
    };
    call.ask(Change::Cancel(*id), |reply| match reply {
        Reply::Deploys { .. } => deployed(reply),
        _ => response::empty(StatusCode::ACCEPTED),
    })
}

/// What a dry run answers.
pub(super) fn plan(steps: &[Step]) -> Answer {
    response::ok(&Under("steps", steps))
}

/// A deployment as lists show it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Info<'a> {
    id: Text<DeploymentId>,
    version: Version,
    affected_apps: BTreeSet<&'a PathId>,
    affected_pods: [(); 0],
    steps: &'a [Step],
    current_actions: Vec<Current<'a>>,
    /// From 1.
    current_step: usize,
    total_steps: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Current<'a> {
    #[serde(flatten)]
    action: &'a Action,
    readiness_check_results: Vec<Readiness<'a>>,
}

impl<'a> Info<'a> {
    fn new(state: &'a State, deployment: &'a Deployment) -> Info<'a> {
        let current = deployment.steps.get(deployment.current);
        let actions = current.into_iter().flat_map(|it| &it.actions);
        Info {
            id: Text(deployment.id),
            version: deployment.version,
            affected_apps: deployment.affected(),
            affected_pods: [],
            steps: &deployment.steps,
            current_actions: actions.map(|it| Current::new(state, it)).collect(),
            current_step: (deployment.current + 1).min(deployment.steps.len()),
            total_steps: deployment.steps.len(),
        }
    }
}

impl<'a> Current<'a> {
    fn new(state: &'a State, action: &'a Action) -> Current<'a> {
        let app = state.apps.get(&action.app);
        let results = app.map(|app| readiness(app, instances(state, &app.id)).collect());
        Current {
            action,
            readiness_check_results: results.unwrap_or_default(),
        }
    }
}

impl Serialize for Step {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Under("actions", &self.actions).serialize(to)
    }
}

impl Serialize for Action {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map([("action", self.kind.name()), ("app", self.app.as_str())])
    }
}

impl ActionKind {
    /// As clients know it.
    pub fn name(self) -> &'static str {
        match self {
            ActionKind::Start => "StartApplication",
            ActionKind::Scale => "ScaleApplication",
            ActionKind::Restart => "RestartApplication",
            ActionKind::Stop => "StopApplication",
        }
    }
}
