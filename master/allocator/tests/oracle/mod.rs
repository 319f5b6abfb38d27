//! The reference allocator (test oracle). It is slow and simple: it stores its inputs and
//! recomputes everything else on each query. It shares only the resource arithmetic and the
//! argument types with the real allocator.

mod quota;

use regex::Regex;
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_allocator::{
    AgentOrder, AgentSortKey, AgentSpec, AllocatorOptions, Claim, CycleProgress, FrameworkSpec,
    Hold, OfferAllocation, Quota,
};
use tepui_model::{
    AgentId, FrameworkId, Quantities, Resource, Resources, Role,
    agent::Capability as AgentCan,
    attribute::AttributeValue,
    framework::Capability as Can,
    time::Instant,
    wire::scheduler::{
        AttributeConstraint,
        attribute_constraint::{
            predicate::Predicate,
            selector::{PseudoattributeType, Selector},
        },
    },
};

/// Allocated resources, keyed by framework and role.
type AllocationsByClient = BTreeMap<(FrameworkId, Role), Resources>;

#[derive(Clone)]
struct OracleAgent {
    spec: AgentSpec,
    active: bool,
    allocated: AllocationsByClient,
    last_shared_round: u64,
    claims: Vec<Claim>,
    hold: Option<Hold>,
}

#[derive(Clone)]
struct OracleFilter {
    framework: FrameworkId,
    role: Role,
    agent: AgentId,
    refused: Resources,
    until: Instant,
}

/// A framework in one role.
type ClientKey = (Role, FrameworkId);

/// A share: allocated amount, cluster total, weight in millionths, and allocation count.
type OracleShare = (i128, i128, i128, u64);

#[derive(Clone)]
pub struct Oracle {
    options: AllocatorOptions,
    seed: u64,
    round: u64,
    /// Whether the interrupted cycle is in the guarantee stage, and the last sort key visited.
    interrupted_cycle: Option<(bool, Option<AgentSortKey>)>,
    agents: BTreeMap<AgentId, OracleAgent>,
    frameworks: BTreeMap<FrameworkId, FrameworkSpec>,
    paused: BTreeSet<FrameworkId>,
    dormant: BTreeSet<FrameworkId>,
    newcomers: BTreeSet<FrameworkId>,
    allocation_counts: BTreeMap<(FrameworkId, Role), u64>,
    filters: Vec<OracleFilter>,
    weights: BTreeMap<Role, u64>,
    quotas: BTreeMap<Role, Quota>,
    whitelist: Option<BTreeSet<String>>,
}

impl Oracle {
    pub fn new(options: AllocatorOptions, seed: u64) -> Oracle {
        Oracle {
            options,
            seed,
            round: 0,
            interrupted_cycle: None,
            agents: BTreeMap::new(),
            frameworks: BTreeMap::new(),
            paused: BTreeSet::new(),
            dormant: BTreeSet::new(),
            newcomers: BTreeSet::new(),
            allocation_counts: BTreeMap::new(),
            filters: Vec::new(),
            weights: BTreeMap::new(),
            quotas: BTreeMap::new(),
            whitelist: None,
        }
    }

    // ------------------------------------------------------------ inputs

    pub fn set_framework(&mut self, id: &FrameworkId, spec: FrameworkSpec) {
        let before = self.frameworks.get(id).map(|it| it.suppressed.clone());
        let before = before.unwrap_or_default();
        self.filters.retain(|it| {
            let revived = before.contains(&it.role) && !spec.suppressed.contains(&it.role);
            it.framework != *id || spec.roles.contains(&it.role) && !revived
        });
        self.frameworks.insert(id.clone(), spec);
        self.remove_idle_counts();
    }

    pub fn remove_framework(&mut self, id: &FrameworkId) {
        self.frameworks.remove(id);
        self.paused.remove(id);
        self.dormant.remove(id);
        self.newcomers.remove(id);
        self.filters.retain(|it| it.framework != *id);
        for agent in self.agents.values_mut() {
            agent.allocated.retain(|(framework, _), _| framework != id);
        }
        self.remove_idle_counts();
    }

