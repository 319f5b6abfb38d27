//! What a leader writes into its row in the state service, for the other processes of its scheduler.

use std::fmt;
use subtle::ConstantTimeEq as _;

/// Where a process is reached, and a word that it made up at its start. Nobody but this scheduler reads its
/// rows: who says the word to the leader is one of its processes.
#[derive(Clone, PartialEq, Eq)]
pub struct Leader {
    pub(crate) url: String,
    word: String,
}

impl Leader {
    /// This process, in case that it leads.
    pub(crate) fn new(url: &str) -> Leader {
        let word: [u8; 32] = rand::random();
        Leader {
            url: url.to_owned(),
            word: word.iter().map(|it| format!("{it:02x}")).collect(),
        }
    }

    /// What is stored of it.
    pub(crate) fn row(&self) -> String {
        format!("{} {}", self.url, self.word)
    }

    /// A row that was stored.
    pub(crate) fn read(row: &[u8]) -> Option<Leader> {
        let (url, word) = std::str::from_utf8(row).ok()?.split_once(' ')?;
        Some(Leader {
            url: url.to_owned(),
            word: word.to_owned(),
        })
    }

    /// What proves to it that somebody belongs to its scheduler.
    pub(crate) fn word(&self) -> &str {
        &self.word
    }

    /// Whether this is the word, in the same time for every wrong one.
    pub(crate) fn knows(&self, word: &str) -> bool {
        self.word.as_bytes().ct_eq(word.as_bytes()).into()
    }
}

impl fmt::Debug for Leader {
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
        let leader = Leader::read(stored.as_bytes()).unwrap();
        assert_eq!(
            (&*leader.url, leader.word()),
            ("http://host-a:8080", "00ff")
        );
        assert_eq!(leader.row(), stored);
    }
}
