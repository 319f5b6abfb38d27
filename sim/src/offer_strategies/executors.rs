//! The offer strategy of a framework that launches tasks and task groups on executors.

use super::{UnreservedResources, agent_index_of, register_task, task_info};
use crate::{
    clock::SECOND,
    core::SimContext,
    framework::FrameworkStore,
    random::SimRng,
    workload::{EXECUTOR_CPUS, EXECUTOR_DISK, EXECUTOR_MEM, ExecutorPlan, TaskPlan},
};
use tepui_model::{
    Scalar,
    resources::Resource,
    wire::{self, executor_info::Type, offer::operation},
};

/// How long launches use the same executor ID. Depending on timing, a task joins a running executor,
/// meets one that is exiting, or starts a new one.
const EXECUTOR_ID_PERIOD: u64 = 3 * SECOND;

/// Launches a task on a custom executor, or a group on a custom or the default executor, if it fits
/// into `free`. Returns the operation and the IDs of its tasks.
pub(super) fn draw_launch(
    core: &mut SimContext,
    framework: usize,
    store: &mut FrameworkStore,
    random: &mut SimRng,
    offer: &wire::Offer,
    free: &mut UnreservedResources,
) -> Option<(wire::offer::Operation, Vec<String>)> {
    let is_default = random.chance(400);
    let is_group = is_default || random.chance(300);
    let count = if is_group { random.between(2, 3) } else { 1 };
    let first = store.tasks_created + 1;
    store.tasks_created += count;
    let ids: Vec<String> = (first..first + count)
        .map(|it| format!("t{framework}-{it}"))
        .collect();
    let prefix = if is_default { "default" } else { "custom" };
    let executor = ExecutorPlan {
        id: format!("{prefix}{framework}-{}", core.now / EXECUTOR_ID_PERIOD),
        is_default,
        launched_together: ids.clone(),
    };
    let draw_task = |id: &String| {
        let mut plan = TaskPlan::draw(random, id.clone(), framework, agent_index_of(offer));
        plan.cpus /= 2;
        plan.executor = Some(executor.clone());
        // A task that never ends by itself shows whether a kill or the end of its group reached it.
        plan.runs_for = plan.runs_for.filter(|_| random.chance(750));
        plan
    };
    let plans: Vec<TaskPlan> = ids.iter().map(draw_task).collect();
    // The framework cannot know whether the executor still runs.
    let cpus = EXECUTOR_CPUS + plans.iter().map(|it| it.cpus).sum::<i64>();
    let mem = EXECUTOR_MEM + plans.iter().map(|it| it.mem).sum::<i64>();
    if free.cpus < cpus || free.mem < mem || free.disk < EXECUTOR_DISK {
        return None;
    }
    free.cpus -= cpus;
    free.mem -= mem;
    free.disk -= EXECUTOR_DISK;
    let mut tasks: Vec<_> = plans.iter().map(|it| task_info(it, offer, None)).collect();
    for plan in plans {
        register_task(core, store, offer, plan);
    }
    if !is_default {
        tasks.iter_mut().for_each(|it| it.command = None);
    }
    let executor = executor_info(&executor, offer);
    let operation = if is_group {
        wire::offer::Operation {
            r#type: Some(operation::Type::LaunchGroup as i32),
            launch_group: Some(operation::LaunchGroup {
                executor,
                task_group: wire::TaskGroupInfo { tasks },
            }),
            ..wire::offer::Operation::default()
        }
    } else {
        tasks[0].executor = Some(executor);
        super::launch_tasks(tasks)
    };
    Some((operation, ids))
}

fn executor_info(plan: &ExecutorPlan, offer: &wire::Offer) -> wire::ExecutorInfo {
    let kind = if plan.is_default {
        Type::Default
    } else {
        Type::Custom
    };
    wire::ExecutorInfo {
        r#type: Some(kind as i32),
        executor_id: wire::ExecutorId {
            value: plan.id.clone(),
        },
        framework_id: Some(offer.framework_id.clone()),
        command: (!plan.is_default).then(|| wire::CommandInfo {
            value: Some("executor".to_owned()),
            ..wire::CommandInfo::default()
        }),
        resources: vec![
            Resource::scalar("cpus", Scalar::from_millis(EXECUTOR_CPUS)).to_wire(),
            Resource::scalar("mem", Scalar::from_units(EXECUTOR_MEM)).to_wire(),
            Resource::scalar("disk", Scalar::from_units(EXECUTOR_DISK)).to_wire(),
        ],
        ..wire::ExecutorInfo::default()
    }
}
