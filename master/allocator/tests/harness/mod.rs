//! Test harness that drives the allocator and the oracle side by side. It executes one-line
//! commands, returns output lines, and compares the two after every command.

use crate::oracle::Oracle;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tepui_allocator::{
    AgentOrder, AgentSpec, AllocationReason, Allocator, AllocatorOptions, Claim, FrameworkSpec,
    Hold, Lending, OfferAllocation, Quota,
};
use tepui_model::{
    AgentId, FrameworkId, Quantities, Resource, Resources, Role,
    agent::{AgentCapabilities, FaultDomain},
    attribute::Attributes,
    framework::Capability,
    resources::{DiskInfo, DiskSource, Persistence, Reservation},
    time::Instant,
    wire,
};
use wire::scheduler::{
    AttributeConstraint, OfferConstraints,
    attribute_constraint::{
        Predicate, Selector,
        predicate::{self, Predicate as Kind},
        selector::{PseudoattributeType, Selector as From},
    },
    offer_constraints::role_constraints::Group,
};

/// Resources allocated to a framework: an offer, or the part of one that tasks use.
struct TrackedAllocation {
    framework: FrameworkId,
    agent: AgentId,
    resources: Resources,
}

pub struct AllocatorHarness {
    allocator: Allocator,
    oracle: Oracle,
    now: Instant,
    totals: BTreeMap<AgentId, Resources>,
    allocations: BTreeMap<String, TrackedAllocation>,
    next_id: u64,
    /// Every framework and role mentioned so far, used to compare allocations.
    known_clients: Vec<(FrameworkId, Role)>,
}

impl AllocatorHarness {
    /// Creates a harness from an options line such as `options min=cpus:1|mem:5 region=r1`.
    pub fn new(options: &str, seed: u64) -> AllocatorHarness {
        let mut parsed = AllocatorOptions::default();
        for word in options.split_whitespace().skip(1) {
            match word.split_once('=').expect(word) {
                ("min", value) => parsed.min_allocatable = parse_alternatives(value),
                ("order", value) => {
                    assert_eq!(
                        value, "id",
                        "`order` accepts only `id`; the default is the hashed order"
                    );
                    parsed.agent_order = AgentOrder::Id;
                }
                ("region", value) => parsed.region = Some(value.to_owned()),
                ("roles_at_once", value) => {
                    parsed.role_batch_size =
                        value.parse().expect("roles_at_once should be a number")
                }
                ("gpu_filter", value) => parsed.filter_gpu_resources = value == "on",
                ("excluded", value) => {
                    parsed.fair_sharing_excluded = value.split(',').map(str::to_owned).collect();
                }
                other => panic!("unknown option: {other:?}"),
            }
        }
        AllocatorHarness {
            allocator: Allocator::new(parsed.clone(), seed),
            oracle: Oracle::new(parsed, seed),
            now: Instant(0),
            totals: BTreeMap::new(),
            allocations: BTreeMap::new(),
            next_id: 1,
            known_clients: Vec::new(),
        }
    }

    /// Returns the names of the current offers and tasks.
    #[allow(dead_code)] // Unused by the scenario tests, which use explicit names.
    pub fn allocation_names(&self) -> impl ExactSizeIterator<Item = &str> {
        self.allocations.keys().map(String::as_str)
    }

