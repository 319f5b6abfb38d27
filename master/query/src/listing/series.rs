//! Time series of cluster metrics: one sample per minute for a day, kept in memory on every master.
//!
//! A follower samples the committed state. Offers and measured usage are known only to the leader,
//! so a new leader has gaps in those series for the time it was a follower.

use super::{
    amounts::RESOURCE_NAMES, query::InvalidQuery, tables::ListingTables,
    usage_series::ServiceUsageSeries,
};
use crate::json::JsonWriter;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeSet, VecDeque};
use tepui_master_machine::model::wire::TaskState;
use tepui_protocol::log;

/// Number of minutes for which samples are retained.
const RETENTION_MINUTES: usize = 1440;
const SECS_PER_MINUTE: u64 = 60;
/// The names of the series.
const SERIES_NAMES: [&str; 28] = [
    "cpus_total",
    "cpus_used",
    "cpus_reserved",
    "cpus_offered",
    "cpus_measured",
    "mem_total",
    "mem_used",
    "mem_reserved",
    "mem_offered",
    "mem_measured",
    "disk_total",
    "disk_used",
    "disk_reserved",
    "disk_offered",
    "disk_measured",
    "gpus_total",
    "gpus_used",
    "agents",
    "agents_away",
    "frameworks",
    "frameworks_away",
    "offers",
    "tasks_running",
    "tasks_starting",
    "tasks_unreachable",
    "tasks_failed",
    "cpus_actual",
    "mem_actual",
];

/// One minute's values, in the order of [`SERIES_NAMES`]. NaN marks a missing value.
type SeriesSample = [f64; SERIES_NAMES.len()];

/// Samples the current values. `failed` is the number of task failures in the last minute.
pub fn collect_sample(tables: &ListingTables, is_leader: bool, failed: u64) -> SeriesSample {
    let if_leader = |it: f64| if is_leader { it } else { f64::NAN };
    let totals = tables.resource_totals();
    let mut values = Vec::with_capacity(SERIES_NAMES.len());
    for (index, resource) in RESOURCE_NAMES.into_iter().enumerate() {
        let [total, used, reserved, offered] = totals.amounts.map(|it| it.0[index].as_f64());
        values.extend([total, used]);
        if resource != "gpus" {
            let measured = totals.measured[index].unwrap_or(f64::NAN);
            values.extend([reserved, if_leader(offered), if_leader(measured)]);
        }
    }
    let count = |count: usize| count as f64;
    let (mut agents, mut disconnected_agents) = (0, 0);
    for record in tables.agents().iter().map(|it| &it.info.record) {
        match record.state() {
            log::AgentState::Unreachable => disconnected_agents += 1,
            log::AgentState::Admitted if record.disconnected_at_ns.is_some() => {
                disconnected_agents += 1
            }
            log::AgentState::Admitted => agents += 1,
            _ => {}
        }
    }
    let live = tables.frameworks().iter().map(|it| &it.info);
    let live = live.filter(|it| !it.record.completed);
    let disconnected_frameworks = live
        .clone()
        .filter(|it| it.record.disconnected_at_ns.is_some() && !it.is_detached);
    let disconnected_frameworks = disconnected_frameworks.count();
    let (mut running, mut starting, mut unreachable) = (0, 0, 0);
    for task in tables.active_tasks() {
        match TaskState::try_from(task.state) {
            Ok(TaskState::TaskRunning) => running += 1,
            Ok(TaskState::TaskStaging | TaskState::TaskStarting) => starting += 1,
            Ok(TaskState::TaskUnreachable) => unreachable += 1,
            _ => {}
        }
    }
    values.extend([
        count(agents),
        count(disconnected_agents),
        count(live.count() - disconnected_frameworks),
        count(disconnected_frameworks),
        if_leader(count(tables.offers().len())),
        count(running),
        count(starting),
        count(unreachable),
        failed as f64,
        if_leader(totals.actual[0].unwrap_or(f64::NAN)),
        if_leader(totals.actual[1].unwrap_or(f64::NAN)),
    ]);
    let mut sample = [f64::NAN; SERIES_NAMES.len()];
    sample.copy_from_slice(&values);
    sample
}

/// The samples of the last 24 hours, keyed by minute since the epoch.
#[derive(Debug, Default)]
pub struct ClusterTimeSeries {
    samples: Mutex<VecDeque<(u64, SeriesSample)>>,
    /// The usage of each service.
    pub services: ServiceUsageSeries,
}

