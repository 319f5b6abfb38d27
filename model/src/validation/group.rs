//! Validation of task groups.

use super::{
    Rejection, TaskContext, Violation, container, resource,
    task::{self, MIN_EXECUTOR_CPUS, MIN_EXECUTOR_MEM},
};
use crate::{
    executor::{ExecutorInfo, ExecutorKind},
    id,
    task::TaskInfo,
    wire,
};
use std::{collections::BTreeSet, sync::Arc};

/// Maximum number of tasks per group. Each task's resources are compared with those of all earlier
/// tasks in a single step.
const MAX_GROUP_TASKS: usize = 1000;

/// Validates a task group: each task, the executor, and their compatibility. One violation fails
/// all tasks.
///
/// The master separately checks that the IDs are not in use and that the offered resources suffice.
///
/// # Errors
/// Returns the first violation, with REASON_TASK_GROUP_INVALID.
pub fn group(
    executor: &ExecutorInfo,
    tasks: &[Arc<TaskInfo>],
    context: &TaskContext<'_>,
) -> Result<(), Rejection> {
    let find_violation = || {
        if tasks.is_empty() {
            return Some("the task group has no tasks".to_owned());
        }
        if tasks.len() > MAX_GROUP_TASKS {
            let count = tasks.len();
            return Some(format!(
                "the task group has {count} tasks; expected at most {MAX_GROUP_TASKS}"
            ));
        }
        tasks
            .iter()
            .find_map(|it| validate_group_task(it, executor, context))
            .or_else(|| validate_unique_task_ids(tasks))
            .or_else(|| validate_uniform_share_cgroups(tasks))
            .or_else(|| validate_group_executor(executor, context))
            .or_else(|| validate_disjoint_resources(executor, tasks))
    };
    find_violation().map_or(Ok(()), |it| Err(Rejection::group(it)))
}

fn validate_group_task(
    info: &TaskInfo,
    executor: &ExecutorInfo,
    context: &TaskContext<'_>,
) -> Violation {
    let violation = task::task_id(info)
        .err()
        .map(|it| it.message)
        .or_else(|| task::validate_task_fields(info, context, false))
        .or_else(|| validate_same_executor(info, executor))
        .or_else(|| validate_not_docker(info))
        .or_else(|| validate_health_check_reachable(info))
        .or_else(|| validate_limits_have_own_cgroups(info));
    violation.map(|it| format!("task {:?} of the group is invalid: {it}", info.task_id))
}

fn validate_same_executor(info: &TaskInfo, executor: &ExecutorInfo) -> Violation {
    let task_executor = info.executor.as_ref()?;
    (task_executor.wire != executor.wire)
        .then(|| "its 'executor' differs from the group's; expected it equal or unset".to_owned())
}

fn validate_not_docker(info: &TaskInfo) -> Violation {
    let kind = info.wire.container.as_ref()?.r#type();
    (kind == wire::container_info::Type::Docker)
        .then(|| "a container of type DOCKER cannot be in a group".to_owned())
}

/// HTTP and TCP health checks connect from the executor's network, so a task that uses one cannot
/// have its own network.
fn validate_health_check_reachable(info: &TaskInfo) -> Violation {
    use wire::health_check::Type;
    let own_network = !info.wire.container.as_ref()?.network_infos.is_empty();
    let kind = info.wire.health_check.as_ref()?.r#type();
    (own_network && matches!(kind, Type::Http | Type::Tcp)).then(|| {
        "an HTTP or TCP health check cannot reach a container with its own 'network_infos'"
            .to_owned()
    })
}

fn validate_limits_have_own_cgroups(info: &TaskInfo) -> Violation {
    let has_own_cgroups = container::share_cgroups(info.wire.container.as_ref()) == Some(false);
    (!info.wire.limits.is_empty() && !has_own_cgroups).then(|| {
        "'limits' requires 'container.linux_info.share_cgroups' to be false in a group".to_owned()
    })
}

fn validate_unique_task_ids(tasks: &[Arc<TaskInfo>]) -> Violation {
    let mut seen = BTreeSet::new();
    let duplicate = tasks.iter().find(|it| !seen.insert(&it.task_id))?;
    Some(format!(
        "the task id {:?} is in the group twice",
        duplicate.task_id
    ))
}

fn validate_uniform_share_cgroups(tasks: &[Arc<TaskInfo>]) -> Violation {
    let shared =
        |it: &Arc<TaskInfo>| container::share_cgroups(it.wire.container.as_ref()).unwrap_or(true);
    let first = shared(tasks.first()?);
    tasks.iter().any(|it| shared(it) != first).then(|| {
        "'container.linux_info.share_cgroups' differs between tasks of one executor".to_owned()
    })
}

