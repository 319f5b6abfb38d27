//! Alerts about tasks that fail repeatedly, and about the agents that are the likely cause.
//!
//! Work that fails everywhere says nothing about an agent. So a failure counts against its agent
//! only if the same work succeeds on another agent, on which it has not failed. For a service, the
//! same work means the same version: the previous one keeps running beside a bad release.

use super::{
    overview::quote_filter_value,
    rows::{ParsedFrameworkInfo, TaskRow},
    tables::{ListRow, ListingTables},
};
use crate::{
    records::{owner_of, service_version},
    view::authorization::Approver,
};
use std::collections::{BTreeMap, BTreeSet};
use tepui_master_machine::model::wire::TaskState;
use tepui_service::observability::alert::{Alert, AlertKind, AlertLevel, Subject};
use tepui_workload::{jobs::JOBS_PREFIX, owner::Owner, services::keys};

/// Task failures within this many seconds count toward alerts.
const FAILURE_WINDOW_SECS: f64 = 600.0;
/// Number of failures within the window that raises an alert.
const FAILURE_THRESHOLD: usize = 3;
/// A task keeps running once it has run for this long, and for twice as long as those that failed.
const MIN_RUNNING_SECS: f64 = 5.0;
/// A task that finished earlier than this before the first failure proves nothing: the job or its
/// input may have broken since.
const MAX_SUCCESS_AGE_SECS: f64 = 60.0;
const FAILED_STATES: &str = "state=failed,error,lost,dropped";

/// A framework's interner slot, and one of its workloads.
type WorkKey<'a> = (u32, Owner<'a>);

fn work_key(task: &TaskRow) -> WorkKey<'_> {
    (task.framework_slot, owner_of(&task.record))
}

/// A dropped task has failed if its agent refused it. A master drops tasks for passing reasons.
fn has_failed(task: &TaskRow) -> bool {
    match TaskState::try_from(task.state) {
        Ok(TaskState::TaskFailed | TaskState::TaskError | TaskState::TaskLost) => true,
        Ok(TaskState::TaskDropped) => {
            (task.last_status()).is_some_and(|status| !status.uuid.is_empty())
        }
        _ => false,
    }
}

/// Returns the alerts. Those about a service or job end when it is deleted or works again.
pub(super) fn failure_alerts(tables: &ListingTables, approver: &Approver) -> Vec<Alert> {
    let recent = (tables.tasks())
        .filter(|task| task.since > tables.timestamp - FAILURE_WINDOW_SECS && has_failed(task));
    let mut by_work: BTreeMap<WorkKey<'_>, Vec<&TaskRow>> = BTreeMap::new();
    for task in recent.filter(|task| task.is_visible(tables, approver)) {
        by_work.entry(work_key(task)).or_default().push(task);
    }
    by_work.retain(|(_, workload), tasks| !is_deleted(tables, *workload, tasks[0]));
    let failures: Vec<&TaskRow> = by_work.values().flatten().copied().collect();
    let agents = blamed_agents(tables, approver, &failures).into_iter();
    let mut alerts = Vec::from_iter(agents.map(|(id, count)| agent_alert(tables, id, count)));
    by_work.retain(|_, tasks| tasks.len() >= FAILURE_THRESHOLD);
    remove_recovered(tables, &mut by_work);
    alerts.extend(
        by_work
            .iter()
            .map(|((_, workload), tasks)| workload_alert(*workload, tasks)),
    );
    alerts
}

/// Returns whether the scheduler of `task` keeps its records in the state service, and has none for
/// this workload.
fn is_deleted(tables: &ListingTables, workload: Owner<'_>, task: &TaskRow) -> bool {
    let prefix = match workload {
        Owner::Service(_) => keys::APPS,
        Owner::Job(_) => JOBS_PREFIX,
        Owner::LabeledService(_) | Owner::Named(_) => return false,
    };
    let framework = tables.framework_of(task);
    let record = format!("{prefix}{}", workload.name());
    framework.is_some_and(|framework| lacks_record(tables, framework, &record))
}

