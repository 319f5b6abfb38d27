//! Role weights and quotas.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use tepui_allocator::{Lending, Quota};
use tepui_model::resources::{Quantities, Resources};
use tepui_model::role::{self, Role};
use tepui_model::wire;
use tepui_protocol::log;
use tepui_protocol::log::operation::Kind;
use tepui_state::ClusterState;

use crate::machine::{Machine, holds_resources};
use crate::operator_calls::OperatorRejection;
use crate::output::ResponseStatus;

/// Maximum weight, in millionths. A limit of 1e9 keeps the integer comparison of shares from
/// overflowing.
const MAX_WEIGHT_MICRO: u64 = 1_000_000_000_000_000;

impl Machine {
    /// Loads the stored weights and quotas into the allocator during recovery.
    pub(crate) fn recover_weights_and_quotas(&mut self) {
        let weights: Vec<(Role, u64)> = self
            .state
            .weights()
            .map(|(role, micro)| (Role::from(role), micro))
            .collect();
        for (role, micro) in weights {
            self.allocator.set_weight(role, micro);
        }
        self.load_quotas([]);
    }

    /// Gives the allocator the stored quotas, with each role's part in lending. The roles in `unset`
    /// may have lost their quota or their preemption settings.
    pub(crate) fn load_quotas(&mut self, unset: impl IntoIterator<Item = String>) {
        let named = unset
            .into_iter()
            .chain(self.preemption.roles.keys().cloned());
        let mut quotas = BTreeMap::from_iter(named.map(|it| (Role::from(it), None)));
        // Stored quotas were validated before they were logged.
        let stored = self.state.quotas();
        quotas.extend(stored.map(|(role, config)| (Role::from(role), parse_quota(config).ok())));
        let lenders = self.preemption.roles.values().filter(|it| it.lends);
        if let Some(lowest) = lenders.map(|it| it.priority).min() {
            for (role, quota) in &mut quotas {
                if let Some(setting) = self.preemption.priority_for(role) {
                    quota.get_or_insert_default().lending = if setting.lends {
                        Lending::Lends
                    } else if setting.preemptible && setting.priority < lowest {
                        Lending::Borrows
                    } else {
                        Lending::None
                    };
                }
            }
        }
        self.allocator.set_quotas(quotas.into_iter().collect());
    }

    /// Handles UPDATE_WEIGHTS. Roles that are not listed keep their weights.
    pub(crate) fn update_weights(&mut self, weights: &[(String, u64)]) -> Result<(), String> {
        if weights.is_empty() {
            return Err("the list of weights is empty".to_owned());
        }
        let mut seen = BTreeSet::new();
        for (name, micro) in weights {
            role::validate(name).map_err(|error| format!("role '{name}': {error}"))?;
            if !seen.insert(name) {
                return Err(format!("role '{name}' is listed more than once"));
            }
            if !(1..=MAX_WEIGHT_MICRO).contains(micro) {
                return Err(format!(
                    "weight of '{name}': expected 0.000001 to 1000000000"
                ));
            }
        }
        self.log_operation(Kind::SetWeights(log::SetWeights {
            weights: weights
                .iter()
                .map(|(role, micro)| log::Weight {
                    role: role.clone(),
                    micro: *micro,
                })
                .collect(),
        }));
        for (role, micro) in weights {
            self.allocator.set_weight(Role::from(role.as_str()), *micro);
        }
        self.allocation_schedule.trigger(self.now);
        Ok(())
    }

    /// Handles UPDATE_QUOTA, applying all configurations or none. Without `force`, limits must
    /// cover current consumption and guarantees must fit into the cluster's capacity.
    pub(crate) fn update_quota(
        &mut self,
        force: bool,
        configs: Vec<wire::quota::QuotaConfig>,
    ) -> Result<(), OperatorRejection> {
        let bad_request =
            |message: String| OperatorRejection::new(ResponseStatus::BadRequest, message);
        let mut quotas = BTreeMap::new();
        for config in &configs {
            role::validate(&config.role)
                .map_err(|error| bad_request(format!("role '{}': {error}", config.role)))?;
            if config.role == "*" {
                return Err(bad_request(
                    "role '*': quota cannot be set on the default role".to_owned(),
                ));
            }
            let quota = parse_quota(config).map_err(bad_request)?;
            if quotas.insert(config.role.clone(), quota).is_some() {
                return Err(bad_request(format!(
                    "role '{}' is listed more than once",
                    config.role
                )));
            }
        }
        self.validate_quota_hierarchy(&quotas)
            .map_err(bad_request)?;
        if !force {
            self.validate_quota_capacity(&quotas).map_err(bad_request)?;
        }
        self.log_operation(Kind::SetQuotas(log::SetQuotas { quotas: configs }));
        self.load_quotas(quotas.into_keys());
        // Best effort: rescind all outstanding offers, so that they are made again under the new
        // quotas.
        let outstanding: Vec<u64> = self.offers.iter().map(|(number, _)| number).collect();
        for number in outstanding {
            self.rescind_offer(number);
        }
        Ok(())
    }

