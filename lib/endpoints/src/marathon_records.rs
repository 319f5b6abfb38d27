//! Reads what `tepui-marathon` adds to its tasks from its records in the state service: current
//! labels, service ports, readiness, and which instances it is about to stop. The records are
//! replicated with the tasks, so they are known even while no scheduler runs, and their format is
//! stable across releases.

use crate::{CanaryRecord, EarlierChecks, Framework, Protocol, Service, ServicePort};
use std::{borrow::Cow, sync::Arc};
use tepui_state::ClusterState;
use tepui_workload::services::{
    DefinitionSummary, InstanceSummary, PortSummary, current_version,
    id::TaskId,
    keys::{self, APPS, CANARIES, FRAMEWORK_ID, INSTANCES},
};

/// Returns the principal whose variables belong to a framework: they hold its ID. Without
/// authentication, all clients share the empty principal.
pub(crate) fn find_owner(
    state: &ClusterState,
    id: &str,
    name: &str,
    principal: &str,
) -> Option<Arc<str>> {
    let variable = format!("{name}{FRAMEWORK_ID}");
    let holds_id = |owner: &&str| {
        let stored = state.variable(owner, &variable);
        stored.is_some_and(|it| *it.value == *id.as_bytes())
    };
    [principal, ""].into_iter().find(holds_id).map(Arc::from)
}

/// The records of one scheduler.
#[derive(Clone, Copy)]
pub(crate) struct Records<'a> {
    state: &'a ClusterState,
    owner: &'a str,
    scheduler: &'a str,
}

impl<'a> Records<'a> {
    pub fn of(state: &'a ClusterState, framework: &'a Framework) -> Option<Records<'a>> {
        Some(Records {
            state,
            owner: framework.owner.as_deref()?,
            scheduler: &framework.name,
        })
    }

    fn get(self, record: &str) -> Option<&'a [u8]> {
        let name = keys::variable(self.scheduler, record);
        Some(&self.state.variable(self.owner, &name)?.value)
    }

    pub fn app_ids(self) -> Vec<String> {
        let prefix = keys::variable(self.scheduler, &format!("{APPS}/"));
        let variables = self.state.variables(self.owner, &prefix, None);
        variables
            .map(|it| it.name[prefix.len() - 1..].to_owned())
            .collect()
    }

    /// Returns the ID of a row's app or pod, and its instance unless the scheduler has given up on
    /// it. Returns `None` if the row is neither's.
    pub fn instance_of(self, row_id: &str) -> Option<(String, Option<InstanceSummary>)> {
        let id = TaskId::parse(row_id)?;
        let instance = id.instance;
        let record = self
            .get(&format!("{INSTANCES}{instance}"))
            .and_then(InstanceSummary::parse);
        let record = record.filter(|it| it.row_id(instance) == row_id);
        Some((id.service_id()?, record))
    }

    pub fn canary(self, app: &str) -> Option<CanaryRecord> {
        serde_json::from_slice(self.get(&format!("{CANARIES}{app}"))?).ok()
    }

    fn definition(self, app: &str) -> Option<(Cow<'a, str>, DefinitionSummary)> {
        let version = current_version(self.get(&format!("{APPS}{app}"))?)?;
        DefinitionSummary::parse(self.get(&keys::definition(app, version))?)
    }

    /// Returns the newest stored definition, which outlives a deleted app.
    fn last_definition(self, app: &str) -> Option<(Cow<'a, str>, DefinitionSummary)> {
        let prefix = keys::variable(self.scheduler, &keys::definition(app, ""));
        let last = self.state.variables(self.owner, &prefix, None).last()?;
        DefinitionSummary::parse(&self.state.variable(self.owner, &last.name)?.value)
    }

    /// Returns the checks of the stored versions before `current`, up to the last that differs.
    fn earlier_checks(self, app: &str, current: &DefinitionSummary) -> Vec<EarlierChecks> {
        let checks = |definition: &DefinitionSummary| {
            let is_check = |key: &str| {
                key.get(..6)
                    .is_some_and(|it| it.eq_ignore_ascii_case("check_"))
            };
            let labels = definition.labels.iter().filter(|it| is_check(it.0));
            Some(EarlierChecks {
                until: definition.version_ms()?,
                health_checks: definition.health_checks.clone(),
                labels: labels.map(|it| (it.0.clone(), it.1.clone())).collect(),
            })
        };
        let Some(current) = checks(current) else {
            return Vec::new();
        };
        let prefix = keys::variable(self.scheduler, &keys::definition(app, ""));
        let stored = self.state.variables(self.owner, &prefix, None);
        let stored = stored.filter_map(|it| checks(&DefinitionSummary::parse(&it.value)?.1));
        let mut all: Vec<_> = stored.filter(|it| it.until < current.until).collect();
        all.push(current);
        all.dedup_by(|later, earlier| {
            let is_same =
                (&later.health_checks, &later.labels) == (&earlier.health_checks, &earlier.labels);
            if is_same {
                earlier.until = later.until;
            }
            is_same
        });
        all.pop();
        all
    }

    /// Returns whether the app exists and should have instances.
    pub fn wants_instances(self, app: &str) -> bool {
        self.definition(app).is_some_and(|(_, it)| it.instances > 0)
    }

    /// Fills in `service` from its app's definition. A deleted app keeps its labels and ports, so
    /// that balancers drain its last tasks.
    pub fn describe(self, service: &mut Service) {
        let current = self.definition(&service.name);
        let exists = current.is_some();
        let Some((text, app)) = current.or_else(|| self.last_definition(&service.name)) else {
            return;
        };
        service.ports = app.ports().iter().map(ServicePort::from).collect();
        service.networks = app.network_names();
        service.routes = app.routes();
        service.canary = self.canary(&service.name);
        service.needs_request_rate = exists && app.needs_request_rate();
        service.earlier_checks = self.earlier_checks(&service.name, &app);
        service.labels = app.labels;
        service.health_checks = app.health_checks;
        service.version = app.version.filter(|_| exists);
        service.definition = exists.then(|| text.into());
        if let Some(user) = app.user {
            service.user = user.into();
        }
    }
}

impl From<&PortSummary> for ServicePort {
    fn from(port: &PortSummary) -> ServicePort {
        let protocols = port.protocol.as_deref().unwrap_or("tcp").split(',');
        ServicePort {
            name: port.name.clone(),
            protocols: protocols.map(Protocol::from_name).collect(),
            service_port: u16::try_from(port.service_port).ok().filter(|it| *it != 0),
            labels: port.labels.clone(),
        }
    }
}