pub(super) fn is_service_deleted(
    tables: &ListingTables,
    framework: &ParsedFrameworkInfo,
    id: &str,
) -> bool {
    lacks_record(tables, framework, &format!("{}{id}", keys::APPS))
}

fn lacks_record(tables: &ListingTables, framework: &ParsedFrameworkInfo, name: &str) -> bool {
    let (state, record) = (tables.view.state(), &framework.record);
    let id_variable = format!("{}{}", framework.name, keys::FRAMEWORK_ID);
    let definition = keys::variable(&framework.name, name);
    // Without authentication, all clients share the empty principal.
    [record.principal.as_str(), ""].into_iter().any(|owner| {
        let id = state.variable(owner, &id_variable);
        id.is_some_and(|id| id.value == record.framework_id.as_bytes())
            && state.variable(owner, &definition).is_none()
    })
}

/// Removes the services and jobs with a task that was launched after their last failure, and succeeds.
fn remove_recovered<'a>(
    tables: &'a ListingTables,
    by_work: &mut BTreeMap<WorkKey<'a>, Vec<&TaskRow>>,
) {
    let mut failures: BTreeMap<WorkKey<'a>, (f64, f64)> = BTreeMap::new();
    for (key, tasks) in by_work
        .iter()
        .filter(|(key, _)| !matches!(key.1, Owner::Named(_)))
    {
        let last_at = tasks.iter().map(|task| task.since).fold(0.0, f64::max);
        let lifetimes = tasks
            .iter()
            .map(|task| task.since - task.record.wall_launched);
        failures.insert(*key, (last_at, lifetimes.fold(0.0, f64::max)));
    }
    let frameworks: BTreeSet<u32> = failures.keys().map(|(framework, _)| *framework).collect();
    for task in frameworks
        .into_iter()
        .flat_map(|slot| tables.tasks_of_slot(slot))
    {
        let key = work_key(task);
        let Some(&(last_at, longest_lifetime)) = failures.get(&key) else {
            continue;
        };
        let has_succeeded = match key.1 {
            Owner::Job(_) => task.state == TaskState::TaskFinished as i32,
            _ => keeps_running(task, tables.timestamp, longest_lifetime),
        };
        if has_succeeded && task.record.wall_launched > last_at {
            by_work.remove(&key);
        }
    }
}

/// Returns whether a task has clearly outlived those that failed.
fn keeps_running(task: &TaskRow, now: f64, longest_lifetime: f64) -> bool {
    task.state == TaskState::TaskRunning as i32
        && now - task.since >= MIN_RUNNING_SECS.max(2.0 * longest_lifetime)
        && task.last_status().and_then(|status| status.healthy) != Some(false)
}

fn agent_alert(tables: &ListingTables, agent: &str, count: usize) -> Alert {
    let host = tables.agent(agent).map_or(agent, |row| row.display_name());
    let problem = format!(
        "{count} tasks failed on {host} in the last 10 minutes; the same work succeeds on other agents"
    );
    let rows = Subject::rows("tasks", format!("agent={agent} {FAILED_STATES} since<10m"));
    Alert::new(AlertLevel::Error, AlertKind::Workloads, rows, problem).counted(count, None)
}

fn workload_alert(workload: Owner<'_>, tasks: &[&TaskRow]) -> Alert {
    let (name, framework) = (workload.name(), &tasks[0].record.framework_id);
    let filter = format!(
        "{}={} framework={framework}",
        workload.field(),
        quote_filter_value(&name)
    );
    // Clients of earlier releases apply the filter of a list that they do not know to the events,
    // which have no `state`.
    let subject = match workload {
        Owner::Service(_) => Subject::service(&name, filter),
        Owner::Job(_) => Subject::job(&name, filter),
        Owner::LabeledService(_) | Owner::Named(_) => {
            Subject::rows("tasks", format!("{filter} {FAILED_STATES}"))
        }
    };
    let problem = format!("{name} failed {} times in the last 10 minutes", tasks.len());
    let since = tasks.iter().map(|task| task.since).min_by(f64::total_cmp);
    Alert::new(AlertLevel::Error, AlertKind::Workloads, subject, problem)
        .counted(tasks.len(), since)
}

