//! Simulates whole Raft groups on one thread in virtual time. The network drops, delays, reorders
//! and duplicates messages. Disks complete writes late and lose unsynced data in a crash.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use bytes::Bytes;
use tepui_replication_node::{
    LeaderElectionCause, LogBatch, LogReadError, LogReader, LogWrite, MemberChange, NodeConfig,
    NodeId, OutgoingMessage, ProposeError, RaftMembership, RaftNode, RaftRole, SnapshotOrigin,
    StepError, StoredLog,
};

#[derive(Clone, Default)]
struct DiskImage {
    entries: BTreeMap<u64, Bytes>,
    state: Option<Bytes>,
}

impl DiskImage {
    fn write(&mut self, batch: &LogBatch) {
        if let Some(to) = batch.delete_to {
            self.entries = self.entries.split_off(&(to + 1));
        }
        if let Some(from) = batch.delete_from {
            self.entries.split_off(&from);
        }
        self.entries.extend(batch.entries.iter().cloned());
        if let Some(state) = &batch.state {
            self.state = Some(state.clone());
        }
        // The log must have no gaps, and no overwritten entries may remain after the new ones.
        let (first, last) = (
            self.entries.first_key_value(),
            self.entries.last_key_value(),
        );
        if let (Some((first, _)), Some((last, _))) = (first, last) {
            assert_eq!(self.entries.len() as u64, last - first + 1);
            let newest = batch.entries.last();
            assert!(newest.is_none_or(|(index, _)| index == last));
        }
    }
}

#[derive(Clone, Default)]
struct SimDisk(Rc<RefCell<DiskImage>>);

impl LogReader for SimDisk {
    fn entries(&self, low: u64, high: u64, max_bytes: u64) -> Result<Vec<Bytes>, LogReadError> {
        let image = self.0.borrow();
        let mut bytes = 0;
        let mut entries = Vec::new();
        for (_, entry) in image.entries.range(low..high) {
            bytes += entry.len() as u64;
            if bytes > max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }
}

/// The simulated application's state, which stands in for the records.
#[derive(Clone, Default, Debug, PartialEq)]
struct AppState {
    applied: u64,
    term: u64,
    members: RaftMembership,
    from_snapshot: bool,
    commands: Vec<(u64, Bytes)>,
}

struct SimHost {
    disk: SimDisk,
    // Pending writes, each with the tick at which it completes.
    writes: Vec<(u64, LogWrite)>,
    state: AppState,
    // The state as of the last flush.
    flushed_state: AppState,
    node: Option<RaftNode<SimDisk>>,
    last_write_due: u64,
}

#[derive(Clone, Copy)]
struct FaultConfig {
    loss_percent: u64,
    max_delay: u64,
    max_write_delay: u64,
}

const NO_FAULTS: FaultConfig = FaultConfig {
    loss_percent: 0,
    max_delay: 1,
    max_write_delay: 3,
};
const HEAVY_FAULTS: FaultConfig = FaultConfig {
    loss_percent: 10,
    max_delay: 6,
    max_write_delay: 5,
};

struct SimCluster {
    seed: u64,
    random: u64,
    now: u64,
    initial_members: RaftMembership,
    hosts: BTreeMap<NodeId, SimHost>,
    network: BTreeMap<(u64, u64), (NodeId, OutgoingMessage)>,
    sent: u64,
    faults: FaultConfig,
    // Sequence number of the last proposal, unique across all nodes and terms.
    proposed: u64,
    // Entries that a leader reported as committed, which clients may rely on.
    acknowledged: BTreeMap<u64, Bytes>,
    leaders: BTreeMap<u64, NodeId>,
    reads: Vec<(NodeId, Bytes, u64)>,
    member_changes: u32,
    digest: u64,
    log_retention: Option<u64>,
    // Paused nodes and the number of ticks that each has missed.
    paused: BTreeMap<NodeId, usize>,
    election_causes: Vec<(NodeId, LeaderElectionCause)>,
}

impl SimCluster {
    fn new(seed: u64, voters: u64) -> SimCluster {
        let mut cluster = SimCluster {
            seed,
            random: seed,
            now: 0,
            initial_members: RaftMembership::from_voters(1..=voters),
            hosts: BTreeMap::new(),
            network: BTreeMap::new(),
            sent: 0,
            faults: NO_FAULTS,
            proposed: 0,
            acknowledged: BTreeMap::new(),
            leaders: BTreeMap::new(),
            reads: Vec::new(),
            member_changes: 0,
            digest: 0,
            log_retention: None,
            paused: BTreeMap::new(),
            election_causes: Vec::new(),
        };
        for id in 1..=voters {
            cluster.add_host(id);
        }
        cluster
    }

