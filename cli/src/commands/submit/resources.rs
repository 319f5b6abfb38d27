//! Turns a script's options into the fields of its job.

use super::{options::BatchOptions, values::GpuCount};
use serde_json::{Value, json};
use tepui_workload::hardware::HardwareNeeds;

const MEGABYTES_PER_CPU: f64 = 1024.0;
/// The most tasks of an array that run at a time.
const MAX_PARALLELISM: u32 = 10_000;

/// How a script's tasks are divided. Each node is a member of a gang, and all have the same size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Layout {
    pub nodes: u32,
    pub tasks_per_node: u32,
}

/// Options that contradict each other.
#[derive(Debug, thiserror::Error)]
pub(super) enum LayoutError {
    #[error(
        "--ntasks: {tasks} tasks cannot be divided evenly among {nodes} nodes; give --nodes and \
         --ntasks-per-node"
    )]
    UnevenTasks { tasks: u32, nodes: u32 },
    #[error("--gpus: {count} cannot be divided evenly among {nodes} nodes")]
    UnevenGpus { count: u32, nodes: u32 },
    #[error("--array: each index runs on one node; remove --nodes")]
    ArrayOnSeveralNodes,
    #[error("--chunk: only an array has chunks; add --array")]
    ChunkWithoutArray,
}

impl Layout {
    /// `host_cpus` are those of the largest host.
    pub(super) fn new(options: &BatchOptions, host_cpus: f64) -> Result<Layout, LayoutError> {
        let (given_nodes, per_node) = (options.nodes, options.ntasks_per_node);
        let least = given_nodes
            .unwrap_or(1)
            .saturating_mul(per_node.unwrap_or(1));
        let tasks = options.ntasks.unwrap_or(least);
        let fitting = (host_cpus as u32 / options.cpus_per_task.unwrap_or(1)).max(1);
        let nodes = match (given_nodes, per_node) {
            (Some(nodes), _) => nodes,
            (None, Some(per_node)) => tasks.div_ceil(per_node),
            (None, None) if options.array.is_some() => 1,
            (None, None) => {
                let mut counts = tasks.div_ceil(fitting)..=tasks;
                counts
                    .find(|nodes| tasks.is_multiple_of(*nodes))
                    .unwrap_or(1)
            }
        };
        if !tasks.is_multiple_of(nodes) || per_node.is_some_and(|most| tasks / nodes > most) {
            return Err(LayoutError::UnevenTasks { tasks, nodes });
        }
        if nodes > 1 && options.array.is_some() {
            return Err(LayoutError::ArrayOnSeveralNodes);
        }
        if options.chunk && options.array.is_none() {
            return Err(LayoutError::ChunkWithoutArray);
        }
        Ok(Layout {
            nodes,
            tasks_per_node: tasks / nodes,
        })
    }
}

/// Returns the GPUs of one node.
fn gpus_per_node(options: &BatchOptions, layout: Layout) -> Result<Option<GpuCount>, LayoutError> {
    let with_count = |given: &GpuCount, count| GpuCount {
        count,
        ..given.clone()
    };
    if let Some(all) = &options.gpus {
        if !all.count.is_multiple_of(layout.nodes) {
            let (count, nodes) = (all.count, layout.nodes);
            return Err(LayoutError::UnevenGpus { count, nodes });
        }
        return Ok(Some(with_count(all, all.count / layout.nodes)));
    }
    let per_task = options.gpus_per_task.as_ref();
    let of_tasks = per_task.map(|each| with_count(each, each.count * layout.tasks_per_node));
    let of_gres = options.gres.as_ref().and_then(|gres| gres.gpus.clone());
    Ok(options.gpus_per_node.clone().or(of_tasks).or(of_gres))
}