    pub fn set_active(&mut self, id: &FrameworkId, active: bool) {
        if let Some(it) = self.frameworks.get_mut(id) {
            it.active = active;
            if !active {
                self.filters.retain(|it| it.framework != *id);
            }
        }
    }

    pub fn set_paused(&mut self, id: &FrameworkId, paused: bool) {
        self.paused.remove(id);
        if paused && self.frameworks.contains_key(id) {
            self.paused.insert(id.clone());
        }
    }

    pub fn set_newcomer(&mut self, id: &FrameworkId, is_new: bool) {
        self.newcomers.remove(id);
        if is_new && self.frameworks.contains_key(id) {
            self.newcomers.insert(id.clone());
        }
    }

    pub fn set_dormant(&mut self, id: &FrameworkId, dormant: bool) {
        self.dormant.remove(id);
        if dormant && self.frameworks.contains_key(id) {
            self.dormant.insert(id.clone());
        }
    }

    pub fn set_hold(&mut self, agent: &AgentId, hold: Option<Hold>) {
        if let Some(it) = self.agents.get_mut(agent) {
            it.hold = hold;
        }
    }

    pub fn set_claims(&mut self, agent: &AgentId, claims: Vec<Claim>) {
        if let Some(it) = self.agents.get_mut(agent) {
            it.claims = claims;
        }
    }

    pub fn suppress(&mut self, id: &FrameworkId, roles: &[Role]) {
        if let Some(it) = self.frameworks.get_mut(id) {
            for role in it.roles.clone() {
                if roles.is_empty() || roles.contains(&role) {
                    it.suppressed.insert(role);
                }
            }
        }
    }

    pub fn revive(&mut self, id: &FrameworkId, roles: &[Role]) {
        let is_selected = |role: &Role| roles.is_empty() || roles.contains(role);
        if let Some(it) = self.frameworks.get_mut(id) {
            it.suppressed.retain(|role| !is_selected(role));
            self.filters
                .retain(|it| it.framework != *id || !is_selected(&it.role));
        }
    }

    pub fn set_agent(&mut self, id: &AgentId, spec: AgentSpec, active: bool) {
        match self.agents.get_mut(id) {
            Some(it) => {
                if it.spec.attributes != spec.attributes {
                    self.filters.retain(|it| it.agent != *id);
                }
                it.spec = spec;
                it.active = active;
            }
            None => {
                let agent = OracleAgent {
                    spec,
                    active,
                    allocated: AllocationsByClient::new(),
                    last_shared_round: 0,
                    claims: Vec::new(),
                    hold: None,
                };
                self.agents.insert(id.clone(), agent);
            }
        }
    }

    pub fn set_agent_active(&mut self, id: &AgentId, active: bool) {
        if let Some(it) = self.agents.get_mut(id) {
            it.active = active;
        }
    }

    pub fn set_total(&mut self, id: &AgentId, total: &Resources) {
        if let Some(it) = self.agents.get_mut(id) {
            it.spec.total = total.clone();
        }
    }

    pub fn remove_agent(&mut self, id: &AgentId) {
        self.agents.remove(id);
        self.filters.retain(|it| it.agent != *id);
        self.remove_idle_counts();
    }

    pub fn add_allocation(
        &mut self,
        framework: &FrameworkId,
        agent: &AgentId,
        resources: &Resources,
    ) {
        if let Some(it) = self.agents.get_mut(agent) {
            for (role, part) in resources.allocations() {
                let key = (framework.clone(), role);
                it.allocated.entry(key).or_default().add(&part);
            }
        }
    }

    pub fn recover(
        &mut self,
        now: Instant,
        framework: &FrameworkId,
        agent: &AgentId,
        resources: &Resources,
        refuse: Option<Duration>,
    ) {
        let Some(it) = self.agents.get_mut(agent) else {
            return;
        };
        for (role, part) in resources.allocations() {
            let key = (framework.clone(), role.clone());
            if let Some(held) = it.allocated.get_mut(&key) {
                held.saturating_sub(&part);
                if held.is_empty() {
                    it.allocated.remove(&key);
                }
            }
            let interval = self.options.allocation_interval;
            let refuse = refuse.filter(|it| *it > Duration::ZERO);
            let spec = self.frameworks.get(framework);
            if let (Some(refuse), Some(spec)) = (refuse, spec)
                && spec.active
                && spec.roles.contains(&role)
            {
                // Round the expiry up to a multiple of the allocation interval.
                let mut until = Instant(0);
                let at_least = now + refuse.max(interval);
                while until < at_least {
                    until = until + interval;
                }
                self.filters.push(OracleFilter {
                    framework: framework.clone(),
                    role,
                    agent: agent.clone(),
                    refused: part.unallocate(),
                    until,
                });
            }
        }
        self.remove_idle_counts();
    }

