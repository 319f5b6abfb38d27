//! `tepui-marathon import`: copies groups, apps and pods from a running Marathon. Pods are treated
//! like apps.
//!
//! ```text
//!  GET /v2/groups ──▶ groups and apps ──dry run of each app on the target──▶ plan
//!  on source and target                                                       │ printed, confirmed
//!                                    PUT /v2/groups, /v2/apps on the target ◀─┘
//! ```
//!
//! # Invariants
//! - The source is never modified.
//! - Apps that run on the target are never stopped, scaled or replaced unless requested, so the
//!   import is idempotent.
//! - An app that cannot be imported does not block the others.
//! - The plan names every field that the target does not keep.

mod dropped_fields;
mod plan;
mod source;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser;
use plan::{ImportAction, ImportPolicy};
use serde_json::{Value, json};
use source::{
    MarathonInventory, PathSelection, SourceApp, SourceGroup, dependency_batches, json_array,
    json_str,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
};
use tepui_framework_runtime::import::{ImportAuthArgs, ImportClient, confirm, print_stdout};

/// Stores a list of complete definitions. Unlike the path of one app, it keeps `executorResources`.
const PUT_APPS: &str = "/v2/apps?partialUpdate=false";

/// Returns the path at which the target stores these definitions, with the start of a query.
fn put_path<'a>(mut apps: impl Iterator<Item = &'a SourceApp>) -> String {
    if apps.any(SourceApp::is_pod) {
        "/tepui/v1/definitions?".to_owned()
    } else {
        format!("{PUT_APPS}&")
    }
}

/// Import groups, apps and pods from a running Marathon, with their current instance counts.
///
/// Prints the plan before applying it. The source is only read, and apps that already run on the
/// target are left unchanged, so the import can be repeated at any time.
#[derive(Debug, Parser)]
#[command(name = "tepui-marathon import", bin_name = "tepui-marathon import")]
struct ImportArgs {
    /// Marathon to import from: http://[USER:PASSWORD@]HOST:PORT
    #[arg(value_name = "URL")]
    from: String,
    /// tepui-marathon to import into
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8080")]
    to: String,
    /// Import only this app or pod, or this group and its contents; can be repeated
    #[arg(long, value_name = "ID")]
    only: Vec<String>,
    /// Create apps with zero instances; run the import again without this flag to start them
    #[arg(long, conflicts_with = "replace")]
    suspended: bool,
    /// Also replace apps whose definition differs on the target
    #[arg(long)]
    replace: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    accounts: ImportAuthArgs,
}

/// Runs the command with the arguments that follow `import`. Fails if anything could not be
/// imported.
pub(crate) async fn run(arguments: impl Iterator<Item = String>) -> ExitCode {
    tepui_framework_runtime::import::run("tepui-marathon import", arguments, import).await
}

/// Plans and applies the import. Returns whether everything could be imported.
async fn import(args: ImportArgs) -> Result<bool> {
    let (source_client, target_client) = args.accounts.create_clients(&args.from, &args.to)?;
    let version = verify_endpoints(&source_client, &target_client).await?;
    print_stdout(&format!(
        "{} (Marathon {version}) -> {}\n\n",
        source_client.url, target_client.url
    ));

    let selection = PathSelection::new(&args.only);
    let source = read_inventory(&source_client, &selection, "source").await?;
    let target = read_inventory(&target_client, &PathSelection::default(), "target").await?;
    let policy = ImportPolicy {
        suspended: args.suspended,
        replace: args.replace,
    };
    let mut plan = ImportPlan {
        groups: groups_to_write(&source, &target, args.replace),
        actions: plan_app_actions(policy, &source, &target, &target_client).await?,
    };
    for (id, group) in &source.groups {
        let differs = target
            .groups
            .get(id)
            .is_some_and(|it| !it.has_settings_of(group));
        if differs && !args.replace {
            let reason = "the group's dependencies or enforceRole differ on the target; use \
                          --replace to overwrite them";
            plan.actions
                .insert(id.clone(), ImportAction::Skip(reason.to_owned()));
        }
    }
    if plan.actions.is_empty() && plan.groups.is_empty() {
        ensure!(
            args.only.is_empty(),
            "no groups or apps found to import with --only={}",
            args.only.join(" --only=")
        );
        bail!("no groups or apps found to import");
    }
    print_stdout(&plan.to_string());
    print_stdout(&describe_dropped_fields(&plan, &source, &target_client).await?);
    print_stdout(&describe_missing_secrets(&plan, &source, &target_client).await?);

    let mut is_complete = !plan
        .actions
        .values()
        .any(|it| matches!(it, ImportAction::Reject(_)));
    if plan.is_up_to_date() {
        print_stdout("\nnothing to import\n");
    } else if confirm(args.yes)? {
        is_complete &= plan.apply(policy, &source, &target_client).await;
    }
    Ok(is_complete)
}

