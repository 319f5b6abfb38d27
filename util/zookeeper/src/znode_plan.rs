//! Plans the znode changes that publish every master, with the leader first.
//!
//! Mesos clients treat the child with the lowest sequence number as the leader. ZooKeeper assigns
//! sequence numbers in increasing order and never changes them. A leader therefore deletes the
//! lower-numbered znodes of its own cluster, and a master that finds its znode gone creates a new
//! one, which sorts after the leader's. This module does no I/O: [`plan_changes`] turns a snapshot
//! of the path into one transaction.

use super::{
    ZNODE_PREFIX,
    session::{CreateMode, MultiOp, ZnodeAcl},
};
use bytes::Bytes;
use serde_json::{Value, json};

/// Mesos masters keep this znode next to their own, so all existing clients skip it. Some would
/// mistake any other child for a master.
const LOG_REPLICAS_NODE: &str = "log_replicas";
/// Name of the fence znode under `log_replicas`. Without a numeric suffix, Mesos does not treat it
/// as a replica.
const FENCE_NODE: &str = "tepui_fence";
/// Znode name prefix used by older Mesos clients.
const LEGACY_ZNODE_PREFIX: &str = "info_";
/// Maximum number of masters recorded in the fence, several times the size of a cluster.
const MAX_FENCE_MASTERS: usize = 32;

/// The information that a master publishes about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MasterAnnouncement {
    /// ID of the master's cluster.
    pub cluster_id: String,
    /// Increases when the cluster is restored from a backup.
    pub incarnation: u64,
    /// ID of the master's data store, stable across restarts.
    pub store_id: String,
    /// The master's Raft address (`host:port`).
    pub raft_address: String,
    /// The term in which this master is the leader; `None` on a follower.
    pub leader_term: Option<u64>,
    /// MasterInfo as JSON.
    pub info: Bytes,
}

/// Persistent record of the cluster that owns the path and of its masters' sessions. It outlives
/// the masters' ephemeral znodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ClusterFence {
    pub(super) cluster_id: String,
    pub(super) incarnation: u64,
    /// Term of the last leader that wrote the fence.
    pub(super) term: u64,
    /// Raft address of that leader.
    pub(super) raft_address: String,
    /// Store ID and session ID of each master, most recently added last.
    pub(super) masters: Vec<(String, i64)>,
}

impl ClusterFence {
    pub(super) fn encode(&self) -> Bytes {
        let masters = self.masters.iter();
        let masters = masters.map(|(store_id, session)| json!([store_id, session]));
        let value = json!({
            "cluster_id": self.cluster_id,
            "incarnation": self.incarnation,
            "term": self.term,
            "raft_address": self.raft_address,
            "masters": masters.collect::<Vec<Value>>(),
        });
        value.to_string().into()
    }

    /// Returns `None` if the data is not a valid fence, as in a newly created znode.
    pub(super) fn decode(bytes: &[u8]) -> Option<ClusterFence> {
        let value: Value = serde_json::from_slice(bytes).ok()?;
        let masters = value["masters"].as_array().into_iter().flatten();
        Some(ClusterFence {
            cluster_id: value["cluster_id"].as_str()?.to_owned(),
            incarnation: value["incarnation"].as_u64()?,
            term: value["term"].as_u64()?,
            raft_address: value["raft_address"].as_str().unwrap_or_default().into(),
            masters: masters
                .filter_map(|it| Some((it[0].as_str()?.to_owned(), it[1].as_i64()?)))
                .collect(),
        })
    }

    fn has_session(&self, session: i64) -> bool {
        self.masters.iter().any(|(_, it)| *it == session)
    }

    /// Returns whether any master of the owning cluster is currently published.
    pub(super) fn is_live(&self, nodes: &[MasterZnode]) -> bool {
        nodes.iter().any(|it| self.has_session(it.ephemeral_owner))
    }

    fn session_of(&self, store_id: &str) -> Option<i64> {
        let master = self.masters.iter().find(|(it, _)| it == store_id);
        master.map(|(_, session)| *session)
    }

