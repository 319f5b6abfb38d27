//! Finds and deletes what belongs to a TOSCA deployment.
//!
//! Nothing else records a deployment: its apps have a label, and its jobs an environment variable,
//! with its name. What lacks that mark is never replaced or deleted.

use super::ApplyOptions;
use crate::{
    Context,
    commands::{
        job::client::{CHRONOS, ChronosClient, job_path},
        secret::secret_path,
        service::{
            client::{MARATHON_PROFILE, MarathonClient},
            wait::{self, Targets},
        },
    },
    confirm::{self, Impact},
    exit_code::FailureKind,
    output::{self, try_println},
    scheduler_client::{SchedulerClient, SchedulerProfile},
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tepui_chronos::responses::JobSummary;
use tepui_operator_api::list;
use tepui_tosca::DEPLOYMENT_KEY;

/// What a scheduler has under the name of a deployment.
#[derive(Default)]
pub(super) struct Existing {
    pub(super) owned: Vec<String>,
    pub(super) foreign: Vec<String>,
}

impl Existing {
    fn new<'a>(prefix: &str, all: impl Iterator<Item = (&'a str, bool)>) -> Existing {
        let mut existing = Existing::default();
        for (id, is_owned) in all.filter(|it| it.0.starts_with(prefix)) {
            if is_owned {
                existing.owned.push(id.to_owned())
            } else {
                existing.foreign.push(id.to_owned())
            }
        }
        existing
    }

    /// Fetches the services in the group of the deployment `name`.
    pub(super) async fn services(client: &MarathonClient, name: &str) -> Result<Existing> {
        let prefix = format!("/{name}/");
        let apps = client.fetch_apps(&[("id", &prefix)]).await?;
        let apps = apps.iter().map(|app| {
            let label = app.definition.labels.get(DEPLOYMENT_KEY);
            (app.id(), label.is_some_and(|value| value == name))
        });
        Ok(Existing::new(&prefix, apps))
    }

    /// Fetches the jobs whose names start with that of the deployment.
    pub(super) async fn jobs(client: &ChronosClient, name: &str) -> Result<Existing> {
        let jobs: Vec<JobSummary> = client.get("/jobs").await?;
        let jobs = jobs.iter().map(|job| {
            let mut variables = job.environment_variables.iter();
            let is_owned =
                variables.any(|variable| variable.name == DEPLOYMENT_KEY && variable.value == name);
            (job.name.as_str(), is_owned)
        });
        Ok(Existing::new(&format!("{name}."), jobs))
    }

    pub(super) fn ensure_no_foreign(&self, name: &str, remedy: &str) -> Result<()> {
        let foreign = self.foreign.join(", ");
        ensure!(
            foreign.is_empty(),
            "nothing was changed, because the deployment {name} did not create {foreign}; {remedy}"
        );
        Ok(())
    }
}

/// Returns whether the cluster has a scheduler, as far as the user and the masters know.
async fn is_present(
    context: &Context,
    profile: &'static SchedulerProfile,
    address: Option<&str>,
) -> Result<bool> {
    Ok(address.or((profile.saved_address)(context)).is_some()
        || SchedulerClient::discover(context, profile).await?.is_some())
}

/// Returns a client for the service scheduler if it is required or present.
pub(super) async fn marathon(
    context: &Context,
    options: &ApplyOptions,
    is_required: bool,
) -> Result<Option<MarathonClient>> {
    let address = options.marathon.services.as_deref();
    if is_required || is_present(context, &MARATHON_PROFILE, address).await? {
        Ok(Some(MarathonClient::connect(context, address).await?))
    } else {
        Ok(None)
    }
}

/// Returns a client for the job scheduler if it is required or present.
pub(super) async fn chronos(
    context: &Context,
    options: &ApplyOptions,
    is_required: bool,
) -> Result<Option<ChronosClient>> {
    let address = options.jobs.as_deref();
    if is_required || is_present(context, &CHRONOS, address).await? {
        Ok(Some(ChronosClient::discover(context, address).await?))
    } else {
        Ok(None)
    }
}

/// Deletes jobs. Their children do not inherit a schedule, which could start them.
pub(super) async fn delete_jobs(
    context: &Context,
    client: &ChronosClient,
    names: &[String],
) -> Result<()> {
    for name in names {
        let (path, query) = (job_path(name), [("children", "detach")]);
        client
            .request("DELETE", &path, &query, &Value::Null)
            .await?;
        if !context.json {
            try_println!("{name}: deleted");
        }
    }
    Ok(())
}

/// Deletes the deployment `name`.
pub(super) async fn delete(context: &Context, options: &ApplyOptions, name: &str) -> Result<()> {
    let marathon = marathon(context, options, false).await?;
    let chronos = chronos(context, options, false).await?;
    let (mut services, mut secrets, mut jobs) = (Existing::default(), Vec::new(), Vec::new());
    if let Some(client) = &marathon {
        services = Existing::services(client, name).await?;
        let all = client
            .request("GET", "/v2/secrets", &[], &Value::Null)
            .await?;
        let (all, prefix) = (list(all, "secrets")?, tepui_tosca::secret_prefix(name));
        let all = all.iter().filter_map(Value::as_str);
        secrets.extend(all.filter(|it| it.starts_with(&prefix)).map(str::to_owned));
    }
    if let Some(client) = &chronos {
        jobs = Existing::jobs(client, name).await?.owned;
    }
    for (workload, is_absent) in [
        ("services", marathon.is_none()),
        ("jobs", chronos.is_none()),
    ] {
        if is_absent {
            eprintln!("tepui: warning: no scheduler for {workload} is active, so none are deleted");
        }
    }
    let all = [&services.owned[..], &jobs, &secrets].concat().join(", ");
    ensure!(
        !all.is_empty(),
        FailureKind::NotFound.error(format!("there is no deployment named {name}"))
    );
    if !services.owned.is_empty() {
        services.ensure_no_foreign(name, "delete the group's other services first")?;
    }
    if let Some(client) = &marathon {
        client.print_released_volumes(&services.owned).await;
    }
    confirm::prompt(context, Impact::Irreversible, &format!("Delete {all}?"))?;
    if let Some(client) = &chronos {
        delete_jobs(context, client, &jobs).await?;
    }
    let result =
        json!({ "name": name, "services": services.owned, "jobs": jobs, "secrets": secrets });
    if let Some(client) = &marathon {
        let mut response = json!({});
        if !services.owned.is_empty() {
            let (path, query) = (format!("/v2/groups/{name}"), [("force", "true")]);
            response = client
                .request("DELETE", &path, &query, &Value::Null)
                .await?;
        }
        for path in secrets.iter().map(|it| secret_path(it)) {
            client.request("DELETE", &path, &[], &Value::Null).await?;
        }
        if options.wait && !services.owned.is_empty() {
            let targets = Targets {
                deleted: services.owned,
                ..Targets::default()
            };
            wait::follow(context, client, options.timeout, targets, &mut response).await?;
        }
    }
    output::print_result(context, &result, &format!("deleted deployment {name}"))
}
