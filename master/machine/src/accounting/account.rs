//! Decides who is charged for a task or an executor.

use prost::Message;
use tepui_auth::users::effective_user;
use tepui_protocol::log;
use tepui_state::{ClusterState, TaskRecord};
use tepui_workload::{encoded, owner::Owner, services::id::service_id};

/// The label that names the owner of a task or an executor.
const OWNER_LABEL: &str = "tepui.owner";
/// Longer names of owners, services and jobs are truncated.
const MAX_NAME_BYTES: usize = 255;

/// The number of `FrameworkInfo.user`.
const FRAMEWORK_USER: u32 = 1;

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
        let user = encoded::command_user(info).or_else(|| encoded::executor_user(info));
        let owner = encoded::task_label(info, OWNER_LABEL);
        let workload = Owner::of_task(task.task_id.as_str(), task.name(), info);
        Account {
            role: task.role().to_owned(),
            service: service_name(Some(workload)),
            job: truncate(workload.job().unwrap_or_default()).to_owned(),
            ..Account::with_users(state, task.framework_id.as_str(), user, owner)
        }
    }

    pub(super) fn of_executor(state: &ClusterState, executor: &log::Executor) -> Account {
        let info = &executor.executor_info_payload;
        let user = encoded::command_user(info);
        let owner = encoded::executor_label(info, OWNER_LABEL);
        let mut resources = executor.resources.iter();
        let role = resources.find_map(|it| it.allocation_info.as_ref()?.role.as_deref());
        Account {
            role: role.unwrap_or("*").to_owned(),
            service: service_name(Owner::of_executor(&executor.executor_id, info)),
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
        let framework_user =
            framework.and_then(|record| encoded::text(&record.info_payload, &[FRAMEWORK_USER]));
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

fn service_name(workload: Option<Owner<'_>>) -> String {
    match workload {
        Some(Owner::Service(prefix)) => service_id(truncate(prefix)),
        Some(Owner::LabeledService(name)) => name.to_owned(),
        _ => String::new(),
    }
}

fn truncate(name: &str) -> &str {
    &name[..name.floor_char_boundary(MAX_NAME_BYTES)]
}
