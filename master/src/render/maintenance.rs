//! Maintenance: `/maintenance/schedule`, `/maintenance/status` and their v1 calls.

use crate::view::{InverseAnswer, View, authorization::Seen};
use std::collections::BTreeMap;
use tepui_master_machine::{
    auth::acls::Action,
    model::{id::AgentId, log, wire},
};

/// The schedule; empty when there is none, or for who may not see it.
pub(crate) fn schedule(seen: &Seen) -> wire::maintenance::Schedule {
    let mut windows = Vec::new();
    let permitted = seen.sight.permits(Action::GetMaintenanceSchedules);
    let maintenance = seen.whole().state().maintenance().filter(|_| permitted);
    if let Some(maintenance) = maintenance {
        for schedule in &maintenance.schedules {
            windows.extend(schedule.windows.iter().cloned());
        }
    }
    wire::maintenance::Schedule { windows }
}

/// Machines that drain, with what frameworks answered, and those that are down; none for who may not
/// see them.
pub(crate) fn status(seen: &Seen) -> wire::maintenance::ClusterStatus {
    let mut status = wire::maintenance::ClusterStatus::default();
    let (view, permitted) = (
        seen.whole(),
        seen.sight.permits(Action::GetMaintenanceStatuses),
    );
    let Some(maintenance) = view.state().maintenance().filter(|_| permitted) else {
        return status;
    };
    let hosts = Hosts::of(view);
    for machine in &maintenance.machines {
        let text = |it: &String| (!it.is_empty()).then(|| it.clone());
        let id = wire::MachineId {
            hostname: text(&machine.hostname),
            ip: text(&machine.ip),
        };
        match wire::machine_info::Mode::try_from(machine.mode) {
            Ok(wire::machine_info::Mode::Draining) => {
                let statuses = hosts
                    .agents(machine)
                    .flat_map(|agent_id| answers(view, agent_id))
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

/// Registered agents by what names a machine, each with the other part of its id.
struct Hosts<'a> {
    by_hostname: BTreeMap<String, Vec<(&'a str, &'a AgentId)>>,
    by_ip: BTreeMap<&'a str, Vec<&'a AgentId>>,
}

impl Hosts<'_> {
    fn of(view: &View) -> Hosts<'_> {
        let mut hosts = Hosts {
            by_hostname: BTreeMap::new(),
            by_ip: BTreeMap::new(),
        };
        for (id, row, _) in view.registered_agents() {
            let hostname = super::agents::info(row).hostname.to_ascii_lowercase();
            let ip = row.address.rsplit_once(':').map_or("", |(ip, _)| ip);
            hosts
                .by_hostname
                .entry(hostname)
                .or_default()
                .push((ip, id));
            hosts.by_ip.entry(ip).or_default().push(id);
        }
        hosts
    }

    /// Agents on a machine: both parts of its id that are given have to be theirs.
    fn agents(&self, machine: &log::Machine) -> impl Iterator<Item = &AgentId> {
        let ip = machine.ip.as_str();
        let named = self.by_hostname.get(&machine.hostname.to_ascii_lowercase());
        let named = named.into_iter().flatten();
        let named = named.filter(move |(it, _)| ip.is_empty() || *it == ip);
        let unnamed = self.by_ip.get(ip).filter(|_| machine.hostname.is_empty());
        named
            .map(|(_, id)| *id)
            .chain(unnamed.into_iter().flatten().copied())
    }
}

fn answers(view: &View, agent_id: &AgentId) -> Vec<wire::allocator::InverseOfferStatus> {
    use wire::allocator::inverse_offer_status::Status;
    view.inverse_answers(agent_id)
        .map(
            |(framework_id, answer)| wire::allocator::InverseOfferStatus {
                status: match answer {
                    InverseAnswer::Unknown => Status::Unknown,
                    InverseAnswer::Accepted => Status::Accept,
                    InverseAnswer::Declined => Status::Decline,
                } as i32,
                framework_id: framework_id.to_wire(),
                timestamp: wire::TimeInfo::default(),
            },
        )
        .collect()
}