fn validate_group_executor(executor: &ExecutorInfo, context: &TaskContext<'_>) -> Violation {
    if executor.kind == ExecutorKind::Unset {
        return Some("expecting 'executor.type' to be DEFAULT or CUSTOM".to_owned());
    }
    if let Some(violation) = task::validate_executor(executor, context) {
        return Some(violation);
    }
    let container_type = executor.wire.container.as_ref().map(|it| it.r#type());
    if container_type == Some(wire::container_info::Type::Docker) {
        return Some("the executor of a group cannot have a container of type DOCKER".to_owned());
    }
    let resources = &executor.resources;
    for (name, minimum) in [("cpus", MIN_EXECUTOR_CPUS), ("mem", MIN_EXECUTOR_MEM)] {
        let amount = resources.scalar(name).unwrap_or_default();
        if amount < minimum {
            return Some(format!(
                "the executor has '{name}' {amount}; expected at least {minimum}"
            ));
        }
    }
    resources.disk().is_none().then(|| {
        "the executor has no 'disk' resource; a task group's executor requires one".to_owned()
    })
}

fn validate_disjoint_resources(executor: &ExecutorInfo, tasks: &[Arc<TaskInfo>]) -> Violation {
    let mut used = executor.resources.clone();
    for it in tasks {
        if let Some(name) = resource::find_overlap(&it.resources, &used) {
            let id: &id::TaskId = &it.task_id;
            return Some(format!(
                "task {id:?} overlaps with the '{name}' of its executor or of another task"
            ));
        }
        used.add(&it.resources.non_scalars());
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AgentId, FrameworkId, Resources, agent::AgentCapabilities};

    fn task(id: &str, resources: &str) -> wire::TaskInfo {
        wire::TaskInfo {
            task_id: crate::TaskId::from(id).to_wire(),
            agent_id: AgentId::from("a").to_wire(),
            resources: Resources::parse(resources, "*").unwrap().to_wire(),
            command: Some(wire::CommandInfo::default()),
            ..Default::default()
        }
    }

    fn executor() -> wire::ExecutorInfo {
        wire::ExecutorInfo {
            r#type: Some(wire::executor_info::Type::Default.into()),
            executor_id: crate::ExecutorId::from("e").to_wire(),
            framework_id: Some(FrameworkId::from("f").to_wire()),
            resources: Resources::parse("cpus:0.1;mem:32;disk:32", "*")
                .unwrap()
                .to_wire(),
            ..Default::default()
        }
    }

    fn rejection_message(executor: wire::ExecutorInfo, tasks: Vec<wire::TaskInfo>) -> String {
        let (framework_id, agent_id) = (FrameworkId::from("f"), AgentId::from("a"));
        let context = TaskContext {
            framework_id: &framework_id,
            agent_id: &agent_id,
            agent_capabilities: AgentCapabilities::all(),
        };
        let tasks: Vec<_> = tasks
            .into_iter()
            .map(|it| Arc::new(TaskInfo::from_wire(it, None)))
            .collect();
        let executor = ExecutorInfo::from_wire(executor, None);
        match group(&executor, &tasks, &context) {
            Ok(()) => String::new(),
            Err(it) => {
                assert_eq!(it.reason, super::super::Reason::TaskGroupInvalid);
                it.message
            }
        }
    }

    fn two_tasks() -> Vec<wire::TaskInfo> {
        vec![
            task("t1", "cpus:1;mem:1;ports:[1-1]"),
            task("t2", "cpus:1;mem:1;ports:[2-2]"),
        ]
    }

    #[test]
    fn valid_groups_are_accepted() {
        assert_eq!(rejection_message(executor(), two_tasks()), "");
        let mut with_executor = two_tasks();
        with_executor[0].executor = Some(executor());
        assert_eq!(rejection_message(executor(), with_executor), "");
    }

    #[test]
    fn oversized_group_is_rejected_before_comparing_tasks() {
        let tasks = (1..=40_000).map(|it| {
            let port = it * 2;
            task(
                &it.to_string(),
                &format!("cpus:1;mem:1;ports:[{port}-{port}]"),
            )
        });
        let tasks: Vec<_> = tasks.collect();
        let message = rejection_message(executor(), tasks);
        assert!(message.contains("40000 tasks"), "{message}");
    }

    #[test]
    fn one_invalid_task_fails_the_group() {
        type BreakExecutorFn = fn(&mut wire::TaskInfo);
        let cases: [(&str, BreakExecutorFn); 7] = [
            ("agent_id", |it| it.agent_id.value = "b".into()),
            ("twice", |it| it.task_id.value = "t1".into()),
            ("'ports'", |it| {
                it.resources = task("t", "cpus:1;ports:[1-2]").resources
            }),
            ("DOCKER", |it| {
                it.container = Some(wire::ContainerInfo {
                    r#type: wire::container_info::Type::Docker.into(),
                    docker: Some(Default::default()),
                    ..Default::default()
                });
            }),
            ("differs from the group's", |it| {
                it.executor = Some(Default::default())
            }),
            ("health check", |it| {
                it.health_check = Some(wire::HealthCheck {
                    command: Some(Default::default()),
                    ..Default::default()
                });
            }),
            ("share_cgroups", |it| {
                it.limits = [("cpus".to_owned(), wire::value::Scalar { value: 2.0 })].into();
            }),
        ];
        for (expected, invalidate) in cases {
            let mut tasks = two_tasks();
            invalidate(&mut tasks[1]);
            let message = rejection_message(executor(), tasks);
            assert!(message.contains(expected), "{expected}: {message}");
        }
        assert!(rejection_message(executor(), Vec::new()).contains("no tasks"));
    }

    #[test]
    fn invalid_group_executor_is_rejected() {
        type BreakExecutorFn = fn(&mut wire::ExecutorInfo);
        let cases: [(&str, BreakExecutorFn); 6] = [
            ("executor.type", |it| it.r#type = None),
            ("framework_id", |it| it.framework_id = None),
            ("command", |it| it.command = Some(Default::default())),
            ("'cpus'", |it| {
                it.resources = task("t", "mem:32;disk:1").resources
            }),
            ("'mem'", |it| {
                it.resources = task("t", "cpus:1;mem:31;disk:1").resources
            }),
            ("'disk'", |it| {
                it.resources = task("t", "cpus:1;mem:32").resources
            }),
        ];
        for (expected, invalidate) in cases {
            let mut executor = executor();
            invalidate(&mut executor);
            let message = rejection_message(executor, two_tasks());
            assert!(message.contains(expected), "{expected}: {message}");
        }
    }
}
