//! The history of requests, errors and latency by service and version: `/tepui/v1/traffic`.
//!
//! It adds up the increases in the balancers' [`Traffic`] reports. Times are the leader's, in seconds
//! since the epoch, so the balancers' clocks do not matter.

use crate::{
    Selection, Table,
    balancer::{PREFIX, Traffic, VersionTraffic},
    format_version,
};
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};
use tepui_state::ClusterState;

/// The resolution of recent samples: the period of `tepui lb`'s reports.
const FINE_STEP: u64 = 3;
/// For how long samples keep that resolution. Those of a service with canaries keep it until the
/// decision.
pub const FINE_SECONDS: u64 = 3600;
const COARSE_STEP: u64 = 300;
const KEPT_SECONDS: u64 = 24 * 3600;
/// The most versions, apart from those of services with canaries. One takes up to about 50 KB.
const MAX_SERIES: usize = 2000;
/// The least distance between the points of a response. It spans several reports, so that rates are
/// steady.
const MIN_POINT_STEP: u64 = 15;
const MAX_POINTS: u64 = 360;

/// A service's key and a version.
type SeriesKey = (Arc<str>, i64);

/// What was reported in the step that starts `at`.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    at: u64,
    requests: u64,
    errors: u64,
    total_ms: u64,
}

impl Sample {
    fn add(&mut self, other: &Sample) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.total_ms = self.total_ms.saturating_add(other.total_ms);
    }
}

/// Appends a sample at the start of its step. A clock that goes back adds to the last one.
fn push(samples: &mut Vec<Sample>, sample: Sample, step: u64) {
    let at = sample.at - sample.at % step;
    match samples.last_mut().filter(|it| it.at >= at) {
        Some(last) => last.add(&sample),
        None => samples.push(Sample { at, ..sample }),
    }
}

/// A balancer's last report, with the version of its variable.
#[derive(Debug)]
struct Report {
    revision: u64,
    totals: BTreeMap<SeriesKey, VersionTraffic>,
}

/// The traffic of the last 24 hours.
#[derive(Debug, Default)]
pub struct History {
    started_at: u64,
    compacted_at: u64,
    /// By principal and variable name.
    reports: BTreeMap<(String, String), Report>,
    /// The samples, oldest first.
    series: BTreeMap<SeriesKey, Vec<Sample>>,
}

fn has_canary(table: &Table, service: &str) -> bool {
    let service = table.services.get(service);
    service.is_some_and(|it| it.canary.is_some())
}

impl History {
    /// Creates a history that starts at `now`.
    pub fn new(now: u64) -> History {
        History {
            started_at: now,
            compacted_at: now,
            ..History::default()
        }
    }

    /// Takes in the reports that have changed. A balancer's first report is only the baseline,
    /// because its totals are of unknown age.
    pub fn update(&mut self, state: &ClusterState, table: &Table, now: u64) {
        let mut earlier = std::mem::take(&mut self.reports);
        let variables = state.variables_with_prefix(PREFIX);
        for variable in variables.filter(|it| it.name.ends_with("/traffic")) {
            let key = (variable.principal.clone(), variable.name.clone());
            let report = match earlier.remove(&key) {
                Some(report) if report.revision == variable.version => report,
                before => {
                    let Ok(traffic) = serde_json::from_slice::<Traffic>(&variable.value) else {
                        continue;
                    };
                    let totals = traffic.into_iter();
                    let totals = totals.map(|it| ((it.service.clone(), it.version), it));
                    let report = Report {
                        revision: variable.version,
                        totals: totals.collect(),
                    };
                    if let Some(before) = before {
                        self.add_increase(&before, &report, table, now);
                    }
                    report
                }
            };
            self.reports.insert(key, report);
        }
        if now.abs_diff(self.compacted_at) >= COARSE_STEP {
            self.compact(table, now);
        }
    }

    fn add_increase(&mut self, before: &Report, after: &Report, table: &Table, now: u64) {
        for (key, new) in &after.totals {
            let old = before.totals.get(key).filter(|it| it.series == new.series);
            let increase =
                |of: fn(&VersionTraffic) -> u64| of(new).saturating_sub(old.map_or(0, of));
            let sample = Sample {
                at: now,
                requests: increase(|it| it.requests),
                errors: increase(|it| it.errors),
                total_ms: increase(|it| it.total_ms),
            };
            if (sample.requests > 0 || sample.errors > 0) && table.services.contains_key(&key.0) {
                push(
                    self.series.entry(key.clone()).or_default(),
                    sample,
                    FINE_STEP,
                );
            }
        }
        if self.series.len() > MAX_SERIES {
            self.evict(table);
        }
    }