    /// Executes the command on both allocators, compares their state, and returns the output lines.
    pub fn run(&mut self, line: &str) -> Vec<String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let (command, rest) = words.split_first().expect("line should contain a command");
        let output = self.execute(command, rest);
        self.allocator.check_invariants();
        while self.allocator.sync_next_role_batch() {}
        self.allocator.check_invariants();
        // A copy, because the call sorts the role tree, which the next command must not rely on.
        assert_eq!(
            self.allocator.clone().client_order(),
            self.oracle.client_order(),
            "order of clients"
        );
        for (framework, role) in &self.known_clients {
            let actual = self.allocator.allocated(framework, role);
            let expected = self.oracle.allocated(framework, role);
            assert_eq!(actual, expected, "allocation of {framework} in {role}");
        }
        output
    }

    fn execute(&mut self, command: &str, rest: &[&str]) -> Vec<String> {
        let first = rest.first().copied().unwrap_or_default();
        let options = rest.get(1..).unwrap_or_default();
        let (framework, agent) = (FrameworkId::from(first), AgentId::from(first));
        let roles: Vec<Role> = options.iter().map(|it| Role::from(*it)).collect();
        let is_known = self.totals.contains_key(&agent);
        match command {
            "agent" => self.set_agent(agent, options, is_known),
            "total" => {
                if is_known {
                    self.set_total(&agent, parse_resources(options[0]));
                }
            }
            "activate-agent" => {
                self.allocator.activate_agent(&agent);
                self.oracle.set_agent_active(&agent, true);
            }
            "deactivate-agent" => {
                self.allocator.deactivate_agent(&agent);
                self.oracle.set_agent_active(&agent, false);
            }
            "remove-agent" => {
                self.allocator.remove_agent(&agent);
                self.oracle.remove_agent(&agent);
                self.totals.remove(&agent);
                self.allocations.retain(|_, it| it.agent != agent);
            }
            "framework" => self.set_framework(framework, options),
            "remove-framework" => {
                self.allocator.remove_framework(&framework);
                self.oracle.remove_framework(&framework);
                self.allocations.retain(|_, it| it.framework != framework);
            }
            "activate" => {
                self.allocator.activate_framework(&framework);
                self.oracle.set_active(&framework, true);
            }
            "deactivate" => {
                self.allocator.deactivate_framework(&framework);
                self.oracle.set_active(&framework, false);
            }
            "pause" => {
                self.allocator.pause_framework(&framework);
                self.oracle.set_paused(&framework, true);
            }
            "resume" => {
                self.allocator.resume_framework(&framework);
                self.oracle.set_paused(&framework, false);
            }
            "new" | "known" => {
                self.allocator.set_newcomer(&framework, command == "new");
                self.oracle.set_newcomer(&framework, command == "new");
            }
            "dormant" | "awake" => {
                self.allocator.set_dormant(&framework, command == "dormant");
                self.oracle.set_dormant(&framework, command == "dormant");
            }
            // `claims S1 F1 role cpus:1 F2 role mem:32` replaces the claims on S1.
            "claims" => {
                let claims = options.chunks(3).map(|it| Claim {
                    framework: it[0].into(),
                    role: it[1].into(),
                    amounts: parse_quantities(it[2]),
                });
                self.allocator.set_claims(&agent, claims.clone().collect());
                self.oracle.set_claims(&agent, claims.collect());
            }
            // `withhold S1 F1 role cpus:1 F2 role` holds room for F1, and leaves it open to F2.
            "withhold" => {
                let hold = options.split_at_checked(3).map(|(it, others)| Hold {
                    room: Claim {
                        framework: it[0].into(),
                        role: it[1].into(),
                        amounts: parse_quantities(it[2]),
                    },
                    open_to: others
                        .chunks(2)
                        .map(|it| (it[0].into(), it[1].into()))
                        .collect(),
                });
                self.allocator.set_hold(&agent, hold.clone());
                self.oracle.set_hold(&agent, hold);
            }
            "explain" => return self.explain(first, options),
            "suppress" => {
                self.allocator.suppress(&framework, &roles);
                self.oracle.suppress(&framework, &roles);
            }
            "revive" => {
                self.allocator.revive(&framework, &roles);
                self.oracle.revive(&framework, &roles);
            }
            "hold" => self.add_allocation(framework, options),
            "decline" => self.release(first, options.first().map(|it| parse_seconds(it))),
            "return" => self.release(first, None),
            "use" => self.use_part(first, options),
            "reserve" => self.reserve(first, options),
            "weight" => {
                let micro = (options[0].parse::<f64>().unwrap() * 1e6) as u64;
                self.allocator.set_weight(first.into(), micro);
                self.oracle.set_weight(first.into(), micro);
            }
            // `quota a limits=cpus:2 + a/b none` sets several quotas in one batch.
            "quota" => {
                let quotas = rest.split(|it| *it == "+");
                let quotas: Vec<(Role, _)> = quotas
                    .map(|it| (Role::from(it[0]), parse_quota(&it[1..])))
                    .collect();
                self.allocator.set_quotas(quotas.clone());
                for (role, quota) in quotas {
                    self.oracle.set_quota(role, quota);
                }
            }
            "whitelist" => {
                let hosts = (first != "off").then(|| first.split(',').map(str::to_owned).collect());
                self.allocator.set_whitelist(hosts.clone());
                self.oracle.set_whitelist(hosts);
            }
            "tick" => self.now = self.now + parse_seconds(first),
            "request" => self.allocator.recheck_some_agents(),
            "allocate" => return self.allocate(first),
            "order" => {
                let order = self.allocator.client_order().into_iter();
                return order
                    .map(|(role, framework)| format!("{role} {framework}"))
                    .collect();
            }
            other => panic!("unknown command: {other}"),
        }
        Vec::new()
    }

    /// Handles `explain F1` and `explain - role`.
    fn explain(&self, framework: &str, options: &[&str]) -> Vec<String> {
        let framework = (framework != "-").then(|| FrameworkId::from(framework));
        let role = options.first().map(|it| Role::from(*it));
        let explanation =
            self.allocator
                .explain(self.now, framework.as_ref(), role.as_ref(), usize::MAX);
        let mut lines = Vec::new();
        for it in explanation.clients {
            let position = it
                .position
                .map_or("no place".to_owned(), |it| format!("place {it}"));
            lines.push(format!("{} in {}: {position}", it.framework, it.role));
            lines.extend(it.inactive_reason.map(|it| format!("  {it}")));
            for allocation in it.allocations {
                let text = allocation.resources.unallocate();
                lines.push(format!("  gets of {}: {text}", allocation.agent));
            }
            for group in it.groups {
                let until = group.until.map_or(String::new(), |(first, last)| {
                    let seconds = |it: Instant| it.saturating_since(self.now).as_secs_f64();
                    format!(" for {} to {} s", seconds(first), seconds(last))
                });
                lines.push(format!(
                    "  {} x {} such as {}: {}{until}",
                    group.count,
                    group.reason.name(),
                    group.agents[0],
                    group.reason
                ));
            }
        }
        lines
    }

    /// Returns one framework and the allocations that `explain` predicts for it. The next full
    /// cycle must match them.
    fn predict_allocations(&mut self) -> Option<(FrameworkId, Vec<OfferAllocation>)> {
        let (framework, _) = self
            .known_clients
            .get(self.next_id as usize % self.known_clients.len().max(1))?;
        let explanation = self
            .allocator
            .explain(self.now, Some(framework), None, usize::MAX);
        assert!(explanation.is_complete);
        let mut predicted_allocations = Vec::new();
        for client in explanation.clients {
            let group = client
                .groups
                .iter()
                .find(|it| it.reason == AllocationReason::Offered);
            let agents: BTreeSet<&AgentId> =
                client.allocations.iter().map(|it| &it.agent).collect();
            assert_eq!(
                group.map_or(0, |it| it.count),
                agents.len(),
                "number of agents with the reason GETS"
            );
            assert!(client.inactive_reason.is_none() || client.allocations.is_empty());
            predicted_allocations.extend(client.allocations);
        }
        Some((framework.clone(), predicted_allocations))
    }

    fn allocate(&mut self, budget: &str) -> Vec<String> {
        let predicted = if budget.is_empty() {
            self.predict_allocations()
        } else {
            None
        };
        let budget = budget
            .strip_prefix("budget=")
            .map_or(u32::MAX, |it| it.parse().unwrap());
        let cycle = self.allocator.allocate(self.now, budget);
        assert_eq!(cycle.has_more, cycle.progress.is_some());
        if let Some((framework, mut predicted_allocations)) = predicted {
            let actual = cycle
                .allocations
                .iter()
                .filter(|it| it.framework == framework);
            let key = |it: &OfferAllocation| (it.role.clone(), it.agent.clone());
            let mut actual: Vec<OfferAllocation> = actual.cloned().collect();
            actual.sort_by_key(key);
            predicted_allocations.sort_by_key(key);
            assert_eq!(
                predicted_allocations, actual,
                "allocations predicted by explain for {framework}"
            );
        }
        let expected = self.oracle.allocate(self.now, cycle.progress);
        assert_eq!(cycle.allocations, expected, "allocations");
        let mut lines = Vec::new();
        for it in cycle.allocations {
            let resources = it.with_allocation_role();
            let OfferAllocation {
                framework,
                role,
                agent,
                ..
            } = it;
            let name = format!("O{}", self.next_id);
            self.next_id += 1;
            let text = resources.unallocate();
            lines.push(format!(
                "{name}: {framework} in {role} gets of {agent}: {text}"
            ));
            self.track_client(&framework, &role);
            self.allocations.insert(
                name,
                TrackedAllocation {
                    framework,
                    agent,
                    resources,
                },
            );
        }
        if budget == u32::MAX {
            self.check_starvation_detection();
        }
        if lines.is_empty() {
            lines.push("nothing".to_owned());
        }
        if cycle.has_more {
            lines.push("more to come".to_owned());
        }
        lines
    }

    /// Checks, for one allocation, that both allocators agree on whether a starved framework could
    /// use it.
    fn check_starvation_detection(&mut self) {
        let count = self.allocations.len().max(1);
        let Some(it) = self.allocations.values().nth(self.next_id as usize % count) else {
            return;
        };
        let mut roles = it
            .resources
            .iter()
            .filter_map(|it| it.allocation_role.clone());
        let Some(role) = roles.next().filter(|role| roles.all(|it| it == *role)) else {
            return;
        };
        let has_no_offers =
            |id: &FrameworkId| !self.allocations.values().any(|it| it.framework == *id);
        let mut starved = self.allocator.starved_frameworks(has_no_offers);
        let idle: Vec<FrameworkId> = (self.known_clients.iter().map(|it| it.0.clone()))
            .filter(|it| has_no_offers(it))
            .collect();
        let held = (&it.framework, &it.agent, &it.resources);
        let expected = self.oracle.has_starved_recipient(self.now, held, &idle);
        let mut budget = usize::MAX;
        let found = self.allocator.find_starved_recipient(
            &it.agent,
            (&it.framework, &role),
            &it.resources,
            &mut starved,
            &mut budget,
        );
        assert_eq!(
            found.is_some(),
            expected,
            "whether a starved framework could use the allocation of {}",
            it.framework
        );
    }

    fn track_client(&mut self, framework: &FrameworkId, role: &Role) {
        let client = (framework.clone(), role.clone());
        if !self.known_clients.contains(&client) {
            self.known_clients.push(client);
        }
    }

    fn set_agent(&mut self, id: AgentId, options: &[&str], is_known: bool) {
        let mut spec = AgentSpec {
            hostname: id.as_str().into(),
            attributes: Attributes::default(),
            domain: None,
            capabilities: AgentCapabilities::all(),
            total: parse_resources(options[0]),
        };
        let mut active = true;
        for option in &options[1..] {
            match option.split_once('=').unwrap_or((option, "")) {
                ("host", value) => spec.hostname = value.into(),
                ("attributes", value) => spec.attributes = Attributes::parse(value).unwrap(),
                ("domain", value) => {
                    let (region, zone) = value.split_once('/').unwrap();
                    spec.domain = Some(FaultDomain {
                        region: region.into(),
                        zone: zone.into(),
                    });
                }
                ("can", value) => {
                    spec.capabilities = AgentCapabilities::from_names(value.split(','))
                }
                ("inactive", "") => active = false,
                other => panic!("unknown option: {other:?}"),
            }
        }
        self.totals.insert(id.clone(), spec.total.clone());
        self.oracle.set_agent(&id, spec.clone(), active);
        if is_known {
            self.allocator.update_agent(&id, spec);
            if active {
                self.allocator.activate_agent(&id)
            } else {
                self.allocator.deactivate_agent(&id)
            }
        } else {
            self.allocator.add_agent(&id, spec, active);
        }
    }

    fn set_total(&mut self, id: &AgentId, total: Resources) {
        self.allocator.set_agent_total(id, &total);
        self.oracle.set_total(id, &total);
        self.totals.insert(id.clone(), total);
    }

    fn set_framework(&mut self, id: FrameworkId, options: &[&str]) {
        let mut spec = FrameworkSpec {
            active: true,
            ..FrameworkSpec::default()
        };
        for option in options {
            match option.split_once('=').unwrap_or((option, "")) {
                ("roles", it) => spec.roles = it.split(',').map(Role::from).collect(),
                ("suppressed", it) => spec.suppressed = it.split(',').map(Role::from).collect(),
                ("can", it) => {
                    let parse_capability = |it| {
                        Capability::from_str_name(it).expect("capability name should be valid")
                    };
                    spec.capabilities = it.split(',').map(parse_capability).collect();
                }
                ("min", it) => {
                    let (role, all) = it.split_once(':').unwrap();
                    let all = if all == "none" {
                        Vec::new()
                    } else {
                        parse_alternatives(all)
                    };
                    spec.offer_filters.insert(role.into(), all);
                }
                ("constraint", it) => add_constraint(&mut spec.constraints, it),
                ("inactive", "") => spec.active = false,
                other => panic!("unknown option: {other:?}"),
            }
        }
        for role in &spec.roles {
            self.track_client(&id, role);
        }
        self.allocator.add_framework(&id, spec.clone());
        self.oracle.set_framework(&id, spec);
    }

    /// Handles `hold F1 S1 role cpus:1`: reports an existing allocation of a framework, which need
    /// not have been added.
    fn add_allocation(&mut self, framework: FrameworkId, options: &[&str]) {
        let (agent, role) = (AgentId::from(options[0]), Role::from(options[1]));
        if !self.totals.contains_key(&agent) {
            return;
        }
        let resources = parse_resources(options[2]).allocate(&role);
        self.allocator
            .add_allocation(&framework, &agent, &resources);
        self.oracle.add_allocation(&framework, &agent, &resources);
        self.track_client(&framework, &role);
        let name = format!("T{}", self.next_id);
        self.next_id += 1;
        self.allocations.insert(
            name,
            TrackedAllocation {
                framework,
                agent,
                resources,
            },
        );
    }

    fn release(&mut self, name: &str, refuse: Option<Duration>) {
        if let Some(allocation) = self.allocations.remove(name) {
            self.recover(
                &allocation.framework,
                &allocation.agent,
                &allocation.resources,
                refuse,
            );
        }
    }

    fn recover(
        &mut self,
        framework: &FrameworkId,
        agent: &AgentId,
        resources: &Resources,
        refuse: Option<Duration>,
    ) {
        self.allocator
            .recover(self.now, framework, agent, resources, refuse);
        self.oracle
            .recover(self.now, framework, agent, resources, refuse);
    }

    /// Handles `use O1 cpus:1 5`: tasks use this much of the allocation, and the rest is declined
    /// for 5 s.
    fn use_part(&mut self, name: &str, options: &[&str]) {
        let Some(it) = self.allocations.get_mut(name) else {
            return;
        };
        let amounts = parse_quantities(options[0]);
        let used = it.resources.non_shared().shrink_to(&amounts).scalars();
        let rest = it.resources.difference(&used);
        it.resources = used;
        let (framework, agent) = (it.framework.clone(), it.agent.clone());
        if it.resources.is_empty() {
            self.allocations.remove(name);
        }
        self.recover(
            &framework,
            &agent,
            &rest,
            options.get(1).map(|it| parse_seconds(it)),
        );
    }

    /// Handles `reserve O1 cpus:1 role`: reserves this much of the offer's unreserved resources.
    fn reserve(&mut self, name: &str, options: &[&str]) {
        let Some(it) = self.allocations.get_mut(name) else {
            return;
        };
        let reservation = Reservation::dynamic(options[1].into(), None);
        let plain = it
            .resources
            .filter(|it| it.is_unreserved() && !it.revocable);
        let from = plain.shrink_to(&parse_quantities(options[0])).scalars();
        let to = from.push_reservation(&reservation);
        let mut total = self.totals[&it.agent].clone();
        if !total.try_sub(&from.unallocate()) {
            return;
        }
        total.add(&to.unallocate());
        it.resources.saturating_sub(&from);
        it.resources.add(&to);
        let (framework, agent) = (it.framework.clone(), it.agent.clone());
        self.set_total(&agent, total);
        self.allocator
            .update_allocation(&framework, &agent, &from, &to);
        self.oracle
            .update_allocation(&framework, &agent, &from, &to);
    }
}

