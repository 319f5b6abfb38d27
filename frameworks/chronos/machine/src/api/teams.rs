//! What the members of a team may see of the jobs, and what they may change. The team `shop` owns
//! the jobs `shop.…`.

use super::{error::ChronosApiError, request::ApiRequest};
use crate::{
    Job,
    command::{ChronosCommand, DefineOptions},
    graph::{DependencyGraph, JobName},
    job::{self, JobParseContext, Submission},
    launch,
    runs::RunId,
    state::{ChronosState, ChronosView},
};
use http::StatusCode;
use imbl::OrdMap;
use serde_json::Value;
use std::{ops::Range, sync::Arc};
use tepui_auth::teams::{Access, Component, Denial, Level, Need, Team, unix_user};
use tepui_framework_machine::{Timestamp, api::request::prefix_hint};

impl From<Denial> for ChronosApiError {
    fn from(denial: Denial) -> ChronosApiError {
        ChronosApiError::WithMessage(StatusCode::FORBIDDEN, denial.to_string())
    }
}

fn team_of<'a>(access: &'a Access, job: &'a str) -> Option<(&'a str, &'a Team)> {
    access.team(|it| it.team_of_job(job))
}

pub(super) fn require_deployer(access: &Access, job: &str) -> Result<(), Denial> {
    let team = team_of(access, job).map(|it| it.0);
    let hint = prefix_hint(access, |team| format!("{team}."));
    let need = Need::on(team, Level::Deployer);
    access.require(need, format_args!("changing job '{job}'{hint}"))
}

/// Checks a command, and gives a team's job the team's role and user unless it names others.
pub(super) fn authorize(
    request: &ApiRequest<'_>,
    command: &mut ChronosCommand,
) -> Result<(), ChronosApiError> {
    use ChronosCommand::*;
    let (access, state) = (request.access, &request.view().state);
    let operator = Need::Cluster(Level::Operator);
    if let Some(name) = command.job().filter(|_| !matches!(command, Submit(..))) {
        if request.view().private_jobs.contains(name.as_str()) {
            let what = format_args!("changing job '{name}', which runs as another person,");
            access.require(operator, what)?;
        }
        // Someone else may submit a script of that name before the command is applied.
        let is_definition = matches!(command, DefineJob(..) | WithinShares(_));
        if !is_definition
            && !state.jobs.contains_key(name.as_str())
            && may_be_script(&name)
            && !access.has(operator)
        {
            require_deployer(access, &name)?;
            let message = format!("Job '{name}' not found");
            return Err(ChronosApiError::WithMessage(StatusCode::NOT_FOUND, message));
        }
    }
    match command {
        _ if access.directory().is_none() => Ok(()),
        Submit(body, submission) => authorize_submission(request, body, submission),
        DefineJob(options, body) => authorize_definition(request, *options, body),
        WithinShares(command) => authorize(request, command),
        RestoreVersion(id) => {
            require_deployer(access, &id.job)?;
            (state.versions.get(id)).map_or(Ok(()), |it| check_job(access, it))
        }
        // These can make a job run, which may be older than its team.
        StartRun(name, _)
        | RetryRun(RunId { job: name, .. })
        | SetDisabled(name, false)
        | SetParentSuccesses(name, _) => {
            require_deployer(access, name)?;
            (state.jobs.get(name)).map_or(Ok(()), |it| check_job(access, it))
        }
        DeleteJob(name, _)
        | SetDisabled(name, true)
        | StopRun(RunId { job: name, .. })
        | MarkSuccessful(name)
        | KillTasks(name)
        | ReportProgress { job: name, .. } => Ok(require_deployer(access, name)?),
        ReportAsyncResult { task_id, .. } => Ok(require_deployer(
            access,
            task_id.split(':').nth(3).unwrap_or_default(),
        )?),
        SetCalendar(..) => Ok(access.require(operator, "changing a calendar")?),
        CancelQueuedRuns
        | AcknowledgeNotifications(_)
        | ReportAgentHealth { .. }
        | ReportUnplaceable(_) => Ok(access.require(operator, "changing all jobs")?),
    }
}

/// Returns the definition of a team's job with the team's role and user, unless it names others.
pub(super) fn with_defaults(access: &Access, body: &Value) -> Option<Value> {
    access.directory()?;
    let name = job::job_name(body).unwrap_or_default();
    let (team, _) = team_of(access, &name)?;
    let mut fields = body.as_object()?.clone();
    for (field, default) in [("role", team.to_owned()), ("runAsUser", unix_user(team))] {
        if fields.get(field).is_none_or(|it| it.is_null() || it == "") {
            fields.insert(field.to_owned(), default.into());
        }
    }
    Some(fields.into())
}

