//! Teams: the stored directory and its changes (`changes`), what turning them on would do (`plan`),
//! and the rules for the teams' frameworks and tasks (`workloads`).

mod changes;
mod plan;
mod workloads;

pub use changes::SealedChange;
pub use plan::KnownAccounts;

use tepui_auth::acls::Authorizer;
use tepui_auth::teams::Directory;
use tepui_model::log;
use tepui_state::{ClusterState, master_variables};

/// Returns the variable that holds the directory, once there is one.
pub fn stored_directory(state: &ClusterState) -> Option<&log::Variable> {
    let variable = state.variable(master_variables::OWNER, master_variables::TEAMS);
    variable.map(|it| &**it)
}

/// Reads the directory, and adds the operators that `rules` name.
pub fn read_directory(state: &ClusterState, rules: &Authorizer) -> Directory {
    let json = stored_directory(state).map(|it| &it.value[..]);
    Directory::from_stored(json, rules.named_operators())
}
