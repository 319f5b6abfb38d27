//! `tepui service apply` and `tepui service create`: deploy the definitions in a file.

use super::{
    DeploymentOptions,
    client::MarathonClient,
    definition, diff, display,
    instance::elements,
    wait::{self, Targets},
};
use crate::{
    Context,
    confirm::{self, Impact},
    exit_code::FailureKind,
    output::{self, try_println},
    spec_file,
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::path::PathBuf;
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

/// Creates the services in the file. With `update`, also replaces existing definitions.
pub(super) async fn run(
    context: &Context,
    client: &MarathonClient,
    options: &FileOptions,
    update: bool,
) -> Result<()> {
    let definitions = definition::normalize(spec_file::read_services(&options.file)?)?;
    let method = if update { "PUT" } else { "POST" };
    let body = Value::from(definitions.clone());
    let plan = client.request(method, DEFINITIONS_PATH, &[("dryRun", "true")], &body);
    let plan = match plan.await {
        Err(error) if FailureKind::from_error(&error) == Some(FailureKind::NotFound) => {
            return run_without_plan(context, client, options, &definitions, update).await;
        }
        plan => plan?,
    };
    let changes = list_changes(&plan);
    let mut result =
        json!({"changed": !changes.is_empty(), "changes": changes, "steps": plan["steps"]});
    if options.dry_run {
        let mut lines = format_changes(&changes, true);
        match lines.is_empty() {
            true => lines.push("no changes".to_owned()),
            false => lines.extend(display::format_plan(&plan)),
        }
        return output::print_result(context, &result, &lines.join("\n"));
    }
    let deleted = elements(&plan, "apps")
        .iter()
        .filter(|it| it["to"].is_null());
    let targets = Targets {
        running: definition::app_ids(&definitions),
        deleted: deleted.map(|it| text(it, "id").to_owned()).collect(),
        is_rollback: false,
    };
    let subject = subject(&definitions);
    if changes.is_empty() {
        let message = format!("no changes to {subject}");
        return wait::finish(context, client, &options.change, targets, result, &message).await;
    }
    if !targets.deleted.is_empty() {
        let question = format!(
            "Delete {}, which the file does not list?",
            targets.deleted.join(", ")
        );
        confirm::prompt(context, Impact::Irreversible, &question)?;
    }
    let query = options.change.query();
    let is_new = changes.iter().all(|it| it["action"] == "create");
    let response = match definitions.as_slice() {
        // The response of this endpoint includes the new service.
        [app] if is_new && !definition::is_group(app) && !definition::is_pod(app) => {
            client.request("POST", "/v2/apps", &query, app).await?
        }
        _ => {
            client
                .request(method, DEFINITIONS_PATH, &query, &body)
                .await?
        }
    };
    for (key, value) in response.as_object().into_iter().flatten() {
        result[key] = value.clone();
    }
    if !context.json && !is_new {
        try_println!("{}", format_changes(&changes, false).join("\n"));
    }
    let message = deploying_message(&subject, &options.change);
    wait::finish(context, client, &options.change, targets, result, &message).await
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
        .await?;
    if options.dry_run {
        return output::print_result(
            context,
            &response,
            &display::format_plan(&response).join("\n"),
        );
    }
    let targets = Targets {
        running: definition::app_ids(definitions),
        ..Targets::default()
    };
    let message = deploying_message(&subject(definitions), &options.change);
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

fn deploying_message(subject: &str, options: &DeploymentOptions) -> String {
    match options.wait {
        true => format!("deploying {subject}"),
        false => format!("deploying {subject}; check progress with `tepui service deployments`"),
    }
}

/// Returns each service and group that a plan changes, with the action and the changed fields.
fn list_changes(plan: &Value) -> Vec<Value> {
    let groups = elements(plan, "groups").iter().map(|it| ("group", it));
    let apps = elements(plan, "apps").iter().map(|it| ("service", it));
    let changes = groups.chain(apps).map(|(kind, change)| {
        let [from, to] = ["from", "to"].map(|it| definition::without_status_fields(&change[it]));
        let (action, fields) = match (&from, &to) {
            (_, Value::Null) => ("delete", Vec::new()),
            (Value::Null, _) => ("create", diff::describe_changes(&from, &to)),
            _ => ("update", diff::describe_changes(&from, &to)),
        };
        json!({"id": change["id"], "kind": kind, "action": action, "fields": fields})
    });
    // The root group is created along with the first service.
    let is_implicit = |it: &Value| it["id"] == "/" && it["action"] == "create";
    changes.filter(|it| !is_implicit(it)).collect()
}

fn format_changes(changes: &[Value], with_new_fields: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for change in changes {
        let [action, kind, id] = ["action", "kind", "id"].map(|it| text(change, it));
        lines.push(format!("{action} {kind} {id}"));
        if action == "update" || with_new_fields && kind == "service" {
            let fields = elements(change, "fields").iter().filter_map(Value::as_str);
            lines.extend(fields.map(|it| format!("  {}", output::sanitize(it))));
        }
    }
    lines
}
