//! Explains the allocator's current decisions for a framework or role.
//!
//! If a cycle is due, it is run on a copy of the allocator. The remaining resources are then passed
//! to [`Allocator::select_offer`], the same function that cycles use, so an explanation always
//! agrees with the next cycle.

use crate::{
    agents::AgentEntry,
    allocator::Allocator,
    amounts::ScalarAmounts,
    bitset::BitSet,
    cycle::{OfferAllocation, to_quantities},
    offer_selection::{OfferDecision, RemainingResources},
    quota::QuotaRestriction,
};
use std::collections::BTreeMap;
use tepui_model::{AgentId, FrameworkId, Quantities, Resources, Role, Scalar, time::Instant};

/// Why a client is or is not offered an agent's resources.
#[derive(Clone, Debug, PartialEq)]
pub enum AllocationReason {
    /// The client is offered resources now; see [`ClientExplanation::allocations`].
    Offered,
    /// The client will be offered resources in the cycle after this one, if nothing changes.
    OfferedNextCycle,
    /// The agent is deactivated, draining or disconnected.
    AgentInactive,
    /// The agent is inactive because of the fault that this text describes.
    AgentCondition(&'static str),
    /// The agent's host is not on the whitelist.
    NotWhitelisted,
    /// The agent's free resources are claimed for another client.
    Claimed {
        /// The framework that holds the claim.
        framework: FrameworkId,
        /// The role of the claim.
        role: Role,
    },
    /// The agent lacks this capability, which the framework or its role requires.
    AgentLacksCapability(&'static str),
    /// The framework lacks this capability, which is required because the agent has GPUs or is in
    /// another region.
    FrameworkLacksCapability(&'static str),
    /// The agent fails the framework's offer constraints. Contains a description of the failed
    /// constraints.
    ConstraintsNotMet(String),
    /// All of the agent's resources are used or offered. Identifies the client with the largest
    /// allocation.
    FullyAllocated {
        /// The role of the largest allocation.
        role: Role,
        /// The framework with the largest allocation.
        framework: FrameworkId,
    },
    /// The agent has no resources.
    NoResources,
    /// The remaining resources are reserved for these other roles.
    Reserved(Vec<Role>),
    /// The remaining resources are shared, revocable or refined, and require this framework
    /// capability.
    ResourcesNeedCapability(&'static str),
    /// The remaining resources are below the minimum allocatable amount.
    TooSmall {
        /// The remaining resources visible to the client.
        remaining: Quantities,
        /// The alternative minimums, none of which is met.
        minimum: Vec<Quantities>,
    },
    /// The client declined these resources; see [`AgentGroup::until`] for the filter's expiry.
    Filtered {
        /// The remaining resources, which the filter covers.
        refused: Resources,
        /// When the filter expires.
        until: Instant,
    },
    /// The client's role or an ancestor has reached its quota limit.
    QuotaLimit {
        /// The role with the limit.
        role: Role,
        /// The resource name.
        name: String,
        /// The limit.
        limit: Scalar,
        /// The amount consumed.
        consumed: Scalar,
    },
    /// The remaining resources are withheld as headroom for unsatisfied quota guarantees.
    QuotaHeadroom {
        /// The resource name.
        name: String,
        /// Each role with an unsatisfied guarantee, and its shortfall.
        shortfalls: Vec<(Role, Scalar)>,
        /// The free amount of the resource in the whole cluster.
        free: Scalar,
    },
}

impl AllocationReason {
    pub(crate) fn filtered(refused: &Resources, until: Instant) -> AllocationReason {
        AllocationReason::Filtered {
            refused: refused.clone(),
            until,
        }
    }

    /// Returns the reason's identifier in the API.
    pub fn name(&self) -> &'static str {
        match self {
            AllocationReason::Offered => "GETS",
            AllocationReason::OfferedNextCycle => "GETS_NEXT",
            AllocationReason::AgentInactive | AllocationReason::AgentCondition(_) => {
                "AGENT_INACTIVE"
            }
            AllocationReason::NotWhitelisted => "NOT_WHITELISTED",
            AllocationReason::Claimed { .. } => "CLAIMED",
            AllocationReason::AgentLacksCapability(_) => "AGENT_NOT_CAPABLE",
            AllocationReason::FrameworkLacksCapability(_) => "FRAMEWORK_NOT_CAPABLE",
            AllocationReason::ConstraintsNotMet(_) => "CONSTRAINTS",
            AllocationReason::FullyAllocated { .. } => "USED",
            AllocationReason::NoResources => "EMPTY",
            AllocationReason::Reserved(_) => "RESERVED",
            AllocationReason::ResourcesNeedCapability(_) => "FRAMEWORK_NOT_CAPABLE",
            AllocationReason::TooSmall { .. } => "TOO_SMALL",
            AllocationReason::Filtered { .. } => "FILTERED",
            AllocationReason::QuotaLimit { .. } => "QUOTA_LIMIT",
            AllocationReason::QuotaHeadroom { .. } => "KEPT_FOR_GUARANTEES",
        }
    }

    /// Returns a message for users. `client_name` formats references to another framework and its
    /// role.
    pub fn describe(&self, client_name: impl Fn(&FrameworkId, &Role) -> String) -> String {
        match self {
            AllocationReason::Claimed { framework, role } => {
                let client_name = client_name(framework, role);
                format!("the free resources are kept for a waiting task of {client_name}")
            }
            AllocationReason::FullyAllocated { role, framework } => {
                let client_name = client_name(framework, role);
                format!(
                    "the agent's capacity is fully used or offered, most of it by {client_name}"
                )
            }
            other => other.to_string(),
        }
    }
}

impl std::fmt::Display for AllocationReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            AllocationReason::Offered => f.write_str("resources are being offered now"),
            AllocationReason::OfferedNextCycle => {
                f.write_str("resources will be offered in the next allocation cycle")
            }
            AllocationReason::AgentInactive => {
                f.write_str("the agent is deactivated, draining or disconnected")
            }
            AllocationReason::AgentCondition(it) => f.write_str(it),
            AllocationReason::NotWhitelisted => {
                f.write_str("the agent's host is not on the whitelist")
            }
            AllocationReason::Claimed { .. } | AllocationReason::FullyAllocated { .. } => {
                f.write_str(&self.describe(|framework, role| format!("{framework} in role {role}")))
            }
            AllocationReason::AgentLacksCapability(it) => {
                write!(f, "the agent lacks the {it} capability")
            }
            AllocationReason::FrameworkLacksCapability("GPU_RESOURCES") => f.write_str(
                "the agent has GPUs, but the framework lacks the GPU_RESOURCES capability",
            ),
            AllocationReason::FrameworkLacksCapability(it) => write!(
                f,
                "the agent is in another region, but the framework lacks the {it} capability"
            ),
            AllocationReason::ConstraintsNotMet(it) => {
                write!(f, "the framework's offer constraints are not met: {it}")
            }
            AllocationReason::NoResources => f.write_str("the agent has no resources"),
            AllocationReason::Reserved(roles) => {
                let roles = roles.iter().map(ToString::to_string).collect();
                write!(
                    f,
                    "the remaining resources are reserved for {}",
                    format_roles(roles)
                )
            }
            AllocationReason::ResourcesNeedCapability(it) => {
                write!(
                    f,
                    "the remaining resources require the {it} framework capability"
                )
            }
            AllocationReason::TooSmall { remaining, minimum } => {
                let minimum = minimum.iter().map(ToString::to_string).collect::<Vec<_>>();
                write!(
                    f,
                    "only {remaining} is available; the minimum offer is {}",
                    minimum.join(" or ")
                )
            }
            AllocationReason::Filtered { refused, .. } => {
                write!(f, "the framework declined {refused}")
            }
            AllocationReason::QuotaLimit {
                role,
                name,
                limit,
                consumed,
            } => write!(
                f,
                "the quota limit of role {role} is {name}:{limit}, of which {consumed} is consumed"
            ),
            AllocationReason::QuotaHeadroom {
                name,
                shortfalls,
                free,
            } => {
                let shortfalls = shortfalls
                    .iter()
                    .map(|(role, it)| format!("{role} ({name}:{it})"));
                write!(
                    f,
                    "{name}:{free} is free in the cluster, but is withheld for the quota \
                     guarantees of {}",
                    format_roles(shortfalls.collect())
                )
            }
        }
    }
}

