//! What the checks of an instance say, as its agent reports them.

use super::{Services, statuses::moment};
use crate::{
    Instance,
    definition::Unhealthy,
    instance::{Condition, Found, Goal, Health, Readiness, Response},
    launch,
    event::Event,
};
use http::StatusCode;
use std::sync::Arc;
use tepui_model::{
    probes::ProbeStatus,
    wire::{CheckStatusInfo, TaskStatus, check_info},
};

/// What is new in a status.
#[derive(Debug, Default)]
pub(super) struct News {
    /// Places of health checks that have failed again.
    failed: Vec<usize>,
    /// Whether a health check says something else than before.
    turned: Vec<bool>,
    /// What all of them say together, if that is new.
    health: Option<bool>,
    /// Whether one of them is told of by the status itself, as those are that agents ran in Marathon's
    /// time, too.
    pub is_told_by_status: bool,
}

/// Takes over what a status says of an instance's checks.
pub(super) fn hear(instance: &mut Instance, status: &TaskStatus) -> News {
    let mut news = News::default();
    let before = instance.is_healthy();
    for probe in &status.probe_statuses {
        if probe.name == launch::READINESS {
            instance.readiness = Some(readiness(probe));
        } else if let Some(index) = launch::health_index(&probe.name)
            && let Some(check) = instance.app.health_checks.get(index)
            && let Some(health) = instance.health.get_mut(index)
        {
            let (was_alive, failures) = (health.alive == Some(true), health.failures);
            *health = self::health(probe, health);
            let has_turned = was_alive != probe.success;
            let has_failed = health.failures > failures;
            if has_failed {
                news.failed.push(index);
            }
            if has_turned {
                news.turned.push(probe.success);
            }
            news.is_told_by_status |= (has_turned || has_failed) && check.is_of_mesos();
        }
    }
    news.health = instance.is_healthy().filter(|it| before != Some(*it));
    if let Some(found) = status.check_status.as_ref().and_then(found) {
        instance.check = Some(found);
    }
    news
}

fn health(probe: &ProbeStatus, before: &Health) -> Health {
    let code = probe.http.as_ref().filter(|_| !probe.success);
    let code = code.and_then(|it| u16::try_from(it.status_code).ok());
    let code = code.and_then(|it| StatusCode::from_u16(it).ok());
    let cause = match code {
        Some(code) => Some(code.to_string()),
        None => probe.message.clone().filter(|it| !it.is_empty()),
    };
    Health {
        alive: Some(probe.success),
        failures: probe.consecutive_failures.unwrap_or(0),
        first_success: probe.first_success.map(moment).or(before.first_success),
        last_success: probe.last_success.map(moment).or(before.last_success),
        last_failure: probe.last_failure.map(moment).or(before.last_failure),
        cause: cause.or_else(|| before.cause.clone()),
    }
}

fn readiness(probe: &ProbeStatus) -> Readiness {
    let response = probe.http.as_ref().and_then(|it| {
        Some(Response {
            status: u16::try_from(it.status_code).unwrap_or(0),
            content_type: it.content_type.clone().unwrap_or_default(),
            body: String::from_utf8_lossy(it.body.as_deref()?).into_owned(),
        })
    });
    Readiness {
        is_ready: probe.success,
        response,
    }
}

fn found(status: &CheckStatusInfo) -> Option<Found> {
    use check_info::Type;
    match status.r#type() {
        Type::Http => {
            let code = status.http.and_then(|it| it.status_code);
            Some(Found::Http(code.and_then(|it| u16::try_from(it).ok())))
        }
        Type::Tcp => {
            let succeeded = status.tcp.and_then(|it| it.succeeded);
            Some(Found::Tcp(succeeded.unwrap_or(false)))
        }
        Type::Command => {
            let command = status.command;
            Some(Found::Command(command.and_then(|it| it.exit_code)))
        }
        Type::Unknown => None,
    }
}

impl Services {
    pub(super) fn tell_of_health(&mut self, instance: &Arc<Instance>, news: News) {
        for index in news.failed {
            let check = instance.app.health_checks[index].clone();
            self.tell(Event::CheckFailed(instance.clone(), check));
        }
        for is_alive in news.turned {
            self.tell(Event::Alive(instance.clone(), is_alive));
        }
        if news.health.is_some() {
            self.tell(Event::HealthChanged(instance.clone(), news.health));
        }
    }
}

impl Instance {
    /// What its health checks say together: all of them well, one of them not, or nothing yet.
    pub fn is_healthy(&self) -> Option<bool> {
        let mut all = self.health.iter().map(|it| it.alive);
        match all.clone().any(|it| it == Some(false)) {
            true => Some(false),
            false if self.health.is_empty() => None,
            false => all.all(|it| it == Some(true)).then_some(true),
        }
    }

    /// Whether it works, as far as its definition says how that is known.
    pub fn is_up(&self) -> bool {
        let is_healthy = self.app.health_checks.is_empty() || self.is_healthy() == Some(true);
        let is_ready = self.app.readiness_checks.is_empty()
            || self.readiness.as_ref().is_some_and(|it| it.is_ready);
        self.condition == Condition::Running && !self.is_ending && is_healthy && is_ready
    }

    /// Whether it is to end as soon as there is another one in its place.
    pub(super) fn is_sick(&self) -> bool {
        let checks = self.app.health_checks.iter().zip(&self.health);
        let mut failed = checks.filter(|(check, health)| {
            let is_dead = health.alive == Some(false);
            is_dead && check.max_failures > 0 && health.failures >= check.max_failures
        });
        self.app.unhealthy == Unhealthy::Replace && failed.next().is_some()
    }

    /// Whether it is to run, and has no task.
    pub fn is_waiting(&self) -> bool {
        self.goal == Goal::Running && !self.condition.has_task()
    }

    /// The id of its task.
    pub fn task_id(&self) -> String {
        self.id.task(self.incarnation)
    }
}
