//! Tests the effects of a driver and their order, in groups of up to three nodes with instant or
//! stalled disks.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use tepui_replication_node::{
    DriverConfig, DriverEffect, DriverInput, LogReadError, LogReader, MemberChange, NodeConfig,
    NodeId, ProposalGuard, RaftDriver, RaftEvent, RaftMembership, RaftNode, StoredLog,
};

const TICK: Duration = Duration::from_millis(10);

/// A disk that is never read, because all entries stay in the node's cache.
struct NoDisk;

impl LogReader for NoDisk {
    fn entries(&self, low: u64, _high: u64, _max_bytes: u64) -> Result<Vec<Bytes>, LogReadError> {
        Err(LogReadError(format!("unexpected disk read of entry {low}")))
    }
}

struct TestHost {
    driver: RaftDriver<NoDisk>,
    guard: ProposalGuard,
    inputs: Vec<DriverInput>,
    // Faults: a stalled disk completes no writes, and a partitioned host exchanges no messages.
    is_disk_stalled: bool,
    is_partitioned: bool,
    // Number of the last write passed to the disk.
    last_issued_write: u64,
    applied: Vec<Bytes>,
    flushes: Vec<u64>,
    confirmed: Vec<u64>,
    transfer_target: Option<NodeId>,
}

struct TestCluster {
    now: Duration,
    hosts: BTreeMap<NodeId, TestHost>,
}

impl TestCluster {
    fn new(size: u64) -> TestCluster {
        let host = |id| {
            let config = NodeConfig::new(id, 7, RaftMembership::from_voters(1..=size));
            let node = RaftNode::new(config, NoDisk, StoredLog::default()).expect("a new node");
            let driver_config = DriverConfig {
                tick: TICK,
                flush_interval: Duration::from_secs(1),
                flush_bytes: 10_000,
                log_retention_bytes: 0,
            };
            let host = TestHost {
                driver: RaftDriver::new(node, driver_config, Duration::ZERO),
                guard: ProposalGuard::default(),
                inputs: Vec::new(),
                is_disk_stalled: false,
                is_partitioned: false,
                last_issued_write: 0,
                applied: Vec::new(),
                flushes: Vec::new(),
                confirmed: Vec::new(),
                transfer_target: None,
            };
            (id, host)
        };
        let hosts = (1..=size).map(host).collect();
        let now = Duration::ZERO;
        TestCluster { now, hosts }
    }

    fn host(&mut self, id: NodeId) -> &mut TestHost {
        self.hosts.get_mut(&id).expect("a host")
    }

    /// Steps all hosts until none has pending work.
    fn run_until_idle(&mut self) {
        let mut due: VecDeque<NodeId> = self.hosts.keys().copied().collect();
        while let Some(id) = due.pop_front() {
            let now = self.now;
            let host = self.host(id);
            let mut inputs = std::mem::take(&mut host.inputs);
            inputs.extend(host.guard.take_inputs());
            if !host.is_disk_stalled {
                inputs.push(DriverInput::LogWritten(host.last_issued_write));
            }
            let output = host.driver.step(now, inputs);
            host.guard.release_bytes(output.resolved_bytes);
            if output.has_more {
                due.push_back(id);
            }
            for effect in output.effects {
                due.extend(self.execute_effect(id, effect));
            }
        }
    }

    /// Executes an effect and returns the host that has new work as a result.
    fn execute_effect(&mut self, id: NodeId, effect: DriverEffect) -> Option<NodeId> {
        let host = self.host(id);
        match effect {
            DriverEffect::Send(message) => {
                let is_partitioned = host.is_partitioned;
                let to = self.host(message.to);
                if !is_partitioned && !to.is_partitioned {
                    to.inputs.push(DriverInput::Message(message.bytes));
                    return Some(message.to);
                }
            }
            DriverEffect::WriteLog(log_write) => {
                host.last_issued_write = log_write.number;
                return (!host.is_disk_stalled).then_some(id);
            }
            DriverEffect::Apply(entry) => host.applied.push(entry.data),
            DriverEffect::FlushState(flush) => host.flushes.push(flush.origin.index),
            DriverEffect::BecameLeader(term) => host.guard.begin_term(term),
            DriverEffect::BecameFollower(_) => host.guard.begin_term(0),
            DriverEffect::LeadershipConfirmed(round) => host.confirmed.push(round),
            DriverEffect::Report(RaftEvent::DiskStalled(target)) => {
                host.transfer_target = Some(target)
            }
            DriverEffect::Report(_)
            | DriverEffect::TermChanged(_)
            | DriverEffect::MembershipChanged(_) => {}
            DriverEffect::InstallSnapshot(_) | DriverEffect::DiscardSnapshot => {
                panic!("no node needs a snapshot in these tests")
            }
        }
        None
    }

