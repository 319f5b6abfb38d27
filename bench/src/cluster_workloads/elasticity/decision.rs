//! The part `decision`: times single steps of the autoscaler's state machine in a large cluster.

use super::{day::task_size, model};
use crate::harness::{
    measurement::{Measurement, time_call},
    random::WorkloadRng,
};
use anyhow::{Result, bail, ensure};
use std::{collections::BTreeMap, time::Duration};
use tepui_autoscaler_machine::{
    Action, Amounts, Autoscaler, Config, Input, Observation, POOL_ATTRIBUTE, Pool,
};
use tepui_framework_machine::{RecordWrite, StoredRecord};
use tepui_workload::demand::{DrainOutcome, WorkloadDemand};

pub(super) const SLOWEST: &str = "decision, slowest case";
const BASELINE: &str = "bare first-fit packing of as many tasks";

const OTHER_POOL: &str = "batch";
const TASKS_PER_NODE: usize = 10;
/// The number of observations, a minute apart, after which the autoscaler must have acted.
const MAX_OBSERVATIONS: u64 = 30;

pub(super) fn run(measure: &mut Measurement) -> Result<()> {
    let count = measure.number("nodes") as usize;
    let (nodes, records) = create_nodes(count)?;
    let random = &mut measure.random(2);
    let tasks = count * TASKS_PER_NODE;
    let cases = [
        ("distinct workloads", distinct(&nodes, random)),
        ("constraints", constrained(&nodes, random)),
        ("fragmented nodes", fragmented(&nodes, random)),
        ("another pool", for_another_pool(&nodes, random)),
        ("consolidation", underused(&nodes, random)),
    ];
    measure.begin_phase("timing decisions", measure.repeats);
    for _ in 0..measure.repeats {
        let mut slowest = Duration::ZERO;
        for (name, observation) in &cases {
            let mut config = config(model::pool((count + tasks) as u32));
            config.pools.push(Pool {
                name: OTHER_POOL.to_owned(),
                ..model::pool(tasks as u32)
            });
            let autoscaler = Autoscaler::recover(config, records.clone(), model::at(0), 1)?;
            let Some(time) = slowest_step(autoscaler, &nodes, observation) else {
                bail!("the autoscaler did not act in the case {name:?}");
            };
            measure.record_duration(&format!("decision, {name}"), time);
            slowest = slowest.max(time);
        }
        measure.record_duration(SLOWEST, slowest);
        let sizes = (0..tasks).map(|_| task_size(random)).collect();
        let (cost, _) = time_call(|| model::first_fit_decreasing(sizes));
        measure.record_duration(BASELINE, cost.time);
        measure.mark_as_baseline(BASELINE);
        ensure!(measure.finish_step(), "interrupted");
    }
    Ok(())
}

fn config(pool: Pool) -> Config {
    Config {
        pools: vec![pool],
        ..Config::default()
    }
}

/// Lets an autoscaler create nodes, and returns their names and its records once all are running.
fn create_nodes(count: usize) -> Result<(Vec<String>, Vec<StoredRecord>)> {
    let pool = Pool {
        min: count as u32,
        parallelism: count as u32,
        ..model::pool(count as u32)
    };
    let mut autoscaler = Autoscaler::recover(config(pool), Vec::new(), model::at(0), 1)?;
    let (mut nodes, mut records) = (Vec::new(), BTreeMap::new());
    for second in 0..10 {
        let mut inputs = vec![Input::Observed(empty_cluster(&nodes))];
        while let Some(input) = inputs.pop() {
            let output = autoscaler.step(model::at(second), input);
            for write in output.writes {
                match write {
                    RecordWrite::Put(it) => records.insert(it.name.clone(), it),
                    RecordWrite::Remove(name) => records.remove(&name),
                };
            }
            for action in output.actions {
                if let Action::Create { node, .. } = &action {
                    nodes.push(node.clone());
                }
                inputs.extend(respond(action, &nodes));
            }
        }
    }
    let created = nodes.len();
    ensure!(created == count, "{created} of {count} nodes were created");
    Ok((nodes, records.into_values().collect()))
}

/// Returns the provider's response to a list or create call.
fn respond(action: Action, nodes: &[String]) -> Option<Input> {
    match action {
        Action::List { pool } => {
            let listed = nodes.iter().filter(|it| it.starts_with(&pool));
            let result = Ok(listed.cloned().collect());
            Some(Input::Listed { pool, result })
        }
        Action::Create { node, .. } => Some(Input::Created {
            node,
            result: Ok(()),
        }),
        _ => None,
    }
}

