//! The variables that the agent gives a task or an executor.

use super::{ContainerLaunchContext, containerizer_kind, has_own_network, is_docker_type};
use crate::shell::task_field_support;
use tepui_agent_machine::{
    model::{Resources, time::duration_from_wire},
    output::{GroupRole, LaunchRequest},
};
use tepui_containerizer::ContainerizerKind;
use tepui_service::flags::value::format_duration;

/// Returns the environment variables that Mesos sets for a command task. A task of type DOCKER gets
/// fewer, because it has no enclosing executor to inherit them from.
pub(super) fn build_environment(
    launch: &LaunchRequest,
    resources: &Resources,
    context: &ContainerLaunchContext,
) -> Vec<(String, String)> {
    let mut variables: Vec<(String, String)> = Vec::new();
    let mut add = |name: &str, value: String| variables.push((name.to_owned(), value));
    let mut is_on_host_network = !has_own_network(&launch.task);
    match &launch.group {
        Some(GroupRole::Executor { .. }) => return Vec::new(),
        Some(GroupRole::Member(group)) if is_on_host_network => {
            let address = group.ip_addresses.first().cloned();
            is_on_host_network = address.is_none();
            let address = address.unwrap_or_else(|| context.address.ip().to_string());
            add("MESOS_CONTAINER_IP", address);
        }
        _ => {}
    }
    // An executor needs these to find its agent, even in a Docker container.
    if launch.is_executor || !is_docker_type(&launch.task) {
        // Do not override an image's own `PATH`.
        let has_image = task_field_support::mesos_container_image(&launch.task).is_some();
        for (name, value) in &context.environment {
            if !has_image || name != "PATH" {
                add(name, value.clone());
            }
        }
        // Executors survive agent restarts, whether or not their framework enabled checkpointing.
        let checkpoint = launch.is_executor || launch.framework.checkpoint();
        // The agent's address cannot be bound inside a separate network namespace.
        if is_on_host_network {
            add("LIBPROCESS_IP", context.address.ip().to_string());
        }
        add("LIBPROCESS_PORT", "0".to_owned());
        add("MESOS_AGENT_ENDPOINT", context.address.to_string());
        add("MESOS_CHECKPOINT", u8::from(checkpoint).to_string());
        if checkpoint {
            add(
                "MESOS_RECOVERY_TIMEOUT",
                format_duration(context.recovery_timeout),
            );
            add("MESOS_SUBSCRIPTION_BACKOFF_MAX", "2secs".to_owned());
        }
        add("MESOS_EXECUTOR_ID", launch.executor_id.clone());
        let grace = launch.task.kill_policy.as_ref();
        let grace = grace.filter(|_| launch.is_executor);
        let grace = grace.and_then(|policy| duration_from_wire(policy.grace_period.as_ref()?));
        add(
            "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD",
            format_duration(grace.unwrap_or(context.kill_grace)),
        );
        add("MESOS_FRAMEWORK_ID", launch.framework_id.clone());
        add("MESOS_HTTP_COMMAND_EXECUTOR", "0".to_owned());
        add("MESOS_SLAVE_ID", launch.agent_id.clone());
        let actor = if launch.is_executor && context.enable_v0_api {
            context.executors.v0_actor(&launch.container_id)
        } else {
            tepui_libprocess::executor::AGENT_ACTOR.to_owned()
        };
        add("MESOS_SLAVE_PID", format!("{actor}@{}", context.address));
    }
    if launch.is_executor {
        for (name, value) in &context.tls_environment {
            add(name, value.clone());
        }
        let token = context.executors.token(&launch.container_id);
        add("MESOS_EXECUTOR_AUTHENTICATION_TOKEN", token);
    }
    // The Docker engine exposes only the GPUs that a container is assigned.
    if containerizer_kind(&launch.task, context.runtimes) == ContainerizerKind::Process {
        for (name, value) in &context.gpu_environment {
            add(name, value.clone());
        }
    }
    let role = resources
        .iter()
        .find_map(|resource| resource.allocation_role.as_ref());
    if let Some(role) = role {
        add("MESOS_ALLOCATION_ROLE", role.to_string());
    }
    variables
}
