//! Host maintenance: schedules, machine modes and inverse offers. As in the Mesos API, "machine"
//! here means a host. Only the DOWN mode is enforced.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use prost::Message as _;
use tepui_model::event::Event;
use tepui_model::id::{AgentId, FrameworkId, OfferId};
use tepui_model::offer::{DEACTIVATED_FRAGMENT, agent_url};
use tepui_model::time::WallTime;
use tepui_model::wire;
use tepui_model::wire::machine_info::Mode;
use tepui_protocol::log;
use tepui_protocol::log::operation::Kind;

use crate::agents::unreachable::AgentRemovalReason;
use crate::machine::Machine;
use crate::output::ViewChange;

/// Maximum length of a host name (RFC 1035).
const MAX_HOSTNAME_BYTES: usize = 255;
/// Maximum encoded size of a schedule. It is one log entry together with its machines' modes, and
/// heartbeats queue behind that entry.
const MAX_SCHEDULE_BYTES: usize = 2 << 20;

/// The host name and IP address that identify a machine and its agents.
type MachineKey = (String, String);

impl Machine {
    // ------------------------------------------------------------ schedule queries

    /// Returns the machine's scheduled unavailability, if any.
    pub(crate) fn scheduled_unavailability(
        &self,
        hostname: &str,
        ip: &str,
    ) -> Option<wire::Unavailability> {
        let windows = &self.inverse_offers.maintenance_windows;
        let matches = matching_machine_keys(hostname, ip).into_iter();
        let matches = matches.filter_map(|it| windows.get(&it));
        matches.min_by_key(|it| it.0).map(|it| it.1)
    }

    /// Rebuilds the index of maintenance windows. Every offer looks up its machine, and a schedule
    /// may list all machines.
    pub(crate) fn index_maintenance_windows(&mut self) {
        let mut index = BTreeMap::new();
        let schedules = self.state.maintenance().map(|it| &it.schedules[..]);
        let windows = schedules
            .unwrap_or_default()
            .iter()
            .flat_map(|it| &it.windows);
        for (position, window) in windows.enumerate() {
            for id in &window.machine_ids {
                index
                    .entry(machine_key(id))
                    .or_insert((position, window.unavailability));
            }
        }
        self.inverse_offers.maintenance_windows = index;
    }

    /// Returns whether the machine is in DOWN mode, in which its agents are rejected.
    pub(crate) fn is_machine_down(&self, hostname: &str, ip: &str) -> bool {
        self.state.maintenance().is_some_and(|maintenance| {
            maintenance.machines.iter().any(|machine| {
                machine.mode == Mode::Down as i32
                    && matches_machine(
                        &wire::MachineId {
                            hostname: Some(machine.hostname.clone()),
                            ip: Some(machine.ip.clone()),
                        },
                        hostname,
                        ip,
                    )
            })
        })
    }

    fn machine_modes(&self) -> BTreeMap<MachineKey, Mode> {
        let machines = self
            .state
            .maintenance()
            .map(|it| it.machines.clone())
            .unwrap_or_default();
        machines
            .into_iter()
            .filter_map(|machine| {
                Some((
                    (machine.hostname, machine.ip),
                    Mode::try_from(machine.mode).ok()?,
                ))
            })
            .collect()
    }

    fn agents_on_machines(&self, machines: &BTreeSet<MachineKey>) -> Vec<AgentId> {
        self.agents
            .iter()
            .filter(|(_, agent)| {
                let mut keys =
                    matching_machine_keys(&agent.host.hostname, &agent.address.ip).into_iter();
                keys.any(|it| machines.contains(&it))
            })
            .map(|(agent_id, _)| agent_id.clone())
            .collect()
    }

    // ------------------------------------------------------------ operator calls

