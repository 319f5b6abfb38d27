//! Membership management on the leader: admits learners, promotes them to voters once they have
//! caught up, removes the dead voters that they replace, keeps each member's metadata in sync with
//! what it advertises, and applies changes requested by operators.

use super::{PeerContext, encode_member_metadata, member_metadata};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_protocol::peer::{Admission, Member};
use tepui_replication::{
    MemberChange, NodeId, PeerProgress, ProposedMemberChange, RaftHandle, RaftMembership, RaftRole,
    ReplicaStatus,
};
use tokio::sync::oneshot;

/// Interval between checks of the membership.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A learner within this many entries of the leader is promoted to voter. It catches up before its
/// vote is needed.
const MAX_LAG_FOR_PROMOTION: u64 = 1000;
/// A snapshot notice counts as lost if the peer has not requested the snapshot within this time.
const SNAPSHOT_NOTICE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a new leader waits to hear from a voter that it missed as a follower.
const NEW_LEADER_GRACE_PERIOD: Duration = Duration::from_secs(5);
/// Timeout of a membership change.
const MEMBERSHIP_CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the membership loop until shutdown. `dead_after` is `--replace_dead_master_after`.
pub(crate) async fn run(peers: Arc<PeerContext>, dead_after: Option<Duration>) {
    let Some(local_member) = peers.local_member.get() else {
        return;
    };
    let own_id = local_member.identity.node_id;
    let mut absences = Absences::default();
    loop {
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = peers.stop.stopped() => return,
        }
        for peer in take_expired_notices(&peers) {
            peers.report_snapshot_status(peer, false).await;
        }
        if local_member.handle.leader_term().is_none() {
            absences.leads_since = None;
            // A follower keeps track too, in case it is elected during the wait.
            if dead_after.is_some()
                && let Some(status) = replica_status(&local_member.handle).await
            {
                let links = peers.inbound_links.lock();
                let is_linked = |id| id == own_id || links.contains_key(&id);
                absences.observe(&status.members, is_linked, Instant::now());
            }
            continue;
        }
        let Some(status) = replica_status(&local_member.handle).await else {
            continue;
        };
        let last_index = status.last_index;
        let lag = status.peers.iter();
        let lag = lag.map(|it| (it.id, last_index.saturating_sub(it.matched)));
        peers.replication_lag.send_replace(lag.collect());
        // The link of a host without power stays open for a while, but Raft hears nothing on it.
        let is_present = |id| {
            let is_active = status.peers.iter().any(|it| it.id == id && it.is_active);
            id == own_id || is_active
        };
        let replaced = dead_after
            .and_then(|it| absences.replaced(&status.members, is_present, it, Instant::now()));
        let removal = replaced.map(|it| (vec![MemberChange::Remove(it)], BTreeMap::new()));
        if let Some((changes, metadata)) =
            next_automatic_change(&peers, own_id, &status).or(removal)
        {
            tracing::info!(?changes, "changing the cluster membership");
            if let Err(error) = change_membership(&peers, changes, metadata).await {
                tracing::warn!(error, "cannot change the cluster membership");
            }
        }
    }
}

/// Which voters this master misses, and which it has seen join.
#[derive(Debug, Default)]
struct Absences {
    since: BTreeMap<NodeId, Instant>,
    newest: Option<NodeId>,
    /// When a voter last joined.
    joined_at: Option<Instant>,
    leads_since: Option<Instant>,
}

impl Absences {
    fn observe(
        &mut self,
        members: &RaftMembership,
        is_present: impl Fn(NodeId) -> bool,
        now: Instant,
    ) {
        let voters = &members.voters;
        self.since
            .retain(|id, _| voters.contains(id) && !is_present(*id));
        for id in voters.iter().filter(|it| !is_present(**it)) {
            self.since.entry(*id).or_insert(now);
        }
        let newest = voters.iter().copied().max();
        if self.newest.is_some() && self.newest < newest {
            self.joined_at = Some(now);
        }
        self.newest = newest;
    }

