//! Resource totals per agent, framework and role, computed for each response.

use super::View;
use crate::records;
use std::{cell::LazyCell, collections::BTreeMap};
use tepui_master_machine::model::{
    Quantities, Resources, Role, Scalar,
    id::{AgentId, FrameworkId},
    resources::Value,
    wire,
};
use tepui_state::TaskRecord;

/// Used and offered resources.
#[derive(Debug, Clone, Default)]
pub struct ResourceTotals {
    /// Resources used by tasks and executors.
    pub used: Resources,
    /// Resources in outstanding offers.
    pub offered: Resources,
}

/// Decodes the resources of a stored record. They were validated before entering the log, so no
/// error is expected.
pub fn decode_resources(wire: &[wire::Resource]) -> Resources {
    Resources::from_wire(wire).unwrap_or_default()
}

/// Caches the last decoded task resources, so that consecutive tasks with the same resources are
/// decoded once.
#[derive(Debug, Default)]
pub struct TaskResourcesCache<'a> {
    last: Option<(&'a [u8], Resources)>,
}

impl<'a> TaskResourcesCache<'a> {
    pub(crate) fn resources_of(&mut self, task: &'a TaskRecord) -> &Resources {
        let key = task.resources_cache_key();
        self.last.take_if(|(last, _)| *last != key);
        let decode = || (key, task.allocated_resources());
        &self.last.get_or_insert_with(decode).1
    }
}

/// Returns the quantities per resource name as `/roles` shows them: ranges and sets count by their
/// number of elements.
fn quantities_by_name(resources: &Resources) -> Quantities {
    let mut quantities = resources.quantities();
    for resource in resources.iter() {
        let count = match &resource.value {
            Value::Scalar(_) => continue,
            Value::Ranges(ranges) => ranges.count(),
            Value::Set(set) => set.len() as u64,
        };
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        quantities.add_amount(&resource.name, Scalar::from_units(count));
    }
    quantities
}

/// Returns whether a task holds resources on its agent.
pub(crate) fn holds_resources(task: &TaskRecord) -> bool {
    !task.unreachable && !tepui_state::is_terminal(task.state)
}

/// Returns the used and offered resources of an agent.
pub fn agent_totals(view: &View, id: &AgentId) -> ResourceTotals {
    let (mut totals, mut cache) = (ResourceTotals::default(), TaskResourcesCache::default());
    for (_, _, task) in view.state().tasks_of_agent(id) {
        if holds_resources(task) {
            totals.used.add(cache.resources_of(task));
        }
    }
    for (_, _, executor) in view.state().executors_of_agent(id) {
        totals.used.add(&decode_resources(&executor.resources));
    }
    for offer in view.offers_of_agent(id) {
        totals.offered += offer.allocated();
    }
    totals
}

/// Returns the used and offered resources of a framework.
pub fn framework_totals(view: &View, id: &FrameworkId) -> ResourceTotals {
    let (mut totals, mut cache) = (ResourceTotals::default(), TaskResourcesCache::default());
    for (_, task) in view.state().tasks_of_framework(id) {
        if holds_resources(task) {
            totals.used.add(cache.resources_of(task));
        }
    }
    for executor in view.state().executors_of_framework(id) {
        totals.used.add(&decode_resources(&executor.resources));
    }
    for offer in view.offers_of_framework(id) {
        totals.offered += offer.allocated();
    }
    totals
}

/// Resource quantities of one role, including its descendants.
#[derive(Debug, Clone, Default)]
pub struct RoleTotals {
    /// Resources allocated to tasks and executors.
    pub allocated: Quantities,
    /// Resources in outstanding offers.
    pub offered: Quantities,
    /// Reserved resources, whether allocated or not.
    pub reserved: Quantities,
    /// Reserved resources that are not allocated. They count as consumed quota.
    pub(crate) reserved_unallocated: Quantities,
    /// Resources allocated or offered to the role itself, excluding its descendants.
    pub direct_usage: Quantities,
    /// Frameworks that are subscribed to the role or have resources allocated to it.
    pub frameworks: Vec<FrameworkId>,
}

impl RoleTotals {
    /// Returns the sum of allocated and offered resources.
    pub fn in_use(&self) -> Quantities {
        let mut totals = self.allocated.clone();
        totals.add(&self.offered);
        totals
    }

    /// Returns the consumed quota: allocations plus unallocated reservations.
    pub fn consumed(&self) -> Quantities {
        let mut totals = self.allocated.clone();
        totals.add(&self.reserved_unallocated);
        totals
    }
}

/// Returns the totals of every known role: those with a subscriber, an allocation, a reservation, a
/// weight or a quota, and their ancestors.
pub fn role_totals(view: &View) -> BTreeMap<Role, RoleTotals> {
    let mut roles: BTreeMap<Role, RoleTotals> = BTreeMap::new();
    let state = view.state();
    for (role, _) in state.weights() {
        roles.entry(Role::from(role)).or_default();
    }
    for (role, _) in state.quotas() {
        roles.entry(Role::from(role)).or_default();
    }
    for (id, record) in state.frameworks() {
        for role in records::subscribed_roles(record) {
            let frameworks = &mut roles.entry(role).or_default().frameworks;
            if !frameworks.contains(id) {
                frameworks.push(id.clone());
            }
        }
        let totals = framework_totals(view, id);
        for (role, used) in totals.used.allocations() {
            let entry = roles.entry(role).or_default();
            entry.allocated.add(&quantities_by_name(&used));
            if !entry.frameworks.contains(id) {
                entry.frameworks.push(id.clone());
            }
        }
        for (role, offered) in totals.offered.allocations() {
            roles
                .entry(role)
                .or_default()
                .offered
                .add(&quantities_by_name(&offered));
        }
    }
    for (id, record, _) in view.registered_agents() {
        // Most agents have no reservations, and summing their tasks is slow.
        let totals = LazyCell::new(|| agent_totals(view, id));
        for (role, reserved) in record.resources().reserved() {
            let entry = roles.entry(role.clone()).or_default();
            entry.reserved.add(&quantities_by_name(&reserved));
            let mut unallocated = quantities_by_name(&reserved);
            let used = totals.used.unallocate().reserved_to(&role);
            unallocated.saturating_sub(&quantities_by_name(&used));
            entry.reserved_unallocated.add(&unallocated);
        }
    }
    for role_usage in roles.values_mut() {
        role_usage.direct_usage = role_usage.in_use();
    }
    // Add each role's totals to its ancestors, creating their entries if necessary.
    let direct_totals: Vec<(Role, RoleTotals)> =
        roles.iter().map(|(r, u)| (r.clone(), u.clone())).collect();
    for (role, role_usage) in direct_totals {
        for ancestor in role.ancestors() {
            let entry = roles.entry(ancestor).or_default();
            entry.allocated.add(&role_usage.allocated);
            entry.offered.add(&role_usage.offered);
            entry.reserved.add(&role_usage.reserved);
            entry
                .reserved_unallocated
                .add(&role_usage.reserved_unallocated);
        }
    }
    roles
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_and_sets_are_counted_by_size() {
        let text = "cpus:0.5;ports:[31000-31001,31005-31005];zones:{a,b}";
        let resources = Resources::parse(text, "*").unwrap();
        let amounts = quantities_by_name(&resources);
        let actual: Vec<_> = amounts
            .iter()
            .map(|(name, amount)| (name.as_ref(), amount.as_f64()))
            .collect();
        assert_eq!(actual, [("cpus", 0.5), ("ports", 3.0), ("zones", 2.0)]);
    }
}
