//! `tepui service apply` and `tepui service create`: deploy the definitions in a file.

use super::{
    DeploymentOptions,
    client::MarathonClient,
    definition, diff, display,
    wait::{self, Targets},
};
use crate::{
    Context,
    commands::volume,
    confirm::{self, Impact},
    exit_code::FailureKind,
    field_errors::FieldErrors,
    output::{self, try_println},
    response::{WithJson, decode},
    spec_file,
};
use anyhow::{Result, ensure};
use serde::Serialize;
use serde_json::{Value, json};
use std::path::PathBuf;
use tepui_marathon::responses::PlanJson;
use tepui_operator_api::text;

/// Deploys any mix of apps, pods and groups as one change. Its dry run returns the changed
/// definitions.
pub(super) const DEFINITIONS_PATH: &str = "/tepui/v1/definitions";

/// Options of `tepui service apply` and `tepui service create`.
#[derive(Debug, clap::Args)]
pub(super) struct FileOptions {
    /// JSON or YAML file with apps, pods or groups in Marathon's format; - for standard input
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,
    /// Update existing services to match the file, as `apply` always does
    #[arg(short, long)]
    pub(super) update: bool,
    /// Print the changes and the deployment plan without applying them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    change: DeploymentOptions,
}

/// What deploying some definitions would change.
pub(crate) struct ServicePlan {
    definitions: Vec<Value>,
    method: &'static str,
    /// The scheduler's dry run.
    plan: WithJson<PlanJson<'static>>,
    changes: Vec<Change>,
}

/// What a plan does to one service or group.
#[derive(Serialize)]
struct Change {
    id: String,
    kind: &'static str,
    action: &'static str,
    /// One line for each changed field.
    fields: Vec<String>,
}

impl ServicePlan {
    /// Has the scheduler validate and compare normalized definitions. With `update`, they may
    /// replace existing ones. Returns `None` for Marathon and for earlier releases.
    pub(crate) async fn new(
        client: &MarathonClient,
        definitions: &[Value],
        update: bool,
    ) -> Result<Option<ServicePlan>> {
        let (method, body) = (if update { "PUT" } else { "POST" }, definitions.into());
        let plan = client.request(method, DEFINITIONS_PATH, &[("dryRun", "true")], &body);
        let plan: WithJson<PlanJson> = match plan.await {
            Err(error) if FailureKind::from_error(&error) == Some(FailureKind::NotFound) => {
                return Ok(None);
            }
            plan => decode(&plan.map_err(|it| FieldErrors::attribute(it, definitions))?)?,
        };
        let plan = ServicePlan {
            definitions: definitions.to_vec(),
            method,
            changes: list_changes(&plan),
            plan,
        };
        plan.warn_of_unknown_dependencies(client).await;
        for warning in definitions
            .iter()
            .flat_map(|definition| super::vip_labels::warnings(definition, ""))
        {
            eprintln!("tepui: warning: {}", crate::output::sanitize(&warning));
        }
        Ok(Some(plan))
    }

    /// The scheduler ignores a dependency that names no service.
    async fn warn_of_unknown_dependencies(&self, client: &MarathonClient) {
        let all = self.definitions.iter();
        let mut unknown = Vec::from_iter(all.flat_map(|it| definition::dependencies(it, "")));
        let names = |dependency: &str, id: &str| {
            let rest = id.strip_prefix(dependency.trim_end_matches('/'));
            rest.is_some_and(|it| it.is_empty() || it.starts_with('/'))
        };
        let Targets {
            running, deleted, ..
        } = self.targets();
        unknown.retain(|it| !running.iter().any(|id| names(&it.1, id)));
        if unknown.is_empty() {
            return;
        }
        let Ok(mut apps) = client.fetch_apps(&[]).await else {
            return;
        };
        apps.retain(|it| !deleted.contains(&it.definition.id));
        unknown.retain(|it| !apps.iter().any(|app| names(&it.1, app.id())));
        for (id, dependency) in unknown {
            eprintln!(
                "tepui: warning: {id}: dependencies: {dependency} is no service or group of \
                 services, so nothing waits for it; to run a command first, use preDeploy"
            );
        }
    }

    /// Names the volumes of the services that the plan deletes.
    pub(crate) async fn print_released_volumes(&self, client: &MarathonClient, is_dry_run: bool) {
        let deleted = self.plan.apps.iter().filter(|app| app.to.is_null());
        let deleted = deleted.filter(|app| definition::has_persistent_volumes(&app.from));
        let ids = Vec::from_iter(deleted.map(|app| app.id.as_str()));
        volume::notice::print(client, &ids, is_dry_run).await;
    }

    pub(crate) fn to_json(&self) -> Value {
        let ServicePlan { changes, plan, .. } = self;
        json!({"changed": !changes.is_empty(), "changes": changes, "steps": plan.json["steps"]})
    }

    /// Prints the plan, for `--dry-run`.
    pub(crate) fn print(&self, context: &Context) -> Result<()> {
        let mut lines = format_changes(&self.changes, true);
        if lines.is_empty() {
            lines.push("no changes".to_owned());
        } else {
            lines.extend(display::format_plan(&self.plan));
        }
        output::print_result(context, &self.to_json(), &lines.join("\n"))
    }

    pub(crate) fn targets(&self) -> Targets {
        let deleted = self.plan.apps.iter().filter(|app| app.to.is_null());
        Targets {
            running: definition::app_ids(&self.definitions),
            deleted: deleted.map(|app| app.id.clone()).collect(),
            is_rollback: false,
        }
    }

