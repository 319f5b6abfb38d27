//! Tells whether a gang would fit if the cluster were empty. Offers cannot tell this: they hold only
//! what is free.

use serde_json::Value;
use std::collections::{BTreeMap, VecDeque};
use tepui_model::{Resources, Role, wire::master::response::GetAgents};
use tepui_workload::{
    constraint::{AgentFields, Constraint, ConstraintOperator, ConstraintTracker},
    demand::WorkloadDemand,
    room::Room,
};

/// The agents' total resources, and the roles' quota limits.
pub struct ClusterTotals {
    agents: Vec<(AgentFields, Resources)>,
    /// Each role that the caller may view, with its limits in the order of [`Room::NAMES`].
    limits: BTreeMap<Role, [Option<f64>; 4]>,
}

impl ClusterTotals {
    /// Takes the responses to GET_AGENTS and `/roles`. Returns `None` if they cannot be read.
    pub fn new(agents: GetAgents, roles: &Value) -> Option<ClusterTotals> {
        let registered = agents.agents.into_iter();
        let registered = registered.map(|it| (it.total_resources, it.agent_info));
        let recovered = agents.recovered_agents.into_iter();
        let recovered = recovered.map(|it| (it.resources.clone(), it));
        let agents = registered.chain(recovered).map(|(total, info)| {
            let fields = AgentFields::new(&info.hostname, info.domain.as_ref(), &info.attributes);
            Some((fields, Resources::from_wire(&total).ok()?))
        });
        let limits = roles["roles"].as_array()?.iter().map(|role| {
            let limits = Room::NAMES.map(|it| role["quota"]["limit"][it].as_f64());
            Some((Role::from(role["name"].as_str()?), limits))
        });
        Some(ClusterTotals {
            agents: agents.collect::<Option<_>>()?,
            limits: limits.collect::<Option<_>>()?,
        })
    }

    /// Returns why the `pending` members of a gang can never run together, if that is so.
    pub fn explain(&self, gang: &WorkloadDemand) -> Option<String> {
        let role = Role::from(if gang.role.is_empty() {
            "*"
        } else {
            &gang.role
        });
        // The masters hide the reservations of roles that the caller may not view.
        if !role.is_star() && !self.limits.contains_key(&role) {
            return None;
        }
        let size = [gang.cpus, gang.mem, gang.disk, gang.gpus];
        let reason = self.exceeded_limit(&role, size, gang.pending);
        let reason = reason.or_else(|| self.shortfall(&role, size, gang))?;
        let amounts = Room::NAMES.iter().zip(size).filter(|it| it.1 > 0.0);
        let amounts = Vec::from_iter(amounts.map(|(name, it)| format!("{name}:{it}"))).join(", ");
        Some(format!(
            "a gang of {} with {amounts} each can never fit: {reason}",
            gang.pending
        ))
    }

    fn exceeded_limit(&self, role: &Role, size: [f64; 4], count: u32) -> Option<String> {
        let total = Room::new(size.map(|it| it * f64::from(count))).amounts();
        let mut quotas = self.limits.iter().filter(|it| role.is_within(it.0));
        quotas.find_map(|(role, limits)| {
            let at = (0..limits.len()).find(|at| limits[*at].is_some_and(|it| it < total[*at]))?;
            let (name, total, limit) = (Room::NAMES[at], total[at], limits[at]?);
            Some(format!(
                "it needs {name}:{total}, and the quota limit of role {role} is {limit}"
            ))
        })
    }

    fn shortfall(&self, role: &Role, size: [f64; 4], gang: &WorkloadDemand) -> Option<String> {
        let constraints = gang.constraints.iter().map(|it| Constraint::parse(it).ok());
        let constraints: Vec<_> = constraints.collect::<Option<_>>()?;
        let tracker = ConstraintTracker::new(&constraints).ok()?;
        // CLUSTER keeps a gang within one value of a field, so each value is tried by itself.
        let clustered = constraints
            .iter()
            .filter(|it| it.operator == ConstraintOperator::Cluster);
        let mut groups = BTreeMap::<Vec<_>, VecDeque<_>>::new();
        for (fields, total) in &self.agents {
            let usable =
                total.filter(|it| it.reservation_role().is_none_or(|it| role.is_within(it)));
            let values = clustered.clone().map(|it| fields.get(&it.field));
            groups
                .entry(values.collect())
                .or_default()
                .push_back(EmptyAgent {
                    fields,
                    free: Room::from(&usable.quantities()),
                    port_sets: if gang.ports.iter().any(|it| *it != 0) {
                        1
                    } else {
                        usable
                            .ports()
                            .count()
                            .checked_div(gang.ports.len() as u64)
                            .unwrap_or(u64::MAX)
                    },
                });
        }
        let fill = |agents| fill(agents, tracker.clone(), Room::new(size), gang.pending);
        let fitting = groups.into_values().map(fill).max().unwrap_or(0);
        let agents = match self.agents.len() {
            0 => return Some("no agent is registered".to_owned()),
            1 => "the only agent has".to_owned(),
            count => format!("the {count} agents have"),
        };
        let within = if constraints.is_empty() {
            ""
        } else {
            " within its constraints"
        };
        (fitting < gang.pending)
            .then(|| format!("even when empty, {agents} room for {fitting}{within}"))
    }
}

struct EmptyAgent<'a> {
    fields: &'a AgentFields,
    free: Room,
    /// The number of members that it has ports for.
    port_sets: u64,
}

/// Returns how many members fit, up to `count`. The agents take turns, because GROUP_BY may allow
/// later what it forbids now.
fn fill(
    mut agents: VecDeque<EmptyAgent<'_>>,
    mut tracker: ConstraintTracker,
    size: Room,
    count: u32,
) -> u32 {
    agents.retain(|it| tracker.first_violated(it.fields).is_none());
    let (mut placed, mut refusals) = (0, 0);
    while placed < count
        && refusals < agents.len()
        && let Some(mut agent) = agents.pop_front()
    {
        if agent.port_sets == 0 || !agent.free.covers(size) {
            continue;
        }
        refusals += 1;
        if tracker.first_violated(agent.fields).is_none() {
            tracker.add(agent.fields);
            (agent.free, agent.port_sets) = (agent.free - size, agent.port_sets - 1);
            (placed, refusals) = (placed + 1, 0);
        }
        agents.push_back(agent);
    }
    placed
}