    pub fn update_allocation(
        &mut self,
        framework: &FrameworkId,
        agent: &AgentId,
        from: &Resources,
        to: &Resources,
    ) {
        self.add_allocation(framework, agent, to);
        self.recover(Instant(0), framework, agent, from, None);
    }

    pub fn set_weight(&mut self, role: Role, weight: u64) {
        self.weights.insert(role, weight);
    }

    pub fn set_quota(&mut self, role: Role, quota: Option<Quota>) {
        match quota {
            Some(quota) => self.quotas.insert(role, quota),
            None => self.quotas.remove(&role),
        };
    }

    pub fn set_whitelist(&mut self, hosts: Option<BTreeSet<String>>) {
        self.whitelist = hosts;
    }

    /// Drops the allocation counts of clients that are unsubscribed and have no allocations.
    fn remove_idle_counts(&mut self) {
        let (frameworks, agents) = (&self.frameworks, &self.agents);
        self.allocation_counts.retain(|key, _| {
            let spec = frameworks.get(&key.0);
            spec.is_some_and(|it| it.roles.contains(&key.1))
                || agents.values().any(|it| it.allocated.contains_key(key))
        });
    }

    // ------------------------------------------------------------ order

    pub fn allocated(&self, framework: &FrameworkId, role: &Role) -> Quantities {
        self.amounts(|key| key.0 == *framework && key.1 == *role)
    }

    /// Sums the allocations of the clients selected by `includes`. A shared volume counts once per
    /// agent.
    fn amounts(&self, includes: impl Fn(&(FrameworkId, Role)) -> bool) -> Quantities {
        let mut sum = Quantities::new();
        for agent in self.agents.values() {
            let mut held = Resources::new();
            for (_, resources) in agent.allocated.iter().filter(|(key, _)| includes(key)) {
                held.add(&resources.unallocate());
            }
            sum.add(&held.quantities());
        }
        sum
    }

    fn total(&self) -> Quantities {
        let mut sum = Quantities::new();
        for agent in self.agents.values() {
            sum.add(&agent.spec.total.quantities());
        }
        sum
    }

    fn share(&self, includes: impl Fn(&(FrameworkId, Role)) -> bool, weight: u64) -> OracleShare {
        let total = self.total();
        let mut largest = (0, 1);
        for (name, part) in self.amounts(&includes).iter() {
            let whole = i128::from(total.get(name).as_millis());
            let part = i128::from(part.as_millis());
            let counts = whole > 0 && !self.options.fair_sharing_excluded.contains(&**name);
            if counts && part * largest.1 > largest.0 * whole {
                largest = (part, whole);
            }
        }
        let counts = self
            .allocation_counts
            .iter()
            .filter(|(key, _)| includes(key));
        let count = counts.map(|(_, count)| count).sum();
        (largest.0, largest.1, i128::from(weight), count)
    }

    /// Returns all clients that want offers, in DRF order.
    pub fn client_order(&self) -> Vec<(Role, FrameworkId)> {
        let mut clients = Vec::new();
        for (id, spec) in &self.frameworks {
            for role in &spec.roles {
                if spec.active && !self.paused.contains(id) && !spec.suppressed.contains(role) {
                    clients.push((role.clone(), id.clone()));
                }
            }
        }
        let mut order = self.subtree_order(None, &clients);
        let is_deprioritized =
            |it: &FrameworkId| self.dormant.contains(it) || self.newcomers.contains(it);
        order.sort_by_key(|(_, framework)| is_deprioritized(framework));
        order
    }

