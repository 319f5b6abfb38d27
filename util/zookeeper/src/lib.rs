//! ZooKeeper support for clients that discover masters there. Tepui itself does not need it.
//!
//! Masters publish themselves in the Mesos format with the leader first ([`publish()`]), agents can
//! detect the leader ([`LeaderDetector`]), and each path belongs to one cluster ([`claim_path`]).
//!
//! Only a small part of the protocol is implemented. `jute` is the wire encoding, `session` is one
//! connection of a session, `reconnect` keeps a session across connections, and `znode_plan`
//! decides which znodes to change.
//!
//! # Invariants
//! - A server that is down, slow or misbehaving causes only a retry and a log line.
//! - Every length received from a server is checked before memory is allocated for it.

mod claim;
mod detect;
mod jute;
mod publish;
mod reconnect;
mod session;
mod url;
mod znode_plan;

pub use claim::{PathClaim, PathClaimedError, check_claim, claim_path};
pub use detect::LeaderDetector;
pub use publish::publish;
pub use session::{Error, ZkErrorCode};
pub use url::{InvalidZkUrl, ZkUrl};
pub use znode_plan::MasterAnnouncement;

/// Decodes `data` as a server response, for the fuzz target. The first byte selects the sequence of
/// field types.
#[doc(hidden)]
pub fn fuzz_response(data: &[u8]) {
    let Some((selector, rest)) = data.split_first() else {
        return;
    };
    let mut reader = jute::JuteReader(bytes::Bytes::copy_from_slice(rest));
    for index in 0..8 {
        let succeeded = match (selector >> index) & 3 {
            0 => reader.strings().is_ok(),
            1 => reader.bytes().is_ok(),
            2 => reader.stat().is_ok(),
            _ => reader.bool().is_ok() && reader.long().is_ok(),
        };
        if !succeeded {
            return;
        }
    }
}

/// Name prefix of a master's znode in Mesos. The name ends in a sequence number, and the data is
/// MasterInfo as JSON.
const ZNODE_PREFIX: &str = "json.info_";