/// The recent failures of one version of a workload.
#[derive(Default)]
struct VersionFailures<'a> {
    by_agent: BTreeMap<&'a str, AgentFailures>,
    /// The longest time from launch to failure.
    longest_lifetime: f64,
    /// When the work last succeeded on an agent without failures; now, if it still runs there.
    succeeded_elsewhere_at: Option<f64>,
}

struct AgentFailures {
    count: usize,
    first_at: f64,
    /// Whether a task that was launched after the first failure succeeded on this agent.
    has_recovered: bool,
}

impl VersionFailures<'_> {
    /// Takes into account a task of the same version that runs or has finished.
    fn add_success(&mut self, task: &TaskRow, now: f64) {
        let at = match task.state == TaskState::TaskFinished as i32 {
            true => task.since,
            false if keeps_running(task, now, self.longest_lifetime) => now,
            false => return,
        };
        match self.by_agent.get_mut(task.record.agent_id.as_str()) {
            Some(agent) => agent.has_recovered |= task.record.wall_launched > agent.first_at,
            None => {
                let latest = self.succeeded_elsewhere_at.get_or_insert(at);
                *latest = latest.max(at);
            }
        }
    }
}

/// Returns the agents on which work fails that succeeds elsewhere, with the number of such failures.
fn blamed_agents<'a>(
    tables: &'a ListingTables,
    approver: &Approver,
    failures: &[&'a TaskRow],
) -> BTreeMap<&'a str, usize> {
    let mut blamed: BTreeMap<&str, usize> = BTreeMap::new();
    if failures.len() < FAILURE_THRESHOLD {
        return blamed;
    }
    let mut work: BTreeMap<WorkKey<'a>, BTreeMap<Option<&str>, VersionFailures<'a>>> =
        BTreeMap::new();
    for &task in failures {
        let versions = work.entry(work_key(task)).or_default();
        let version = versions.entry(service_version(&task.record)).or_default();
        version.longest_lifetime = version
            .longest_lifetime
            .max(task.since - task.record.wall_launched);
        let agent = version.by_agent.entry(task.record.agent_id.as_str());
        let agent = agent.or_insert(AgentFailures {
            count: 0,
            first_at: task.since,
            has_recovered: false,
        });
        agent.count += 1;
        agent.first_at = agent.first_at.min(task.since);
    }
    let mut frameworks: Vec<u32> = work.keys().map(|(framework, _)| *framework).collect();
    frameworks.dedup();
    let succeeding = [TaskState::TaskRunning, TaskState::TaskFinished].map(|it| it as i32);
    for task in frameworks
        .into_iter()
        .flat_map(|it| tables.tasks_of_slot(it))
    {
        if succeeding.contains(&task.state)
            && let Some(versions) = work.get_mut(&work_key(task))
            && let Some(version) = versions.get_mut(&service_version(&task.record))
            && task.is_visible(tables, approver)
        {
            version.add_success(task, tables.timestamp);
        }
    }
    for version in work.values().flat_map(BTreeMap::values) {
        for (id, agent) in &version.by_agent {
            let earliest = agent.first_at - MAX_SUCCESS_AGE_SECS;
            if !agent.has_recovered
                && version
                    .succeeded_elsewhere_at
                    .is_some_and(|it| it >= earliest)
            {
                *blamed.entry(*id).or_default() += agent.count;
            }
        }
    }
    blamed.retain(|_, count| *count >= FAILURE_THRESHOLD);
    blamed
}

#[cfg(test)]
mod tests {
    use crate::listing::test_cluster::{TestCluster, TestTask};
    use serde_json::Value;

    /// Returns the alerts about failures after `failing` has failed three times beside `others`.
    fn alerts(failing: &TestTask, others: Vec<TestTask>) -> Vec<Value> {
        let mut cluster = TestCluster::new();
        let failures = [30.0, 20.0, 10.0].map(|it| failing.clone().failed(it));
        for task in failures.into_iter().chain(others) {
            cluster.add(task);
        }
        let mut alerts = cluster.overview()["attention"].as_array().unwrap().clone();
        alerts.retain(|it| it["about"] != "agents");
        alerts
    }

