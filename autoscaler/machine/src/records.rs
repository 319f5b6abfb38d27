//! The stored records: `owner`, and `nodes/NAME` for each node. Their values are JSON.

use crate::NodePhase;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::BTreeMap;
use tepui_framework_machine::{InvalidRecord, RecordWrite, StoredRecord, Timestamp};

const OWNER: &str = "owner";
const NODE_PREFIX: &str = "nodes/";
/// The format version that this release writes, and the newest that it reads.
const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct OwnerRecord {
    format: u32,
    /// The part of every node name that marks the node as this cluster's.
    token: String,
}

/// What must be known about a node after a restart. Timers start again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeRecord {
    pub pool: String,
    pub phase: NodePhase,
    pub since: Timestamp,
    /// The IDs of its agents, by which they are recognized once their attributes are unknown.
    pub agents: Vec<String>,
    /// Whether an agent had volumes or reservations when it was last connected.
    pub has_reservations: bool,
    /// Whether it is being removed after a complete drain, so that its agents get no tasks even if
    /// they disconnect and return.
    pub is_drained: bool,
    /// Whether its provider was asked to delete it. Even a call that failed may take effect later.
    pub is_doomed: bool,
}

/// The decoded records.
#[derive(Default)]
pub(crate) struct Records {
    pub token: Option<String>,
    pub nodes: BTreeMap<String, NodeRecord>,
}

pub(crate) fn decode(records: Vec<StoredRecord>) -> Result<Records, InvalidRecord> {
    let mut decoded = Records::default();
    for record in records {
        if let Some(name) = record.name.strip_prefix(NODE_PREFIX) {
            decoded.nodes.insert(name.to_owned(), parse(&record)?);
        } else if record.name == OWNER {
            let OwnerRecord { format, token } = parse(&record)?;
            if format > FORMAT {
                let reason = format!("format {format} needs a newer release of the autoscaler");
                return Err(invalid(&record, reason));
            }
            decoded.token = Some(token);
        } else {
            let reason = "unknown kind of record; run the release that wrote it";
            return Err(invalid(&record, reason.to_owned()));
        }
    }
    Ok(decoded)
}

pub(crate) fn put_owner(token: &str) -> RecordWrite {
    let (format, token) = (FORMAT, token.to_owned());
    put(OWNER.to_owned(), &OwnerRecord { format, token })
}

pub(crate) fn put_node(name: &str, record: &NodeRecord) -> RecordWrite {
    put(format!("{NODE_PREFIX}{name}"), record)
}

pub(crate) fn remove_node(name: &str) -> RecordWrite {
    RecordWrite::Remove(format!("{NODE_PREFIX}{name}"))
}

fn put(name: String, value: &impl Serialize) -> RecordWrite {
    // Serializing plain data cannot fail.
    let value = serde_json::to_vec(value).unwrap_or_default().into();
    RecordWrite::Put(StoredRecord { name, value })
}

fn parse<T: DeserializeOwned>(record: &StoredRecord) -> Result<T, InvalidRecord> {
    serde_json::from_slice(&record.value).map_err(|error| invalid(record, error.to_string()))
}

fn invalid(record: &StoredRecord, reason: String) -> InvalidRecord {
    let name = record.name.clone();
    InvalidRecord { name, reason }
}
