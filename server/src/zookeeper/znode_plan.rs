//! What is to be changed under a path, so that every master is listed and the leader first.
//!
//! Clients of Mesos take the child with the lowest number for the leader. Numbers are given in
//! order by ZooKeeper and stay what they are; so a leader takes away the nodes of its own cluster
//! that are lower than its own, and whoever finds its node gone makes another, which is higher
//! than the leader's. Nothing here does I/O: [`plan`] turns what was read into one transaction.

use super::{
    LABEL,
    session::{Access, Mode, Step},
};
use bytes::Bytes;
use serde_json::{Value, json};

/// Mesos' masters keep this beside their nodes, so every old client skips it; some would take
/// anything else for a master.
const SKIPPED: &str = "log_replicas";
/// Name of the fence in there: without a number at its end it is no replica of Mesos.
const FENCE: &str = "tepui_fence";
/// How older clients of Mesos name masters.
const OLD_LABEL: &str = "info_";
/// Masters that the fence remembers: several times as many as a cluster has.
const REMEMBERED: usize = 32;

/// What a master says of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Master {
    /// Its cluster.
    pub cluster_id: String,
    /// Rises when the cluster is restored from a backup.
    pub incarnation: u64,
    /// Names its disk: the same over restarts.
    pub store_id: String,
    /// `host:port` at which other masters reach it.
    pub raft_address: String,
    /// The term in which it leads; none while another one does.
    pub leads: Option<u64>,
    /// MasterInfo as JSON.
    pub info: Bytes,
}

/// Whose the path is, and which nodes under it: what stays when all masters are away.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Fence {
    pub(super) cluster_id: String,
    pub(super) incarnation: u64,
    /// Of the leader that wrote it last.
    pub(super) term: u64,
    /// Where other masters reached that leader.
    pub(super) raft_address: String,
    /// Store and session of each master, the one that came last at the end.
    pub(super) masters: Vec<(String, i64)>,
}

impl Fence {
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

    /// Nothing for a node that nobody has written yet.
    pub(super) fn decode(bytes: &[u8]) -> Option<Fence> {
        let value: Value = serde_json::from_slice(bytes).ok()?;
        let masters = value["masters"].as_array().into_iter().flatten();
        Some(Fence {
            cluster_id: value["cluster_id"].as_str()?.to_owned(),
            incarnation: value["incarnation"].as_u64()?,
            term: value["term"].as_u64()?,
            raft_address: value["raft_address"].as_str().unwrap_or_default().into(),
            masters: masters
                .filter_map(|it| Some((it[0].as_str()?.to_owned(), it[1].as_i64()?)))
                .collect(),
        })
    }

    fn knows(&self, session: i64) -> bool {
        self.masters.iter().any(|(_, it)| *it == session)
    }

    /// Whether a master of its cluster is published now.
    pub(super) fn is_live(&self, nodes: &[Node]) -> bool {
        nodes.iter().any(|it| self.knows(it.owner))
    }

    fn session_of(&self, store_id: &str) -> Option<i64> {
        let master = self.masters.iter().find(|(it, _)| it == store_id);
        master.map(|(_, session)| *session)
    }

    fn remember(&mut self, store_id: &str, session: i64) {
        if self.session_of(store_id) == Some(session) {
            return;
        }
        self.masters.retain(|(it, _)| it != store_id);
        self.masters.push((store_id.to_owned(), session));
        let surplus = self.masters.len().saturating_sub(REMEMBERED);
        self.masters.drain(..surplus);
    }
}

/// Path of the folder that clients skip.
pub(super) fn skipped(path: &str) -> String {
    format!("{path}/{SKIPPED}")
}

/// Path of the fence.
pub(super) fn fence(path: &str) -> String {
    format!("{path}/{SKIPPED}/{FENCE}")
}

/// A master as it is published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Node {
    /// Whole path.
    pub(super) path: String,
    pub(super) number: i64,
    /// The session with which it ends.
    pub(super) owner: i64,
    pub(super) data: Bytes,
}

