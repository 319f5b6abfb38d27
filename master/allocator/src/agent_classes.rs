//! Equivalence classes of agents, used to match offer constraints in bulk.
//!
//! Agents with equal attributes and fault domain form a class. Constraints that do not refer to the
//! hostname hold for either all or none of its agents. Each class stores one bit per client whose
//! constraints it fails. Computing those bits does not scan all clients: clients that require
//! equality with a string are indexed by that string, and only clients without such a constraint
//! are evaluated individually.
//!
//! Clients that require a specific hostname are indexed by that hostname, independently of classes.

use crate::{
    agents::AgentSpec,
    bitset::BitSet,
    constraints::{RoleConstraints, Selector},
};
use std::collections::BTreeMap;
use tepui_model::{
    agent::FaultDomain,
    attribute::{AttributeValue, Attributes},
};

#[derive(Clone, Debug)]
struct AgentClass {
    mismatched: BitSet,
    /// The value of [`AgentClasses::version`] when `mismatched` was computed.
    version: u64,
}

/// How a client's constraints are matched against agents.
#[derive(Clone, Debug, PartialEq, Eq)]
enum LookupStrategy {
    /// Indexed by these selector-value pairs, one per constraint group.
    ByEqualityKeys(Vec<(Selector, String)>),
    /// Evaluated once per class.
    PerClass,
    /// Evaluated once per agent: some group refers to the hostname, but not every group requires a
    /// specific one.
    PerAgent,
}

/// All agent classes, and the index of clients with offer constraints.
#[derive(Clone, Debug, Default)]
pub(crate) struct AgentClasses {
    by_properties: BTreeMap<(Attributes, Option<FaultDomain>), u32>,
    classes: Vec<AgentClass>,
    clients: BTreeMap<u32, LookupStrategy>,
    /// Clients whose constraints depend only on the agent's class.
    matched_by_class: BitSet,
    /// The subset of `matched_by_class` that has no index keys and is evaluated individually.
    unindexed: BitSet,
    /// Clients that require a specific hostname in every group.
    matched_by_hostname: BitSet,
    by_key: BTreeMap<Selector, BTreeMap<String, Vec<u32>>>,
    version: u64,
}

impl AgentClasses {
    /// Replaces the client's constraints.
    pub(crate) fn set_constraints(&mut self, client: u32, constraints: Option<&RoleConstraints>) {
        let strategy = constraints.map(|it| match it.equality_keys() {
            Some(keys) => {
                let key =
                    |(selector, value): (&Selector, &str)| (selector.clone(), value.to_owned());
                LookupStrategy::ByEqualityKeys(keys.into_iter().map(key).collect())
            }
            None if it.uses_hostname => LookupStrategy::PerAgent,
            None => LookupStrategy::PerClass,
        });
        if strategy.is_none() && !self.clients.contains_key(&client) {
            return;
        }
        self.version += 1;
        self.remove_client(client);
        let Some(strategy) = strategy else { return };
        match &strategy {
            LookupStrategy::PerAgent => {}
            LookupStrategy::PerClass => {
                self.matched_by_class.insert(client);
                self.unindexed.insert(client);
            }
            LookupStrategy::ByEqualityKeys(keys) => {
                if constraints.is_some_and(|it| it.uses_hostname) {
                    self.matched_by_hostname.insert(client);
                } else {
                    self.matched_by_class.insert(client);
                }
                for (selector, value) in keys {
                    let by_value = self.by_key.entry(selector.clone()).or_default();
                    let clients = by_value.entry(value.clone()).or_default();
                    if !clients.contains(&client) {
                        clients.push(client);
                    }
                }
            }
        }
        self.clients.insert(client, strategy);
    }

    fn remove_client(&mut self, client: u32) {
        self.matched_by_class.remove(client);
        self.unindexed.remove(client);
        self.matched_by_hostname.remove(client);
        let Some(LookupStrategy::ByEqualityKeys(keys)) = self.clients.remove(&client) else {
            return;
        };
        for (selector, value) in keys {
            let Some(by_value) = self.by_key.get_mut(&selector) else {
                continue;
            };
            if let Some(clients) = by_value.get_mut(&value) {
                clients.retain(|it| *it != client);
                if clients.is_empty() {
                    by_value.remove(&value);
                }
            }
            if by_value.is_empty() {
                self.by_key.remove(&selector);
            }
        }
    }

