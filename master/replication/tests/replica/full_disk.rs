//! Tests a replica whose disk another program keeps full.

use std::{
    fs::OpenOptions,
    io::Write as _,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use tepui_replication::{ReplicaOptions, StoreReserve};

use crate::harness::{TestReplica, options};

/// A file system that holds a complete reserve, and then shrinks. Unmounted on drop.
struct Disk(tempfile::TempDir);

impl Disk {
    fn mount(&self, arguments: &[&str]) {
        let status = Command::new("mount")
            .args(arguments)
            .arg(self.path())
            .status();
        let is_mounted = status.is_ok_and(|status| status.success());
        assert!(is_mounted, "this test mounts a tmpfs: run it as root");
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Takes all free space.
    fn fill(&self) {
        let path = self.path().join("filler");
        let filler = OpenOptions::new().create(true).append(true).open(path);
        let mut filler = filler.expect("the filler opens");
        let chunk = vec![1; 1 << 20];
        while filler.write_all(&chunk).is_ok() {}
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.path()).status();
    }
}

fn wait_until_complete(reserve: &StoreReserve) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while reserve.bytes() < 256 << 20 {
        assert!(Instant::now() < deadline, "the reserve stays incomplete");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn commits_and_restarts_on_a_disk_that_is_kept_full() {
    let disk = Disk(tempfile::tempdir().expect("temporary directory"));
    disk.mount(&["-t", "tmpfs", "-o", "size=4G", "tmpfs"]);
    let reserve = StoreReserve::new(disk.path().join("reserve"));
    let options = ReplicaOptions {
        reserve: Some(reserve.clone()),
        ..options(&disk.path().join("store"))
    };
    let mut running = TestReplica::start(&options).expect("start");
    wait_until_complete(&reserve);
    disk.mount(&["-o", "remount,size=320M"]);

    // More than RocksDB has preallocated, and more than a memtable.
    let entry = |number: u8| vec![number; 256 << 10];
    for number in 0..80 {
        disk.fill();
        running.commit(&entry(number));
    }
    drop(running);
    disk.fill();
    reserve.make_room();
    let mut running = TestReplica::start(&options).expect("start on a full disk");
    disk.fill();
    running.commit(&entry(80));
    assert!(running.payloads() == Vec::from_iter((0..=80).map(entry)));

    disk.mount(&["-o", "remount,size=4G"]);
    wait_until_complete(&reserve);
}

#[test]
fn starts_on_a_disk_without_inodes() {
    let disk = Disk(tempfile::tempdir().expect("temporary directory"));
    disk.mount(&["-t", "tmpfs", "-o", "size=4G,nr_inodes=300", "tmpfs"]);
    let reserve = StoreReserve::new(disk.path().join("reserve"));
    let options = ReplicaOptions {
        reserve: Some(reserve.clone()),
        ..options(&disk.path().join("store"))
    };
    let mut running = TestReplica::start(&options).expect("start");
    wait_until_complete(&reserve);
    running.commit(b"first");
    drop(running);

    let files = (0..).map(|number: u32| std::fs::write(disk.path().join(number.to_string()), ""));
    assert!(files.take_while(Result::is_ok).count() > 0);
    reserve.make_room();
    let mut running = TestReplica::start(&options).expect("start without inodes");
    running.commit(b"second");
    assert_eq!(running.payloads().len(), 2);
}
