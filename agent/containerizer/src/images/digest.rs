//! SHA-256 digests, which name the files of the store.

use ring::digest::{self, SHA256};
use serde::{Deserialize, Serialize};

const PREFIX: &str = "sha256:";

/// A valid digest, which is therefore safe in a path or a URL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Digest(String);

impl Digest {
    pub fn of(bytes: &[u8]) -> Digest {
        digest::digest(&SHA256, bytes).into()
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn hex(&self) -> &str {
        &self.0[PREFIX.len()..]
    }
}

impl From<digest::Digest> for Digest {
    fn from(digest: digest::Digest) -> Digest {
        Digest(format!("{PREFIX}{}", hex::encode(digest)))
    }
}

impl TryFrom<String> for Digest {
    type Error = String;

    fn try_from(text: String) -> Result<Digest, String> {
        let is_digit = |it| matches!(it, b'0'..=b'9' | b'a'..=b'f');
        match text.strip_prefix(PREFIX) {
            Some(hex) if hex.len() == 64 && hex.bytes().all(is_digit) => Ok(Digest(text)),
            _ => Err(format!("'{text:.80}' is not a SHA-256 digest")),
        }
    }
}
