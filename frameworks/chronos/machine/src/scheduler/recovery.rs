//! Recovery: rebuilds the state machine from the stored records at the start of a leader term.

use super::{
    ChronosScheduler, MAX_CONCURRENT_KILLS, demand::DemandCache, due_queue::DueQueue,
    queue::RunQueue, records, session::SubscriptionState, store::ChangedKeys,
    timers::ChronosTimerQueue, workflows::WorkflowIndex,
};
use crate::{
    ChronosSettings, Job,
    graph::{JobName, ParentEdge},
    runs::Run,
    state::{ChronosState, VersionId},
};
use imbl::{OrdMap, OrdSet};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_framework_machine::{
    InvalidRecord, Now, SchedulerOutput, StorageQuota, StoredRecord, Timestamp,
    kill_queue::KillQueue, offer_demand::OfferDemand,
};

pub(super) fn recover(
    settings: ChronosSettings,
    records: Vec<StoredRecord>,
    now: Now,
    seed: u64,
) -> Result<ChronosScheduler, InvalidRecord> {
    let mut offer_demand = OfferDemand::new(settings.revive_interval, settings.decline_duration);
    offer_demand.add_role(&settings.role);
    let quota = StorageQuota::with_owners(settings.state_quota, &records, records::owner_of);
    let mut scheduler = ChronosScheduler {
        kills: KillQueue::new(MAX_CONCURRENT_KILLS, settings.kill_retry_interval),
        offer_demand,
        role_ref_counts: BTreeMap::new(),
        settings,
        state: load_state(&records)?,
        due_queue: DueQueue::default(),
        dirty_jobs: BTreeSet::new(),
        backlog: BTreeSet::new(),
        deferred_jobs: OrdSet::new(),
        is_launch_blocked: false,
        jobs_to_prune: BTreeSet::new(),
        activity: OrdMap::new(),
        unstarted_runs: Default::default(),
        role_weights: Default::default(),
        directory: Arc::default(),
        submissions: Default::default(),
        workflows: WorkflowIndex::default(),
        requests: Default::default(),
        launch_queue: RunQueue::default(),
        usage: Default::default(),
        holds: BTreeMap::new(),
        scorer: Default::default(),
        gangs: Default::default(),
        members: Default::default(),
        unplaceable: Arc::default(),
        demands: DemandCache::default(),
        runs_by_task: BTreeMap::new(),
        deadlines: BTreeMap::new(),
        session: SubscriptionState::default(),
        agent_health: Default::default(),
        avoided_agents: Default::default(),
        clock_check: Default::default(),
        last_notification_at: None,
        timers: ChronosTimerQueue::default(),
        seed,
        now,
        work_budget: 0,
        quota,
        changes: ChangedKeys::default(),
        reports: Vec::new(),
        output: SchedulerOutput::default(),
    };
    let runs: Vec<Arc<Run>> = scheduler.state.runs.values().cloned().collect();
    runs.iter().for_each(|it| scheduler.index_run(it));
    let members = scheduler.state.members.clone();
    members.values().for_each(|it| scheduler.index_member(it));
    let jobs: Vec<Arc<Job>> = scheduler.state.jobs.values().cloned().collect();
    jobs.iter().for_each(|it| scheduler.retain_role(it));
    if !scheduler.settings.notifications_enabled {
        // Drop notifications left over from a time when delivery was configured.
        scheduler.acknowledge_notifications(Timestamp(i64::MAX));
    }
    // Reconcile only scripts, and jobs that are overdue, ahead of the clock or have unfinished runs.
    // The others, of which there may be 100,000, just go into the due queue.
    let unfinished = runs.iter().filter(|it| !it.is_finished());
    scheduler.dirty_jobs = unfinished.map(|it| it.id.job.clone()).collect();
    let mut upcoming = Vec::new();
    for (name, job) in &scheduler.state.jobs {
        let schedule = job.schedule();
        let due = schedule
            .and_then(|it| it.next_due())
            .filter(|_| !job.disabled);
        if job.submission.is_some()
            || schedule.is_some_and(|it| it.is_ahead(now.wall))
            || due.is_some_and(|it| it <= now.wall)
        {
            scheduler.dirty_jobs.insert(name.clone());
        } else {
            upcoming.extend(due.map(|it| (name.clone(), it)));
        }
    }
    scheduler.due_queue = DueQueue::from_due_times(upcoming);
    Ok(scheduler)
}

fn load_state(records: &[StoredRecord]) -> Result<ChronosState, InvalidRecord> {
    let mut state = ChronosState::default();
    for record in records {
        if let Some(name) = record.name.strip_prefix(records::JOBS_PREFIX) {
            let job = records::decode_job(record)?;
            state.jobs.insert(JobName::from(name), Arc::new(job));
        } else if let Some(child) = record.name.strip_prefix(records::LINKS_PREFIX) {
            let edges: Vec<ParentEdge> = records::decode(record)?;
            state.graph.set_edges(&JobName::from(child), edges);
        } else if record.name.starts_with(records::RUNS_PREFIX) {
            let run: Run = records::decode(record)?;
            let runs = match run.id.index {
                Some(_) => &mut state.members,
                None => &mut state.runs,
            };
            runs.insert(run.id.clone(), Arc::new(run));
        } else if let Some(id) = record.name.strip_prefix(records::VERSIONS_PREFIX) {
            let id: VersionId = id
                .parse()
                .map_err(|it| records::invalid_record(record, it))?;
            state
                .versions
                .insert(id, Arc::new(records::decode_job(record)?));
        } else if let Some(name) = record.name.strip_prefix(records::CALENDARS_PREFIX) {
            let days = Arc::new(records::decode(record)?);
            state.calendars.insert(name.into(), days);
        } else if let Some(at) = record.name.strip_prefix(records::NOTIFICATIONS_PREFIX) {
            let at = at
                .parse()
                .map_err(|it| records::invalid_record(record, it))?;
            state
                .notifications
                .insert(Timestamp(at), Arc::new(records::decode(record)?));
        } else {
            return Err(records::invalid_record(
                record,
                "unknown record type; it may have been written by a newer release",
            ));
        }
    }
    Ok(state)
}
