//! Simulated Chronos users, who define, start, stop and change jobs.

use crate::{
    agent::CPUS,
    checkers::{
        jobs::{DEPENDENT_JOBS, SCHEDULED_JOBS},
        task_sets::PARALLELISM,
    },
    random::SimRng,
    workload::Contest,
};
use serde_json::{Value, json};
use std::sync::Arc;
use tepui_chronos_machine::{
    Job,
    command::{ChronosCommand, DefineOptions, OrphanPolicy, WriteMode},
    graph::JobName,
    job::{ChronosApiVersion, JobEndpoint, JobJson, UriFormat},
    runs::{Run, RunOutcome, RunOverrides},
    state::ChronosView,
};

/// Jobs that are repeatedly created and deleted.
const TRANSIENT_JOBS: [&str; 3] = ["x", "y", "z"];
/// A job whose tasks never exit by themselves, so they are often running when a fault occurs.
const LONG_RUNNING_JOB: &str = "long";
/// The command of tasks that run until they are killed.
pub(in super::super) const ENDLESS_COMMAND: &str = "stay";
/// The command of a gang whose member 0 fails, while the others run until they are killed.
pub(in super::super) const BREAKING_COMMAND: &str = "break";
/// The number of runs that the users of a contest keep queued.
const CONTEST_QUEUE_LENGTH: usize = 16;
/// A time before the start of every simulation.
const SCHEDULE_START: &str = "2023-11-14T00:00:00Z";

/// Returns the next user command, if any.
pub(super) fn next_command(random: &mut SimRng, view: &ChronosView) -> Option<ChronosCommand> {
    let jobs = &view.state.jobs;
    let dependent = DEPENDENT_JOBS.iter().map(|(name, parents, is_any)| {
        let rule = if *is_any { "ANY" } else { "ALL" };
        let job = json!({
            "name": name, "command": "work", "parents": parents, "parentRule": rule, "retries": 1,
        });
        (*name, job)
    });
    let scheduled = SCHEDULED_JOBS.iter().map(|(name, period)| {
        let schedule = format!("R/{SCHEDULE_START}/PT{}S", period / 1000);
        let job = json!({"name": name, "command": "work", "schedule": schedule, "retries": 1});
        (*name, job)
    });
    // Define dependent jobs first, so that a parent's first run triggers all of them.
    for (name, mut job) in dependent.chain(scheduled) {
        if !jobs.contains_key(name) {
            if name == SCHEDULED_JOBS[1].0 {
                job["misfirePolicy"] = "ALL".into();
                job["concurrent"] = true.into();
            }
            return Some(define_job(job));
        }
    }
    if !jobs.contains_key(LONG_RUNNING_JOB) {
        return Some(define_job(json!({
            "name": LONG_RUNNING_JOB, "command": ENDLESS_COMMAND, "schedule": "R7//PT5S", "maxCompletionTime": 3, "retries": 0,
        })));
    }
    let names: Vec<&JobName> = jobs.keys().collect();
    let job = (*random.pick(&names)).clone();
    let pick_run = |random: &mut SimRng, filter: fn(&Run) -> bool| {
        let runs = view.state.runs.values().filter(|it| filter(it));
        let runs: Vec<&Arc<Run>> = runs.collect();
        (!runs.is_empty()).then(|| random.pick(&runs).id.clone())
    };
    let transient = *random.pick(&TRANSIENT_JOBS);
    Some(match random.below(20) {
        0 => {
            let orphans = [
                OrphanPolicy::Inherit,
                OrphanPolicy::Detach,
                OrphanPolicy::Reject,
            ];
            ChronosCommand::DeleteJob(transient.into(), *random.pick(&orphans))
        }
        1..=3 => {
            let arguments = ["one", "two/3"];
            let arguments = random.chance(500).then(|| *random.pick(&arguments));
            let overrides = RunOverrides {
                arguments: arguments.map(|it| vec![it.to_owned()]),
                ..RunOverrides::default()
            };
            ChronosCommand::StartRun(job, overrides)
        }
        4 => ChronosCommand::KillTasks(job),
        5 => ChronosCommand::StopRun(pick_run(random, |it| !it.is_finished())?),
        6 => {
            let has_failed =
                |it: &Run| matches!(it.outcome(), Some(RunOutcome::Failed | RunOutcome::Killed));
            ChronosCommand::RetryRun(pick_run(random, has_failed)?)
        }
        7 => ChronosCommand::MarkSuccessful(job),
        8 => ChronosCommand::SetDisabled(job, true),
        // Enabling is more likely than disabling, so jobs do not stay disabled for long.
        9..=12 => ChronosCommand::SetDisabled(job, false),
        13 if random.chance(300) => ChronosCommand::CancelQueuedRuns,
        13 => ChronosCommand::RestoreVersion(view.state.versions.keys().next()?.clone()),
        14..=16 => define_job(to_api_json(jobs.get(&job)?)),
        _ => define_job(random_definition(random, transient)),
    })
}

