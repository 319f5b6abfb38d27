//! Encrypts the backups of volumes in the [age](https://age-encryption.org) format, with a passphrase.

use age::{
    Decryptor, Encryptor, scrypt,
    secrecy::SecretString,
    stream::{StreamReader, StreamWriter},
};
use std::io::{self, Read, Write};

/// The passphrase is a random key, which needs no stretching.
const WORK_FACTOR: u8 = 10;

/// Returns a writer that must be finished.
pub fn encrypt<W: Write>(passphrase: &str, output: W) -> io::Result<StreamWriter<W>> {
    let mut recipient = scrypt::Recipient::new(SecretString::from(passphrase));
    recipient.set_work_factor(WORK_FACTOR);
    let encryptor = Encryptor::with_recipients([&recipient as _].into_iter());
    encryptor.map_err(io::Error::other)?.wrap_output(output)
}

/// Returns a reader that fails at any byte that was changed or left out.
pub fn decrypt<R: Read>(passphrase: &str, input: R) -> io::Result<StreamReader<R>> {
    let mut identity = scrypt::Identity::new(SecretString::from(passphrase));
    identity.set_max_work_factor(WORK_FACTOR);
    let decryptor = Decryptor::new(input).map_err(io::Error::other)?;
    let reader = decryptor.decrypt([&identity as _].into_iter());
    reader.map_err(io::Error::other)
}
