//! What a leader writes into its row in the state service, for the other processes of its scheduler.

use std::fmt;
use subtle::ConstantTimeEq as _;

/// Where a process is reached, and a word that it made up at its start. Nobody but this scheduler reads its
/// rows: who says the word to the leader is one of its processes.
#[derive(Clone, PartialEq, Eq)]
pub struct LeaderRecord {
    pub(crate) url: String,
    secret: String,
}

impl LeaderRecord {
    /// This process, in case that it leads.
    pub(crate) fn new(url: &str) -> LeaderRecord {
        let secret: [u8; 32] = rand::random();
        LeaderRecord {
            url: url.to_owned(),
            secret: secret.iter().map(|it| format!("{it:02x}")).collect(),
        }
    }

    /// What is stored of it.
    pub(crate) fn encode(&self) -> String {
        format!("{} {}", self.url, self.secret)
    }

    /// A row that was stored.
    pub(crate) fn decode(value: &[u8]) -> Option<LeaderRecord> {
        let (url, secret) = std::str::from_utf8(value).ok()?.split_once(' ')?;
        Some(LeaderRecord {
            url: url.to_owned(),
            secret: secret.to_owned(),
        })
    }

    /// What proves to it that somebody belongs to its scheduler.
    pub(crate) fn secret(&self) -> &str {
        &self.secret
    }

    /// Whether this is the word, in the same time for every wrong one.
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
