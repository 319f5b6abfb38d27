//! Agent metrics under their Mesos names. Gauges come from the state snapshot, counters from
//! [`AgentCounters`](crate::shell::counters::AgentCounters).

use super::context::ApiContext;
use crate::render::{
    state::used_resources,
    tasks::{self, TaskStage},
    values,
};
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};
use tepui_agent_machine::{
    model::{Resources, wire::TaskState},
    output::AgentView,
};
use tepui_service::{
    observability::{health, metrics::Timer, system},
    security::certificates::CertificateFile,
};

/// Terminal task states that have their own counter, with the metric name.
const TERMINAL_STATE_METRICS: &[(TaskState, &str)] = &[
    (TaskState::TaskFailed, "tasks_failed"),
    (TaskState::TaskFinished, "tasks_finished"),
    (TaskState::TaskGone, "tasks_gone"),
    (TaskState::TaskKilled, "tasks_killed"),
    (TaskState::TaskLost, "tasks_lost"),
];

/// Mesos metrics with no equivalent. `docs/reference/metrics.md` gives the reasons.
const ALWAYS_ZERO: [&str; 5] = [
    "resource_provider_manager/events/disconnect",
    "resource_provider_manager/events/subscribe",
    "resource_provider_manager/subscribed",
    "slave/executors_preempted",
    "slave/recovery_errors",
];

/// Returns all metrics by name.
pub(crate) fn collect(app: &ApiContext, view: &AgentView) -> BTreeMap<String, f64> {
    let mut metrics = BTreeMap::new();
    system::export_metrics(&mut metrics);
    let certificates = CertificateFile::of(&app.settings.startup_info.common);
    health::export_metrics(&certificates, &mut metrics);
    let mut pulls = Timer::new();
    for duration in app.containerizer.image_pull_times() {
        pulls.record(duration);
    }
    pulls.export("containerizer/docker/image_pull", &mut metrics);
    let mut put = |name: &str, value: f64| {
        metrics.insert(name.to_owned(), value);
    };
    let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed) as f64;
    let counters = &app.counters;
    put("slave/registered", f64::from(u8::from(view.registered)));
    let has_teams = app.settings.authorizer.current().teams().is_some();
    put("tepui/open", f64::from(app.settings.is_open && !has_teams));
    let conditions = *app.conditions.borrow();
    put("tepui/disk_pressure", f64::from(conditions.disk_pressure));
    put("tepui/engine_down", f64::from(conditions.engine_down));
    let gpus = app.containerizer.gpu_usage(None);
    put("tepui/gpus_busy", gpus.busy.unwrap_or(0.0));
    put(
        "tepui/gpu_memory_used_bytes",
        gpus.used_bytes.unwrap_or(0) as f64,
    );
    put("tepui/gpus_faulty", conditions.faulty_gpus.into());
    put("tepui/dns_relay_down", read(&counters.dns_relay_down));
    put("tepui/networks_down", read(&counters.networks_down));
    put("tepui/service_addresses", read(&counters.service_addresses));
    put(
        "tepui/disk_reserve_bytes",
        read(&counters.disk_reserve_bytes),
    );
    for (name, value) in app.uploads.metrics() {
        put(name, value);
    }
    put("tepui/tasks_evicted", read(&counters.evictions));
    put("tepui/released_volumes", read(&counters.released_volumes));
    put(
        "tepui/released_volume_bytes",
        read(&counters.released_volume_bytes),
    );
    put(
        "tepui/images_removed",
        app.containerizer.removed_images() as f64,
    );
    put(
        "slave/uptime_secs",
        (system::now() - app.start_time).max(0.0),
    );
    put(
        "slave/recovery_time_secs",
        read(&counters.recovery_us) / 1e6,
    );
    let mut total = values::resources_from_wire(&view.total);
    total.add(&values::resources_from_wire(&view.oversubscribed));
    export_resource_metrics(&mut put, &total, &used_resources(view));

    let live = view.frameworks.iter().filter(|it| !it.completed);
    put("slave/frameworks_active", live.count() as f64);
    let all_tasks = || view.frameworks.iter().flat_map(|it| &it.tasks);
    let count_in_state = |state: TaskState| {
        let matching = all_tasks().filter(|it| it.state == state as i32 && !it.completed);
        matching.count() as f64
    };
    put(
        "slave/tasks_staging",
        count_in_state(TaskState::TaskStaging),
    );
    put(
        "slave/tasks_starting",
        count_in_state(TaskState::TaskStarting),
    );
    put(
        "slave/tasks_running",
        count_in_state(TaskState::TaskRunning),
    );
    put(
        "slave/tasks_killing",
        count_in_state(TaskState::TaskKilling),
    );
    let count_in_stage =
        |stage: TaskStage| all_tasks().filter(|it| tasks::stage(it) == stage).count() as f64;
    put(
        "slave/executors_registering",
        count_in_stage(TaskStage::Queued),
    );
    put(
        "slave/executors_running",
        count_in_stage(TaskStage::Launched),
    );
    let terminating = view.executors.iter().filter(|it| it.ending);
    put("slave/executors_terminating", terminating.count() as f64);
    {
        let ended = counters.terminal_tasks.lock();
        for (state, name) in TERMINAL_STATE_METRICS {
            let count = ended.get(&(*state as i32)).copied().unwrap_or(0);
            put(&format!("slave/{name}"), count as f64);
        }
        put(
            "slave/executors_terminated",
            ended.values().sum::<u64>() as f64,
        );
    }
    put(
        "slave/container_launch_errors",
        read(&counters.launch_errors),
    );
    put("slave/valid_status_updates", read(&counters.status_updates));
    put(
        "tepui/registrations_failed",
        read(&counters.failed_registrations),
    );
    let messages = *counters.messages.lock();
    put(
        "slave/invalid_status_updates",
        read(&counters.malformed_status_updates) + messages.unknown_task_updates as f64,
    );
    put(
        "slave/valid_framework_messages",
        messages.forwarded_messages as f64,
    );
    put(
        "slave/invalid_framework_messages",
        messages.dropped_messages as f64,
    );
    put(
        "containerizer/mesos/container_destroy_errors",
        app.containerizer.failed_removals() as f64,
    );
    for (name, value) in app.containerizer.fetcher_metrics() {
        put(name, value);
    }
    for name in ALWAYS_ZERO {
        put(name, 0.0);
    }
    let collector = &app.collector;
    let age = collector.allowed_age().as_secs_f64();
    put("slave/executor_directory_max_allowed_age_secs", age);
    put("gc/path_removals_pending", collector.pending() as f64);
    put("gc/path_removals_succeeded", read(&collector.succeeded));
    put("gc/path_removals_failed", read(&collector.failed));
    metrics
}

