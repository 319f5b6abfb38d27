//! `elasticity`: measures the cluster autoscaler's node hours, decision time and reaction time.

mod day;
mod decision;
mod model;
mod reaction;

use super::{cluster, parts};
use crate::harness::{
    measurement::Measurement,
    parameters::{number, text},
    workload::{
        GoalStatistic::{Median, MedianRatio},
        Workload, goal,
    },
};
use anyhow::Result;

const PARTS: [&str; 3] = ["day", "decision", "reaction"];

pub(super) static WORKLOAD: Workload = Workload {
    name: "elasticity",
    description: "the cluster autoscaler: node hours in a replayed day of demand, the time of one \
         decision in a large cluster, and the delay from pending work to the provider call",
    parameters: &[
        text(
            "parts",
            "comma-separated: day, decision, reaction (default all)",
        ),
        number("services", 30, 0, 200, "number of services (day)"),
        number(
            "jobs",
            240,
            0,
            2_000,
            "mean jobs an hour; 1 in 240 is a burst of many runs (day)",
        ),
        number(
            "nodes",
            1_000,
            100,
            10_000,
            "number of nodes, with 10 tasks for each (decision)",
        ),
        number("rounds", 10, 2, 1_000, "submissions to time (reaction)"),
    ],
    size: None,
    sizes: &[],
    repeats: 5,
    goals: &[
        goal(day::NODE_HOURS, MedianRatio(day::BASELINE), 1.25, 1.1),
        goal(decision::SLOWEST, Median, 0.1, 0.05),
        goal(reaction::SLOWEST, Median, 2.0, 1.2),
    ],
    estimate_memory: |values| (300 << 20) + 50_000 * values.number("nodes"),
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    let selected = parts::select(&PARTS, measure.values.text("parts"))?;
    parts::run(measure, &selected, async |measure, part| match part {
        "day" => day::run(measure),
        "decision" => decision::run(measure),
        _ => reaction::run(measure).await,
    })
    .await
}
