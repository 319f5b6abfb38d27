//! What the pages of jobs are told (`/tepui/v1/jobs`): a small row for each job, and from then on those alone that
//! have changed.
//!
//! A copy of the state shares its nodes with the next one, so finding what has changed costs as much as has changed,
//! however many jobs there are.

use crate::{
    Job,
    graph::JobName,
    job::{ParentRule, Trigger},
    runs::{End, Run, State as Stage},
    state::View,
};
use imbl::{OrdMap, ordmap::DiffItem};
use serde::Serialize;
use std::collections::BTreeSet;
use tepui_driver_machine::Timestamp;

/// What a process knows beside the jobs.
#[derive(Clone, Copy, Debug)]
pub struct Scene {
    /// The time.
    pub now: Timestamp,
    /// Nobody leads: this is what was seen last.
    pub is_past: bool,
    /// Owners get mail when a run has failed.
    pub has_mail: bool,
}

/// What there is, or what of it is different now.
#[derive(Serialize)]
struct Told<'a> {
    jobs: Vec<Row<'a>>,
    /// Jobs that are no more.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    gone: BTreeSet<&'a JobName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    framework: Option<&'a str>,
    /// Only at first.
    #[serde(skip_serializing_if = "Option::is_none")]
    mail: Option<bool>,
    #[serde(skip_serializing_if = "is_no")]
    past: bool,
    at: f64,
}

/// A job, without what is zero, empty or false.
#[derive(Serialize)]
struct Row<'a> {
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule: Option<String>,
    #[serde(skip_serializing_if = "str::is_empty")]
    zone: &'a str,
    /// Those after which it runs. One with a schedule can have some, too: it took that over from another.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    parents: Vec<&'a JobName>,
    /// It runs after the first of them.
    #[serde(skip_serializing_if = "is_no")]
    any: bool,
    /// On their days it does not run.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    calendars: &'a [String],
    #[serde(skip_serializing_if = "str::is_empty")]
    owner: &'a str,
    #[serde(skip_serializing_if = "is_no")]
    disabled: bool,
    /// Runs that wait.
    #[serde(skip_serializing_if = "is_none")]
    queued: u32,
    #[serde(skip_serializing_if = "is_none")]
    running: u32,
    /// When it is due next.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<f64>,
    /// How its last run has ended, and when.
    #[serde(skip_serializing_if = "Option::is_none")]
    last: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ended: Option<f64>,
    /// A [letter](letter) for each of the last runs, the latest last.
    #[serde(skip_serializing_if = "String::is_empty")]
    recent: String,
}

/// Runs that a row says something of.
const RECENT: usize = 10;

fn is_none(count: &u32) -> bool {
    *count == 0
}

fn is_no(flag: &bool) -> bool {
    !flag
}

/// Seconds since the epoch.
pub(super) fn seconds(at: Timestamp) -> f64 {
    // Exact for some hundred thousand years.
    at.0 as f64 / 1000.0
}

/// How far a run is, or how it has ended.
pub(super) fn word(run: &Run) -> &'static str {
    match run.state {
        Stage::Waiting { .. } => "waiting",
        Stage::Active => "running",
        Stage::Reporting => "reporting",
        Stage::Over { end, .. } => match end {
            End::Succeeded => "succeeded",
            End::Failed => "failed",
            End::Excused => "excused",
            End::Killed => "killed",
            End::Skipped(_) => "skipped",
        },
    }
}

fn letter(end: End) -> char {
    match end {
        End::Succeeded => 's',
        End::Failed => 'f',
        End::Excused => 'e',
        End::Killed => 'k',
        End::Skipped(_) => '-',
    }
}

/// Everything.
pub fn page(view: &View, scene: Scene) -> Vec<u8> {
    let jobs = view.state.jobs.iter();
    written(&Told {
        jobs: jobs.map(|(name, job)| Row::new(view, name, job)).collect(),
        gone: BTreeSet::new(),
        framework: view.framework_id.as_deref(),
        mail: Some(scene.has_mail),
        past: scene.is_past,
        at: seconds(scene.now),
    })
}

/// What is different from `before`; `None` when nothing is.
pub fn change(before: &View, view: &View, now: Timestamp) -> Option<Vec<u8>> {
    let (old, new) = (&before.state, &view.state);
    // Whatever changes who runs after whom changes the jobs, too.
    let mut touched: BTreeSet<&JobName> = differing(&old.jobs, &new.jobs).collect();
    touched.extend(differing(&old.runs, &new.runs).map(|it| &it.job));
    let is_renamed = before.framework_id != view.framework_id;
    if touched.is_empty() && !is_renamed {
        return None;
    }
    let there = touched.iter().filter_map(|it| new.jobs.get_key_value(*it));
    let jobs = there.map(|(name, job)| Row::new(view, name, job)).collect();
    touched.retain(|it| !new.jobs.contains_key(*it));
    Some(written(&Told {
        jobs,
        gone: touched,
        framework: view.framework_id.as_deref().filter(|_| is_renamed),
        mail: None,
        past: false,
        at: seconds(now),
    }))
}

fn written(told: &Told<'_>) -> Vec<u8> {
    // Into memory, with texts as keys: nothing can fail.
    serde_json::to_vec(told).unwrap_or_default()
}

/// Keys of what is different.
fn differing<'a, K: Ord, V: PartialEq>(
    old: &'a OrdMap<K, V>,
    new: &'a OrdMap<K, V>,
) -> impl Iterator<Item = &'a K> {
    old.diff(new).map(|it| match it {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) => key,
        DiffItem::Update { new: (key, _), .. } => key,
    })
}

impl<'a> Row<'a> {
    fn new(view: &'a View, name: &'a JobName, job: &'a Job) -> Row<'a> {
        let state = &view.state;
        let edges = state.graph.parents(name).iter();
        let activity = view.activity.get(name).copied().unwrap_or_default();
        let schedule = job.schedule();
        let due = schedule.filter(|_| !job.disabled).and_then(|it| it.due());
        let mut row = Row {
            name,
            schedule: schedule.map(|it| it.text()),
            zone: schedule.map_or("", |it| it.zone_name()),
            parents: edges.map(|it| &it.parent).collect(),
            any: matches!(&job.trigger, Trigger::Parents(it) if it.rule == ParentRule::Any),
            calendars: schedule.map_or(&[], |it| it.calendars()),
            owner: &job.owner,
            disabled: job.disabled,
            queued: activity.queued,
            running: activity.running,
            next: due.map(seconds),
            last: None,
            ended: None,
            recent: String::new(),
        };
        let mut letters = Vec::new();
        for run in state.runs_of(name).rev() {
            let Stage::Over { at, end } = run.state else {
                continue;
            };
            if row.last.is_none() && !matches!(end, End::Skipped(_)) {
                (row.last, row.ended) = (Some(word(run)), Some(seconds(at)));
            }
            letters.push(letter(end));
            if letters.len() == RECENT {
                break;
            }
        }
        row.recent = letters.into_iter().rev().collect();
        row
    }
}
