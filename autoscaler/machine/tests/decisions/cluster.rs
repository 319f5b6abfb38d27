//! A cluster that obeys the autoscaler at once. Tasks are placed only by the tests.

use std::{collections::BTreeMap, time::Duration};
use tepui_autoscaler_machine::*;
use tepui_framework_machine::{Instant, Now, RecordWrite, StoredRecord, Timestamp};
use tepui_workload::{
    constraint::AgentFields,
    demand::{DrainOutcome, WorkloadDemand},
};

pub const MINUTE: u64 = 60;

pub fn pool(name: &str, cpus: f64, max: u32) -> Pool {
    let resources = Capacity {
        unreserved: Amounts::new(cpus, 4096.0, 0.0, 0.0),
        reserved: Vec::new(),
        ports: vec![(31000, 31009)],
    };
    Pool::new(name, resources, max)
}

pub fn workload(name: &str, cpus: f64, pending: u32) -> WorkloadDemand {
    WorkloadDemand {
        name: name.to_owned(),
        cpus,
        mem: 64.0,
        pending,
        on_drain: DrainOutcome::Moves,
        ..WorkloadDemand::default()
    }
}

pub fn constraint(text: &str) -> Vec<Vec<String>> {
    vec![text.split(' ').map(str::to_owned).collect()]
}

pub struct Cluster {
    pub config: Config,
    pub autoscaler: Autoscaler,
    pub records: BTreeMap<String, StoredRecord>,
    /// An agent's ID is its node's name.
    pub agents: Vec<Agent>,
    pub workloads: Vec<WorkloadDemand>,
    pub quotas: Vec<Quota>,
    /// The provider's nodes, with their pools.
    pub nodes: BTreeMap<String, String>,
    pub nodes_join: bool,
    pub create_error: Option<String>,
    pub list_result: Option<Result<Vec<String>, String>>,
    /// The names that were passed to the provider's `create`.
    pub created: Vec<String>,
    pub events: Vec<Event>,
    seconds: u64,
}

impl Cluster {
    pub fn new(pools: Vec<Pool>) -> Cluster {
        let spare = Vec::new();
        Cluster::with_config(Config { pools, spare })
    }

    pub fn with_config(config: Config) -> Cluster {
        Cluster {
            autoscaler: Autoscaler::recover(config.clone(), Vec::new(), at(0), 0).unwrap(),
            config,
            records: BTreeMap::new(),
            agents: Vec::new(),
            workloads: Vec::new(),
            quotas: Vec::new(),
            nodes: BTreeMap::new(),
            nodes_join: true,
            create_error: None,
            list_result: None,
            created: Vec::new(),
            events: Vec::new(),
            seconds: 0,
        }
    }

    /// Returns a cluster with `count` running nodes of 4 CPUs and no work.
    pub fn with_nodes(count: u32) -> Cluster {
        let mut cluster = Cluster::new(vec![pool("p", 4.0, 10)]);
        cluster.workloads = vec![workload("big", 4.0, count)];
        cluster.run(5);
        cluster.workloads.clear();
        assert_eq!(cluster.agents.len(), count as usize);
        cluster
    }

    pub fn restart(&mut self) {
        self.seconds += 1;
        let (records, now) = (self.records.values().cloned().collect(), at(self.seconds));
        self.autoscaler =
            Autoscaler::recover(self.config.clone(), records, now, self.seconds).unwrap();
    }

    /// Adds a workload that runs on the agents with the given indexes.
    pub fn place(&mut self, mut workload: WorkloadDemand, agents: &[usize]) {
        workload.placed = agents
            .iter()
            .map(|it| self.agents[*it].id.clone())
            .collect();
        self.workloads.push(workload);
    }

