//! Tests of eviction, on a disk of 1,000 MB whose pressure starts below 100 MB and ends at 150 MB.

use super::*;

const MB: u64 = 1 << 20;
const DEVICE: u64 = 1;
const NONE: [&str; 0] = [];

fn dir(path: &str, used_mb: u64) -> MeasuredDir {
    MeasuredDir {
        path: path.to_owned(),
        device: DEVICE,
        used: DiskAmount::of_bytes(used_mb * MB),
    }
}

/// A container of the team `lab`. It mounts the volume `ID-data`, if there is one.
fn container(id: &str, request_mb: u64, used_mb: u64) -> ContainerUsage {
    ContainerUsage {
        id: id.to_owned(),
        team: Some("lab".to_owned()),
        request_bytes: request_mb * MB,
        is_stopping: false,
        dirs: vec![dir(id, used_mb)],
        volumes: vec![format!("{id}-data")],
    }
}

fn volume(path: &str, size_mb: u64, used_mb: u64) -> VolumeUsage {
    VolumeUsage {
        dir: dir(path, used_mb),
        team: Some("lab".to_owned()),
        size_bytes: size_mb * MB,
    }
}

fn scan(free_mb: u64, containers: &[ContainerUsage], volumes: &[VolumeUsage]) -> DiskScan {
    let space = DiskSpace {
        total: DiskAmount::of_bytes(1000 * MB),
        free: DiskAmount::of_bytes(free_mb * MB),
    };
    DiskScan {
        containers: containers.to_vec(),
        volumes: volumes.to_vec(),
        file_systems: BTreeMap::from([(DEVICE, space)]),
    }
}

fn ledger(first: DiskScan) -> DiskLedger {
    let mut ledger = DiskLedger::default();
    ledger.record(first);
    ledger
}

fn ids(evictions: Vec<Eviction>) -> Vec<String> {
    Vec::from_iter(evictions.into_iter().map(|eviction| eviction.container_id))
}

fn relieve(ledger: &mut DiskLedger, scan: DiskScan) -> Vec<Eviction> {
    let space = scan.file_systems[&DEVICE];
    ledger.record(scan);
    ledger.relieve(DEVICE, space)
}

/// Applies a limit of 200 MB.
fn enforce(ledger: &mut DiskLedger, scan: DiskScan, elsewhere_mb: u64) -> Vec<String> {
    ledger.record(scan);
    let limit = TeamLimit {
        limit_bytes: Some(200 * MB),
        elsewhere_bytes: elsewhere_mb * MB,
    };
    ids(ledger.enforce_limits(&BTreeMap::from([("lab".to_owned(), limit)])))
}

#[test]
fn a_growing_container_is_evicted_before_a_larger_one() {
    let large = container("large", 0, 500);
    let mut ledger = ledger(scan(400, std::slice::from_ref(&large), &[]));
    let mut full = scan(0, &[large, container("hog", 0, 400)], &[]);
    assert_eq!(ids(relieve(&mut ledger, full.clone())), ["hog"]);
    // Its sandbox stays until its framework has acknowledged the update.
    full.containers[1].is_stopping = true;
    assert_eq!(ids(relieve(&mut ledger, full)), NONE);
}

#[test]
fn without_growth_an_eviction_needs_a_full_disk_an_exceeded_request_and_an_effect() {
    let evicts = |free_mb, request_mb, used_mb| {
        let only = [container("only", request_mb, used_mb)];
        let mut ledger = ledger(scan(200, &only, &[]));
        !relieve(&mut ledger, scan(free_mb, &only, &[])).is_empty()
    };
    assert!(evicts(50, 10, 100) && evicts(50, 0, 100));
    assert!(!evicts(120, 10, 800) && !evicts(50, 800, 800) && !evicts(50, 10, 90));
}

