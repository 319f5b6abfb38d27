//! Results of a task's health check, check and probes. The latest results are checkpointed so that
//! every status can include all of them, and a new result triggers a status update.

use crate::{
    machine::Machine,
    state::{TaskKey, TrackedTask},
    task_summary::TaskSummary,
};
use prost::Message;
use tepui_model::{
    probes::ProbeStatus,
    wire::{self, TaskState, task_status::Reason},
};
use tepui_protocol::link::{self, record::Kind};

/// Adds the latest check results to a status. As in Mesos, `healthy` and `check_status` are set
/// only on TASK_RUNNING.
pub(crate) fn add_check_results(status: &mut wire::TaskStatus, task: &TrackedTask) {
    let progress = &task.progress;
    if status.state == TaskState::TaskRunning as i32 {
        status.healthy = aggregate_health(progress, task.summary());
        let check = &progress.check_status_payload;
        let check = (!check.is_empty()).then(|| wire::CheckStatusInfo::decode(check.clone()));
        status.check_status = check.and_then(Result::ok);
    }
    status.probe_statuses.clone_from(&progress.probe_statuses);
}

/// Returns the combined result of the health check and all probes that affect health: `false` if
/// any failed, and `None` if there are none or one has not reported yet.
fn aggregate_health(progress: &link::TaskProgress, summary: &TaskSummary) -> Option<bool> {
    let has_health_check = summary.has_health_check || progress.healthy.is_some();
    let health_check_result = has_health_check.then_some(progress.healthy).into_iter();
    let probe_result = |name: &str| {
        let probe_result = progress.probe_statuses.iter().find(|it| it.name == name);
        probe_result.map(|it| it.success)
    };
    let probes = summary.probes.iter().filter(|(_, health)| *health);
    let results: Vec<_> = health_check_result
        .chain(probes.map(|(name, _)| probe_result(name)))
        .collect();
    if results.contains(&Some(false)) {
        return Some(false);
    }
    (!results.is_empty() && !results.contains(&None)).then_some(true)
}

/// Returns the status of a check that has not run yet.
fn empty_check_status(kind: wire::check_info::Type) -> Option<wire::CheckStatusInfo> {
    let mut status = wire::CheckStatusInfo {
        r#type: Some(kind as i32),
        ..Default::default()
    };
    match kind {
        wire::check_info::Type::Command => status.command = Some(Default::default()),
        wire::check_info::Type::Http => status.http = Some(Default::default()),
        wire::check_info::Type::Tcp => status.tcp = Some(Default::default()),
        wire::check_info::Type::Unknown => return None,
    }
    Some(status)
}

fn has_check_results(progress: &link::TaskProgress) -> bool {
    progress.healthy.is_some()
        || !progress.check_status_payload.is_empty()
        || !progress.probe_statuses.is_empty()
}

impl Machine {
    /// Records an empty result of the check's type, which the task's statuses carry until the check
    /// has run.
    pub(crate) fn init_check_status(&mut self, key: &TaskKey) {
        let kind = self
            .state
            .tasks
            .get(key)
            .and_then(|it| it.summary().check_type);
        if let Some(status) = kind.and_then(empty_check_status)
            && let Some(mut progress) = self.reportable_progress(key)
        {
            progress.check_status_payload = status.encode_to_vec().into();
            self.record(Kind::Progress(progress));
        }
    }

    /// Handles a health check result. Repeated successes are not reported.
    pub(crate) fn handle_health_check_result(
        &mut self,
        key: &TaskKey,
        healthy: bool,
        kill: bool,
        message: String,
    ) {
        let Some(mut progress) = self.reportable_progress(key) else {
            return;
        };
        if healthy && progress.healthy == Some(true) {
            return;
        }
        progress.healthy = Some(healthy);
        self.record(Kind::Progress(progress));
        let reason = Reason::TaskHealthCheckStatusUpdated;
        self.report_check_result(key, reason, (!message.is_empty()).then_some(message), kill);
    }

    /// Handles a check result, and reports it if it changed.
    pub(crate) fn handle_check_result(&mut self, key: &TaskKey, status: &wire::CheckStatusInfo) {
        let Some(mut progress) = self.reportable_progress(key) else {
            return;
        };
        let payload = status.encode_to_vec();
        if progress.check_status_payload == payload {
            return;
        }
        progress.check_status_payload = payload.into();
        self.record(Kind::Progress(progress));
        self.report_check_result(key, Reason::TaskCheckStatusUpdated, None, false);
    }

