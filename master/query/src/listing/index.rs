//! The incrementally maintained index from which the lists are built.
//!
//! Few of 200,000 tasks change within a second, so [`ListingIndex::apply_diff`] visits only the
//! differences between two views and adjusts the totals accordingly.

use super::{
    amounts::AllocationTotals,
    interner::Interner,
    rows::{ParsedAgentInfo, ParsedFrameworkInfo, TaskRow},
};
use crate::{
    agent_reports::{AgentReport, AgentUsage, MeasuredUsage, ReportsByAgent},
    view::View,
};
use imbl::{OrdMap, ordmap::DiffItem};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tepui_master_machine::model::{
    Role,
    id::{AgentId, FrameworkId, TaskId},
};
use tepui_protocol::log;
use tepui_state::{AgentRecord, ClusterState, RecordDiff, TaskRecord};

/// The index entry of an agent. It outlives the agent while tasks still refer to it.
#[derive(Debug, Clone, Default)]
pub(super) struct IndexedAgent {
    pub(super) info: Option<Arc<ParsedAgentInfo>>,
    pub(super) totals: AllocationTotals,
    /// The agent's Tepui version, while it is connected.
    pub(super) version: Option<Arc<str>>,
    /// Whether the agent is connected, and its API is unauthenticated beyond loopback.
    pub(super) is_open: bool,
    /// The agent's latest usage report.
    pub(super) usage: Option<Arc<AgentUsage>>,
    /// The tasks' usage in that report, summed per framework.
    pub(super) usage_by_framework: Arc<[(FrameworkId, MeasuredUsage)]>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct IndexedFramework {
    pub(super) info: Option<Arc<ParsedFrameworkInfo>>,
    pub(super) totals: AllocationTotals,
    /// Task counts by state, including retained completed tasks.
    pub(super) tasks: BTreeMap<i32, usize>,
}

/// A task's key within its framework. Completed tasks sort last.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum IndexedTaskKey {
    Active(TaskId),
    /// The position in the framework's ring buffer of completed tasks.
    Completed(u64),
}

/// Task rows, and totals per agent, framework and role. Clones are cheap and share unchanged data.
#[derive(Debug, Clone, Default)]
pub(super) struct ListingIndex {
    pub(super) agents: Interner<AgentId, IndexedAgent>,
    pub(super) frameworks: Interner<FrameworkId, IndexedFramework>,
    /// Totals of the roles that have allocated, offered or reserved resources, excluding their
    /// descendants.
    pub(super) roles: OrdMap<Role, AllocationTotals>,
    /// Keyed by the framework's interner slot.
    pub(super) tasks: OrdMap<(u32, IndexedTaskKey), TaskRow>,
}

impl ListingIndex {
    /// Updates the index from one view and its agent usage reports to the next.
    pub(super) fn apply_diff(
        &mut self,
        before: (&View, &ReportsByAgent),
        current: (&View, &ReportsByAgent),
    ) {
        let (old, new) = (before.0.state(), current.0.state());
        let mut new_agents = Vec::new();
        for it in new.changed_agents(old) {
            if it.before.is_none() {
                new_agents.push(it.key);
            }
            self.update_agent(&it);
        }
        for it in new.changed_frameworks(old) {
            self.update_framework(&it);
        }
        for (framework, it) in new.changed_tasks(old) {
            self.update_task(framework, IndexedTaskKey::Active(it.key.clone()), it.after);
        }
        for (framework, it) in new.changed_completed_tasks(old) {
            self.update_task(framework, IndexedTaskKey::Completed(*it.key), it.after);
        }
        for (_, it) in new.changed_executors(old) {
            for (executor, is_added) in [(it.before, false), (it.after, true)] {
                if let Some(it) = executor {
                    let ids = (it.agent_id.as_str(), it.framework_id.as_str());
                    let mut allocations = it.resources.iter().flat_map(|it| &it.allocation_info);
                    self.update_allocation(
                        ids,
                        allocations.next().map(|it| it.role()),
                        &AllocationTotals::from_executor(it),
                        is_added,
                    );
                }
            }
        }
        for (before, after) in current.0.changed_offers(before.0) {
            for (offer, is_added) in [(before, false), (after, true)] {
                if let Some(it) = offer {
                    let ids = (it.agent_id.as_str(), it.framework_id.as_str());
                    let role = Some(it.role.as_str());
                    self.update_allocation(ids, role, &AllocationTotals::from_offer(it), is_added);
                }
            }
        }
        let updated_agents = before.1.diff(current.1).map(|it| match it {
            DiffItem::Add(id, _) | DiffItem::Remove(id, _) => id,
            DiffItem::Update { new, .. } => new.0,
        });
        for id in updated_agents.chain(new_agents) {
            self.update_agent_usage(id, current.1.get(id), new);
        }
    }

    fn update_agent(&mut self, change: &RecordDiff<'_, AgentId, AgentRecord>) {
        // The agent's own record holds a reference to the slot, too.
        let slot = match (change.before, change.after) {
            (None, _) => Some(self.agents.acquire(change.key.as_str())),
            _ => self.agents.slot_of(change.key.as_str()),
        };
        let Some((slot, agent)) = slot.and_then(|slot| Some((slot, self.agents.get_mut(slot)?)))
        else {
            return;
        };
        let old = agent.info.take();
        let new = change.after;
        let new = new.map(|record| Arc::new(ParsedAgentInfo::new(record, old.as_deref())));
        agent.info.clone_from(&new);
        if new.is_none() {
            self.agents.release(slot);
        }
        let reserved =
            |it: &Option<Arc<ParsedAgentInfo>>| it.as_ref().map(|it| it.reserved.clone());
        let (old, new) = (reserved(&old), reserved(&new));
        if let (Some(old), Some(new)) = (&old, &new)
            && Arc::ptr_eq(old, new)
        {
            return;
        }
        for (reserved, is_added) in [(old, false), (new, true)] {
            for (role, amounts) in reserved.iter().flat_map(|it| it.iter()) {
                self.update_role_totals(
                    role,
                    &AllocationTotals::from_reservation(*amounts),
                    is_added,
                );
            }
        }
    }