    /// Returns a voter that has been absent for `limit`, if another has joined during that absence and
    /// made the number of voters even. Removing it then costs no tolerance of failures.
    fn replaced(
        &mut self,
        members: &RaftMembership,
        is_present: impl Fn(NodeId) -> bool,
        limit: Duration,
        now: Instant,
    ) -> Option<NodeId> {
        self.observe(members, &is_present, now);
        if now - *self.leads_since.get_or_insert(now) < NEW_LEADER_GRACE_PERIOD {
            return None;
        }
        let (voters, newest) = (&members.voters, self.newest?);
        let (dead, since) = self.since.iter().min_by_key(|it| it.1)?;
        let has_replacement = voters.len().is_multiple_of(2) && *since <= self.joined_at?;
        let is_stable = members.voters_outgoing.is_empty() && is_present(newest);
        (has_replacement && is_stable && now - *since >= limit).then_some(*dead)
    }
}

fn take_expired_notices(peers: &PeerContext) -> Vec<NodeId> {
    let mut pending = peers.pending_snapshots.lock();
    let expired = pending
        .iter()
        .filter(|(_, sent_at)| sent_at.elapsed() > SNAPSHOT_NOTICE_TIMEOUT);
    let expired: Vec<NodeId> = expired.map(|(peer, _)| *peer).collect();
    pending.retain(|peer, _| !expired.contains(peer));
    expired
}

/// Returns the status of the replica, or `None` if it has stopped or cannot take the request.
pub(crate) async fn replica_status(handle: &RaftHandle) -> Option<ReplicaStatus> {
    let (sender, status) = oneshot::channel();
    // Sending fails only if the caller no longer needs the status.
    handle.status(move |it| drop(sender.send(it))).ok()?;
    status.await.ok()
}

/// Waits until the followers that respond know of all that this leader has applied, or for a second.
pub(crate) async fn wait_for_followers(handle: &RaftHandle) {
    let caught_up = async {
        let mut status = replica_status(handle).await?;
        let index = status.applied;
        let is_live = |it: &&PeerProgress| it.is_active || it.matched >= index;
        while (status.peers.iter().filter(is_live)).any(|it| it.committed < index) {
            tokio::time::sleep(Duration::from_millis(2)).await;
            status = replica_status(handle).await?;
        }
        Some(())
    };
    // A follower that takes longer catches up later.
    let _ = tokio::time::timeout(Duration::from_secs(1), caught_up).await;
}

type MembershipUpdate = (Vec<MemberChange>, BTreeMap<NodeId, bytes::Bytes>);

/// Returns the next change that the leader should make on its own: a metadata update or the
/// promotion of a learner.
fn next_automatic_change(
    peers: &PeerContext,
    own_id: NodeId,
    status: &ReplicaStatus,
) -> Option<MembershipUpdate> {
    if !matches!(status.role, RaftRole::Leader { .. }) || !status.members.voters_outgoing.is_empty()
    {
        return None;
    }
    let members = &status.members;
    let keep_current_role = |id: NodeId| {
        if members.voters.contains(&id) {
            MemberChange::AddVoter(id)
        } else {
            MemberChange::AddLearner(id)
        }
    };
    let mut advertised = peers.advertised_members.lock().clone();
    advertised.insert(own_id, peers.local_info());
    for (id, member) in advertised {
        let stored = member_metadata(members, id);
        // A member's store ID never changes.
        let is_same_store = stored
            .as_ref()
            .is_none_or(|it| it.store_id == member.store_id);
        if members.ids().contains(&id) && is_same_store && stored.as_ref() != Some(&member) {
            let metadata = [(id, encode_member_metadata(&member))].into();
            return Some((vec![keep_current_role(id)], metadata));
        }
    }
    let inbound_links = peers.inbound_links.lock();
    let caught_up = status.peers.iter().find(|peer| {
        members.learners.contains(&peer.id)
            && inbound_links.contains_key(&peer.id)
            && !peer.needs_snapshot
            && peer.matched > 0
            && peer.matched + MAX_LAG_FOR_PROMOTION >= status.applied
    });
    let caught_up = caught_up?;
    Some((vec![MemberChange::AddVoter(caught_up.id)], BTreeMap::new()))
}

