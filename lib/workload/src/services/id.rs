//! The IDs of instances and tasks. Those of the service `/shop/web` have these forms:
//!
//! | ID of | Form |
//! |---|---|
//! | an instance | `shop_web.instance-UUID` |
//! | an app's task | `INSTANCE._app.INCARNATION` |
//! | the task of a pod's container | `INSTANCE.CONTAINER.INCARNATION` |
//! | all tasks of one launch of a pod: its row in the endpoint table | `INSTANCE.INCARNATION` |
//!
//! IDs are parsed from the end, because a service's name may contain dots and `instance-`.

use std::fmt::{self, Display};
use tepui_model::id::Uuid;

/// Stands in an app's task IDs where a pod's have the container name.
pub const APP_TASK_NAME: &str = "_app";

/// Separates the service from the UUID in an instance's ID.
pub const INSTANCE_SEPARATOR: &str = ".instance-";

/// Follows a service's ID in the ID under which its `preDeploy` command runs. No service can have
/// such an ID, because of the capital letter.
pub const PRE_DEPLOY_SUFFIX: &str = "/preDeploy";

const VERSION_BITS: u128 = 0xf << 76;
const INDEXED_VERSION: u128 = 8 << 76;
const INDEX_BITS: u128 = 0xffff;

/// Returns the UUID of a stateful service's instance: one of version 8 that ends with the index.
/// Task IDs and reservations therefore tell the index even if the instance's record is lost.
pub fn with_index(uuid: u128, index: u16) -> u128 {
    uuid & !(VERSION_BITS | INDEX_BITS) | INDEXED_VERSION | u128::from(index)
}

/// Returns the index in an instance's UUID, if it has one.
pub fn index_of(uuid: u128) -> Option<u16> {
    let index = u16::try_from(uuid & INDEX_BITS).ok();
    index.filter(|_| uuid & VERSION_BITS == INDEXED_VERSION)
}

/// Returns the index of the instance with this ID, if its service is stateful.
pub fn instance_index(instance_id: &str) -> Option<u16> {
    let (_, uuid) = parse_instance_id(instance_id)?;
    index_of(u128::from_be_bytes(*uuid.as_bytes()))
}

/// Converts `/shop/web` to `shop_web`, the form that starts task IDs.
pub fn task_id_prefix(service_id: &str) -> String {
    service_id.trim_start_matches('/').replace('/', "_")
}

/// Converts `shop_web` to `/shop/web`. This is exact, because service IDs contain no `_`.
pub fn service_id(prefix: &str) -> String {
    let mut id = String::with_capacity(prefix.len() + 1);
    for segment in prefix.split('_') {
        id.push('/');
        id.push_str(segment);
    }
    id
}

/// Returns the [prefix](task_id_prefix) of a service's task, or `None` for any other task. The task
/// of a `preDeploy` command belongs to the service that has the command.
pub fn service_prefix(task_id: &str) -> Option<&str> {
    let (prefix, _) = parse_instance_id(TaskId::split(task_id)?.instance)?;
    let parent = prefix.strip_suffix(&PRE_DEPLOY_SUFFIX[1..]);
    let prefix = parent.and_then(|it| it.strip_suffix('_')).unwrap_or(prefix);
    // A job's arguments end its task IDs, and may look like a service's. Services have no colon.
    (!prefix.is_empty() && !prefix.contains(':')).then_some(prefix)
}

/// Splits an instance's ID into its service's [prefix](task_id_prefix) and its UUID.
pub fn parse_instance_id(id: &str) -> Option<(&str, Uuid)> {
    let (prefix, uuid) = id.rsplit_once(INSTANCE_SEPARATOR)?;
    Some((prefix, Uuid::parse(uuid)?))
}

/// Formats an ID from the parts of a [`TaskId`].
pub fn format_task_id(
    instance: impl Display,
    name: Option<&str>,
    incarnation: impl Display,
) -> impl Display {
    fmt::from_fn(move |f| match name {
        Some(name) => write!(f, "{instance}.{name}.{incarnation}"),
        None => write!(f, "{instance}.{incarnation}"),
    })
}

/// The ID of a task, or of the one row that the tasks of a pod instance share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TaskId<'a> {
    /// The instance's ID.
    pub instance: &'a str,
    /// The container's name or [`APP_TASK_NAME`]. `None` for a pod instance's row.
    pub name: Option<&'a str>,
    /// The number of the launch, counted from 1.
    pub incarnation: &'a str,
}

impl<'a> TaskId<'a> {
    /// Splits the ID of a task, which must end with a number. [`parse_instance_id`] checks the rest.
    pub fn split(id: &'a str) -> Option<TaskId<'a>> {
        let (rest, incarnation) = id.rsplit_once('.')?;
        let (instance, name) = rest.rsplit_once('.')?;
        incarnation.parse::<u32>().ok()?;
        Some(TaskId {
            instance,
            name: Some(name),
            incarnation,
        })
    }

    /// Parses the ID of a task or a row that is known to be Marathon's. The UUID and the
    /// incarnation need not be valid.
    pub fn parse(id: &'a str) -> Option<TaskId<'a>> {
        let is_instance = |id: &str| {
            let parts = id.rsplit_once(INSTANCE_SEPARATOR);
            parts.is_some_and(|(_, uuid)| !uuid.contains('.'))
        };
        let (rest, incarnation) = id.rsplit_once('.')?;
        let (before, last) = rest.rsplit_once('.')?;
        // A container's name may start with `instance-` too.
        let (instance, name) = if is_instance(before) && parse_instance_id(rest).is_none() {
            (before, Some(last))
        } else {
            (rest, None)
        };
        is_instance(instance).then_some(TaskId {
            instance,
            name,
            incarnation,
        })
    }

    /// Returns the ID of the app or pod.
    pub fn service_id(self) -> Option<String> {
        let (prefix, _) = self.instance.rsplit_once(INSTANCE_SEPARATOR)?;
        Some(service_id(prefix))
    }

    /// Returns whether the task or row belongs to a pod.
    pub fn is_of_pod(self) -> bool {
        self.name != Some(APP_TASK_NAME)
    }

    /// Returns the ID of the row that lists this task.
    pub fn row_id(self) -> String {
        let name = self.name.filter(|_| !self.is_of_pod());
        format_task_id(self.instance, name, self.incarnation).to_string()
    }
}
