//! The alerts that only this scheduler can raise. The CLI and the console show their text as it is.

use super::{images, serialize::app_instances};
use crate::{App, PathId, State, release::ReleasePhase, state::SchedulerView};
use std::collections::BTreeMap;
use tepui_framework_machine::Timestamp;
use tepui_workload::alert::{Alert, AlertKind, AlertLevel, Subject};

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn alert(level: AlertLevel, service: &PathId, problem: String) -> Alert {
    let subject = Subject::service(&service.to_string(), "");
    Alert::new(level, AlertKind::Workloads, subject, problem)
}

/// Returns the most severe alert about a service.
pub(super) fn of_service(view: &SchedulerView, app: &App, now: Timestamp) -> Option<Alert> {
    of_waiting(view, app, now).or_else(|| of_images(&view.state, app))
}

/// Returns an alert if instances of one version run different images.
pub(super) fn of_images(state: &State, app: &App) -> Option<Alert> {
    let (id, name) = (&app.id, images::ambiguous_name(state, &app.id)?);
    let problem = format!("{id} runs different images as {name}");
    let field = if app.is_pod() {
        "forcePull"
    } else {
        "forcePullImage"
    };
    let remedy = format!(
        "deploy it with a new tag, or with `@` and a digest from `tepui service show {id}` after the \
         name; or set `{field}` and restart it"
    );
    Some(alert(AlertLevel::Warning, id, problem).with_urgent_remedy(&remedy))
}

fn of_waiting(view: &SchedulerView, app: &App, now: Timestamp) -> Option<Alert> {
    let (id, run) = (&app.id, app.id.pre_deploy_run());
    let restore = app.backup_policies().next().map_or_default(|_| {
        format!("; `tepui volume restore {id} --backup ID` starts from one of `tepui volume backups {id}`")
    });
    let stranded = app_instances(&view.state, id)
        .chain(app_instances(&view.state, &run))
        .find(|it| it.condition.is_unreachable() && it.unreachable_timeouts().is_none());
    if let Some(instance) = stranded
        && let Some(location) = &instance.location
    {
        let (host, agent) = (location.agent.display_name(), &location.agent_id);
        let loss = match instance.reservation {
            Some(_) => ", which gives up its volumes",
            None => "",
        };
        let problem = format!("{id} waits for its instance on the unreachable host {host}");
        let remedy =
            format!("if that host is off for good, run `tepui agent gone {agent}`{loss}{restore}");
        return Some(alert(AlertLevel::Error, id, problem).with_urgent_remedy(&remedy));
    }
    if let Some(ReleasePhase::Resize(text)) = view.state.releases.get(id).map(|it| &it.phase) {
        return Some(alert(AlertLevel::Warning, id, format!("{id} is {text}")));
    }
    let queued = view.queue.get(id).or(view.queue.get(&run))?;
    if let Some(volume) = &queued.missing_volume {
        let waiting = alert(AlertLevel::Error, id, format!("{id} waits: {volume}"));
        let index = volume.index.map(|index| format!(" --index {index}"));
        let remedy = format!(
            "bring that host back, or run `tepui volume wipe {id}{}` to start with an empty volume{restore}",
            index.unwrap_or_default()
        );
        return Some(if volume.is_host_removed {
            waiting.with_urgent_remedy(&remedy)
        } else {
            waiting.with_remedy(&remedy)
        });
    }
    if let Some(reason) = queued.unplaceable() {
        return Some(alert(AlertLevel::Error, id, format!("{id} {reason}")));
    }
    let instances = counted(queued.count as usize, "instance");
    let text = format!("{id} has {instances} waiting for resources");
    let is_delayed = queued.delayed_until.is_some_and(|it| it > now);
    (!is_delayed).then(|| alert(AlertLevel::Warning, id, text))
}

/// Returns an alert for each service that has orphans.
pub(super) fn of_orphans(view: &SchedulerView) -> Vec<Alert> {
    let mut counts: BTreeMap<&PathId, (usize, usize)> = BTreeMap::new();
    for orphan in view.orphans.values() {
        let (tasks, volumes) = counts.entry(&orphan.id.app).or_default();
        *tasks += orphan.tasks.len();
        *volumes += orphan.holdings.volume_ids().count();
    }
    let alerts = counts.into_iter().map(|(id, (tasks, volumes))| {
        let (tasks, volumes) = (counted(tasks, "task"), counted(volumes, "volume"));
        let adoption = if view.state.apps.contains_key(id) {
            "the service cannot use them"
        } else {
            "apply the service's file to adopt them"
        };
        let problem = format!(
            "{id} has {tasks} and {volumes} that the scheduler has no record of: {adoption}"
        );
        let remedy = format!("`tepui service orphans discard {id}` removes them");
        let mut alert = alert(AlertLevel::Warning, id, problem).with_urgent_remedy(&remedy);
        "orphans".clone_into(&mut alert.subject.list);
        alert
    });
    alerts.collect()
}