/// Formats a list of roles. The list is empty if the reader is not authorized to view any of them.
fn format_roles(roles: Vec<String>) -> String {
    if roles.is_empty() {
        "other roles".to_owned()
    } else {
        roles.join(", ")
    }
}

/// Maximum number of agent IDs listed per group.
pub const MAX_LISTED_AGENTS: usize = 100;

/// Agents that have the same reason for one client.
#[derive(Clone, Debug, PartialEq)]
pub struct AgentGroup {
    /// The reason, including any amounts, shared by all agents in the group.
    pub reason: AllocationReason,
    /// The number of agents in the group.
    pub count: usize,
    /// The first agents in the group, at most [`MAX_LISTED_AGENTS`].
    pub agents: Vec<AgentId>,
    /// The earliest and latest expiry of the group's filters.
    pub until: Option<(Instant, Instant)>,
}

/// The explanation for one framework in one role.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientExplanation {
    /// The framework.
    pub framework: FrameworkId,
    /// The role.
    pub role: Role,
    /// Why the client receives no offers at all, for example because it is suppressed, inactive or
    /// behind on reading events.
    pub inactive_reason: Option<&'static str>,
    /// Whether the framework leaves offers idle and is therefore served last.
    pub dormant: bool,
    /// The client's 1-based position among the clients that want offers.
    pub position: Option<usize>,
    /// The client's allocations in the next cycle.
    pub allocations: Vec<OfferAllocation>,
    /// The examined agents grouped by reason, largest group first.
    pub groups: Vec<AgentGroup>,
}

