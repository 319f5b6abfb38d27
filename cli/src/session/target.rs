//! Resolves the name of a task or service to the task in which a session runs.

use crate::{
    Context,
    commands::service::client::MarathonClient,
    exit_code::FailureKind,
    ids,
    lists::columns::{TASKS, is_terminated},
};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tepui_operator_api::{Api, text};

/// Returns the row of the task that `name` identifies, or of a running task of that service.
pub(crate) async fn resolve(
    context: &Context,
    api: &Api,
    name: &str,
    container: Option<&str>,
) -> Result<Value> {
    let task = match ids::resolve(api, &TASKS, name).await {
        Ok(task) if container.is_none() && !is_terminated(&task) => return Ok(task),
        Err(error) if FailureKind::from_error(&error) == Some(FailureKind::NoMaster) => {
            return Err(error);
        }
        task => task,
    };
    let Some((_, service)) = MarathonClient::find_service(context, name).await? else {
        let task = task?;
        ensure!(
            container.is_none(),
            "{name} is a task; --container requires the ID of a pod"
        );
        return Ok(task);
    };
    let running = running_tasks(&service, container)?;
    let id = text(&service, "id");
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

fn elements<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    value[key].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the running tasks of an app, or of one container of a pod, newest first.
fn running_tasks<'a>(service: &'a Value, container: Option<&str>) -> Result<Vec<&'a str>> {
    let id = text(service, "id");
    let containers = elements(&service["pod"], "containers").iter();
    let names: Vec<&str> = containers.map(|it| text(it, "name")).collect();
    if let Some(name) = container {
        ensure!(!names.is_empty(), "{id} is not a pod; omit --container");
        ensure!(
            names.contains(&name),
            "{id} has no container {name:?}; it has {}",
            names.join(", ")
        );
    }
    let mut instances: Vec<&Value> = elements(service, "tasks").iter().collect();
    instances.sort_by_key(|it| std::cmp::Reverse(text(it, "stagedAt")));
    let tasks =
        instances
            .into_iter()
            .filter_map(|instance| match container.or(names.first().copied()) {
                Some(name) => elements(instance, "containers")
                    .iter()
                    .find(|it| it["name"] == name),
                None => Some(instance),
            });
    Ok(tasks
        .filter(|it| it["state"] == "TASK_RUNNING")
        .map(|it| text(it, "id"))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn pod_defaults_to_its_first_container() {
        let instance = |id: &str, staged: &str, sidecar: &str| {
            json!({"stagedAt": staged, "containers": [
                {"name": "web", "id": format!("{id}.web"), "state": "TASK_RUNNING"},
                {"name": "log", "id": format!("{id}.log"), "state": sidecar},
            ]})
        };
        let pod = json!({
            "id": "/p",
            "pod": {"containers": [{"name": "web"}, {"name": "log"}]},
            "tasks": [instance("old", "1", "TASK_RUNNING"), instance("new", "2", "TASK_STARTING")],
        });
        assert_eq!(running_tasks(&pod, None).unwrap(), ["new.web", "old.web"]);
        assert_eq!(running_tasks(&pod, Some("log")).unwrap(), ["old.log"]);
        let error = running_tasks(&pod, Some("db")).unwrap_err().to_string();
        assert!(error.ends_with("it has web, log"), "{error}");
    }
}