/// The outcome of a proposed membership change.
#[derive(Debug, PartialEq, Eq)]
enum ChangeOutcome {
    /// Not decided yet.
    Pending,
    /// The membership is as requested, as of the committed entry with this index.
    Applied(u64),
    /// The entry was committed but had no effect, because another change was in progress.
    Ignored,
    /// The proposing term has ended, so another leader's entry may have replaced the proposal.
    Unknown,
}

/// Determines the outcome of the change proposed at `proposed` from the replica's current
/// membership.
fn change_outcome(
    proposed: ProposedMemberChange,
    changes: &[MemberChange],
    metadata: &BTreeMap<NodeId, bytes::Bytes>,
    status: &ReplicaStatus,
) -> ChangeOutcome {
    let members = &status.members;
    let is_joint = !members.voters_outgoing.is_empty();
    let changed = changes.iter().all(|change| match change {
        MemberChange::AddVoter(id) => members.voters.contains(id),
        // A learner that has caught up may already have been promoted.
        MemberChange::AddLearner(id) => members.ids().contains(id),
        MemberChange::Remove(id) => !members.ids().contains(id),
    });
    let metadata_applied = metadata
        .iter()
        .all(|(id, encoded)| members.metadata.get(id) == Some(encoded));
    if changed && metadata_applied && !is_joint {
        // It does not matter which proposal had this effect.
        return ChangeOutcome::Applied(status.applied);
    }
    // An entry cannot be overwritten while the leader that appended it stays in its term.
    let term = proposed.term;
    match status.role == (RaftRole::Leader { term }) {
        false => ChangeOutcome::Unknown,
        true if status.applied >= proposed.index && !is_joint => ChangeOutcome::Ignored,
        true => ChangeOutcome::Pending,
    }
}