    /// Checks hierarchical quotas: the guarantees of a role's children must not add up to more than
    /// the role's own, and a child's limit must not exceed its parent's. The parent here is the
    /// nearest ancestor role that has a quota.
    fn validate_quota_hierarchy(&self, changes: &BTreeMap<String, Quota>) -> Result<(), String> {
        let mut quotas: BTreeMap<String, Quota> = BTreeMap::new();
        for (role, config) in self.state.quotas() {
            quotas.insert(role.to_owned(), parse_quota(config).unwrap_or_default());
        }
        for (role, quota) in changes {
            if quota.guarantees.is_empty() && quota.limits.0.is_empty() {
                quotas.remove(role);
            } else {
                quotas.insert(role.clone(), quota.clone());
            };
        }
        let mut sums: BTreeMap<&str, (Quantities, Vec<&str>)> = BTreeMap::new();
        for (role, quota) in &quotas {
            let Some(parent) = nearest_ancestor(&quotas, role) else {
                continue;
            };
            let parent_quota = &quotas[parent];
            let sum = sums.entry(parent).or_default();
            sum.0.add(&quota.guarantees);
            if !quota.guarantees.is_empty() {
                sum.1.push(role);
            }
            for (name, limit) in quota.limits.iter() {
                if let Some(parent_amount) = parent_quota.limits.0.get(name)
                    && *parent_amount < limit
                {
                    return Err(format!(
                        "limits of '{role}': {name} is {limit}, but the limit of parent role \
                         '{parent}' is {parent_amount}"
                    ));
                }
            }
        }
        for (parent, (sum, children)) in sums {
            for (name, amount) in sum.iter() {
                let parent_amount = quotas[parent].guarantees.get(name);
                if amount > parent_amount {
                    return Err(format!(
                        "guarantees of '{}': {name} is {amount} in total, but the guarantee of \
                         parent role '{parent}' is {parent_amount}",
                        children.join("', '")
                    ));
                }
            }
        }
        Ok(())
    }

    fn validate_quota_capacity(&self, quotas: &BTreeMap<String, Quota>) -> Result<(), String> {
        let mut capacity = Quantities::new();
        for (_, link) in self.agents.iter() {
            capacity.add(&link.total.non_revocable().quantities());
        }
        let mut guaranteed = Quantities::new();
        for (role, config) in self.state.quotas() {
            // A nested role's guarantees are part of its ancestor's.
            if !quotas.contains_key(role)
                && !has_ancestor_with_quota(quotas, &self.state, role)
                && let Ok(quota) = parse_quota(config)
            {
                guaranteed.add(&quota.guarantees);
            }
        }
        let limited = quotas.iter().filter(|(_, it)| !it.limits.0.is_empty());
        let consumed = self.quota_consumption(limited.map(|(role, _)| role.as_str()));
        for (role, quota) in quotas {
            if !has_ancestor_with_quota(quotas, &self.state, role) {
                guaranteed.add(&quota.guarantees);
            }
            let Some(consumed) = consumed.get(role.as_str()) else {
                continue;
            };
            for (name, limit) in quota.limits.iter() {
                if consumed.get(name) > limit {
                    return Err(format!(
                        "limits of '{role}': {name} is {limit}, but {} is already consumed",
                        consumed.get(name)
                    ));
                }
            }
        }
        if !capacity.contains(&guaranteed) {
            return Err(format!(
                "guarantees of all roles are {guaranteed}, but the cluster's capacity is \
                 {capacity}"
            ));
        }
        Ok(())
    }

