//! Mesos-compatible metrics: gauges from the read view, counters from the state machine and timers
//! from the I/O shell.
//!
//! Gauges are computed from a [`View`], so they always agree with `/state`. Mesos metrics with no
//! equivalent in Tepui are exported as zero, so that existing dashboards keep working.

use crate::{
    api::context::AppContext,
    shell::machine_thread::{MachineStatus, MachineTimers, wall_now},
};
use prost::Message as _;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
};
use tepui_master_machine::{
    counters::{Counter, MasterCounters},
    frameworks::framework_metrics::{FrameworkMetrics, OfferOutcome},
    model::{
        Quantities, Role,
        id::FrameworkId,
        wire::{
            self, OperationState, TaskState,
            offer::operation,
            scheduler::{call, event},
            task_status,
        },
    },
};
use tepui_master_query::{
    records,
    view::{
        View,
        totals::{self, RoleTotals},
    },
};
use tepui_protocol::log;
use tepui_service::{
    http::common_endpoints::run_blocking,
    observability::{metrics::escape, system},
};

/// Gauge values and settings that come from the I/O shell rather than the view.
#[derive(Debug, Clone, Default)]
struct ShellGauges {
    /// Seconds since the process started serving.
    uptime_secs: f64,
    is_leader: bool,
    /// Whether this master has loaded its state and knows the leader.
    is_recovered: bool,
    master_count: usize,
    /// Open operator event streams.
    operator_subscribers: usize,
    /// Inputs queued for the state machine.
    queued_inputs: usize,
    /// `--publish_per_framework_metrics`.
    publish_per_framework: bool,
    /// Resource names that are excluded from dominant share calculations.
    fair_sharing_excluded: BTreeSet<String>,
}

/// Resources whose cluster totals are exported.
const RESOURCE_NAMES: [&str; 4] = ["cpus", "gpus", "mem", "disk"];

/// Non-terminal task states and their metric names.
const ACTIVE_TASK_STATES: [(TaskState, &str); 5] = [
    (TaskState::TaskStaging, "staging"),
    (TaskState::TaskStarting, "starting"),
    (TaskState::TaskRunning, "running"),
    (TaskState::TaskKilling, "killing"),
    (TaskState::TaskUnreachable, "unreachable"),
];

/// Metric names of the offer operation types.
const OPERATION_TYPES: [&str; 8] = [
    "reserve",
    "unreserve",
    "create",
    "destroy",
    "grow_volume",
    "shrink_volume",
    "create_disk",
    "destroy_disk",
];

/// Non-terminal operation states, counted from the operation records.
const ACTIVE_OPERATION_STATES: [(OperationState, &str); 3] = [
    (OperationState::OperationPending, "pending"),
    (OperationState::OperationRecovering, "recovering"),
    (OperationState::OperationUnreachable, "unreachable"),
];

/// Terminal operation states, counted by the state machine.
const TERMINAL_OPERATION_STATES: [(OperationState, &str); 5] = [
    (OperationState::OperationFinished, "finished"),
    (OperationState::OperationFailed, "failed"),
    (OperationState::OperationError, "error"),
    (OperationState::OperationDropped, "dropped"),
    (OperationState::OperationGoneByOperator, "gone_by_operator"),
];

const TERMINAL_TASK_STATES: [TaskState; 8] = [
    TaskState::TaskDropped,
    TaskState::TaskError,
    TaskState::TaskFailed,
    TaskState::TaskFinished,
    TaskState::TaskGone,
    TaskState::TaskGoneByOperator,
    TaskState::TaskKilled,
    TaskState::TaskLost,
];

/// Offer outcomes and their per-framework metric names.
const OFFER_OUTCOMES: [(OfferOutcome, &str); 4] = [
    (OfferOutcome::Accepted, "accepted"),
    (OfferOutcome::Declined, "declined"),
    (OfferOutcome::Rescinded, "rescinded"),
    (OfferOutcome::Sent, "sent"),
];