    fn record_master(&mut self, store_id: &str, session: i64) {
        if self.session_of(store_id) == Some(session) {
            return;
        }
        self.masters.retain(|(it, _)| it != store_id);
        self.masters.push((store_id.to_owned(), session));
        let excess = self.masters.len().saturating_sub(MAX_FENCE_MASTERS);
        self.masters.drain(..excess);
    }
}

/// Returns the path of the `log_replicas` znode, which clients skip.
pub(super) fn log_replicas_path(path: &str) -> String {
    format!("{path}/{LOG_REPLICAS_NODE}")
}

/// Returns the path of the fence znode.
pub(super) fn fence_path(path: &str) -> String {
    format!("{path}/{LOG_REPLICAS_NODE}/{FENCE_NODE}")
}

/// The ephemeral znode of a published master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MasterZnode {
    /// Absolute path.
    pub(super) path: String,
    pub(super) sequence: i64,
    /// ID of the session that owns the znode.
    pub(super) ephemeral_owner: i64,
    pub(super) data: Bytes,
}

/// Returns the sequence number in a child's name, or `None` if the child is not a master's znode.
pub(super) fn parse_sequence(child: &str) -> Option<i64> {
    let rest = child
        .strip_prefix(ZNODE_PREFIX)
        .or_else(|| child.strip_prefix(LEGACY_ZNODE_PREFIX));
    rest?.parse().ok()
}

/// The state of the path as read from ZooKeeper.
#[derive(Debug)]
pub(super) struct PathSnapshot<'a> {
    pub(super) path: &'a str,
    /// ID of this master's session.
    pub(super) session: i64,
    /// `None` if no cluster has written the fence yet.
    pub(super) fence: Option<ClusterFence>,
    /// Data version of the fence znode.
    pub(super) fence_version: i32,
    pub(super) nodes: Vec<MasterZnode>,
    pub(super) acl: ZnodeAcl,
}

/// The result of [`plan_changes`].
#[derive(Debug, Default)]
pub(super) struct ZnodePlan {
    /// Operations to run as one transaction; empty if nothing needs to change.
    pub(super) ops: Vec<MultiOp>,
    /// Set if the path belongs to another cluster that has published masters.
    pub(super) other_cluster: Option<ClusterFence>,
    /// Paths of master znodes that do not belong to this cluster, such as those of Mesos.
    pub(super) foreign_nodes: Vec<String>,
    /// Whether this master is published, or will be once `ops` are applied.
    pub(super) published: bool,
}

