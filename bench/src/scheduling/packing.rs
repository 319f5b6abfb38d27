//! How full a cluster gets before a task waits, under Tepui and best fit. Tasks arrive one at a time
//! and never end, until they have asked for all CPUs or all GPUs.

use super::{Figures, world::World};
use crate::harness::random::WorkloadRng;
use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use std::collections::BTreeSet;
use tepui_workload::room::Room;

/// Indices into [`Room::amounts`].
const CPUS: usize = 0;
const GPUS: usize = 3;
/// The tasks of one order end here, even if they have not asked for everything.
const MAX_TASKS: usize = 1_000_000;

/// Reads the sizes in a CSV file.
pub(super) fn parse(text: &str, gpu_column: &str) -> Result<Vec<Room>> {
    let mut lines = text.lines().zip(1..).filter(|it| !it.0.trim().is_empty());
    let (header, _) = lines.next().context("expected a CSV file with a header")?;
    let sizes = lines.map(|(line, number)| {
        let amount = |name| {
            let cell = header
                .split(',')
                .zip(line.split(','))
                .find(|it| it.0.trim() == name);
            let amount = cell.and_then(|it| it.1.trim().parse::<u32>().ok());
            amount.map(f64::from).with_context(|| {
                format!("line {number}: expected a whole number in the column {name}")
            })
        };
        Ok(Room::new([
            amount("cpu_milli")?.max(1.0) / 1000.0,
            amount("memory_mib")?.max(32.0),
            0.0,
            amount(gpu_column)?,
        ]))
    });
    let sizes: Vec<Room> = sizes.collect::<Result<_>>()?;
    ensure!(
        !sizes.is_empty(),
        "expected at least one line below the header"
    );
    Ok(sizes)
}

fn total(sizes: &[Room]) -> [f64; 4] {
    sizes
        .iter()
        .fold(Room::default(), |sum, it| sum + *it)
        .amounts()
}

/// Returns each task's node.
fn tepui(nodes: &[Room], tasks: &[Room]) -> Result<Vec<Option<usize>>> {
    let (mut world, mut places) = (World::new(nodes)?, Vec::new());
    for (index, [cpus, mem, _, gpus]) in tasks.iter().map(|it| it.amounts()).enumerate() {
        world.seconds += 1;
        world.submit(
            index,
            json!({"cpus": cpus, "mem": mem, "gpus": gpus as u64}),
        )?;
        places.push(world.offer()?.pop().map(|it| it.agent));
        if places[index].is_none() {
            world.delete(index)?;
        }
    }
    Ok(places)
}

/// Chooses the node with the least room left, as the sum of its shares of the cluster.
fn best_fit(nodes: &[Room], tasks: &[Room]) -> Vec<Option<usize>> {
    let (mut free, total) = (nodes.to_vec(), total(nodes));
    let size = |it: &Room| -> f64 {
        it.amounts()
            .iter()
            .zip(total)
            .map(|(own, all)| own / all.max(1.0))
            .sum()
    };
    let place = |task: &Room| {
        let able = free.iter_mut().enumerate().filter(|it| it.1.covers(*task));
        let (index, room) = able.min_by(|one, other| size(one.1).total_cmp(&size(other.1)))?;
        *room = *room - *task;
        Some(index)
    };
    tasks.iter().map(place).collect()
}

pub(super) fn compare(
    nodes: &[Room],
    tasks: &[Room],
    count: usize,
    orders: u16,
    figures: &mut Figures,
) -> Result<()> {
    for (resource, name) in [(CPUS, "CPUs"), (GPUS, "GPUs")] {
        let counted = |it: &Room| {
            let [cpus, mem, disk, gpus] = it.amounts();
            Room::new([cpus, mem, disk, if resource == GPUS { gpus } else { 0.0 }])
        };
        let mut all = Vec::from_iter(nodes.iter().map(counted));
        all.sort_by_key(|it| it.amounts().map(f64::to_bits));
        let nodes =
            Vec::from_iter((0..count).map(|it| all[(2 * it + 1) * all.len() / (2 * count)]));
        let pool = Vec::from_iter(
            tasks
                .iter()
                .map(counted)
                .filter(|task| nodes.iter().any(|it| it.covers(*task))),
        );
        ensure!(
            !pool.is_empty(),
            "--tasks: no task fits on a node; use a larger --sample"
        );
        let capacity = total(&nodes)[resource];
        if total(&pool)[resource] == 0.0 {
            continue;
        }
        for order in 0..orders {
            let (mut random, mut tasks, mut asked) =
                (WorkloadRng::new(order.into(), 1), Vec::new(), 0.0);
            while asked < capacity && tasks.len() < MAX_TASKS {
                let task = pool[random.below(pool.len() as u64) as usize];
                asked += task.amounts()[resource];
                tasks.push(task);
            }
            for (policy, places) in [
                ("Tepui", tepui(&nodes, &tasks)?),
                ("best fit", best_fit(&nodes, &tasks)),
            ] {
                let placed = places.iter().take_while(|it| it.is_some()).count();
                let used = BTreeSet::from_iter(places[..tasks.len() / 2].iter().flatten());
                for (figure, share) in [
                    (
                        "allocated when the first task waits",
                        total(&tasks[..placed])[resource] / capacity,
                    ),
                    (
                        "agents empty at half load",
                        1.0 - used.len() as f64 / count as f64,
                    ),
                ] {
                    let values = figures.entry(format!("{name}: {figure}, %")).or_default();
                    *values.entry(policy).or_default() += 100.0 * share / f64::from(orders);
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_policies_leave_the_large_node_for_the_large_task() {
        let sizes = |rows| parse(&format!("gpu,cpu_milli,memory_mib\n{rows}"), "gpu").unwrap();
        let (nodes, tasks) = (
            sizes("0,8000,900\n0,2000,900"),
            sizes("0,2000,1\n0,8000,1\n0,1000,1"),
        );
        assert_eq!(tepui(&nodes, &tasks).unwrap(), [Some(1), Some(0), None]);
        assert_eq!(best_fit(&nodes, &tasks), [Some(1), Some(0), None]);
    }
}
