//! What the lists are made of, kept from one moment to the next.
//!
//! Of 200,000 tasks few change within a second: [`Kept::follow`] looks at what differs between two views, and
//! adds and takes away what that holds.

use super::{
    amounts::Holding,
    interner::Numbered,
    rows::{AgentFacts, FrameworkFacts, TaskRow},
};
use crate::{
    shell::agent_reports::{AgentUsage, ByAgent, Figures, Newest},
    view::View,
};
use imbl::{OrdMap, ordmap::DiffItem};
use std::{collections::BTreeMap, sync::Arc};
use tepui_master_machine::model::{
    Role,
    id::{AgentId, FrameworkId, TaskId},
    log,
};
use tepui_state::{Agent, Change, ClusterState, Task};

/// An agent, or one that is gone and that tasks still name.
#[derive(Debug, Clone, Default)]
pub(super) struct KeptAgent {
    pub(super) facts: Option<Arc<AgentFacts>>,
    pub(super) holding: Holding,
    /// Its release of Tepui, while it is connected.
    pub(super) release: Option<Arc<str>>,
    /// What was measured there last.
    pub(super) usage: Option<Arc<AgentUsage>>,
    /// What of that was of whose tasks.
    pub(super) shares: Arc<[(FrameworkId, Figures)]>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct KeptFramework {
    pub(super) facts: Option<Arc<FrameworkFacts>>,
    pub(super) holding: Holding,
    /// Tasks by state, remembered past ones among them.
    pub(super) tasks: BTreeMap<i32, usize>,
}

/// Where a task stands among those of its framework: the past ones last.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    Live(TaskId),
    /// In the ring of those that are remembered.
    Past(u64),
}

/// See the module's documentation. Copies share what is the same.
#[derive(Debug, Clone, Default)]
pub(super) struct Kept {
    pub(super) agents: Numbered<AgentId, KeptAgent>,
    pub(super) frameworks: Numbered<FrameworkId, KeptFramework>,
    /// Roles that something is used, offered or reserved in, each without those below it.
    pub(super) roles: OrdMap<Role, Holding>,
    /// By the number of their framework.
    pub(super) tasks: OrdMap<(u32, Place), TaskRow>,
}

impl Kept {
    /// Goes on from one view to another, and from what agents had told then to what they have now.
    pub(super) fn follow(&mut self, before: (&View, &ByAgent), now: (&View, &ByAgent)) {
        let (old, new) = (before.0.state(), now.0.state());
        let mut unheard = Vec::new();
        for it in new.changed_agents(old) {
            if it.before.is_none() {
                unheard.push(it.key);
            }
            self.put_agent(&it);
        }
        for it in new.changed_frameworks(old) {
            self.put_framework(&it);
        }
        for (framework, it) in new.changed_tasks(old) {
            self.put_task(framework, Place::Live(it.key.clone()), it.after);
        }
        for (framework, it) in new.changed_completed_tasks(old) {
            self.put_task(framework, Place::Past(*it.key), it.after);
        }
        for (_, it) in new.changed_executors(old) {
            for (row, comes) in [(it.before, false), (it.after, true)] {
                if let Some(it) = row {
                    let names = (it.agent_id.as_str(), it.framework_id.as_str());
                    self.hold(names, None, &Holding::of_executor(it), comes);
                }
            }
        }
        for (before, after) in now.0.changed_offers(before.0) {
            for (offer, comes) in [(before, false), (after, true)] {
                if let Some(it) = offer {
                    let names = (it.agent_id.as_str(), it.framework_id.as_str());
                    let role = Some(it.role.as_str());
                    self.hold(names, role, &Holding::of_offer(it), comes);
                }
            }
        }
        let told = before.1.diff(now.1).map(|it| match it {
            DiffItem::Add(id, _) | DiffItem::Remove(id, _) => id,
            DiffItem::Update { new, .. } => new.0,
        });
        for id in told.chain(unheard) {
            self.hear(id, now.1.get(id), new);
        }
    }

    fn put_agent(&mut self, change: &Change<'_, AgentId, Agent>) {
        // Named by its row, too.
        let number = match (change.before, change.after) {
            (None, _) => Some(self.agents.acquire(change.key.as_str())),
            _ => self.agents.find(change.key.as_str()),
        };
        let Some((number, agent)) =
            number.and_then(|number| Some((number, self.agents.get_mut(number)?)))
        else {
            return;
        };
        let old = agent.facts.take();
        let new = change.after;
        let new = new.map(|row| Arc::new(AgentFacts::new(row, old.as_deref())));
        agent.facts.clone_from(&new);
        if new.is_none() {
            self.agents.release(number);
        }
        let reserved = |it: &Option<Arc<AgentFacts>>| it.as_ref().map(|it| it.reserved.clone());
        let (old, new) = (reserved(&old), reserved(&new));
        if let (Some(old), Some(new)) = (&old, &new)
            && Arc::ptr_eq(old, new)
        {
            return;
        }
        for (reserved, comes) in [(old, false), (new, true)] {
            for (role, amounts) in reserved.iter().flat_map(|it| it.iter()) {
                self.count_in_role(role, &Holding::of_reservation(*amounts), comes);
            }
        }
    }