/// Mesos metrics with no equivalent. `docs/reference/metrics.md` gives the reasons.
const ALWAYS_ZERO: [&str; 9] = [
    "allocator/event_queue_dispatches",
    "allocator/mesos/event_queue_dispatches",
    "master/event_queue_http_requests",
    "master/event_queue_messages",
    "master/http_cache_hits",
    "master/slave_shutdowns_canceled",
    "master/slave_shutdowns_completed",
    "master/slave_shutdowns_scheduled",
    "registrar/queued_operations",
];

/// Returns all metrics, keyed by name.
pub(crate) async fn collect(app: &AppContext) -> BTreeMap<String, f64> {
    // A follower has no view, so its cluster gauges are zero.
    let view = app.snapshot().await.ok();
    // Borrow only once: a second borrow could deadlock behind a writer that waits for the first.
    let (is_recovered, master_count) = {
        let it = app.leadership.borrow();
        (it.leader.is_some(), it.masters.len())
    };
    let gauges = ShellGauges {
        uptime_secs: (wall_now().as_secs() - app.start_time).max(0.0),
        is_leader: app.shared.is_leading(),
        is_recovered,
        master_count,
        operator_subscribers: app.subscribers.load(Ordering::Relaxed),
        queued_inputs: app.input_queue.queued_inputs(),
        publish_per_framework: app.settings.flags.publish_per_framework_metrics,
        fair_sharing_excluded: app.settings.machine.allocator.fair_sharing_excluded.clone(),
    };
    let status = app.shared.status();
    // Runs on a blocking thread: 1,000 frameworks produce about 100,000 metrics.
    let mut metrics = run_blocking(move || build_snapshot(view.as_deref(), &status, &gauges)).await;
    let MachineTimers {
        commits,
        allocations,
        allocation_delays,
    } = app.shared.timers();
    commits.export("registrar/state_store", &mut metrics);
    allocations.export("allocator/mesos/allocation_run", &mut metrics);
    allocation_delays.export("allocator/mesos/allocation_run_latency", &mut metrics);
    if let Some(replica) = app.replica.get() {
        let version = replica.cluster_version();
        metrics.insert("tepui/cluster_version".into(), version as f64);
        let written = replica.log_write_stats();
        metrics.insert("tepui/log/writes".into(), written.writes as f64);
        metrics.insert("tepui/log/entries".into(), written.entries as f64);
        metrics.insert("tepui/log/bytes".into(), written.bytes as f64);
        for (cause, count) in replica.election_counts() {
            metrics.insert(format!("tepui/raft/elections/{cause}"), count as f64);
        }
    }
    app.framework_rate_limiter.export_metrics(&mut metrics);
    app.v0_counters.export_metrics(&mut metrics);
    super::archive::report::export_metrics(app, &mut metrics);
    super::certificates::export_metrics(app, &mut metrics);
    super::teams::export_metrics(app, &mut metrics);
    super::shares::export_metrics(app, &mut metrics).await;
    super::host_reports::export_metrics(app, &mut metrics);
    super::alerts::export_health(app, &mut metrics);
    let removals = app.shared.agent_removals();
    metrics.insert(
        "tepui/agent_removal/paused".into(),
        f64::from(removals.is_paused),
    );
    metrics.insert("tepui/agent_removal/queued".into(), removals.queued as f64);
    let health = app.shared.agent_health();
    for (condition, count) in tepui_master_machine::AgentCondition::ALL
        .into_iter()
        .zip(health.counts)
    {
        metrics.insert(format!("tepui/agents/{}", condition.name()), count as f64);
    }
    let is_suspected = f64::from(health.is_partition_suspected);
    metrics.insert("tepui/partition_suspected".into(), is_suspected);
    let is_diverged = app.peers.divergence.is_diverged.load(Ordering::Relaxed);
    let replacements = app.peers.divergence.replacements.load(Ordering::Relaxed);
    let is_encrypted = app.settings.keys.current.is_some();
    metrics.insert("tepui/raft/encrypted".into(), f64::from(is_encrypted));
    metrics.insert("tepui/raft/diverged".into(), f64::from(is_diverged));
    metrics.insert("tepui/raft/state_replacements".into(), replacements as f64);
    metrics.insert(
        "tepui/raft/term".into(),
        app.leadership.borrow().term as f64,
    );
    metrics
}

