//! One caller's access, which a scheduler's pure code carries through a request.

use super::{Component, Denial, Directory, Grants, Level, Need, Team};
use std::{fmt, sync::Arc};

/// What the sender of a request may do. The default may do everything: teams are off, or the
/// request is the scheduler's own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access(Option<Arc<Caller>>);

#[derive(Debug, PartialEq, Eq)]
struct Caller {
    directory: Arc<Directory>,
    principal: Option<String>,
    grants: Grants,
}

impl Access {
    /// Returns the access of `principal`.
    pub fn new(directory: &Arc<Directory>, principal: Option<&str>) -> Access {
        Access(directory.enforced.then(|| {
            Arc::new(Caller {
                directory: directory.clone(),
                principal: principal.map(str::to_owned),
                grants: directory.grants(principal).into_owned(),
            })
        }))
    }

    /// Returns who is [behind](Directory::person_of) the request, if teams are on.
    pub fn person(&self) -> Option<&str> {
        let caller = self.0.as_ref()?;
        Some(caller.directory.person_of(caller.principal.as_deref()?))
    }

    /// Returns the directory while teams are on.
    pub fn directory(&self) -> Option<&Directory> {
        self.0.as_ref().map(|it| &*it.directory)
    }

    /// Returns the team that `find` names, with its settings.
    pub fn team<'a>(
        &'a self,
        find: impl FnOnce(&Directory) -> Option<&'a str>,
    ) -> Option<(&'a str, &'a Team)> {
        let directory = self.directory()?;
        let name = find(directory)?;
        Some((name, directory.teams.get(name)?))
    }

    /// Returns whether the caller meets `need`.
    pub fn has(&self, need: Need<'_>) -> bool {
        self.0.as_ref().is_none_or(|it| it.grants.permit(need, &[]))
    }

    /// Returns whether the caller is this component.
    pub fn is(&self, component: Component) -> bool {
        (self.0.as_ref()).is_some_and(|it| it.grants.components.contains(&component))
    }

    /// Checks that the caller meets the `need` of `what`.
    ///
    /// # Errors
    /// Names the missing level.
    pub fn require(&self, need: Need<'_>, what: impl fmt::Display) -> Result<(), Denial> {
        let principal = self.0.as_ref().and_then(|it| it.principal.as_deref());
        if self.has(need) {
            Ok(())
        } else {
            Err(Denial::new(principal, what, need))
        }
    }

    /// Returns the teams in which the caller deploys, or `None` if it may in all.
    pub fn deployed_teams(&self) -> Option<Vec<&str>> {
        let teams = self.0.as_ref()?.grants.teams.iter();
        let teams = teams
            .filter(|it| *it.1 >= Level::Deployer)
            .map(|it| &**it.0);
        (!self.has(Need::Cluster(Level::Deployer))).then(|| teams.collect())
    }

    /// Returns the teams that the caller is limited to, or `None` if it may view everything.
    pub fn visible_teams(&self) -> Option<Vec<&str>> {
        let caller = self.0.as_ref()?;
        let teams = caller.grants.teams.keys().map(String::as_str);
        (!self.has(Need::Cluster(Level::Viewer))).then(|| teams.collect())
    }
}
