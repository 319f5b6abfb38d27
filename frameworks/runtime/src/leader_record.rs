//! The leader record, which the leader stores in the state service for the scheduler's other
//! processes.

use std::fmt;
use subtle::ConstantTimeEq as _;

/// A process's URL and a random secret that it generates at startup. Only this scheduler reads its
/// state variables, so presenting the secret proves to the leader that a request comes from one of
/// the scheduler's processes.
#[derive(Clone, PartialEq, Eq)]
pub struct LeaderRecord {
    pub(crate) url: String,
    secret: String,
}

impl LeaderRecord {
    /// Creates this process's record, with a new secret.
    pub(crate) fn new(url: &str) -> LeaderRecord {
        let secret: [u8; 32] = rand::random();
        LeaderRecord {
            url: url.to_owned(),
            secret: secret.iter().map(|it| format!("{it:02x}")).collect(),
        }
    }

    /// Encodes the record as `URL SECRET`.
    pub(crate) fn encode(&self) -> String {
        format!("{} {}", self.url, self.secret)
    }

    /// Decodes a stored record.
    pub(crate) fn decode(value: &[u8]) -> Option<LeaderRecord> {
        let (url, secret) = std::str::from_utf8(value).ok()?.split_once(' ')?;
        Some(LeaderRecord {
            url: url.to_owned(),
            secret: secret.to_owned(),
        })
    }

    /// Returns the secret with which followers authenticate to this leader.
    pub(crate) fn secret(&self) -> &str {
        &self.secret
    }

    /// Returns whether `secret` is this leader's secret, comparing in constant time.
    pub(crate) fn matches_secret(&self, secret: &str) -> bool {
        self.secret.as_bytes().ct_eq(secret.as_bytes()).into()
    }
}

impl fmt::Debug for LeaderRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_format_is_unchanged() {
        let stored = "http://host-a:8080 00ff";
        let leader = LeaderRecord::decode(stored.as_bytes()).unwrap();
        assert_eq!(
            (&*leader.url, leader.secret()),
            ("http://host-a:8080", "00ff")
        );
        assert_eq!(leader.encode(), stored);
    }
}
