//! A day of the cluster's figures, one a minute, in the memory of every master.
//!
//! One that follows takes what the committed rows say. What only a leader knows - offers, and what was measured -
//! is missing for those minutes, should it come to lead.

use super::{amounts::KINDS, query::Unclear, tables::Tables};
use crate::render::json::Writer;
use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Mutex, MutexGuard, PoisonError},
};
use tepui_master_machine::model::{log, wire::TaskState};

/// Minutes that are kept.
const KEPT: usize = 1440;
/// Seconds of one.
const MINUTE: u64 = 60;
/// What there are figures of.
const NAMES: [&str; 26] = [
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
];

/// Figures of one minute, in the order of [`NAMES`]; not a number where there is none.
type Figures = [f64; NAMES.len()];

/// What there is at this moment; `failed` tasks in the last minute.
pub(crate) fn figures(tables: &Tables, is_leading: bool, failed: u64) -> Figures {
    let leading = |it: f64| if is_leading { it } else { f64::NAN };
    let sums = tables.sums();
    let mut all = Vec::with_capacity(NAMES.len());
    for (at, kind) in KINDS.into_iter().enumerate() {
        let [total, used, reserved, offered] = sums.given.map(|it| it.0[at].as_f64());
        all.extend([total, used]);
        if kind != "gpus" {
            let measured = sums.measured[at].unwrap_or(f64::NAN);
            all.extend([reserved, leading(offered), leading(measured)]);
        }
    }
    let count = |count: usize| count as f64;
    let (mut agents, mut agents_away) = (0, 0);
    for row in tables.agents().iter().map(|it| &it.facts.row) {
        match row.state() {
            log::AgentState::Unreachable => agents_away += 1,
            log::AgentState::Admitted if row.disconnected_at_ns.is_some() => agents_away += 1,
            log::AgentState::Admitted => agents += 1,
            _ => {}
        }
    }
    let live = tables.frameworks().iter().map(|it| &it.facts.row);
    let live = live.filter(|it| !it.completed);
    let away = live.clone().filter(|it| it.disconnected_at_ns.is_some());
    let away = away.count();
    let (mut running, mut starting, mut unreachable) = (0, 0, 0);
    for task in tables.tasks().filter(|it| !it.row.completed) {
        match TaskState::try_from(task.state) {
            Ok(TaskState::TaskRunning) => running += 1,
            Ok(TaskState::TaskStaging | TaskState::TaskStarting) => starting += 1,
            Ok(TaskState::TaskUnreachable) => unreachable += 1,
            _ => {}
        }
    }
    all.extend([
        count(agents),
        count(agents_away),
        count(live.count() - away),
        count(away),
        leading(count(tables.offers().len())),
        count(running),
        count(starting),
        count(unreachable),
        failed as f64,
    ]);
    let mut figures = [f64::NAN; NAMES.len()];
    figures.copy_from_slice(&all);
    figures
}

/// The figures of the last day.
#[derive(Debug, Default)]
pub(crate) struct Series(Mutex<VecDeque<(u64, Figures)>>);

impl Series {
    fn lock(&self) -> MutexGuard<'_, VecDeque<(u64, Figures)>> {
        // Whole minutes only are in it.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the figures of a time, in seconds since the epoch.
    pub(crate) fn take(&self, at: f64, figures: Figures) {
        let minute = at as u64 / MINUTE;
        let mut minutes = self.lock();
        // A clock that went back begins anew.
        while minutes.back().is_some_and(|(last, _)| *last >= minute) {
            minutes.pop_back();
        }
        minutes.push_back((minute, figures));
        while minutes
            .front()
            .is_some_and(|(first, _)| first + KEPT as u64 <= minute)
        {
            minutes.pop_front();
        }
    }

    /// The answer: from `from` on, or all; averages over `step` seconds; of all figures, or the named ones.
    ///
    /// # Errors
    /// A step or a name that there is not.
    pub(crate) fn write(&self, from: f64, step: u64, names: &str) -> Result<String, Unclear> {
        if step == 0 || !step.is_multiple_of(MINUTE) || step > MINUTE * KEPT as u64 {
            return Err(Unclear(format!(
                "step is {step}: expected 60, or a multiple of it up to a day"
            )));
        }
        let wanted = names.split(',').map(str::trim).filter(|it| !it.is_empty());
        let wanted = wanted.map(|name| {
            let found = NAMES.iter().position(|it| *it == name);
            found.ok_or_else(|| {
                let names = NAMES.join(", ");
                Unclear(format!(
                    "columns: there is no figure {name:?}; expected one of {names}"
                ))
            })
        });
        let mut wanted: Vec<usize> = wanted.collect::<Result<_, _>>()?;
        let mut known = BTreeSet::new();
        wanted.retain(|it| known.insert(*it));
        if wanted.is_empty() {
            wanted = (0..NAMES.len()).collect();
        }
        let minutes = self.lock().clone();
        let earliest = minutes.front().map_or(0, |(minute, _)| *minute);
        let latest = minutes.back().map_or(0, |(minute, _)| minute + 1);
        let width = step / MINUTE;
        // Steps begin at the same times whoever asks, so that a chart does not change as it moves on.
        let first = earliest.max(from.max(0.0) as u64 / MINUTE) / width;
        let steps = latest.div_ceil(width).saturating_sub(first) as usize;
        let mut sums = vec![[(0.0, 0_u32); NAMES.len()]; steps];
        for (minute, figures) in &minutes {
            let step = (minute / width).checked_sub(first);
            let Some(sums) = step.and_then(|it| sums.get_mut(it as usize)) else {
                continue;
            };
            for (sum, figure) in sums.iter_mut().zip(figures).filter(|(_, it)| !it.is_nan()) {
                *sum = (sum.0 + figure, sum.1 + 1);
            }
        }
        let mut writer = Writer::new();
        writer.object(|it| {
            it.integer_field("from", first * step);
            it.integer_field("step", step);
            it.object_field("series", |it| {
                for name in wanted {
                    it.array_field(NAMES[name], |it| {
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
    fn steps_are_averages_and_gaps_are_told() {
        let series = Series::default();
        let take = |minute: u64, value: f64| {
            series.take((minute * MINUTE) as f64 + 5.0, [value; NAMES.len()]);
        };
        for minute in [2, 3, 4, 7] {
            take(minute, minute as f64);
        }
        let ask = |from: f64, step| series.write(from, step, "cpus_used").unwrap();
        assert_eq!(
            ask(0.0, 60),
            r#"{"from":120,"step":60,"series":{"cpus_used":[2.0,3.0,4.0,null,null,7.0]}}"#
        );
        assert_eq!(
            ask(0.0, 120),
            r#"{"from":120,"step":120,"series":{"cpus_used":[2.5,4.0,7.0]}}"#
        );
        assert_eq!(
            ask(250.0, 60),
            r#"{"from":240,"step":60,"series":{"cpus_used":[4.0,null,null,7.0]}}"#
        );
        take(7, f64::NAN);
        take(7 + KEPT as u64, 1.0);
        assert!(ask(0.0, 60).starts_with(r#"{"from":86820,"#));
        for (step, names, expected) in [(0, "", "step"), (61, "", "step"), (60, "x", "no figure")] {
            assert!(
                series
                    .write(0.0, step, names)
                    .unwrap_err()
                    .0
                    .contains(expected)
            );
        }
    }
}