impl ClusterTimeSeries {
    fn lock(&self) -> MutexGuard<'_, VecDeque<(u64, SeriesSample)>> {
        self.samples.lock()
    }

    /// Records a sample. `timestamp` is in seconds since the epoch.
    pub fn record(&self, timestamp: f64, sample: SeriesSample) {
        let minute = timestamp as u64 / SECS_PER_MINUTE;
        let mut samples = self.lock();
        // If the clock went backward, discard the samples from this minute on.
        while samples.back().is_some_and(|(last, _)| *last >= minute) {
            samples.pop_back();
        }
        samples.push_back((minute, sample));
        while samples
            .front()
            .is_some_and(|(first, _)| first + RETENTION_MINUTES as u64 <= minute)
        {
            samples.pop_front();
        }
    }

    /// Returns the series as JSON, starting at `from` and averaged over `step` seconds. `names` is
    /// a comma-separated selection; an empty one selects all series.
    ///
    /// # Errors
    /// `step` is invalid, or a name is unknown.
    pub fn render(&self, from: f64, step: u64, names: &str) -> Result<String, InvalidQuery> {
        if step == 0
            || !step.is_multiple_of(SECS_PER_MINUTE)
            || step > SECS_PER_MINUTE * RETENTION_MINUTES as u64
        {
            return Err(InvalidQuery(format!(
                "step is {step}: expected a multiple of 60 between 60 and 86400"
            )));
        }
        let columns = names.split(',').map(str::trim).filter(|it| !it.is_empty());
        let columns = columns.map(|name| {
            let found = SERIES_NAMES.iter().position(|it| *it == name);
            found.ok_or_else(|| {
                let names = SERIES_NAMES.join(", ");
                InvalidQuery(format!(
                    "columns: unknown series {name:?}; expected one of {names}"
                ))
            })
        });
        let mut columns: Vec<usize> = columns.collect::<Result<_, _>>()?;
        let mut seen = BTreeSet::new();
        columns.retain(|it| seen.insert(*it));
        if columns.is_empty() {
            columns = (0..SERIES_NAMES.len()).collect();
        }
        let samples = self.lock().clone();
        let earliest = samples.front().map_or(0, |(minute, _)| *minute);
        let latest = samples.back().map_or(0, |(minute, _)| minute + 1);
        let minutes_per_step = step / SECS_PER_MINUTE;
        // Align steps to multiples of `step`, so that a chart's points stay the same as its window
        // advances.
        let first_step = earliest.max(from.max(0.0) as u64 / SECS_PER_MINUTE) / minutes_per_step;
        let steps = latest.div_ceil(minutes_per_step).saturating_sub(first_step) as usize;
        let mut sums = vec![[(0.0, 0_u32); SERIES_NAMES.len()]; steps];
        for (minute, sample) in &samples {
            let step = (minute / minutes_per_step).checked_sub(first_step);
            let Some(sums) = step.and_then(|it| sums.get_mut(it as usize)) else {
                continue;
            };
            for (sum, value) in sums.iter_mut().zip(sample).filter(|(_, it)| !it.is_nan()) {
                *sum = (sum.0 + value, sum.1 + 1);
            }
        }
        let mut writer = JsonWriter::new();
        writer.object(|it| {
            it.integer_field("from", first_step * step);
            it.integer_field("step", step);
            it.object_field("series", |it| {
                for name in columns {
                    it.array_field(SERIES_NAMES[name], |it| {
                        for (sum, count) in sums.iter().map(|it| it[name]) {
                            match count {
                                0 => it.raw("null"),
                                _ => it.double((sum / f64::from(count) * 100.0).round() / 100.0),
                            }
                        }
                    });
                }
            });
        });
        Ok(writer.finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_averaged_and_gaps_are_null() {
        let series = ClusterTimeSeries::default();
        let record = |minute: u64, value: f64| {
            series.record(
                (minute * SECS_PER_MINUTE) as f64 + 5.0,
                [value; SERIES_NAMES.len()],
            );
        };
        for minute in [2, 3, 4, 7] {
            record(minute, minute as f64);
        }
        let render = |from: f64, step| series.render(from, step, "cpus_used").unwrap();
        assert_eq!(
            render(0.0, 60),
            r#"{"from":120,"step":60,"series":{"cpus_used":[2.0,3.0,4.0,null,null,7.0]}}"#
        );
        assert_eq!(
            render(0.0, 120),
            r#"{"from":120,"step":120,"series":{"cpus_used":[2.5,4.0,7.0]}}"#
        );
        assert_eq!(
            render(250.0, 60),
            r#"{"from":240,"step":60,"series":{"cpus_used":[4.0,null,null,7.0]}}"#
        );
        record(7, f64::NAN);
        record(7 + RETENTION_MINUTES as u64, 1.0);
        assert!(render(0.0, 60).starts_with(r#"{"from":86820,"#));
        for (step, names, expected) in [
            (0, "", "step"),
            (61, "", "step"),
            (60, "x", "unknown series"),
        ] {
            assert!(
                series
                    .render(0.0, step, names)
                    .unwrap_err()
                    .0
                    .contains(expected)
            );
        }
    }
}
