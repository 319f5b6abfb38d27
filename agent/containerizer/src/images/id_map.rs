//! The IDs of a task's user namespace. Root in it is the task's user on the host, so the sandbox and
//! the team's other files are root's there. The other accounts have IDs in the team's range.

use crate::{process::LaunchError, spec::ContainerSpec, users::User};
use serde::{Deserialize, Serialize};
use std::fmt;
use tepui_auth::teams::{ALL_ID_RANGES, IDS_PER_TEAM};

/// The user and the group of a file or a process.
pub(super) type Owner = (u32, u32);

/// Maps the IDs of an image to those of the host. It is displayed as the shim reads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IdMap {
    pub root_uid: u32,
    pub root_gid: u32,
    /// The start of the team's range, to which every ID but 0 is added.
    pub first: u32,
}

impl IdMap {
    /// Returns the map of a task whose user on the host is `host_user`, if it has a user namespace.
    pub(super) fn of(
        spec: &ContainerSpec,
        host_user: Option<&User>,
    ) -> Result<Option<IdMap>, LaunchError> {
        let Some(first) = spec.first_id else {
            return Ok(None);
        };
        if !ALL_ID_RANGES.contains(&first) || !first.is_multiple_of(IDS_PER_TEAM) {
            let problem = format!("{first} is not the first ID of a team's range");
            return Err(LaunchError::invalid(problem));
        }
        let user = host_user.filter(|user| user.uid != 0 && !user.is_unknown());
        let user = user.ok_or_else(|| {
            LaunchError::invalid(
                "user: in a user namespace, it must be an account of the host other than root; \
                 remove it to get the team's",
            )
        })?;
        Ok(Some(IdMap {
            root_uid: user.uid,
            root_gid: user.gid,
            first,
        }))
    }

    pub(super) fn root(self) -> Owner {
        (self.root_uid, self.root_gid)
    }

    /// Returns the host's number for a user of the image, or `None` if it is too large.
    pub(super) fn uid(self, id: u32) -> Option<u32> {
        self.shift(id, self.root_uid)
    }

    /// Returns the host's number for a group of the image, or `None` if it is too large.
    pub(super) fn gid(self, id: u32) -> Option<u32> {
        self.shift(id, self.root_gid)
    }

    fn shift(self, id: u32, root: u32) -> Option<u32> {
        match id {
            0 => Some(root),
            _ => (id < IDS_PER_TEAM).then(|| self.first + id),
        }
    }

    /// Returns an account of the image with the host's numbers.
    ///
    /// # Errors
    /// One of its IDs is too large.
    pub fn to_host(self, user: User) -> Result<User, String> {
        let too_large = || {
            format!(
                "the user '{:.100}' has an ID above {}, which a user namespace lacks; choose \
                 another user",
                user.name,
                IDS_PER_TEAM - 1
            )
        };
        let groups = user.groups.iter().map(|group| self.gid(*group));
        let groups = groups.collect::<Option<_>>().ok_or_else(too_large)?;
        let uid = self.uid(user.uid).ok_or_else(too_large)?;
        let gid = self.gid(user.gid).ok_or_else(too_large)?;
        Ok(User {
            uid,
            gid,
            groups,
            ..user
        })
    }
}

impl fmt::Display for IdMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.root_uid, self.root_gid, self.first)
    }
}