#[test]
fn a_little_growth_is_not_the_cause_when_another_program_fills_the_disk() {
    let mut ledger = ledger(scan(900, &[container("web", 0, 1)], &[]));
    let full = scan(0, &[container("web", 0, 60)], &[]);
    assert_eq!(ids(relieve(&mut ledger, full)), NONE);
}

#[test]
fn writers_of_overfull_volumes_are_evicted_and_nobody_pays_for_their_data() {
    let containers = [
        container("a", 0, 0),
        container("b", 0, 0),
        container("web", 0, 200),
    ];
    let mut ledger = ledger(scan(800, &containers, &[]));
    let volumes = [volume("a-data", 50, 500), volume("b-data", 50, 300)];
    let evictions = relieve(&mut ledger, scan(0, &containers, &volumes));
    let blamed = (
        evictions[0].volume.as_deref(),
        evictions[0].used,
        evictions[0].allowed,
    );
    assert_eq!(blamed, (Some("a-data"), 500 * MB, 50 * MB));
    assert_eq!(ids(evictions), ["a", "b"]);
    assert_eq!(
        ids(relieve(&mut ledger, scan(0, &containers, &volumes))),
        NONE
    );
}

#[test]
fn files_on_another_file_system_do_not_count() {
    let mut ledger = ledger(scan(900, &[], &[]));
    let mut layer = container("layer", 0, 900);
    layer.dirs[0].device = DEVICE + 1;
    assert_eq!(ids(relieve(&mut ledger, scan(0, &[layer], &[]))), NONE);
}

#[test]
fn a_container_that_takes_the_inodes_is_evicted() {
    let with_files = |count: u64| {
        let mut scan = scan(900, &[container("files", 100, 1)], &[]);
        scan.containers[0].dirs[0].used.inodes = count;
        let space = scan.file_systems.entry(DEVICE).or_default();
        (space.total.inodes, space.free.inodes) = (1000, 1000 - count);
        scan
    };
    let mut ledger = ledger(with_files(5));
    assert_eq!(
        relieve(&mut ledger, with_files(990))[0].cause,
        Cause::Inodes
    );
}

#[test]
fn a_teams_limit_covers_all_agents_and_spares_requests() {
    let mut ledger = ledger(scan(900, &[], &[]));
    let at = |used_mb| {
        scan(
            700,
            &[container("asked", 90, 90), container("hog", 0, used_mb)],
            &[],
        )
    };
    assert_eq!(enforce(&mut ledger, at(50), 60), NONE);
    assert_eq!(enforce(&mut ledger, at(60), 60), ["hog"]);
}

#[test]
fn a_team_above_its_limit_keeps_what_it_has() {
    let at = |used_mb| scan(400, &[container("old", 0, used_mb)], &[]);
    let mut ledger = DiskLedger::default();
    assert_eq!(enforce(&mut ledger, at(500), 0), NONE);
    assert_eq!(enforce(&mut ledger, at(505), 0), NONE);
    assert_eq!(enforce(&mut ledger, at(510), 0), ["old"]);
}

#[test]
fn growth_counts_until_the_limit_is_known_and_only_once() {
    let mut ledger = ledger(scan(900, &[], &[]));
    let grown = scan(400, &[container("db", 0, 0)], &[volume("db-data", 50, 500)]);
    ledger.record(grown.clone());
    assert_eq!(ids(ledger.enforce_limits(&BTreeMap::new())), NONE);
    assert_eq!(enforce(&mut ledger, grown.clone(), 0), ["db"]);
    assert_eq!(enforce(&mut ledger, grown, 0), NONE);
}

#[test]
fn many_containers_that_grow_evenly_are_evicted() {
    let instances =
        |used_mb| Vec::from_iter((0..20).map(|index| container(&index.to_string(), 0, used_mb)));
    let mut ledger = ledger(scan(160, &instances(0), &[]));
    let evictions = relieve(&mut ledger, scan(80, &instances(4), &[]));
    assert_eq!(evictions.len(), 5);
}
