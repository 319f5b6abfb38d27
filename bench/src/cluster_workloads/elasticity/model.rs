//! A model of a cluster that replays demand through the autoscaler's state machine in virtual time,
//! and the packing that it is compared with. It depends only on the state machine crates.
//!
//! A pending task goes to a random active agent with room, as with offers. A drain starts each
//! service instance elsewhere before it stops it, and lets job runs finish. Times are in seconds.

use std::collections::{BTreeMap, VecDeque};
use tepui_autoscaler_machine::{
    Action, Agent, AgentState, Amounts, Autoscaler, Capacity, Config, Input, NODE_ATTRIBUTE,
    Observation, POOL_ATTRIBUTE, Pool,
};
use tepui_framework_machine::{Instant, Now, Timestamp};
use tepui_workload::{
    constraint::AgentFields,
    demand::{DrainOutcome, WorkloadDemand},
    placement::{Candidate, Placement, Scorer},
    room::Room,
};

/// The interval of offers and observations.
const TICK: u64 = 5;
/// The time from the provider call until the node's agent registers.
const BOOT_TIME: u64 = 90;

/// The demand to replay.
pub(super) struct Demand {
    /// The length of the measured period. Services are deleted at its end.
    pub(super) minutes: u64,
    pub(super) services: Vec<Service>,
    /// In the order of submission.
    pub(super) jobs: Vec<Job>,
}

pub(super) struct Service {
    pub(super) size: Amounts,
    /// The number of instances in each minute.
    pub(super) instances: Vec<usize>,
}

/// Runs of one size that are submitted together.
pub(super) struct Job {
    pub(super) submit: u64,
    pub(super) size: Amounts,
    pub(super) durations: Vec<u64>,
}

/// Returns the resources of every node.
pub(super) fn node_size() -> Amounts {
    Amounts::new(16.0, 65_536.0, 0.0, 0.0)
}

/// Returns a pool with the default settings.
pub(super) fn pool(max: u32) -> Pool {
    let resources = Capacity {
        unreserved: node_size(),
        ..Capacity::default()
    };
    Pool::new("workers", resources, max)
}

/// Returns the active and empty agent of a node. Its ID and hostname are the node's name.
pub(super) fn agent(node: &str) -> Agent {
    let pool = pool(0);
    let attributes = [(NODE_ATTRIBUTE, node), (POOL_ATTRIBUTE, &pool.name)];
    let attributes = attributes.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Agent {
        id: node.to_owned(),
        fields: AgentFields {
            hostname: node.into(),
            attributes: attributes.into(),
            ..AgentFields::default()
        },
        total: node_size(),
        free: pool.resources,
        ..Agent::default()
    }
}

pub(super) fn set_allocated(agent: &mut Agent, allocated: Amounts) {
    agent.allocated = allocated;
    agent.free.unreserved = agent.total - allocated;
}

/// Returns a workload without instances.
pub(super) fn workload(name: String, size: Amounts, on_drain: DrainOutcome) -> WorkloadDemand {
    let [cpus, mem, ..] = size.to_array();
    WorkloadDemand {
        name,
        cpus,
        mem,
        on_drain,
        ..WorkloadDemand::default()
    }
}

pub(super) fn at(seconds: u64) -> Now {
    Now {
        monotonic: Instant(seconds * 1_000_000_000),
        wall: Timestamp((1_800_000_000 + seconds as i64) * 1_000),
    }
}

/// Returns the number of nodes that first-fit-decreasing packing needs. Tasks are ordered by their
/// larger share of a node's CPUs and memory.
pub(super) fn first_fit_decreasing(mut tasks: Vec<Amounts>) -> usize {
    let [node_cpus, node_mem, ..] = node_size().to_array();
    tasks.sort_by_cached_key(|it| {
        let [cpus, mem, ..] = it.to_array();
        let (cpus, mem) = (cpus / node_cpus, mem / node_mem);
        // The bits of positive floats are ordered like their values.
        std::cmp::Reverse([cpus.max(mem), cpus.min(mem)].map(f64::to_bits))
    });
    let mut free: Vec<Amounts> = Vec::new();
    for task in tasks {
        match free.iter_mut().find(|it| it.covers(task)) {
            Some(room) => *room = *room - task,
            None => free.push(node_size() - task),
        }
    }
    free.len()
}