/// The result of [`Allocator::explain`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AllocationExplanation {
    /// The number of agents in the cluster.
    pub agents: usize,
    /// The number of agents examined for each client, sampled evenly.
    pub agents_examined: usize,
    /// The number of matching clients omitted because of the limit on clients.
    pub omitted_clients: usize,
    /// Whether the clients' `allocations` reflect the next cycle. False if a cycle is due and the
    /// cluster is too large to run it on a copy.
    pub is_complete: bool,
    /// One entry per framework and role.
    pub clients: Vec<ClientExplanation>,
}

/// Maximum number of distinct groups. Further reasons are merged into one group per kind.
const MAX_GROUPS: usize = 64;

/// Maximum number of clients explained per call.
const MAX_CLIENTS: usize = 64;

impl Allocator {
    /// Explains the current offers to a framework, or to the frameworks in a role and its subroles.
    ///
    /// About `work_limit` client-agent pairs are examined at most, and the allocator is copied only
    /// if it has no more than `work_limit` agents. A limit of 20,000 takes a few milliseconds.
    pub fn explain(
        &self,
        now: Instant,
        framework: Option<&FrameworkId>,
        role: Option<&Role>,
        work_limit: usize,
    ) -> AllocationExplanation {
        let mut clients = self.matching_clients(framework, role);
        let omitted_clients = clients.len().saturating_sub(MAX_CLIENTS);
        clients.truncate(MAX_CLIENTS);
        let agents: Vec<u32> = (0..self.agents.len() as u32)
            .filter(|it| self.agents[*it as usize].is_some())
            .collect();
        let is_due = self.is_cycle_due(now);
        let mut simulated = None;
        let mut allocations = Vec::new();
        if is_due && agents.len() <= work_limit {
            let mut next = self.clone();
            loop {
                let cycle = next.allocate(now, u32::MAX);
                allocations.extend(cycle.allocations);
                if !cycle.has_more {
                    break;
                }
            }
            simulated = Some(next);
        }
        let is_complete = !is_due || simulated.is_some();
        let after = simulated.as_ref().unwrap_or(self);
        let positions = after.client_positions();
        let stride = (agents.len() * clients.len())
            .div_ceil(work_limit.max(1))
            .max(1);
        let sampled_agents: Vec<u32> = agents.iter().copied().step_by(stride).collect();
        let explained = clients
            .into_iter()
            .map(|client| after.explain_client(client, &allocations, &sampled_agents, &positions));
        AllocationExplanation {
            agents: agents.len(),
            agents_examined: sampled_agents.len(),
            omitted_clients,
            is_complete,
            clients: explained.collect(),
        }
    }

    fn matching_clients(&self, framework: Option<&FrameworkId>, role: Option<&Role>) -> Vec<u32> {
        let in_role = |it: &Role| role.is_none_or(|role| it.is_within(role));
        let clients = |at: u32| {
            let framework_clients = self.framework(at).clients.iter();
            framework_clients
                .filter(|(role, _)| in_role(role))
                // Skip clients that are about to be removed.
                .filter(|(_, client)| !self.tree.client(*client).is_idle())
                .map(|(_, client)| client)
        };
        match framework {
            Some(id) => self
                .find_framework(id)
                .into_iter()
                .flat_map(clients)
                .collect(),
            None if role.is_none() => Vec::new(),
            None => {
                let all = (0..self.frameworks.len() as u32)
                    .filter(|it| self.frameworks[*it as usize].is_some());
                all.flat_map(clients).collect()
            }
        }
    }