fn build_snapshot(
    view: Option<&View>,
    status: &MachineStatus,
    gauges: &ShellGauges,
) -> BTreeMap<String, f64> {
    let mut metrics = MetricMap(BTreeMap::new());
    metrics.set("master/uptime_secs", gauges.uptime_secs);
    metrics.set_count("master/elected", usize::from(gauges.is_leader));
    // Rolling upgrades wait for this metric before moving on to the next master.
    metrics.set_count("registrar/log/recovered", usize::from(gauges.is_recovered));
    metrics.set_count("registrar/log/ensemble_size", gauges.master_count);
    metrics.set_count(
        "master/operator_event_stream_subscribers",
        gauges.operator_subscribers,
    );
    metrics.set_count("master/event_queue_dispatches", gauges.queued_inputs);
    metrics.set("master/panics_survived", status.panics as f64);
    metrics.set("master/contradictions", status.invariant_violations as f64);
    for name in ALWAYS_ZERO {
        metrics.set(name, 0.0);
    }
    let zero_counters = MasterCounters::default();
    let counters = status.counters.as_ref().unwrap_or(&zero_counters);
    add_counters(&mut metrics, counters);
    let empty_view = View::new(tepui_state::ClusterState::new());
    let view = view.unwrap_or(&empty_view);
    add_agent_metrics(&mut metrics, view);
    add_framework_metrics(&mut metrics, view, gauges.publish_per_framework);
    add_task_metrics(&mut metrics, view);
    add_operation_metrics(&mut metrics, view, counters);
    let by_role = totals::role_totals(view);
    add_quota_metrics(&mut metrics, view, &by_role);
    add_dominant_shares(&mut metrics, view, &by_role, &gauges.fair_sharing_excluded);
    for (role, count) in status.filter_counts.iter() {
        let name = format!("allocator/mesos/offer_filters/roles/{role}/active");
        metrics.set(name, *count as f64);
    }
    system::export_metrics(&mut metrics.0);
    metrics.0
}

struct MetricMap(BTreeMap<String, f64>);

impl MetricMap {
    fn set(&mut self, name: impl Into<String>, value: f64) {
        self.0.insert(name.into(), value);
    }

    fn set_count(&mut self, name: impl Into<String>, count: usize) {
        self.set(name, count as f64);
    }

    fn add(&mut self, name: impl Into<String>, value: f64) {
        *self.0.entry(name.into()).or_default() += value;
    }
}

fn add_counters(metrics: &mut MetricMap, counters: &MasterCounters) {
    for (name, value) in counters.iter() {
        // The state machine also holds the allocator's counters, which do not belong under
        // `master/`.
        if !name.starts_with("allocator/") {
            metrics.set(format!("master/{name}"), value as f64);
        }
    }
    let runs = counters.get(Counter::AllocationRuns) as f64;
    metrics.set("allocator/mesos/allocation_runs", runs);
    for (state, source, reason, count) in counters.terminal_tasks() {
        let state = TaskState::try_from(state);
        let source = task_status::Source::try_from(source);
        let reason = reason.and_then(|it| task_status::Reason::try_from(it).ok());
        // As in Mesos, a task without a reason is counted only by its state.
        if let (Ok(state), Ok(source), Some(reason)) = (state, source, reason) {
            let (state, source, reason) = (
                state.as_str_name(),
                source.as_str_name(),
                reason.as_str_name(),
            );
            let name = format!("master/{state}/{source}/{reason}");
            // Monitoring systems expect the pre-1.0 Mesos names ("slave" instead of "agent").
            let name = name.to_ascii_lowercase();
            let name = name.replace("/source_agent/", "/source_slave/");
            let name = name.replace("/reason_agent_", "/reason_slave_");
            metrics.add(name, count as f64);
        }
    }
}

