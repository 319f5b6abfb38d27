//! Wire and disk encoding of Raft messages, entries and state.
//!
//! The formats are Tepui-specific protobuf messages with stable field numbers. They are decoded by
//! `prost` and converted field by field, so that bytes from a peer or from disk never reach the
//! unmaintained protobuf decoder that raft-rs uses.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb;

use crate::{
    disk::SnapshotOrigin,
    membership::{MemberChange, RaftMembership},
};

/// A log entry.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct EntryProto {
    /// 0 for a normal entry, 2 for a membership change. 1 is the V1 form of a membership change and
    /// is never written.
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    data: Bytes,
    /// An encoded [`ProposalContext`]. Empty in entries that raft-rs creates itself.
    #[prost(bytes = "bytes", tag = "5")]
    context: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct SnapshotMetaProto {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(message, optional, tag = "3")]
    members: Option<MembershipProto>,
}

/// A Raft message between nodes.
#[derive(Clone, PartialEq, prost::Message)]
struct MessageProto {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(uint64, tag = "2")]
    to: u64,
    #[prost(uint64, tag = "3")]
    from: u64,
    #[prost(uint64, tag = "4")]
    term: u64,
    #[prost(uint64, tag = "5")]
    log_term: u64,
    #[prost(uint64, tag = "6")]
    index: u64,
    #[prost(message, repeated, tag = "7")]
    entries: Vec<EntryProto>,
    #[prost(uint64, tag = "8")]
    commit: u64,
    #[prost(uint64, tag = "9")]
    commit_term: u64,
    #[prost(message, optional, tag = "10")]
    ticket: Option<SnapshotMetaProto>,
    #[prost(uint64, tag = "11")]
    request_snapshot: u64,
    #[prost(bool, tag = "12")]
    reject: bool,
    #[prost(uint64, tag = "13")]
    reject_hint: u64,
    #[prost(bytes = "bytes", tag = "14")]
    context: Bytes,
    #[prost(int64, tag = "15")]
    priority: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct MembershipProto {
    #[prost(uint64, repeated, tag = "1")]
    voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    learners: Vec<u64>,
    #[prost(uint64, repeated, tag = "3")]
    voters_outgoing: Vec<u64>,
    #[prost(uint64, repeated, tag = "4")]
    learners_next: Vec<u64>,
    #[prost(bool, tag = "5")]
    auto_leave: bool,
    #[prost(btree_map = "uint64, bytes", tag = "6")]
    notes: BTreeMap<u64, Vec<u8>>,
    #[prost(uint64, tag = "7")]
    last_id: u64,
}

/// Member metadata attached to a membership change, in addition to the fields that raft-rs reads.
#[derive(Clone, PartialEq, prost::Message)]
struct MemberMetadataProto {
    #[prost(btree_map = "uint64, bytes", tag = "1")]
    notes: BTreeMap<u64, Vec<u8>>,
}

/// Encoded form of a [`SnapshotOrigin`].
#[derive(Clone, PartialEq, prost::Message)]
struct SnapshotOriginProto {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(message, optional, tag = "3")]
    members: Option<MembershipProto>,
}

/// Encoded form of the [`PersistentState`], stored once alongside the log entries.
#[derive(Clone, PartialEq, prost::Message)]
struct PersistentStateProto {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    vote: u64,
    #[prost(uint64, tag = "3")]
    commit: u64,
    #[prost(message, optional, tag = "4")]
    members: Option<MembershipProto>,
    #[prost(uint64, tag = "5")]
    members_index: u64,
    #[prost(uint64, tag = "6")]
    cut_index: u64,
    #[prost(uint64, tag = "7")]
    cut_term: u64,
}

/// A membership change. The field numbers match `ConfChangeV2`, because raft-rs parses the data
/// when the change is proposed.
#[derive(Clone, PartialEq, prost::Message)]
struct ConfChangeProto {
    #[prost(int32, tag = "1")]
    transition: i32,
    #[prost(message, repeated, tag = "2")]
    changes: Vec<ConfChangeSingleProto>,
    /// An encoded [`MemberMetadataProto`], which raft-rs passes through unchanged.
    #[prost(bytes = "bytes", tag = "3")]
    context: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ConfChangeSingleProto {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint64, tag = "2")]
    node_id: u64,
}

/// Error for bytes that are not a valid encoding.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("invalid protobuf message")]
    Protobuf(#[from] prost::DecodeError),
    #[error("unknown {enum_name} {number}")]
    UnknownEnumValue {
        enum_name: &'static str,
        number: u32,
    },
}