    pub fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let actions = self.observe();
            actions.into_iter().for_each(|it| self.perform(it));
        }
    }

    /// Makes one decision and stores its writes, without performing its actions.
    pub fn observe(&mut self) -> Vec<Action> {
        self.seconds += 1;
        for agent in &mut self.agents {
            let is_draining = agent.state == AgentState::Draining;
            let mut allocated = Amounts::ZERO;
            for it in &mut self.workloads {
                if is_draining && it.on_drain == DrainOutcome::Daemon {
                    it.placed.retain(|id| *id != agent.id);
                }
                let instances = it.placed.iter().filter(|id| **id == agent.id);
                let size = Amounts::new(it.cpus, it.mem, it.disk, it.gpus);
                allocated = allocated + instances.map(|_| size).sum();
            }
            if agent.free.reserved.is_empty() {
                agent.free.unreserved = agent.total - allocated;
            }
            agent.allocated = allocated;
            if is_draining && allocated == Amounts::ZERO {
                agent.state = AgentState::Drained;
            }
        }
        self.step(Input::Observed(Observation {
            agents: self.agents.clone(),
            region: Some("home".to_owned()),
            quotas: self.quotas.clone(),
            workloads: self.workloads.clone(),
            warnings: Vec::new(),
        }))
    }

    fn step(&mut self, input: Input) -> Vec<Action> {
        let output = self.autoscaler.step(at(self.seconds), input);
        for write in output.writes {
            match write {
                RecordWrite::Put(it) => self.records.insert(it.name.clone(), it),
                RecordWrite::Remove(name) => self.records.remove(&name),
            };
        }
        self.events.extend(output.events);
        output.actions
    }

    pub fn perform(&mut self, action: Action) {
        let mut set_state = |id: String, state| {
            self.agents.iter_mut().find(|it| it.id == id).unwrap().state = state;
        };
        let input = match action {
            Action::Drain { agent } => return set_state(agent, AgentState::Draining),
            Action::Reactivate { agent } => return set_state(agent, AgentState::Active),
            Action::MarkGone { agent } => {
                // The host would start a new agent, which could get tasks while it is deleted.
                let is_up = self.nodes.contains_key(&agent);
                let agent = self.agents.iter_mut().find(|it| it.id == agent).unwrap();
                assert!(!is_up || agent.state == AgentState::Unreachable);
                agent.state = AgentState::Gone;
                return;
            }
            Action::List { pool } => {
                let nodes = self.nodes.iter().filter(|it| *it.1 == pool);
                let names = nodes.map(|it| it.0.clone()).collect();
                let result = self.list_result.clone().unwrap_or(Ok(names));
                Input::Listed { pool, result }
            }
            Action::Create { pool, node } => {
                assert!(!self.created.contains(&node));
                self.created.push(node.clone());
                let result = self.create_error.clone().map_or(Ok(()), Err);
                if result.is_ok() {
                    self.nodes.insert(node.clone(), pool.clone());
                }
                if result.is_ok() && self.nodes_join {
                    self.join(&pool, &node);
                }
                Input::Created { node, result }
            }
            Action::Delete { node, .. } => {
                for agent in self.agents.iter_mut().filter(|it| it.id == node) {
                    if agent.state != AgentState::Gone {
                        assert_eq!(agent.allocated, Amounts::ZERO);
                        assert_ne!(agent.state, AgentState::Active);
                        agent.state = AgentState::Disconnected;
                    }
                }
                self.nodes.remove(&node);
                Input::Deleted {
                    node,
                    result: Ok(()),
                }
            }
        };
        assert_eq!(self.step(input), []);
    }

    pub fn join(&mut self, pool: &str, node: &str) {
        let pool = self.config.pools.iter().find(|it| it.name == pool).unwrap();
        let mut fields = AgentFields {
            hostname: node.into(),
            ..pool.fields.clone()
        };
        fields
            .attributes
            .insert(NODE_ATTRIBUTE.to_owned(), node.to_owned());
        fields
            .attributes
            .insert(POOL_ATTRIBUTE.to_owned(), pool.name.clone());
        self.agents.push(Agent {
            id: node.to_owned(),
            fields,
            total: pool.resources.sum(),
            free: pool.resources.clone(),
            ..Agent::default()
        });
    }

    pub fn count(&self, pool: &str) -> usize {
        self.nodes.values().filter(|it| *it == pool).count()
    }

    pub fn states(&self) -> Vec<AgentState> {
        self.agents.iter().map(|it| it.state).collect()
    }

    pub fn texts(&self, kind: EventKind) -> Vec<&str> {
        let events = self.events.iter().filter(|it| it.kind == kind);
        events.map(|it| it.text.as_str()).collect()
    }

    /// Returns why no node is requested for the first workload that lacks one.
    pub fn unmet_reason(&self) -> String {
        let mut demand = self.autoscaler.status().demand.into_iter();
        demand.find_map(|it| it.reason).unwrap_or_default()
    }
}

pub fn at(seconds: u64) -> Now {
    let elapsed = Duration::from_secs(seconds);
    Now {
        monotonic: Instant::ZERO + elapsed,
        wall: Timestamp(1_800_000_000_000).after(elapsed),
    }
}
