//! The keys with which stores and backups are encrypted. The cipher is XChaCha20-Poly1305, whose
//! nonces are long enough to be random however many values a key encrypts.

use std::fmt;

use chacha20poly1305::{
    KeyInit, XChaCha20Poly1305,
    aead::{Aead, Payload},
};
use ring::digest::{SHA256, digest};

const NONCE_BYTES: usize = 24;

/// Identifies a key without revealing it: the first bytes of its SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyId(pub [u8; 8]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

/// A key of 256 bits.
#[derive(Clone)]
pub struct EncryptionKey {
    id: KeyId,
    cipher: XChaCha20Poly1305,
    bytes: [u8; 32],
}

impl EncryptionKey {
    /// Creates a key from random bytes.
    pub fn new(bytes: &[u8; 32]) -> EncryptionKey {
        let hash = digest(&SHA256, bytes);
        EncryptionKey {
            id: KeyId(std::array::from_fn(|index| hash.as_ref()[index])),
            cipher: XChaCha20Poly1305::new(bytes.into()),
            bytes: *bytes,
        }
    }

    /// Returns the key's ID.
    pub fn id(&self) -> KeyId {
        self.id
    }

    /// Returns the key's line in a key file, in lowercase. It is the passphrase of volumes' backups.
    pub fn passphrase(&self) -> String {
        self.bytes
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect()
    }

    /// Returns the ciphertext, its tag and its nonce. It can be decrypted only with the same
    /// `context`, so that one value cannot pass for another.
    ///
    /// # Panics
    /// The value is longer than 256 GiB.
    pub fn encrypt(&self, context: &[u8], value: &[u8]) -> Vec<u8> {
        let nonce: [u8; NONCE_BYTES] = rand::random();
        let payload = Payload {
            msg: value,
            aad: context,
        };
        let encrypted = self.cipher.encrypt(&nonce.into(), payload);
        let mut encrypted = encrypted.expect("records and entries are limited in size");
        encrypted.extend(nonce);
        encrypted
    }

    /// Reverses [`EncryptionKey::encrypt`]. Returns `None` if anything was changed.
    pub fn decrypt(&self, context: &[u8], encrypted: &[u8]) -> Option<Vec<u8>> {
        let (msg, nonce) = encrypted.split_last_chunk::<NONCE_BYTES>()?;
        let payload = Payload { msg, aad: context };
        self.cipher.decrypt(nonce.into(), payload).ok()
    }
}

impl fmt::Debug for EncryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EncryptionKey({})", self.id)
    }
}

/// The keys of a key file. The default has none.
#[derive(Clone, Debug, Default)]
pub struct Keyring {
    /// The key for new data, which is not encrypted if there is none.
    pub current: Option<EncryptionKey>,
    /// The keys that only decrypt.
    pub previous: Vec<EncryptionKey>,
}

impl Keyring {
    /// Returns the ID of the current key.
    pub fn current_id(&self) -> Option<KeyId> {
        self.current.as_ref().map(EncryptionKey::id)
    }

    /// Returns the key with this ID.
    ///
    /// # Errors
    /// There is no such key.
    pub fn find(&self, id: KeyId) -> Result<&EncryptionKey, MissingKey> {
        let keys = || self.current.iter().chain(&self.previous);
        keys().find(|it| it.id == id).ok_or_else(|| MissingKey {
            needed: id,
            known: keys().map(|it| it.id.to_string()).collect(),
        })
    }
}

/// Data is encrypted with a key that the keyring does not have.
#[derive(Debug, thiserror::Error)]
#[error("it is encrypted with key {needed}, {}. Nothing was changed", self.remedy())]
pub struct MissingKey {
    needed: KeyId,
    known: Vec<String>,
}

impl MissingKey {
    fn remedy(&self) -> String {
        if self.known.is_empty() {
            "so --encryption_key_file must name a file that has this key".to_owned()
        } else {
            format!(
                "but --encryption_key_file has only {}; add the missing key as the last line",
                self.known.join(", ")
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_change_is_detected() {
        let key = EncryptionKey::new(&[1; 32]);
        let encrypted = key.encrypt(b"a", b"secret");
        assert_eq!(key.decrypt(b"a", &encrypted).unwrap(), b"secret");
        assert_ne!(key.encrypt(b"a", b"secret"), encrypted);
        assert_eq!(key.decrypt(b"b", &encrypted), None);
        assert_eq!(EncryptionKey::new(&[2; 32]).decrypt(b"a", &encrypted), None);
        for index in 0..encrypted.len() {
            let mut changed = encrypted.clone();
            changed[index] ^= 1;
            assert_eq!(key.decrypt(b"a", &changed), None);
            assert_eq!(key.decrypt(b"a", &encrypted[..index]), None);
        }
    }

    /// The value was encrypted with libsodium.
    #[test]
    fn stored_value_stays_readable() {
        let key = EncryptionKey::new(&[1; 32]);
        let ciphertext = b"\xee\x49\xeb\x9a\xd8\xbe\x1c\xaf\x49\x04\xd8\xf6\x29\xf6\x4c\x40\x2f\x00\xb3\xa9\x3a\x2f";
        let stored = [&ciphertext[..], &[7; NONCE_BYTES]].concat();
        assert_eq!(key.decrypt(b"a", &stored).unwrap(), b"secret");
        assert_eq!(key.id().to_string(), "72cd6e8422c407fb");
    }
}
