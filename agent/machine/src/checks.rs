//! What the health check, the check and the probes of a task have found: remembered, so that every
//! status can say all of it, and told when it is news.

use crate::{
    task_summary::Brief,
    state::{Task, TaskKey},
    machine::Machine,
};
use prost::Message;
use tepui_model::{
    link::{self, record::Kind},
    probes::ProbeStatus,
    wire::{self, TaskState, task_status::Reason},
};

/// Adds to a status what was found last. As with Mesos, health and check are said of running tasks.
pub(crate) fn add_findings(status: &mut wire::TaskStatus, task: &Task) {
    let progress = &task.progress;
    if status.state == TaskState::TaskRunning as i32 {
        status.healthy = health(progress, task.brief());
        let check = &progress.check_status_payload;
        let check = (!check.is_empty()).then(|| wire::CheckStatusInfo::decode(check.clone()));
        status.check_status = check.and_then(Result::ok);
    }
    status.probe_statuses.clone_from(&progress.probe_statuses);
}

/// What the health check and all probes that count for health say together; `None` while one that
/// might still say no has said nothing.
fn health(progress: &link::TaskProgress, brief: &Brief) -> Option<bool> {
    let checked = brief.has_health_check || progress.healthy.is_some();
    let own = checked.then_some(progress.healthy).into_iter();
    let found = |name: &str| {
        let found = progress.probe_statuses.iter().find(|it| it.name == name);
        found.map(|it| it.success)
    };
    let probes = brief.probes.iter().filter(|(_, health)| *health);
    let all: Vec<_> = own.chain(probes.map(|(name, _)| found(name))).collect();
    if all.contains(&Some(false)) {
        return Some(false);
    }
    (!all.is_empty() && !all.contains(&None)).then_some(true)
}

/// The result of a check that has not looked yet.
fn empty_check(kind: wire::check_info::Type) -> Option<wire::CheckStatusInfo> {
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

impl Machine {
    /// The first statuses of a task with a check carry an empty result of its type.
    pub(crate) fn expect_check(&mut self, key: &TaskKey) {
        let kind = self
            .knowledge
            .tasks
            .get(key)
            .and_then(|it| it.brief().check);
        if let Some(status) = kind.and_then(empty_check)
            && let Some(mut progress) = self.listening(key)
        {
            progress.check_status_payload = status.encode_to_vec().into();
            self.record(Kind::Progress(progress));
        }
    }

    /// A result of the health check; a success that was told already is no news.
    pub(crate) fn health_checked(
        &mut self,
        key: &TaskKey,
        healthy: bool,
        kill: bool,
        message: String,
    ) {
        let Some(mut progress) = self.listening(key) else {
            return;
        };
        if healthy && progress.healthy == Some(true) {
            return;
        }
        progress.healthy = Some(healthy);
        self.record(Kind::Progress(progress));
        let reason = Reason::TaskHealthCheckStatusUpdated;
        self.found(key, reason, (!message.is_empty()).then_some(message), kill);
    }

    /// A result of the check.
    pub(crate) fn checked(&mut self, key: &TaskKey, status: &wire::CheckStatusInfo) {
        let Some(mut progress) = self.listening(key) else {
            return;
        };
        let payload = status.encode_to_vec();
        if progress.check_status_payload == payload {
            return;
        }
        progress.check_status_payload = payload.into();
        self.record(Kind::Progress(progress));
        self.found(key, Reason::TaskCheckStatusUpdated, None, false);
    }

    /// What a probe says now.
    pub(crate) fn probed(&mut self, key: &TaskKey, status: ProbeStatus, kill: bool) {
        let Some(mut progress) = self.listening(key) else {
            return;
        };
        let task = self.knowledge.tasks.get(key);
        let probes = task.map_or(&[][..], |it| &it.brief().probes);
        let probe = probes.iter().find(|(name, _)| *name == status.name);
        let reason = match probe.is_some_and(|(_, health)| *health) {
            true => Reason::TaskHealthCheckStatusUpdated,
            false => Reason::TaskCheckStatusUpdated,
        };
        let message = status.message.clone().filter(|_| !status.success);
        let all = &mut progress.probe_statuses;
        match all.iter_mut().find(|it| it.name == status.name) {
            // By an agent before this one.
            Some(told) if *told == status => return,
            Some(told) => *told = status,
            None => all.push(status),
        }
        self.record(Kind::Progress(progress));
        self.found(key, reason, message, kill);
    }

    /// Tells what was found while too many updates waited; `last` is the one that was acknowledged now.
    pub(crate) fn catch_up(&mut self, key: &TaskKey, last: &wire::TaskStatus) {
        let waits = |it: &Task| !it.updates.is_empty();
        let is_running = last.state == TaskState::TaskRunning as i32;
        if !is_running || self.knowledge.tasks.get(key).is_none_or(waits) {
            return;
        }
        let has_found = |it: link::TaskProgress| {
            it.healthy.is_some()
                || !it.check_status_payload.is_empty()
                || !it.probe_statuses.is_empty()
        };
        if !self.listening(key).is_some_and(has_found) {
            return;
        }
        let now = self.executor_status(key, TaskState::TaskRunning);
        let same_checks = now.check_status == last.check_status;
        if now.healthy != last.healthy {
            self.found(key, Reason::TaskHealthCheckStatusUpdated, None, false);
        } else if !same_checks || now.probe_statuses != last.probe_statuses {
            self.found(key, Reason::TaskCheckStatusUpdated, None, false);
        }
    }

    /// The progress of a task of which more is to be told: not once it has to end, as with Mesos.
    fn listening(&self, key: &TaskKey) -> Option<link::TaskProgress> {
        let task = self.knowledge.tasks.get(key)?;
        (!task.is_terminal() && !task.progress.kill_ordered).then(|| task.progress.clone())
    }

    fn found(&mut self, key: &TaskKey, reason: Reason, message: Option<String>, kill: bool) {
        // An executor says itself when its task runs, and what was found with it.
        let task = self.knowledge.tasks.get(key);
        let is_running = |it: &Task| it.progress.state == TaskState::TaskRunning as i32;
        if task.is_some_and(|it| !it.launched.under_executor || is_running(it)) {
            let mut status = self.executor_status(key, TaskState::TaskRunning);
            status.reason = Some(reason as i32);
            status.message = message;
            self.update(key, status);
        }
        if !kill {
            return;
        }
        if let Some(task) = self.knowledge.tasks.get(key) {
            let mut progress = task.progress.clone();
            progress.unhealthy = true;
            self.record(Kind::Progress(progress));
            self.kill(key, None);
        }
    }
}