/// Changes the membership and waits until the change is applied. Returns a log index as of which it
/// is in effect. The change is idempotent, and is proposed again if it collided with another one.
///
/// # Errors
/// Fails if the change was not applied or its outcome is unknown.
pub(crate) async fn change_membership(
    peers: &PeerContext,
    changes: Vec<MemberChange>,
    metadata: BTreeMap<NodeId, bytes::Bytes>,
) -> Result<u64, String> {
    let local_member = peers
        .local_member
        .get()
        .ok_or("this master is not a cluster member yet")?;
    let handle = &local_member.handle;
    let started_at = Instant::now();
    loop {
        let proposed = propose_change(handle, &changes, &metadata, started_at).await?;
        loop {
            let status = replica_status(handle)
                .await
                .ok_or("the replica has stopped")?;
            match change_outcome(proposed, &changes, &metadata, &status) {
                ChangeOutcome::Applied(index) => return Ok(index),
                ChangeOutcome::Ignored => break,
                ChangeOutcome::Unknown => {
                    return Err(
                        "this master lost leadership before the membership change was confirmed, \
                         so its outcome is unknown; check with `tepui master list`"
                            .to_owned(),
                    );
                }
                ChangeOutcome::Pending => {}
            }
            if started_at.elapsed() > MEMBERSHIP_CHANGE_TIMEOUT {
                return Err(
                    "the membership change was proposed but is not committed yet, because too \
                     few masters respond; it may still take effect, check with `tepui master \
                     list`"
                        .to_owned(),
                );
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        if started_at.elapsed() > MEMBERSHIP_CHANGE_TIMEOUT {
            return Err(
                "the membership change conflicted with other changes; try again".to_owned(),
            );
        }
    }
}

/// Proposes a membership change, retrying while another one is in progress.
async fn propose_change(
    handle: &RaftHandle,
    changes: &[MemberChange],
    metadata: &BTreeMap<NodeId, bytes::Bytes>,
    started_at: Instant,
) -> Result<ProposedMemberChange, String> {
    loop {
        let (sender, proposed) = oneshot::channel();
        let answer = move |it| drop(sender.send(it));
        let submitted = handle.change_members(changes.to_vec(), metadata.clone(), answer);
        let answer = match submitted {
            Ok(()) => proposed.await.map_err(|_| "the replica has stopped")?,
            Err(error) => Err(error.to_string()),
        };
        match answer {
            Ok(proposed) => return Ok(proposed),
            // Either another change is in progress or this master is not the leader; the error says
            // which.
            Err(error) if started_at.elapsed() > MEMBERSHIP_CHANGE_TIMEOUT => return Err(error),
            Err(error) if handle.leader_term().is_none() => return Err(error),
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

/// Admits a master without a store as a learner, with a new node ID unless it was admitted before.
/// A candidate with the address of a member but a different store ID has lost that member's disk,
/// so the old member is removed in the same change.
///
/// # Errors
/// Fails with the reason why the candidate cannot be admitted now.
pub(crate) async fn admit_learner(
    peers: &Arc<PeerContext>,
    candidate: Member,
) -> Result<Admission, String> {
    let local_member = peers
        .local_member
        .get()
        .ok_or("not a cluster member itself, so it cannot admit other masters")?;
    let identity = &local_member.identity;
    if local_member.handle.leader_term().is_none() {
        return match peers.leader_raft_address() {
            Some(leader) if leader != peers.local_info().raft_address => Ok(Admission {
                leader,
                ..Admission::default()
            }),
            _ => Err("not the leader, and no leader is known".to_owned()),
        };
    }
    if candidate.store_id.is_empty() || !candidate.raft_address.contains(':') {
        return Err(
            "a join request must include a store ID and a Raft address (host:port)".to_owned(),
        );
    }
    let _admission_guard = peers.admission_lock.lock().await;
    let status = replica_status(&local_member.handle)
        .await
        .ok_or("the replica has stopped")?;
    let members = status.members;
    let stored_members: Vec<(NodeId, Member)> = members
        .ids()
        .into_iter()
        .filter_map(|id| Some((id, member_metadata(&members, id)?)))
        .collect();
    let admission = |node_id, min_index| Admission {
        cluster_id: identity.cluster_id.clone(),
        incarnation: identity.incarnation,
        node_id,
        min_index,
        leader: String::new(),
    };
    let existing = stored_members
        .iter()
        .find(|(_, it)| it.store_id == candidate.store_id);
    if let Some((id, _)) = existing {
        // A retry: the candidate was admitted before, but did not receive the response or the
        // snapshot.
        return Ok(admission(*id, status.applied));
    }
    let id = members.max_assigned_id + 1;
    let mut changes = vec![MemberChange::AddLearner(id)];
    let lost = stored_members
        .iter()
        .find(|(_, it)| it.raft_address == candidate.raft_address);
    if let Some((lost, _)) = lost {
        if *lost == identity.node_id {
            return Err("the joining master has the same address as the leader".to_owned());
        }
        if peers.inbound_links.lock().contains_key(lost) {
            return Err(format!(
                "member {lost} is already running at {}: give the new master a different address \
                 (--raft_advertise)",
                candidate.raft_address
            ));
        }
        changes.push(MemberChange::Remove(*lost));
        tracing::warn!(
            lost,
            new = id,
            address = candidate.raft_address,
            "a master rejoined without its store; replacing the old member with a new one"
        );
    }
    let metadata = [(id, encode_member_metadata(&candidate))].into();
    let index = change_membership(peers, changes, metadata).await?;
    Ok(admission(id, index))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(role: RaftRole, applied: u64, members: RaftMembership) -> ReplicaStatus {
        ReplicaStatus {
            role,
            term: 2,
            applied,
            last_index: applied,
            compacted_index: 0,
            members,
            peers: Vec::new(),
        }
    }

    #[test]
    fn a_dead_voter_is_removed_only_for_a_replacement() {
        let (start, limit) = (Instant::now(), Duration::from_secs(30));
        // Each step has the number of voters, and the absent one. They are ten seconds apart.
        let replaced = |steps: &[(NodeId, NodeId)]| {
            let mut absences = Absences::default();
            let outcomes = (0..).zip(steps).map(|(index, (count, dead))| {
                let members = RaftMembership::from_voters(1..=*count);
                absences.replaced(&members, |it| it != *dead, limit, start + limit / 3 * index)
            });
            outcomes.collect::<Vec<_>>().pop().flatten()
        };
        assert_eq!(replaced(&[(3, 2), (4, 2), (4, 2), (4, 2)]), Some(2));
        assert_eq!(replaced(&[(3, 2), (4, 2), (4, 2)]), None);
        assert_eq!(replaced(&[(3, 2); 5]), None);
        assert_eq!(replaced(&[(4, 2); 5]), None);
        assert_eq!(
            replaced(&[(3, 0), (4, 0), (4, 2), (4, 2), (4, 2), (4, 2)]),
            None
        );
        assert_eq!(replaced(&[(3, 0), (4, 4), (4, 4), (4, 4), (4, 4)]), None);
    }

    #[test]
    fn a_new_leader_waits_for_a_voter_that_it_missed_as_a_follower() {
        let (start, limit) = (Instant::now(), Duration::from_secs(30));
        let mut absences = Absences::default();
        let members = RaftMembership::from_voters(1..=4);
        absences.observe(&RaftMembership::from_voters(1..=3), |it| it != 2, start);
        absences.observe(&members, |it| it != 2, start);
        let mut replaced = |now| absences.replaced(&members, |it| it != 2, limit, now);
        assert_eq!(replaced(start + limit), None);
        assert_eq!(replaced(start + limit + NEW_LEADER_GRACE_PERIOD), Some(2));
    }

    #[test]
    fn change_outcome_follows_the_applied_membership() {
        let proposed = ProposedMemberChange { index: 9, term: 2 };
        let leader = RaftRole::Leader { term: 2 };
        let remove = [MemberChange::Remove(3)];
        let all = RaftMembership::from_voters([1, 2, 3]);
        let outcome = |role, applied, members: &RaftMembership| {
            let status = status(role, applied, members.clone());
            change_outcome(proposed, &remove, &BTreeMap::new(), &status)
        };
        assert_eq!(outcome(leader, 8, &all), ChangeOutcome::Pending);
        assert_eq!(
            outcome(leader, 9, &RaftMembership::from_voters([1, 2])),
            ChangeOutcome::Applied(9)
        );
        // A proposal that collided with another change is ignored.
        assert_eq!(outcome(leader, 9, &all), ChangeOutcome::Ignored);
        // Another leader's entry took the index, even if this master has been re-elected since.
        let follower = RaftRole::Follower {
            term: 3,
            leader: Some(2),
        };
        for role in [follower, RaftRole::Leader { term: 4 }] {
            assert_eq!(outcome(role, 12, &all), ChangeOutcome::Unknown);
            assert_eq!(
                outcome(role, 12, &RaftMembership::from_voters([1, 2])),
                ChangeOutcome::Applied(12)
            );
        }
        let mut joint = RaftMembership::from_voters([1, 2]);
        joint.voters_outgoing = [1, 2, 3].into();
        assert_eq!(outcome(leader, 9, &joint), ChangeOutcome::Pending);
    }

    #[test]
    fn node_id_assigned_to_another_store_is_not_reported_as_applied() {
        let proposed = ProposedMemberChange { index: 9, term: 2 };
        let admit = [MemberChange::AddLearner(4)];
        let metadata_for = |store: &str| {
            let member = Member {
                store_id: store.to_owned(),
                ..Member::default()
            };
            BTreeMap::from([(4, encode_member_metadata(&member))])
        };
        let mut members = RaftMembership::from_voters([1, 2, 3]);
        members.learners = [4].into();
        members.metadata = metadata_for("theirs");
        let follower = RaftRole::Follower {
            term: 3,
            leader: Some(2),
        };
        let current_status = status(follower, 12, members.clone());
        let own_outcome = change_outcome(proposed, &admit, &metadata_for("ours"), &current_status);
        assert_eq!(own_outcome, ChangeOutcome::Unknown);
        let other_outcome =
            change_outcome(proposed, &admit, &metadata_for("theirs"), &current_status);
        assert_eq!(other_outcome, ChangeOutcome::Applied(12));
    }
}
