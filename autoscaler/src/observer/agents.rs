//! Reads the agents.
//!
//! The agent list has every agent's exact state, and totals that no ACL filters. `GET_AGENTS` has
//! the resources in full. It is read second and wins where the two differ, so a state is never
//! newer than the resources that come with it. An agent that it omits may have volumes if
//! the list shows reserved disk space.

use super::{amounts_by_name, get};
use anyhow::{Context as _, Result};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::{collections::BTreeMap, sync::Arc};
use tepui_autoscaler_machine::{Agent, AgentState, Amounts, Capacity};
use tepui_model::{
    Resource, Resources,
    wire::{
        self, DrainState,
        master::response::{GetAgents, get_agents},
    },
};
use tepui_operator_api::Api;
use tepui_workload::constraint::AgentFields;

#[derive(Deserialize)]
struct Page {
    rows: Vec<ListedAgent>,
    next: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ListedAgent {
    id: String,
    host: String,
    host_name: Option<String>,
    state: String,
    conditions: Vec<String>,
    attributes: BTreeMap<String, String>,
    region: Option<Arc<str>>,
    zone: Option<Arc<str>>,
    #[serde(flatten)]
    columns: Map<String, Value>,
}

impl ListedAgent {
    fn amounts(&self, suffix: &str) -> Amounts {
        amounts_by_name(|name| {
            let value = self.columns.get(&format!("{name}_{suffix}"));
            value.and_then(Value::as_f64).unwrap_or(0.0)
        })
    }
}

pub(super) async fn read_agents(api: &Api) -> Result<Vec<Agent>> {
    let (mut listed, mut cursor) = (Vec::new(), None::<String>);
    loop {
        // All columns, because a master of an earlier release rejects a request for `conditions`.
        let mut query = vec![("sort", "id"), ("limit", "1000")];
        query.extend(cursor.as_deref().map(|it| ("after", it)));
        let page: Page = get(api, "/tepui/v1/list/agents", &query).await?;
        listed.extend(page.rows);
        cursor = page.next;
        if cursor.is_none() {
            break;
        }
    }
    let response = api.post("/api/v1", &json!({"type": "GET_AGENTS"})).await;
    let response: wire::master::Response =
        tepui_proto::json::decode(response.context("GET_AGENTS")?.as_bytes())?;
    merge(listed, response.get_agents.context("GET_AGENTS")?)
}

fn merge(listed: Vec<ListedAgent>, current: GetAgents) -> Result<Vec<Agent>> {
    let mut listed: BTreeMap<_, _> = listed.into_iter().map(|it| (it.id.clone(), it)).collect();
    let mut take_row = |info: &wire::AgentInfo| {
        let row = info.id.as_ref().and_then(|it| listed.remove(&it.value));
        row.unwrap_or_default()
    };
    let mut agents = Vec::new();
    for agent in &current.agents {
        agents.push(registered_agent(agent, &take_row(&agent.agent_info))?);
    }
    for info in &current.recovered_agents {
        let total = Resources::from_wire(&info.resources)?;
        let row = take_row(info);
        agents.push(Agent {
            state: AgentState::Disconnected,
            has_condition: !row.conditions.is_empty(),
            total: sum(&total.filter(is_plain)),
            allocated: row.amounts("used"),
            free: capacity(&total),
            ..identity(info, &row)
        });
    }
    agents.extend(listed.into_values().map(absent_agent));
    Ok(agents)
}

fn identity(info: &wire::AgentInfo, row: &ListedAgent) -> Agent {
    let fields = AgentFields::new(&info.hostname, info.domain.as_ref(), &info.attributes);
    Agent {
        id: info.id.clone().unwrap_or_default().value,
        fields: fields.with_host_name(row.host_name.as_deref()),
        ..Agent::default()
    }
}

fn registered_agent(agent: &get_agents::Agent, row: &ListedAgent) -> Result<Agent> {
    let was_connected = matches!(
        row.state.as_str(),
        "active" | "inactive" | "deactivated" | "draining" | "drained"
    );
    let state = match agent.drain_info.as_ref().map(|it| it.state()) {
        _ if !agent.active && !was_connected => AgentState::Disconnected,
        _ if row.conditions.iter().any(|it| it == "silent") => AgentState::Disconnected,
        Some(DrainState::Drained) => AgentState::Drained,
        Some(_) => AgentState::Draining,
        None if agent.deactivated() => AgentState::Deactivated,
        None if agent.active => AgentState::Active,
        None if row.state == "inactive" => AgentState::Deactivated,
        None => AgentState::Disconnected,
    };
    let total = Resources::from_wire(&agent.total_resources)?.non_revocable();
    let mut allocated = Resources::new();
    for resource in &agent.allocated_resources {
        allocated.push(Resource::from_wire(resource)?);
    }
    // ACLs hide what is reserved for, or allocated to, a role that this principal may not view.
    let is_partly_hidden = !sum(&total).covers(row.amounts("total"));
    let hidden_use = row.amounts("used") - sum(&allocated);
    let mut unallocated = total.clone();
    unallocated.saturating_sub(&allocated.unallocate());
    let mut free = capacity(&unallocated);
    free.unreserved = free.unreserved - hidden_use;
    let is_claimed = |it: &Resource| it.is_persistent_volume() || it.is_dynamically_reserved();
    Ok(Agent {
        state,
        has_condition: !row.conditions.is_empty(),
        total: sum(&total.filter(is_plain)),
        allocated: sum(&allocated) + hidden_use,
        free,
        has_reservations: is_partly_hidden || total.iter().any(is_claimed),
        ..identity(&agent.agent_info, row)
    })
}

/// Converts an agent that is unreachable or gone, or became so between the two reads.
fn absent_agent(row: ListedAgent) -> Agent {
    let state = match row.state.as_str() {
        "unreachable" => AgentState::Unreachable,
        "gone" => AgentState::Gone,
        _ => AgentState::Disconnected,
    };
    let total = row.amounts("total");
    Agent {
        state,
        has_condition: !row.conditions.is_empty(),
        total,
        allocated: row.amounts("used"),
        free: Capacity {
            unreserved: total,
            ..Capacity::default()
        },
        // Every persistent volume is on reserved disk space.
        has_reservations: row.amounts("reserved") != Amounts::ZERO,
        has_unsent_outputs: false,
        id: row.id,
        fields: AgentFields {
            hostname: row.host.into(),
            region: row.region,
            zone: row.zone,
            attributes: row.attributes,
        }
        .with_host_name(row.host_name.as_deref()),
    }
}

/// Returns false for PATH, MOUNT and other disks besides the root disk.
fn is_plain(resource: &Resource) -> bool {
    resource.disk.as_ref().is_none_or(|it| it.source.is_none())
}

fn sum(resources: &Resources) -> Amounts {
    amounts_by_name(|name| resources.scalar(name).unwrap_or_default().as_f64())
}

/// Returns the part of `resources` that any new task of a suitable role can use.
pub(crate) fn capacity(resources: &Resources) -> Capacity {
    let usable = resources.filter(|it| {
        let is_labeled = it.reservations.iter().any(|it| it.labels.is_some());
        is_plain(it) && !it.is_persistent_volume() && !is_labeled
    });
    let reserved = usable.reserved().into_iter();
    let reserved = reserved.map(|(role, it)| (role.as_str().to_owned(), sum(&it)));
    let ports = usable.ports();
    let ports = ports.iter().filter_map(|it| {
        let end = u16::try_from(it.end).unwrap_or(u16::MAX);
        Some((u16::try_from(it.begin).ok()?, end))
    });
    Capacity {
        unreserved: sum(&usable.unreserved()),
        reserved: reserved.collect(),
        ports: ports.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tepui_model::{Role, resources::Reservation};

    fn resources(text: &str) -> Resources {
        Resources::parse(text, "*").unwrap()
    }

    fn registered(total: &Resources, allocated: &str) -> get_agents::Agent {
        let allocated = resources(allocated).allocate(&Role::new("web").unwrap());
        let id = Some(wire::AgentId { value: "a".into() });
        get_agents::Agent {
            agent_info: wire::AgentInfo {
                id,
                ..Default::default()
            },
            active: true,
            total_resources: total.to_wire(),
            allocated_resources: allocated.to_wire(),
            ..Default::default()
        }
    }

    fn merged(mut row: Value, agent: Option<get_agents::Agent>) -> Agent {
        row["id"] = "a".into();
        let current = GetAgents {
            agents: agent.into_iter().collect(),
            ..Default::default()
        };
        let mut agents = merge(vec![serde_json::from_value(row).unwrap()], current).unwrap();
        assert_eq!(agents.len(), 1);
        agents.remove(0)
    }

    #[test]
    fn free_resources_exclude_allocations() {
        let total = resources("cpus:4;mem(web):512;ports:[10-20]");
        let agent = registered(&total, "cpus:1;mem(web):128;ports:[12-12]");
        let row = json!({"state": "active", "cpus_total": 4, "mem_total": 512, "cpus_used": 1});
        let agent = merged(row, Some(agent));
        let free = Capacity {
            unreserved: Amounts::new(3.0, 0.0, 0.0, 0.0),
            reserved: vec![("web".into(), Amounts::new(0.0, 384.0, 0.0, 0.0))],
            ports: vec![(10, 11), (13, 20)],
        };
        assert_eq!((agent.free, agent.has_reservations), (free, false));
    }

    #[test]
    fn dynamic_and_hidden_resources_protect_an_agent() {
        let reservation = Reservation::dynamic(Role::new("db").unwrap(), None);
        let reserved = resources("cpus:4").push_reservation(&reservation);
        let row = json!({"state": "active", "cpus_total": 4, "cpus_used": 1});
        assert!(merged(row.clone(), Some(registered(&reserved, ""))).has_reservations);
        let hidden = merged(row, Some(registered(&resources("cpus:3"), "")));
        assert!(hidden.has_reservations);
        let unreachable = json!({"state": "unreachable", "disk_reserved": 10});
        assert!(merged(unreachable, None).has_reservations);
        assert_eq!(hidden.allocated, Amounts::new(1.0, 0.0, 0.0, 0.0));
    }

    #[test]
    fn conditions_are_read() {
        let mut agent = registered(&resources("cpus:1"), "");
        agent.active = false;
        let row = json!({"state": "inactive", "conditions": ["silent"]});
        let agent = merged(row, Some(agent));
        assert_eq!(
            (agent.state, agent.has_condition),
            (AgentState::Disconnected, true)
        );
    }

    #[test]
    fn the_later_read_decides_the_state() {
        let active = registered(&resources("cpus:1"), "");
        let mut inactive = active.clone();
        inactive.active = false;
        let mut drained = inactive.clone();
        drained.drain_info = Some(wire::DrainInfo {
            state: DrainState::Drained as i32,
            ..Default::default()
        });
        for (listed, current, expected) in [
            ("drained", Some(&active), AgentState::Active),
            ("unreachable", Some(&active), AgentState::Active),
            ("active", Some(&inactive), AgentState::Disconnected),
            ("inactive", Some(&inactive), AgentState::Deactivated),
            ("draining", Some(&drained), AgentState::Drained),
            ("disconnected", Some(&drained), AgentState::Disconnected),
            ("drained", None, AgentState::Disconnected),
            ("unreachable", None, AgentState::Unreachable),
            ("gone", None, AgentState::Gone),
        ] {
            let agent = merged(json!({"state": listed}), current.cloned());
            assert_eq!(agent.state, expected, "{listed}");
        }
    }
}
