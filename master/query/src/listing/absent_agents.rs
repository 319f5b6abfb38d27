//! Alerts about what is missing together with an agent.

use super::{overview::quote_filter_value, rows::AgentRow, tables::ListingTables};
use crate::{view::authorization::Approver, volumes::service_of};
use std::collections::BTreeSet;
use tepui_protocol::volumes::VolumeInfo;
use tepui_service::observability::alert::{Alert, AlertKind, AlertLevel, Subject};

/// How long the loss of a volume is shown, in seconds.
const LOSS_ALERT_SECS: f64 = 24.0 * 3600.0;

pub(super) fn alerts(tables: &ListingTables, approver: &Approver) -> Vec<Alert> {
    let mut alerts = Vec::new();
    for agent in tables.agents() {
        let record = &agent.info.record;
        let is_recent = |at: f64| at > tables.timestamp - LOSS_ALERT_SECS;
        if record.is_given_up() && record.wall_gone.is_some_and(is_recent) {
            alerts.extend(lost_volumes(tables, approver, agent));
        } else if record.is_awaited {
            alerts.push(awaited_agent(agent));
        }
    }
    alerts
}

fn subject(agent: &AgentRow) -> Subject {
    let id = quote_filter_value(&agent.info.record.agent_id);
    Subject::rows("agents", format!("id={id}"))
}

/// A service that is deleted has lost nothing that it needs.
fn lost_volumes(tables: &ListingTables, approver: &Approver, agent: &AgentRow) -> Vec<Alert> {
    let (record, host) = (&agent.info.record, agent.display_name());
    let total = record.total();
    let volumes = total.iter().filter_map(VolumeInfo::from_wire);
    let visible = volumes.filter(|volume| approver.can_view_role(&volume.role));
    let services: BTreeSet<String> = visible
        .filter_map(|volume| {
            let service = service_of(&volume)?;
            let mut frameworks = tables.frameworks().iter();
            let framework = frameworks.find(|framework| {
                volume.framework_id.as_ref() == Some(&framework.info.record.framework_id)
            })?;
            (!super::failures::is_service_deleted(tables, &framework.info, &service))
                .then_some(service)
        })
        .collect();
    let alerts = services.into_iter().map(|service| {
        let problem =
            format!("{service} lost its volume on {host}, which was marked gone, and starts empty");
        let remedy = format!(
            "if `tepui volume backups {service}` lists a backup, run `tepui volume restore {service} \
             --backup ID`; if that host returns with its disk, `tepui service orphans` lists the data"
        );
        Alert::new(
            AlertLevel::Warning,
            AlertKind::Workloads,
            subject(agent),
            problem,
        )
        .with_remedy(&remedy)
        .counted(1, record.wall_gone)
    });
    alerts.collect()
}

fn awaited_agent(agent: &AgentRow) -> Alert {
    let (id, host) = (&agent.info.record.agent_id, agent.display_name());
    let problem = format!(
        "{host} has not registered since the masters were restored, so stateful services start no \
         index that it might run"
    );
    let remedy = format!("start its agent, or run `tepui agent gone {id}` if it is off for good");
    Alert::new(
        AlertLevel::Warning,
        AlertKind::Agents,
        subject(agent),
        problem,
    )
    .with_urgent_remedy(&remedy)
}
