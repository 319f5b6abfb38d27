//! State of a replay: the allocator and its outstanding offers.
//!
//! Every operation is validated against this state before it is applied, so a rejected operation
//! has no effect.

use super::operation::{AllocationKey, ReplayOperation};
use serde::{Serialize, Serializer, ser::SerializeMap};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tepui_allocator::{
    AgentOrder, AgentSpec, Allocator, AllocatorOptions, FrameworkSpec, OfferAllocation, Quota,
};
use tepui_model::{
    AgentId, FrameworkId, Quantities, Resources, Role, agent::AgentCapabilities,
    attribute::Attributes, framework::FrameworkCapabilities, resources::Value, time::Instant,
};

/// Limit that prevents running out of memory. Each agent takes about 4 KB.
const MAX_AGENTS: usize = 2_000_000;
/// Ten times the largest number in the allocator benchmarks.
const MAX_FRAMEWORKS: usize = 100_000;

/// The response to a `cycle` operation.
#[derive(Debug, Serialize)]
pub(super) struct CycleResponse {
    cycle: u64,
    allotments: Vec<AllotmentJson>,
}

#[derive(Debug, Serialize)]
struct AllotmentJson {
    agent: String,
    framework: String,
    role: String,
    resources: ResourcesJson,
}

/// Serializes resources in the format of the replay protocol.
#[derive(Debug)]
struct ResourcesJson(Arc<Resources>);

impl Serialize for ResourcesJson {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for it in self.0.iter() {
            let name = match it.reservation_role() {
                None => it.name.to_string(),
                Some(role) => format!("{}({})", it.name, role.as_str()),
            };
            match &it.value {
                Value::Scalar(it) if it.is_integral() => {
                    map.serialize_entry(&name, &(it.as_millis() / 1000))?;
                }
                Value::Scalar(it) => map.serialize_entry(&name, &it.as_f64())?,
                Value::Ranges(it) => {
                    let format_range =
                        |it: tepui_model::resources::Range| format!("{}-{}", it.begin, it.end);
                    let all: Vec<String> = it.iter().map(format_range).collect();
                    map.serialize_entry(&name, &format!("[{}]", all.join(",")))?;
                }
                Value::Set(it) => {
                    let all: Vec<&str> = it.iter().collect();
                    map.serialize_entry(&name, &format!("{{{}}}", all.join(",")))?;
                }
            }
        }
        map.end()
    }
}

/// Validates nested quotas: the guarantees of a role's descendants must sum to at most its own, and
/// no limit may exceed that of the nearest ancestor with a quota.
fn validate_quota_hierarchy(quotas: &BTreeMap<Role, Quota>) -> Result<(), String> {
    let mut child_guarantees: BTreeMap<Role, Quantities> = BTreeMap::new();
    for (role, quota) in quotas {
        let Some((parent, parent_quota)) =
            role.ancestors().find_map(|it| quotas.get_key_value(&it))
        else {
            continue;
        };
        let sum = child_guarantees.entry(parent.clone()).or_default();
        sum.add(&quota.guarantees);
        for (name, limit) in quota.limits.iter() {
            if parent_quota
                .limits
                .0
                .get(name)
                .is_some_and(|it| *it < limit)
            {
                return Err(format!(
                    "limits.{name} of role {:?} exceeds that of its ancestor {:?}",
                    role.as_str(),
                    parent.as_str()
                ));
            }
        }
    }
    for (role, sum) in child_guarantees {
        let guaranteed = quotas.get(&role).map(|it| &it.guarantees);
        if !guaranteed.is_some_and(|it| it.contains(&sum)) {
            return Err(format!(
                "guarantees of the roles below {:?} sum to {sum}, which exceeds its own guarantees",
                role.as_str()
            ));
        }
    }
    Ok(())
}

fn insufficient_resources_message(
    requested: &Resources,
    available: &Resources,
    state: &str,
) -> String {
    if available.is_empty() {
        format!("requested {requested}, but nothing {state}")
    } else {
        format!(
            "requested {requested}, but only {} {state}",
            available.unallocate()
        )
    }
}

/// A replay in progress.
pub(super) struct ReplaySession {
    allocator: Allocator,
    now: Instant,
    cycles: u64,
    /// Total resources of each agent.
    agents: BTreeMap<AgentId, Resources>,
    /// Roles of each framework.
    frameworks: BTreeMap<FrameworkId, BTreeSet<Role>>,
    quotas: BTreeMap<Role, Quota>,
    /// Outstanding offers, with the allocation role set.
    offered: BTreeMap<AllocationKey, Resources>,
    /// Resources in use, with the allocation role set.
    used: BTreeMap<AllocationKey, Resources>,
}