fn export_resource_metrics(put: &mut impl FnMut(&str, f64), total: &Resources, used: &Resources) {
    let amount =
        |resources: &Resources, name: &str| resources.scalar(name).map_or(0.0, |it| it.as_f64());
    for (suffix, total, used) in [
        ("", total.non_revocable(), used.non_revocable()),
        ("_revocable", total.revocable(), used.revocable()),
    ] {
        for name in ["cpus", "gpus", "mem", "disk"] {
            let (total, used) = (amount(&total, name), amount(&used, name));
            let percent = if total > 0.0 { used / total } else { 0.0 };
            put(&format!("slave/{name}{suffix}_total"), total);
            put(&format!("slave/{name}{suffix}_used"), used);
            put(&format!("slave/{name}{suffix}_percent"), percent);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_of_zero_total_is_zero() {
        let mut metrics = BTreeMap::new();
        let total = Resources::parse("cpus:4;mem:100", "*").unwrap();
        let used = Resources::parse("cpus:1", "*").unwrap();
        let mut put = |name: &str, value| {
            metrics.insert(name.to_owned(), value);
        };
        export_resource_metrics(&mut put, &total, &used);
        assert_eq!(metrics["slave/cpus_percent"], 0.25);
        assert_eq!(metrics["slave/gpus_percent"], 0.0);
        assert_eq!(metrics["slave/cpus_revocable_total"], 0.0);
        assert_eq!(metrics.len(), 24);
    }

    #[test]
    fn revocable_resources_have_separate_metrics() {
        let mut metrics = BTreeMap::new();
        let revocable = |text| -> Resources {
            let all = Resources::parse(text, "*").unwrap();
            let it = all.iter().map(|it| tepui_agent_machine::model::Resource {
                revocable: true,
                ..it.clone()
            });
            it.collect()
        };
        let mut total = Resources::parse("cpus:4;mem:100", "*").unwrap();
        total.add(&revocable("cpus:2"));
        let mut put = |name: &str, value| {
            metrics.insert(name.to_owned(), value);
        };
        export_resource_metrics(&mut put, &total, &revocable("cpus:0.5"));
        assert_eq!(metrics["slave/cpus_total"], 4.0);
        assert_eq!(metrics["slave/cpus_used"], 0.0);
        assert_eq!(metrics["slave/cpus_revocable_total"], 2.0);
        assert_eq!(metrics["slave/cpus_revocable_used"], 0.5);
        assert_eq!(metrics["slave/cpus_revocable_percent"], 0.25);
    }
}