/// Returns the changes that publish `master` and, if it is the leader, give it the lowest sequence
/// number.
///
/// `may_join` is false while foreign masters hold the path; a master that is not yet published then
/// stays unpublished.
pub(super) fn plan_changes(
    snapshot: &PathSnapshot<'_>,
    master: &MasterAnnouncement,
    may_join: bool,
) -> ZnodePlan {
    let mut plan = ZnodePlan::default();
    let mut fence = snapshot.fence.clone().unwrap_or_default();
    if !fence.cluster_id.is_empty() && fence.cluster_id != master.cluster_id {
        if fence.is_live(&snapshot.nodes) {
            plan.other_cluster = Some(fence);
            return plan;
        }
        // The other cluster's masters are gone. The leader takes over the path, and the followers
        // join after it.
        fence = ClusterFence::default();
    }
    let is_own = |it: &&MasterZnode| it.ephemeral_owner == snapshot.session;
    let is_same_cluster = |it: &&MasterZnode| {
        it.ephemeral_owner == snapshot.session || fence.has_session(it.ephemeral_owner)
    };
    let foreign_nodes: Vec<&MasterZnode> = snapshot
        .nodes
        .iter()
        .filter(|it| !is_same_cluster(it))
        .collect();
    plan.foreign_nodes = foreign_nodes.iter().map(|it| it.path.clone()).collect();
    let epoch = (master.incarnation, master.leader_term.unwrap_or_default());
    let fence_epoch = (fence.incarnation, fence.term);
    let is_leader = master.leader_term.is_some() && epoch >= fence_epoch;
    let own_node = snapshot
        .nodes
        .iter()
        .filter(is_own)
        .min_by_key(|it| it.sequence);
    if master.incarnation < fence.incarnation || (fence.cluster_id.is_empty() && !is_leader) {
        // The cluster was restored without this master, or the leader has not written the fence
        // yet.
        return plan;
    }
    if own_node.is_none() && (!may_join || !foreign_nodes.is_empty()) {
        return plan;
    }
    plan.published = true;
    // A reelected leader replaces its znode. That is the only way to tell v0 schedulers, whose
    // subscriptions ended with the previous term, to register again.
    let is_reelected =
        is_leader && epoch > fence_epoch && fence.raft_address == master.raft_address;
    let own_node = own_node.filter(|_| !(is_reelected && foreign_nodes.is_empty()));
    // Delete duplicate znodes of this master. They remain when the response to a transaction is
    // lost, or when its session from before a restart has not expired yet.
    let previous_session = fence.session_of(&master.store_id);
    let is_this_master = |it: &&MasterZnode| {
        it.ephemeral_owner == snapshot.session || Some(it.ephemeral_owner) == previous_session
    };
    let duplicates = snapshot.nodes.iter().filter(is_this_master);
    let duplicates = duplicates.filter(|it| Some(it.sequence) != own_node.map(|it| it.sequence));
    let mut ops: Vec<MultiOp> = duplicates.map(delete_op).collect();
    match own_node {
        None => ops.push(MultiOp::Create {
            path: format!("{}/{ZNODE_PREFIX}", snapshot.path),
            data: master.info.clone(),
            acl: snapshot.acl,
            mode: CreateMode::EphemeralSequential,
        }),
        Some(own_node) if own_node.data != master.info => ops.push(MultiOp::SetData {
            path: own_node.path.clone(),
            data: master.info.clone(),
            version: -1,
        }),
        Some(_) => {}
    }
    // Keep lower-numbered znodes if a foreign master would otherwise come first. Clients are better
    // off with a follower of this cluster, which redirects them.
    let own_sequence = own_node.map_or(i64::MAX, |it| it.sequence);
    if is_leader && foreign_nodes.iter().all(|it| it.sequence > own_sequence) {
        let lower = snapshot.nodes.iter().filter(is_same_cluster);
        let lower = lower.filter(|it| !is_this_master(it) && it.sequence < own_sequence);
        ops.extend(lower.map(delete_op));
    }
    fence.cluster_id.clone_from(&master.cluster_id);
    fence.record_master(&master.store_id, snapshot.session);
    if is_leader {
        (fence.incarnation, fence.term) = epoch;
        fence.raft_address.clone_from(&master.raft_address);
    }
    if !ops.is_empty() || Some(&fence) != snapshot.fence.as_ref() {
        // Start with a version-checked write of the fence, so that the transaction fails if this
        // master has been deposed or has read stale state.
        let guard = MultiOp::SetData {
            path: self::fence_path(snapshot.path),
            data: fence.encode(),
            version: snapshot.fence_version,
        };
        ops.insert(0, guard);
    }
    plan.ops = ops;
    plan
}