/// Raft state that is persisted alongside the log entries.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PersistentState {
    pub(crate) term: u64,
    pub(crate) vote: u64,
    pub(crate) commit: u64,
    pub(crate) members: RaftMembership,
    /// Index of the entry that produced the current membership, or 0 for the bootstrap membership.
    pub(crate) members_index: u64,
    /// Index of the last entry removed by log compaction. `compacted_term` is its term.
    pub(crate) compacted_index: u64,
    pub(crate) compacted_term: u64,
}

impl PersistentState {
    pub(crate) fn encode(&self) -> Bytes {
        let proto = PersistentStateProto {
            term: self.term,
            vote: self.vote,
            commit: self.commit,
            members: Some(membership_to_proto(&self.members)),
            members_index: self.members_index,
            cut_index: self.compacted_index,
            cut_term: self.compacted_term,
        };
        proto.encode_to_vec().into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<PersistentState, DecodeError> {
        let proto = PersistentStateProto::decode(bytes)?;
        Ok(PersistentState {
            term: proto.term,
            vote: proto.vote,
            commit: proto.commit,
            members: proto.members.map(membership_from_proto).unwrap_or_default(),
            members_index: proto.members_index,
            compacted_index: proto.cut_index,
            compacted_term: proto.cut_term,
        })
    }
}

/// Identifies the proposal behind an entry: the leader term that made it and its sequence number
/// within that term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProposalContext {
    pub(crate) term: u64,
    pub(crate) sequence: u64,
}

impl ProposalContext {
    pub(crate) fn encode(self) -> Bytes {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&self.term.to_be_bytes());
        bytes[8..].copy_from_slice(&self.sequence.to_be_bytes());
        Bytes::copy_from_slice(&bytes)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<ProposalContext> {
        let (term, rest) = bytes.split_first_chunk::<8>()?;
        let sequence: [u8; 8] = rest.try_into().ok()?;
        Some(ProposalContext {
            term: u64::from_be_bytes(*term),
            sequence: u64::from_be_bytes(sequence),
        })
    }
}

pub(crate) fn encode_entry(entry: &eraftpb::Entry) -> Bytes {
    entry_to_proto(entry).encode_to_vec().into()
}

/// Decodes a log entry. Its data is a slice of `bytes`, not a copy.
pub(crate) fn decode_entry(bytes: Bytes) -> Result<eraftpb::Entry, DecodeError> {
    entry_from_proto(EntryProto::decode(bytes)?)
}

fn entry_to_proto(entry: &eraftpb::Entry) -> EntryProto {
    EntryProto {
        kind: entry.entry_type as u32,
        term: entry.term,
        index: entry.index,
        data: entry.data.clone(),
        context: entry.context.clone(),
    }
}

fn entry_from_proto(proto: EntryProto) -> Result<eraftpb::Entry, DecodeError> {
    let entry_type = match proto.kind {
        0 => eraftpb::EntryType::EntryNormal,
        2 => eraftpb::EntryType::EntryConfChangeV2,
        number => {
            let enum_name = "entry type";
            return Err(DecodeError::UnknownEnumValue { enum_name, number });
        }
    };
    Ok(eraftpb::Entry {
        entry_type,
        term: proto.term,
        index: proto.index,
        data: proto.data,
        context: proto.context,
        ..eraftpb::Entry::default()
    })
}

pub(crate) fn encode_message(message: &eraftpb::Message) -> Bytes {
    let snapshot_meta = message.snapshot.as_ref().map(|it| {
        let metadata = it.get_metadata();
        SnapshotMetaProto {
            index: metadata.index,
            term: metadata.term,
            members: Some(membership_to_proto(&snapshot_membership(it))),
        }
    });
    let proto = MessageProto {
        kind: message.msg_type as u32,
        to: message.to,
        from: message.from,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        entries: message.entries.iter().map(entry_to_proto).collect(),
        commit: message.commit,
        commit_term: message.commit_term,
        ticket: snapshot_meta,
        request_snapshot: message.request_snapshot,
        reject: message.reject,
        reject_hint: message.reject_hint,
        context: message.context.clone(),
        priority: message.priority,
    };
    proto.encode_to_vec().into()
}

