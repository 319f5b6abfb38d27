//! Compatibility tests for the stored format of a container's runtime files: `launch.json`,
//! `started`, and the shim's `state` and `exit`. The samples of `checks` and `cursor` are tested
//! next to their types.

use crate::{
    ContainerSpec,
    process::protocol::{ExitFile, ProcessIdentity, ShimState},
    runtime::{ContainerDir, ContainerProgress},
};
use std::fs;
use tepui_format_test::{Coverage, Sample, samples};

/// Returns the samples of the runtime file with this name.
pub(crate) fn samples_of(file_name: &str) -> Vec<Sample> {
    let mut samples = samples(include_str!("../tests/golden/stored_format.jsonl"));
    samples.retain(|sample| sample.name == file_name);
    samples
}

#[test]
fn launch_records_round_trip_and_cover_every_field() {
    let directory = tempfile::tempdir().unwrap();
    let container_dir = ContainerDir::new(directory.path(), ".");
    let coverage = Coverage::default();
    for sample in samples_of("launch.json") {
        coverage.read::<ContainerSpec>(&sample.value);
        fs::write(container_dir.file(&sample.name), sample.bytes()).unwrap();
        sample.assert_serialized(&container_dir.read_spec().unwrap());
    }
    coverage.assert_complete();
}

#[test]
fn progress_records_round_trip_and_cover_every_field() {
    let directory = tempfile::tempdir().unwrap();
    let container_dir = ContainerDir::new(directory.path(), ".");
    let coverage = Coverage::default();
    for sample in samples_of("started") {
        coverage.read::<ContainerProgress>(&sample.value);
        fs::write(container_dir.file(&sample.name), sample.bytes()).unwrap();
        sample.assert_serialized(&container_dir.read_progress());
    }
    coverage.assert_complete();
}

#[test]
fn shim_state_is_read() {
    let text = "version=1\nshim=10 100\ninit=11 101\ntask=12 102\nstarted_ms=1797000000000\n";
    let process = |pid, start_time| ProcessIdentity { pid, start_time };
    let expected = ShimState {
        shim: process(10, 100),
        init: Some(process(11, 101)),
        task: process(12, 102),
        started_ms: 1_797_000_000_000,
    };
    assert_eq!(ShimState::parse(text), Some(expected));
}

#[test]
fn shim_exit_is_read() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let cases = [
        ("status=9", Ok(9)),
        ("failed=not found", Err("not found".to_owned())),
    ];
    for (line, status) in cases {
        let text = format!("version=1\n{line}\nkilled=1\ncompletion=1\nfinished_ms=17\n\n");
        fs::write(&file, text).unwrap();
        let expected = ExitFile {
            status,
            killed: true,
            completion: true,
            finished_ms: 17,
            usage: Default::default(),
        };
        assert_eq!(ExitFile::read(file.path()).unwrap(), Some(expected));
    }
}