    /// Replaces the whole maintenance schedule. Added machines become DRAINING and omitted ones UP.
    /// A DOWN machine must stay in the schedule.
    pub(crate) fn update_maintenance_schedule(
        &mut self,
        schedule: wire::maintenance::Schedule,
    ) -> Result<(), String> {
        let scheduled = validate_schedule(&schedule)?;
        let old_modes = self.machine_modes();
        for (key, mode) in &old_modes {
            if *mode == Mode::Down && !scheduled.contains(key) {
                return Err(format!(
                    "machine {} is down and must stay in the schedule until it is up",
                    describe_machine(key)
                ));
            }
        }
        let machines: BTreeMap<MachineKey, Mode> = scheduled
            .into_iter()
            .map(|key| {
                let mode = old_modes.get(&key).copied().unwrap_or(Mode::Draining);
                (key, mode)
            })
            .collect();
        let mut affected: BTreeSet<MachineKey> = old_modes.into_keys().collect();
        affected.extend(machines.keys().cloned());
        self.set_maintenance(vec![schedule], machines);
        self.handle_schedule_change(&affected);
        Ok(())
    }

    /// Handles `/machine/down`: moves DRAINING machines to DOWN and removes their agents.
    pub(crate) fn start_maintenance(&mut self, machines: &[wire::MachineId]) -> Result<(), String> {
        let keys = validate_machines(machines)?;
        let mut modes = self.machine_modes();
        for key in &keys {
            match modes.get(key) {
                Some(Mode::Draining) => {}
                _ => {
                    return Err(format!(
                        "machine {} is not in DRAINING mode: schedule it first",
                        describe_machine(key)
                    ));
                }
            }
        }
        for key in &keys {
            modes.insert(key.clone(), Mode::Down);
        }
        self.set_maintenance(self.maintenance_schedules(), modes);
        for agent_id in self.agents_on_machines(&keys) {
            self.remove_agent(&agent_id, AgentRemovalReason::MachineDown);
        }
        Ok(())
    }

    /// Handles `/machine/up`: removes DOWN machines from the schedule.
    pub(crate) fn stop_maintenance(&mut self, machines: &[wire::MachineId]) -> Result<(), String> {
        let keys = validate_machines(machines)?;
        let mut modes = self.machine_modes();
        for key in &keys {
            if modes.get(key) != Some(&Mode::Down) {
                return Err(format!(
                    "machine {} is not in DOWN mode",
                    describe_machine(key)
                ));
            }
        }
        modes.retain(|key, _| !keys.contains(key));
        let mut schedules = self.maintenance_schedules();
        for schedule in &mut schedules {
            for window in &mut schedule.windows {
                window
                    .machine_ids
                    .retain(|id| !keys.contains(&machine_key(id)));
            }
            schedule
                .windows
                .retain(|window| !window.machine_ids.is_empty());
        }
        schedules.retain(|schedule| !schedule.windows.is_empty());
        self.set_maintenance(schedules, modes);
        Ok(())
    }

    fn maintenance_schedules(&self) -> Vec<wire::maintenance::Schedule> {
        self.state
            .maintenance()
            .map(|it| it.schedules.clone())
            .unwrap_or_default()
    }

    fn set_maintenance(
        &mut self,
        schedules: Vec<wire::maintenance::Schedule>,
        modes: BTreeMap<MachineKey, Mode>,
    ) {
        let machines = modes
            .into_iter()
            .map(|((hostname, ip), mode)| log::Machine {
                hostname,
                ip,
                mode: mode as i32,
            })
            .collect();
        self.log_operation(Kind::SetMaintenance(log::SetMaintenance {
            schedules,
            machines,
        }));
        self.index_maintenance_windows();
    }

    /// Rescinds and reissues the offers and inverse offers of agents whose machine's schedule
    /// changed.
    fn handle_schedule_change(&mut self, machines: &BTreeSet<MachineKey>) {
        for agent_id in self.agents_on_machines(machines) {
            self.rescind_agent_offers(&agent_id);
            self.rescind_inverse_offers(&agent_id);
            if let Some(agent) = self.agents.get(&agent_id) {
                let unavailability =
                    self.scheduled_unavailability(&agent.host.hostname, &agent.address.ip);
                self.allocator.set_unavailability(&agent_id, unavailability);
            }
        }
        self.make_inverse_offers();
        self.allocation_schedule.trigger(self.now);
    }

