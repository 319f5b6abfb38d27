//! Builds the messages for `/maintenance/schedule`, `/maintenance/status` and the corresponding v1
//! calls.

use std::collections::BTreeMap;
use tepui_master_machine::{
    auth::acls::Action,
    model::{id::AgentId, wire},
};
use tepui_master_query::{
    records,
    view::{InverseOfferResponse, View, authorization::AuthorizedView},
};
use tepui_protocol::log;

/// Returns the maintenance schedule. It is empty if none is set or the client may not view it.
pub(crate) fn get_schedule(visible: &AuthorizedView) -> wire::maintenance::Schedule {
    let mut windows = Vec::new();
    let permitted = visible.approver.is_allowed(Action::GetMaintenanceSchedules);
    let maintenance = visible
        .unfiltered()
        .state()
        .maintenance()
        .filter(|_| permitted);
    if let Some(maintenance) = maintenance {
        for schedule in &maintenance.schedules {
            windows.extend(schedule.windows.iter().cloned());
        }
    }
    wire::maintenance::Schedule { windows }
}

/// Returns the draining machines with the frameworks' inverse offer responses, and the machines
/// that are down. The result is empty if the client may not view it.
pub(crate) fn get_status(visible: &AuthorizedView) -> wire::maintenance::ClusterStatus {
    let mut status = wire::maintenance::ClusterStatus::default();
    let (view, permitted) = (
        visible.unfiltered(),
        visible.approver.is_allowed(Action::GetMaintenanceStatuses),
    );
    let Some(maintenance) = view.state().maintenance().filter(|_| permitted) else {
        return status;
    };
    let hosts = AgentsByHost::from_view(view);
    for machine in &maintenance.machines {
        let non_empty = |it: &String| (!it.is_empty()).then(|| it.clone());
        let id = wire::MachineId {
            hostname: non_empty(&machine.hostname),
            ip: non_empty(&machine.ip),
        };
        match wire::machine_info::Mode::try_from(machine.mode) {
            Ok(wire::machine_info::Mode::Draining) => {
                let statuses = hosts
                    .agents_on(machine)
                    .flat_map(|agent_id| inverse_offer_statuses(view, agent_id))
                    .collect();
                let draining = wire::maintenance::cluster_status::DrainingMachine { id, statuses };
                status.draining_machines.push(draining);
            }
            Ok(wire::machine_info::Mode::Down) => status.down_machines.push(id),
            _ => {}
        }
    }
    status
}

/// Indexes registered agents by the two parts of a machine ID. Hostname entries also carry the
/// agent's IP address.
struct AgentsByHost<'a> {
    by_hostname: BTreeMap<String, Vec<(&'a str, &'a AgentId)>>,
    by_ip: BTreeMap<&'a str, Vec<&'a AgentId>>,
}

impl AgentsByHost<'_> {
    fn from_view(view: &View) -> AgentsByHost<'_> {
        let mut hosts = AgentsByHost {
            by_hostname: BTreeMap::new(),
            by_ip: BTreeMap::new(),
        };
        for (id, record, _) in view.registered_agents() {
            let hostname = records::decode_agent_info(record)
                .hostname
                .to_ascii_lowercase();
            let ip = record.address.rsplit_once(':').map_or("", |(ip, _)| ip);
            hosts
                .by_hostname
                .entry(hostname)
                .or_default()
                .push((ip, id));
            hosts.by_ip.entry(ip).or_default().push(id);
        }
        hosts
    }

    /// Returns the agents on `machine`. Hostname and IP address must each match if the machine ID
    /// sets them.
    fn agents_on(&self, machine: &log::Machine) -> impl Iterator<Item = &AgentId> {
        let ip = machine.ip.as_str();
        let hostname_matches = self.by_hostname.get(&machine.hostname.to_ascii_lowercase());
        let hostname_matches = hostname_matches.into_iter().flatten();
        let hostname_matches = hostname_matches.filter(move |(it, _)| ip.is_empty() || *it == ip);
        let ip_matches = self.by_ip.get(ip).filter(|_| machine.hostname.is_empty());
        hostname_matches
            .map(|(_, id)| *id)
            .chain(ip_matches.into_iter().flatten().copied())
    }
}

fn inverse_offer_statuses(
    view: &View,
    agent_id: &AgentId,
) -> Vec<wire::allocator::InverseOfferStatus> {
    use wire::allocator::inverse_offer_status::Status;
    view.inverse_offer_responses(agent_id)
        .map(
            |(framework_id, response)| wire::allocator::InverseOfferStatus {
                status: match response {
                    InverseOfferResponse::Unknown => Status::Unknown,
                    InverseOfferResponse::Accepted => Status::Accept,
                    InverseOfferResponse::Declined => Status::Decline,
                } as i32,
                framework_id: framework_id.to_wire(),
                timestamp: wire::TimeInfo::default(),
            },
        )
        .collect()
}