/// Repeats an observation until the autoscaler creates a node for its pending tasks or, if there
/// are none, drains a node. Returns the time of the slowest step, or `None` if neither happens.
fn slowest_step(
    mut autoscaler: Autoscaler,
    nodes: &[String],
    observation: &Observation,
) -> Option<Duration> {
    let has_pending = observation.workloads.iter().any(|it| it.pending > 0);
    let mut slowest = Duration::ZERO;
    for minute in 1..=MAX_OBSERVATIONS {
        let (now, input) = (model::at(minute * 60), Input::Observed(observation.clone()));
        let (cost, output) = time_call(|| autoscaler.step(now, input));
        slowest = slowest.max(cost.time);
        for action in output.actions {
            match action {
                Action::Create { .. } if has_pending => return Some(slowest),
                Action::Drain { .. } if !has_pending => return Some(slowest),
                _ => drop(respond(action, nodes).map(|it| autoscaler.step(now, it))),
            }
        }
    }
    None
}

fn empty_cluster(nodes: &[String]) -> Observation {
    Observation {
        agents: nodes.iter().map(|it| model::agent(it)).collect(),
        ..Observation::default()
    }
}

/// Returns a size between a half and one and a half times `cpus`, with about 4 GB a CPU. Hardly any
/// two are equal, so the autoscaler cannot merge them.
fn size_around(cpus: f64, random: &mut WorkloadRng) -> Amounts {
    let mut vary = |mean: f64| mean * (0.5 + random.unit_interval());
    Amounts::new(vary(cpus), vary(cpus * 4096.0), 0.0, 0.0)
}

/// Returns a cluster with services of 10 instances of about `cpus`, as many as the nodes. Each
/// instance is on the first node with room after a random one.
fn populated_cluster(nodes: &[String], cpus: f64, random: &mut WorkloadRng) -> Observation {
    let mut cluster = empty_cluster(nodes);
    for index in 0..nodes.len() {
        let size = size_around(cpus, random);
        let mut service = model::workload(format!("/placed-{index}"), size, DrainOutcome::Moves);
        for _ in 0..TASKS_PER_NODE {
            let start = random.below(nodes.len() as u64) as usize;
            let (before, after) = cluster.agents.split_at_mut(start);
            let mut agents = after.iter_mut().chain(before);
            if let Some(agent) = agents.find(|it| it.free.unreserved.covers(size)) {
                model::set_allocated(agent, agent.allocated + size);
                service.placed.push(agent.id.clone());
            }
        }
        cluster.workloads.push(service);
    }
    cluster
}

/// Adds pending tasks of about `cpus`, each a workload of its own.
fn add_distinct_tasks(cluster: &mut Observation, cpus: f64, random: &mut WorkloadRng) {
    for index in 0..cluster.agents.len() * TASKS_PER_NODE {
        let size = size_around(cpus, random);
        cluster.workloads.push(WorkloadDemand {
            pending: 1,
            ..model::workload(format!("job-{index}"), size, DrainOutcome::Finishes)
        });
    }
}

/// Empty nodes, which about half of the pending tasks fit on.
fn distinct(nodes: &[String], random: &mut WorkloadRng) -> Observation {
    let mut cluster = empty_cluster(nodes);
    add_distinct_tasks(&mut cluster, 3.0, random);
    cluster
}

/// Half-full nodes, and 100 pending services with `UNIQUE` and `GROUP_BY` constraints.
fn constrained(nodes: &[String], random: &mut WorkloadRng) -> Observation {
    let mut cluster = populated_cluster(nodes, 0.8, random);
    for index in 0..100 {
        let operator = ["UNIQUE", "GROUP_BY"][index % 2];
        let size = size_around(2.0, random);
        cluster.workloads.push(WorkloadDemand {
            pending: (nodes.len() * TASKS_PER_NODE / 100) as u32,
            constraints: vec![vec!["hostname".to_owned(), operator.to_owned()]],
            ..model::workload(format!("/pending-{index}"), size, DrainOutcome::Moves)
        });
    }
    cluster
}

/// Nearly full nodes, whose gaps only a few of the pending tasks fit in.
fn fragmented(nodes: &[String], random: &mut WorkloadRng) -> Observation {
    let mut cluster = populated_cluster(nodes, 1.45, random);
    add_distinct_tasks(&mut cluster, 1.6, random);
    cluster
}

/// Empty nodes, which the pending tasks are constrained not to use.
fn for_another_pool(nodes: &[String], random: &mut WorkloadRng) -> Observation {
    let mut cluster = empty_cluster(nodes);
    add_distinct_tasks(&mut cluster, 1.6, random);
    let constraint = [POOL_ATTRIBUTE, "IS", OTHER_POOL].map(str::to_owned);
    for workload in &mut cluster.workloads {
        workload.constraints.push(constraint.to_vec());
    }
    cluster
}

/// Half-full nodes and no pending tasks.
fn underused(nodes: &[String], random: &mut WorkloadRng) -> Observation {
    populated_cluster(nodes, 0.8, random)
}