    fn advance_time(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.run_until_idle();
            self.now += TICK;
        }
        self.run_until_idle();
    }

    fn leader(&self) -> Option<NodeId> {
        let term_and_id =
            |(id, host): (&NodeId, &TestHost)| host.guard.term().map(|term| (term, *id));
        self.hosts
            .iter()
            .filter_map(term_and_id)
            .max()
            .map(|it| it.1)
    }

    fn propose(&mut self, id: NodeId, entry: &'static str) {
        let host = self.host(id);
        let term = host.guard.term().expect("the node is the leader");
        let next = host.guard.next_sequence(term, entry.len(), usize::MAX);
        let sequence = next.expect("the proposal is admitted");
        host.guard.record_proposal(entry.len());
        host.inputs.push(DriverInput::Propose {
            term,
            sequence,
            entry: entry.into(),
        });
    }
}

#[test]
fn apply_waits_for_log_write_and_log_compaction_waits_for_flush() {
    let mut cluster = TestCluster::new(1);
    cluster.run_until_idle();
    assert_eq!(
        cluster.leader(),
        Some(1),
        "a sole voter is elected immediately"
    );
    cluster.host(1).is_disk_stalled = true;
    cluster.propose(1, "entry");
    cluster.advance_time(Duration::from_secs(5));
    assert_eq!(cluster.host(1).applied, Vec::<Bytes>::new());
    assert_eq!(cluster.host(1).guard.bytes_in_flight(), 5);
    assert_eq!(cluster.leader(), Some(1), "there is no transfer target");

    cluster.host(1).is_disk_stalled = false;
    cluster.run_until_idle();
    let host = cluster.host(1);
    assert_eq!(host.applied, ["entry"]);
    assert_eq!(host.guard.bytes_in_flight(), 0);
    // Until the first flush is durable, there is no second flush and no log compaction.
    cluster.advance_time(Duration::from_secs(3));
    let host = cluster.host(1);
    assert_eq!(
        (&host.flushes[..], host.driver.node().compacted_index()),
        (&[1][..], 0)
    );
    host.inputs.push(DriverInput::StateFlushed(1));
    cluster.run_until_idle();
    let host = cluster.host(1);
    assert_eq!(
        (&host.flushes[..], host.driver.node().compacted_index()),
        (&[1, 2][..], 1)
    );
}

#[test]
fn proposals_are_deferred_during_leadership_transfer() {
    let mut cluster = TestCluster::new(3);
    cluster.advance_time(Duration::from_secs(1));
    let leader = cluster.leader().expect("a leader");
    let target = leader % 3 + 1;
    // A transfer to an unreachable node times out, and the deferred proposals are committed.
    cluster.host(target).is_partitioned = true;
    cluster
        .host(leader)
        .inputs
        .push(DriverInput::TransferLeadership(target));
    cluster.propose(leader, "held");
    cluster.run_until_idle();
    cluster.propose(leader, "behind it");
    cluster.run_until_idle();
    assert_eq!(cluster.host(leader).applied, Vec::<Bytes>::new());
    cluster.advance_time(Duration::from_secs(1));
    assert_eq!(cluster.leader(), Some(leader));
    assert_eq!(cluster.host(leader).applied, ["held", "behind it"]);

    // A transfer to a reachable node succeeds, and the deferred proposal is dropped.
    cluster.host(target).is_partitioned = false;
    cluster.advance_time(Duration::from_secs(1));
    cluster
        .host(leader)
        .inputs
        .push(DriverInput::TransferLeadership(target));
    cluster.propose(leader, "lost");
    cluster.advance_time(Duration::from_secs(1));
    assert_eq!(cluster.leader(), Some(target));
    assert_eq!(cluster.host(leader).guard.bytes_in_flight(), 0);
    for host in cluster.hosts.values() {
        assert_eq!(host.applied, ["held", "behind it"]);
    }
}

