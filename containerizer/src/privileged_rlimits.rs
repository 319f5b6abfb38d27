//! Which limits of a task are a privilege.
//!
//! `rlimit_info` is set with the agent's rights, so that a task may open more files, or lock more memory, than the
//! machine gives its user: its cgroup pays for that. What would take the processors from all others, cgroup or not, it
//! gets only as far as the agent itself may have it.

use crate::{process::Failure, users::User};
use rustix::process::{Resource, getrlimit};
use tepui_model::wire::{self, r_limit_info::r_limit::Type};

/// Looks at the limits of a task that runs as this user of the machine; `None` is the agent's own.
///
/// # Errors
/// The limit that puts it before everybody else.
pub(crate) fn permit(
    container: Option<&wire::ContainerInfo>,
    user: Option<&User>,
) -> Result<(), Failure> {
    let Some(user) = user.filter(|it| it.uid != 0) else {
        return Ok(());
    };
    let limits = container.and_then(|it| it.rlimit_info.as_ref());
    for limit in limits.into_iter().flat_map(|it| &it.rlimits) {
        // Without a number it is no limit at all.
        let wanted = limit.hard.unwrap_or(libc::RLIM_INFINITY);
        if let Some(most) = highest(limit.r#type()).filter(|it| wanted > *it) {
            let (name, user) = (limit.r#type().as_str_name(), &user.name);
            return Err(Failure::invalid(format!(
                "rlimit_info: {name} of user '{user}' must not exceed that of the agent, {most}"
            )));
        }
    }
    Ok(())
}

/// The highest limit that others than root may ask for; `None` for what is no privilege.
fn highest(kind: Type) -> Option<u64> {
    let own = |it| getrlimit(it).maximum.unwrap_or(libc::RLIM_INFINITY);
    match kind {
        Type::RlmtRtprio => Some(own(Resource::Rtprio)),
        // 20 is the priority that every process begins with.
        Type::RlmtNice => Some(own(Resource::Nice).max(20)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::r_limit_info::RLimit;

    fn limited(kind: Type, limits: Option<u64>, uid: u32) -> Result<(), Failure> {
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
        permit(Some(&container), Some(&user))
    }

    #[test]
    fn nobody_but_root_comes_before_others() {
        for kind in [Type::RlmtRtprio, Type::RlmtNice] {
            let most = highest(kind).expect("a privilege");
            assert_eq!(limited(kind, Some(most), 1000), Ok(()));
            for beyond in [Some(most + 1), None] {
                let refused = limited(kind, beyond, 1000).expect_err("a privilege");
                assert!(refused.message.contains(kind.as_str_name()), "{refused:?}");
                assert_eq!(limited(kind, beyond, 0), Ok(()));
            }
        }
        for usual in [Type::RlmtNofile, Type::RlmtMemlock, Type::RlmtCore] {
            assert_eq!(limited(usual, None, 1000), Ok(()));
        }
    }
}
