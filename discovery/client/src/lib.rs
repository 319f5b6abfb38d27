//! The client of the endpoint table, shared by the DNS server, the Consul bridge and the load
//! balancer.
//!
//! A [`TableWatch`] follows whatever the masters send. A [`TableKeeper`] is for programs that serve
//! the table: `guard` and `restore` decide, without I/O, which table that is, and `saved` lets it
//! outlast the process. [`Viewers`] checks who may list its services.

mod events;
mod guard;
mod keeper;
mod probe;
mod restore;
mod saved;
mod state_dir;
mod status;
#[cfg(test)]
mod tests;
mod viewers;
mod watch;

pub use events::EventStream;
pub use guard::ready_addresses;
pub use keeper::{KeeperOptions, TableKeeper};
pub use probe::any_answers;
pub use state_dir::StateDir;
pub use status::{Feed, Status};
pub use viewers::{Denial, Viewers};
pub use watch::{TableWatch, Tables, WatchOptions, fetch_table};

use std::sync::{Arc, OnceLock};
use tepui_operator_api::Api;
use tepui_scheduler_api::state;

/// The connections to a cluster's masters.
#[derive(Clone)]
pub struct Cluster {
    /// The client of the HTTP API.
    pub api: Api,
    /// The options for a client of the state service.
    pub state: state::Options,
    /// The `zk://` URL that names the masters, if one does.
    pub zookeeper: Option<String>,
    /// The masters that ZooKeeper has named after the clients were made.
    pub found_masters: Arc<OnceLock<Vec<String>>>,
}

impl Cluster {
    /// Returns a digest of the configured masters, which is the same after a restart.
    pub(crate) fn fingerprint(&self) -> String {
        let mut masters = self.state.masters.clone();
        masters.sort();
        let text = self.zookeeper.clone().unwrap_or_else(|| masters.join(","));
        format!("{:08x}", crc32fast::hash(text.as_bytes()))
    }
}

/// Returns the name of this host.
pub fn host_name() -> String {
    let uname = rustix::system::uname();
    uname.nodename().to_string_lossy().into_owned()
}