fn parse_seconds(text: &str) -> Duration {
    Duration::from_secs_f64(text.parse().unwrap())
}

fn parse_quantities(text: &str) -> Quantities {
    let mut all = Quantities::new();
    for part in text.split(';') {
        let (name, amount) = part.split_once(':').expect(part);
        let amount = tepui_model::Scalar::from_f64(name, amount.parse().unwrap()).unwrap();
        all.insert(name, amount);
    }
    all
}

fn parse_alternatives(text: &str) -> Vec<Quantities> {
    text.split('|').map(parse_quantities).collect()
}

fn parse_quota(options: &[&str]) -> Option<Quota> {
    let mut quota = Quota::default();
    for option in options {
        match option.split_once('=') {
            None => return None,
            Some(("guarantees", value)) => quota.guarantees = parse_quantities(value),
            Some(("limits", value)) => quota.limits = parse_quantities(value),
            Some(("lending", "lends")) => quota.lending = Lending::Lends,
            Some(("lending", "borrows")) => quota.lending = Lending::Borrows,
            Some(other) => panic!("unknown option: {other:?}"),
        }
    }
    Some(quota)
}

/// Parses resources such as
/// `cpus:4;mem(a):10;cpus(a>a/b):1;cpus!revocable:2;disk(a)!shared=v1:5;disk!mount=/m:100`.
fn parse_resources(text: &str) -> Resources {
    let mut all = Resources::new();
    for part in text.split(';') {
        let (head, value) = part.split_once(':').expect(part);
        let (head, flag) = head.split_once('!').unwrap_or((head, ""));
        let (name, stack) = head.split_once('(').unwrap_or((head, ""));
        let plain = Resources::parse(&format!("{name}:{value}"), "*").unwrap();
        let mut resource: Resource = plain.iter().next().expect(part).clone();
        let stack = stack.trim_end_matches(')').split('>');
        for (at, role) in stack.filter(|it| !it.is_empty()).enumerate() {
            resource.reservations.push(match at {
                0 => Reservation::new_static(role.into()),
                _ => Reservation::dynamic(role.into(), None),
            });
        }
        match flag.split_once('=').unwrap_or((flag, "")) {
            ("", _) => {}
            ("revocable", _) => resource.revocable = true,
            (kind @ ("shared" | "volume"), id) => {
                resource.shared = kind == "shared";
                resource = resource.with_disk(DiskInfo {
                    persistence: Some(Persistence {
                        id: id.into(),
                        principal: None,
                    }),
                    ..DiskInfo::default()
                });
            }
            ("mount", root) => {
                let source = wire::resource::disk_info::Source {
                    r#type: wire::resource::disk_info::source::Type::Mount.into(),
                    mount: Some(wire::resource::disk_info::source::Mount {
                        root: Some(root.to_owned()),
                    }),
                    ..Default::default()
                };
                resource = resource.with_disk(DiskInfo {
                    source: Some(DiskSource::from_wire(&source)),
                    ..DiskInfo::default()
                });
            }
            other => panic!("unknown flag: {other:?}"),
        }
        all.push(resource);
    }
    all
}

