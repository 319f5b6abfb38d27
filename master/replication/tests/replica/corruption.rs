//! Tests stores that are locked, incomplete, corrupted or belong to another cluster.

use std::{
    fs::{self, File, OpenOptions},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use tepui_replication::{RaftStore, ReplicaOptions, StoreIdentity, StoreOpenError};

use crate::harness::{TestReplica, options};

fn fill_store(options: &ReplicaOptions, entries: u32) {
    let mut running = TestReplica::start(options).expect("start");
    for n in 0..entries {
        running.commit(format!("entry {n}").as_bytes());
    }
}

fn newest_wal(dir: &Path) -> PathBuf {
    fs::read_dir(dir.join("log"))
        .expect("log directory")
        .map(|it| it.expect("entry").path())
        .filter(|it| it.extension().is_some_and(|it| it == "log"))
        .filter(|it| fs::metadata(it).expect("file").len() > 0)
        .max()
        .expect("a write-ahead log")
}

#[test]
fn locked_store_is_rejected() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let options = options(dir.path());
    let running = TestReplica::start(&options).expect("start");
    let error = RaftStore::open(&options).expect_err("in use");
    assert!(matches!(error, StoreOpenError::Locked { .. }), "{error}");
    drop(running);
    RaftStore::open(&options).expect("the lock is released");
}

#[test]
fn other_error_under_a_path_with_lock_is_not_a_locked_store() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let store_dir = dir.path().join("block-lock");
    let options = options(&store_dir);
    drop(RaftStore::open(&options).expect("new"));
    let lock_file = store_dir.join("log/LOCK");
    fs::remove_file(&lock_file).expect("the lock file");
    fs::create_dir(&lock_file).expect("a directory in its place");
    let error = RaftStore::open(&options).expect_err("the lock file cannot be opened");
    assert!(!matches!(error, StoreOpenError::Locked { .. }), "{error}");
}

#[test]
fn store_of_another_cluster_is_rejected() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let options = options(dir.path());
    let store = RaftStore::open(&options).expect("new");
    assert!(store.is_new());
    drop(store);
    let other = ReplicaOptions {
        identity: StoreIdentity::for_first_member("unused", "unused"),
        expected_cluster: Some("another".to_owned()),
        ..options.clone()
    };
    let error = RaftStore::open(&other).expect_err("foreign");
    let message = error.to_string();
    assert!(message.contains("belongs to cluster cluster, not to cluster another"));
    // The stored identity takes precedence over the one in the options.
    let same = ReplicaOptions {
        expected_cluster: Some("cluster".to_owned()),
        ..other
    };
    let store = RaftStore::open(&same).expect("own");
    assert_eq!(store.identity(), &options.identity);
    assert!(!store.is_new());
}

#[test]
fn mixed_log_and_state_db_are_rejected() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let first = options(&dir.path().join("first"));
    let second = ReplicaOptions {
        identity: StoreIdentity::for_first_member("second", "cluster"),
        ..options(&dir.path().join("second"))
    };
    fill_store(&first, 3);
    fill_store(&second, 3);
    fs::remove_dir_all(second.dir.join("rows")).expect("remove");
    fs::rename(first.dir.join("rows"), second.dir.join("rows")).expect("rename");
    let error = RaftStore::open(&second).expect_err("mixed");
    assert!(
        error.to_string().contains("belong to different stores"),
        "{error}"
    );
}

#[test]
fn truncated_log_is_rejected() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let options = options(dir.path());
    let mut running = TestReplica::start(&options).expect("start");
    for n in 0..20_u8 {
        running.commit(&[n; 100]);
    }
    running.replica.stop();
    // The records include the last entry. Truncate the log's newest WAL file to half its size.
    let wal = newest_wal(dir.path());
    let length = fs::metadata(&wal).expect("file").len();
    let file = OpenOptions::new().write(true).open(&wal).expect("file");
    file.set_len(length / 2).expect("cut");
    let error = TestReplica::start(&options).err().expect("refused");
    assert!(
        error.to_string().contains("the log is truncated"),
        "{error}"
    );
}

#[test]
fn torn_wal_tail_is_dropped() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let options = options(dir.path());
    fill_store(&options, 20);
    // Simulate a crash during a write, which leaves the last WAL record incomplete.
    let wal = newest_wal(dir.path());
    let length = fs::metadata(&wal).expect("file").len();
    let file = OpenOptions::new().write(true).open(&wal).expect("file");
    file.set_len(length - 5).expect("cut");
    let mut running = TestReplica::start(&options).expect("start");
    assert_eq!(running.replayed, 19);
    running.commit(b"goes on");
    drop(running);
    let running = TestReplica::start(&options).expect("start");
    assert_eq!(running.replayed, 20);
}

#[test]
fn wal_corruption_is_reported() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let options = options(dir.path());
    fill_store(&options, 50);
    // Flip a byte in the middle of the file, which a torn write cannot explain.
    let wal = newest_wal(dir.path());
    let file = File::options()
        .read(true)
        .write(true)
        .open(&wal)
        .expect("file");
    let middle = file.metadata().expect("file").len() / 2;
    let mut byte = [0];
    file.read_exact_at(&mut byte, middle).expect("read");
    file.write_all_at(&[!byte[0]], middle).expect("write");
    let error = RaftStore::open(&options).expect_err("damaged");
    assert!(
        matches!(error, StoreOpenError::Corrupted { .. }),
        "{error:?}"
    );
    assert!(error.to_string().contains("is corrupted"), "{error}");
}

#[test]
fn interrupted_store_creation_is_resumed() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let options = options(dir.path());
    drop(RaftStore::open(&options).expect("new"));
    // The state database is created before the log.
    fs::remove_dir_all(dir.path().join("log")).expect("remove");
    let store = RaftStore::open(&options).expect("completed");
    assert_eq!(store.identity(), &options.identity);
    drop(store);
    fill_store(&options, 3);
    TestReplica::start(&options).expect("start").replica.stop();
    fs::remove_dir_all(dir.path().join("log")).expect("remove");
    let error = RaftStore::open(&options).expect_err("log is gone");
    assert!(
        error.to_string().contains("`log` directory is missing"),
        "{error}"
    );
}
