//! Applies a client's change to the directory.

use std::fmt;
use std::sync::Arc;

use tepui_auth::acls::Authorizer;
use tepui_auth::hosts::Role;
use tepui_auth::teams::{Change, Directory};
use tepui_model::id::Principal;
use tepui_state::{CLUSTER_SETTINGS_VERSION, DIRECTORY_RECORDS_VERSION, MASTER_VARIABLES_VERSION};

use crate::machine::Machine;
use crate::operator_calls::OperatorRejection;
use crate::output::ResponseStatus::{BadRequest, Conflict, Forbidden};

/// A change whose secrets the I/O shell has hashed.
#[derive(Clone)]
pub struct SealedChange {
    /// The change.
    pub change: Change,
    /// Secret random bytes.
    pub random: [u8; 32],
}

impl fmt::Debug for SealedChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.change.describe())
    }
}

impl Machine {
    /// Takes the directory from the state, which is ahead of the I/O shell's.
    pub(crate) fn load_directory(&mut self) {
        self.use_directory(Directory {
            operators: self.config.authorizer.named_operators(),
            ..super::DirectoryReader::read(&self.state)
        });
    }

    fn use_directory(&mut self, directory: Directory) {
        self.config.authorizer = self
            .config
            .authorizer
            .with_directory(directory.into())
            .into();
    }

    /// Replaces the ACLs and keeps the directory.
    pub(crate) fn update_acls(&mut self, rules: &Authorizer) {
        let directory = self.config.authorizer.directory().clone();
        self.config.authorizer = Arc::new(rules.with_directory(directory));
    }

    /// Applies a change. While teams are off, the caller has checked `manage_masters`.
    pub(crate) fn change_directory(
        &mut self,
        principal: Option<&Principal>,
        SealedChange { mut change, random }: SealedChange,
    ) -> Result<(), OperatorRejection> {
        let caller = principal.map(Principal::as_str);
        let directory = self.config.authorizer.directory().clone();
        if directory.enforced {
            let decision = directory.authorize(caller, &change);
            decision.map_err(|it| OperatorRejection::new(Forbidden, it.to_string()))?;
        }
        let version = self.state.cluster_version();
        if version < MASTER_VARIABLES_VERSION {
            let message = format!(
                "teams need cluster version {MASTER_VARIABLES_VERSION}, and the cluster is at \
                 version {version}: upgrade all masters, then run `tepui master upgrade`"
            );
            return Err(OperatorRejection::new(BadRequest, message));
        }
        if let Change::SetProvider(provider) = &mut change {
            if version >= CLUSTER_SETTINGS_VERSION {
                provider.close_client_list(directory.provider.as_ref());
            } else if provider.clients.is_some() {
                let message = format!(
                    "clients: it needs cluster version {CLUSTER_SETTINGS_VERSION}, and the cluster \
                     is at version {version}: upgrade all masters, then run `tepui master upgrade`"
                );
                return Err(OperatorRejection::new(BadRequest, message));
            }
        }
        let now = self.wall.as_secs() as u64;
        let next = directory.apply(caller.unwrap_or_default(), change.clone(), now, &random);
        let mut next = next.map_err(|it| OperatorRejection::new(BadRequest, it.to_string()))?;
        if self.has_directory_records() {
            next.store_first_ids();
        } else if next.teams.values().any(|team| !team.directories.is_empty())
            || next.users.values().any(|user| user.unix_account.is_some())
        {
            let message = format!(
                "directories and Unix accounts need cluster version {DIRECTORY_RECORDS_VERSION}, and the \
                 cluster is at version {version}: upgrade all masters, then run `tepui master upgrade`"
            );
            return Err(OperatorRejection::new(BadRequest, message));
        } else {
            // An older master would drop them.
            next.removed_teams.clear();
        }
        if version < CLUSTER_SETTINGS_VERSION && !next.hosts.settings.is_empty() {
            let message = format!(
                "the hosts' settings need cluster version {CLUSTER_SETTINGS_VERSION}, and the \
                 cluster is at version {version}: run `tepui host upgrade --raise_version`"
            );
            return Err(OperatorRejection::new(BadRequest, message));
        }
        let effects = match &change {
            Change::Enable { force: false, .. } => self.new_effects(&next, None),
            Change::CreateTeam(it) | Change::UpdateTeam(it) if !it.force => {
                self.new_effects(&next, Some(&it.name))
            }
            Change::RemoveTeam { name, .. }
                if self.tasks_of_teams(&directory, Some(name)).count() > 0 =>
            {
                let message = format!("team '{name}' still has tasks: stop them first");
                return Err(OperatorRejection::new(Conflict, message));
            }
            _ => Vec::new(),
        };
        if !effects.is_empty() {
            let message = format!(
                "this affects running work; correct that, or repeat it with --force:\n  {}",
                effects.join("\n  ")
            );
            return Err(OperatorRejection::new(Conflict, message));
        }
        self.store_directory(&next)?;
        // A removed host's balancer cannot withdraw its registration, for which deployments would wait.
        let have_hosts_changed = !Arc::ptr_eq(&directory.hosts, &next.hosts);
        let hosts = directory
            .hosts
            .members
            .keys()
            .take_while(|_| have_hosts_changed);
        for id in hosts.filter(|id| !next.hosts.members.contains_key(*id)) {
            for role in [Role::Lb, Role::Dns] {
                self.remove_variables_of(&role.common_name(id));
            }
            self.remove_agents_of(&Role::Agent.common_name(id));
        }
        self.use_directory(next);
        self.networks.is_stale |= have_hosts_changed;
        Ok(())
    }
}
