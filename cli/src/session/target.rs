//! Resolves the name of a task, service or job to the task in which a session runs.

use crate::{
    Context,
    commands::{
        job::locate,
        service::{
            client::MarathonClient,
            instance::{self, container_names},
        },
    },
    exit_code::FailureKind,
    ids,
    lists::columns::{TASKS, is_terminated},
};
use anyhow::{Context as _, Result, anyhow, ensure};
use serde_json::Value;
use tepui_marathon::responses::{AppJson, TaskJson};
use tepui_operator_api::Api;

/// Returns the row of the task that `name` identifies, of a running task of that service, or of the
/// latest task of that job.
pub(crate) async fn resolve(
    context: &Context,
    api: &Api,
    name: &str,
    container: Option<&str>,
    index: Option<u32>,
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
        let job_task = match &task {
            Ok(_) if index.is_none() => None,
            _ => locate::find_task(context, name, index).await?,
        };
        let task = match job_task {
            Some(chosen) => chosen.row?,
            None if index.is_some() => {
                return Err(task.err().unwrap_or_else(|| index_of_task(name)));
            }
            None => task?,
        };
        ensure!(
            container.is_none(),
            "{name} is a task; --container requires the ID of a pod"
        );
        return Ok(task);
    };
    instance::retain_index(&mut service.decoded, instance::narrow_index(index)?)?;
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

/// Returns the error for `--index` after the ID of a task.
pub(crate) fn index_of_task(name: &str) -> anyhow::Error {
    anyhow!("{name} is a task; --index requires the ID of a stateful service, or the name of a job")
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