/// Returns whether a job's name ends like a script's: in an ID.
fn may_be_script(name: &str) -> bool {
    let suffix = name.rsplit_once('-').map(|(_, suffix)| suffix);
    suffix.is_some_and(|id| id.parse::<u64>().is_ok())
}

/// Returns whether a job runs as the Unix account of someone other than the caller.
fn is_private(access: &Access, job: &Job) -> bool {
    let submission = job.submission.as_ref();
    let person = submission.and_then(|submission| submission.person.as_deref());
    person.is_some() && person != access.person()
}

/// Gives a script the caller as its owner, and the caller's Unix account if there is one.
fn authorize_submission(
    request: &ApiRequest<'_>,
    body: &mut Value,
    submission: &mut Submission,
) -> Result<(), ChronosApiError> {
    let access = request.access;
    let name = job::job_name(body).unwrap_or_default();
    require_deployer(access, &name)?;
    let mut awaited = submission.after.iter().map(|dependency| &dependency.job);
    if let Some(hidden) = awaited
        .find(|job| !can_view(access, job) || request.view().private_jobs.contains(job.as_str()))
    {
        let message = format!("dependency: there is no submitted script '{hidden:.200}'");
        return Err(ChronosApiError::bad_request(message));
    }
    if let (Some(person), Some(fields)) = (access.person(), body.as_object_mut()) {
        fields.insert("owner".to_owned(), person.into());
        let account = access
            .directory()
            .and_then(|directory| directory.unix_account(person));
        if let Some(account) = account {
            fields.insert("runAsUser".to_owned(), account.into());
            submission.person = Some(person.to_owned());
        }
    }
    if let Some(completed) = with_defaults(access, body) {
        *body = completed;
    }
    let context = JobParseContext {
        endpoint: job::JobEndpoint::Iso8601,
        api_version: job::ChronosApiVersion::V3,
        existing: None,
        defaults: &request.snapshot.settings.defaults,
        calendars: &request.view().state.calendars,
        now: request.snapshot.now,
    };
    let parsed = job::parse_job(body, &context);
    let mut job = parsed
        .map_err(|error| ChronosApiError::bad_request(error.to_string()))?
        .job;
    job.submission = Some(Arc::new(submission.clone()));
    check_job(access, &job)
}

fn authorize_definition(
    request: &ApiRequest<'_>,
    options: DefineOptions,
    body: &mut Value,
) -> Result<(), ChronosApiError> {
    let (access, state) = (request.access, &request.view().state);
    let name = job::job_name(body).unwrap_or_default();
    require_deployer(access, &name)?;
    let Some(completed) = with_defaults(access, body) else {
        return Ok(());
    };
    *body = completed;
    let context = JobParseContext {
        endpoint: options.endpoint,
        api_version: options.api_version,
        existing: state.jobs.get(&*name).map(|it| &**it),
        defaults: &request.snapshot.settings.defaults,
        calendars: &state.calendars,
        now: request.snapshot.now,
    };
    let parsed = job::parse_job(body, &context);
    let job = parsed
        .map_err(|error| ChronosApiError::bad_request(error.to_string()))?
        .job;
    let private = &request.view().private_jobs;
    if let Some(parent) = job
        .parents()
        .iter()
        .find(|parent| private.contains::<str>(parent))
    {
        let message = format!("parents: '{parent}' runs as another person; remove it");
        return Err(ChronosApiError::bad_request(message));
    }
    check_job(access, &job)
}