    fn put_framework(&mut self, change: &Change<'_, FrameworkId, log::Framework>) {
        let number = match (change.before, change.after) {
            (None, _) => Some(self.frameworks.acquire(change.key.as_str())),
            _ => self.frameworks.find(change.key.as_str()),
        };
        let Some(number) = number else {
            return;
        };
        if let Some(framework) = self.frameworks.get_mut(number) {
            let facts = change.after.map(|row| Arc::new(FrameworkFacts::new(row)));
            framework.facts = facts;
        }
        if change.after.is_none() {
            self.frameworks.release(number);
        }
    }

    /// The task at this place is this one now, or none.
    fn put_task(&mut self, framework: &FrameworkId, place: Place, now: Option<&Arc<Task>>) {
        let old = match now {
            Some(row) => {
                let agent = self.agents.acquire(row.agent_id.as_str());
                let framework = self.frameworks.acquire(framework.as_str());
                let row = TaskRow::new(row, agent, framework);
                self.count_task(&row, true);
                self.tasks.insert((framework, place), row)
            }
            None => {
                let framework = self.frameworks.find(framework.as_str());
                framework.and_then(|it| self.tasks.remove(&(it, place)))
            }
        };
        if let Some(old) = old {
            self.count_task(&old, false);
            self.agents.release(old.agent);
            self.frameworks.release(old.framework);
        }
    }

    fn count_task(&mut self, task: &TaskRow, comes: bool) {
        if let Some(framework) = self.frameworks.get_mut(task.framework) {
            let count = framework.tasks.entry(task.state).or_default();
            match comes {
                true => *count += 1,
                false => *count = count.saturating_sub(1),
            }
            if *count == 0 {
                framework.tasks.remove(&task.state);
            }
        }
        let holding = Holding::of_task(&task.row);
        if holding.things > 0 {
            let role = Some(task.row.role());
            self.count((task.agent, task.framework), role, &holding, comes);
        }
    }

    /// Something is held on an agent by a framework, or no longer; it names both as long as it is there.
    fn hold(
        &mut self,
        (agent, framework): (&str, &str),
        role: Option<&str>,
        holding: &Holding,
        comes: bool,
    ) {
        if comes {
            let (agent, framework) = (
                self.agents.acquire(agent),
                self.frameworks.acquire(framework),
            );
            self.count((agent, framework), role, holding, true);
        } else if let (Some(agent), Some(framework)) =
            (self.agents.find(agent), self.frameworks.find(framework))
        {
            self.count((agent, framework), role, holding, false);
            self.agents.release(agent);
            self.frameworks.release(framework);
        }
    }

    fn count(
        &mut self,
        (agent, framework): (u32, u32),
        role: Option<&str>,
        holding: &Holding,
        comes: bool,
    ) {
        if let Some(it) = self.agents.get_mut(agent) {
            it.holding.count(holding, comes);
        }
        if let Some(it) = self.frameworks.get_mut(framework) {
            it.holding.count(holding, comes);
        }
        if let Some(role) = role {
            self.count_in_role(role, holding, comes);
        }
    }

    fn count_in_role(&mut self, role: &str, holding: &Holding, comes: bool) {
        if comes && !self.roles.contains_key(role) {
            self.roles.insert(role.into(), Holding::default());
        }
        let Some(it) = self.roles.get_mut(role) else {
            return;
        };
        it.count(holding, comes);
        if it.things == 0 {
            self.roles.remove(role);
        }
    }

    /// Takes over what an agent has told, if it is still connected.
    fn hear(&mut self, id: &AgentId, newest: Option<&Newest>, state: &ClusterState) {
        let number = self.agents.find(id.as_str());
        let Some(agent) = number.and_then(|it| self.agents.get_mut(it)) else {
            return;
        };
        let usage = newest.and_then(|it| it.usage.as_ref());
        let mut shares: BTreeMap<&FrameworkId, Figures> = BTreeMap::new();
        if let Some(usage) = usage {
            for (framework, _, task) in state.tasks_of_agent(id) {
                if let Some(used) = usage.of(task.container_id()) {
                    shares.entry(framework).or_default().add(used);
                }
            }
        }
        let shares = shares.into_iter();
        agent.shares = shares.map(|(id, sum)| (id.clone(), sum)).collect();
        agent.usage = usage.cloned();
        agent.release = newest.and_then(|it| it.release.clone());
    }
}
