//! The stored format of the event history, and its version marker.

use super::*;
use std::collections::BTreeMap;
use tepui_format_test::{Coverage, Sample, samples};

const SAMPLES: &str = include_str!("../../tests/golden/stored_format.jsonl");
const CLUSTER: &str = "cluster.1";
const KEEP_ALL: RetentionLimits = RetentionLimits {
    max_age: Duration::MAX,
    max_bytes: u64::MAX,
};
/// Every segment but the newest, and every other cluster's history, is due for removal.
const KEEP_NOTHING: RetentionLimits = RetentionLimits {
    max_age: Duration::ZERO,
    max_bytes: 1,
};

/// Stores the samples as the unmarked history of `cluster`, and returns its directory.
fn store_samples(work_dir: &Path, cluster: &str, samples: &[Sample]) -> PathBuf {
    let directory = work_dir.join("history").join(cluster);
    fs::create_dir_all(&directory).unwrap();
    for sample in samples {
        let mut options = fs::File::options();
        let file = options.create(true).append(true);
        let mut file = file.open(directory.join(&sample.name)).unwrap();
        io::Write::write_all(&mut file, format!("{}\n", sample.value).as_bytes()).unwrap();
    }
    directory
}

/// Starts and stops the history, and returns its events, oldest first.
fn load_events(work_dir: &Path, limits: RetentionLimits) -> io::Result<Vec<Arc<HistoryEvent>>> {
    let history = Arc::<EventHistory>::default();
    let authorizer = Reloadable::fixed(Authorizer::default());
    let (collector, thread) = history.open(work_dir, CLUSTER, limits, 0, false, authorizer)?;
    drop(collector);
    thread.join().unwrap();
    let mut events = history.query_range(0.0, f64::INFINITY, usize::MAX);
    events.reverse();
    Ok(events)
}

fn read_files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).unwrap();
    let paths = paths.map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| (path.clone(), fs::read(path).unwrap());
    paths.map(read).collect()
}

#[test]
fn samples_cover_every_field_and_variant() {
    let coverage = Coverage::default();
    for sample in samples(SAMPLES) {
        coverage.read::<HistoryEvent>(&sample.value);
    }
    coverage.assert_complete();
}

#[test]
fn unmarked_history_is_read_and_marked_as_version_1() {
    let (work_dir, samples) = (tempfile::tempdir().unwrap(), samples(SAMPLES));
    let directory = store_samples(work_dir.path(), CLUSTER, &samples);
    let mut expected_files = read_files(&directory);
    expected_files.insert(directory.join("format"), b"1\n".to_vec());
    for _start in 0..2 {
        let events = load_events(work_dir.path(), KEEP_ALL).unwrap();
        assert_eq!(events.len(), samples.len());
        for (sample, event) in samples.iter().zip(events) {
            sample.assert_serialized(&event);
        }
        assert_eq!(read_files(&directory), expected_files);
    }
}

#[test]
fn unsupported_history_is_rejected_and_left_unchanged() {
    let cases = [
        ("2\n", "has format version 2"),
        ("two", "'two' is not a format version"),
    ];
    for (marker, problem) in cases {
        let work_dir = tempfile::tempdir().unwrap();
        let own = store_samples(work_dir.path(), CLUSTER, &samples(SAMPLES));
        let other = store_samples(work_dir.path(), "other.1", &samples(SAMPLES));
        fs::write(own.join("format"), marker).unwrap();
        // In a supported format, a segment without a readable event is deleted.
        fs::write(own.join("00000009.jsonl"), "newer content").unwrap();
        let before = (read_files(&own), read_files(&other));
        let error = load_events(work_dir.path(), KEEP_NOTHING)
            .unwrap_err()
            .to_string();
        for part in [problem, "supports up to version 1", "run the release"] {
            assert!(error.contains(part), "{error}");
        }
        assert_eq!((read_files(&own), read_files(&other)), before);
    }
}

#[test]
fn expired_history_of_another_cluster_is_kept_if_its_format_is_newer() {
    let work_dir = tempfile::tempdir().unwrap();
    let supported = store_samples(work_dir.path(), "supported.1", &samples(SAMPLES));
    let newer = store_samples(work_dir.path(), "newer.1", &samples(SAMPLES));
    fs::write(newer.join("format"), "2\n").unwrap();
    for directory in [&supported, &newer] {
        let directory = fs::File::open(directory).unwrap();
        directory.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    }
    let before = read_files(&newer);
    load_events(work_dir.path(), KEEP_NOTHING).unwrap();
    assert!(!supported.exists());
    assert_eq!(read_files(&newer), before);
}
