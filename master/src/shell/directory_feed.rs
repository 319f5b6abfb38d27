//! Gives a master's handlers the directory of teams that is in its committed state.

use crate::config::MasterSettings;
use tepui_master_machine::teams::DirectoryReader;
use tepui_service::{
    auth::{BasicAuthenticator, acls::Authorizer, teams::Directory},
    reload::Reloadable,
    security::teams,
};
use tepui_state::ClusterState;

/// Runs on the Raft thread of leaders and followers alike.
pub(super) struct DirectoryFeed {
    accounts: Reloadable<BasicAuthenticator>,
    rules: Reloadable<Authorizer>,
    reader: DirectoryReader,
    has_installed: bool,
}

impl DirectoryFeed {
    pub(super) fn new(settings: &MasterSettings) -> DirectoryFeed {
        DirectoryFeed {
            accounts: settings.authenticator.clone(),
            rules: settings.authorizer.clone(),
            reader: DirectoryReader::default(),
            has_installed: false,
        }
    }

    /// Installs the state's directory if it has changed.
    pub(super) fn follow(&mut self, state: &ClusterState) {
        if self.reader.follow(state) || !self.has_installed {
            let directory = Directory {
                operators: self.rules.current().named_operators(),
                ..self.reader.directory().clone()
            };
            teams::install(directory, &self.accounts, &self.rules);
            self.has_installed = true;
        }
    }
}
