//! The record that tells masters which instances are canaries.

use serde::{Deserialize, Serialize};

/// The value of a record under [`CANARIES`](crate::services::keys::CANARIES).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CanaryRecord {
    /// The instances of this version or a later one are canaries. In milliseconds since the Unix
    /// epoch.
    pub version: i64,
    /// The percentage of the balancers' requests that the canaries get together.
    pub weight: u8,
}

impl CanaryRecord {
    /// Returns the canaries' weight if an instance of this version is one of them.
    pub fn weight_of(self, version: Option<i64>) -> Option<u8> {
        (version? >= self.version).then_some(self.weight.min(100))
    }
}
