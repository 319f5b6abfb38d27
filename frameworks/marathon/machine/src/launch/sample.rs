//! Builds the tasks that a definition would launch, so that they can be checked before it is stored.

use super::{GroupIdentity, LaunchContext, MissingSecret, build_task_group, build_task_info};
use crate::{App, InstanceId, Settings, command::SecretValue};
use bytes::Bytes;
use imbl::OrdMap;
use tepui_model::wire::{AgentId, ExecutorInfo, TaskInfo};

/// Returns the tasks of one instance, and a pod's executor. They have no resources, ports or secret
/// values.
///
/// # Errors
/// The definition uses a secret that `may_use` refuses.
pub(crate) fn sample_tasks(
    app: &App,
    settings: &Settings,
    may_use: impl Fn(&str) -> bool,
) -> Result<(Vec<TaskInfo>, Option<ExecutorInfo>), MissingSecret> {
    let instance = InstanceId {
        app: app.id.clone(),
        uuid: 0,
    };
    let mut secrets = OrdMap::new();
    for name in app.secrets.values().map(|it| it.trim_start_matches('/')) {
        if !may_use(name) {
            return Err(MissingSecret(name.to_owned()));
        }
        secrets.insert(name.to_owned(), SecretValue(Bytes::new()));
    }
    // A name that `secrets` does not declare is used as it is, and so fails here.
    let launch = LaunchContext {
        app,
        task_id: instance.task_id(1),
        member: None,
        agent_id: AgentId::default(),
        hostname: "",
        ports: &[],
        resources: Vec::new(),
        enforces_role: None,
        secrets: &secrets,
        settings,
    };
    let Some(pod) = &app.pod else {
        return Ok((vec![build_task_info(launch)?], None));
    };
    let identity = GroupIdentity {
        instance: &instance,
        incarnation: 1,
        framework_id: None,
    };
    let group = build_task_group(launch, pod, identity)?.launch_group;
    Ok(group.map_or_else(Default::default, |it| {
        (it.task_group.tasks, Some(it.executor))
    }))
}