    fn update_framework(&mut self, change: &RecordDiff<'_, FrameworkId, log::Framework>) {
        let slot = match (change.before, change.after) {
            (None, _) => Some(self.frameworks.acquire(change.key.as_str())),
            _ => self.frameworks.slot_of(change.key.as_str()),
        };
        let Some(slot) = slot else {
            return;
        };
        if let Some(framework) = self.frameworks.get_mut(slot) {
            let info = change
                .after
                .map(|record| Arc::new(ParsedFrameworkInfo::new(record)));
            framework.info = info;
        }
        if change.after.is_none() {
            self.frameworks.release(slot);
        }
    }

    /// Inserts or replaces the task at `key`, or removes it if `record` is `None`.
    fn update_task(
        &mut self,
        framework: &FrameworkId,
        key: IndexedTaskKey,
        record: Option<&Arc<TaskRecord>>,
    ) {
        let old = match record {
            Some(row) => {
                let agent = self.agents.acquire(row.agent_id.as_str());
                let framework = self.frameworks.acquire(framework.as_str());
                let row = TaskRow::new(row, agent, framework);
                self.update_task_totals(&row, true);
                self.tasks.insert((framework, key), row)
            }
            None => {
                let framework = self.frameworks.slot_of(framework.as_str());
                framework.and_then(|it| self.tasks.remove(&(it, key)))
            }
        };
        if let Some(old) = old {
            self.update_task_totals(&old, false);
            self.agents.release(old.agent_slot);
            self.frameworks.release(old.framework_slot);
        }
    }

    fn update_task_totals(&mut self, task: &TaskRow, is_added: bool) {
        if let Some(framework) = self.frameworks.get_mut(task.framework_slot) {
            let count = framework.tasks.entry(task.state).or_default();
            if is_added {
                *count += 1;
            } else {
                *count = count.saturating_sub(1);
            }
            if *count == 0 {
                framework.tasks.remove(&task.state);
            }
        }
        let delta = AllocationTotals::from_task(&task.record);
        if delta.items > 0 {
            let role = Some(task.record.role());
            self.update_totals(
                (task.agent_slot, task.framework_slot),
                role,
                &delta,
                is_added,
            );
        }
    }

    /// Adds or removes an executor or offer of a framework on an agent. It holds a reference to
    /// both slots while it exists.
    fn update_allocation(
        &mut self,
        (agent, framework): (&str, &str),
        role: Option<&str>,
        delta: &AllocationTotals,
        is_added: bool,
    ) {
        if is_added {
            let (agent, framework) = (
                self.agents.acquire(agent),
                self.frameworks.acquire(framework),
            );
            self.update_totals((agent, framework), role, delta, true);
        } else if let (Some(agent), Some(framework)) = (
            self.agents.slot_of(agent),
            self.frameworks.slot_of(framework),
        ) {
            self.update_totals((agent, framework), role, delta, false);
            self.agents.release(agent);
            self.frameworks.release(framework);
        }
    }

    fn update_totals(
        &mut self,
        (agent, framework): (u32, u32),
        role: Option<&str>,
        delta: &AllocationTotals,
        is_added: bool,
    ) {
        if let Some(entry) = self.agents.get_mut(agent) {
            entry.totals.update(delta, is_added);
        }
        if let Some(entry) = self.frameworks.get_mut(framework) {
            entry.totals.update(delta, is_added);
        }
        if let Some(role) = role {
            self.update_role_totals(role, delta, is_added);
        }
    }

    fn update_role_totals(&mut self, role: &str, delta: &AllocationTotals, is_added: bool) {
        if is_added && !self.roles.contains_key(role) {
            self.roles.insert(role.into(), AllocationTotals::default());
        }
        let Some(totals) = self.roles.get_mut(role) else {
            return;
        };
        totals.update(delta, is_added);
        if totals.items == 0 {
            self.roles.remove(role);
        }
    }

    /// Stores an agent's latest usage report and version, or clears them if it has disconnected.
    fn update_agent_usage(
        &mut self,
        id: &AgentId,
        report: Option<&AgentReport>,
        state: &ClusterState,
    ) {
        let slot = self.agents.slot_of(id.as_str());
        let Some(agent) = slot.and_then(|it| self.agents.get_mut(it)) else {
            return;
        };
        let usage = report.and_then(|it| it.usage.as_ref());
        let mut usage_by_framework: BTreeMap<&FrameworkId, MeasuredUsage> = BTreeMap::new();
        if let Some(usage) = usage {
            // The tasks of a custom executor share its container, which counts once.
            let mut shared = BTreeSet::new();
            for (framework, _, task) in state.tasks_of_agent(id) {
                let container = task.container_id();
                if let Some(used) = usage.container_usage(container)
                    && (task.executor_id().is_empty() || shared.insert(container))
                {
                    usage_by_framework.entry(framework).or_default().add(used);
                }
            }
        }
        let usage_by_framework = usage_by_framework.into_iter();
        agent.usage_by_framework = usage_by_framework
            .map(|(id, sum)| (id.clone(), sum))
            .collect();
        agent.usage = usage.cloned();
        agent.version = report.and_then(|report| report.metadata.release.clone());
        agent.is_open = report.is_some_and(|report| report.metadata.is_open);
    }
}
