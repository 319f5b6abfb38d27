//! Keeps a team's task from taking more memory than the team may have, or more weight than it has
//! requested. Such settings are lowered, not refused, so that stored definitions go on running.

use tepui_model::executor::ExecutorInfo;
use tepui_model::resources::Resources;
use tepui_model::task::TaskInfo;
use tepui_model::wire::{self, Parameter};

use super::quota_limit;
use crate::machine::Machine;
use crate::offers::accept::AcceptContext;

/// Docker's weight of one CPU.
const SHARES_PER_CPU: f64 = 1024.0;

/// Returns the memory limit to set, if the task could otherwise use more than `bound`.
fn lowered_memory_limit(task: &TaskInfo, bound: f64) -> Option<f64> {
    let request = task.resources.mem().map(|megabytes| megabytes.as_f64());
    let bound = bound.max(request.unwrap_or_default());
    // A task without a request has no limit either.
    let limit = task.wire.limits.get("mem").map(|limit| limit.value);
    let limit = limit.or(request).unwrap_or(f64::INFINITY);
    (limit > bound).then_some(bound)
}

/// Returns whether a Docker parameter could favor the task over its neighbors.
fn raises_priority(parameter: &Parameter, task: &TaskInfo) -> bool {
    match parameter.key.as_str() {
        "cpu-shares" => {
            let cpus = task.resources.cpus().unwrap_or_default().as_f64();
            // The engine reads 0 as one CPU.
            let is_within = |shares: f64| shares > 0.0 && shares <= cpus * SHARES_PER_CPU;
            !parameter.value.parse().is_ok_and(is_within)
        }
        // It would protect more than the request from being reclaimed.
        "memory-reservation" => true,
        _ => false,
    }
}

fn docker_parameters(container: Option<&wire::ContainerInfo>) -> &[Parameter] {
    let docker = container.and_then(|container| container.docker.as_ref());
    docker.map_or(&[], |docker| &docker.parameters)
}

impl Machine {
    /// Returns a valid task of a team with its settings lowered, or `None` if none is too high.
    pub(crate) fn with_team_limits(
        &self,
        accept: &AcceptContext,
        task: &TaskInfo,
    ) -> Option<TaskInfo> {
        let directory = self.config.authorizer.teams()?;
        let team = directory.team_of_role(accept.role.as_str())?;
        // A custom executor's container has the limits, which follow from the requests.
        let bound = quota_limit(&self.state, team, "mem").filter(|_| task.executor.is_none());
        let memory_limit = bound.and_then(|bound| lowered_memory_limit(task, bound));
        let has_root = directory.teams.get(team)?.root;
        let is_dropped = |parameter: &Parameter| !has_root && raises_priority(parameter, task);
        let parameters = docker_parameters(task.wire.container.as_ref());
        if memory_limit.is_none() && !parameters.iter().any(is_dropped) {
            return None;
        }
        let mut info = task.to_wire();
        if let Some(value) = memory_limit {
            let limit = wire::value::Scalar { value };
            info.limits.insert("mem".to_owned(), limit);
        }
        let container = info.container.as_mut();
        if let Some(docker) = container.and_then(|container| container.docker.as_mut()) {
            docker.parameters.retain(|parameter| !is_dropped(parameter));
        }
        let lowered = TaskInfo::from_wire(info, None);
        // The resources have the offer's role, which the message may lack.
        Some(TaskInfo {
            resources: task.resources.clone(),
            executor: task.executor.clone(),
            ..lowered
        })
    }

    /// Checks a team's new executor, which starts with `required`. It cannot be rewritten, because
    /// its later tasks repeat it.
    pub(super) fn check_team_executor(
        &self,
        accept: &AcceptContext,
        executor: &ExecutorInfo,
        required: &Resources,
    ) -> Result<(), String> {
        let Some(directory) = self.config.authorizer.teams() else {
            return Ok(());
        };
        let Some(team) = directory.team_of_role(accept.role.as_str()) else {
            return Ok(());
        };
        let has_bound = quota_limit(&self.state, team, "mem").is_some();
        if has_bound && required.mem().is_none() {
            return Err(format!(
                "executor.resources: expected mem, because team '{team}' has a limit of memory"
            ));
        }
        let has_root = directory.teams.get(team).is_some_and(|team| team.root);
        let mut parameters = docker_parameters(executor.wire.container.as_ref()).iter();
        let is_weight = |key: &str| matches!(key, "cpu-shares" | "memory-reservation");
        match parameters.find(|parameter| !has_root && is_weight(&parameter.key)) {
            Some(Parameter { key, .. }) => Err(format!(
                "executor.container: remove the parameter '{key}'; in team '{team}', the \
                 executor's resources decide that"
            )),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(resources: &str, limit: Option<f64>) -> TaskInfo {
        let limits = limit.map(|value| ("mem".to_owned(), wire::value::Scalar { value }));
        let info = wire::TaskInfo {
            resources: Resources::parse(resources, "*").unwrap().to_wire(),
            limits: limits.into_iter().collect(),
            ..wire::TaskInfo::default()
        };
        TaskInfo::from_wire(info, None)
    }

    #[test]
    fn no_task_has_a_higher_memory_limit_than_its_team() {
        for (resources, limit, expected) in [
            ("mem:32", None, None),
            ("mem:32", Some(100.0), None),
            ("mem:32", Some(500.0), Some(128.0)),
            ("mem:32", Some(f64::INFINITY), Some(128.0)),
            ("mem:200", Some(500.0), Some(200.0)),
            ("cpus:1", None, Some(128.0)),
        ] {
            let lowered = lowered_memory_limit(&task(resources, limit), 128.0);
            assert_eq!(lowered, expected, "{resources} {limit:?}");
        }
    }

    #[test]
    fn cpu_shares_can_only_lower_the_weight() {
        let raises = |value: &str| {
            let (key, value) = ("cpu-shares".to_owned(), value.to_owned());
            raises_priority(&Parameter { key, value }, &task("cpus:0.5", None))
        };
        assert_eq!(["2", "512"].map(raises), [false; 2]);
        assert_eq!(["513", "0", "-1", "0x4000"].map(raises), [true; 4]);
    }
}
