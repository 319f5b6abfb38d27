//! Decides which framework owns a name at the gateway.

use crate::flag_values::ServicePins;
use prost::Message;
use std::collections::BTreeMap;
use tepui_master_machine::model::wire;
use tepui_master_query::view::authorization::user_of_framework;
use tepui_protocol::log;
use tepui_service::proto::wire::fields;
use tepui_workload::scheduler::SchedulerKind;

const DEFAULT_SERVICES_NAME: &str = "marathon";
const DEFAULT_JOBS_NAME: &str = "chronos";
/// The name under which DC/OS clients expect jobs.
const METRONOME: &str = "metronome";

/// Field numbers of `FrameworkInfo`, which can be too large to decode for each request.
mod field {
    pub(super) const NAME: u32 = 2;
    pub(super) const ROLE: u32 = 6;
    pub(super) const WEBUI_URL: u32 = 9;
    pub(super) const LABELS: u32 = 11;
    pub(super) const ROLES: u32 = 12;
}

/// The API that a framework serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Services,
    Jobs,
    /// Not a built-in scheduler.
    Other,
}

impl Kind {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Kind::Services => "services",
            Kind::Jobs => "jobs",
            Kind::Other => "other",
        }
    }
}

/// A framework, as the gateway sees it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Service<'a> {
    pub(super) name: &'a str,
    pub(super) record: &'a log::Framework,
}

fn strings(record: &log::Framework, number: u32) -> impl Iterator<Item = &str> {
    fields(&record.info_payload, number).filter_map(|it| std::str::from_utf8(it).ok())
}

impl<'a> Service<'a> {
    pub(super) fn new(record: &'a log::Framework) -> Service<'a> {
        let name = strings(record, field::NAME).last().unwrap_or_default();
        Service { name, record }
    }

    /// The labels are replicated, so the kind is known even while the scheduler is down.
    pub(super) fn kind(&self) -> Kind {
        let lists = fields(&self.record.info_payload, field::LABELS);
        let mut lists = lists.filter_map(|labels| wire::Labels::decode(labels).ok());
        match lists.find_map(|labels| SchedulerKind::from_labels(&labels)) {
            Some(SchedulerKind::Services) => Kind::Services,
            Some(SchedulerKind::Jobs) => Kind::Jobs,
            None => Kind::Other,
        }
    }

    /// Returns the kind that clients are told. Any framework can set the label, and clients choose
    /// a scheduler by its kind. If a kind's default name is pinned, only pinned principals have it.
    pub(super) fn listed_kind(&self, pins: &ServicePins) -> Kind {
        let kind = self.kind();
        let default_name = match kind {
            Kind::Jobs => DEFAULT_JOBS_NAME,
            _ => DEFAULT_SERVICES_NAME,
        };
        if self.may_serve(default_name, pins) || pins.0.contains_key(self.name) {
            kind
        } else {
            Kind::Other
        }
    }

    pub(super) fn user(&self) -> String {
        user_of_framework(self.record)
    }

    pub(super) fn roles(&self) -> Vec<&'a str> {
        let roles: Vec<_> = strings(self.record, field::ROLES).collect();
        if roles.is_empty() {
            vec![strings(self.record, field::ROLE).last().unwrap_or("*")]
        } else {
            roles
        }
    }

    pub(super) fn webui_url(&self) -> Option<&'a str> {
        let url = strings(self.record, field::WEBUI_URL).last();
        url.filter(|it| !it.is_empty())
    }

    /// Returns whether `--gateway_services` lets this framework serve `name`.
    fn may_serve(&self, name: &str, pins: &ServicePins) -> bool {
        let pinned = pins.0.get(name);
        pinned.is_none_or(|it| *it == self.record.principal)
    }

    fn is_older_than(&self, other: &Service<'_>) -> bool {
        self.record.wall_registered < other.record.wall_registered
    }
}