/// Parses `role|selector:predicate:value&selector:predicate:value` and adds it as a new constraint
/// group.
fn add_constraint(constraints: &mut OfferConstraints, text: &str) {
    let (role, text) = text.split_once('|').expect("role|constraints");
    let attribute_constraints = text.split('&').map(|it| {
        let mut parts = it.splitn(3, ':');
        let (selector, kind) = (parts.next().unwrap(), parts.next().unwrap());
        let value = parts.next().unwrap_or_default().to_owned();
        let selector = match selector {
            "HOSTNAME" | "REGION" | "ZONE" => {
                let kind = PseudoattributeType::from_str_name(selector).unwrap();
                From::PseudoattributeType(kind.into())
            }
            name => From::AttributeName(name.to_owned()),
        };
        let kind = match kind {
            "exists" => Kind::Exists(predicate::Exists {}),
            "not-exists" => Kind::NotExists(predicate::NotExists {}),
            "is" => Kind::TextEquals(predicate::TextEquals { value }),
            "is-not" => Kind::TextNotEquals(predicate::TextNotEquals { value }),
            "matches" => Kind::TextMatches(predicate::TextMatches { regex: value }),
            "matches-not" => Kind::TextNotMatches(predicate::TextNotMatches { regex: value }),
            other => panic!("unknown predicate: {other}"),
        };
        AttributeConstraint {
            selector: Selector {
                selector: Some(selector),
            },
            predicate: Predicate {
                predicate: Some(kind),
            },
        }
    });
    let group = Group {
        attribute_constraints: attribute_constraints.collect(),
    };
    let role_constraints = constraints.role_constraints.entry(role.to_owned());
    role_constraints.or_default().groups.push(group);
}