    /// Returns whether running a cycle now might allocate anything.
    fn is_cycle_due(&self, now: Instant) -> bool {
        self.interrupted_cycle.is_some()
            || self.expiry.next().is_some_and(|it| it <= now)
            || self.dirty_agents.is_cycle_due(self.quotas.version)
    }

    /// Returns each client's 1-based position among the clients that want offers.
    fn client_positions(&self) -> BTreeMap<u32, usize> {
        let mut tree = self.tree.clone();
        tree.sort();
        let mut positions = BTreeMap::new();
        let mut normal_priority = BitSet::default();
        normal_priority.union_with_difference(&tree.active, &tree.deprioritized);
        for skip in [&tree.deprioritized, &normal_priority] {
            let mut walk = crate::tree::ClientWalk::default();
            walk.restart(false);
            while let Some(client) = walk.next(&tree, skip) {
                positions.insert(client, positions.len() + 1);
            }
        }
        positions
    }

    fn explain_client(
        &self,
        client: u32,
        allocations: &[OfferAllocation],
        agents: &[u32],
        positions: &BTreeMap<u32, usize>,
    ) -> ClientExplanation {
        let it = self.tree.client(client);
        let is_for_client =
            |a: &&OfferAllocation| a.framework == it.framework_id && a.role == it.role;
        let client_allocations: Vec<OfferAllocation> =
            allocations.iter().filter(is_for_client).cloned().collect();
        let inactive_reason = self.inactive_reason(client);
        let mut groups: BTreeMap<String, AgentGroup> = BTreeMap::new();
        if inactive_reason.is_none() {
            let mut remaining = RemainingResources::default();
            for at in agents {
                let agent = self.agent(*at);
                let reason = if client_allocations.iter().any(|it| it.agent == agent.id) {
                    AllocationReason::Offered
                } else {
                    self.explain_agent(*at, client, &mut remaining)
                };
                add_to_group(&mut groups, reason, &agent.id);
            }
        }
        let mut groups: Vec<AgentGroup> = groups.into_values().collect();
        groups.sort_by_key(|it| core::cmp::Reverse(it.count));
        ClientExplanation {
            framework: it.framework_id.clone(),
            role: it.role.clone(),
            inactive_reason,
            dormant: self.tree.dormant.contains(client),
            position: positions.get(&client).copied(),
            allocations: client_allocations,
            groups,
        }
    }