#[test]
fn leader_with_stalled_disk_transfers_to_healthy_peer() {
    let mut cluster = TestCluster::new(3);
    cluster.advance_time(Duration::from_secs(1));
    let leader = cluster.leader().expect("a leader");
    let (healthy, stalled) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.host(stalled).is_disk_stalled = true;
    cluster.propose(leader, "one");
    cluster.advance_time(Duration::from_secs(4));
    assert_eq!(
        cluster.leader(),
        Some(leader),
        "a stalled follower disk causes no transfer"
    );
    assert_eq!(cluster.host(leader).applied, ["one"]);

    cluster.host(leader).is_disk_stalled = true;
    cluster.propose(leader, "two");
    cluster.advance_time(Duration::from_secs(1));
    assert_eq!(
        cluster.host(leader).transfer_target,
        None,
        "the stall timeout has not expired"
    );
    cluster.advance_time(Duration::from_secs(2));
    assert_eq!(cluster.host(leader).transfer_target, Some(healthy));
}

#[test]
fn only_a_leader_whose_disk_is_slower_than_its_peers_hands_over() {
    for is_alone in [true, false] {
        let mut cluster = TestCluster::new(3);
        cluster.advance_time(Duration::from_secs(1));
        let leader = cluster.leader().expect("a leader");
        for _ in 0..4 {
            for is_stalled in [true, false] {
                for id in (1..=3).filter(|id| *id == leader || !is_alone) {
                    cluster.host(id).is_disk_stalled = is_stalled;
                }
                if is_stalled && cluster.leader() == Some(leader) {
                    cluster.propose(leader, "slow");
                    cluster.advance_time(Duration::from_millis(1500));
                }
                cluster.run_until_idle();
            }
        }
        assert_eq!(cluster.host(leader).transfer_target.is_some(), is_alone);
    }
}

#[test]
fn leadership_confirmations_are_coalesced() {
    let mut cluster = TestCluster::new(3);
    cluster.advance_time(Duration::from_secs(1));
    let leader = cluster.leader().expect("a leader");
    let term = cluster.host(leader).guard.term().expect("the leader term");
    let others: Vec<NodeId> = (1..=3).filter(|it| *it != leader).collect();
    others
        .iter()
        .for_each(|it| cluster.host(*it).is_partitioned = true);
    for round in 1..=3 {
        cluster.host(leader).guard.request_confirmation(term, round);
        cluster.run_until_idle();
    }
    assert_eq!(cluster.host(leader).confirmed, Vec::<u64>::new());
    others
        .iter()
        .for_each(|it| cluster.host(*it).is_partitioned = false);
    cluster.advance_time(Duration::from_secs(1));
    assert_eq!(cluster.host(leader).confirmed, [1, 3]);
}

#[test]
fn removed_member_cannot_be_added_again() {
    let mut cluster = TestCluster::new(3);
    cluster.advance_time(Duration::from_secs(3));
    let leader = cluster.leader().expect("a leader");
    let other = leader % 3 + 1;
    let change = |cluster: &mut TestCluster, change| {
        let driver = &mut cluster.host(leader).driver;
        driver.change_members(&[change], &Default::default())
    };
    change(&mut cluster, MemberChange::Remove(other)).expect("the leader accepts the change");
    cluster.advance_time(Duration::from_secs(1));
    for stale_change in [
        MemberChange::AddVoter(other),
        MemberChange::AddLearner(other),
    ] {
        let error = change(&mut cluster, stale_change).unwrap_err();
        assert!(error.contains("was removed"), "{error}");
    }
    change(&mut cluster, MemberChange::AddLearner(4)).expect("a new ID is accepted");
}

#[test]
fn idle_nodes_sleep_until_a_heartbeat_is_due_or_missed() {
    let mut cluster = TestCluster::new(3);
    cluster.advance_time(Duration::from_secs(1));
    let leader = cluster.leader().expect("a leader");
    let wake = |cluster: &mut TestCluster| {
        let deadlines = cluster
            .hosts
            .iter()
            .map(|(id, it)| (it.driver.deadline(), *id));
        let (deadline, id) = deadlines.min().expect("hosts");
        let slept = deadline - std::mem::replace(&mut cluster.now, deadline);
        cluster.run_until_idle();
        (id, slept)
    };
    wake(&mut cluster);
    for _ in 0..100 {
        assert_eq!(wake(&mut cluster), (leader, 3 * TICK));
    }
    cluster.host(leader).is_partitioned = true;
    let longest_timeout = cluster.now + 30 * TICK;
    while cluster.leader() == Some(leader) {
        wake(&mut cluster);
        assert!(cluster.now <= longest_timeout);
    }
}