    /// Returns the quota consumption of each given role, including its descendants: reservations,
    /// used or not, plus the unreserved resources that tasks and executors use.
    fn quota_consumption<'a>(
        &self,
        roles: impl Iterator<Item = &'a str>,
    ) -> BTreeMap<&'a str, Quantities> {
        let mut consumed: BTreeMap<&str, Quantities> =
            roles.map(|it| (it, Quantities::new())).collect();
        if consumed.is_empty() {
            return consumed;
        }
        // First charge each amount to the nearest of the given roles only.
        let mut add_consumption = |owner: &Role, resources: &Resources| {
            if let Some(role) = nearest_ancestor_or_self(&consumed, owner.as_str()).copied()
                && let Some(sum) = consumed.get_mut(role)
            {
                sum.add(&resources.quantities());
            }
        };
        for (_, link) in self.agents.iter() {
            for (owner, resources) in link.total.reserved() {
                add_consumption(&owner, &resources);
            }
        }
        let tasks = self
            .state
            .tasks()
            .filter(|(_, _, task)| holds_resources(task));
        let tasks = tasks.map(|(_, _, task)| task.allocated_resources());
        let executors = self.state.executors();
        let executors = executors.filter_map(|it| Resources::from_wire(&it.resources).ok());
        for resources in tasks.chain(executors) {
            for (owner, resources) in resources.allocations() {
                add_consumption(&owner, &resources.unreserved().non_revocable());
            }
        }
        // A role sorts before its descendants, so in reverse order each sum is complete before it
        // is added to its ancestor's.
        let roles: Vec<&str> = consumed.keys().rev().copied().collect();
        for role in roles {
            if let Some(ancestor) = nearest_ancestor(&consumed, role).copied() {
                let subtree_sum = consumed[role].clone();
                consumed.entry(ancestor).or_default().add(&subtree_sum);
            }
        }
        consumed
    }
}

/// Returns the nearest ancestor of `role` that is a key of `by_role`.
fn nearest_ancestor<'a, K: Borrow<str> + Ord, T>(
    by_role: &'a BTreeMap<K, T>,
    role: &str,
) -> Option<&'a K> {
    nearest_ancestor_or_self(by_role, &role[..role.rfind('/')?])
}

fn nearest_ancestor_or_self<'a, K: Borrow<str> + Ord, T>(
    by_role: &'a BTreeMap<K, T>,
    role: &str,
) -> Option<&'a K> {
    let mut name = role;
    loop {
        if let Some((key, _)) = by_role.get_key_value(name) {
            return Some(key);
        }
        name = &name[..name.rfind('/')?];
    }
}

/// Returns whether an ancestor of `role` will have a quota once `changes` are applied.
fn has_ancestor_with_quota(
    changes: &BTreeMap<String, Quota>,
    state: &ClusterState,
    role: &str,
) -> bool {
    let mut name = role;
    while let Some(end) = name.rfind('/') {
        name = &name[..end];
        let has_quota = match changes.get(name) {
            Some(quota) => !quota.guarantees.is_empty() || !quota.limits.0.is_empty(),
            None => state.quota(name).is_some(),
        };
        if has_quota {
            return true;
        }
    }
    false
}

fn parse_quota(config: &wire::quota::QuotaConfig) -> Result<Quota, String> {
    let parse_amounts = |field: &str, amounts: &BTreeMap<String, wire::value::Scalar>| {
        // Zero is kept as a value here: a limit of zero allows nothing.
        let mut quantities = Quantities::new();
        for (name, amount) in amounts {
            let amount = tepui_model::Scalar::from_f64(name, amount.value)
                .map_err(|error| format!("{field} of '{}': {error}", config.role))?;
            quantities.insert(name, amount);
        }
        Ok::<_, String>(quantities)
    };
    let guarantees = parse_amounts("guarantees", &config.guarantees)?;
    let limits = parse_amounts("limits", &config.limits)?;
    for (name, guarantee) in guarantees.iter() {
        if let Some(limit) = limits.0.get(name)
            && *limit < guarantee
        {
            return Err(format!(
                "guarantees of '{}': {name} exceeds the role's limit: {guarantee} > {limit}",
                config.role
            ));
        }
    }
    Ok(Quota {
        guarantees,
        limits,
        lending: Lending::None,
    })
}