    /// Returns the clients in a role's subtree, in DRF order.
    fn subtree_order(
        &self,
        role: Option<&Role>,
        clients: &[(Role, FrameworkId)],
    ) -> Vec<(Role, FrameworkId)> {
        let mut own = Vec::new();
        let mut below: BTreeMap<Role, Vec<(Role, FrameworkId)>> = BTreeMap::new();
        for client in clients {
            if Some(&client.0) == role {
                own.push(client.clone());
                continue;
            }
            // Find the child of `role` that contains the client.
            let depth = role.map_or(0, |it| it.components().count());
            let name: Vec<&str> = client.0.components().take(depth + 1).collect();
            let child = Role::from(name.join("/"));
            below.entry(child).or_default().push(client.clone());
        }
        let share = |it: (Role, FrameworkId)| {
            let share = self.share(|key| key.1 == it.0 && key.0 == it.1, 1_000_000);
            (share, it)
        };
        let mut own: Vec<(OracleShare, (Role, FrameworkId))> = own.into_iter().map(share).collect();
        own.sort_by(|one, other| {
            compare_shares(one.0, other.0).then_with(|| one.1.1.cmp(&other.1.1))
        });
        let own: Vec<_> = own.into_iter().map(|it| it.1).collect();
        let mut siblings: Vec<(OracleShare, String, Vec<ClientKey>)> = Vec::new();
        if let Some(role) = role
            && !own.is_empty()
        {
            let share = self.share(|key| key.1 == *role, 1_000_000);
            siblings.push((share, ".".to_owned(), own));
        }
        for (child, clients) in below {
            let weight = self.weights.get(&child).copied().unwrap_or(1_000_000);
            let share = self.share(|key| key.1.is_within(&child), weight);
            let name = child.components().last().unwrap().to_owned();
            siblings.push((share, name, self.subtree_order(Some(&child), &clients)));
        }
        siblings
            .sort_by(|one, other| compare_shares(one.0, other.0).then_with(|| one.1.cmp(&other.1)));
        siblings.into_iter().flat_map(|it| it.2).collect()
    }

    // ------------------------------------------------------------ cycles

    /// Runs a whole cycle, or the slice of one that ends at `progress`.
    pub fn allocate(
        &mut self,
        now: Instant,
        progress: Option<CycleProgress>,
    ) -> Vec<OfferAllocation> {
        self.filters.retain(|it| it.until > now);
        let mut run = self.interrupted_cycle.take().unwrap_or_else(|| {
            self.round += 1;
            (!self.required_by_children(None).is_empty(), None)
        });
        let mut allocations = Vec::new();
        loop {
            let (is_guarantee_stage, from) = run;
            let end = progress
                .as_ref()
                .filter(|it| it.is_guarantee_stage == is_guarantee_stage);
            let mut order: Vec<(AgentSortKey, AgentId)> = self
                .agents
                .keys()
                .map(|id| (self.sort_key(is_guarantee_stage, id), id.clone()))
                .filter(|(key, _)| from.as_ref().is_none_or(|from| key > from))
                .filter(|(key, _)| end.is_none_or(|end| Some(key) <= end.last_visited.as_ref()))
                .collect();
            order.sort();
            for (_, agent) in order {
                self.allocate_agent(&agent, is_guarantee_stage, &mut allocations);
            }
            if let Some(end) = end {
                self.interrupted_cycle =
                    Some((is_guarantee_stage, end.last_visited.clone().max(from)));
                return allocations;
            }
            if !is_guarantee_stage {
                return allocations;
            }
            run = (false, None);
        }
    }