    /// Returns whether no client has constraints.
    pub(crate) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// Returns whether the client's constraints are known to hold for every agent of the class.
    pub(crate) fn is_known_match(&self, class: u32, client: u32) -> bool {
        let class = &self.classes[class as usize];
        class.version == self.version
            && self.matched_by_class.contains(client)
            && !class.mismatched.contains(client)
    }

    /// Returns whether there are so many classes, relative to `agents`, that most must belong to
    /// removed agents.
    pub(crate) fn needs_compaction(&self, agents: usize) -> bool {
        self.by_properties.len() > 2 * agents + 64
    }

    /// Removes all classes. The caller must then classify every agent again.
    pub(crate) fn clear(&mut self) {
        self.by_properties.clear();
        self.classes.clear();
    }

    /// Returns the agent's class, creating it if necessary.
    pub(crate) fn class_of(&mut self, agent: &AgentSpec) -> u32 {
        let properties = (agent.attributes.clone(), agent.domain.clone());
        let next = self.classes.len() as u32;
        let class = *self.by_properties.entry(properties).or_insert(next);
        if class == next {
            self.classes.push(AgentClass {
                mismatched: BitSet::default(),
                version: 0,
            });
        }
        class
    }

    /// Adds to `mismatched` the clients that the agent's class or the hostname index rules out.
    /// `constraints` returns a client's constraints.
    pub(crate) fn add_mismatched_clients<'a>(
        &mut self,
        mismatched: &mut BitSet,
        class: u32,
        agent: &AgentSpec,
        constraints: impl Fn(u32) -> Option<&'a RoleConstraints>,
    ) {
        if !self.matched_by_class.is_empty() {
            self.refresh_class(class, agent, constraints);
            mismatched.union_with(&self.classes[class as usize].mismatched);
        }
        if !self.matched_by_hostname.is_empty() {
            let by_hostname = self.by_key.get(&Selector::Hostname);
            let matching = by_hostname.and_then(|it| it.get(&*agent.hostname));
            let mut rest = self.matched_by_hostname.clone();
            for client in matching.into_iter().flatten() {
                rest.remove(*client);
            }
            mismatched.union_with(&rest);
        }
    }

    fn refresh_class<'a>(
        &mut self,
        class: u32,
        agent: &AgentSpec,
        constraints: impl Fn(u32) -> Option<&'a RoleConstraints>,
    ) {
        let it = &self.classes[class as usize];
        if it.version == self.version {
            return;
        }
        let mut mismatched = self.matched_by_class.clone();
        let mut evaluate = |client: u32| {
            if constraints(client).is_none_or(|it| it.matches(agent)) {
                mismatched.remove(client);
            }
        };
        self.unindexed
            .iter_difference(&BitSet::default())
            .for_each(&mut evaluate);
        for (selector, by_value) in &self.by_key {
            let value = match selector {
                // Hostnames are matched per agent, not per class.
                Selector::Hostname | Selector::Unknown => None,
                Selector::Region => agent.domain.as_ref().map(|it| &*it.region),
                Selector::Zone => agent.domain.as_ref().map(|it| &*it.zone),
                Selector::Attribute(name) => match agent.attributes.get(name).map(|it| &it.value) {
                    None => None,
                    Some(AttributeValue::Text(it)) => Some(&**it),
                    Some(_) => {
                        // A non-text attribute satisfies every text predicate.
                        by_value.values().flatten().copied().for_each(&mut evaluate);
                        None
                    }
                },
            };
            let clients = value.and_then(|it| by_value.get(it));
            clients
                .into_iter()
                .flatten()
                .copied()
                .for_each(&mut evaluate);
        }
        self.classes[class as usize] = AgentClass {
            mismatched,
            version: self.version,
        };
    }
}