    #[test]
    fn an_agent_is_blamed_only_if_the_same_work_succeeds_elsewhere() {
        let web = |agent| TestTask::service("shop_web", agent).version("v2");
        let job = |agent| TestTask::job("report", agent);
        let plain = |agent| TestTask::plain("batch", agent);
        for (case, failing, others, is_blamed) in [
            ("runs elsewhere", web("A"), vec![web("B")], true),
            (
                "finishes elsewhere",
                job("A"),
                vec![job("B").finished(15.0)],
                true,
            ),
            ("same name elsewhere", plain("A"), vec![plain("B")], true),
            (
                "an older instance survives here",
                web("A"),
                vec![web("A"), web("B")],
                true,
            ),
            ("ran nowhere else", web("A"), vec![], false),
            (
                "other work runs",
                web("A"),
                vec![job("B"), TestTask::service("db", "B")],
                false,
            ),
            (
                "other work fails too",
                web("A"),
                vec![job("A").failed(5.0)],
                false,
            ),
            ("bad release", web("A"), vec![web("B").version("v1")], false),
            (
                "fails there too",
                web("A"),
                vec![web("B"), web("B").failed(5.0)],
                false,
            ),
            (
                "has only just started",
                web("A"),
                vec![web("B").running_for(-60.0)],
                false,
            ),
            (
                "crashes late",
                web("A").lifetime(100.0),
                vec![web("B").running_for(90.0)],
                false,
            ),
            (
                "unhealthy elsewhere",
                web("A"),
                vec![web("B").unhealthy()],
                false,
            ),
            (
                "broke since",
                job("A"),
                vec![job("B").finished(500.0)],
                false,
            ),
            (
                "flaky",
                job("A"),
                vec![job("A").finished(15.0), job("B").finished(15.0)],
                false,
            ),
        ] {
            let alerts = alerts(&failing, others);
            let texts = alerts.iter().filter_map(|it| it["text"].as_str());
            let blaming: Vec<_> = texts.filter(|it| it.contains("host-")).collect();
            assert_eq!(blaming.len(), usize::from(is_blamed), "{case}: {blaming:?}");
            assert!(
                blaming
                    .iter()
                    .all(|it| it.starts_with("3 tasks failed on host-A")),
                "{case}"
            );
        }
    }

    #[test]
    fn an_alert_ends_when_the_work_succeeds_again() {
        let web = || TestTask::service("shop_web", "A");
        let job = || TestTask::job("report", "A");
        for (case, failing, other, count) in [
            ("a new task runs", web(), web().running_for(7.0), 0),
            (
                "it has only just started",
                web(),
                web().running_for(-60.0),
                1,
            ),
            (
                "it is unhealthy",
                web(),
                web().running_for(7.0).unhealthy(),
                1,
            ),
            ("an older task runs", web(), web(), 1),
            ("a new run has finished", job(), job().finished(7.0), 0),
            ("it still runs", job(), job().running_for(7.0), 1),
        ] {
            assert_eq!(alerts(&failing, vec![other]).len(), count, "{case}");
        }
    }

    #[test]
    fn crashing_work_gets_one_alert_with_its_name() {
        let sidecar = TestTask::service("shop_web", "B")
            .named("sidecar")
            .failed(5.0);
        let found = alerts(&TestTask::service("shop_web", "A"), vec![sidecar]);
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(
            [&found[0]["about"], &found[0]["service"]],
            ["services", "/shop/web"]
        );
        assert_eq!(
            found[0]["text"],
            "/shop/web failed 4 times in the last 10 minutes"
        );
        assert_eq!(found[0]["where"], "service=\"/shop/web\" framework=F");
        let found = alerts(&TestTask::job("report", "A"), vec![]);
        assert_eq!([&found[0]["about"], &found[0]["job"]], ["jobs", "report"]);
        assert_eq!(
            alerts(&TestTask::plain("batch", "A"), vec![])[0]["about"],
            "tasks"
        );
    }
}