/// Checks that a team's job runs in the team's role. The masters check the rest again at each launch.
pub(super) fn check_job(access: &Access, job: &Job) -> Result<(), ChronosApiError> {
    let Some((name, team)) = team_of(access, &job.name) else {
        return Ok(());
    };
    let is_foreign = |it: Option<(&str, &Team)>| it.is_none_or(|it| it.0 != name);
    let is_operator = access.has(Need::Cluster(Level::Operator));
    let role = job.role.as_deref().unwrap_or_default();
    let mut secrets = job.environment.iter().flat_map(|it| &it.secret);
    let mut parents = job.parents().iter();
    let checked = if is_foreign(access.team(|it| it.team_of_role(role))) {
        if is_operator {
            Ok(())
        } else {
            Err(format!("role: expected '{name}', or a role below it"))
        }
    } else if let Some(secret) = secrets.find(|it| is_foreign(access.team(|d| d.team_of_path(it))))
    {
        Err(format!(
            "team '{name}' may use only the secrets '{name}/…', not '{secret}'"
        ))
    } else if let Some(parent) = parents.find(|it| !is_operator && is_foreign(team_of(access, it)))
    {
        // Deleting a job changes its children.
        Err(format!(
            "parents: expected jobs of team '{name}', not '{parent}'"
        ))
    } else {
        let task = launch::sample_task(job);
        let rules = access
            .directory()
            .map(|directory| directory.rules_for_job(team, &task));
        rules
            .as_deref()
            .unwrap_or(team)
            .check_task(name, &task, None)
    };
    let refuse =
        |it| ChronosApiError::WithMessage(StatusCode::FORBIDDEN, format!("{}: {it}", job.name));
    checked.map_err(refuse)
}

fn can_view(access: &Access, job: &str) -> bool {
    access.has(Need::on(team_of(access, job).map(|it| it.0), Level::Viewer))
}

/// Returns whether the caller may view the queue of a role.
pub(super) fn can_view_role(access: &Access, role: &str) -> bool {
    let team = access.team(|it| it.team_of_role(role));
    access.has(Need::on(team.map(|it| it.0), Level::Viewer))
}

fn within<K: Clone + Ord, V: Clone>(map: &OrdMap<K, V>, ranges: &[Range<K>]) -> OrdMap<K, V> {
    let entries = ranges.iter().flat_map(|it| map.range(it.clone()));
    entries.map(|(key, it)| (key.clone(), it.clone())).collect()
}

/// Returns the view without what the caller may not see.
pub fn visible_view(access: &Access, view: ChronosView) -> ChronosView {
    let mut view = view_of_teams(access, view);
    if access.has(Need::Cluster(Level::Operator)) || access.is(Component::Autoscaler) {
        return view;
    }
    let all = view.state.clone();
    for (name, _) in all.jobs.iter().filter(|(_, job)| is_private(access, job)) {
        view.private_jobs.insert(name.clone());
        view.state.jobs.remove(name);
        view.activity.remove(name);
        view.ready_runs.remove(name);
        for run in all.runs_of(name) {
            view.state.runs.remove(&run.id);
            view.member_counts.remove(&run.id);
            for member in all.members_of(&run.id) {
                view.state.members.remove(&member.id);
            }
        }
    }
    view
}

/// Returns what belongs to the caller's teams. Every field is named, so that a new one must be
/// considered here.
fn view_of_teams(access: &Access, view: ChronosView) -> ChronosView {
    let Some(teams) = access.visible_teams() else {
        return view;
    };
    // A slash is the character after the dot.
    let names = teams
        .iter()
        .map(|it| format!("{it}.").into()..format!("{it}/").into());
    let names: Vec<Range<JobName>> = names.collect();
    let first_run = |job: &JobName| RunId::new(job.clone(), Timestamp(i64::MIN));
    let runs = Vec::from_iter(
        names
            .iter()
            .map(|it| first_run(&it.start)..first_run(&it.end)),
    );
    let (state, mut graph) = (view.state, DependencyGraph::default());
    let jobs = within(&state.jobs, &names);
    for name in jobs.keys() {
        graph.set_edges(name, state.graph.parents(name).to_vec());
    }
    let unplaceable = view.unplaceable.iter().filter(|it| can_view(access, it.0));
    let blocked = view.quota_blocked_jobs.iter();
    ChronosView {
        state: ChronosState {
            jobs,
            graph,
            calendars: state.calendars,
            versions: within(&state.versions, &runs),
            notifications: OrdMap::new(),
            runs: within(&state.runs, &runs),
            members: within(&state.members, &runs),
        },
        activity: within(&view.activity, &names),
        member_counts: within(&view.member_counts, &runs),
        unplaceable: Arc::new(
            unplaceable
                .map(|(job, it)| (job.clone(), it.clone()))
                .collect(),
        ),
        ready_runs: within(&view.ready_runs, &names),
        // These three are read only for visible jobs and roles.
        queue: view.queue,
        demand: view.demand,
        rejected_roles: view.rejected_roles,
        launch_blocker: view.launch_blocker,
        quota_blocked_jobs: blocked.filter(|it| can_view(access, it)).cloned().collect(),
        framework_id: view.framework_id,
        pools: Default::default(),
        private_jobs: view.private_jobs,
    }
}