    /// Returns the agent's sort key: the FNV-1a hash of its ID, mixed with the seed, round and
    /// stage by SplitMix64.
    fn sort_key(&self, is_guarantee_stage: bool, agent: &AgentId) -> AgentSortKey {
        if self.options.agent_order == AgentOrder::Id {
            return AgentSortKey::Id(agent.clone());
        }
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        for byte in agent.as_str().bytes() {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        let mix = |it: u64| {
            let mut it = it.wrapping_add(0x9e37_79b9_7f4a_7c15);
            it = (it ^ (it >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            it = (it ^ (it >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            it ^ (it >> 31)
        };
        let round = self.round * 2 + u64::from(is_guarantee_stage);
        AgentSortKey::Hash(mix(mix(mix(self.seed ^ 18) ^ round) ^ hash))
    }

    fn allocate_agent(
        &mut self,
        id: &AgentId,
        is_guarantee_stage: bool,
        allocations: &mut Vec<OfferAllocation>,
    ) {
        let agent = &self.agents[id];
        let hosts = self.whitelist.as_ref();
        if !agent.active || hosts.is_some_and(|it| !it.contains(&*agent.spec.hostname)) {
            return;
        }
        let order = self.client_order();
        let claimants = agent
            .claims
            .iter()
            .map(|it| (it.role.clone(), it.framework.clone()));
        let claimants: Vec<_> = claimants.filter(|it| order.contains(it)).collect();
        for (role, framework) in claimants.into_iter().chain(order) {
            let Some(resources) = self.select_offer(id, &role, &framework, is_guarantee_stage)
            else {
                continue;
            };
            self.add_allocation(&framework, id, &resources.allocate(&role));
            let count = self
                .allocation_counts
                .entry((framework.clone(), role.clone()))
                .or_default();
            *count += 1;
            let agent = self.agents.get_mut(id).unwrap();
            if resources.iter().any(|it| it.shared) {
                agent.last_shared_round = self.round;
            }
            allocations.push(OfferAllocation {
                framework,
                role,
                agent: id.clone(),
                resources: resources.into(),
            });
        }
    }

    /// Returns whether a non-dormant framework in `starved` would be offered resources if the
    /// holder's allocation on the agent were recovered.
    pub fn has_starved_recipient(
        &self,
        now: Instant,
        (holder, agent, held): (&FrameworkId, &AgentId, &Resources),
        starved: &[FrameworkId],
    ) -> bool {
        let mut hypothetical = self.clone();
        hypothetical.filters.retain(|it| it.until > now);
        hypothetical.recover(now, holder, agent, &held.non_shared(), None);
        let it = &hypothetical.agents[agent];
        let hosts = hypothetical.whitelist.as_ref();
        if !it.active || hosts.is_some_and(|all| !all.contains(&*it.spec.hostname)) {
            return false;
        }
        let order = hypothetical.client_order();
        let mut non_dormant = order
            .into_iter()
            .filter(|(_, it)| !hypothetical.dormant.contains(it));
        non_dormant.any(|(role, framework)| {
            starved.contains(&framework)
                && hypothetical
                    .select_offer(agent, &role, &framework, false)
                    .is_some()
        })
    }

    /// Returns the resources that the framework would be offered on the agent in `role`.
    fn select_offer(
        &self,
        id: &AgentId,
        role: &Role,
        framework: &FrameworkId,
        is_guarantee_stage: bool,
    ) -> Option<Resources> {
        let (agent, spec) = (&self.agents[id], &self.frameworks[framework]);
        if !self.can_use(agent, spec, role) {
            return None;
        }
        let has_capability = |it| spec.capabilities.is(it);
        let shared = has_capability(Can::SharedResources) && agent.last_shared_round != self.round;
        let visible = agent.available().filter(|it| {
            it.is_allocatable_to(role)
                && (shared || !it.shared)
                && (has_capability(Can::RevocableResources) || !it.revocable)
                && (has_capability(Can::ReservationRefinement) || !it.is_refined())
        });
        let mut unclaimed = visible.filter(is_headroom_resource).quantities();
        for claim in &agent.claims {
            if claim.framework != *framework || claim.role != *role {
                unclaimed.saturating_sub(&claim.amounts);
            }
        }
        if let Some(hold) = &agent.hold {
            let claimants = agent
                .claims
                .iter()
                .chain([&hold.room])
                .map(|it| (it.framework.clone(), it.role.clone()));
            if !claimants
                .chain(hold.open_to.clone())
                .any(|it| it.0 == *framework && it.1 == *role)
            {
                unclaimed.saturating_sub(&hold.room.amounts);
            }
        }
        let mut offer = self.apply_quota(visible, role, is_guarantee_stage);
        let claimable = offer.filter(is_headroom_resource);
        if claimable.shrink_to(&unclaimed) != claimable {
            offer = offer.filter(|it| !is_headroom_resource(it));
            offer.add(&claimable.shrink_to(&unclaimed));
        }
        let minimum = spec.offer_filters.get(role);
        let minimum = minimum.unwrap_or(&self.options.min_allocatable);
        let amounts = offer.quantities();
        let meets_minimum = minimum.is_empty() || minimum.iter().any(|it| amounts.contains(it));
        let is_refused = self.filters.iter().any(|it| {
            it.framework == *framework
                && it.role == *role
                && it.agent == *id
                && it.refused.contains(&offer)
        });
        (!offer.is_empty() && meets_minimum && !is_refused).then_some(offer)
    }

    fn can_use(&self, agent: &OracleAgent, spec: &FrameworkSpec, role: &Role) -> bool {
        let has_capability = |it| spec.capabilities.is(it);
        let agent_has_capability = |it| agent.spec.capabilities.is(it);
        let has_gpus = agent.spec.total.gpus().is_some_and(|it| !it.is_zero());
        let region = agent.spec.domain.as_ref().map(|it| it.region.to_string());
        let is_remote =
            self.options.region.is_some() && region.is_some() && region != self.options.region;
        let constraints = spec.constraints.role_constraints.get(role.as_str());
        (!has_capability(Can::MultiRole) || agent_has_capability(AgentCan::MultiRole))
            && (!role.is_hierarchical() || agent_has_capability(AgentCan::HierarchicalRole))
            && (!has_gpus
                || !self.options.filter_gpu_resources
                || has_capability(Can::GpuResources))
            && (!is_remote || has_capability(Can::RegionAware))
            && constraints.is_none_or(|it| {
                let mut groups = it.groups.iter();
                groups.any(|it| {
                    it.attribute_constraints
                        .iter()
                        .all(|it| is_satisfied(it, &agent.spec))
                })
            })
    }
}

impl OracleAgent {
    fn available(&self) -> Resources {
        let mut available = self.spec.total.clone();
        for resources in self.allocated.values() {
            available.saturating_sub(&resources.unallocate().non_shared());
        }
        available
    }
}

fn is_headroom_resource(it: &Resource) -> bool {
    it.is_unreserved() && !it.revocable && !it.shared && it.amount().is_some()
}

fn compare_shares(one: OracleShare, other: OracleShare) -> Ordering {
    // Test clusters are small, so the products fit in 128 bits.
    let left = one.0 * other.1 * other.2;
    let right = other.0 * one.1 * one.2;
    left.cmp(&right).then(one.3.cmp(&other.3))
}

fn is_satisfied(constraint: &AttributeConstraint, agent: &AgentSpec) -> bool {
    let domain = agent.domain.as_ref();
    // The selected value. The inner `None` stands for a non-text attribute.
    let found: Option<Option<String>> = match constraint.selector.selector.as_ref().unwrap() {
        Selector::AttributeName(name) => agent.attributes.get(name).map(|it| match &it.value {
            AttributeValue::Text(it) => Some(it.to_string()),
            _ => None,
        }),
        Selector::PseudoattributeType(it) => match PseudoattributeType::try_from(*it).unwrap() {
            PseudoattributeType::Hostname => Some(Some(agent.hostname.to_string())),
            PseudoattributeType::Region => domain.map(|it| Some(it.region.to_string())),
            PseudoattributeType::Zone => domain.map(|it| Some(it.zone.to_string())),
            PseudoattributeType::Unknown => None,
        },
    };
    let matches = |regex: &str, text: &str| {
        let regex = Regex::new(&format!("^(?:{regex})$"));
        regex.is_ok_and(|it| it.is_match(text))
    };
    let predicate = constraint.predicate.predicate.as_ref().unwrap();
    let text = match (predicate, found) {
        (Predicate::Exists(_), found) => return found.is_some(),
        (Predicate::NotExists(_), found) => return found.is_none(),
        (Predicate::TextEquals(_) | Predicate::TextMatches(_), None) => return false,
        (_, None | Some(None)) => return true,
        (_, Some(Some(text))) => text,
    };
    match predicate {
        Predicate::TextEquals(it) => it.value == text,
        Predicate::TextNotEquals(it) => it.value != text,
        Predicate::TextMatches(it) => matches(&it.regex, &text),
        Predicate::TextNotMatches(it) => !matches(&it.regex, &text),
        Predicate::Exists(_) | Predicate::NotExists(_) => unreachable!(),
    }
}
