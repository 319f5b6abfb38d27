//! Classes of agents, and which constrained clients each of them suits.
//!
//! Agents with equal attributes and domain are of one class: constraints that do not look at the
//! host's name hold for all of them or for none. A class keeps one bit per client that it does
//! not suit. When a class is first met, clients are not gone through: those that demand equality
//! with some text are found under that text, and only those whose constraints have no such
//! demand are evaluated one by one.
//!
//! Clients that demand a host's name are found under that name, class or not.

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
    /// [`Classes::version`] when that was found.
    version: u64,
}

/// How clients are found.
#[derive(Clone, Debug, PartialEq, Eq)]
enum LookupStrategy {
    /// Under these, one for each group.
    ByEqualityKeys(Vec<(Selector, String)>),
    /// One by one for each class.
    PerClass,
    /// One by one for each agent: some group has to do with the host's name, but not all demand
    /// one.
    PerAgent,
}

/// All classes, and the constrained clients.
#[derive(Clone, Debug, Default)]
pub(crate) struct AgentClasses {
    by_properties: BTreeMap<(Attributes, Option<FaultDomain>), u32>,
    classes: Vec<AgentClass>,
    clients: BTreeMap<u32, LookupStrategy>,
    /// Clients for which a class is suited or not.
    matched_by_class: BitSet,
    /// Those of them that are found one by one.
    unindexed: BitSet,
    /// Clients whose groups each demand a host's name.
    matched_by_hostname: BitSet,
    by_key: BTreeMap<Selector, BTreeMap<String, Vec<u32>>>,
    version: u64,
    /// Evaluations of a client's constraints so far.
    pub(crate) evaluations: u64,
}

impl AgentClasses {
    /// The client's constraints are these now.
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
                match constraints.is_some_and(|it| it.uses_hostname) {
                    true => self.matched_by_hostname.insert(client),
                    false => self.matched_by_class.insert(client),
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

    /// Whether no client has constraints.
    pub(crate) fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// Whether there are so many classes, for this many agents, that most must be left over from
    /// agents that are gone.
    pub(crate) fn needs_compaction(&self, agents: usize) -> bool {
        self.by_properties.len() > 2 * agents + 64
    }

    /// Forgets all classes; no agent must remember its own.
    pub(crate) fn clear(&mut self) {
        self.by_properties.clear();
        self.classes.clear();
    }

    /// The class of an agent.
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

    /// Adds the clients to `unsuited` which are known not to suit an agent of the class without
    /// asking them. `constraints` are those of a client.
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
        let mut evaluations = 0;
        let mut evaluate = |client: u32| {
            evaluations += 1;
            if constraints(client).is_none_or(|it| it.matches(agent)) {
                mismatched.remove(client);
            }
        };
        self.unindexed
            .iter_difference(&BitSet::default())
            .for_each(&mut evaluate);
        for (selector, by_value) in &self.by_key {
            let value = match selector {
                // Decided host by host.
                Selector::Hostname | Selector::Unknown => None,
                Selector::Region => agent.domain.as_ref().map(|it| &*it.region),
                Selector::Zone => agent.domain.as_ref().map(|it| &*it.zone),
                Selector::Attribute(name) => match agent.attributes.get(name).map(|it| &it.value) {
                    None => None,
                    Some(AttributeValue::Text(it)) => Some(&**it),
                    Some(_) => {
                        // What is no text satisfies whatever is demanded of a text.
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
        self.evaluations += evaluations;
        self.classes[class as usize] = AgentClass {
            mismatched,
            version: self.version,
        };
    }
}