/// Adds agent counts by connection state, and cluster-wide resource totals.
fn add_agent_metrics(metrics: &mut MetricMap, view: &View) {
    let (mut connected, mut active, mut registered) = (0, 0, 0);
    // Index 0 holds the non-revocable resources, index 1 the revocable ones.
    let mut total = [Quantities::new(), Quantities::new()];
    let mut used = [Quantities::new(), Quantities::new()];
    let mut offered = Quantities::new();
    for (id, record, link) in view.registered_agents() {
        registered += 1;
        connected += usize::from(link.connected);
        active += usize::from(link.active);
        let resources = view.total_resources(id, record);
        total[0].add(&resources.non_revocable().quantities());
        total[1].add(&resources.revocable().quantities());
        let sum = totals::agent_totals(view, id);
        used[0].add(&sum.used.non_revocable().quantities());
        used[1].add(&sum.used.revocable().quantities());
        offered.add(&sum.offered.quantities());
    }
    let unreachable = log::AgentState::Unreachable as i32;
    let unreachable = view
        .state()
        .agents()
        .filter(|(_, it)| it.state == unreachable)
        .count();
    metrics.set_count("master/slaves_connected", connected);
    metrics.set_count("master/slaves_disconnected", registered - connected);
    metrics.set_count("master/slaves_active", active);
    metrics.set_count("master/slaves_inactive", registered - active);
    metrics.set_count("master/slaves_unreachable", unreachable);
    metrics.set_count("master/outstanding_offers", view.offers().len());
    for (index, infix) in ["", "_revocable"].into_iter().enumerate() {
        for kind in RESOURCE_NAMES {
            let total = total[index].get(kind).as_f64();
            let used = used[index].get(kind).as_f64();
            let share = if total > 0.0 { used / total } else { 0.0 };
            metrics.set(format!("master/{kind}{infix}_total"), total);
            metrics.set(format!("master/{kind}{infix}_used"), used);
            metrics.set(format!("master/{kind}{infix}_percent"), share);
        }
    }
    for kind in ["cpus", "mem", "disk"] {
        let name = format!("allocator/mesos/resources/{kind}");
        let sum = |all: &[Quantities; 2]| all[0].get(kind).as_f64() + all[1].get(kind).as_f64();
        metrics.set(format!("{name}/total"), sum(&total));
        let offered_or_allocated = sum(&used) + offered.get(kind).as_f64();
        metrics.set(format!("{name}/offered_or_allocated"), offered_or_allocated);
    }
}

/// Adds framework counts by connection state and, if enabled, the per-framework metrics.
fn add_framework_metrics(metrics: &mut MetricMap, view: &View, publish_per_framework: bool) {
    let (mut connected, mut active, mut total) = (0, 0, 0);
    for (id, record) in view.state().frameworks() {
        let link = view.framework_connection(id);
        total += 1;
        connected += usize::from(link.connected);
        active += usize::from(link.active);
        if publish_per_framework {
            add_per_framework_metrics(metrics, view, id, record);
        }
    }
    metrics.set_count("master/frameworks_connected", connected);
    metrics.set_count("master/frameworks_disconnected", total - connected);
    metrics.set_count("master/frameworks_active", active);
    metrics.set_count("master/frameworks_inactive", total - active);
}