/// Returns the number of nodes that hold the tasks' total resources, which no packing can beat.
pub(super) fn perfect_packing(tasks: Vec<Amounts>) -> usize {
    let [node_cpus, node_mem, ..] = node_size().to_array();
    let [cpus, mem, ..] = tasks.into_iter().sum::<Amounts>().to_array();
    (cpus / node_cpus).max(mem / node_mem).ceil() as usize
}

/// Returns the number of nodes that tasks need.
pub(super) type Packing = fn(Vec<Amounts>) -> usize;

/// Returns the node hours if each minute's demand were packed anew, no task waited, and each node
/// were kept for `idle_minutes` after it was last needed.
pub(super) fn baseline_hours(demand: &Demand, pack: Packing, idle_minutes: usize) -> f64 {
    let nodes_at = |minute: u64| {
        let mut tasks = Vec::new();
        for it in &demand.services {
            tasks.extend(std::iter::repeat_n(it.size, it.instances[minute as usize]));
        }
        for job in demand.jobs.iter().take_while(|it| it.submit <= minute * 60) {
            let ends = job.durations.iter().map(|it| job.submit + it);
            tasks.extend(ends.filter(|it| *it > minute * 60).map(|_| job.size));
        }
        pack(tasks)
    };
    let needed: Vec<usize> = (0..demand.minutes).map(nodes_at).collect();
    let kept = |minute: usize| {
        let recent = &needed[minute.saturating_sub(idle_minutes)..=minute];
        recent.iter().max()
    };
    (0..needed.len()).filter_map(kept).sum::<usize>() as f64 / 60.0
}

/// What a replay cost. All but `waits` and `runs_finished` cover only the measured period.
#[derive(Clone, Debug, Default)]
pub(super) struct Totals {
    /// Node hours from creation to deletion, by what the node was doing.
    pub(super) hours: BTreeMap<&'static str, f64>,
    pub(super) peak_nodes: usize,
    pub(super) nodes_created: u64,
    pub(super) drains_canceled: u64,
    pub(super) instances_moved: u64,
    pub(super) runs_finished: usize,
    /// The time that each job run was pending.
    pub(super) waits: Vec<u64>,
}

struct Node {
    agent: Agent,
    joins_at: u64,
}

/// A job with pending or running runs.
struct ActiveJob {
    index: usize,
    /// The durations of the pending runs.
    pending: Vec<u64>,
    /// The node and the end of each running run.
    running: Vec<(usize, u64)>,
}

/// A replay in progress.
pub(super) struct Replay<'a> {
    demand: &'a Demand,
    autoscaler: Autoscaler,
    now: u64,
    /// The nodes that exist, by the order of their creation.
    nodes: BTreeMap<usize, Node>,
    /// The nodes of each service's instances, oldest instance first.
    instances: Vec<Vec<usize>>,
    jobs: Vec<ActiveJob>,
    jobs_submitted: usize,
    totals: Totals,
}

