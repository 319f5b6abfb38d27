//! An observation, indexed for one decision.

use crate::{
    Agent, AgentState, Amounts, NODE_ATTRIBUTE, Observation,
    node::Node,
    packing::{Request, size_of},
};
use std::{cell::RefCell, collections::BTreeMap};
use tepui_workload::{
    constraint::{AgentFields, Constraint, ConstraintTracker},
    demand::{DrainOutcome, WorkloadDemand},
};

pub(crate) type ConstraintList = [Vec<String>];

/// The agents and workloads of the cluster, which refer to each other by index.
pub(crate) struct Snapshot<'a> {
    pub observation: &'a Observation,
    /// The observed workloads, followed by the spare capacity.
    pub workloads: Vec<&'a WorkloadDemand>,
    agents_by_id: BTreeMap<&'a str, usize>,
    agents_by_node: BTreeMap<String, Vec<usize>>,
    /// The workload of each instance on each agent.
    instances: Vec<Vec<usize>>,
    /// Many workloads have the same constraints, and regular expressions are slow to compile.
    compiled: RefCell<BTreeMap<&'a ConstraintList, Result<ConstraintTracker, String>>>,
}

impl<'a> Snapshot<'a> {
    pub fn new(
        observation: &'a Observation,
        spare: &'a [WorkloadDemand],
        nodes: &BTreeMap<String, Node>,
    ) -> Snapshot<'a> {
        let agents = || observation.agents.iter().enumerate();
        let agents_by_id: BTreeMap<_, _> = agents().map(|(at, it)| (it.id.as_str(), at)).collect();
        let mut agents_by_node = BTreeMap::new();
        for (name, node) in nodes {
            let ids = node.record.agents.iter();
            let known = ids.filter_map(|id| agents_by_id.get(id.as_str()).copied());
            agents_by_node.insert(name.clone(), known.collect::<Vec<_>>());
        }
        for (index, agent) in agents() {
            if let Some(name) = agent.fields.get(NODE_ATTRIBUTE)
                && let Some(known) = agents_by_node.get_mut(name)
                && !known.contains(&index)
            {
                known.push(index);
            }
        }
        let mut instances = vec![Vec::new(); observation.agents.len()];
        for (index, workload) in observation.workloads.iter().enumerate() {
            let ids = workload.placed.iter();
            for agent in ids.filter_map(|id| agents_by_id.get(id.as_str())) {
                instances[*agent].push(index);
            }
        }
        Snapshot {
            observation,
            workloads: observation.workloads.iter().chain(spare).collect(),
            agents_by_id,
            agents_by_node,
            instances,
            compiled: RefCell::default(),
        }
    }

    pub fn agent(&self, index: usize) -> &'a Agent {
        &self.observation.agents[index]
    }

    pub fn agent_indexes(&self, node: &str) -> &[usize] {
        self.agents_by_node.get(node).map_or(&[], Vec::as_slice)
    }

    /// Returns all agents of a node, including unreachable and gone ones.
    pub fn agents_of(&self, node: &str) -> Vec<&'a Agent> {
        let indexes = self.agent_indexes(node).iter();
        indexes.map(|it| self.agent(*it)).collect()
    }

    /// Returns the indexes of a node's agents that are neither unreachable nor gone.
    pub fn reachable_agents(&self, node: &str) -> impl Iterator<Item = usize> {
        let indexes = self.agent_indexes(node).iter().copied();
        indexes.filter(|it| {
            !matches!(
                self.agent(*it).state,
                AgentState::Unreachable | AgentState::Gone
            )
        })
    }

    pub fn is_spare(&self, workload: usize) -> bool {
        workload >= self.observation.workloads.len()
    }

    /// Returns the workload of each instance on an agent that has the given drain outcome.
    pub fn instances_on(&self, agent: usize, outcome: DrainOutcome) -> impl Iterator<Item = usize> {
        let instances = self.instances[agent].iter().copied();
        instances.filter(move |it| self.workloads[*it].on_drain == outcome)
    }

    /// Returns whether an agent runs anything other than instances with the given drain outcomes.
    pub fn runs_more_than(&self, agent: usize, outcomes: &[DrainOutcome]) -> bool {
        let mut known = Amounts::ZERO;
        for workload in self.instances[agent].iter().map(|it| self.workloads[*it]) {
            if !outcomes.contains(&workload.on_drain) {
                return true;
            }
            known = known + size_of(workload);
        }
        !known.covers(self.agent(agent).allocated)
    }

    pub fn is_remote(&self, fields: &AgentFields) -> bool {
        let regions = self
            .observation
            .region
            .as_deref()
            .zip(fields.region.as_deref());
        regions.is_some_and(|(local, region)| local != region)
    }

    /// Returns the constraints with no instance placed, or why they are invalid.
    pub fn compile(&self, constraints: &'a ConstraintList) -> Result<ConstraintTracker, String> {
        let mut compiled = self.compiled.borrow_mut();
        let tracker = compiled.entry(constraints).or_insert_with(|| {
            let parsed: Result<Vec<_>, _> =
                constraints.iter().map(|it| Constraint::parse(it)).collect();
            let tracker = parsed.and_then(|it| ConstraintTracker::new(&it));
            tracker.map_err(|error| format!("invalid constraint: {error}"))
        });
        tracker.clone()
    }

    /// Returns the request of a workload, with its placed instances counted by its constraints.
    pub fn request(&self, workload: usize) -> Result<Request<'a>, String> {
        let workload = self.workloads[workload];
        let mut request = Request::new(workload, self.compile(&workload.constraints)?);
        if !workload.constraints.is_empty() {
            let ids = workload.placed.iter();
            for agent in ids.filter_map(|id| self.agents_by_id.get(id.as_str())) {
                request.constraints.add(&self.agent(*agent).fields);
            }
        }
        Ok(request)
    }
}
