//! Gives a master's handlers the directory of teams that is in its committed state.

use crate::config::MasterSettings;
use tepui_master_machine::teams::{read_directory, stored_directory};
use tepui_service::{
    auth::{BasicAuthenticator, acls::Authorizer},
    reload::Reloadable,
    security::teams,
};
use tepui_state::ClusterState;

/// Runs on the Raft thread of leaders and followers alike.
pub(super) struct DirectoryFeed {
    accounts: Reloadable<BasicAuthenticator>,
    rules: Reloadable<Authorizer>,
    /// The version of the variable that was read last. The outer `None` means that none was.
    read: Option<Option<u64>>,
}

impl DirectoryFeed {
    pub(super) fn new(settings: &MasterSettings) -> DirectoryFeed {
        DirectoryFeed {
            accounts: settings.authenticator.clone(),
            rules: settings.authorizer.clone(),
            read: None,
        }
    }

    /// Installs the state's directory if it has changed.
    pub(super) fn follow(&mut self, state: &ClusterState) {
        let version = stored_directory(state).map(|it| it.version);
        if self.read.replace(version) != Some(version) {
            let directory = read_directory(state, &self.rules.current());
            teams::install(directory, &self.accounts, &self.rules);
        }
    }
}