/// Returns the fields for resources, placement and retries, and what they ask of the hardware.
pub(super) fn job_fields(
    options: &BatchOptions,
    layout: Layout,
) -> Result<(Value, HardwareNeeds), LayoutError> {
    let cpus = layout
        .tasks_per_node
        .saturating_mul(options.cpus_per_task.unwrap_or(1));
    let of_cpus = f64::from(cpus) * options.mem_per_cpu.unwrap_or(MEGABYTES_PER_CPU);
    let gpus = gpus_per_node(options, layout)?.filter(|gpus| gpus.count > 0);
    let named = options.gres.iter().chain(&options.licenses);
    let custom = named.flat_map(|resources| &resources.others);
    let hardware = HardwareNeeds {
        cores: options.whole_cores.then_some(cpus),
        gpu_model: gpus.as_ref().and_then(|gpus| gpus.model.clone()),
        gpu_memory: options.gpu_memory.map(|megabytes| megabytes as u32),
        custom_resources: custom
            .map(|(name, count)| (name.clone(), f64::from(*count)))
            .collect(),
    };
    let hosts = [("LIKE", &options.nodelist), ("UNLIKE", &options.exclude)];
    let constraints = hosts
        .iter()
        .filter_map(|(operator, hosts)| Some(json!(["hostname", operator, hosts.as_ref()?])));
    let mut job = json!(hardware);
    job["cpus"] = cpus.into();
    job["mem"] = options.mem.unwrap_or(of_cpus).into();
    job["gpus"] = gpus.map_or(0, |gpus| gpus.count).into();
    job["retries"] = options.retries.unwrap_or(0).into();
    job["priority"] = (-i32::from(options.nice.unwrap_or(0))).into();
    job["constraints"] = constraints.collect();
    if let Some(megabytes) = options.tmp {
        job["disk"] = megabytes.into();
    }
    if let Some(seconds) = options.time.and_then(|limit| limit.0) {
        job["maxCompletionTime"] = seconds.into();
    }
    if let Some(array) = &options.array {
        let parallelism = array.parallelism.map(|limit| limit.min(MAX_PARALLELISM));
        job["array"] = json!({"count": array.count, "parallelism": parallelism});
        if options.chunk {
            job["array"]["chunk"] = "auto".into();
        }
    } else if layout.nodes > 1 || layout.tasks_per_node > 1 {
        job["gang"] = json!({"count": layout.nodes, "mpi": true});
    }
    Ok((job, hardware))
}

#[cfg(test)]
mod tests {
    use super::{super::directives, *};

    fn job(line: &str) -> Result<Value, LayoutError> {
        let options = directives::read(&format!("#!/bin/sh\n#SBATCH {line}\n"))
            .unwrap()
            .options;
        Ok(job_fields(&options, Layout::new(&options, 8.0)?)?.0)
    }

    #[test]
    fn tasks_go_to_as_few_equal_nodes_as_possible() {
        for (line, nodes, cpus) in [
            ("-c 4", None, 4),
            ("-n 8", Some(1), 8),
            ("-n 12", Some(2), 6),
            ("-n 9 -c 2", Some(3), 6),
            ("-N 3", Some(3), 1),
            ("-N 2 --ntasks-per-node=4 -c 2", Some(2), 8),
            ("-n 8 --ntasks-per-node=2", Some(4), 2),
            ("-n 16 -a 1-3", None, 16),
        ] {
            let job = job(line).unwrap();
            let found = (job["gang"]["count"].as_u64(), job["cpus"].as_u64());
            assert_eq!(found, (nodes, Some(cpus)), "{line}");
        }
        for line in [
            "-N 2 -n 5",
            "-N 4 -n 2",
            "-N 2 -a 1-3",
            "-N 2 --gpus=3",
            "--chunk",
        ] {
            assert!(job(line).is_err(), "{line}");
        }
    }

    #[test]
    fn memory_and_gpus_are_those_of_one_node() {
        let job = job("-N 2 -n 4 -c 3 --mem-per-cpu=100 --gpus-per-task=a100:1 -L cad:2").unwrap();
        assert_eq!((&job["mem"], &job["gpus"]), (&json!(600.0), &json!(2)));
        assert_eq!(job["gpuModel"], "a100");
        assert_eq!(job["customResources"], json!({"cad": 2.0}));
        assert_eq!(job["retries"], 0);
    }
}