fn add_per_framework_metrics(
    metrics: &mut MetricMap,
    view: &View,
    id: &FrameworkId,
    record: &log::Framework,
) {
    let name = records::decode_framework_info(record).name;
    let prefix = format!("master/frameworks/{}/{id}", escape(&name));
    let link = view.framework_connection(id);
    metrics.set_count(format!("{prefix}/subscribed"), usize::from(link.connected));
    let counters = link.metrics.unwrap_or_default();
    add_framework_counters(metrics, &prefix, &counters);
    // No task is ever in this state, but Mesos exports the metric.
    metrics.set(format!("{prefix}/tasks/active/task_unknown"), 0.0);
    let tasks = view.state().tasks_of_framework(id);
    for (state, count) in count_by_active_state(tasks.map(|(_, task)| task.state)) {
        metrics.set_count(format!("{prefix}/tasks/active/task_{state}"), count);
    }
    let suppressed: BTreeSet<&str> = record.suppressed_roles.iter().map(String::as_str).collect();
    for role in records::subscribed_roles(record) {
        let is_suppressed = usize::from(suppressed.contains(role.as_str()));
        metrics.set_count(format!("{prefix}/roles/{role}/suppressed"), is_suppressed);
    }
}

/// Adds the state machine's counters for one framework.
fn add_framework_counters(metrics: &mut MetricMap, prefix: &str, counters: &FrameworkMetrics) {
    let mut set = |name: String, count: u64| metrics.set(format!("{prefix}/{name}"), count as f64);
    set("calls".to_owned(), counters.calls.sum());
    set("events".to_owned(), counters.events.sum());
    set("operations".to_owned(), counters.operations.sum());
    // All values of these enums are below 64. Value 0 is UNKNOWN and is never counted.
    for number in 1..64 {
        if let Ok(kind) = call::Type::try_from(number) {
            let name = kind.as_str_name().to_ascii_lowercase();
            set(format!("calls/{name}"), counters.calls.get(kind));
        }
        if let Ok(kind) = event::Type::try_from(number) {
            let name = kind.as_str_name().to_ascii_lowercase();
            set(format!("events/{name}"), counters.events.get(kind));
        }
        if let Ok(kind) = operation::Type::try_from(number) {
            let name = kind.as_str_name().to_ascii_lowercase();
            set(format!("operations/{name}"), counters.operations.get(kind));
        }
    }
    for (outcome, name) in OFFER_OUTCOMES {
        set(format!("offers/{name}"), counters.offers.get(outcome));
    }
    for state in TERMINAL_TASK_STATES {
        let name = state.as_str_name().to_ascii_lowercase();
        set(
            format!("tasks/terminal/{name}"),
            counters.terminal_tasks.get(state),
        );
    }
}

/// Returns the name of each state that is not terminal, with its number of tasks. For a framework
/// that is not partition-aware, an unreachable task is terminal.
fn count_by_active_state(
    task_states: impl Iterator<Item = i32>,
) -> impl Iterator<Item = (&'static str, usize)> {
    let mut counts = BTreeMap::<i32, usize>::new();
    for state in task_states {
        *counts.entry(state).or_default() += 1;
    }
    let states = ACTIVE_TASK_STATES.into_iter();
    states.map(move |(state, name)| (name, counts.get(&(state as i32)).copied().unwrap_or(0)))
}

fn add_task_metrics(metrics: &mut MetricMap, view: &View) {
    let tasks = view.state().tasks();
    for (state, count) in count_by_active_state(tasks.map(|(_, _, task)| task.state)) {
        metrics.set_count(format!("master/tasks_{state}"), count);
    }
}

