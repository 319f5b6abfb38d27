//! Settings of a replica.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use tepui_replication_node::NodeId;

use crate::{fatal::FatalReplicaError, store::StoreIdentity};

/// What a replica is opened and started with.
#[derive(Clone)]
pub struct ReplicaOptions {
    /// Folder of the store; made when missing.
    pub dir: PathBuf,
    /// Voters of a new cluster, this one included. What is stored wins.
    pub initial_voters: Vec<NodeId>,
    /// Ids for a new store, drawn by the caller. What is stored wins.
    pub identity: StoreIdentity,
    /// When given, a store of another cluster is refused.
    pub expected_cluster: Option<String>,
    /// Election time-outs are drawn from this.
    pub seed: u64,
    /// Length of a tick.
    pub tick: Duration,
    /// Ticks without a leader before an election, at least; at most twice as many.
    pub election_ticks: usize,
    /// Ticks between heartbeats.
    pub heartbeat_ticks: usize,
    /// Time without a majority before a leader gives up, if longer than an election time-out; see
    /// [`tepui_replication_node::Config::quorum_ticks`].
    pub quorum_timeout: Duration,
    /// Rows are written behind at least this often while entries are committed.
    pub flush_interval: Duration,
    /// ... or when this many bytes of entries have been committed since.
    pub flush_bytes: u64,
    /// Bytes of entries kept in the log behind the rows, for peers that lag.
    pub log_retention_bytes: u64,
    /// Bytes proposed and not yet committed; beyond, proposals are refused as [`crate::Full`].
    pub max_bytes_in_flight: usize,
    /// Called once, on the thread that failed, when the process must end; the default writes the
    /// error to the log and aborts. When it returns, the replica is dead.
    pub on_fatal: Arc<dyn Fn(&FatalReplicaError) + Send + Sync>,
}

impl ReplicaOptions {
    /// The settings of a cluster with one master; elections after 150 to 300 ms.
    pub fn new(dir: impl Into<PathBuf>, identity: StoreIdentity) -> ReplicaOptions {
        ReplicaOptions {
            dir: dir.into(),
            initial_voters: vec![1],
            identity,
            expected_cluster: None,
            seed: 0,
            tick: Duration::from_millis(10),
            election_ticks: 15,
            heartbeat_ticks: 3,
            quorum_timeout: Duration::from_secs(3),
            flush_interval: Duration::from_secs(1),
            flush_bytes: 64 << 20,
            log_retention_bytes: 16 << 20,
            max_bytes_in_flight: 64 << 20,
            on_fatal: Arc::new(crate::fatal::abort),
        }
    }
}

impl fmt::Debug for ReplicaOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplicaOptions")
            .field("dir", &self.dir)
            .field("node_id", &self.identity.node_id)
            .field("initial_voters", &self.initial_voters)
            .finish_non_exhaustive()
    }
}

impl ReplicaOptions {
    /// The same in ticks.
    pub(crate) fn quorum_timeout_ticks(&self) -> usize {
        let ticks = self.quorum_timeout.as_nanos() / self.tick.as_nanos().max(1);
        usize::try_from(ticks)
            .unwrap_or(usize::MAX)
            .max(self.election_ticks)
    }
}