/// Reads the selected groups, apps and pods of the source or the target, as `side` says.
async fn read_inventory(
    client: &ImportClient,
    selection: &PathSelection,
    side: &str,
) -> Result<MarathonInventory> {
    let mut inventory = MarathonInventory::new(&client.get("/v2/groups").await?, selection);
    // Marathon before 1.4 has no pods and no `/v2/pods` endpoint.
    let pods = client.get_optional("/v2/pods").await;
    let pods = pods.with_context(|| format!("cannot list the pods on the {side}"))?;
    inventory.add_pods(&pods, selection);
    Ok(inventory)
}

/// Checks that the target is a `tepui-marathon` and is not the source. Returns the source's
/// Marathon version.
async fn verify_endpoints(
    source_client: &ImportClient,
    target_client: &ImportClient,
) -> Result<String> {
    let source_info = source_client.get("/v2/info").await?;
    let target_info = target_client
        .get("/v2/info")
        .await
        .context("cannot query the target scheduler (--to)")?;
    // A real Marathon would ignore `dryRun` and apply the requests.
    if !json_str(&target_info, "buildref").starts_with("tepui-") {
        bail!("--to: {} is not a tepui-marathon", target_client.url);
    }
    let id = json_str(&target_info, "frameworkId");
    if !id.is_empty() && id == json_str(&source_info, "frameworkId") {
        bail!(
            "{} and {} are the same scheduler; set --to to the import target",
            source_client.url,
            target_client.url
        );
    }
    Ok(json_str(&source_info, "version").to_owned())
}

/// Returns the groups that must be created or updated before their apps are imported.
fn groups_to_write(
    source: &MarathonInventory,
    target: &MarathonInventory,
    replace: bool,
) -> BTreeMap<String, SourceGroup> {
    let is_needed = |id: &str, group: &SourceGroup| match target.groups.get(id) {
        None => !group.has_members || !group.dependencies.is_empty() || group.enforces_role,
        Some(other) => replace && !group.has_settings_of(other),
    };
    let groups = source.groups.iter().filter(|(id, it)| is_needed(id, it));
    groups.map(|(id, it)| (id.clone(), it.clone())).collect()
}

/// Chooses an action for each app, based on a dry run on the target.
async fn plan_app_actions(
    policy: ImportPolicy,
    source: &MarathonInventory,
    target: &MarathonInventory,
    target_client: &ImportClient,
) -> Result<BTreeMap<String, ImportAction>> {
    let mut actions = BTreeMap::new();
    for (id, app) in &source.apps {
        let existing = target.apps.get(id);
        let instances = existing.map(|it| it.instances);
        let path = format!("{}dryRun=true", put_path([app].into_iter()));
        let body = json!([policy.request_body(app, instances)]);
        let differs = match target_client.request("PUT", &path, &body).await {
            // The dry run kept the instance count, so any deployment step means that the definition
            // differs. Executor resources can differ without a step.
            Ok(plan) => Ok(!json_array(&plan, "steps").is_empty()
                || existing.is_some_and(|it| !it.has_executor_resources_of(app))),
            // Omit the position in the list from the paths of fields.
            Err(error) => {
                let reasons = format!("{error:#}");
                Err(reasons.trim_start_matches("(0)").replace("; (0)", "; "))
            }
        };
        actions.insert(id.clone(), policy.choose_action(app, instances, differs));
    }
    Ok(actions)
}

/// Lists the fields of the accepted apps that the target does not keep.
async fn describe_dropped_fields(
    plan: &ImportPlan,
    source: &MarathonInventory,
    target_client: &ImportClient,
) -> Result<String> {
    let settings = dropped_fields::target_settings(&target_client.get("/config").await?)
        .context("cannot use the target's flags")?;
    let lines = plan.accepted_apps(source).filter_map(|(id, app)| {
        match dropped_fields::dropped_fields(app, &settings) {
            Ok(paths) if paths.is_empty() => None,
            Ok(paths) => Some(format!(
                "  drop    {id}  not kept by the target: {}\n",
                paths.join(", ")
            )),
            Err(error) => Some(format!(
                "  check   {id}  cannot tell whether all fields are kept: {error:#}\n"
            )),
        }
    });
    Ok(lines.collect())
}