impl ReplaySession {
    pub(super) fn new(agent_order: AgentOrder, seed: u64) -> ReplaySession {
        let options = AllocatorOptions {
            agent_order,
            ..AllocatorOptions::default()
        };
        ReplaySession {
            allocator: Allocator::new(options, seed),
            now: Instant(0),
            cycles: 0,
            agents: BTreeMap::new(),
            frameworks: BTreeMap::new(),
            quotas: BTreeMap::new(),
            offered: BTreeMap::new(),
            used: BTreeMap::new(),
        }
    }

    /// Applies an operation, or rejects it without any effect.
    pub(super) fn apply(
        &mut self,
        operation: ReplayOperation,
    ) -> Result<Option<CycleResponse>, String> {
        match operation {
            ReplayOperation::Agent {
                id,
                hostname,
                resources,
                attributes,
            } => self.put_agent(id, &hostname, resources, attributes)?,
            ReplayOperation::RemoveAgent(id) => {
                self.check_agent_exists(&id)?;
                self.allocator.remove_agent(&id);
                self.agents.remove(&id);
                self.offered.retain(|key, _| key.agent != id);
                self.used.retain(|key, _| key.agent != id);
            }
            ReplayOperation::Framework {
                id,
                roles,
                capabilities,
            } => self.put_framework(id, roles, capabilities)?,
            ReplayOperation::RemoveFramework(id) => {
                self.check_framework_exists(&id, None)?;
                self.allocator.remove_framework(&id);
                self.frameworks.remove(&id);
                self.offered.retain(|key, _| key.framework != id);
                self.used.retain(|key, _| key.framework != id);
            }
            ReplayOperation::Weight {
                role,
                weight_micros,
            } => self.allocator.set_weight(role, weight_micros),
            ReplayOperation::Quota {
                role,
                guarantees,
                limits,
            } => self.put_quota(role, guarantees, limits)?,
            ReplayOperation::Suppress(id, role) => {
                self.check_framework_exists(&id, role.as_ref())?;
                self.allocator.suppress(&id, role.as_slice());
            }
            ReplayOperation::Revive(id, role) => {
                self.check_framework_exists(&id, role.as_ref())?;
                self.allocator.revive(&id, role.as_slice());
            }
            ReplayOperation::Use {
                key,
                resources,
                refuse_for,
            } => self.use_offer(key, &resources, refuse_for)?,
            ReplayOperation::Decline {
                key,
                resources,
                refuse_for,
            } => self.decline(&key, resources.as_ref(), refuse_for)?,
            ReplayOperation::Release { key, resources } => self.release(&key, &resources)?,
            ReplayOperation::Cycle { advance } => return Ok(Some(self.cycle(advance))),
        }
        Ok(None)
    }

    fn check_agent_exists(&self, id: &AgentId) -> Result<(), String> {
        if self.agents.contains_key(id) {
            Ok(())
        } else {
            Err(format!("there is no agent {:?}", id.as_str()))
        }
    }

    fn check_framework_exists(&self, id: &FrameworkId, role: Option<&Role>) -> Result<(), String> {
        let Some(roles) = self.frameworks.get(id) else {
            return Err(format!("there is no framework {:?}", id.as_str()));
        };
        match role {
            Some(role) if !roles.contains(role) => Err(format!(
                "framework {:?} is not in role {:?}",
                id.as_str(),
                role.as_str()
            )),
            _ => Ok(()),
        }
    }

    fn put_agent(
        &mut self,
        id: AgentId,
        hostname: &str,
        total: Resources,
        attributes: Attributes,
    ) -> Result<(), String> {
        let is_new = !self.agents.contains_key(&id);
        if is_new && self.agents.len() == MAX_AGENTS {
            return Err(format!(
                "cannot add an agent: the limit of {MAX_AGENTS} agents is reached"
            ));
        }
        if !is_new {
            let mut held = Resources::new();
            let all = self.offered.iter().chain(&self.used);
            for (_, part) in all.filter(|(part, _)| part.agent == id) {
                held.add(&part.unallocate());
            }
            if !total.contains(&held) {
                return Err(format!(
                    "the new resources {total} do not cover the {held} that is offered or in use"
                ));
            }
        }
        let spec = AgentSpec {
            hostname: hostname.into(),
            attributes,
            domain: None,
            capabilities: AgentCapabilities::all(),
            total: total.clone(),
        };
        if is_new {
            self.allocator.add_agent(&id, spec, true);
        } else {
            self.allocator.update_agent(&id, spec);
        }
        self.agents.insert(id, total);
        Ok(())
    }

    fn put_framework(
        &mut self,
        id: FrameworkId,
        roles: Vec<Role>,
        capabilities: FrameworkCapabilities,
    ) -> Result<(), String> {
        let is_new = !self.frameworks.contains_key(&id);
        if is_new && self.frameworks.len() == MAX_FRAMEWORKS {
            return Err(format!(
                "cannot add a framework: the limit of {MAX_FRAMEWORKS} frameworks is reached"
            ));
        }
        let roles: BTreeSet<Role> = roles.into_iter().collect();
        let spec = FrameworkSpec {
            roles: roles.clone(),
            capabilities,
            active: true,
            ..FrameworkSpec::default()
        };
        if is_new {
            self.allocator.add_framework(&id, spec);
        } else {
            self.allocator.update_framework(&id, spec);
        }
        self.frameworks.insert(id, roles);
        Ok(())
    }

