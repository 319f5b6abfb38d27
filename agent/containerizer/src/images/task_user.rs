//! Chooses the user that a task runs as in its image.

use super::accounts::Accounts;
use crate::{process::LaunchError, spec::ContainerSpec, users::User};
use tepui_auth::users::is_root;

/// A task's user, and where its numbers come from.
pub(super) enum TaskUser {
    /// An account of the host, which already owns the sandbox.
    OfHost(User),
    /// An account of the image, or a number. It may mean an unrelated account on the host.
    OfImage(User),
}

/// `host_user` is the task's user on the host, and `image_user` the image's `USER`, which may be empty.
pub(super) fn choose(
    spec: &ContainerSpec,
    host_user: Option<&User>,
    image_user: &str,
    accounts: &Accounts,
) -> Result<TaskUser, LaunchError> {
    let resolve = |what: &str, name: &str| {
        let user = accounts.resolve(if name.is_empty() { "0" } else { name });
        user.ok_or_else(|| {
            LaunchError::invalid(format!(
                "{what} '{name:.100}' is not in the image's /etc/passwd or /etc/group; use an \
                 account of the image, or a number"
            ))
        })
    };
    let docker = spec.docker_options.as_ref();
    if spec.has_docker_user() {
        let mut user = match docker.and_then(|options| options.user.as_ref()) {
            Some(name) => resolve("the docker parameter user", name)?,
            None => resolve("the image's USER", image_user)?,
        };
        for group in docker.iter().flat_map(|options| &options.groups) {
            let member = resolve("the docker parameter group-add", &format!("0:{group}"))?;
            user.groups.push(member.gid);
        }
        return Ok(TaskUser::OfImage(user));
    }
    match host_user {
        Some(user) if user.is_unknown() => {
            let name = spec.user_name().unwrap_or_default();
            let user = resolve("the task's user, which this host lacks,", name)?;
            // Authorization is about the name, so an image cannot make it root's.
            if user.uid == 0 && !is_root(name) {
                return Err(LaunchError::invalid(format!(
                    "the user '{name:.100}' is root in the image; set the user to root instead"
                )));
            }
            Ok(TaskUser::OfImage(user))
        }
        // Authorization is about this user, so no image can choose another.
        Some(user) if user.uid != 0 => {
            let account = accounts.resolve(&user.uid.to_string());
            let home = account.map_or("/".into(), |account| account.home);
            Ok(TaskUser::OfHost(User {
                home,
                ..user.clone()
            }))
        }
        _ if spec.command.user().is_empty() => {
            resolve("the image's USER", image_user).map(TaskUser::OfImage)
        }
        _ => resolve("the user", "0").map(TaskUser::OfImage),
    }
}
