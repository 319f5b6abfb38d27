//! `tepui service deployments`: lists and cancels the deployments in progress.

use super::{
    DeploymentOptions,
    client::{Deployment, MarathonClient},
    display,
    wait::{self, Targets},
};
use crate::{
    Context,
    confirm::{self, Impact},
    exit_code::FailureKind,
    ids,
    output::{self, TableColumn},
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tepui_marathon::responses::{ActionKind, DeploymentJson};

/// Subcommands of `tepui service deployments`.
#[derive(Debug, clap::Subcommand)]
pub(super) enum DeploymentsCommand {
    /// List the deployments in progress (the default)
    #[command(visible_alias = "ls")]
    List,
    /// Cancel a deployment and restore the previous definitions
    #[command(mut_arg("force", |it| it.help("Only stop the deployment, and keep the new definitions")))]
    Cancel {
        /// Deployment ID, a unique prefix of it, or a service that it changes
        deployment: String,
        #[command(flatten)]
        change: DeploymentOptions,
    },
}

const COLUMNS: &[TableColumn<Deployment>] = &[
    ("DEPLOYMENT", |row| row.id.clone()),
    ("AGE", |row| output::format_timestamp_age(Some(row.version))),
    ("STEP", |row| {
        format!("{}/{}", row.current_step, row.total_steps)
    }),
    ("SERVICES", |row| affected_services(row).join(",")),
    ("ACTIONS", |row| {
        let actions = row.current_actions.iter().map(display::format_action);
        actions.collect::<Vec<_>>().join(", ")
    }),
];

pub(super) fn affected_services<'a>(deployment: &'a DeploymentJson) -> Vec<&'a str> {
    let apps = deployment.affected_apps.iter();
    apps.chain(&deployment.affected_pods)
        .map(|id| &**id)
        .collect()
}

pub(super) async fn run(
    context: &Context,
    client: &MarathonClient,
    command: Option<DeploymentsCommand>,
) -> Result<()> {
    let deployments = client.fetch_deployments().await?;
    let Some(DeploymentsCommand::Cancel { deployment, change }) = command else {
        let empty_message = "no deployments are in progress";
        return Ok(output::print_table_or(
            context,
            &deployments,
            COLUMNS,
            empty_message,
        )?);
    };
    let deployment = resolve(&deployments, &deployment)?;
    let (id, services) = (
        deployment.id.as_str(),
        affected_services(deployment).join(", "),
    );
    if change.force {
        ensure!(
            !change.wait,
            FailureKind::Usage
                .error("--force starts no rollback, so there is nothing to --wait for")
        );
        confirm::prompt(
            context,
            Impact::Normal,
            &format!("Stop the deployment of {services}?"),
        )?;
        let path = format!("/v2/deployments/{id}");
        client
            .request("DELETE", &path, &change.query(), &Value::Null)
            .await?;
        let message = format!("stopped deployment {id} without a rollback");
        return output::print_result(context, &json!({ "canceled": id }), &message);
    }
    print_released_volumes(client, deployment).await;
    confirm::prompt(
        context,
        Impact::Normal,
        &format!("Roll back the deployment of {services}?"),
    )?;
    let message = format!("canceled deployment {id}; rolling back {services}");
    roll_back(context, client, deployment, &change, &message).await
}

/// Names the volumes of the services that a deployment has created, and that its rollback deletes.
pub(super) async fn print_released_volumes(client: &MarathonClient, deployment: &Deployment) {
    let created = targets(deployment, ActionKind::Start).deleted;
    client.print_released_volumes(&created).await;
}

/// Cancels a deployment. Unlike a new deployment of the old version, this keeps the old instances
/// that are still running.
pub(super) async fn roll_back(
    context: &Context,
    client: &MarathonClient,
    deployment: &Deployment,
    options: &DeploymentOptions,
    message: &str,
) -> Result<()> {
    let id = deployment.id.as_str();
    let path = format!("/v2/deployments/{id}");
    let mut response = client.request("DELETE", &path, &[], &Value::Null).await?;
    response["canceled"] = id.into();
    let targets = Targets {
        is_rollback: true,
        ..targets(deployment, ActionKind::Start)
    };
    wait::finish(context, client, options, targets, response, message).await
}

/// Returns the services of a deployment. Those with the action `deleting` count as deleted.
pub(super) fn targets(deployment: &Deployment, deleting: ActionKind) -> Targets {
    let actions = deployment.steps.iter().flat_map(|step| &step.actions);
    let gone = actions.filter(|action| action.kind() == Some(deleting));
    let gone: Vec<&str> = gone.map(|action| action.service()).collect();
    let services = affected_services(deployment).into_iter().map(str::to_owned);
    let (deleted, running) = services.partition(|it| gone.contains(&it.as_str()));
    Targets {
        running,
        deleted,
        is_rollback: false,
    }
}

/// Finds a deployment by a service that it changes, or else by its ID.
fn resolve<'a>(deployments: &'a [Deployment], name: &str) -> Result<&'a Deployment> {
    let (kind, list_command) = ("deployment", "tepui service deployments");
    let path = format!("/{}", name.trim_matches('/'));
    let changing = |matches: &dyn Fn(&str) -> bool| -> Vec<&str> {
        let found = deployments.iter();
        let found = found.filter(|it| affected_services(it).into_iter().any(matches));
        found.map(|deployment| deployment.id.as_str()).collect()
    };
    let candidates = [
        changing(&|it| it == path),
        changing(&|it| it.ends_with(&path)),
    ];
    let id = match candidates.into_iter().find(|it| !it.is_empty()) {
        Some(found) => ids::require_unique(kind, list_command, name, found)?,
        None => {
            let all = deployments.iter().map(|deployment| deployment.id.as_str());
            ids::resolve_partial(kind, list_command, name, all)?
        }
    };
    let found = deployments.iter().find(|deployment| deployment.id == id);
    found.ok_or_else(|| FailureKind::NotFound.error(format!("deployment {id} not found")))
}
