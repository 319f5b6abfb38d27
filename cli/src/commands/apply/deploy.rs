//! Plans the changes with both schedulers, submits them and waits for them.

use super::{
    ApplyOptions,
    compose::Deployed,
    files::{self, Files},
    outputs,
    owned::{self, Existing},
};
use crate::{
    Context,
    commands::{
        job::{self, apply::JobPlan, client::ChronosClient},
        secret::secret_path,
        service::{self, apply::ServicePlan, client::MarathonClient},
    },
    confirm::{self, Impact},
    output::{self, try_println},
};
use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use std::time::Instant;

const NAME_REMEDY: &str = "choose another --name";

struct JobChanges {
    client: ChronosClient,
    plan: JobPlan,
    /// Jobs that their template no longer has.
    obsolete: Vec<String>,
}

/// Applies the files. With `--json`, what was submitted is printed even if a later step fails.
pub(super) async fn run(context: &Context, options: &ApplyOptions, files: &Files) -> Result<()> {
    let services = plan_services(context, options, files).await?;
    let jobs = plan_jobs(context, options, files).await?;
    if options.plan {
        return print_plans(context, services, jobs).await;
    }
    if let Some((client, plan)) = &services {
        plan.confirm(context, client).await?;
    }
    if let Some(jobs) = &jobs {
        jobs.plan.confirm(context, true)?;
        if !jobs.obsolete.is_empty() {
            let names = jobs.obsolete.join(", ");
            let question = format!("Delete {names}, which the file does not list?");
            confirm::prompt(context, Impact::Irreversible, &question)?;
        }
    }
    let mut result = json!({ "services": null, "jobs": null, "outputs": {} });
    let outcome = submit(context, options, files, services, jobs, &mut result).await;
    if context.json {
        output::print_line(format_args!("{result:#}"))?;
    }
    outcome
}

/// Prints what would change, for `--plan`. Fails if a job is invalid.
async fn print_plans(
    context: &Context,
    services: Option<(MarathonClient, ServicePlan)>,
    jobs: Option<JobChanges>,
) -> Result<()> {
    if context.json {
        let result = json!({
            "services": services.as_ref().map(|it| it.1.to_json()),
            "jobs": jobs.as_ref().map(|it| it.plan.to_json()),
            "deleted_jobs": jobs.as_ref().map_or(&[][..], |it| &it.obsolete),
        });
        output::print_line(format_args!("{result:#}"))?;
    }
    if let Some((client, plan)) = &services {
        if !context.json {
            plan.print(context)?;
        }
        plan.print_released_volumes(client, true).await;
    }
    let Some(jobs) = jobs else {
        return Ok(());
    };
    if !context.json {
        jobs.plan.print_text(true)?;
        for name in &jobs.obsolete {
            try_println!("{name}: would be deleted");
        }
    }
    jobs.plan.ensure_valid()
}

async fn submit(
    context: &Context,
    options: &ApplyOptions,
    files: &Files,
    services: Option<(MarathonClient, ServicePlan)>,
    jobs: Option<JobChanges>,
    result: &mut Value,
) -> Result<()> {
    if let Some((client, plan)) = &services {
        for (source, value) in &files.secrets {
            let stored = client.put_bytes(&secret_path(source), value).await;
            stored.with_context(|| format!("cannot store the secret {source}"))?;
        }
        result["services"] = plan.submit(context, client, options.force).await?;
        if !context.json {
            try_println!("{}", plan.message(options.wait));
        }
    }
    if let Some(jobs) = &jobs {
        result["jobs"] = jobs.plan.submit(context, &jobs.client).await?;
        owned::delete_jobs(context, &jobs.client, &jobs.obsolete).await?;
        result["jobs"]["deleted"] = jobs.obsolete.as_slice().into();
    }
    let started = Instant::now();
    if let Some((client, plan)) = services.as_ref().filter(|_| options.wait) {
        let response = &mut result["services"];
        service::wait::follow(context, client, options.timeout, plan.targets(), response).await?;
    }
    if let Some(jobs) = jobs.filter(|_| options.wait) {
        let deadline = options.timeout.and_then(|it| started.checked_add(it));
        job::wait::follow(&jobs.client, &files.jobs, deadline, &mut result["jobs"]).await?;
    }
    if options.wait && !context.json {
        try_println!("{}", service::wait::closing_line(&result["services"]));
    }
    let client = services.as_ref().map(|it| &it.0);
    let values = outputs::fetch(client, files, options).await?;
    result["outputs"] = outputs::to_json(&values);
    if !context.json {
        outputs::print(&values);
    }
    Ok(())
}