    /// Handles a probe result, and reports it if it changed.
    pub(crate) fn handle_probe_result(&mut self, key: &TaskKey, status: ProbeStatus, kill: bool) {
        let Some(mut progress) = self.reportable_progress(key) else {
            return;
        };
        let task = self.state.tasks.get(key);
        let probes = task.map_or(&[][..], |it| &it.summary().probes);
        let probe = probes.iter().find(|(name, _)| *name == status.name);
        let reason = if probe.is_some_and(|(_, health)| *health) {
            Reason::TaskHealthCheckStatusUpdated
        } else {
            Reason::TaskCheckStatusUpdated
        };
        let message = status.message.clone().filter(|_| !status.success);
        let statuses = &mut progress.probe_statuses;
        match statuses.iter_mut().find(|it| it.name == status.name) {
            // Already reported before the agent restarted.
            Some(existing) if *existing == status => return,
            Some(existing) => *existing = status,
            None => statuses.push(status),
        }
        self.record(Kind::Progress(progress));
        self.report_check_result(key, reason, message, kill);
    }

    /// Once the update stream has drained, reports check results that were skipped while it was
    /// backlogged. `acknowledged` is the update that was just acknowledged.
    pub(crate) fn send_skipped_check_results(
        &mut self,
        key: &TaskKey,
        acknowledged: &wire::TaskStatus,
    ) {
        let has_pending_updates = |it: &TrackedTask| !it.pending_updates.is_empty();
        let is_running = acknowledged.state == TaskState::TaskRunning as i32;
        if !is_running || self.state.tasks.get(key).is_none_or(has_pending_updates) {
            return;
        }
        let progress = self.reportable_progress(key);
        if !progress.as_ref().is_some_and(has_check_results) {
            return;
        }
        let current = self.executor_status(key, TaskState::TaskRunning);
        let same_checks = current.check_status == acknowledged.check_status;
        if current.healthy != acknowledged.healthy {
            self.report_check_result(key, Reason::TaskHealthCheckStatusUpdated, None, false);
        } else if !same_checks || current.probe_statuses != acknowledged.probe_statuses {
            self.report_check_result(key, Reason::TaskCheckStatusUpdated, None, false);
        }
    }

    /// Repeats the status of running tasks for masters that were restored from a backup. They may
    /// know neither a task's health nor its addresses, without which it gets no requests. Other
    /// tasks are left out, because the update replaces the status that the backup holds.
    pub(crate) fn report_running_tasks(&mut self) {
        let tasks = self.state.tasks.iter();
        let running = tasks.filter(|(_, it)| it.progress.state == TaskState::TaskRunning as i32);
        let running = running.filter(|(_, it)| !it.progress.silent && !it.progress.kill_ordered);
        let serving = running.filter(|(key, it)| {
            it.summary().is_discoverable
                || has_check_results(&it.progress)
                || !self.own_addresses(key).is_empty()
        });
        for key in serving.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.report_check_result(&key, Reason::AgentReregistered, None, false);
        }
    }

    /// Returns the task's progress if its check results should still be reported. As in Mesos,
    /// reporting stops once the task is terminal or being killed.
    pub(crate) fn reportable_progress(&self, key: &TaskKey) -> Option<link::TaskProgress> {
        let task = self.state.tasks.get(key)?;
        (!task.is_terminal() && !task.progress.kill_ordered).then(|| task.progress.clone())
    }

    fn report_check_result(
        &mut self,
        key: &TaskKey,
        reason: Reason,
        message: Option<String>,
        kill: bool,
    ) {
        // A custom executor sends the first TASK_RUNNING itself; results until then are attached to
        // it.
        let task = self.state.tasks.get(key);
        let is_running = |it: &TrackedTask| it.progress.state == TaskState::TaskRunning as i32;
        if task.is_some_and(|it| !it.launched.under_executor || is_running(it)) {
            let mut status = self.executor_status(key, TaskState::TaskRunning);
            status.reason = Some(reason as i32);
            status.message = message;
            self.enqueue_status_update(key, status);
        }
        if !kill {
            return;
        }
        if let Some(task) = self.state.tasks.get(key) {
            let mut progress = task.progress.clone();
            progress.unhealthy = true;
            self.record(Kind::Progress(progress));
            self.kill_task(key, None);
        }
    }
}
