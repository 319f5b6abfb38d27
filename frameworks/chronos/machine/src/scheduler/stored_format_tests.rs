//! The stored format of jobs, links, runs, calendars and notifications, including row names.

use super::{recovery, records};
use crate::{Job, Settings, graph::Edge, notification::News, runs::Run, schedule::Days};
use std::collections::BTreeMap;
use tepui_driver_machine::{Instant, Moment, Row, Timestamp, Write};
use tepui_format_test::{Coverage, Sample, samples};

const SAMPLES: &str = include_str!("../../tests/golden/stored_format.jsonl");

#[test]
fn samples_cover_every_field_and_variant() {
    let coverage = Coverage::default();
    for Sample { name, value, .. } in &samples(SAMPLES) {
        match name.split('/').next() {
            Some("jobs" | "versions") => _ = coverage.read::<Job>(value),
            Some("links") => _ = coverage.read::<Vec<Edge>>(value),
            Some("runs") => _ = coverage.read::<Run>(value),
            Some("calendars") => _ = coverage.read::<Days>(value),
            Some("news") => _ = coverage.read::<News>(value),
            _ => panic!("{name}: add the type of this row here"),
        }
    }
    coverage.assert_complete();
}

#[test]
fn stored_rows_are_loaded_and_written_back_unchanged() {
    let samples = samples(SAMPLES);
    let stored = samples.iter().map(|sample| Row {
        name: sample.name.clone(),
        value: sample.bytes().into(),
    });
    let settings = Settings {
        has_news: true,
        ..Settings::default()
    };
    let now = Moment {
        at: Instant::ZERO,
        wall: Timestamp(1_797_000_000_000),
    };
    let jobs = recovery::jobs(settings, stored.collect(), now, 1).unwrap();
    // No `..`: a new kind of row must be added to this test.
    let crate::State {
        jobs,
        graph,
        calendars,
        versions,
        news,
        runs,
    } = &jobs.state;

    let mut writes = Vec::new();
    for (name, job) in jobs {
        writes.push(records::job(name, Some(job)));
        writes.push(records::links(name, graph.parents(name)));
    }
    for (name, days) in calendars {
        writes.push(records::calendar(name, Some(days)));
    }
    for (id, job) in versions {
        writes.push(records::version(id, Some(job)));
    }
    for (at, news) in news {
        writes.push(records::news(*at, Some(news)));
    }
    for (id, run) in runs {
        writes.push(records::run(id, Some(run)));
    }
    let puts = writes.into_iter().filter_map(|write| match write {
        Write::Put(row) => Some((row.name, row.value)),
        Write::Remove(_) => None,
    });
    let mut written: BTreeMap<_, _> = puts.collect();
    for sample in &samples {
        let value = written.remove(&sample.name);
        sample.assert_written(&value.unwrap_or_else(|| panic!("{} is not written", sample.name)));
    }
    assert!(written.is_empty(), "rows without a sample: {written:?}");
}
