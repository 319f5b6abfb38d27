//! Validation of tasks and executors.

use super::{Rejection, TaskContext, Violation, check, container, probe, resource};
use crate::{
    agent, executor::ExecutorInfo, executor::ExecutorKind, id, resources::Scalar, task::Limit,
    task::TaskInfo,
};

/// Maximum encoded size of a `TaskInfo`. It is replicated in one log entry, and Raft heartbeats
/// queue behind that entry.
const MAX_TASK_BYTES: usize = 2 << 20;

/// Validates the task ID.
///
/// # Errors
/// Fails if the ID violates the rules of [`id::validate`].
pub fn task_id(task: &TaskInfo) -> Result<(), Rejection> {
    id::validate("task_id", task.task_id.as_str()).map_err(|it| Rejection::task(it.to_string()))
}

/// Validates the task's own fields. The type of an untyped health check is inferred.
///
/// # Errors
/// Returns the first violation found.
pub fn task(task: &TaskInfo, context: &TaskContext<'_>) -> Result<(), Rejection> {
    into_result(validate_task_fields(task, context, true))
}

/// Validates the task's command or executor, and that the task and executor do not use the same
/// ports or set items. The executor's framework ID must already be filled in.
///
/// # Errors
/// Returns the first violation found.
pub fn launch(task: &TaskInfo, context: &TaskContext<'_>) -> Result<(), Rejection> {
    const CHECKS: [fn(&TaskInfo, &TaskContext<'_>) -> Violation; 4] = [
        validate_command_or_executor,
        validate_task_executor,
        validate_no_executor_overlap,
        validate_share_cgroups,
    ];
    into_result(CHECKS.iter().find_map(|it| it(task, context)))
}

fn into_result(violation: Violation) -> Result<(), Rejection> {
    violation.map_or(Ok(()), |it| Err(Rejection::task(it)))
}

/// Validates the task's own fields. Also used for tasks in a group, whose health checks need an
/// explicit type.
pub(super) fn validate_task_fields(
    task: &TaskInfo,
    context: &TaskContext<'_>,
    infer_health_check_type: bool,
) -> Violation {
    const EARLY_CHECKS: [fn(&TaskInfo, &TaskContext<'_>) -> Violation; 5] = [
        validate_size,
        validate_agent_id,
        validate_kill_policy,
        validate_max_completion_time,
        validate_task_check,
    ];
    const LATE_CHECKS: [fn(&TaskInfo, &TaskContext<'_>) -> Violation; 4] = [
        validate_task_resources,
        validate_task_command,
        validate_task_container,
        validate_limits,
    ];
    EARLY_CHECKS
        .iter()
        .find_map(|it| it(task, context))
        .or_else(|| validate_task_health_check(task, infer_health_check_type))
        .or_else(|| validate_task_probes(task))
        .or_else(|| LATE_CHECKS.iter().find_map(|it| it(task, context)))
}

fn validate_size(task: &TaskInfo, _: &TaskContext<'_>) -> Violation {
    let bytes = task.payload.len();
    (bytes > MAX_TASK_BYTES)
        .then(|| format!("the task has {bytes} bytes; expected at most {MAX_TASK_BYTES}"))
}

fn validate_agent_id(task: &TaskInfo, context: &TaskContext<'_>) -> Violation {
    let (actual, expected) = (&task.agent_id, context.agent_id);
    (actual != expected).then(|| {
        format!("'agent_id' is {actual:?}; expected the agent of the offers, {expected:?}")
    })
}

fn validate_kill_policy(task: &TaskInfo, _: &TaskContext<'_>) -> Violation {
    let grace = task.wire.kill_policy.as_ref()?.grace_period.as_ref()?;
    validate_non_negative("kill_policy.grace_period", grace.nanoseconds)
}

fn validate_max_completion_time(task: &TaskInfo, _: &TaskContext<'_>) -> Violation {
    let time = task.wire.max_completion_time.as_ref()?;
    validate_non_negative("max_completion_time", time.nanoseconds)
}

fn validate_non_negative(field: &str, nanoseconds: i64) -> Violation {
    (nanoseconds < 0).then(|| format!("'{field}' is {nanoseconds} ns; expected at least 0"))
}

fn validate_task_check(task: &TaskInfo, _: &TaskContext<'_>) -> Violation {
    let violation = check::validate_check(task.wire.check.as_ref()?)?;
    Some(format!("the task uses an invalid check: {violation}"))
}

fn validate_task_health_check(task: &TaskInfo, infer_health_check_type: bool) -> Violation {
    let inferred = task
        .inferred_health_check()
        .filter(|_| infer_health_check_type);
    let violation = check::validate_health_check(task.wire.health_check.as_ref()?, inferred)?;
    Some(format!(
        "the task uses an invalid health check: {violation}"
    ))
}

fn validate_task_probes(task: &TaskInfo) -> Violation {
    let violation = probe::validate_probes(&task.wire.probes)?;
    Some(format!("the task uses an invalid probe: {violation}"))
}

fn validate_task_resources(task: &TaskInfo, _: &TaskContext<'_>) -> Violation {
    if let Some(violation) = &task.fault {
        return Some(format!("the task uses invalid resources: {violation}"));
    }
    if task.wire.resources.is_empty() {
        return Some("the task uses no resources".to_owned());
    }
    let violation = resource::validate_resources(&task.resources)?;
    Some(format!("the task uses invalid resources: {violation}"))
}

fn validate_task_command(task: &TaskInfo, _: &TaskContext<'_>) -> Violation {
    let violation = container::validate_command(task.wire.command.as_ref()?)?;
    Some(format!("the task's command is invalid: {violation}"))
}

fn validate_task_container(task: &TaskInfo, _: &TaskContext<'_>) -> Violation {
    let violation = container::validate_container_info(task.wire.container.as_ref()?)?;
    Some(format!("the task's container is invalid: {violation}"))
}

fn validate_limits(task: &TaskInfo, context: &TaskContext<'_>) -> Violation {
    if task.wire.limits.is_empty() {
        return None;
    }
    let capability = agent::Capability::TaskResourceLimits;
    if !context.agent_capabilities.is(capability) {
        return Some("'limits' is set, but the agent lacks TASK_RESOURCE_LIMITS".to_owned());
    }
    task.wire.limits.iter().find_map(|(name, value)| {
        if !matches!(name.as_str(), "cpus" | "mem") {
            return Some(format!(
                "'limits' has {name:?}; expected \"cpus\" and \"mem\" only"
            ));
        }
        let limit = match crate::task::parse_limit(name, value.value) {
            Ok(it) => it,
            Err(error) => return Some(format!("'limits': {error}")),
        };
        let Some(request) = task.resources.scalar(name) else {
            return Some(format!(
                "'limits' has {name:?}, but the task does not request that resource"
            ));
        };
        match limit {
            Limit::Amount(it) if it < request => Some(format!(
                "the limit of {name:?} is {it}; expected at least the requested amount, {request}"
            )),
            _ => None,
        }
    })
}

fn validate_command_or_executor(task: &TaskInfo, _: &TaskContext<'_>) -> Violation {
    (task.has_command == task.executor.is_some())
        .then(|| "expecting exactly one of 'command' and 'executor' to be set".to_owned())
}

fn validate_task_executor(task: &TaskInfo, context: &TaskContext<'_>) -> Violation {
    let executor = task.executor.as_ref()?;
    if executor.kind == ExecutorKind::Default {
        return Some("'executor.type' is DEFAULT, which only LAUNCH_GROUP can use".to_owned());
    }
    if let Some(violation) = self::validate_executor(executor, context) {
        return Some(violation);
    }
    let shared = container::share_cgroups(executor.wire.container.as_ref());
    (shared == Some(true)).then(|| {
        "'executor.container.linux_info.share_cgroups' is true; an executor must have its own \
         cgroups"
            .to_owned()
    })
}

/// Runs the checks that apply to every executor, with or without a task group.
pub(super) fn validate_executor(executor: &ExecutorInfo, context: &TaskContext<'_>) -> Violation {
    const CHECKS: [fn(&ExecutorInfo) -> Violation; 6] = [
        validate_executor_id,
        validate_executor_type,
        validate_executor_grace_period,
        validate_executor_resources,
        validate_executor_command,
        validate_executor_container,
    ];
    let expected = context.framework_id;
    match &executor.framework_id {
        Some(it) if it == expected => super::first_violation(&CHECKS, executor),
        Some(it) => Some(format!(
            "'executor.framework_id' is {it:?}; expected the framework's own, {expected:?}"
        )),
        None => Some("expecting 'executor.framework_id' to be set".to_owned()),
    }
}

fn validate_executor_id(executor: &ExecutorInfo) -> Violation {
    let error = id::validate("executor.executor_id", executor.executor_id.as_str()).err()?;
    Some(error.to_string())
}

fn validate_executor_type(executor: &ExecutorInfo) -> Violation {
    match executor.kind {
        ExecutorKind::Unset | ExecutorKind::Custom => (!executor.has_command)
            .then(|| "expecting 'executor.command' to be set for a CUSTOM executor".to_owned()),
        ExecutorKind::Default => validate_default_executor(executor),
    }
}

/// Checks that a DEFAULT executor has no command, and that its container, if any, is of type MESOS
/// and has no image.
fn validate_default_executor(executor: &ExecutorInfo) -> Violation {
    if executor.has_command {
        return Some("expecting 'executor.command' to be unset for a DEFAULT executor".to_owned());
    }
    let container = executor.wire.container.as_ref()?;
    if container.r#type() != crate::wire::container_info::Type::Mesos {
        return Some("a DEFAULT executor's container must be of type MESOS".to_owned());
    }
    let has_image = container.mesos.as_ref()?.image.is_some();
    has_image.then(|| "a DEFAULT executor's container must not have an image".to_owned())
}

fn validate_executor_grace_period(executor: &ExecutorInfo) -> Violation {
    let grace = executor.wire.shutdown_grace_period.as_ref()?;
    validate_non_negative("executor.shutdown_grace_period", grace.nanoseconds)
}

fn validate_executor_resources(executor: &ExecutorInfo) -> Violation {
    if let Some(violation) = &executor.fault {
        return Some(format!("the executor uses invalid resources: {violation}"));
    }
    if let Some(it) = executor.resources.iter().find(|it| it.shared) {
        return Some(format!(
            "the executor uses the shared resource {it}; only tasks can use shared resources"
        ));
    }
    let violation = resource::validate_resources(&executor.resources)?;
    Some(format!("the executor uses invalid resources: {violation}"))
}

fn validate_executor_command(executor: &ExecutorInfo) -> Violation {
    let violation = container::validate_command(executor.wire.command.as_ref()?)?;
    Some(format!("the executor's command is invalid: {violation}"))
}

fn validate_executor_container(executor: &ExecutorInfo) -> Violation {
    let violation = container::validate_container_info(executor.wire.container.as_ref()?)?;
    Some(format!("the executor's container is invalid: {violation}"))
}

fn validate_no_executor_overlap(task: &TaskInfo, _: &TaskContext<'_>) -> Violation {
    let executor = task.executor.as_ref()?;
    let name = resource::find_overlap(&task.resources, &executor.resources)?;
    Some(format!(
        "the task and its executor use overlapping '{name}'"
    ))
}

fn validate_share_cgroups(task: &TaskInfo, _: &TaskContext<'_>) -> Violation {
    let shared = container::share_cgroups(task.wire.container.as_ref());
    (shared == Some(false)).then(|| {
        "'container.linux_info.share_cgroups' is false, which is only allowed for tasks in a \
         task group"
            .to_owned()
    })
}

/// Minimum CPUs for a task group's executor. Not enforced for LAUNCH.
pub(super) const MIN_EXECUTOR_CPUS: Scalar = Scalar::from_millis(10);
/// Minimum memory in MB for a task group's executor. Not enforced for LAUNCH.
pub(super) const MIN_EXECUTOR_MEM: Scalar = Scalar::from_units(32);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AgentId, FrameworkId, Resources, agent::AgentCapabilities, wire};

    /// Runs the three validation steps in the master's order. Returns the first error, or an empty
    /// string.
    fn rejection_message(info: wire::TaskInfo) -> String {
        let (framework_id, agent_id) = (FrameworkId::from("f"), AgentId::from("a"));
        let context = TaskContext {
            framework_id: &framework_id,
            agent_id: &agent_id,
            agent_capabilities: AgentCapabilities::all(),
        };
        let info = TaskInfo::from_wire(info, None);
        let result = task_id(&info)
            .and_then(|()| task(&info, &context))
            .and_then(|()| launch(&info, &context));
        match result {
            Ok(()) => String::new(),
            Err(it) => {
                assert_eq!(it.reason, super::super::Reason::TaskInvalid);
                it.message
            }
        }
    }

    fn valid_task() -> wire::TaskInfo {
        wire::TaskInfo {
            name: "t".into(),
            task_id: crate::TaskId::from("t").to_wire(),
            agent_id: AgentId::from("a").to_wire(),
            resources: Resources::parse("cpus:0.5;mem:64;ports:[1-2]", "*")
                .unwrap()
                .to_wire(),
            command: Some(wire::CommandInfo::default()),
            ..Default::default()
        }
    }

    fn executor() -> wire::ExecutorInfo {
        wire::ExecutorInfo {
            executor_id: crate::ExecutorId::from("e").to_wire(),
            framework_id: Some(FrameworkId::from("f").to_wire()),
            command: Some(wire::CommandInfo::default()),
            ..Default::default()
        }
    }

    fn with_executor(executor: wire::ExecutorInfo) -> wire::TaskInfo {
        wire::TaskInfo {
            command: None,
            executor: Some(executor),
            ..valid_task()
        }
    }

    #[test]
    fn valid_tasks_are_accepted() {
        assert_eq!(rejection_message(valid_task()), "");
        assert_eq!(rejection_message(with_executor(executor())), "");
    }

    /// The violations are listed in the expected order. Each task has one violation plus all later
    /// ones, so a check that runs out of order fails the test.
    #[test]
    fn checks_run_in_mesos_order() {
        type BreakExecutorFn = fn(&mut wire::TaskInfo);
        let steps: [(&str, BreakExecutorFn); 12] = [
            ("task_id", |it| it.task_id.value = "a/b".into()),
            ("agent_id", |it| it.agent_id.value = "other".into()),
            ("kill_policy", |it| {
                it.kill_policy = Some(wire::KillPolicy {
                    grace_period: Some(wire::DurationInfo { nanoseconds: -1 }),
                });
            }),
            ("max_completion_time", |it| {
                it.max_completion_time = Some(wire::DurationInfo { nanoseconds: -1 });
            }),
            ("invalid check", |it| {
                it.check = Some(wire::CheckInfo::default());
            }),
            ("invalid health check", |it| {
                it.health_check = Some(wire::HealthCheck::default());
            }),
            ("no resources", |it| it.resources.clear()),
            ("command is invalid", |it| {
                let variable = wire::environment::Variable {
                    name: "V".into(),
                    ..Default::default()
                };
                let environment = wire::Environment {
                    variables: vec![variable],
                };
                it.command = Some(wire::CommandInfo {
                    environment: Some(environment),
                    ..Default::default()
                });
            }),
            ("container is invalid", |it| {
                it.container = Some(wire::ContainerInfo {
                    r#type: wire::container_info::Type::Docker.into(),
                    linux_info: Some(wire::LinuxInfo {
                        share_cgroups: Some(false),
                        ..Default::default()
                    }),
                    ..Default::default()
                });
            }),
            ("limits", |it| {
                it.limits = [("disk".to_owned(), wire::value::Scalar { value: 1.0 })].into();
            }),
            ("exactly one", |it| it.executor = Some(Default::default())),
            ("share_cgroups", |it| {
                it.container = Some(wire::ContainerInfo {
                    r#type: wire::container_info::Type::Mesos.into(),
                    linux_info: Some(wire::LinuxInfo {
                        share_cgroups: Some(false),
                        ..Default::default()
                    }),
                    ..Default::default()
                });
            }),
        ];

        for first in 0..steps.len() {
            let mut info = valid_task();
            // The last violation and the container violation overwrite each other, so apply later
            // ones first.
            for (_, invalidate) in steps[first..].iter().rev() {
                invalidate(&mut info);
            }
            let message = rejection_message(info);
            assert!(
                message.contains(steps[first].0),
                "{}: {message}",
                steps[first].0
            );
        }
    }

    #[test]
    fn limits_must_not_be_below_requests() {
        let limited = |name: &str, value: f64| {
            let mut info = valid_task();
            info.limits = [(name.to_owned(), wire::value::Scalar { value })].into();
            rejection_message(info)
        };
        assert_eq!(limited("cpus", 0.5), "");
        assert_eq!(limited("mem", f64::INFINITY), "");
        for (name, value) in [
            ("cpus", 0.4),
            ("cpus", f64::NAN),
            ("cpus", -1.0),
            ("mem", -f64::INFINITY),
            ("ports", 1.0),
        ] {
            assert!(limited(name, value).contains("limit"), "{name} {value}");
        }
    }

    #[test]
    fn invalid_executors_are_rejected() {
        type BreakExecutorFn = fn(&mut wire::ExecutorInfo);
        let cases: [(&str, BreakExecutorFn); 7] = [
            ("framework_id", |it| it.framework_id = None),
            ("framework_id", |it| {
                it.framework_id = Some(FrameworkId::from("g").to_wire());
            }),
            ("DEFAULT", |it| {
                it.r#type = Some(wire::executor_info::Type::Default.into());
            }),
            ("executor.command", |it| it.command = None),
            ("executor_id", |it| it.executor_id.value = "..".into()),
            ("shutdown_grace_period", |it| {
                it.shutdown_grace_period = Some(wire::DurationInfo { nanoseconds: -1 });
            }),
            ("overlapping 'ports'", |it| {
                it.resources = Resources::parse("ports:[2-3]", "*").unwrap().to_wire();
            }),
        ];
        for (expected, invalidate) in cases {
            let mut executor = executor();
            invalidate(&mut executor);
            let message = rejection_message(with_executor(executor));
            assert!(message.contains(expected), "{expected}: {message}");
        }
    }
}