/// Returns the owner of each name, with the default names first and the others sorted. Of the
/// frameworks that may serve a name, the one that registered first owns it.
pub(super) fn owners<'a>(
    frameworks: impl Iterator<Item = &'a log::Framework>,
    pins: &ServicePins,
) -> Vec<Service<'a>> {
    let mut owners = BTreeMap::new();
    let services = frameworks.map(Service::new);
    for service in services.filter(|it| !it.name.is_empty() && it.may_serve(it.name, pins)) {
        let owner = owners.entry(service.name).or_insert(service);
        if service.is_older_than(owner) {
            *owner = service;
        }
    }
    let mut owners: Vec<_> = owners.into_values().collect();
    owners.sort_by_key(|it| {
        (
            it.name != DEFAULT_SERVICES_NAME,
            it.name != DEFAULT_JOBS_NAME,
        )
    });
    owners
}

/// Returns the framework that serves `name`, and the path below which it does.
pub(super) fn resolve<'a>(
    frameworks: impl Iterator<Item = &'a log::Framework>,
    pins: &ServicePins,
    name: &str,
) -> Option<(Service<'a>, &'static str)> {
    let owners = owners(frameworks, pins);
    let named = owners.iter().find(|it| it.name == name);
    if named.is_some() || name != METRONOME {
        return named.map(|it| (*it, ""));
    }
    // Both pins apply, so that another name is no way around them.
    let schedulers = owners.into_iter().filter(|it| {
        it.kind() == Kind::Jobs
            && it.may_serve(METRONOME, pins)
            && it.may_serve(DEFAULT_JOBS_NAME, pins)
    });
    let scheduler = schedulers.reduce(|best, next| {
        if best.name != DEFAULT_JOBS_NAME && next.is_older_than(&best) {
            next
        } else {
            best
        }
    });
    scheduler.map(|it| (it, "/metronome"))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use tepui_service::flags::FlagValue;

    pub(in crate::api::gateway) fn framework(
        name: &str,
        principal: &str,
        kind: &str,
        registered: f64,
    ) -> log::Framework {
        let label = wire::Label {
            key: tepui_workload::scheduler::GATEWAY_LABEL.to_owned(),
            value: Some(kind.to_owned()),
        };
        let info = wire::FrameworkInfo {
            name: name.to_owned(),
            user: "nobody".to_owned(),
            roles: vec!["web".to_owned()],
            labels: Some(wire::Labels {
                labels: vec![label],
            }),
            ..Default::default()
        };
        log::Framework {
            info_payload: info.encode_to_vec().into(),
            principal: principal.to_owned(),
            wall_registered: registered,
            ..Default::default()
        }
    }

    #[test]
    fn oldest_framework_of_the_pinned_principal_owns_a_name() {
        let frameworks = [
            framework("marathon", "late", "services", 3.0),
            framework("batch", "early", "jobs", 1.0),
            framework("marathon", "early", "services", 2.0),
            framework("chronos", "late", "jobs", 4.0),
        ];
        for (pins, name, expected) in [
            ("", "marathon", Some((2.0, ""))),
            ("marathon=late", "marathon", Some((3.0, ""))),
            ("marathon=absent", "marathon", None),
            ("", "metronome", Some((4.0, "/metronome"))),
            ("metronome=early", "metronome", Some((1.0, "/metronome"))),
            ("chronos=absent", "metronome", None),
        ] {
            let found = resolve(frameworks.iter(), &ServicePins::parse(pins).unwrap(), name);
            let found = found.map(|(it, path)| (it.record.wall_registered, path));
            assert_eq!(found, expected, "{pins} {name}");
        }
        for (pins, expected) in [
            ("", Kind::Jobs),
            ("chronos=late", Kind::Other),
            ("chronos=late,batch=early", Kind::Jobs),
        ] {
            let pins = ServicePins::parse(pins).unwrap();
            assert_eq!(Service::new(&frameworks[1]).listed_kind(&pins), expected);
        }
        let owners = owners(frameworks.iter(), &ServicePins::default());
        let names: Vec<_> = owners.iter().map(|it| it.name).collect();
        assert_eq!(names, ["marathon", "chronos", "batch"]);
    }
}