/// Decodes a Raft message. The data of its entries are slices of `bytes`, not copies.
pub(crate) fn decode_message(bytes: Bytes) -> Result<eraftpb::Message, DecodeError> {
    let proto = MessageProto::decode(bytes)?;
    let entries: Result<Vec<_>, _> = proto.entries.into_iter().map(entry_from_proto).collect();
    let mut message = eraftpb::Message {
        msg_type: message_type_from_number(proto.kind)?,
        to: proto.to,
        from: proto.from,
        term: proto.term,
        log_term: proto.log_term,
        index: proto.index,
        entries: entries?.into(),
        commit: proto.commit,
        commit_term: proto.commit_term,
        request_snapshot: proto.request_snapshot,
        reject: proto.reject,
        reject_hint: proto.reject_hint,
        context: proto.context,
        priority: proto.priority,
        ..eraftpb::Message::default()
    };
    if let Some(snapshot_meta) = proto.ticket {
        let members = snapshot_meta
            .members
            .map(membership_from_proto)
            .unwrap_or_default();
        message.set_snapshot(build_snapshot(
            snapshot_meta.index,
            snapshot_meta.term,
            &members,
        ));
    }
    Ok(message)
}

fn message_type_from_number(number: u32) -> Result<eraftpb::MessageType, DecodeError> {
    // The numbers match raft-rs, but are fixed here so that a new release cannot change the wire
    // format.
    use eraftpb::MessageType::*;
    Ok(match number {
        2 => MsgPropose,
        3 => MsgAppend,
        4 => MsgAppendResponse,
        5 => MsgRequestVote,
        6 => MsgRequestVoteResponse,
        7 => MsgSnapshot,
        8 => MsgHeartbeat,
        9 => MsgHeartbeatResponse,
        13 => MsgTransferLeader,
        14 => MsgTimeoutNow,
        15 => MsgReadIndex,
        16 => MsgReadIndexResp,
        17 => MsgRequestPreVote,
        18 => MsgRequestPreVoteResponse,
        // Types 0, 1, 10, 11 and 12 are local to a node and are never sent.
        number => {
            let enum_name = "message type";
            return Err(DecodeError::UnknownEnumValue { enum_name, number });
        }
    })
}

pub(crate) fn build_snapshot(index: u64, term: u64, members: &RaftMembership) -> eraftpb::Snapshot {
    let mut snapshot = eraftpb::Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = index;
    metadata.term = term;
    metadata.set_conf_state(to_conf_state(members));
    // `ConfState` holds only node IDs, so the full membership goes into the snapshot data.
    snapshot.data = membership_to_proto(members).encode_to_vec().into();
    snapshot
}

/// Returns the membership stored in a snapshot message.
pub(crate) fn snapshot_membership(snapshot: &eraftpb::Snapshot) -> RaftMembership {
    match MembershipProto::decode(snapshot.data.clone()) {
        Ok(proto) if !snapshot.data.is_empty() => membership_from_proto(proto),
        _ => from_conf_state(snapshot.get_metadata().get_conf_state()),
    }
}

pub(crate) fn encode_origin(origin: &SnapshotOrigin) -> Bytes {
    let proto = SnapshotOriginProto {
        index: origin.index,
        term: origin.term,
        members: Some(membership_to_proto(&origin.members)),
    };
    proto.encode_to_vec().into()
}

pub(crate) fn decode_origin(bytes: &[u8]) -> Result<SnapshotOrigin, DecodeError> {
    let proto = SnapshotOriginProto::decode(bytes)?;
    Ok(SnapshotOrigin {
        index: proto.index,
        term: proto.term,
        members: proto.members.map(membership_from_proto).unwrap_or_default(),
    })
}

fn membership_to_proto(members: &RaftMembership) -> MembershipProto {
    MembershipProto {
        voters: members.voters.iter().copied().collect(),
        learners: members.learners.iter().copied().collect(),
        voters_outgoing: members.voters_outgoing.iter().copied().collect(),
        learners_next: members.learners_next.iter().copied().collect(),
        auto_leave: members.auto_leave,
        notes: metadata_to_proto(&members.metadata),
        last_id: members.max_assigned_id,
    }
}

fn metadata_to_proto(metadata: &BTreeMap<u64, Bytes>) -> BTreeMap<u64, Vec<u8>> {
    metadata.iter().map(|(id, it)| (*id, it.to_vec())).collect()
}

fn metadata_from_proto(metadata: BTreeMap<u64, Vec<u8>>) -> BTreeMap<u64, Bytes> {
    metadata
        .into_iter()
        .map(|(id, it)| (id, it.into()))
        .collect()
}