    // ------------------------------------------------------------ inverse offers

    /// Recovers the deactivated and draining agents at the start of a term.
    pub(crate) fn recover_deactivated_agents(&mut self) {
        for (agent_id, record) in self.state.agents() {
            if record.deactivated || record.drain.is_some() {
                let began = record.drain.as_ref().and_then(|it| it.wall_began);
                // A graceful drain records only its deadline.
                let began = began.filter(|_| record.drain_deadline().is_none());
                let since = began.map_or(self.wall, WallTime);
                self.inverse_offers
                    .deactivated_since
                    .insert(agent_id.clone(), since.to_wire());
            }
        }
    }

    /// Updates inverse offers after an operator deactivates, drains or reactivates an agent.
    /// Frameworks that use a deactivated agent get an inverse offer, as for maintenance that starts
    /// now and never ends.
    pub(crate) fn handle_activation_change(&mut self, agent_id: &AgentId) {
        if self.is_deactivated(agent_id) {
            let since = self.wall.to_wire();
            let deactivated_since = &mut self.inverse_offers.deactivated_since;
            deactivated_since.entry(agent_id.clone()).or_insert(since);
        } else if self
            .inverse_offers
            .deactivated_since
            .remove(agent_id)
            .is_some()
        {
            self.rescind_inverse_offers(agent_id);
        }
        self.make_inverse_offers();
    }

    /// Sends an inverse offer to each framework that uses, or holds an offer of, an agent that is
    /// scheduled for maintenance or deactivated. Skips pairs with an outstanding inverse offer or
    /// an active filter.
    pub(crate) fn make_inverse_offers(&mut self) {
        let is_scheduled = self
            .state
            .maintenance()
            .is_some_and(|it| it.schedules.iter().any(|it| !it.windows.is_empty()));
        if !is_scheduled && self.inverse_offers.deactivated_since.is_empty() {
            return;
        }
        let mut scheduled: BTreeMap<AgentId, wire::Unavailability> = BTreeMap::new();
        let agents = &self.agents;
        self.inverse_offers
            .deactivated_since
            .retain(|agent_id, _| agents.get(agent_id).is_some());
        for (agent_id, since) in &self.inverse_offers.deactivated_since {
            if self.agents.is_connected(agent_id) {
                let unavailability = wire::Unavailability {
                    start: *since,
                    duration: None,
                };
                scheduled.insert(agent_id.clone(), unavailability);
            }
        }
        let agents = self.agents.iter().filter(|_| is_scheduled);
        for (agent_id, agent) in agents {
            // A drain in progress is more urgent than a window.
            let is_draining = || {
                self.state
                    .agent(agent_id)
                    .is_some_and(|it| it.is_draining())
            };
            if agent.connection.is_some()
                && let Some(unavailability) =
                    self.scheduled_unavailability(&agent.host.hostname, &agent.address.ip)
                && !is_draining()
            {
                scheduled.insert(agent_id.clone(), unavailability);
            }
        }
        let mut events: BTreeMap<FrameworkId, Vec<Arc<wire::InverseOffer>>> = BTreeMap::new();
        for (agent_id, unavailability) in scheduled {
            for framework_id in self.frameworks_on_agent(&agent_id) {
                if !self.frameworks.is_connected(&framework_id)
                    || !self
                        .inverse_offers
                        .may_offer(&agent_id, &framework_id, self.now)
                {
                    continue;
                }
                let offer = self.make_inverse_offer(&agent_id, &framework_id, &unavailability);
                events.entry(framework_id).or_default().push(offer);
            }
        }
        for (framework_id, offers) in events {
            self.send_event(&framework_id, Event::InverseOffers(offers));
        }
    }

