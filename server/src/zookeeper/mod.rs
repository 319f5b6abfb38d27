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
mod reconnect;
mod znode_plan;
mod publish;
mod session;
mod url;

pub use claim::{Claim, Claimed, ask, claim};
pub use detect::Detector;
pub use znode_plan::Master;
pub use publish::publish;
pub use session::{Code, Error};
pub use url::{InvalidUrl, Url};

/// Reads bytes as if a server had answered with them, for the fuzz target. The first one says in which
/// order.
#[doc(hidden)]
pub fn answer(data: &[u8]) {
    let Some((first, rest)) = data.split_first() else {
        return;
    };
    let mut reader = jute::Reader(bytes::Bytes::copy_from_slice(rest));
    for at in 0..8 {
        let is_read = match (first >> at) & 3 {
            0 => reader.texts().is_ok(),
            1 => reader.bytes().is_ok(),
            2 => reader.stat().is_ok(),
            _ => reader.bool().is_ok() && reader.long().is_ok(),
        };
        if !is_read {
            return;
        }
    }
}

/// How Mesos names what a master publishes: JSON of MasterInfo, and a sequence number.
const LABEL: &str = "json.info_";
