//! Why a framework or a role is given what it is given now, and nothing else.
//!
//! When something is to be given now, a copy of the allocator runs the cycle; what is left is put
//! to [`Allocator::decide`], the function that cycles ask as well. So an explanation cannot
//! disagree with what happens next.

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

/// Why a client is given nothing of an agent; or that it is.
#[derive(Clone, Debug, PartialEq)]
pub enum AllocationReason {
    /// It is given something of it now: [`Explained::gets`] says what.
    Offered,
    /// It is given something in the cycle after this one, when nothing else changes.
    OfferedNextCycle,
    /// The agent is deactivated, drained or away.
    AgentInactive,
    /// The agent's host is not on the whitelist.
    NotWhitelisted,
    /// The agent is kept for another framework, for which tasks were preempted there.
    Claimed {
        /// For whom.
        framework: FrameworkId,
        /// In which role.
        role: Role,
    },
    /// The agent lacks this capability, which the framework or its role needs.
    AgentLacksCapability(&'static str),
    /// The framework lacks this capability, which the agent needs: it has GPUs, or is in another
    /// region.
    FrameworkLacksCapability(&'static str),
    /// The framework's constraints do not hold, in words.
    ConstraintsNotMet(String),
    /// Everything on the agent is used or offered; who holds the most of it.
    FullyAllocated {
        /// In which role.
        role: Role,
        /// The framework.
        framework: FrameworkId,
    },
    /// The agent has nothing at all.
    NoResources,
    /// What is left is reserved for other roles.
    Reserved(Vec<Role>),
    /// What is left needs this capability of the framework: shared, revocable or refined
    /// resources.
    ResourcesNeedCapability(&'static str),
    /// What is left is below the smallest useful offer.
    TooSmall {
        /// What is left for it.
        remaining: Quantities,
        /// Alternatives, of which there is none.
        minimum: Vec<Quantities>,
    },
    /// It refused this, and [`AgentGroup::until`] says for how long.
    Filtered {
        /// What is left, and was refused.
        refused: Resources,
        /// Until when.
        until: Instant,
    },
    /// A limit of its role or of one around it is reached.
    QuotaLimit {
        /// Whose limit.
        role: Role,
        /// Of what.
        name: String,
        /// The limit.
        limit: Scalar,
        /// What is consumed of it.
        consumed: Scalar,
    },
    /// What is left is kept for guarantees that are not met.
    QuotaHeadroom {
        /// Of what.
        name: String,
        /// Who lacks how much of it.
        shortfalls: Vec<(Role, Scalar)>,
        /// What is free of it in the whole cluster.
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

    /// One word for it.
    pub fn name(&self) -> &'static str {
        match self {
            AllocationReason::Offered => "GETS",
            AllocationReason::OfferedNextCycle => "GETS_NEXT",
            AllocationReason::AgentInactive => "AGENT_INACTIVE",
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

    /// In a sentence, in which another framework and its role are called as `whose` says.
    pub fn describe(&self, client_name: impl Fn(&FrameworkId, &Role) -> String) -> String {
        match self {
            AllocationReason::Claimed { framework, role } => {
                let client_name = client_name(framework, role);
                format!("the agent is claimed by {client_name}, for which tasks were preempted")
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

/// Roles, or nobody in particular where the reader may see none of them.
fn format_roles(roles: Vec<String>) -> String {
    match roles.is_empty() {
        true => "other roles".to_owned(),
        false => roles.join(", "),
    }
}

/// Agents of a group that are named.
pub const MAX_LISTED_AGENTS: usize = 100;

/// Agents of which a client is given nothing for the same reason.
#[derive(Clone, Debug, PartialEq)]
pub struct AgentGroup {
    /// The reason; the numbers in it are the same for all of them.
    pub reason: AllocationReason,
    /// How many.
    pub count: usize,
    /// The first of them, [`NAMED`] at most.
    pub agents: Vec<AgentId>,
    /// When the first and the last of the filters end.
    pub until: Option<(Instant, Instant)>,
}

/// What is to be said of one framework in one role.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientExplanation {
    /// The framework.
    pub framework: FrameworkId,
    /// The role.
    pub role: Role,
    /// Why it gets nothing at all, whatever there is: suppressed, inactive, behind with reading.
    pub inactive_reason: Option<&'static str>,
    /// It lets offers lie, and is served after all others.
    pub dormant: bool,
    /// Its place in the order of those who want offers, from 1.
    pub position: Option<usize>,
    /// What the next cycle gives it.
    pub allocations: Vec<OfferAllocation>,
    /// The agents that were looked at, by reason, the largest group first.
    pub groups: Vec<AgentGroup>,
}

/// The answer to [`Allocator::explain`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AllocationExplanation {
    /// Agents in the cluster.
    pub agents: usize,
    /// How many of them were looked at for each client, evenly spread.
    pub agents_examined: usize,
    /// Clients of the role that there was no room for.
    pub omitted_clients: usize,
    /// Whether `gets` says what the next cycle gives; not when a cycle is due and the cluster is
    /// too large to run it on a copy.
    pub is_complete: bool,
    /// Framework by framework, role by role.
    pub clients: Vec<ClientExplanation>,
}

/// Groups that are told apart; further ones are counted with the last.
const MAX_GROUPS: usize = 64;

/// Clients that are explained at once.
const MAX_CLIENTS: usize = 64;

impl Allocator {
    /// Why a framework, or the frameworks in a role and below it, get what they get now. At most
    /// about `work` pairs of clients and agents are looked at, and a copy is made of at most so
    /// many agents; 20,000 take some milliseconds.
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
        let explained = clients.into_iter().map(|client| {
            after.explain_client(now, client, &allocations, &sampled_agents, &positions)
        });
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
                // Clients that are about to be dropped are of no interest.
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

    /// Whether a cycle now might give something.
    fn is_cycle_due(&self, now: Instant) -> bool {
        self.interrupted_cycle.is_some()
            || self.expiry.next().is_some_and(|it| it <= now)
            || self
                .dirty_agents
                .is_cycle_due(&self.agents, self.quotas.version)
    }

    /// By client, its place among those who want offers.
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
        now: Instant,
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
                let reason = match client_allocations.iter().any(|it| it.agent == agent.id) {
                    true => AllocationReason::Offered,
                    false => self.explain_agent(now, *at, client, &mut remaining),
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

    /// Why the client is given nothing of the agent.
    fn explain_agent(
        &self,
        now: Instant,
        ordinal: u32,
        client: u32,
        remaining: &mut RemainingResources,
    ) -> AllocationReason {
        let agent = self.agent(ordinal);
        if !agent.active {
            return AllocationReason::AgentInactive;
        }
        if !agent.whitelisted {
            return AllocationReason::NotWhitelisted;
        }
        if let Some(claim) = &agent.claim
            && let Some(claimant) = self.claimant(ordinal, now)
            && claimant != client
        {
            return AllocationReason::Claimed {
                framework: claim.framework.clone(),
                role: claim.role.clone(),
            };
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

    /// Why the client sees nothing of what is left.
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

    /// What keeps a role with this quota from getting more of a dimension.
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

/// Counts an agent with those of the same reason.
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
        // Too many numbers: by kind alone, under one of them.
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
