//! Encryption at rest: the key file, and the condition for turning it on.

use anyhow::{Context as _, Result, bail, ensure};
use std::{fs::File, io::Read as _, path::Path};
use tepui_replication::{EncryptionKey, Keyring};
use tepui_service::text_file;

/// The first cluster version in which all masters can encrypt.
const ENCRYPTION_VERSION: u64 = 4;
const MAX_KEY_FILE_KIB: u64 = 64;
/// In place of the first key, turns encryption off.
const NO_KEY: &str = "none";
const REMEDY: &str = "generate one with `openssl rand -hex 32`";

/// Reads the file of `--encryption_key_file`, if the flag is set.
///
/// # Errors
/// The file is unreadable or invalid. No message quotes it.
pub(crate) fn read_keys(path: Option<&Path>) -> Result<Keyring> {
    let Some(path) = path else {
        return Ok(Keyring::default());
    };
    let read = || {
        let (mut bytes, limit) = (Vec::new(), MAX_KEY_FILE_KIB << 10);
        let length = File::open(path)?.take(limit + 1).read_to_end(&mut bytes)?;
        ensure!(
            length as u64 <= limit,
            "a key file is limited to {MAX_KEY_FILE_KIB} KiB; check the path"
        );
        let text = text_file::decode(&bytes).ok();
        parse_keys(&text.with_context(|| format!("a key must be text; {REMEDY}"))?)
    };
    read().with_context(|| format!("--encryption_key_file: {}", path.display()))
}

fn parse_keys(text: &str) -> Result<Keyring> {
    let mut keys = Keyring::default();
    for (index, (number, line)) in text_file::value_lines(text).enumerate() {
        let mut bytes = [0; 32];
        match (hex::decode_to_slice(line, &mut bytes), index) {
            (Ok(()), 0) => keys.current = Some(EncryptionKey::new(&bytes)),
            (Ok(()), _) => keys.previous.push(EncryptionKey::new(&bytes)),
            (Err(_), _) if line.eq_ignore_ascii_case(NO_KEY) => ensure!(
                index == 0,
                "line {number}: to turn encryption off, put `{NO_KEY}` before the keys"
            ),
            (Err(_), _) => {
                bail!("line {number}: expected one key of 64 hexadecimal digits; {REMEDY}")
            }
        }
    }
    ensure!(
        keys.current.is_some() || !keys.previous.is_empty(),
        "the file has no key; {REMEDY}"
    );
    Ok(keys)
}

/// Checks that a master may start to use `keys` in a cluster of this version.
///
/// # Errors
/// A master of an older release could still lead, and would not encrypt its backups.
pub(crate) fn check_cluster_version(keys: &Keyring, version: u64) -> Result<()> {
    ensure!(
        keys.current.is_none() || version >= ENCRYPTION_VERSION,
        "--encryption_key_file needs cluster version {ENCRYPTION_VERSION}, but found version \
         {version}: upgrade all masters and run `tepui master upgrade` first; until then, \
         run the existing ones without the flag"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_line_selects_the_current_key() {
        let (new, old) = ("AB".repeat(32), "cd".repeat(32));
        let id = |byte| EncryptionKey::new(&[byte; 32]).id();
        let keys = parse_keys(&format!("# May\r\n {new} # new\r\n\r\n{old}")).unwrap();
        assert_eq!(keys.current_id(), Some(id(0xab)));
        assert!(keys.find(id(0xcd)).is_ok());
        let keys = parse_keys(&format!("none\n{old}\n")).unwrap();
        assert_eq!(keys.current_id(), None);
        assert!(keys.find(id(0xcd)).is_ok());
    }

    #[test]
    fn errors_name_the_line_but_not_the_key() {
        let key = "ab".repeat(32);
        for (text, expected) in [
            (String::new(), "no key"),
            ("none".to_owned(), "no key"),
            (format!("{key}\nnone"), "line 2: to turn"),
            (format!("{key}{key}"), "line 1: expected"),
            (format!("{key} {key}"), "line 1: expected"),
            (format!("{key}\n\n{}", &key[1..]), "line 3: expected"),
        ] {
            let error = format!("{:#}", parse_keys(&text).unwrap_err());
            assert!(
                error.contains(expected) && !error.contains("abab"),
                "{error}"
            );
        }
        let endless = read_keys(Some(Path::new("/dev/zero"))).unwrap_err();
        assert!(format!("{endless:#}").contains("64 KiB"));
    }
}
