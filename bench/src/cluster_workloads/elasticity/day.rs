//! The part `day`: generates a day of demand, and compares the node hours of its replay with a
//! baseline.

use super::model::{self, Demand, Job, Packing, Replay, Service, Totals};
use crate::harness::{measurement::Measurement, random::WorkloadRng, result::MetricUnit};
use anyhow::{Error, Result, bail};
use std::f64::consts::TAU;
use tepui_autoscaler_machine::Amounts;

pub(super) const NODE_HOURS: &str = "node hours";
pub(super) const BASELINE: &str = "node hours, first-fit decreasing";
const PERFECT_PACKING: &str = "node hours, perfect packing";

const DAY_MINUTES: u64 = 24 * 60;
const LONGEST_RUN_MINUTES: u64 = 6 * 60;
/// A pool size that no replay reaches.
const MAX_NODES: u32 = 10_000;

pub(super) fn run(measure: &mut Measurement) -> Result<()> {
    let mut random = measure.random(1);
    let (services, jobs) = (measure.number("services"), measure.number("jobs"));
    let demand = generate(&mut random, DAY_MINUTES, services, jobs);
    measure.begin_phase("replaying a day", DAY_MINUTES);
    let totals = replay(&demand, || measure.finish_step())?;

    measure.record_sample(NODE_HOURS, MetricUnit::Count, totals.hours.values().sum());
    for (activity, hours) in &totals.hours {
        measure.record_count(NODE_HOURS, activity, *hours);
    }
    let idle_minutes = model::pool(MAX_NODES).idle_timeout.as_secs() as usize / 60;
    for (name, pack) in [
        (BASELINE, model::first_fit_decreasing as Packing),
        (PERFECT_PACKING, model::perfect_packing),
    ] {
        let hours = model::baseline_hours(&demand, pack, idle_minutes);
        measure.record_sample(name, MetricUnit::Count, hours);
        measure.mark_as_baseline(name);
    }
    for (name, count) in [
        ("nodes at the peak", totals.peak_nodes as u64),
        ("nodes created", totals.nodes_created),
        ("drains canceled", totals.drains_canceled),
        ("instances moved", totals.instances_moved),
    ] {
        measure.record_sample(name, MetricUnit::Count, count as f64);
    }
    for wait in totals.waits {
        measure.record_sample("wait of a job run", MetricUnit::Seconds, wait as f64);
    }
    Ok(())
}

/// Replays the demand until all nodes are deleted. After each minute, it stops if `proceed` is false.
fn replay(demand: &Demand, proceed: impl Fn() -> bool) -> Result<Totals> {
    let mut replay = Replay::new(demand, model::pool(MAX_NODES)).map_err(Error::msg)?;
    for _ in 0..demand.minutes + 2 * LONGEST_RUN_MINUTES {
        let outcome = replay.run_minute();
        outcome.map_err(Error::msg)?;
        if replay.is_done() {
            return Ok(replay.into_totals());
        }
        if !proceed() {
            bail!("interrupted");
        }
    }
    bail!("job runs or nodes remain long after the demand has ended")
}

/// Returns one of a range of task sizes, with 1 to 8 GB of memory a CPU. A node has 4 GB a CPU.
pub(super) fn task_size(random: &mut WorkloadRng) -> Amounts {
    let cpus = [0.25, 0.5, 0.5, 1.0, 1.0, 2.0, 2.0, 4.0][random.below(8) as usize];
    let mem_per_cpu = [1024.0, 2048.0, 4096.0, 4096.0, 8192.0][random.below(5) as usize];
    Amounts::new(cpus, cpus * mem_per_cpu, 0.0, 0.0)
}

/// Returns the load at a time of the day, from 0.3 at its start to 1 at its middle.
fn diurnal(day_fraction: f64) -> f64 {
    0.65 - 0.35 * (TAU * day_fraction).cos()
}

/// Generates demand whose daily cycle takes `minutes`.
fn generate(random: &mut WorkloadRng, minutes: u64, services: u64, jobs_per_hour: u64) -> Demand {
    let service = |_| {
        let peak = random.log_normal(12.0, 0.8).clamp(2.0, 100.0);
        // Services peak up to two hours before or after the middle of the day.
        let shift = (random.unit_interval() - 0.5) / 6.0;
        let instances = |minute| peak * diurnal(minute as f64 / minutes as f64 + shift);
        Service {
            size: task_size(random),
            instances: (0..minutes)
                .map(|it| instances(it).ceil() as usize)
                .collect(),
        }
    };
    let services = (0..services).map(service).collect();

    // A Poisson process at the peak rate, thinned to the load of the moment.
    let peak_interval = 3600.0 * diurnal(0.25) / jobs_per_hour as f64;
    let (mut jobs, end) = (Vec::new(), minutes as f64 * 60.0);
    let mut submit = random.exponential(peak_interval);
    while submit < end {
        if random.unit_interval() < diurnal(submit / end) {
            jobs.push(generate_job(random, submit as u64));
        }
        submit += random.exponential(peak_interval);
    }
    Demand {
        minutes,
        services,
        jobs,
    }
}

fn generate_job(random: &mut WorkloadRng, submit: u64) -> Job {
    let runs = match random.below(240) {
        0 => random.log_normal(100.0, 0.7).clamp(20.0, 400.0) as u64,
        _ => 1,
    };
    // Durations vary between jobs, and somewhat less between the runs of one job.
    let median = random.log_normal(300.0, 1.0);
    let duration = |_| (random.log_normal(median, 0.8) as u64).clamp(10, LONGEST_RUN_MINUTES * 60);
    Job {
        submit,
        durations: (0..runs).map(duration).collect(),
        size: task_size(random),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_day_finishes_every_run_and_deletes_every_node() {
        let mut random = WorkloadRng::new(1, 1);
        let demand = generate(&mut random, 90, 5, 100);
        let runs: usize = demand.jobs.iter().map(|it| it.durations.len()).sum();
        assert!(runs > 50, "{runs}");
        let totals = replay(&demand, || true).unwrap();
        assert_eq!((totals.waits.len(), totals.runs_finished), (runs, runs));
        let hours: f64 = totals.hours.values().sum();
        let floor = model::baseline_hours(&demand, model::perfect_packing, 0);
        assert!(hours > floor, "{hours} {floor}");
    }
}