async fn plan_services(
    context: &Context,
    options: &ApplyOptions,
    files: &Files,
) -> Result<Option<(MarathonClient, ServicePlan)>> {
    let is_required = !files.services.is_empty() || files.project.is_some();
    if !is_required && files.templates.is_empty() {
        return Ok(None);
    }
    let client = owned::marathon(context, options, is_required).await;
    let Some(client) = unless_optional(client, is_required)? else {
        return Ok(None);
    };
    let mut definitions = files.services.clone();
    if let Some(project) = &files.project {
        let deployed = Deployed::fetch(&client, &project.id).await?;
        definitions.push(deployed.group_with(&project.id, &project.apps)?);
        // They explain a plan or a first apply. Later they would only repeat.
        for note in project
            .notes
            .iter()
            .filter(|_| options.plan || deployed.apps.is_empty())
        {
            eprintln!("{}", output::sanitize(note));
        }
    }
    for it in &files.templates {
        let existing = unless_optional(Existing::services(&client, &it.name).await, is_required)?;
        if !it.apps.is_empty() || !existing.owned.is_empty() {
            existing.ensure_no_foreign(&it.name, NAME_REMEDY)?;
            definitions.extend(it.apps.is_empty().then(|| files::group(&it.name, &[])));
        }
    }
    if definitions.is_empty() {
        return Ok(None);
    }
    let plan = ServicePlan::new(&client, &definitions, true).await?;
    let plan =
        plan.context("`tepui apply` needs a current tepui-marathon; use `tepui service apply`")?;
    Ok(Some((client, plan)))
}

async fn plan_jobs(
    context: &Context,
    options: &ApplyOptions,
    files: &Files,
) -> Result<Option<JobChanges>> {
    let is_required = !files.jobs.is_empty();
    if !is_required && files.templates.is_empty() {
        return Ok(None);
    }
    let client = owned::chronos(context, options, is_required).await;
    let Some(client) = unless_optional(client, is_required)? else {
        return Ok(None);
    };
    let is_listed = |name: &String| files.jobs.iter().any(|it| it["name"] == *name);
    let mut obsolete = Vec::new();
    for it in &files.templates {
        let mut existing = unless_optional(Existing::jobs(&client, &it.name).await, is_required)?;
        existing.foreign.retain(is_listed);
        existing.ensure_no_foreign(&it.name, NAME_REMEDY)?;
        obsolete.extend(existing.owned.into_iter().filter(|it| !is_listed(it)));
    }
    if !is_required && obsolete.is_empty() {
        return Ok(None);
    }
    let plan = JobPlan::new(&client, files.jobs.clone()).await?;
    Ok(Some(JobChanges {
        client,
        plan,
        obsolete,
    }))
}

/// Only warns of the failure of a scheduler that the files do not need. It is asked for what an
/// earlier version of a template has left there, and the user may have no account for it.
fn unless_optional<T: Default>(result: Result<T>, is_required: bool) -> Result<T> {
    match result {
        Err(error) if !is_required => {
            eprintln!("tepui: warning: cannot look for what the template no longer has: {error:#}");
            Ok(T::default())
        }
        result => result,
    }
}