    fn add_host(&mut self, id: NodeId) {
        let host = SimHost {
            disk: SimDisk::default(),
            writes: Vec::new(),
            state: AppState::default(),
            flushed_state: AppState::default(),
            node: None,
            last_write_due: 0,
        };
        self.hosts.insert(id, host);
        self.start(id);
    }

    fn random_below(&mut self, limit: u64) -> u64 {
        // xorshift*, independent of the RNG that raft-rs uses.
        self.random ^= self.random >> 12;
        self.random ^= self.random << 25;
        self.random ^= self.random >> 27;
        (self.random.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) % limit
    }

    fn add_to_digest(&mut self, number: u64, bytes: &[u8]) {
        let mut hash = self.digest ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        for byte in bytes {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
        self.digest = hash;
    }

    fn start(&mut self, id: NodeId) {
        let initial_members = self.initial_members.clone();
        let host = self.hosts.get_mut(&id).expect("host");
        host.state = host.flushed_state.clone();
        let config = NodeConfig {
            applied: host.state.applied,
            // Small limits, so that entries are read from disk.
            cache_bytes: 2000,
            max_message_bytes: 500,
            ..NodeConfig::new(id, self.seed, initial_members)
        };
        let image = host.disk.0.borrow();
        let stored = StoredLog {
            state: image.state.clone(),
            last_index: image.entries.last_key_value().map_or(0, |it| *it.0),
            snapshot_origin: host.state.from_snapshot.then(|| SnapshotOrigin {
                index: host.state.applied,
                term: host.state.term,
                members: host.state.members.clone(),
            }),
        };
        drop(image);
        host.node = Some(RaftNode::new(config, host.disk.clone(), stored).expect("start"));
    }

    /// Crashes a node. A random prefix of its pending writes reaches the disk.
    fn crash(&mut self, id: NodeId) {
        let surviving_writes = self.random_below(4) as usize;
        let host = self.hosts.get_mut(&id).expect("host");
        host.node = None;
        for (_, log_write) in host.writes.drain(..).take(surviving_writes) {
            host.disk.0.borrow_mut().write(&log_write.batch);
        }
        host.last_write_due = 0;
    }

    fn tick(&mut self) {
        self.now += 1;
        let ids: Vec<_> = self.hosts.keys().copied().collect();
        for id in ids {
            if let Some(missed) = self.paused.get_mut(&id) {
                *missed += 1;
                continue;
            }
            let now = self.now;
            let host = self.hosts.get_mut(&id).expect("host");
            let Some(node) = &mut host.node else { continue };
            while host.writes.first().is_some_and(|(due, _)| *due <= now) {
                let (_, log_write) = host.writes.remove(0);
                host.disk.0.borrow_mut().write(&log_write.batch);
                node.on_persisted(log_write.number);
            }
            node.tick();
            self.process_ready(id);
        }
        while let Some(first) = self.network.first_entry()
            && first.key().0 <= self.now
        {
            let (from, message) = first.remove();
            let (to, snapshot_meta) = (message.to, message.snapshot_meta);
            if self.paused.contains_key(&to) {
                self.sent += 1;
                let later = (self.now + 1, self.sent);
                self.network.insert(later, (from, message));
                continue;
            }
            let mut delivered = false;
            let host = self.hosts.get_mut(&to);
            if let Some(node) = host.and_then(|it| it.node.as_mut()) {
                match node.step(message.bytes) {
                    Ok(()) | Err(StepError::UnknownPeer { .. }) => {}
                    Err(error) => panic!("{from} to {to}: {error}"),
                }
                // Sometimes let several messages accumulate before processing the `Ready`.
                if self.random_below(3) > 0 {
                    self.process_ready(to);
                }
                delivered = true;
            }
            if snapshot_meta.is_some() {
                self.report_snapshot(from, to, delivered);
            }
        }
    }

    /// Pauses the nodes for `ticks`. On resuming, their timers fire before they read the queued
    /// messages.
    fn pause_nodes(&mut self, ids: &[NodeId], ticks: usize) {
        self.paused = ids.iter().map(|id| (*id, 0)).collect();
        for _ in 0..ticks {
            self.tick();
        }
        for (id, missed) in std::mem::take(&mut self.paused) {
            let host = self.hosts.get_mut(&id).expect("host");
            host.node.as_mut().expect("up").advance_ticks(missed);
            self.process_ready(id);
        }
        for _ in 0..100 {
            self.tick();
        }
    }

    /// Returns a three-voter cluster with one follower down, its leader and its remaining follower.
    fn with_one_node_down(seed: u64) -> (SimCluster, NodeId, NodeId) {
        let mut cluster = SimCluster::new(seed, 3);
        let (leader, _) = cluster.await_leader();
        let dead = leader % 3 + 1;
        cluster.crash(dead);
        (cluster, leader, dead % 3 + 1)
    }

    fn report_snapshot(&mut self, from: NodeId, to: NodeId, delivered: bool) {
        let host = self.hosts.get_mut(&from);
        if let Some(node) = host.and_then(|it| it.node.as_mut()) {
            node.report_snapshot(to, delivered);
        }
    }

    fn process_ready(&mut self, id: NodeId) {
        loop {
            let host = self.hosts.get_mut(&id).expect("host");
            let Some(node) = &mut host.node else { return };
            let Some(ready) = node.ready() else { break };
            let is_leader = matches!(node.role(), RaftRole::Leader { .. });
            self.election_causes
                .extend(ready.election_cause.map(|it| (id, it)));
            if let Some(term) = ready.elected_term {
                let other = self.leaders.insert(term, id);
                assert!(other.is_none(), "term {term} has two leaders");
            }
            for message in ready.messages {
                self.send(id, message);
            }
            if let Some(log_write) = ready.log_write {
                let delay = 1 + self.random_below(self.faults.max_write_delay);
                let host = self.hosts.get_mut(&id).expect("host");
                // Writes complete in order, whatever their individual delay.
                host.last_write_due = host.last_write_due.max(self.now + delay);
                host.writes.push((host.last_write_due, log_write));
            }
            if let Some(snapshot_meta) = ready.install_snapshot {
                let newest = self
                    .hosts
                    .values()
                    .map(|it| it.state.clone())
                    .max_by_key(|it| it.applied)
                    .expect("hosts");
                assert!(
                    newest.applied >= snapshot_meta.index,
                    "the snapshot is older than announced"
                );
                let host = self.hosts.get_mut(&id).expect("host");
                host.state = AppState {
                    from_snapshot: true,
                    ..newest
                };
                // The snapshot is durable before the log that starts after it.
                host.flushed_state = host.state.clone();
            }
            self.member_changes += u32::from(ready.members.is_some());
            for read in ready.reads {
                self.reads.push((id, read.context, read.index));
            }
            let host = self.hosts.get_mut(&id).expect("host");
            for committed in ready.committed {
                if is_leader {
                    let before = self
                        .acknowledged
                        .insert(committed.index, committed.data.clone());
                    assert!(before.is_none_or(|it| it == committed.data));
                }
                // An installed snapshot may be ahead of the log.
                if committed.index > host.state.applied {
                    host.state.commands.push((committed.index, committed.data));
                }
            }
            if let Some(index) = ready.committed_to {
                let node = host.node.as_mut().expect("up");
                if index > host.state.applied {
                    host.state.applied = index;
                    host.state.term = node.last_committed().term;
                    host.state.members = node.members().clone();
                    host.state.from_snapshot = false;
                }
                node.advance_applied(index);
            }
            if let Some(retention) = self.log_retention {
                self.flush(id);
                let host = self.hosts.get_mut(&id).expect("host");
                let to = host.state.applied.saturating_sub(retention);
                host.node.as_mut().expect("up").compact_log(to);
            }
        }
    }

    fn flush(&mut self, id: NodeId) {
        let host = self.hosts.get_mut(&id).expect("host");
        host.flushed_state = host.state.clone();
    }

    fn send(&mut self, from: NodeId, message: OutgoingMessage) {
        self.add_to_digest(from, &message.bytes);
        if self.random_below(100) < self.faults.loss_percent {
            if message.snapshot_meta.is_some() {
                self.report_snapshot(from, message.to, false);
            }
            return;
        }
        let copies = 1 + u64::from(self.random_below(100) < self.faults.loss_percent);
        for _ in 0..copies {
            let due = self.now + 1 + self.random_below(self.faults.max_delay);
            self.sent += 1;
            let key = (due, self.sent);
            self.network.insert(key, (from, message.clone()));
        }
    }

    fn leader(&self) -> Option<(NodeId, u64)> {
        let as_leader = |(id, host): (&NodeId, &SimHost)| match host.node.as_ref()?.role() {
            RaftRole::Leader { term } => Some((*id, term)),
            _ => None,
        };
        self.hosts
            .iter()
            .filter_map(as_leader)
            .max_by_key(|(_, term)| *term)
    }

    fn await_leader(&mut self) -> (NodeId, u64) {
        self.run_until("a leader", |cluster| cluster.leader().is_some());
        self.leader().expect("a leader was elected")
    }

    fn run_until(&mut self, description: &str, mut done: impl FnMut(&SimCluster) -> bool) {
        for _ in 0..20_000 {
            if done(self) {
                return;
            }
            self.tick();
        }
        panic!("seed {}: no {description} after 20000 ticks", self.seed);
    }

    fn propose(&mut self) -> Option<Bytes> {
        let (id, term) = self.leader()?;
        self.proposed += 1;
        let data = Bytes::from(format!("{}:{}", self.proposed, "x".repeat(50)));
        let host = self.hosts.get_mut(&id).expect("host");
        let node = host.node.as_mut().expect("up");
        node.propose(term, self.proposed, data.clone()).ok()?;
        self.process_ready(id);
        Some(data)
    }

    /// Disables faults, restarts all nodes and waits until they have applied the same entries.
    /// Checks that no acknowledged entry was lost or applied twice.
    fn converge_and_verify(&mut self) {
        self.faults = NO_FAULTS;
        let down = self.hosts.iter().filter(|it| it.1.node.is_none());
        let down: Vec<_> = down.map(|it| *it.0).collect();
        for id in down {
            self.start(id);
        }
        self.run_until("leader after recovery", |cluster| {
            cluster.leader().is_some()
        });
        self.propose();
        let members: BTreeSet<_> = {
            let (leader, _) = self.leader().expect("leader");
            let node = self.hosts[&leader].node.as_ref().expect("up");
            node.members().voters.clone()
        };
        self.run_until("agreement", |cluster| {
            let applied: BTreeSet<_> = members
                .iter()
                .map(|id| cluster.hosts[id].state.applied)
                .collect();
            let (leader, _) = cluster.leader().unwrap_or_default();
            let last = cluster.hosts.get(&leader).and_then(|it| it.node.as_ref());
            applied.len() == 1 && last.map(RaftNode::last_index) == applied.first().copied()
        });
        let first = *members.first().expect("voters");
        for id in &members {
            let (left, right) = (&self.hosts[id].state, &self.hosts[&first].state);
            assert_eq!(left.commands, right.commands);
        }
        let applied_commands: BTreeMap<_, _> =
            self.hosts[&first].state.commands.iter().cloned().collect();
        for (index, data) in &self.acknowledged {
            assert_eq!(
                applied_commands.get(index),
                Some(data),
                "seed {}: an acknowledged entry was lost",
                self.seed
            );
        }
        let mut payloads: Vec<_> = applied_commands.values().collect();
        payloads.sort();
        payloads.dedup();
        assert_eq!(
            payloads.len(),
            applied_commands.len(),
            "an entry was applied twice"
        );
    }
}

/// Makes proposals under all kinds of faults and returns a digest of the bytes sent.
fn run_with_faults(seed: u64, voters: u64) -> u64 {
    let mut cluster = SimCluster::new(seed, voters);
    cluster.log_retention = seed.is_multiple_of(2).then_some(5);
    cluster.await_leader();
    cluster.faults = HEAVY_FAULTS;
    for _ in 0..1500 {
        match cluster.random_below(100) {
            0..40 => {
                cluster.propose();
            }
            40 => {
                let id = 1 + cluster.random_below(voters);
                if cluster.hosts[&id].node.is_some() {
                    cluster.crash(id);
                }
            }
            45..49 => {
                let id = 1 + cluster.random_below(voters);
                if cluster.hosts[&id].node.is_none() {
                    cluster.start(id);
                }
            }
            41..43 => {
                let id = 1 + cluster.random_below(voters);
                cluster.flush(id);
            }
            43 => {
                if let Some((id, _)) = cluster.leader() {
                    let host = cluster.hosts.get_mut(&id).expect("host");
                    host.node.as_mut().expect("up").step_down();
                }
            }
            44 => {
                let to = 1 + cluster.random_below(voters);
                if let Some((id, _)) = cluster.leader() {
                    let host = cluster.hosts.get_mut(&id).expect("host");
                    host.node.as_mut().expect("up").transfer_leadership(to);
                }
            }
            _ => {}
        }
        cluster.tick();
    }
    cluster.converge_and_verify();
    let acknowledged = cluster.acknowledged.len();
    assert!(
        acknowledged > 20,
        "seed {seed}: only {acknowledged} entries were acknowledged"
    );
    cluster.digest
}

#[test]
fn acknowledged_entries_survive_faults() {
    for seed in 1..=24 {
        run_with_faults(seed, 3);
    }
    for seed in 25..=28 {
        run_with_faults(seed, 5);
    }
}

#[test]
fn sole_voter_survives_crashes() {
    for seed in 1..=16 {
        run_with_faults(seed, 1);
    }
}

#[test]
fn same_seed_gives_same_history() {
    let digests: BTreeSet<_> = (1..=4).map(|seed| run_with_faults(seed, 3)).collect();
    let again: BTreeSet<_> = (1..=4).map(|seed| run_with_faults(seed, 3)).collect();
    assert_eq!(digests.len(), 4);
    assert_eq!(digests, again);
}

#[test]
fn leader_election_follows_leader_crash() {
    let mut cluster = SimCluster::new(7, 3);
    let (first, term) = cluster.await_leader();
    for _ in 0..50 {
        cluster.propose();
        cluster.tick();
    }
    cluster.crash(first);
    cluster.run_until("another leader", |cluster| {
        cluster.leader().is_some_and(|it| it.0 != first)
    });
    let (_, later) = cluster.leader().expect("leader");
    assert!(later > term);
    cluster.propose().expect("the leader accepts proposals");
    cluster.converge_and_verify();
    assert!(cluster.acknowledged.len() >= 50);
}

#[test]
fn leader_survives_pauses_with_one_node_down() {
    for seed in 1..=8 {
        let (mut cluster, leader, follower) = SimCluster::with_one_node_down(seed);
        let before = cluster.leader();
        let cause_count = cluster.election_causes.len();
        for ticks in [20, 50, 200] {
            cluster.pause_nodes(&[follower], ticks);
            assert_eq!(cluster.leader(), before, "after pausing the follower");
            assert_eq!(
                cluster.election_causes.len(),
                cause_count,
                "{:?}",
                cluster.election_causes
            );
            cluster.pause_nodes(&[leader], ticks);
            assert_eq!(cluster.leader(), before, "after pausing the leader");
            cluster.election_causes.truncate(cause_count);
        }
        cluster.propose().expect("the leader accepts proposals");
        cluster.converge_and_verify();
    }
}

#[test]
fn pausing_all_nodes_triggers_no_leader_election() {
    for seed in 1..=8 {
        let mut cluster = SimCluster::new(seed, 3);
        cluster.await_leader();
        let before = cluster.leader();
        let cause_count = cluster.election_causes.len();
        for ticks in [4, 10, 20, 30, 200, 1000] {
            cluster.pause_nodes(&[1, 2, 3], ticks);
            assert_eq!(cluster.leader(), before, "{ticks} ticks");
            assert_eq!(
                cluster.election_causes.len(),
                cause_count,
                "{:?}",
                cluster.election_causes
            );
        }
    }
}

#[test]
fn leader_steps_down_after_quorum_timeout() {
    let (mut cluster, leader, follower) = SimCluster::with_one_node_down(5);
    cluster.crash(follower);
    let until = cluster.now + 290;
    while cluster.now < until {
        cluster.tick();
        assert_eq!(cluster.leader().map(|it| it.0), Some(leader));
    }
    cluster.run_until("step-down", |cluster| cluster.leader().is_none());
    assert!(cluster.now < until + 40);
    assert_eq!(
        cluster.election_causes.last(),
        Some(&(leader, LeaderElectionCause::QuorumLost))
    );
}

#[test]
fn every_leader_election_reports_one_cause() {
    let mut cluster = SimCluster::new(3, 3);
    let (first, _) = cluster.await_leader();
    let starts = cluster
        .election_causes
        .iter()
        .filter(|it| it.1 == LeaderElectionCause::Startup);
    assert_eq!(starts.count(), cluster.election_causes.len());
    let causes_after = |cluster: &mut SimCluster, action: &dyn Fn(&mut SimCluster)| {
        cluster.election_causes.clear();
        let before = cluster.leader();
        action(cluster);
        cluster.run_until("another term", |cluster| {
            cluster.leader().is_some() && cluster.leader() != before
        });
        cluster.election_causes.clone()
    };
    fn node(cluster: &mut SimCluster, id: NodeId) -> &mut RaftNode<SimDisk> {
        let host = cluster.hosts.get_mut(&id).expect("host");
        host.node.as_mut().expect("up")
    }
    let next = first % 3 + 1;
    let causes = causes_after(&mut cluster, &|cluster| {
        node(cluster, first).transfer_leadership(next);
    });
    assert_eq!(
        causes,
        [
            (next, LeaderElectionCause::LeadershipTransfer),
            (first, LeaderElectionCause::LeadershipTransfer)
        ]
    );
    let causes = causes_after(&mut cluster, &|cluster| node(cluster, next).step_down());
    assert_eq!(causes[0], (next, LeaderElectionCause::SteppedDown));
    let (third, _) = cluster.leader().expect("a leader was elected");
    let causes = causes_after(&mut cluster, &|cluster| {
        cluster.crash(third);
        for id in (1..=3).filter(|id| *id != third) {
            node(cluster, id).on_peer_disconnected(third);
        }
    });
    assert_eq!(causes[0].1, LeaderElectionCause::LeaderDisconnected);
    cluster.start(third);
    for _ in 0..50 {
        cluster.tick();
    }
    let (fourth, _) = cluster.leader().expect("the leader is unchanged");
    let causes = causes_after(&mut cluster, &|cluster| cluster.crash(fourth));
    assert!(
        causes
            .iter()
            .all(|it| it.1 == LeaderElectionCause::ElectionTimeout),
        "{causes:?}"
    );
}

#[test]
fn slow_follower_disks_do_not_depose_leader() {
    let mut cluster = SimCluster::new(11, 3);
    let (leader, term) = cluster.await_leader();
    // Stall the followers' disks for many election timeouts.
    let until = cluster.now + 500;
    cluster.propose().expect("the leader accepts proposals");
    while cluster.now < until {
        cluster.tick();
        for (_, host) in cluster.hosts.iter_mut().filter(|it| *it.0 != leader) {
            for (due, _) in &mut host.writes {
                *due = (*due).max(until + 1);
            }
            host.last_write_due = host.last_write_due.max(until + 1);
        }
    }
    assert_eq!(cluster.leader(), Some((leader, term)));
    cluster.converge_and_verify();
    assert_eq!(cluster.leader(), Some((leader, term)));
    assert_eq!(cluster.acknowledged.len(), 2);
}

#[test]
fn lagging_node_gets_snapshot_after_log_compaction() {
    let mut cluster = SimCluster::new(3, 3);
    cluster.log_retention = Some(2);
    let (leader, _) = cluster.await_leader();
    let lagging = (1..=3).find(|id| *id != leader).expect("follower");
    cluster.crash(lagging);
    for _ in 0..40 {
        cluster.propose();
        cluster.tick();
    }
    let compacted = cluster.hosts[&leader]
        .node
        .as_ref()
        .expect("up")
        .compacted_index();
    assert!(compacted > 30, "{compacted}");
    cluster.start(lagging);
    cluster.converge_and_verify();
    assert!(
        cluster.hosts[&lagging]
            .node
            .as_ref()
            .expect("up")
            .compacted_index()
            >= compacted
    );
}

#[test]
fn snapshot_brings_the_membership_change_that_a_node_missed() {
    let mut cluster = SimCluster::new(3, 3);
    cluster.log_retention = Some(2);
    let (leader, _) = cluster.await_leader();
    let lagging = (1..=3).find(|id| *id != leader).expect("follower");
    cluster.crash(lagging);
    cluster.add_host(4);
    for round in 0..80 {
        if round == 10 {
            let host = cluster.hosts.get_mut(&leader).expect("host");
            let node = host.node.as_mut().expect("up");
            node.propose_member_change(&[MemberChange::AddVoter(4)])
                .expect("leads");
        }
        cluster.propose();
        cluster.tick();
    }
    cluster.start(lagging);
    cluster.run_until("installed snapshot", |cluster| {
        cluster.hosts[&lagging].state.from_snapshot
    });
    let node = cluster.hosts[&lagging].node.as_ref().expect("up");
    assert_eq!(node.members().voters, BTreeSet::from([1, 2, 3, 4]));
}

#[test]
fn node_does_not_campaign_while_installing_snapshot() {
    let mut cluster = SimCluster::new(3, 3);
    cluster.log_retention = Some(2);
    let (leader, _) = cluster.await_leader();
    let lagging = (1..=3).find(|id| *id != leader).expect("follower");
    cluster.crash(lagging);
    for _ in 0..40 {
        cluster.propose();
        cluster.tick();
    }
    // Make the disk so slow that election timeouts expire before the log reset is durable.
    cluster.faults.max_write_delay = 200;
    cluster.start(lagging);
    cluster.run_until("installed snapshot", |cluster| {
        cluster.hosts[&lagging].state.from_snapshot
    });
    assert!(!cluster.hosts[&lagging].writes.is_empty());
    let host = cluster.hosts.get_mut(&leader).expect("host");
    host.node.as_mut().expect("up").transfer_leadership(lagging);
    cluster.process_ready(leader);
    let host = cluster.hosts.get_mut(&lagging).expect("host");
    host.node.as_mut().expect("up").start_leader_election();
    cluster.process_ready(lagging);
    for _ in 0..100 {
        cluster.tick();
    }
    cluster.converge_and_verify();
}

#[test]
fn membership_change_replaces_voter_and_survives_restart() {
    let mut cluster = SimCluster::new(11, 3);
    let (leader, _) = cluster.await_leader();
    for _ in 0..10 {
        cluster.propose();
        cluster.tick();
    }
    // Node 4 knows the initial members but is not one of them.
    cluster.add_host(4);
    let dead = (1..=3).find(|id| *id != leader).expect("follower");
    cluster.crash(dead);
    let change = [MemberChange::AddVoter(4), MemberChange::Remove(dead)];
    let host = cluster.hosts.get_mut(&leader).expect("host");
    let node = host.node.as_mut().expect("up");
    node.propose_member_change(&change).expect("leads");
    cluster.process_ready(leader);
    let expected: BTreeSet<_> = (1..=4).filter(|it| *it != dead).collect();
    cluster.run_until("new members", |cluster| {
        expected.iter().all(|id| {
            let node = cluster.hosts[id].node.as_ref().expect("up");
            let members = node.members();
            members.voters == expected && members.voters_outgoing.is_empty()
        })
    });
    cluster.hosts.remove(&dead);
    // The membership survives a restart of all nodes. The flushed state is older, but the change is
    // not applied again.
    let wait = cluster.now + 10;
    cluster.run_until("writes", |cluster| cluster.now > wait);
    for id in expected.clone() {
        cluster.crash(id);
        assert_eq!(cluster.hosts[&id].flushed_state.applied, 0);
    }
    let before = cluster.member_changes;
    cluster.converge_and_verify();
    assert_eq!(cluster.member_changes, before);
    let (leader, _) = cluster.leader().expect("leader");
    let members = cluster.hosts[&leader].node.as_ref().expect("up").members();
    assert_eq!(members.voters, expected);
}

#[test]
fn read_index_requires_quorum() {
    let mut cluster = SimCluster::new(5, 3);
    let (leader, _) = cluster.await_leader();
    cluster.propose();
    let request_read = |cluster: &mut SimCluster, id, context: &'static [u8]| {
        let host = cluster.hosts.get_mut(&id).expect("host");
        let node = host.node.as_mut().expect("up");
        node.read_index(Bytes::from_static(context));
        cluster.process_ready(id);
    };
    // A read-index request on a follower gets no response.
    for id in (1..=3).filter(|it| *it != leader) {
        request_read(&mut cluster, id, b"follower");
    }
    request_read(&mut cluster, leader, b"first");
    cluster.run_until("read-index response", |cluster| !cluster.reads.is_empty());
    let (_, context, index) = cluster.reads.pop().expect("read");
    assert_eq!((context, index > 0), (Bytes::from_static(b"first"), true));
    // Without a quorum, the leader gets no response and steps down.
    for id in 1..=3 {
        if id != leader {
            cluster.crash(id);
        }
    }
    assert!(cluster.reads.is_empty());
    request_read(&mut cluster, leader, b"second");
    cluster.run_until("step-down", |cluster| cluster.leader().is_none());
    assert!(cluster.reads.is_empty());
}

#[test]
fn only_leader_of_current_term_can_propose() {
    let mut cluster = SimCluster::new(9, 3);
    let (leader, term) = cluster.await_leader();
    let data = Bytes::from_static(b"x");
    for id in 1..=3 {
        let host = cluster.hosts.get_mut(&id).expect("host");
        let node = host.node.as_mut().expect("up");
        let last = node.last_index();
        if id != leader {
            let result = node.propose(term, 1, data.clone());
            assert_eq!(result, Err(ProposeError::NotLeader { term }));
        }
        let term = term + 1;
        let result = node.propose(term, 1, data.clone());
        assert_eq!(result, Err(ProposeError::NotLeader { term }));
        assert_eq!(node.last_index(), last);
    }
    cluster.tick();
    assert_eq!(cluster.acknowledged.len(), 0);
}

#[test]
fn sole_voter_becomes_leader_immediately() {
    let mut cluster = SimCluster::new(1, 1);
    let host = cluster.hosts.get_mut(&1).expect("host");
    host.node.as_mut().expect("up").start_leader_election();
    cluster.process_ready(1);
    // Two writes of at most three ticks each: the vote and the new leader's empty entry.
    for _ in 0..6 {
        cluster.tick();
    }
    assert_eq!(cluster.leader(), Some((1, 1)));
}

#[test]
fn sole_voter_waits_for_pending_writes_before_reelection() {
    let mut cluster = SimCluster::new(2, 1);
    let (_, term) = cluster.await_leader();
    let data = cluster.propose().expect("leads");
    let host = cluster.hosts.get_mut(&1).expect("host");
    assert!(!host.writes.is_empty());
    let node = host.node.as_mut().expect("up");
    node.step_down();
    node.start_leader_election();
    cluster.process_ready(1);
    assert_eq!(cluster.leader(), None);
    cluster.run_until("a later term", |cluster| {
        cluster.leader().is_some_and(|it| it.1 > term)
    });
    // The entry that was in flight is still committed.
    let payloads: Vec<_> = cluster.hosts[&1]
        .state
        .commands
        .iter()
        .map(|it| &it.1)
        .collect();
    assert_eq!(payloads, [&data]);
}

#[test]
fn inconsistent_storage_is_rejected() {
    let start = |applied, stored| {
        let config = NodeConfig {
            applied,
            ..NodeConfig::new(1, 1, RaftMembership::from_voters([1]))
        };
        RaftNode::new(config, SimDisk::default(), stored).map(|_| ())
    };
    let error = |applied, stored| start(applied, stored).expect_err("refused").to_string();
    assert!(error(5, StoredLog::default()).contains("the log is truncated"));
    let garbage = StoredLog {
        state: Some(Bytes::from_static(&[0xff])),
        ..StoredLog::default()
    };
    assert!(error(0, garbage).contains("cannot read"));

    let mut cluster = SimCluster::new(1, 1);
    cluster.log_retention = Some(0);
    cluster.await_leader();
    for _ in 0..20 {
        cluster.propose();
        cluster.tick();
    }
    cluster.crash(1);
    let host = &cluster.hosts[&1];
    let image = host.disk.0.borrow();
    let stored = StoredLog {
        state: image.state.clone(),
        last_index: image.entries.last_key_value().map_or(0, |it| *it.0),
        snapshot_origin: None,
    };
    assert!(error(0, stored).contains("too old"));
}