fn membership_from_proto(proto: MembershipProto) -> RaftMembership {
    let mut members = RaftMembership {
        voters: proto.voters.into_iter().collect(),
        learners: proto.learners.into_iter().collect(),
        voters_outgoing: proto.voters_outgoing.into_iter().collect(),
        learners_next: proto.learners_next.into_iter().collect(),
        auto_leave: proto.auto_leave,
        metadata: metadata_from_proto(proto.notes),
        max_assigned_id: proto.last_id,
    };
    // Data from an older release has no `max_assigned_id`, so derive it from the member IDs.
    let largest = members.ids().last().copied().unwrap_or_default();
    members.max_assigned_id = members.max_assigned_id.max(largest);
    members
}

pub(crate) fn to_conf_state(members: &RaftMembership) -> eraftpb::ConfState {
    eraftpb::ConfState {
        voters: members.voters.iter().copied().collect(),
        learners: members.learners.iter().copied().collect(),
        voters_outgoing: members.voters_outgoing.iter().copied().collect(),
        learners_next: members.learners_next.iter().copied().collect(),
        auto_leave: members.auto_leave,
        ..eraftpb::ConfState::default()
    }
}

pub(crate) fn from_conf_state(state: &eraftpb::ConfState) -> RaftMembership {
    RaftMembership {
        voters: state.voters.iter().copied().collect(),
        learners: state.learners.iter().copied().collect(),
        voters_outgoing: state.voters_outgoing.iter().copied().collect(),
        learners_next: state.learners_next.iter().copied().collect(),
        auto_leave: state.auto_leave,
        ..RaftMembership::default()
    }
}

/// Encodes the entry data of a membership change proposal.
pub(crate) fn encode_conf_change(
    changes: &[MemberChange],
    metadata: &BTreeMap<u64, Bytes>,
) -> Bytes {
    let change_to_proto = |change: &MemberChange| {
        let (kind, node_id) = match *change {
            MemberChange::AddVoter(id) => (0, id),
            MemberChange::Remove(id) => (1, id),
            MemberChange::AddLearner(id) => (2, id),
        };
        ConfChangeSingleProto { kind, node_id }
    };
    let proto = ConfChangeProto {
        // `Auto`: use joint consensus if more than one member changes, and leave it automatically.
        transition: 0,
        changes: changes.iter().map(change_to_proto).collect(),
        context: if metadata.is_empty() {
            Bytes::new()
        } else {
            let metadata = metadata_to_proto(metadata);
            MemberMetadataProto { notes: metadata }
                .encode_to_vec()
                .into()
        },
    };
    proto.encode_to_vec().into()
}

/// Decodes a membership change and its member metadata. Empty input is the change that leaves a
/// joint configuration.
pub(crate) fn decode_conf_change(
    bytes: &[u8],
) -> Result<(eraftpb::ConfChangeV2, BTreeMap<u64, Bytes>), DecodeError> {
    let proto = ConfChangeProto::decode(bytes)?;
    let transition = match proto.transition {
        0 => eraftpb::ConfChangeTransition::Auto,
        1 => eraftpb::ConfChangeTransition::Implicit,
        2 => eraftpb::ConfChangeTransition::Explicit,
        number => {
            let (enum_name, number) = ("membership transition", number.cast_unsigned());
            return Err(DecodeError::UnknownEnumValue { enum_name, number });
        }
    };
    let changes: Result<Vec<_>, _> = proto.changes.iter().map(single_change_from_proto).collect();
    let metadata = metadata_from_proto(MemberMetadataProto::decode(proto.context)?.notes);
    let change = eraftpb::ConfChangeV2 {
        transition,
        changes: changes?.into(),
        ..eraftpb::ConfChangeV2::default()
    };
    Ok((change, metadata))
}