    fn frameworks_on_agent(&self, agent_id: &AgentId) -> BTreeSet<FrameworkId> {
        let mut frameworks = self.offers.holders(agent_id);
        frameworks.extend(
            self.state
                .tasks_of_agent(agent_id)
                .map(|(framework_id, _, _)| framework_id.clone()),
        );
        frameworks.extend(
            self.state
                .executors_of_agent(agent_id)
                .map(|(framework_id, _, _)| framework_id.clone()),
        );
        frameworks
    }

    fn make_inverse_offer(
        &mut self,
        agent_id: &AgentId,
        framework_id: &FrameworkId,
        unavailability: &wire::Unavailability,
    ) -> Arc<wire::InverseOffer> {
        let number = self.ids.next_offer_number();
        let record = self.state.agent(agent_id);
        let has_drain = record.is_some_and(|it| it.drain.is_some());
        let url = self.agents.get(agent_id).map(|agent| {
            let (hostname, ip) = (&agent.host.hostname, &agent.address.ip);
            let is_only_deactivated =
                !has_drain && self.scheduled_unavailability(hostname, ip).is_none();
            wire::Url {
                fragment: is_only_deactivated.then(|| DEACTIVATED_FRAGMENT.to_owned()),
                ..agent_url(hostname, ip, agent.address.port)
            }
        });
        let offer = Arc::new(wire::InverseOffer {
            id: self.ids.offer_id(number).to_wire(),
            url,
            framework_id: framework_id.to_wire(),
            agent_id: Some(agent_id.to_wire()),
            unavailability: *unavailability,
            resources: Vec::new(),
        });
        self.inverse_offers
            .insert(number, agent_id.clone(), framework_id.clone());
        self.output
            .view_changes
            .push(ViewChange::InverseOfferAdded(offer.clone()));
        offer
    }

    /// Handles ACCEPT_INVERSE_OFFERS and DECLINE_INVERSE_OFFERS. The response is recorded, and the
    /// inverse offer is repeated when the filter expires.
    pub(crate) fn handle_inverse_offer_response(
        &mut self,
        framework_id: &FrameworkId,
        offer_ids: &[OfferId],
        refuse_for: Option<Duration>,
        accepted: bool,
    ) {
        for offer_id in offer_ids {
            let Some(number) = self.ids.parse_offer_id(offer_id.as_str()) else {
                continue;
            };
            let is_owner = self
                .inverse_offers
                .get(number)
                .is_some_and(|(_, owner)| owner == framework_id);
            if !is_owner {
                continue;
            }
            let Some((agent_id, framework_id)) = self.remove_inverse_offer(number) else {
                continue;
            };
            if let Some(refuse_for) = refuse_for {
                // Round up to an allocation tick, as for offer filters, so that inverse offers
                // answered together are repeated together.
                let until = self
                    .config
                    .allocator
                    .round_up_to_tick(self.now + refuse_for);
                self.inverse_offers
                    .add_filter(agent_id.clone(), framework_id.clone(), until);
            }
            self.output
                .view_changes
                .push(ViewChange::InverseOfferAnswered {
                    agent_id,
                    framework_id,
                    accepted,
                });
        }
    }

    /// Rescinds the agent's inverse offers (RESCIND_INVERSE_OFFER).
    pub(crate) fn rescind_inverse_offers(&mut self, agent_id: &AgentId) {
        for number in self
            .inverse_offers
            .clear_agent_filters_and_list_offers(agent_id)
        {
            if let Some((_, framework_id)) = self.remove_inverse_offer(number) {
                self.send_event(
                    &framework_id,
                    Event::RescindInverseOffer(self.ids.offer_id(number)),
                );
            }
        }
    }

    /// Removes the framework's inverse offers and filters without sending events.
    pub(crate) fn discard_framework_inverse_offers(&mut self, framework_id: &FrameworkId) {
        for number in self.inverse_offers.numbers_for_framework(framework_id) {
            self.remove_inverse_offer(number);
        }
        self.inverse_offers.clear_framework_filters(framework_id);
    }

