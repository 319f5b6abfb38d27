//! Shows jobs, schedules and runs in Metronome's JSON format.

use crate::{
    Job,
    job::{ContainerEngine, JobConstraintOperator, JobContainer, JobVolumeMode},
    runs::{Run, RunOutcome, RunState},
};
use serde_json::{Map, Value, json};
use tepui_framework_machine::Timestamp;

/// The ID of a schedule that was defined without one.
const DEFAULT_SCHEDULE_ID: &str = "default";

/// Formats a time like `2026-01-01T00:00:00.000+0000`. The CLI cannot parse a `Z`.
fn time(at: Timestamp) -> String {
    at.to_string().replace('Z', "+0000")
}

/// Returns the fields of a job that Metronome also has.
pub(super) fn job(job: &Job) -> Value {
    let (mut env, mut secrets) = (Map::new(), Map::new());
    for variable in &job.environment {
        let name = &variable.name;
        let value = match &variable.secret {
            // Jobs do not store the names in `run.secrets`, so each has that of its variable.
            Some(source) => {
                secrets.insert(name.clone(), json!({ "source": source }));
                json!({ "secret": name })
            }
            None => json!(variable.value),
        };
        env.insert(name.clone(), value);
    }
    let constraints = job.constraints.iter().map(|it| {
        let operator = match it.operator {
            JobConstraintOperator::Equals => "EQ",
            JobConstraintOperator::Like => "LIKE",
            JobConstraintOperator::Unlike => "UNLIKE",
        };
        json!({ "attribute": it.attribute, "operator": operator, "value": it.value })
    });
    let uris = job
        .uris
        .iter()
        .map(|it| json!({ "uri": it, "extract": true, "executable": false, "cache": false }));
    let fetch = job.fetch.iter().map(|it| {
        json!({ "uri": it.uri, "extract": it.extract, "executable": it.executable, "cache": it.cache })
    });
    let mut run = json!({
        "cpus": job.cpus,
        "mem": job.mem,
        "disk": job.disk,
        "gpus": job.gpus,
        "env": env,
        "placement": { "constraints": constraints.collect::<Value>() },
        "artifacts": uris.chain(fetch).collect::<Value>(),
        "volumes": [],
        "restart": { "policy": if job.retries > 0 { "ON_FAILURE" } else { "NEVER" } },
    });
    let program = Some(job.command.as_str()).filter(|it| !it.is_empty());
    let words: Vec<&str> = program
        .into_iter()
        .chain(job.arguments.iter().map(String::as_str))
        .collect();
    if job.shell && program.is_some() {
        run["cmd"] = words.join(" ").trim_start().into();
    } else {
        run["args"] = words.into();
    }
    if !secrets.is_empty() {
        run["secrets"] = secrets.into();
    }
    if !job.run_as_user.is_empty() {
        run["user"] = json!(job.run_as_user);
    }
    if let Some(container) = &job.container {
        add_container(&mut run, container);
    }
    json!({ "id": job.name, "description": job.description, "labels": {}, "run": run })
}

fn add_container(run: &mut Value, container: &JobContainer) {
    let (image, force_pull) = (&container.image, container.force_pull_image);
    match container.engine {
        ContainerEngine::Docker => {
            run["docker"] = json!({ "image": image, "forcePullImage": force_pull, "parameters": container.parameters });
        }
        ContainerEngine::Mesos => {
            run["ucr"] =
                json!({ "image": { "id": image, "kind": "docker", "forcePull": force_pull } });
        }
    }
    // Metronome has only host volumes.
    let volumes = container.volumes.iter().filter(|it| it.external.is_none());
    let volumes = volumes.filter_map(|it| {
        Some(json!({
            "containerPath": it.container_path,
            "hostPath": it.host_path.as_ref()?,
            "mode": it.mode.unwrap_or(JobVolumeMode::Rw),
        }))
    });
    run["volumes"] = volumes.collect();
}

/// Returns the job's schedule, unless the job has parents or runs only on demand.
pub(super) fn schedule(job: &Job) -> Option<Value> {
    let schedule = job.schedule().filter(|it| it.remaining_runs() != Some(0))?;
    let zone = Some(schedule.zone_name()).filter(|it| !it.is_empty());
    let mut value = json!({
        "id": schedule.id().unwrap_or(DEFAULT_SCHEDULE_ID),
        "cron": schedule.original_expression(),
        "timezone": zone.unwrap_or("UTC"),
        "concurrencyPolicy": if job.concurrent { "ALLOW" } else { "FORBID" },
        "enabled": !job.disabled,
        "nextRunAt": schedule.next_due().filter(|_| !job.disabled).map(time),
    });
    if let Some(window) = job.misfire.effective_window() {
        value["startingDeadlineSeconds"] = window.as_secs().into();
    }
    Some(value)
}

/// Returns a run. Its ID is the number that `tepui job history` shows.
pub(super) fn run(run: &Run) -> Value {
    let is_running = run.last_attempt().is_some_and(|it| it.started_at.is_some());
    let (status, completed_at) = match run.state {
        RunState::Waiting { .. } => ("INITIAL", None),
        RunState::Active if !is_running => ("STARTING", None),
        RunState::Active | RunState::Reporting => ("ACTIVE", None),
        RunState::Over {
            at,
            end: RunOutcome::Succeeded,
        } => ("SUCCESS", Some(at)),
        RunState::Over { at, .. } => ("FAILED", Some(at)),
    };
    let tasks = run.attempts.iter().map(|it| {
        json!({
            "id": it.task_id,
            "startedAt": time(it.started_at.unwrap_or(it.launched_at)),
            "status": it.last.as_ref().map_or("TASK_STAGING", |it| it.state.as_str_name()),
        })
    });
    json!({
        "id": run.id.at.0.to_string(),
        "jobId": run.id.job,
        "status": status,
        "createdAt": time(run.created_at()),
        "completedAt": completed_at.map(time),
        "tasks": tasks.collect::<Value>(),
    })
}

/// Returns the job's counters.
pub(super) fn history_summary(job: &Job) -> Value {
    json!({
        "successCount": job.tally.success_count,
        "failureCount": job.tally.error_count,
        "lastSuccessAt": job.tally.last_success.parse().ok().map(time),
        "lastFailureAt": job.tally.last_error.parse().ok().map(time),
    })
}

/// Returns the counters and the finished runs, newest first. `runs` is ordered oldest first.
pub(super) fn history<'a>(job: &Job, runs: impl DoubleEndedIterator<Item = &'a Run>) -> Value {
    let (mut successful, mut failed) = (Vec::new(), Vec::new());
    for run in runs.rev() {
        let (list, finished_at) = match run.state {
            RunState::Over {
                end: RunOutcome::Skipped(_),
                ..
            } => continue,
            RunState::Over {
                at,
                end: RunOutcome::Succeeded,
            } => (&mut successful, at),
            RunState::Over { at, .. } => (&mut failed, at),
            _ => continue,
        };
        list.push(json!({
            "id": run.id.at.0.to_string(),
            "createdAt": time(run.created_at()),
            "finishedAt": time(finished_at),
            "tasks": run.attempts.iter().map(|it| it.task_id.as_str()).collect::<Value>(),
        }));
    }
    let mut history = history_summary(job);
    history["successfulFinishedRuns"] = successful.into();
    history["failedFinishedRuns"] = failed.into();
    history
}