fn add_operation_metrics(metrics: &mut MetricMap, view: &View, counters: &MasterCounters) {
    let states = || {
        ACTIVE_OPERATION_STATES
            .into_iter()
            .chain(TERMINAL_OPERATION_STATES)
    };
    let prefixes = OPERATION_TYPES
        .iter()
        .map(|it| format!("master/operations/{it}"));
    for prefix in prefixes.chain(["master/operations".to_owned()]) {
        metrics.set(format!("{prefix}/total"), 0.0);
        for (_, state) in states() {
            metrics.set(format!("{prefix}/{state}"), 0.0);
        }
    }
    let mut add = |kind: operation::Type, state: i32, count: u64| {
        let Some((_, state)) = states().find(|(it, _)| *it as i32 == state) else {
            return;
        };
        for name in ["total", state] {
            metrics.add(format!("master/operations/{name}"), count as f64);
            // An operation without a type is rejected, and has no per-type metric.
            if kind != operation::Type::Unknown {
                let kind = kind.as_str_name().to_ascii_lowercase();
                metrics.add(format!("master/operations/{kind}/{name}"), count as f64);
            }
        }
    };
    for record in view.state().operations() {
        if ACTIVE_OPERATION_STATES
            .iter()
            .any(|(it, _)| *it as i32 == record.state)
        {
            let info = wire::offer::Operation::decode(record.info_payload.clone());
            add(info.unwrap_or_default().r#type(), record.state, 1);
        }
    }
    for (kind, state, count) in counters.operations() {
        add(kind.try_into().unwrap_or_default(), state, count);
    }
}

fn add_quota_metrics(metrics: &mut MetricMap, view: &View, roles: &BTreeMap<Role, RoleTotals>) {
    let prefix = |role: &str| format!("allocator/mesos/quota/roles/{role}/resources");
    let mut cluster_consumed = Quantities::new();
    for (role, usage) in roles {
        let consumed = usage.consumed();
        if role.parent().is_none() {
            cluster_consumed.add(&consumed);
        }
        for (name, amount) in consumed.iter() {
            let name = format!("{}/{name}/consumed", prefix(role.as_str()));
            metrics.set(name, amount.as_f64());
        }
    }
    // The root of the role tree has an empty name.
    for (name, amount) in cluster_consumed.iter() {
        metrics.set(format!("{}/{name}/consumed", prefix("")), amount.as_f64());
    }
    for (role, quota) in view.state().quotas() {
        let prefix = prefix(role);
        for (name, amount) in &quota.guarantees {
            metrics.set(format!("{prefix}/{name}/guarantee"), amount.value);
        }
        for (name, amount) in &quota.limits {
            metrics.set(format!("{prefix}/{name}/limit"), amount.value);
        }
        let usage = roles.get(&Role::from(role));
        for (name, amount) in usage.map(|it| it.in_use()).unwrap_or_default().iter() {
            let name = format!("{prefix}/{name}/offered_or_allocated");
            metrics.set(name, amount.as_f64());
        }
    }
}

/// Adds the dominant share of each subscribed role, which determines the allocation order. It is
/// the largest fraction of any cluster resource that the role's frameworks hold, divided by the
/// role's weight.
fn add_dominant_shares(
    metrics: &mut MetricMap,
    view: &View,
    roles: &BTreeMap<Role, RoleTotals>,
    excluded: &BTreeSet<String>,
) {
    let mut cluster = Quantities::new();
    for (id, record, _) in view.registered_agents() {
        cluster.add(&view.total_resources(id, record).quantities());
    }
    let subscribed = view
        .state()
        .frameworks()
        .flat_map(|(_, record)| records::subscribed_roles(record));
    for role in subscribed.collect::<BTreeSet<Role>>() {
        let allocated = roles.get(&role).map(|it| &it.direct_usage);
        let fractions = cluster
            .iter()
            .filter(|(name, _)| !excluded.contains(&***name));
        let fractions = fractions.map(|(name, total)| {
            let allocated = allocated.map_or(0.0, |it| it.get(name).as_f64());
            allocated / total.as_f64()
        });
        let weight = view.state().weight(role.as_str());
        let weight = weight.map_or(1.0, |micro| micro as f64 / 1e6);
        let share = fractions.filter(|it| it.is_finite()).fold(0.0, f64::max) / weight;
        let name = format!("allocator/mesos/roles/{role}/shares/dominant");
        metrics.set(name, share);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_master_machine::output::ViewChange;
    use tepui_state::ClusterState;

    #[test]
    fn empty_master_exports_all_static_metric_names() {
        let metrics = build_snapshot(None, &MachineStatus::default(), &ShellGauges::default());
        for name in [
            "master/cpus_total",
            "master/disk_revocable_percent",
            "master/frameworks_connected",
            "master/messages_kill_task",
            "master/operations/grow_volume/pending",
            "master/outstanding_offers",
            "master/slave_removals/reason_unhealthy",
            "master/slaves_connected",
            "master/tasks_running",
            "master/tasks_gone_by_operator",
            "master/uptime_secs",
            "allocator/mesos/allocation_runs",
            "allocator/mesos/resources/mem/offered_or_allocated",
            "system/mem_total_bytes",
        ] {
            assert!(metrics.contains_key(name), "{name}");
        }
        assert!(!metrics.contains_key("master/allocator/allocation_runs"));
        assert_eq!(metrics["master/elected"], 0.0);
    }

    #[test]
    fn frameworks_and_their_tasks_are_counted() {
        use log::operation::Kind;
        let info = wire::FrameworkInfo {
            user: "u".into(),
            name: "a name/1".into(),
            ..Default::default()
        };
        let framework = log::Framework {
            framework_id: "F".into(),
            info_payload: info.encode_to_vec().into(),
            suppressed_roles: vec!["*".into()],
            ..Default::default()
        };
        let task = |id: &str, state: TaskState| {
            Kind::LaunchTask(Box::new(log::LaunchTask {
                task: Some(log::Task {
                    framework_id: "F".into(),
                    task_id: id.into(),
                    agent_id: "S".into(),
                    state: state as i32,
                    ..Default::default()
                }),
                ..Default::default()
            }))
        };
        let put = Kind::PutFramework(Box::new(log::PutFramework {
            framework: Some(framework),
        }));
        let kinds = [
            put,
            task("1", TaskState::TaskRunning),
            task("2", TaskState::TaskRunning),
            task("3", TaskState::TaskStaging),
        ];
        let entry = log::Entry {
            operations: kinds
                .map(|kind| log::Operation { kind: Some(kind) })
                .to_vec(),
            ..Default::default()
        };
        let mut state = ClusterState::new();
        state.apply_entry(&entry).unwrap();
        let mut view = View::new(state);
        view.apply_change(&ViewChange::Framework {
            framework_id: "F".into(),
            connected: true,
            active: false,
            transport: None,
            metrics: None,
        });
        let snapshot_with = |publish_per_framework| {
            let gauges = ShellGauges {
                publish_per_framework,
                ..ShellGauges::default()
            };
            build_snapshot(Some(&view), &MachineStatus::default(), &gauges)
        };
        let metrics = snapshot_with(true);
        assert_eq!(metrics["master/tasks_running"], 2.0);
        assert_eq!(metrics["master/tasks_staging"], 1.0);
        assert_eq!(metrics["master/frameworks_connected"], 1.0);
        assert_eq!(metrics["master/frameworks_inactive"], 1.0);
        let prefix = "master/frameworks/a%20name%2F1/F";
        assert_eq!(metrics[&format!("{prefix}/subscribed")], 1.0);
        assert_eq!(metrics[&format!("{prefix}/tasks/active/task_running")], 2.0);
        assert_eq!(metrics[&format!("{prefix}/roles/*/suppressed")], 1.0);
        assert_eq!(metrics[&format!("{prefix}/calls/accept")], 0.0);
        let without_per_framework = snapshot_with(false);
        assert_eq!(without_per_framework["master/frameworks_connected"], 1.0);
        assert!(
            !without_per_framework
                .keys()
                .any(|it| it.starts_with("master/frameworks/"))
        );
    }
}