/// Defines, starts or retries an array or gang. [`next_command`] also stops and disables them.
pub(super) fn next_task_set_command(
    random: &mut SimRng,
    view: &ChronosView,
) -> Option<ChronosCommand> {
    let name = *random.pick(&["array", "array", "gang", "broken"]);
    if !view.state.jobs.contains_key(name) || random.chance(100) {
        let command = if name == "broken" {
            BREAKING_COMMAND
        } else {
            "work"
        };
        let mut job = json!({
            "name": name, "command": command, "cpus": random.pick(&[0.1, 1.0]),
            "retries": random.below(2), "concurrent": random.chance(300),
        });
        match name {
            "array" => {
                job["array"] = json!({
                    "count": 8, "parallelism": PARALLELISM, "maxFailures": random.below(3),
                    "chunk": random.pick(&["auto", "off"]),
                })
            }
            _ => job["gang"] = json!({"count": random.between(2, 4)}),
        }
        return Some(define_job(job));
    }
    let job = JobName::from(name);
    let last = view.state.runs_of(&job).next_back();
    Some(match last.map(|it| (it, it.outcome())) {
        Some((_, None)) if random.chance(700) => return None,
        Some((run, Some(RunOutcome::Failed | RunOutcome::Killed))) => {
            ChronosCommand::RetryRun(run.id.clone())
        }
        _ => ChronosCommand::StartRun(name.into(), RunOverrides::default()),
    })
}

/// Returns the next user command in a cluster with an autoscaler, if any. Jobs run only on request,
/// so the demand is steady once the users stop. A run of the long job outlasts a drain.
pub(super) fn next_elastic_command(
    random: &mut SimRng,
    view: &ChronosView,
) -> Option<ChronosCommand> {
    let jobs = [
        ("large", "work", 4.0, 120),
        (LONG_RUNNING_JOB, ENDLESS_COMMAND, 0.5, 30),
    ];
    if let Some(job) = jobs.iter().find(|it| !view.state.jobs.contains_key(it.0)) {
        let (name, command, cpus, time_limit) = job;
        return Some(define_job(json!({
            "name": name, "command": command, "cpus": cpus, "maxCompletionTime": time_limit,
            "concurrent": true, "retries": 0,
        })));
    }
    let job = match random.below(40) {
        0..=4 => jobs[0].0,
        5 => jobs[1].0,
        _ => return None,
    };
    Some(ChronosCommand::StartRun(
        job.into(),
        RunOverrides::default(),
    ))
}

/// Returns the next user command of a contest, if any. The large job has no past runs, so it comes
/// after the small ones until it is overdue.
pub(super) fn next_contest_command(
    contest: Contest,
    now: u64,
    view: &ChronosView,
) -> Option<ChronosCommand> {
    let state = &view.state;
    let is_large_due = contest == Contest::LargeTask
        && now >= Contest::LARGE_AT
        && state.runs_of(&"large".into()).next().is_none();
    let (name, cpus) = if is_large_due {
        ("large", CPUS)
    } else {
        ("small", 1)
    };
    if !state.jobs.contains_key(name) {
        return Some(define_job(json!({
            "name": name, "command": "work", "cpus": cpus, "concurrent": true,
        })));
    }
    let queued = state
        .runs
        .values()
        .filter(|it| !it.is_finished() && !it.has_task());
    (is_large_due || queued.count() < CONTEST_QUEUE_LENGTH)
        .then(|| ChronosCommand::StartRun(name.into(), RunOverrides::default()))
}

fn define_job(body: Value) -> ChronosCommand {
    let endpoint = match body.get("parents") {
        Some(_) => JobEndpoint::Dependency,
        None => JobEndpoint::Iso8601,
    };
    let options = DefineOptions {
        endpoint,
        api_version: ChronosApiVersion::V3,
        mode: WriteMode::CreateOrReplace,
    };
    ChronosCommand::DefineJob(options, body)
}

/// Returns a job as the API renders it, for a user to post back.
fn to_api_json(job: &Job) -> Value {
    let json = JobJson {
        job,
        api_version: ChronosApiVersion::V3,
        uri_format: UriFormat::Stored,
    };
    // Serializing plain data with string keys cannot fail.
    serde_json::to_value(json).unwrap_or_default()
}

fn random_definition(random: &mut SimRng, name: &str) -> Value {
    let mut job = json!({
        "name": name,
        "command": "work",
        // Limits runs of an earlier definition of the job, which might otherwise never end.
        "maxCompletionTime": 20,
        "retries": random.below(3),
        "concurrent": random.chance(300),
        "softError": random.chance(300),
        "highPriority": random.chance(300),
    });
    match random.below(6) {
        0 => {}
        1 => job["schedule"] = "R2//PT2S".into(),
        2 => job["schedule"] = "* * * * *".into(),
        3 => {
            job["schedule"] = "R//PT3S".into();
            job["misfirePolicy"] = "SKIP".into();
            job["misfireWindow"] = 2.into();
        }
        4 => {
            job["parents"] = json!([SCHEDULED_JOBS[1].0]);
            // This command never exits, so it needs a time limit.
            job["command"] = ENDLESS_COMMAND.into();
            job["maxCompletionTime"] = 1.into();
        }
        _ => {
            job["parents"] = json!([SCHEDULED_JOBS[0].0, TRANSIENT_JOBS[0]]);
            job["parentRule"] = "ANY".into();
        }
    }
    job
}
