//! A new leadership: everything is made from the rows again.

use super::{
    Jobs, KILLS, due_queue::Calendar, workflows::Flows, store::Touched, demand::AllNeeds, queue::Queue,
    records, session::Session, timers::Timers,
};
use crate::{
    Job, Settings,
    graph::{Edge, JobName},
    runs::Run,
    state::{State, VersionId},
};
use imbl::{OrdMap, OrdSet};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_driver_machine::{
    BadRow, Moment, Output, Room, Row, Timestamp, offer_demand::Appetite, kill_queue::Kills,
};

pub(super) fn jobs(
    settings: Settings,
    rows: Vec<Row>,
    now: Moment,
    seed: u64,
) -> Result<Jobs, BadRow> {
    let mut appetite = Appetite::new(settings.revive_interval, settings.decline_duration);
    appetite.join(&settings.role);
    let room = Room::new(settings.state_quota, &rows);
    let mut jobs = Jobs {
        kills: Kills::new(KILLS, settings.kill_retry),
        appetite,
        roles: BTreeMap::new(),
        settings,
        state: state(&rows)?,
        calendar: Calendar::default(),
        due: BTreeSet::new(),
        late: BTreeSet::new(),
        held: OrdSet::new(),
        is_held: false,
        ended: BTreeSet::new(),
        activity: OrdMap::new(),
        unbegun: 0,
        flows: Flows::default(),
        queue: Queue::default(),
        needs: AllNeeds::default(),
        tasks: BTreeMap::new(),
        deadlines: BTreeMap::new(),
        session: Session::default(),
        last_news: None,
        timers: Timers::default(),
        seed,
        now,
        effort: 0,
        room,
        touched: Touched::default(),
        out: Output::default(),
    };
    let runs: Vec<Arc<Run>> = jobs.state.runs.values().cloned().collect();
    runs.iter().for_each(|it| jobs.count(it));
    let defined: Vec<Arc<Job>> = jobs.state.jobs.values().cloned().collect();
    defined.iter().for_each(|it| jobs.join(it));
    if !jobs.settings.has_news {
        // Of a time when there was a way to owners.
        jobs.told(Timestamp(i64::MAX));
    }
    // What was due meanwhile and what was under way is looked at. The others wait for their time: there may be a
    // hundred thousand of them.
    let open = runs.iter().filter(|it| !it.is_over());
    jobs.due = open.map(|it| it.id.job.clone()).collect();
    let mut coming = Vec::new();
    for (name, job) in &jobs.state.jobs {
        let schedule = job.schedule();
        let due = schedule.and_then(|it| it.due()).filter(|_| !job.disabled);
        if schedule.is_some_and(|it| it.is_ahead(now.wall)) || due.is_some_and(|it| it <= now.wall)
        {
            jobs.due.insert(name.clone());
        } else {
            coming.extend(due.map(|it| (name.clone(), it)));
        }
    }
    jobs.calendar = Calendar::of(coming);
    Ok(jobs)
}

fn state(rows: &[Row]) -> Result<State, BadRow> {
    let mut state = State::default();
    for row in rows {
        if let Some(name) = row.name.strip_prefix(records::JOBS) {
            let job = records::read_job(row)?;
            state.jobs.insert(JobName::from(name), Arc::new(job));
        } else if let Some(child) = row.name.strip_prefix(records::LINKS) {
            let edges: Vec<Edge> = records::read(row)?;
            state.graph.set(&JobName::from(child), edges);
        } else if row.name.starts_with(records::RUNS) {
            let run: Run = records::read(row)?;
            state.runs.insert(run.id.clone(), Arc::new(run));
        } else if let Some(id) = row.name.strip_prefix(records::VERSIONS) {
            let id: VersionId = id.parse().map_err(|it| records::bad(row, it))?;
            state.versions.insert(id, Arc::new(records::read_job(row)?));
        } else if let Some(name) = row.name.strip_prefix(records::CALENDARS) {
            let days = Arc::new(records::read(row)?);
            state.calendars.insert(name.into(), days);
        } else if let Some(at) = row.name.strip_prefix(records::NEWS) {
            let at = at.parse().map_err(|it| records::bad(row, it))?;
            state.news.insert(Timestamp(at), Arc::new(records::read(row)?));
        } else {
            return Err(records::bad(row, "this version knows no such rows"));
        }
    }
    Ok(state)
}
