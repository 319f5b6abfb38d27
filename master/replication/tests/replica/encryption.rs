//! Tests turning encryption on and off, and changing the key.

use std::{fs, path::Path};

use tepui_replication::{EncryptionKey, Keyring, RaftStore, ReplicaOptions, StoreOpenError};

use crate::harness::{TestReplica, options};

// Without repetitions, so that compression does not hide them.
const FLUSHED: &[u8] = b"q8Zk2mVx7LpR4tYw";
const ONLY_LOGGED: &[u8] = b"N3hB6cJ9sDf1gUe5";

fn with_keys(dir: &Path, current: Option<u8>, previous: &[u8]) -> ReplicaOptions {
    let key = |byte| EncryptionKey::new(&[byte; 32]);
    let keys = Keyring {
        current: current.map(key),
        previous: previous.iter().copied().map(key).collect(),
    };
    ReplicaOptions {
        keys,
        ..options(dir)
    }
}

fn is_on_disk(path: &Path, text: &[u8]) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.any(|it| is_on_disk(&it.expect("entry").path(), text)),
        Err(_) => (fs::read(path).expect("file").windows(text.len())).any(|it| it == text),
    }
}

fn fill(options: &ReplicaOptions) {
    let mut running = TestReplica::start(options).expect("start");
    running.commit(FLUSHED);
    running.replica.stop();
    let mut running = TestReplica::start(options).expect("start");
    running.commit(ONLY_LOGGED);
}

fn assert_whole(options: &ReplicaOptions) {
    let running = TestReplica::start(options).expect("start");
    assert_eq!(running.payloads(), [FLUSHED, ONLY_LOGGED]);
}

#[test]
fn store_follows_the_current_key_and_leaves_no_plaintext() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let dir = temporary.path();
    let readable = || [FLUSHED, ONLY_LOGGED].map(|it| is_on_disk(dir, it));
    fill(&options(dir));
    assert_eq!(readable(), [true; 2]);
    for (current, previous) in [(1, &[][..]), (2, &[1]), (2, &[])] {
        assert_whole(&with_keys(dir, Some(current), previous));
        assert_eq!(readable(), [false; 2]);
    }
    assert_whole(&with_keys(dir, None, &[2]));
    assert_whole(&options(dir));
}

#[test]
fn missing_key_is_not_corruption_and_loses_nothing() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let dir = temporary.path();
    fill(&with_keys(dir, Some(1), &[]));
    assert!(!is_on_disk(dir, FLUSHED) && !is_on_disk(dir, ONLY_LOGGED));
    for wrong in [options(dir), with_keys(dir, Some(2), &[3])] {
        let errors = [
            RaftStore::open(&wrong).expect_err("no key"),
            RaftStore::salvage(dir, &wrong.keys).expect_err("no key"),
        ];
        for error in errors {
            assert!(
                matches!(error, StoreOpenError::MissingKey { .. }),
                "{error}"
            );
        }
    }
    assert_whole(&with_keys(dir, Some(1), &[]));
}

#[test]
fn change_of_key_continues_after_a_crash_between_the_databases() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let (dir, saved) = (temporary.path().join("a"), temporary.path().join("rows"));
    fill(&with_keys(&dir, Some(1), &[]));
    fs::create_dir(&saved).expect("directory");
    for file in fs::read_dir(dir.join("rows")).expect("rows").flatten() {
        fs::copy(file.path(), saved.join(file.file_name())).expect("copy");
    }
    assert_whole(&with_keys(&dir, Some(2), &[1]));
    fs::remove_dir_all(dir.join("rows")).expect("remove");
    fs::rename(saved, dir.join("rows")).expect("rename");
    assert!(RaftStore::open(&with_keys(&dir, Some(2), &[])).is_err());
    assert_whole(&with_keys(&dir, Some(2), &[1]));
    assert_whole(&with_keys(&dir, Some(2), &[]));
}
