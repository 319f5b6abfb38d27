//! Restricts the rlimits that grant scheduling privileges (`RLIMIT_RTPRIO`, `RLIMIT_NICE`).
//!
//! `rlimit_info` is applied with the agent's privileges, so a task may open more files or lock more
//! memory than the host allows its user; its cgroup is charged for that. Scheduling priority can
//! starve other tasks of CPU regardless of cgroups, so a task's limit for it may not exceed the
//! agent's own.

use crate::{process::LaunchError, users::User};
use rustix::process::{Resource, getrlimit};
use tepui_model::wire::{self, r_limit_info::r_limit::Type};

/// Validates the rlimits of a task that runs as `user`; `None` means the agent's user.
///
/// # Errors
/// A scheduling priority limit exceeds the allowed maximum.
pub(crate) fn validate(
    container: Option<&wire::ContainerInfo>,
    user: Option<&User>,
) -> Result<(), LaunchError> {
    let Some(user) = user.filter(|it| it.uid != 0) else {
        return Ok(());
    };
    let limits = container.and_then(|it| it.rlimit_info.as_ref());
    for limit in limits.into_iter().flat_map(|it| &it.rlimits) {
        // A missing value means unlimited.
        let requested = limit.hard.unwrap_or(libc::RLIM_INFINITY);
        if let Some(max) = max_unprivileged_limit(limit.r#type()).filter(|it| requested > *it) {
            let (name, user) = (limit.r#type().as_str_name(), &user.name);
            return Err(LaunchError::invalid(format!(
                "rlimit_info: {name} of user '{user}' must not exceed the agent's limit of {max}"
            )));
        }
    }
    Ok(())
}

/// Returns the highest limit that a non-root task may request, or `None` if the limit is
/// unrestricted.
fn max_unprivileged_limit(kind: Type) -> Option<u64> {
    let agent_limit = |it| getrlimit(it).maximum.unwrap_or(libc::RLIM_INFINITY);
    match kind {
        Type::RlmtRtprio => Some(agent_limit(Resource::Rtprio)),
        // A limit of 20 corresponds to nice 0, the default priority.
        Type::RlmtNice => Some(agent_limit(Resource::Nice).max(20)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::r_limit_info::RLimit;

    fn validate_limit(kind: Type, limits: Option<u64>, uid: u32) -> Result<(), LaunchError> {
        let limit = RLimit {
            r#type: Some(kind as i32),
            soft: limits,
            hard: limits,
        };
        let container = wire::ContainerInfo {
            rlimit_info: Some(wire::RLimitInfo {
                rlimits: vec![limit],
            }),
            ..Default::default()
        };
        let user = User {
            uid,
            ..User::unknown()
        };
        validate(Some(&container), Some(&user))
    }

    #[test]
    fn only_root_may_raise_scheduling_priority() {
        for kind in [Type::RlmtRtprio, Type::RlmtNice] {
            let max = max_unprivileged_limit(kind).expect("restricted limit");
            assert_eq!(validate_limit(kind, Some(max), 1000), Ok(()));
            for too_high in [Some(max + 1), None] {
                let error =
                    validate_limit(kind, too_high, 1000).expect_err("limit above the maximum");
                assert!(error.message.contains(kind.as_str_name()), "{error:?}");
                assert_eq!(validate_limit(kind, too_high, 0), Ok(()));
            }
        }
        for unrestricted in [Type::RlmtNofile, Type::RlmtMemlock, Type::RlmtCore] {
            assert_eq!(validate_limit(unrestricted, None, 1000), Ok(()));
        }
    }
}