    /// Sets a role's quota, or removes it if there are no guarantees and no limits.
    fn put_quota(
        &mut self,
        role: Role,
        guarantees: Quantities,
        limits: Quantities,
    ) -> Result<(), String> {
        if role.is_star() {
            return Err("role is '*', which cannot have a quota".to_owned());
        }
        let is_empty =
            guarantees.iter().all(|(_, it)| it.is_zero()) && limits.iter().next().is_none();
        let quota = (!is_empty).then_some(Quota {
            guarantees,
            limits,
            ..Quota::default()
        });
        let mut quotas = self.quotas.clone();
        match &quota {
            Some(quota) => quotas.insert(role.clone(), quota.clone()),
            None => quotas.remove(&role),
        };
        validate_quota_hierarchy(&quotas)?;
        self.quotas = quotas;
        self.allocator.set_quota(role, quota);
        Ok(())
    }

    /// Returns the resources currently offered under `key`.
    fn outstanding_offer(&self, key: &AllocationKey) -> Result<&Resources, String> {
        self.check_agent_exists(&key.agent)?;
        self.check_framework_exists(&key.framework, None)?;
        self.offered.get(key).ok_or_else(|| {
            format!(
                "agent {:?} has no outstanding offer to framework {:?} in role {:?}",
                key.agent.as_str(),
                key.framework.as_str(),
                key.role.as_str()
            )
        })
    }

    fn use_offer(
        &mut self,
        key: AllocationKey,
        resources: &Resources,
        refuse_for: Option<Duration>,
    ) -> Result<(), String> {
        let used = resources.allocate(&key.role);
        let mut remaining = self.outstanding_offer(&key)?.clone();
        if !remaining.try_sub(&used) {
            return Err(insufficient_resources_message(
                resources,
                &remaining,
                "is offered",
            ));
        }
        self.offered.remove(&key);
        let (framework, agent) = (&key.framework, &key.agent);
        if !remaining.is_empty() {
            self.allocator
                .recover(self.now, framework, agent, &remaining, refuse_for);
        }
        if !used.is_empty() {
            self.used.entry(key).or_default().add(&used);
        }
        Ok(())
    }

    fn decline(
        &mut self,
        key: &AllocationKey,
        resources: Option<&Resources>,
        refuse_for: Option<Duration>,
    ) -> Result<(), String> {
        let offered = self.outstanding_offer(key)?;
        if let Some(resources) = resources
            && !offered.contains(&resources.allocate(&key.role))
        {
            return Err(insufficient_resources_message(
                resources,
                offered,
                "is offered",
            ));
        }
        let offered = self.offered.remove(key).unwrap_or_default();
        let (framework, agent) = (&key.framework, &key.agent);
        self.allocator
            .recover(self.now, framework, agent, &offered, refuse_for);
        Ok(())
    }

    fn release(&mut self, key: &AllocationKey, resources: &Resources) -> Result<(), String> {
        self.check_agent_exists(&key.agent)?;
        self.check_framework_exists(&key.framework, None)?;
        let released = resources.allocate(&key.role);
        let mut remaining = self.used.get(key).cloned().unwrap_or_default();
        if !remaining.try_sub(&released) {
            return Err(insufficient_resources_message(
                resources, &remaining, "is used",
            ));
        }
        if remaining.is_empty() {
            self.used.remove(key);
        } else {
            self.used.insert(key.clone(), remaining);
        };
        let (framework, agent) = (&key.framework, &key.agent);
        self.allocator
            .recover(self.now, framework, agent, &released, None);
        Ok(())
    }

    fn cycle(&mut self, advance: Duration) -> CycleResponse {
        self.now = self.now + advance;
        self.cycles += 1;
        let mut allotments = Vec::new();
        loop {
            let slice = self.allocator.allocate(self.now, u32::MAX);
            allotments.extend(
                slice
                    .allocations
                    .into_iter()
                    .map(|it| self.record_offer(it)),
            );
            if !slice.has_more {
                break;
            }
        }
        CycleResponse {
            cycle: self.cycles,
            allotments,
        }
    }

    fn record_offer(&mut self, allocation: OfferAllocation) -> AllotmentJson {
        let allocated = allocation.with_allocation_role();
        let allotment = AllotmentJson {
            agent: allocation.agent.as_str().to_owned(),
            framework: allocation.framework.as_str().to_owned(),
            role: allocation.role.as_str().to_owned(),
            resources: ResourcesJson(allocation.resources.clone()),
        };
        let key = AllocationKey {
            agent: allocation.agent,
            framework: allocation.framework,
            role: allocation.role,
        };
        self.offered.entry(key).or_default().add(&allocated);
        allotment
    }
}