/// The number of a child that stands for a master.
pub(super) fn number(child: &str) -> Option<i64> {
    let rest = child
        .strip_prefix(LABEL)
        .or_else(|| child.strip_prefix(OLD_LABEL));
    rest?.parse().ok()
}

/// What was read.
#[derive(Debug)]
pub(super) struct Found<'a> {
    pub(super) path: &'a str,
    /// The own session.
    pub(super) session: i64,
    /// Nothing when nobody has written it yet.
    pub(super) fence: Option<Fence>,
    /// Of the fence's node.
    pub(super) version: i32,
    pub(super) nodes: Vec<Node>,
    pub(super) access: Access,
}

/// What follows from it.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// One transaction; nothing when all is as it should be.
    pub(super) steps: Vec<Step>,
    /// The path belongs to another cluster, whose masters are published.
    pub(super) other: Option<Fence>,
    /// Nodes of masters that are not ours.
    pub(super) strangers: Vec<String>,
    /// Whether this master is published, or will be by the steps.
    pub(super) published: bool,
}

/// What `master` has to do, so that it is published and, when it leads, has the lowest number.
/// `may_join` is false while others have the path: a master that is not published yet stays away.
pub(super) fn plan(found: &Found<'_>, master: &Master, may_join: bool) -> Plan {
    let mut plan = Plan::default();
    let mut fence = found.fence.clone().unwrap_or_default();
    if !fence.cluster_id.is_empty() && fence.cluster_id != master.cluster_id {
        if fence.is_live(&found.nodes) {
            plan.other = Some(fence);
            return plan;
        }
        // Its masters are gone: the leader takes the path over, the others come after it.
        fence = Fence::default();
    }
    let is_own = |it: &&Node| it.owner == found.session;
    let is_ours = |it: &&Node| it.owner == found.session || fence.knows(it.owner);
    let strangers: Vec<&Node> = found.nodes.iter().filter(|it| !is_ours(it)).collect();
    plan.strangers = strangers.iter().map(|it| it.path.clone()).collect();
    let rank = (master.incarnation, master.leads.unwrap_or_default());
    let newest = (fence.incarnation, fence.term);
    let leads = master.leads.is_some() && rank >= newest;
    let own = found.nodes.iter().filter(is_own).min_by_key(|it| it.number);
    if master.incarnation < fence.incarnation || (fence.cluster_id.is_empty() && !leads) {
        // Restored without this one, or the leader has not been here yet.
        return plan;
    }
    if own.is_none() && (!may_join || !strangers.is_empty()) {
        return plan;
    }
    plan.published = true;
    // The answer to a transaction may be lost: what it made is found here, and once is enough. And
    // the session of an earlier life may not have ended yet.
    let before = fence.session_of(&master.store_id);
    let once_own = |it: &&Node| it.owner == found.session || Some(it.owner) == before;
    let surplus = found.nodes.iter().filter(once_own);
    let surplus = surplus.filter(|it| Some(it.number) != own.map(|it| it.number));
    let mut steps: Vec<Step> = surplus.map(delete).collect();
    match own {
        None => steps.push(Step::Create {
            path: format!("{}/{LABEL}", found.path),
            data: master.info.clone(),
            access: found.access,
            mode: Mode::EphemeralSequential,
        }),
        Some(own) if own.data != master.info => steps.push(Step::SetData {
            path: own.path.clone(),
            data: master.info.clone(),
            version: -1,
        }),
        Some(_) => {}
    }
    // Clients that took a stranger for the leader would be worse off than with one of ours, which
    // sends them on.
    let first = own.map_or(i64::MAX, |it| it.number);
    if leads && strangers.iter().all(|it| it.number > first) {
        let lower = found.nodes.iter().filter(is_ours);
        let lower = lower.filter(|it| !once_own(it) && it.number < first);
        steps.extend(lower.map(delete));
    }
    fence.cluster_id.clone_from(&master.cluster_id);
    fence.remember(&master.store_id, found.session);
    if leads {
        (fence.incarnation, fence.term) = rank;
        fence.raft_address.clone_from(&master.raft_address);
    }
    if !steps.is_empty() || Some(&fence) != found.fence.as_ref() {
        // First, on the condition that it is as it was read: whoever was replaced meanwhile, or
        // knows less than another one, changes nothing.
        let guard = Step::SetData {
            path: self::fence(found.path),
            data: fence.encode(),
            version: found.version,
        };
        steps.insert(0, guard);
    }
    plan.steps = steps;
    plan
}

