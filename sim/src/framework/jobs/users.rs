//! Those who define jobs, start and end them, and change their minds.

use crate::{
    checkers::jobs::{CLOCKED, FOLLOWERS},
    random::Random,
};
use serde_json::{Value, json};
use std::sync::Arc;
use tepui_chronos_machine::{
    Job,
    command::{Ask, Orphans, Place, Post},
    graph::JobName,
    job::{Dialect, Door, Shown, Uris},
    runs::{End, Given, Run},
    state::View,
};

/// These come and go.
const FLEETING: [&str; 3] = ["x", "y", "z"];
/// Its tasks are often under way when something fails, and never end by themselves.
const LONG: &str = "long";
/// What tasks do that only end when somebody ends them.
pub(in super::super) const STAYS: &str = "stay";
/// Before every simulation begins.
const START: &str = "2023-11-14T00:00:00Z";

/// What somebody asks for next.
pub(super) fn ask(random: &mut Random, view: &View) -> Option<Ask> {
    let jobs = &view.state.jobs;
    let followers = FOLLOWERS.iter().map(|(name, parents, is_any)| {
        let rule = if *is_any { "ANY" } else { "ALL" };
        let job = json!({
            "name": name, "command": "work", "parents": parents, "parentRule": rule, "retries": 1,
        });
        (*name, job)
    });
    let clocked = CLOCKED.iter().map(|(name, period)| {
        let schedule = format!("R/{START}/PT{}S", period / 1000);
        let job = json!({"name": name, "command": "work", "schedule": schedule, "retries": 1});
        (*name, job)
    });
    // Children first: the first run of a parent is to have them all.
    for (name, mut job) in followers.chain(clocked) {
        if !jobs.contains_key(name) {
            if name == CLOCKED[1].0 {
                job["misfirePolicy"] = "ALL".into();
                job["concurrent"] = true.into();
            }
            return Some(define(job));
        }
    }
    if !jobs.contains_key(LONG) {
        return Some(define(json!({
            "name": LONG, "command": STAYS, "schedule": "R7//PT5S", "maxCompletionTime": 3, "retries": 0,
        })));
    }
    let names: Vec<&JobName> = jobs.keys().collect();
    let job = (*random.pick(&names)).clone();
    let run = |random: &mut Random, fits: fn(&Run) -> bool| {
        let runs = view.state.runs.values().filter(|it| fits(it));
        let runs: Vec<&Arc<Run>> = runs.collect();
        (!runs.is_empty()).then(|| random.pick(&runs).id.clone())
    };
    let fleeting = *random.pick(&FLEETING);
    Some(match random.below(20) {
        0 => {
            let orphans = [Orphans::Inherit, Orphans::Detach, Orphans::Refuse];
            Ask::Delete(fleeting.into(), *random.pick(&orphans))
        }
        1..=3 => {
            let arguments = ["one", "two/3"];
            let arguments = random.chance(500).then(|| *random.pick(&arguments));
            let given = Given {
                arguments: arguments.map(|it| vec![it.to_owned()]),
                ..Given::default()
            };
            Ask::Start(job, given)
        }
        4 => Ask::Kill(job),
        5 => Ask::Stop(run(random, |it| !it.is_over())?),
        6 => {
            let has_failed = |it: &Run| matches!(it.end(), Some(End::Failed | End::Killed));
            Ask::Repeat(run(random, has_failed)?)
        }
        7 => Ask::Succeed(job),
        8 => Ask::Disable(job, true),
        // Not for long.
        9..=12 => Ask::Disable(job, false),
        13 if random.chance(300) => Ask::Cancel,
        13 => Ask::Restore(view.state.versions.keys().next()?.clone()),
        14..=16 => define(as_shown(jobs.get(&job)?)),
        _ => define(definition(random, fleeting)),
    })
}

fn define(body: Value) -> Ask {
    let door = match body.get("parents") {
        Some(_) => Door::Dependency,
        None => Door::Iso8601,
    };
    let post = Post {
        door,
        dialect: Dialect::V3,
        place: Place::Any,
    };
    Ask::Define(post, body)
}

/// A job as somebody has read it, to be sent back.
fn as_shown(job: &Job) -> Value {
    let shown = Shown {
        job,
        dialect: Dialect::V3,
        uris: Uris::Stored,
    };
    // Plain data with texts as keys cannot fail.
    serde_json::to_value(shown).unwrap_or_default()
}

fn definition(random: &mut Random, name: &str) -> Value {
    let mut job = json!({
        "name": name,
        "command": "work",
        // For a run of the job as it was before, which would stay for ever.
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
            job["parents"] = json!([CLOCKED[1].0]);
            // It would run for ever.
            job["command"] = STAYS.into();
            job["maxCompletionTime"] = 1.into();
        }
        _ => {
            job["parents"] = json!([CLOCKED[0].0, FLEETING[0]]);
            job["parentRule"] = "ANY".into();
        }
    }
    job
}
