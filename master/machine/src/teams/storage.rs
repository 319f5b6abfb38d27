//! Where the state has the directory: in records, or in a variable until the cluster version is raised.

use std::collections::BTreeSet;

use prost::Message as _;
use tepui_auth::teams::Directory;
use tepui_protocol::log::{self, operation::Kind};
use tepui_state::master_variables::{OWNER, TEAMS};
use tepui_state::{ClusterState, DIRECTORY_RECORDS_VERSION, DirectoryRecords};

use crate::machine::Machine;
use crate::operator_calls::OperatorRejection;
use crate::output::ResponseStatus::BadRequest;

/// Schedulers, and agents that are new, get the directory in one message.
const MAX_STORED_BYTES: usize = 4 << 20;

/// Follows the directory through states, in time that is proportional to its changes.
#[derive(Debug, Default)]
pub struct DirectoryReader {
    directory: Directory,
    records: DirectoryRecords,
    /// The version of the variable, if the directory was read from that.
    variable_version: Option<u64>,
}

impl DirectoryReader {
    /// Reads a state's directory, which has no `--operators`.
    pub fn read(state: &ClusterState) -> Directory {
        let mut reader = DirectoryReader::default();
        reader.follow(state);
        reader.directory
    }

    /// Returns the directory of the last state, without `--operators`.
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Moves on to a state, and returns whether its directory may differ.
    pub fn follow(&mut self, state: &ClusterState) -> bool {
        let variable = state.variable(OWNER, TEAMS);
        let version = variable.map(|variable| variable.version);
        let is_other_variable = version != self.variable_version;
        if is_other_variable {
            let json = variable.map(|variable| &variable.value[..]);
            *self = DirectoryReader {
                directory: Directory::from_stored(json, BTreeSet::new()),
                records: DirectoryRecords::default(),
                variable_version: version,
            };
        }
        if variable.is_some() || self.records.is_same(state.directory()) {
            return is_other_variable;
        }
        let change = state.directory().change_since(&self.records);
        self.directory.apply_change(&change);
        self.records = state.directory().clone();
        is_other_variable || !change.is_empty()
    }
}

impl Machine {
    pub(crate) fn has_directory_records(&self) -> bool {
        self.state.cluster_version() >= DIRECTORY_RECORDS_VERSION
    }

    /// Stores `next` in place of the current directory.
    pub(super) fn store_directory(&mut self, next: &Directory) -> Result<(), OperatorRejection> {
        let too_large = || {
            let message = format!(
                "teams, users, tokens and hosts would exceed {MAX_STORED_BYTES} bytes: remove some"
            );
            Err(OperatorRejection::new(BadRequest, message))
        };
        if !self.has_directory_records() {
            let json = next.to_stored();
            if json.len() > MAX_STORED_BYTES {
                return too_large();
            }
            self.write_master_variable(TEAMS, Some(json));
            return Ok(());
        }
        // A variable that could not be read has not been moved.
        let has_variable = self.state.variable(OWNER, TEAMS).is_some();
        let change = if has_variable {
            next.change_since(&Directory::default())
        } else {
            next.change_since(self.config.authorizer.directory())
        };
        let bytes = self.state.directory().bytes() + change.encoded_len();
        if bytes > MAX_STORED_BYTES && change.removed.is_empty() {
            return too_large();
        }
        self.replace_variable(TEAMS, change);
        Ok(())
    }

    /// Moves the directory from its variable into records, once the cluster version allows that.
    pub(crate) fn migrate_directory(&mut self) {
        let variable = self.state.variable(OWNER, TEAMS);
        let variable = variable.filter(|_| self.has_directory_records());
        if let Some(Ok(mut stored)) =
            variable.map(|json| serde_json::from_slice::<Directory>(&json.value))
        {
            stored.store_first_ids();
            self.replace_variable(TEAMS, stored.change_since(&Directory::default()));
            self.load_directory();
        }
    }

    /// Logs a change of records, and deletes the variable that has held them, if it exists.
    pub(crate) fn replace_variable(&mut self, variable: &str, change: log::ChangeDirectory) {
        if !change.is_empty() {
            self.log_operation(Kind::ChangeDirectory(change));
        }
        self.write_master_variable(variable, None);
    }
}
