//! Resolves the name of a task or service to the task in which a session runs.

use crate::{
    Context,
    commands::service::{
        client::MarathonClient,
        instance::{self, container_names},
    },
    exit_code::FailureKind,
    ids,
    lists::columns::{TASKS, is_terminated},
};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tepui_marathon::responses::{AppJson, TaskJson};
use tepui_operator_api::Api;

/// Returns the row of the task that `name` identifies, or of a running task of that service.
pub(crate) async fn resolve(
    context: &Context,
    api: &Api,
    name: &str,
    container: Option<&str>,
    index: Option<u16>,
) -> Result<Value> {
    let task = match ids::resolve(api, &TASKS, name).await {
        Ok(task) if container.is_none() && index.is_none() && !is_terminated(&task) => {
            return Ok(task);
        }
        Err(error) if FailureKind::from_error(&error) == Some(FailureKind::NoMaster) => {
            return Err(error);
        }
        task => task,
    };
    let Some((_, mut service)) = MarathonClient::find_service(context, name).await? else {
        let task = task?;
        ensure!(
            container.is_none(),
            "{name} is a task; --container requires the ID of a pod"
        );
        ensure!(
            index.is_none(),
            "{name} is a task; --index requires the ID of a stateful service"
        );
        return Ok(task);
    };
    instance::retain_index(&mut service.decoded, index)?;
    let running = running_tasks(&service, container)?;
    let id = service.id();
    let newest = running.first().with_context(|| {
        format!("{id} has no running instance; run `tepui service explain {id}` for the reason")
    })?;
    if running.len() > 1 {
        eprintln!(
            "tepui: using {newest}, the newest of {} instances",
            running.len()
        );
    }
    ids::resolve(api, &TASKS, newest).await
}

/// Returns the running tasks of an app, or of one container of a pod, newest first.
fn running_tasks<'a>(service: &'a AppJson, container: Option<&str>) -> Result<Vec<&'a str>> {
    let (id, names) = (service.id(), container_names(service));
    if let Some(name) = container {
        ensure!(!names.is_empty(), "{id} is not a pod; omit --container");
        ensure!(
            names.contains(&name),
            "{id} has no container {name:?}; it has {}",
            names.join(", ")
        );
    }
    let mut instances: Vec<&TaskJson> = service.tasks().iter().collect();
    instances.sort_by_key(|instance| std::cmp::Reverse(instance.staged_at));
    let container = container.or(names.first().copied());
    let running = instances.into_iter().filter_map(|instance| {
        let (id, state) = match container {
            Some(name) => {
                let task = instance.containers.iter().find(|task| task.name == name)?;
                (&task.id, &task.state)
            }
            None => (&instance.id, &instance.state),
        };
        (state == "TASK_RUNNING").then_some(id.as_str())
    });
    Ok(running.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::{decode, version};
    use serde_json::json;

    #[test]
    fn pod_defaults_to_its_first_container() {
        let instance = |id: &str, staged: i64, sidecar: &str| {
            json!({"stagedAt": version(staged), "containers": [
                {"name": "web", "id": format!("{id}.web"), "state": "TASK_RUNNING"},
                {"name": "log", "id": format!("{id}.log"), "state": sidecar},
            ]})
        };
        let pod = json!({
            "id": "/p",
            "pod": {"containers": [{"name": "web"}, {"name": "log"}]},
            "tasks": [instance("old", 1, "TASK_RUNNING"), instance("new", 2, "TASK_STARTING")],
        });
        let pod: AppJson = decode(&pod).unwrap();
        assert_eq!(running_tasks(&pod, None).unwrap(), ["new.web", "old.web"]);
        assert_eq!(running_tasks(&pod, Some("log")).unwrap(), ["old.log"]);
        let error = running_tasks(&pod, Some("db")).unwrap_err().to_string();
        assert!(error.ends_with("it has web, log"), "{error}");
    }
}