    fn remove_inverse_offer(&mut self, number: u64) -> Option<(AgentId, FrameworkId)> {
        let pair = self.inverse_offers.remove(number)?;
        self.output
            .view_changes
            .push(ViewChange::InverseOfferRemoved(self.ids.offer_id(number)));
        Some(pair)
    }
}

fn machine_key(id: &wire::MachineId) -> MachineKey {
    // Host names are case-insensitive.
    (
        id.hostname.as_deref().unwrap_or_default().to_lowercase(),
        id.ip.clone().unwrap_or_default(),
    )
}

/// Returns the keys under which a schedule may list this machine. An empty part is a wildcard.
fn matching_machine_keys(hostname: &str, ip: &str) -> [MachineKey; 3] {
    let host = hostname.to_lowercase();
    [
        (host.clone(), ip.to_owned()),
        (host, String::new()),
        (String::new(), ip.to_owned()),
    ]
}

fn matches_machine(id: &wire::MachineId, hostname: &str, ip: &str) -> bool {
    let (wanted_hostname, wanted_ip) = machine_key(id);
    (wanted_hostname.is_empty() || wanted_hostname == hostname.to_lowercase())
        && (wanted_ip.is_empty() || wanted_ip == ip)
        && !(wanted_hostname.is_empty() && wanted_ip.is_empty())
}

fn validate_machines(machines: &[wire::MachineId]) -> Result<BTreeSet<MachineKey>, String> {
    if machines.is_empty() {
        return Err("the list of machines is empty".to_owned());
    }
    let mut keys = BTreeSet::new();
    for id in machines {
        let key = validate_machine(id)?;
        if !keys.insert(key.clone()) {
            return Err(format!(
                "machine {} is listed twice",
                describe_machine(&key)
            ));
        }
    }
    Ok(keys)
}

/// Formats a machine for an error message, with the parts of its key that are set.
fn describe_machine((hostname, ip): &MachineKey) -> String {
    match (hostname.as_str(), ip.as_str()) {
        (name, "") | ("", name) => format!("'{name}'"),
        _ => format!("'{hostname}' ({ip})"),
    }
}

fn validate_machine(id: &wire::MachineId) -> Result<MachineKey, String> {
    let key = machine_key(id);
    if key.0.is_empty() && key.1.is_empty() {
        return Err("a machine must have a hostname, an ip or both".to_owned());
    }
    if key.0.len() > MAX_HOSTNAME_BYTES {
        let length = key.0.len();
        return Err(format!(
            "machine hostname is {length} bytes long; the limit is {MAX_HOSTNAME_BYTES}"
        ));
    }
    let is_ipv4 = || {
        let parts: Vec<&str> = key.1.split('.').collect();
        parts.len() == 4 && parts.iter().all(|part| part.parse::<u8>().is_ok())
    };
    if !key.1.is_empty() && !is_ipv4() {
        return Err(format!("ip '{}' is not a valid IPv4 address", key.1));
    }
    Ok(key)
}

fn validate_schedule(
    schedule: &wire::maintenance::Schedule,
) -> Result<BTreeSet<MachineKey>, String> {
    let bytes = schedule.encoded_len();
    if bytes > MAX_SCHEDULE_BYTES {
        return Err(format!(
            "the maintenance schedule is {bytes} bytes long; the limit is {MAX_SCHEDULE_BYTES}"
        ));
    }
    let mut keys = BTreeSet::new();
    for window in &schedule.windows {
        if window.machine_ids.is_empty() {
            return Err("a maintenance window must list at least one machine".to_owned());
        }
        if window
            .unavailability
            .duration
            .as_ref()
            .is_some_and(|duration| duration.nanoseconds < 0)
        {
            return Err("unavailability.duration is negative".to_owned());
        }
        for id in &window.machine_ids {
            let key = validate_machine(id)?;
            if !keys.insert(key.clone()) {
                return Err(format!(
                    "machine {} is scheduled twice",
                    describe_machine(&key)
                ));
            }
        }
    }
    Ok(keys)
}