    /// Drops the versions that have been idle for the longest. Those of services with canaries go
    /// only if they alone are twice the limit, which no real balancer reports.
    fn evict(&mut self, table: &Table) {
        let series = self.series.iter().map(|(key, samples)| {
            let last_at = samples.last().map(|it| it.at);
            (has_canary(table, &key.0), last_at, key.clone())
        });
        let mut series = Vec::from_iter(series);
        series.sort_unstable();
        for (has_canary, _, key) in series {
            if self.series.len() <= MAX_SERIES * if has_canary { 2 } else { 1 } {
                break;
            }
            self.series.remove(&key);
        }
    }

    fn compact(&mut self, table: &Table, now: u64) {
        self.compacted_at = now;
        self.series.retain(|(service, _), samples| {
            let is_exact = has_canary(table, service);
            for sample in std::mem::take(samples) {
                match now.saturating_sub(sample.at) {
                    KEPT_SECONDS.. => {}
                    FINE_SECONDS.. if !is_exact => push(samples, sample, COARSE_STEP),
                    _ => samples.push(sample),
                }
            }
            !samples.is_empty() && table.services.contains_key(service)
        });
    }

    /// Returns the totals and the points since `since`, for each version of the selected services.
    pub fn render(&self, table: &Table, selection: &impl Selection, since: u64, now: u64) -> Value {
        let oldest = self.started_at.max(now.saturating_sub(KEPT_SECONDS));
        let span = now.saturating_sub(since.max(oldest));
        // A client that asks for the last hour is a little late by the time that it is answered.
        let unit = if span > FINE_SECONDS + MIN_POINT_STEP {
            COARSE_STEP
        } else {
            MIN_POINT_STEP
        };
        let step = (span / MAX_POINTS).max(1).next_multiple_of(unit);
        let mut versions = Vec::new();
        for service in table.services.values() {
            let framework = table.frameworks.get(&service.framework_id);
            if !selection.has_service(service)
                || !framework.is_some_and(|it| selection.has_framework(it))
            {
                continue;
            }
            let key = |version| (service.key.clone(), version);
            for ((_, version), samples) in self.series.range(key(i64::MIN)..=key(i64::MAX)) {
                let samples = &samples[samples.partition_point(|it| it.at < since)..];
                let mut total = Sample::default();
                samples.iter().for_each(|it| total.add(it));
                if let Some(version) = format_version(*version).filter(|_| !samples.is_empty()) {
                    versions.push(json!({
                        "version": version,
                        "requests": total.requests,
                        "errors": total.errors.min(total.requests),
                        "points": points(samples, step, since, now),
                    }));
                }
            }
        }
        json!({ "versions": versions, "since": oldest, "step": step })
    }
}

/// Returns a point for each whole step between `since` and `now`, from the first sample to one step
/// after the last.
fn points(samples: &[Sample], step: u64, since: u64, now: u64) -> Vec<Value> {
    let mut sums = Vec::new();
    samples.iter().for_each(|it| push(&mut sums, *it, step));
    let (Some(first), Some(last)) = (sums.first(), sums.last()) else {
        return Vec::new();
    };
    let ratio = |sum: u64, count: u64| (sum as f64 / count as f64 * 1000.0).round() / 1000.0;
    let starts = (first.at / step..=last.at / step + 1).map(|it| it * step);
    let starts = starts.filter(|at| *at >= since && at + step <= now);
    let point = |at: u64| {
        let found = sums.binary_search_by_key(&at, |it| it.at);
        let sum = found.map_or_else(|_| Sample::default(), |it| sums[it]);
        json!({
            "at": at,
            "requests_per_second": ratio(sum.requests, step),
            "errors_per_second": ratio(sum.errors, step),
            "latency_ms": (sum.requests > 0).then(|| ratio(sum.total_ms, sum.requests)),
        })
    };
    starts.map(point).collect()
}