    /// Asks before services are deleted.
    pub(crate) async fn confirm(&self, context: &Context, client: &MarathonClient) -> Result<()> {
        let deleted = self.targets().deleted.join(", ");
        if deleted.is_empty() {
            return Ok(());
        }
        self.print_released_volumes(client, false).await;
        let question = format!("Delete {deleted}, which the file does not list?");
        confirm::prompt(context, Impact::Irreversible, &question)
    }

    /// Starts the deployment unless nothing changes, and returns the result for `--json`.
    pub(crate) async fn submit(
        &self,
        context: &Context,
        client: &MarathonClient,
        force: bool,
    ) -> Result<Value> {
        let mut result = self.to_json();
        if self.changes.is_empty() {
            return Ok(result);
        }
        let query = Vec::from_iter(force.then_some(("force", "true")));
        let is_new = self.changes.iter().all(|change| change.action == "create");
        let response = match self.definitions.as_slice() {
            // The response of this endpoint includes the new service.
            [app] if is_new && !definition::is_group(app) && !definition::is_pod(app) => {
                client.request("POST", "/v2/apps", &query, app).await?
            }
            all => (client.request(self.method, DEFINITIONS_PATH, &query, &all.into())).await?,
        };
        for (key, value) in response.as_object().into_iter().flatten() {
            result[key] = value.clone();
        }
        if !context.json && !is_new {
            try_println!("{}", format_changes(&self.changes, false).join("\n"));
        }
        Ok(result)
    }

    /// Describes what was submitted.
    pub(crate) fn message(&self, is_awaited: bool) -> String {
        let subject = subject(&self.definitions);
        if self.changes.is_empty() {
            format!("no changes to {subject}")
        } else {
            deploying_message(&subject, is_awaited)
        }
    }
}

/// Creates the services in the file. With `update`, also replaces existing definitions.
pub(super) async fn run(
    context: &Context,
    client: &MarathonClient,
    options: &FileOptions,
    update: bool,
) -> Result<()> {
    let definitions = definition::normalize(spec_file::read_services(&options.file)?)?;
    let Some(plan) = ServicePlan::new(client, &definitions, update).await? else {
        return run_without_plan(context, client, options, &definitions, update).await;
    };
    if options.dry_run {
        plan.print(context)?;
        plan.print_released_volumes(client, true).await;
        return Ok(());
    }
    plan.confirm(context, client).await?;
    let change = &options.change;
    let result = plan.submit(context, client, change.force).await?;
    let message = plan.message(change.wait);
    wait::finish(context, client, change, plan.targets(), result, &message).await
}

/// Deploys through Marathon's own endpoints, for Marathon and earlier releases of `tepui-marathon`.
async fn run_without_plan(
    context: &Context,
    client: &MarathonClient,
    options: &FileOptions,
    definitions: &[Value],
    update: bool,
) -> Result<()> {
    let request = definition::marathon_request(definitions, update)?;
    let mut query = options.change.query();
    if options.dry_run {
        // Marathon's other endpoints ignore `dryRun` and would apply the change.
        ensure!(
            request.path.starts_with("/v2/groups") && request.method == "PUT",
            FailureKind::Usage.error("this scheduler supports --dry-run only for applying a group")
        );
        query.push(("dryRun", "true"));
    }
    if update {
        // Reset the fields that the file omits to their defaults.
        query.push(("partialUpdate", "false"));
    }
    let response = client
        .request(request.method, &request.path, &query, &request.body)
        .await
        .map_err(|it| FieldErrors::attribute(it, definitions))?;
    if options.dry_run {
        return output::print_result(
            context,
            &response,
            &display::format_plan(&decode(&response)?).join("\n"),
        );
    }
    let targets = Targets {
        running: definition::app_ids(definitions),
        ..Targets::default()
    };
    let message = deploying_message(&subject(definitions), options.change.wait);
    wait::finish(
        context,
        client,
        &options.change,
        targets,
        response,
        &message,
    )
    .await
}

fn subject(definitions: &[Value]) -> String {
    let ids: Vec<&str> = definitions.iter().map(|it| text(it, "id")).collect();
    ids.join(", ")
}

fn deploying_message(subject: &str, is_awaited: bool) -> String {
    if is_awaited {
        format!("deploying {subject}")
    } else {
        format!("deploying {subject}; check progress with `tepui service deployments`")
    }
}

/// Returns each service and group that a plan changes, with the action and the changed fields.
fn list_changes(plan: &PlanJson) -> Vec<Change> {
    let groups = plan.groups.iter().map(|change| ("group", change));
    let apps = plan.apps.iter().map(|change| ("service", change));
    let changes = groups.chain(apps).map(|(kind, change)| {
        let [from, to] = [&change.from, &change.to].map(definition::without_status_fields);
        let (action, fields) = match (&from, &to) {
            (_, Value::Null) => ("delete", Vec::new()),
            (Value::Null, _) => ("create", diff::describe_changes(&from, &to)),
            _ => ("update", diff::describe_changes(&from, &to)),
        };
        Change {
            id: change.id.clone(),
            kind,
            action,
            fields,
        }
    });
    // The root group is created along with the first service.
    let is_implicit = |change: &Change| change.id == "/" && change.action == "create";
    changes.filter(|it| !is_implicit(it)).collect()
}

fn format_changes(changes: &[Change], with_new_fields: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for change in changes {
        let (action, kind, id) = (change.action, change.kind, &change.id);
        lines.push(format!("{action} {kind} {id}"));
        if action == "update" || with_new_fields && kind == "service" {
            let fields = change.fields.iter();
            lines.extend(fields.map(|it| format!("  {}", output::sanitize(it))));
        }
    }
    lines
}