    fn inactive_reason(&self, client: u32) -> Option<&'static str> {
        if self.tree.active.contains(client) {
            return None;
        }
        let entry = self.tree.client(client);
        let framework = self.framework(entry.framework);
        Some(match &framework.spec {
            None => "the framework is not subscribed",
            Some(spec) if !spec.roles.contains(&entry.role) => {
                "the framework left the role but still has resources allocated in it"
            }
            Some(spec) if !spec.active => "the framework is disconnected or inactive",
            Some(spec) if spec.suppressed.contains(&entry.role) => {
                "the framework has suppressed offers for the role"
            }
            Some(_) => "the framework is behind on reading its event stream",
        })
    }

    /// Returns why the client is not offered the agent's resources now.
    fn explain_agent(
        &self,
        ordinal: u32,
        client: u32,
        remaining: &mut RemainingResources,
    ) -> AllocationReason {
        let agent = self.agent(ordinal);
        if !agent.active {
            let condition = agent.condition.map(AllocationReason::AgentCondition);
            return condition.unwrap_or(AllocationReason::AgentInactive);
        }
        if !agent.whitelisted {
            return AllocationReason::NotWhitelisted;
        }
        remaining.begin(agent, self.round);
        let mut reason = None;
        match self.select_offer(agent, client, false, remaining, &mut reason) {
            OfferDecision::Offer { .. } => AllocationReason::OfferedNextCycle,
            _ if agent.available.is_empty()
                && !matches!(
                    reason,
                    Some(
                        AllocationReason::AgentLacksCapability(_)
                            | AllocationReason::FrameworkLacksCapability(_)
                            | AllocationReason::ConstraintsNotMet(_)
                    )
                ) =>
            {
                self.explain_fully_allocated(agent)
            }
            _ => reason.unwrap_or(AllocationReason::NoResources),
        }
    }

    fn explain_fully_allocated(&self, agent: &AgentEntry) -> AllocationReason {
        let amounts = |it: &Resources| self.dimensions.amounts_of_known(it, |_| true);
        let dominant_share = |held: &ScalarAmounts| {
            let share = |(at, amount): (usize, i128)| {
                let total = self.tree.total().get(at).max(1);
                amount.saturating_mul(1 << 40) / total
            };
            held.iter().map(share).max().unwrap_or(0)
        };
        let largest = agent
            .allocated
            .iter()
            .max_by_key(|(_, held)| dominant_share(&amounts(held)));
        largest.map_or(AllocationReason::NoResources, |(client, _)| {
            let it = self.tree.client(*client);
            AllocationReason::FullyAllocated {
                role: it.role.clone(),
                framework: it.framework_id.clone(),
            }
        })
    }

    /// Returns why none of the remaining resources are visible to the client.
    pub(crate) fn explain_empty_view(
        &self,
        client: u32,
        remaining: &RemainingResources,
    ) -> AllocationReason {
        let role = &self.tree.client(client).role;
        let available = remaining.to_resources();
        let visibility = self.rules(client).visibility;
        let mut allocatable = available
            .iter()
            .filter(|it| it.is_allocatable_to(role))
            .peekable();
        if allocatable.peek().is_none() {
            let roles = remaining.reserved_roles().cloned().collect();
            return AllocationReason::Reserved(roles);
        }
        let missing_capability = allocatable.find_map(|it| {
            if it.revocable && !visibility.revocable {
                Some("REVOCABLE_RESOURCES")
            } else if it.shared && !visibility.shared {
                Some("SHARED_RESOURCES")
            } else if it.is_refined() && !visibility.refined {
                Some("RESERVATION_REFINEMENT")
            } else {
                None
            }
        });
        missing_capability.map_or(
            AllocationReason::OfferedNextCycle,
            AllocationReason::ResourcesNeedCapability,
        )
    }

    pub(crate) fn explain_too_small(
        &self,
        client: u32,
        available: &ScalarAmounts,
    ) -> AllocationReason {
        let minimum = self.rules(client).minimum.iter();
        AllocationReason::TooSmall {
            remaining: to_quantities(&self.dimensions, available),
            minimum: minimum
                .map(|it| to_quantities(&self.dimensions, it))
                .collect(),
        }
    }

    /// Returns the limit or headroom requirement that keeps a role under `quota` from getting more
    /// of `dimension`.
    pub(crate) fn explain_quota_block(
        &self,
        quota: Option<u32>,
        dimension: usize,
    ) -> AllocationReason {
        let scalar = |it: i128| Scalar::from_millis(i64::try_from(it).unwrap_or(i64::MAX));
        let name = self.dimensions.name(dimension).to_string();
        match self.quotas.restriction(quota, dimension) {
            Some(QuotaRestriction::Limit {
                role,
                limit,
                consumed,
            }) => AllocationReason::QuotaLimit {
                role,
                name,
                limit: scalar(limit),
                consumed: scalar(consumed),
            },
            Some(QuotaRestriction::Headroom { shortfalls, free }) => {
                AllocationReason::QuotaHeadroom {
                    name,
                    shortfalls: shortfalls
                        .into_iter()
                        .map(|(role, it)| (role, scalar(it)))
                        .collect(),
                    free: scalar(free),
                }
            }
            None => AllocationReason::NoResources,
        }
    }
}

/// Adds the agent to the group for `reason`.
fn add_to_group(
    groups: &mut BTreeMap<String, AgentGroup>,
    reason: AllocationReason,
    agent: &AgentId,
) {
    let until = match &reason {
        AllocationReason::Filtered { until, .. } => Some(*until),
        _ => None,
    };
    let mut key = format!("{} {reason}", reason.name());
    if groups.len() >= MAX_GROUPS && !groups.contains_key(&key) {
        // Too many distinct messages: group by kind only, represented by the first reason added.
        key = format!("{} ...", reason.name());
    }
    let group = groups.entry(key).or_insert_with(|| AgentGroup {
        reason,
        count: 0,
        agents: Vec::new(),
        until: until.map(|it| (it, it)),
    });
    group.count += 1;
    if group.agents.len() < MAX_LISTED_AGENTS {
        group.agents.push(agent.clone());
    }
    if let (Some((first, last)), Some(until)) = (&mut group.until, until) {
        *first = (*first).min(until);
        *last = (*last).max(until);
    }
}