impl<'a> Replay<'a> {
    pub(super) fn new(demand: &'a Demand, pool: Pool) -> Result<Replay<'a>, String> {
        let config = Config {
            pools: vec![pool],
            ..Config::default()
        };
        let autoscaler = Autoscaler::recover(config, Vec::new(), at(0), 1);
        Ok(Replay {
            demand,
            autoscaler: autoscaler.map_err(|it| it.to_string())?,
            now: 0,
            nodes: BTreeMap::new(),
            instances: vec![Vec::new(); demand.services.len()],
            jobs: Vec::new(),
            jobs_submitted: 0,
            totals: Totals::default(),
        })
    }

    /// Returns whether the period is over, all runs have finished and all nodes are deleted.
    pub(super) fn is_done(&self) -> bool {
        !self.is_measuring()
            && self.jobs_submitted == self.demand.jobs.len()
            && self.jobs.is_empty()
            && self.nodes.is_empty()
    }

    pub(super) fn into_totals(self) -> Totals {
        self.totals
    }

    /// Advances by a minute.
    ///
    /// # Errors
    /// Fails if the autoscaler removes a node that has tasks.
    pub(super) fn run_minute(&mut self) -> Result<(), String> {
        for _ in 0..60 / TICK {
            self.stop_tasks();
            self.launch_tasks();
            let mut inputs = VecDeque::from([Input::Observed(self.observe())]);
            while let Some(input) = inputs.pop_front() {
                for action in self.autoscaler.step(at(self.now), input).actions {
                    inputs.extend(self.perform(action)?);
                }
            }
            self.count_hours();
            self.now += TICK;
        }
        Ok(())
    }

    fn is_measuring(&self) -> bool {
        self.now < self.demand.minutes * 60
    }

    fn wanted(&self, service: usize) -> usize {
        let instances = &self.demand.services[service].instances;
        instances.get(self.now as usize / 60).map_or(0, |it| *it)
    }

    fn is_active(&self, node: usize) -> bool {
        self.nodes[&node].agent.state == AgentState::Active
    }

    /// Returns the instances to launch, including replacements for those on draining nodes.
    fn missing(&self, service: usize) -> usize {
        let instances = self.instances[service].iter();
        let staying = instances.filter(|it| self.is_active(**it)).count();
        self.wanted(service).saturating_sub(staying)
    }

    fn stop_tasks(&mut self) {
        let mut stopped = Vec::new();
        for (index, service) in self.demand.services.iter().enumerate() {
            while self.instances[index].len() > self.wanted(index) {
                let instances = &self.instances[index];
                let draining = instances.iter().position(|it| !self.is_active(*it));
                self.totals.instances_moved += u64::from(draining.is_some() && self.is_measuring());
                let victim = draining.unwrap_or(instances.len() - 1);
                stopped.push((self.instances[index].remove(victim), service.size));
            }
        }
        for job in &mut self.jobs {
            for (node, _) in job.running.extract_if(.., |it| it.1 <= self.now) {
                stopped.push((node, self.demand.jobs[job.index].size));
                self.totals.runs_finished += 1;
            }
        }
        self.jobs
            .retain(|it| !it.pending.is_empty() || !it.running.is_empty());
        for (node, size) in stopped {
            if let Some(Node { agent, .. }) = self.nodes.get_mut(&node) {
                set_allocated(agent, agent.allocated - size);
            }
        }
        for Node { agent, .. } in self.nodes.values_mut() {
            if agent.state == AgentState::Draining && agent.allocated == Amounts::ZERO {
                agent.state = AgentState::Drained;
            }
        }
    }

    fn launch_tasks(&mut self) {
        for (index, service) in self.demand.services.iter().enumerate() {
            for _ in 0..self.missing(index) {
                let node = self.place(service.size, Some(index));
                self.instances[index].extend(node);
            }
        }
        let unsubmitted = &self.demand.jobs[self.jobs_submitted..];
        for job in unsubmitted.iter().take_while(|it| it.submit <= self.now) {
            self.jobs.push(ActiveJob {
                index: self.jobs_submitted,
                pending: job.durations.clone(),
                running: Vec::new(),
            });
            self.jobs_submitted += 1;
        }
        let mut jobs = std::mem::take(&mut self.jobs);
        for active in &mut jobs {
            let job = &self.demand.jobs[active.index];
            while let Some(&duration) = active.pending.last()
                && let Some(node) = self.place(job.size, None)
            {
                active.pending.pop();
                active.running.push((node, self.now + duration));
                let first_offer = job.submit.next_multiple_of(TICK);
                self.totals.waits.push(self.now - first_offer);
            }
        }
        self.jobs = jobs;
    }

    /// Allocates `size` on the active agent that the schedulers would choose, and returns its node.
    fn place(&mut self, size: Amounts, service: Option<usize>) -> Option<usize> {
        let fits = |it: &Node| {
            it.joins_at <= self.now
                && it.agent.state == AgentState::Active
                && it.agent.free.unreserved.covers(size)
        };
        let siblings = service.map_or(&[][..], |it| &self.instances[it]);
        let fitting = self.nodes.iter_mut().filter(|it| fits(it.1));
        let (key, Node { agent, .. }) = fitting.min_by_key(|(key, node)| {
            let agent = Candidate {
                free: Room::new(node.agent.free.unreserved.to_array()),
                replicas: siblings.iter().map(|it| u32::from(it == *key)).sum(),
                tasks: 0,
            };
            Scorer::default().score(Room::new(size.to_array()), agent, Placement::Pack)
        })?;
        set_allocated(agent, agent.allocated + size);
        Some(*key)
    }

    fn observe(&self) -> Observation {
        let id = |node: &usize| self.nodes[node].agent.id.clone();
        let services = self.demand.services.iter().enumerate();
        let services = services.map(|(index, it)| WorkloadDemand {
            pending: self.missing(index) as u32,
            placed: self.instances[index].iter().map(id).collect(),
            ..workload(format!("/service-{index}"), it.size, DrainOutcome::Moves)
        });
        let jobs = self.jobs.iter().map(|it| {
            let size = self.demand.jobs[it.index].size;
            WorkloadDemand {
                pending: it.pending.len() as u32,
                placed: it.running.iter().map(|it| id(&it.0)).collect(),
                ..workload(format!("job-{}", it.index), size, DrainOutcome::Finishes)
            }
        });
        let joined = self.nodes.values().filter(|it| it.joins_at <= self.now);
        Observation {
            agents: joined.map(|it| it.agent.clone()).collect(),
            workloads: services.chain(jobs).collect(),
            ..Observation::default()
        }
    }

    /// Plays the provider and the masters, and returns the provider's response.
    fn perform(&mut self, action: Action) -> Result<Option<Input>, String> {
        let counted = u64::from(self.is_measuring());
        let (id, state) = match action {
            Action::List { pool } => {
                let result = Ok(self.nodes.values().map(|it| it.agent.id.clone()).collect());
                return Ok(Some(Input::Listed { pool, result }));
            }
            Action::Create { node, .. } => {
                let key = self.nodes.last_key_value().map_or(0, |it| it.0 + 1);
                let (agent, joins_at) = (agent(&node), self.now + BOOT_TIME);
                self.nodes.insert(key, Node { agent, joins_at });
                self.totals.nodes_created += counted;
                let result = Ok(());
                return Ok(Some(Input::Created { node, result }));
            }
            Action::Delete { node, .. } => {
                let mut deleted = self.nodes.extract_if(.., |_, it| it.agent.id == node);
                if deleted.any(|it| it.1.agent.allocated != Amounts::ZERO) {
                    return Err(format!("the autoscaler deleted {node}, which had tasks"));
                }
                let result = Ok(());
                return Ok(Some(Input::Deleted { node, result }));
            }
            Action::Drain { agent } => (agent, AgentState::Draining),
            Action::Reactivate { agent } => {
                self.totals.drains_canceled += counted;
                (agent, AgentState::Active)
            }
            Action::MarkGone { agent } => (agent, AgentState::Gone),
        };
        if let Some(node) = self.nodes.values_mut().find(|it| it.agent.id == id) {
            node.agent.state = state;
        }
        Ok(None)
    }

    fn count_hours(&mut self) {
        if !self.is_measuring() {
            return;
        }
        self.totals.peak_nodes = self.totals.peak_nodes.max(self.nodes.len());
        for Node { agent, joins_at } in self.nodes.values() {
            let activity = match agent.state {
                _ if *joins_at > self.now => "booting",
                AgentState::Active if agent.allocated == Amounts::ZERO => "idle",
                AgentState::Active => "in use",
                _ => "draining",
            };
            *self.totals.hours.entry(activity).or_default() += TICK as f64 / 3600.0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size(cpus: f64, gigabytes: f64) -> Amounts {
        Amounts::new(cpus, gigabytes * 1024.0, 0.0, 0.0)
    }

    #[test]
    fn packing_places_large_tasks_first_and_respects_memory() {
        // In the given order, first fit would need three nodes.
        let tasks = [6.0, 6.0, 10.0, 10.0].map(|it| size(it, 1.0));
        assert_eq!(first_fit_decreasing(tasks.to_vec()), 2);
        assert_eq!(first_fit_decreasing(vec![size(1.0, 40.0); 3]), 3);
        assert_eq!(perfect_packing(vec![size(1.0, 40.0); 3]), 2);
    }

    #[test]
    fn baseline_keeps_nodes_for_the_idle_time() {
        let demand = Demand {
            minutes: 8,
            services: vec![Service {
                size: size(10.0, 1.0),
                instances: vec![1, 2, 1, 1, 1, 1, 0, 0],
            }],
            // Three runs in minute 1, and one of them in minute 2.
            jobs: vec![Job {
                submit: 30,
                size: size(6.0, 1.0),
                durations: vec![60, 90, 100],
            }],
        };
        let node_minutes =
            |idle| (baseline_hours(&demand, first_fit_decreasing, idle) * 60.0).round() as u64;
        assert_eq!(node_minutes(0), 1 + 3 + 1 + 1 + 1 + 1);
        assert_eq!(node_minutes(2), 1 + 3 + 3 + 3 + 1 + 1 + 1 + 1);
    }
}