/// Lists the secrets that the imported apps need and the target lacks. They must be set manually,
/// because Marathon does not expose secret values.
async fn describe_missing_secrets(
    plan: &ImportPlan,
    source: &MarathonInventory,
    target_client: &ImportClient,
) -> Result<String> {
    let apps = plan.accepted_apps(source);
    let mut missing: BTreeSet<&str> = apps.flat_map(|(_, it)| it.secrets()).collect();
    if missing.is_empty() {
        return Ok(String::new());
    }
    let existing = target_client.get("/v2/secrets").await?;
    for name in json_array(&existing, "secrets")
        .iter()
        .filter_map(Value::as_str)
    {
        missing.remove(name);
    }
    let lines = missing.iter().map(|it| {
        format!(
            "  secret  {it}  is missing on the target; set it with: curl -T FILE \
             {}/v2/secrets/{it}\n",
            target_client.url
        )
    });
    Ok(lines.collect())
}

/// The groups to write and the action for each app.
struct ImportPlan {
    groups: BTreeMap<String, SourceGroup>,
    actions: BTreeMap<String, ImportAction>,
}

impl std::fmt::Display for ImportPlan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (id, group) in &self.groups {
            write!(f, "  group   {id}")?;
            if !group.dependencies.is_empty() {
                write!(f, "  depends on {}", group.dependencies.join(", "))?;
            }
            if group.enforces_role {
                write!(f, "  enforces its role")?;
            }
            writeln!(f)?;
        }
        f.write_str(&plan::format_actions(&self.actions))
    }
}

impl ImportPlan {
    /// Returns the apps that the target does not reject.
    fn accepted_apps<'a>(
        &self,
        source: &'a MarathonInventory,
    ) -> impl Iterator<Item = (&'a String, &'a SourceApp)> {
        let apps = source.apps.iter();
        apps.filter(|(id, _)| !matches!(self.actions.get(*id), Some(ImportAction::Reject(_))))
    }

    fn is_up_to_date(&self) -> bool {
        self.groups.is_empty() && self.actions.values().all(|it| it.instances().is_none())
    }

    /// Applies the plan and prints each failure. Returns whether all requests succeeded.
    async fn apply(
        &self,
        policy: ImportPolicy,
        source: &MarathonInventory,
        target_client: &ImportClient,
    ) -> bool {
        let mut failed = 0;
        let mut report_failure = |ids: &str, error| {
            print_stdout(&format!("  cannot  {ids}  {error:#}\n"));
            failed += 1;
        };
        for (id, group) in &self.groups {
            let mut body = json!({ "dependencies": group.dependencies });
            if id.rfind('/') == Some(0) {
                body["enforceRole"] = group.enforces_role.into();
            }
            let path = format!("/v2/groups{id}?queue=true");
            if let Err(error) = target_client.request("PUT", &path, &body).await {
                report_failure(id, error);
            }
        }
        let changed = self
            .actions
            .iter()
            .filter(|(_, it)| it.instances().is_some());
        let changed: Vec<String> = changed.map(|(id, _)| id.clone()).collect();
        let mut count = 0;
        for batch in dependency_batches(&changed, source) {
            let apps = batch.iter().filter_map(|id| {
                let instances = self.actions.get(id)?.instances();
                Some(policy.request_body(source.apps.get(id)?, instances))
            });
            let body = Value::Array(apps.collect());
            let members = batch.iter().filter_map(|id| source.apps.get(id));
            let path = format!("{}queue=true", put_path(members));
            match target_client.request("PUT", &path, &body).await {
                Ok(_) => count += batch.len(),
                Err(error) => report_failure(&batch.join(", "), error),
            }
        }
        print_stdout(&format!(
            "\n{count} imported; run `tepui service list` to see their status\n"
        ));
        failed == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_reference_is_current() {
        let reference =
            tepui_format_test::command_reference(<ImportArgs as clap::CommandFactory>::command());
        tepui_format_test::assert_generated("docs/reference/commands.md", "marathon", &reference);
    }
}