fn delete_op(node: &MasterZnode) -> MultiOp {
    MultiOp::Delete {
        path: node.path.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In-memory ZooKeeper with sequential znodes and the fence.
    #[derive(Default)]
    struct FakeZooKeeper {
        fence: Option<ClusterFence>,
        fence_version: i32,
        nodes: Vec<MasterZnode>,
        last_sequence: i64,
    }

    fn master(name: &str, leader_term: Option<u64>) -> MasterAnnouncement {
        MasterAnnouncement {
            cluster_id: "one".into(),
            incarnation: 1,
            store_id: name.into(),
            raft_address: format!("{name}:5052"),
            leader_term,
            info: format!("{name} {leader_term:?}").into(),
        }
    }

    impl FakeZooKeeper {
        fn plan(&self, session: i64, master: &MasterAnnouncement) -> ZnodePlan {
            let snapshot = PathSnapshot {
                path: "/mesos",
                session,
                fence: self.fence.clone(),
                fence_version: self.fence_version,
                nodes: self.nodes.clone(),
                acl: ZnodeAcl::Open,
            };
            plan_changes(&snapshot, master, true)
        }

        fn apply(&mut self, session: i64, ops: Vec<MultiOp>) {
            for op in ops {
                match op {
                    MultiOp::SetData {
                        path,
                        data,
                        version,
                    } if path == fence_path("/mesos") => {
                        assert_eq!(version, self.fence_version);
                        self.fence_version += 1;
                        self.fence = ClusterFence::decode(&data);
                    }
                    MultiOp::SetData { path, data, .. } => {
                        let node = self.nodes.iter_mut().find(|it| it.path == path);
                        node.unwrap().data = data;
                    }
                    MultiOp::Create { path, data, .. } => {
                        self.last_sequence += 1;
                        let sequence = self.last_sequence;
                        self.nodes.push(MasterZnode {
                            path: format!("{path}{sequence:010}"),
                            sequence,
                            ephemeral_owner: session,
                            data,
                        });
                    }
                    MultiOp::Delete { path } => self.nodes.retain(|it| it.path != path),
                }
            }
        }

        /// Plans and applies the changes for one master, and returns whether there were any.
        fn reconcile(&mut self, session: i64, master: &MasterAnnouncement) -> bool {
            let ops = self.plan(session, master).ops;
            let changed = !ops.is_empty();
            self.apply(session, ops);
            changed
        }

        fn published_masters(&self) -> Vec<String> {
            let mut nodes: Vec<&MasterZnode> = self.nodes.iter().collect();
            nodes.sort_by_key(|it| it.sequence);
            let name = |it: &&MasterZnode| String::from_utf8_lossy(&it.data).into_owned();
            nodes.iter().map(name).collect()
        }

        fn add_foreign_master(&mut self) {
            self.last_sequence += 1;
            self.nodes.push(MasterZnode {
                path: format!("/mesos/json.info_{:010}", self.last_sequence),
                sequence: self.last_sequence,
                ephemeral_owner: 77,
                data: "mesos".into(),
            });
        }
    }

    #[test]
    fn leader_has_lowest_sequence_in_any_join_order() {
        let mut zk = FakeZooKeeper::default();
        // Followers wait for the first leader.
        assert!(!zk.reconcile(2, &master("b", None)));
        assert!(zk.reconcile(1, &master("a", Some(3))));
        assert!(zk.reconcile(2, &master("b", None)));
        assert!(zk.reconcile(3, &master("c", None)));
        assert_eq!(zk.published_masters(), ["a Some(3)", "b None", "c None"]);
        assert!(!zk.reconcile(1, &master("a", Some(3))));
        assert!(!zk.reconcile(3, &master("c", None)));

        // The last master becomes the leader. It is first immediately, and the others republish
        // after it.
        assert!(zk.reconcile(3, &master("c", Some(4))));
        assert_eq!(zk.published_masters(), ["c Some(4)"]);
        // A deposed leader that still believes that it leads also republishes after it.
        assert!(zk.reconcile(1, &master("a", Some(3))));
        assert!(zk.reconcile(2, &master("b", None)));
        assert_eq!(zk.published_masters(), ["c Some(4)", "a Some(3)", "b None"]);

        // The leader loses its session and reconnects with a new one.
        zk.nodes.retain(|it| it.ephemeral_owner != 3);
        assert!(zk.reconcile(9, &master("c", Some(4))));
        assert_eq!(zk.published_masters(), ["c Some(4)"]);
        // A follower restarts before its previous session has expired.
        assert!(zk.reconcile(1, &master("a", None)));
        assert!(zk.reconcile(11, &master("a", None)));
        assert_eq!(zk.published_masters(), ["c Some(4)", "a None"]);
        assert!(!zk.reconcile(11, &master("a", None)));
        assert_eq!(zk.fence.as_ref().unwrap().masters.len(), 3);
    }

    #[test]
    fn reelected_leader_gets_a_new_znode() {
        let mut zk = FakeZooKeeper::default();
        zk.reconcile(1, &master("a", Some(1)));
        zk.reconcile(2, &master("b", None));
        assert!(zk.reconcile(1, &master("a", Some(2))));
        assert_eq!(zk.published_masters(), ["a Some(2)"]);
        assert_eq!(zk.nodes[0].sequence, 3);
        assert!(!zk.reconcile(1, &master("a", Some(2))));
    }

    #[test]
    fn mesos_znodes_are_never_deleted() {
        let mut zk = FakeZooKeeper::default();
        zk.add_foreign_master();
        let plan = zk.plan(1, &master("a", Some(1)));
        assert!(plan.ops.is_empty() && !plan.published);
        assert_eq!(plan.foreign_nodes, ["/mesos/json.info_0000000001"]);
        // A Mesos master that joins later has a higher sequence number and displaces no master.
        zk.nodes.clear();
        zk.reconcile(1, &master("a", Some(1)));
        zk.reconcile(2, &master("b", None));
        zk.add_foreign_master();
        assert!(!zk.reconcile(1, &master("a", Some(1))));
        zk.reconcile(2, &master("b", Some(2)));
        assert_eq!(zk.published_masters(), ["b Some(2)", "mesos"]);
        // If a foreign master precedes the leader, a follower stays first and redirects clients.
        let mut zk = FakeZooKeeper::default();
        zk.reconcile(1, &master("a", Some(1)));
        zk.add_foreign_master();
        zk.last_sequence += 1;
        let sequence = zk.last_sequence;
        zk.nodes.push(MasterZnode {
            path: format!("/mesos/json.info_{sequence:010}"),
            sequence,
            ephemeral_owner: 2,
            data: "b None".into(),
        });
        let fence = zk.fence.as_mut().unwrap();
        fence.record_master("b", 2);
        zk.reconcile(2, &master("b", Some(2)));
        assert_eq!(zk.published_masters(), ["a Some(1)", "mesos", "b Some(2)"]);
    }

    #[test]
    fn path_belongs_to_one_cluster() {
        let mut zk = FakeZooKeeper::default();
        zk.reconcile(1, &master("a", Some(5)));
        let other = MasterAnnouncement {
            cluster_id: "two".into(),
            ..master("x", Some(9))
        };
        let plan = zk.plan(8, &other);
        assert!(plan.ops.is_empty());
        assert_eq!(plan.other_cluster.unwrap().raft_address, "a:5052");
        // Once the owner's masters are gone, another cluster's leader takes over regardless of its
        // term.
        zk.nodes.clear();
        let newcomer = MasterAnnouncement {
            leader_term: Some(1),
            ..other
        };
        assert!(zk.reconcile(8, &newcomer));
        let fence = zk.fence.unwrap();
        assert_eq!((fence.cluster_id.as_str(), fence.term), ("two", 1));
        assert_eq!(fence.masters, [("x".to_owned(), 8)]);
    }

    #[test]
    fn masters_from_before_a_restore_are_not_published() {
        let mut zk = FakeZooKeeper::default();
        let restored = MasterAnnouncement {
            incarnation: 7,
            ..master("a", Some(1))
        };
        assert!(zk.reconcile(1, &restored));
        assert!(!zk.reconcile(2, &master("b", Some(99))));
    }

    #[test]
    fn fence_round_trips() {
        let mut fence = ClusterFence {
            cluster_id: "c".to_owned(),
            incarnation: 2,
            term: 7,
            raft_address: "h:1".to_owned(),
            masters: Vec::new(),
        };
        for session in 0..100 {
            fence.record_master(&format!("store {}", session % 40), i64::MIN + session);
        }
        assert_eq!(fence.masters.len(), MAX_FENCE_MASTERS);
        assert_eq!(ClusterFence::decode(&fence.encode()), Some(fence));
        for other in ["", "{}", "[1]", "{\"term\":1}"] {
            assert_eq!(ClusterFence::decode(other.as_bytes()), None);
        }
    }
}
