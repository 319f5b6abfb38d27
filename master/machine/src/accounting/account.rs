//! Decides who is charged for a task or an executor.

use prost::Message;
use tepui_auth::users::effective_user;
use tepui_model::id::Uuid;
use tepui_model::records::{Raw, Records};
use tepui_protocol::log;
use tepui_state::{ClusterState, TaskRecord};
use tepui_workload::services::id::{service_id, service_prefix};

/// The label that names the owner of a task or an executor.
const OWNER_LABEL: &str = "tepui.owner";
/// Longer names of owners, services and jobs are truncated.
const MAX_NAME_BYTES: usize = 255;

/// Field numbers in `mesos.v1`. Decoding whole messages would slow down every launch.
const FRAMEWORK_USER: u32 = 1;
const TASK_EXECUTOR: u32 = 5;
const TASK_LABELS: u32 = 10;
const EXECUTOR_LABELS: u32 = 14;
const COMMAND: u32 = 7;
const COMMAND_USER: u32 = 5;
const LABEL: u32 = 1;
const LABEL_KEY: u32 = 1;
const LABEL_VALUE: u32 = 2;

/// The names under which usage is summed. None of them changes while a task runs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Account {
    /// The role that the resources are allocated to.
    #[prost(string, tag = "1")]
    pub role: String,
    /// The label `tepui.owner`, or else the framework's principal, or else `user`.
    #[prost(string, tag = "2")]
    pub owner: String,
    /// The service's ID; empty for other tasks.
    #[prost(string, tag = "3")]
    pub service: String,
    /// The job's name; empty for other tasks.
    #[prost(string, tag = "4")]
    pub job: String,
    /// The user that the task runs as, for the ACL `view_tasks`.
    #[prost(string, tag = "5")]
    pub user: String,
    /// The framework's user, for the ACL `view_frameworks`.
    #[prost(string, tag = "6")]
    pub framework_user: String,
}

impl Account {
    pub(super) fn of_task(state: &ClusterState, task: &TaskRecord) -> Account {
        let info = task.info_payload();
        let user = text(info, &[COMMAND, COMMAND_USER])
            .or_else(|| text(info, &[TASK_EXECUTOR, COMMAND, COMMAND_USER]));
        let job = task.name().strip_prefix("ChronosTask:");
        let owner = owner_label(info, TASK_LABELS);
        Account {
            role: task.role().to_owned(),
            service: service_name(service_prefix(task.task_id.as_str())),
            job: truncate(job.unwrap_or_default()).to_owned(),
            ..Account::with_users(state, task.framework_id.as_str(), user, owner)
        }
    }

    pub(super) fn of_executor(state: &ClusterState, executor: &log::Executor) -> Account {
        let info = &executor.executor_info_payload;
        let user = text(info, &[COMMAND, COMMAND_USER]);
        let owner = owner_label(info, EXECUTOR_LABELS);
        let mut resources = executor.resources.iter();
        let role = resources.find_map(|it| it.allocation_info.as_ref()?.role.as_deref());
        Account {
            role: role.unwrap_or("*").to_owned(),
            service: service_name(pod_prefix(&executor.executor_id)),
            ..Account::with_users(state, &executor.framework_id, user, owner)
        }
    }

    fn with_users(
        state: &ClusterState,
        framework_id: &str,
        user: Option<&str>,
        owner: Option<&str>,
    ) -> Account {
        let framework = state.framework_by_str(framework_id);
        let framework_user = framework.and_then(|it| text(&it.info_payload, &[FRAMEWORK_USER]));
        let framework_user = effective_user(framework_user.unwrap_or_default());
        let user = effective_user(user.unwrap_or(framework_user));
        let owners = [owner, framework.map(|it| it.principal.as_str())];
        let owner = owners.into_iter().flatten().find(|it| !it.is_empty());
        Account {
            owner: truncate(owner.unwrap_or(user)).to_owned(),
            user: user.to_owned(),
            framework_user: framework_user.to_owned(),
            ..Account::default()
        }
    }
}

/// Returns the service's prefix in the ID of a pod's executor: `instance-PREFIX.UUID[.INCARNATION]`.
fn pod_prefix(executor_id: &str) -> Option<&str> {
    let (rest, last) = executor_id.strip_prefix("instance-")?.rsplit_once('.')?;
    let (prefix, uuid) = match last.parse::<u32>() {
        Ok(_) => rest.rsplit_once('.')?,
        Err(_) => (rest, last),
    };
    Uuid::parse(uuid).map(|_| prefix)
}

fn service_name(prefix: Option<&str>) -> String {
    prefix.map(truncate).map(service_id).unwrap_or_default()
}

fn truncate(name: &str) -> &str {
    &name[..name.floor_char_boundary(MAX_NAME_BYTES)]
}

fn owner_label(info: &[u8], labels_field: u32) -> Option<&str> {
    let mut labels = fields(info, labels_field).flat_map(|it| fields(it, LABEL));
    let label = labels.find(|it| text(it, &[LABEL_KEY]) == Some(OWNER_LABEL))?;
    text(label, &[LABEL_VALUE])
}

/// Returns the string at a path of field numbers in an encoded message.
fn text<'a>(message: &'a [u8], path: &[u32]) -> Option<&'a str> {
    match path.split_first() {
        Some((number, rest)) => fields(message, *number)
            .filter_map(|it| text(it, rest))
            .last(),
        None => str::from_utf8(message).ok(),
    }
}

fn fields(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    Records::new(message).filter_map(move |record| match record {
        Ok((found, Raw::Bytes(payload))) if found == number => Some(payload),
        _ => None,
    })
}