fn single_change_from_proto(
    proto: &ConfChangeSingleProto,
) -> Result<eraftpb::ConfChangeSingle, DecodeError> {
    let change_type = match proto.kind {
        0 => eraftpb::ConfChangeType::AddNode,
        1 => eraftpb::ConfChangeType::RemoveNode,
        2 => eraftpb::ConfChangeType::AddLearnerNode,
        number => {
            let (enum_name, number) = ("member change type", number.cast_unsigned());
            return Err(DecodeError::UnknownEnumValue { enum_name, number });
        }
    };
    Ok(eraftpb::ConfChangeSingle {
        change_type,
        node_id: proto.node_id,
        ..eraftpb::ConfChangeSingle::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn to_bytes(bytes: &[u8]) -> Bytes {
        Bytes::copy_from_slice(bytes)
    }

    proptest! {
        #[test]
        fn messages_round_trip(kind in 2_u32..19, numbers in any::<[u64; 10]>(), reject: bool,
                            context: Vec<u8>, payloads in prop::collection::vec(any::<(u64, Vec<u8>)>(), 0..4),
                            with_snapshot: bool, voters: Vec<u64>) {
            prop_assume!(!(10..13).contains(&kind));
            let mut message = eraftpb::Message {
                msg_type: message_type_from_number(kind).expect("known"),
                ..eraftpb::Message::default()
            };
            [message.to, message.from, message.term, message.log_term, message.index,
             message.commit, message.commit_term, message.request_snapshot,
             message.reject_hint, _] = numbers;
            message.priority = numbers[9].cast_signed();
            message.reject = reject;
            message.context = to_bytes(&context);
            let entries: Vec<_> = payloads.iter().map(|(number, data)| {
                eraftpb::Entry {
                    entry_type: match number % 2 {
                        0 => eraftpb::EntryType::EntryConfChangeV2,
                        _ => eraftpb::EntryType::EntryNormal,
                    },
                    term: *number,
                    index: number.wrapping_mul(3),
                    data: to_bytes(data),
                    context: ProposalContext { term: *number, sequence: 7 }.encode(),
                    ..eraftpb::Entry::default()
                }
            }).collect();
            message.entries = entries.into();
            if with_snapshot {
                let mut members = RaftMembership::from_voters(voters);
                members.metadata.insert(3, to_bytes(&context));
                message.set_snapshot(build_snapshot(numbers[0], numbers[1], &members));
            }
            prop_assert_eq!(decode_message(encode_message(&message)).expect("round trip"), message);
        }

        #[test]
        fn decoding_arbitrary_bytes_does_not_panic(bytes: Vec<u8>) {
            let bytes = Bytes::from(bytes);
            let _ = decode_message(bytes.clone());
            let _ = decode_entry(bytes.clone());
            let _ = decode_conf_change(&bytes);
            let _ = PersistentState::decode(&bytes);
        }
    }

    #[test]
    fn local_message_types_are_rejected() {
        for number in [0, 1, 10, 11, 12, 19, 900] {
            assert!(message_type_from_number(number).is_err(), "{number}");
        }
    }

    #[test]
    fn conf_changes_round_trip() {
        let changes = [
            MemberChange::AddVoter(1),
            MemberChange::Remove(2),
            MemberChange::AddLearner(3),
        ];
        let metadata = BTreeMap::from([(3, to_bytes(b"where it is"))]);
        let bytes = encode_conf_change(&changes, &metadata);
        let (change, decoded_metadata) = decode_conf_change(&bytes).expect("round trip");
        let ids: Vec<_> = change.changes.iter().map(|it| it.node_id).collect();
        assert_eq!(ids, [1, 2, 3]);
        assert_eq!(decoded_metadata, metadata);
        // raft-rs parses the same bytes with its own decoder and must get the same change.
        let bytes = encode_conf_change(&changes, &BTreeMap::new());
        assert_eq!(decode_conf_change(&bytes).expect("round trip").0, change);
        let (leave, _) = decode_conf_change(&[]).expect("leave joint");
        assert!(leave.changes.is_empty());
    }

    #[test]
    fn origin_round_trips_and_legacy_membership_gets_max_assigned_id() {
        let mut members = RaftMembership::from_voters([2, 9]);
        members.metadata.insert(9, to_bytes(b"note"));
        let origin = SnapshotOrigin {
            index: 7,
            term: 3,
            members,
        };
        let bytes = encode_origin(&origin);
        assert_eq!(decode_origin(&bytes).expect("round trip"), origin);
        let legacy = MembershipProto {
            voters: vec![1, 4],
            ..MembershipProto::default()
        };
        assert_eq!(super::membership_from_proto(legacy).max_assigned_id, 4);
    }

    #[test]
    fn persistent_state_round_trips() {
        let state = PersistentState {
            term: 1,
            vote: 2,
            commit: 3,
            members: RaftMembership::from_voters([1, 2, 3]),
            members_index: 4,
            compacted_index: 5,
            compacted_term: 6,
        };
        assert_eq!(
            PersistentState::decode(&state.encode()).expect("round trip"),
            state
        );
    }
}
