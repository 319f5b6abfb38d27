//! ZooKeeper, for those who still look for masters there: masters publish themselves in Mesos'
//! form, the leader first ([`publish`]), agents can find it ([`Detector`]), and a path belongs to
//! one cluster ([`claim`]). Nothing of ours needs it.
//!
//! The protocol is small, and only a tenth of it is used: `jute` has the encoding, `session`
//! one connection of a session, `keeper` the session over lost connections, `order` what has to be
//! changed when.
//!
//! # Invariants
//! - A server that is down, slow or wrong costs a retry and a line in the log, nothing else.
//! - Whatever a server sends is checked for its length before memory is taken for it.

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

/// Reads bytes as if a server had answered with them, for the fuzz target. The first one says in which
/// order.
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

/// How Mesos names what a master publishes: JSON of MasterInfo, and a sequence number.
const ZNODE_PREFIX: &str = "json.info_";