fn delete(node: &Node) -> Step {
    Step::Delete {
        path: node.path.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// ZooKeeper in memory: nodes with rising numbers, and the fence.
    #[derive(Default)]
    struct World {
        fence: Option<Fence>,
        version: i32,
        nodes: Vec<Node>,
        next: i64,
    }

    fn master(name: &str, leads: Option<u64>) -> Master {
        Master {
            cluster_id: "one".into(),
            incarnation: 1,
            store_id: name.into(),
            raft_address: format!("{name}:5052"),
            leads,
            info: format!("{name} {leads:?}").into(),
        }
    }

    impl World {
        fn plan(&self, session: i64, master: &Master) -> Plan {
            let found = Found {
                path: "/mesos",
                session,
                fence: self.fence.clone(),
                version: self.version,
                nodes: self.nodes.clone(),
                access: Access::Open,
            };
            plan(&found, master, true)
        }

        fn obey(&mut self, session: i64, steps: Vec<Step>) {
            for step in steps {
                match step {
                    Step::SetData {
                        path,
                        data,
                        version,
                    } if path == fence("/mesos") => {
                        assert_eq!(version, self.version);
                        self.version += 1;
                        self.fence = Fence::decode(&data);
                    }
                    Step::SetData { path, data, .. } => {
                        let node = self.nodes.iter_mut().find(|it| it.path == path);
                        node.unwrap().data = data;
                    }
                    Step::Create { path, data, .. } => {
                        self.next += 1;
                        let number = self.next;
                        self.nodes.push(Node {
                            path: format!("{path}{number:010}"),
                            number,
                            owner: session,
                            data,
                        });
                    }
                    Step::Delete { path } => self.nodes.retain(|it| it.path != path),
                }
            }
        }

        /// One look of a master; whether it changed anything.
        fn look(&mut self, session: i64, master: &Master) -> bool {
            let steps = self.plan(session, master).steps;
            let changed = !steps.is_empty();
            self.obey(session, steps);
            changed
        }

        fn names(&self) -> Vec<String> {
            let mut nodes: Vec<&Node> = self.nodes.iter().collect();
            nodes.sort_by_key(|it| it.number);
            let name = |it: &&Node| String::from_utf8_lossy(&it.data).into_owned();
            nodes.iter().map(name).collect()
        }

        fn stranger(&mut self) {
            self.next += 1;
            self.nodes.push(Node {
                path: format!("/mesos/json.info_{:010}", self.next),
                number: self.next,
                owner: 77,
                data: "mesos".into(),
            });
        }
    }

    #[test]
    fn the_leader_is_first_whoever_comes_when() {
        let mut world = World::default();
        // Followers wait for the first leader.
        assert!(!world.look(2, &master("b", None)));
        assert!(world.look(1, &master("a", Some(3))));
        assert!(world.look(2, &master("b", None)));
        assert!(world.look(3, &master("c", None)));
        assert_eq!(world.names(), ["a Some(3)", "b None", "c None"]);
        assert!(!world.look(1, &master("a", Some(3))));
        assert!(!world.look(3, &master("c", None)));

        // The last of them leads: it is first at once, the others come back behind it.
        assert!(world.look(3, &master("c", Some(4))));
        assert_eq!(world.names(), ["c Some(4)"]);
        // One that has not heard of it, and thinks that it still leads, comes behind, too.
        assert!(world.look(1, &master("a", Some(3))));
        assert!(world.look(2, &master("b", None)));
        assert_eq!(world.names(), ["c Some(4)", "a Some(3)", "b None"]);

        // The leader loses its session, and comes back with another one.
        world.nodes.retain(|it| it.owner != 3);
        assert!(world.look(9, &master("c", Some(4))));
        assert_eq!(world.names(), ["c Some(4)"]);
        // A follower comes back before the session of its earlier life has ended.
        assert!(world.look(1, &master("a", None)));
        assert!(world.look(11, &master("a", None)));
        assert_eq!(world.names(), ["c Some(4)", "a None"]);
        assert!(!world.look(11, &master("a", None)));
        assert_eq!(world.fence.as_ref().unwrap().masters.len(), 3);
    }

    #[test]
    fn masters_of_mesos_are_left_alone() {
        let mut world = World::default();
        world.stranger();
        let plan = world.plan(1, &master("a", Some(1)));
        assert!(plan.steps.is_empty() && !plan.published);
        assert_eq!(plan.strangers, ["/mesos/json.info_0000000001"]);
        // One that comes later has a higher number, and drives nobody away.
        world.nodes.clear();
        world.look(1, &master("a", Some(1)));
        world.look(2, &master("b", None));
        world.stranger();
        assert!(!world.look(1, &master("a", Some(1))));
        world.look(2, &master("b", Some(2)));
        assert_eq!(world.names(), ["b Some(2)", "mesos"]);
        // Behind a stranger one of ours stays first: it sends clients on.
        let mut world = World::default();
        world.look(1, &master("a", Some(1)));
        world.stranger();
        world.next += 1;
        let number = world.next;
        world.nodes.push(Node {
            path: format!("/mesos/json.info_{number:010}"),
            number,
            owner: 2,
            data: "b None".into(),
        });
        let fence = world.fence.as_mut().unwrap();
        fence.remember("b", 2);
        world.look(2, &master("b", Some(2)));
        assert_eq!(world.names(), ["a Some(1)", "mesos", "b Some(2)"]);
    }

    #[test]
    fn a_path_belongs_to_one_cluster() {
        let mut world = World::default();
        world.look(1, &master("a", Some(5)));
        let other = Master {
            cluster_id: "two".into(),
            ..master("x", Some(9))
        };
        let plan = world.plan(8, &other);
        assert!(plan.steps.is_empty());
        assert_eq!(plan.other.unwrap().raft_address, "a:5052");
        // Gone: a leader takes over, whatever its term.
        world.nodes.clear();
        let newcomer = Master {
            leads: Some(1),
            ..other
        };
        assert!(world.look(8, &newcomer));
        let fence = world.fence.unwrap();
        assert_eq!((fence.cluster_id.as_str(), fence.term), ("two", 1));
        assert_eq!(fence.masters, [("x".to_owned(), 8)]);
    }

    #[test]
    fn masters_of_before_a_restore_are_not_listed() {
        let mut world = World::default();
        let restored = Master {
            incarnation: 7,
            ..master("a", Some(1))
        };
        assert!(world.look(1, &restored));
        assert!(!world.look(2, &master("b", Some(99))));
    }

    #[test]
    fn fences_are_read_as_they_are_written() {
        let mut fence = Fence {
            cluster_id: "c".to_owned(),
            incarnation: 2,
            term: 7,
            raft_address: "h:1".to_owned(),
            masters: Vec::new(),
        };
        for session in 0..100 {
            fence.remember(&format!("store {}", session % 40), i64::MIN + session);
        }
        assert_eq!(fence.masters.len(), REMEMBERED);
        assert_eq!(Fence::decode(&fence.encode()), Some(fence));
        for other in ["", "{}", "[1]", "{\"term\":1}"] {
            assert_eq!(Fence::decode(other.as_bytes()), None);
        }
    }
}
