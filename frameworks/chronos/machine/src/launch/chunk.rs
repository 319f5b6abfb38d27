//! Describes the further indexes that a task may run.

use super::{RunLaunch, batch};
use std::collections::BTreeMap;
use tepui_workload::chunk::ChunkPlan;

/// A plan is a variable, which Linux limits to 128 KiB. JSON takes up to six bytes for one.
const MAX_VARIABLE_BYTES: usize = 16 << 10;

/// Returns the plan up to the index `max_last`, or as far as one task can go. `None` if that is only the
/// task's own index.
pub(crate) fn plan_chunk(launch: &RunLaunch<'_>, max_last: u32) -> Option<ChunkPlan> {
    let first = launch.index?;
    let of_first = own_variables(launch, first);
    let (mut plan, mut bytes) = (ChunkPlan::default(), 0);
    for index in first + 1..=max_last {
        let mut variables = own_variables(launch, index);
        // A variable that only the first has could not be given the job's value again.
        if !variables.keys().eq(of_first.keys()) {
            break;
        }
        variables.retain(|name, value| of_first.get(name) != Some(value));
        let sizes = variables
            .iter()
            .map(|(name, value)| name.len() + value.len());
        bytes += sizes.sum::<usize>();
        if bytes > MAX_VARIABLE_BYTES {
            break;
        }
        plan.last = index;
        if !variables.is_empty() {
            plan.variables.insert(index, variables);
        }
    }
    (plan.last > first).then_some(plan)
}

/// Returns the variables that may depend on the index.
fn own_variables(launch: &RunLaunch<'_>, index: u32) -> BTreeMap<String, String> {
    let array = launch.job.array.as_ref();
    let parameters = array.and_then(|array| array.parameters.get(index as usize));
    let mut variables = parameters.cloned().unwrap_or_default();
    if let Some(submission) = &launch.job.submission {
        let of_script = batch::slurm_variables(launch, submission, Some(index)).into_iter();
        variables.extend(of_script.map(|(name, value)| (name.to_owned(), value)));
    }
    variables
}
