//! `discovery`: measures `tepui dns`, `tepui lb` and `tepui consul` as processes, with the real
//! HAProxy, Consul and keepalived. Each part starts its own cluster.

mod changes;
mod dns;
mod programs;
mod services;
mod upgrade;
mod vip;

pub(super) use dns::resolve;
pub(super) use programs::DnsServer;
pub(crate) use upgrade::{WebAppOptions, run_web_app};

use super::{
    cluster::{self, MASTERS},
    parts,
    wait::{WAIT_TIMEOUT, wait_for, wait_until},
};
use crate::harness::{
    measurement::Measurement,
    parameters::{number, text},
    workload::{
        GoalStatistic::{Median, MedianRatio},
        PerformanceGoal, Workload, goal,
    },
};
use anyhow::Result;

const PARTS: [&str; 5] = ["latency", "scale", "dns", "upgrade", "vip"];

/// A goal for a cost that must not grow with the table, which by default grows a hundredfold.
const fn flat(large: &'static str, small: &'static str) -> PerformanceGoal {
    goal(large, MedianRatio(small), 2.0, 1.2)
}

pub(super) static WORKLOAD: Workload = Workload {
    name: "discovery",
    description: "measures how soon a ready task is visible in DNS, HAProxy and Consul, what a large \
         table costs, DNS throughput next to dnsmasq, failed requests in rolling upgrades, and the \
         takeover of a virtual IP",
    parameters: &[
        text(
            "parts",
            "comma-separated: latency, scale, dns, upgrade, vip (default all)",
        ),
        number(
            "endpoints",
            10_000,
            1,
            100_000,
            "endpoints in the large table (scale, dns)",
        ),
        number(
            "small",
            100,
            1,
            100_000,
            "endpoints in the small table (latency, scale)",
        ),
        number("instances", 20, 1, 25, "instances per service"),
        number("agents", 100, 25, 10_000, "number of no-op agents"),
        MASTERS,
        number(
            "dns_rounds",
            5,
            1,
            100,
            "half-second rounds per DNS server and kind of name",
        ),
        number("upgrades", 1, 1, 100, "rolling upgrades of each kind"),
        number("rate", 200, 1, 2_000, "requests a second during an upgrade"),
        number("takeovers", 5, 1, 100, "takeovers of the virtual IP"),
    ],
    size: None,
    sizes: &[],
    repeats: 100,
    goals: &[
        goal("ready to DNS", Median, 0.05, 0.01),
        goal("ready to HAProxy", Median, 0.05, 0.01),
        goal("ready to Consul", Median, 0.2, 0.05),
        flat("ready to DNS, large", "ready to DNS"),
        flat("ready to HAProxy, large", "ready to HAProxy"),
        flat("ready to Consul, large", "ready to Consul"),
        flat("CPU a change, master, large", "CPU a change, master"),
        flat("CPU a change, tepui dns, large", "CPU a change, tepui dns"),
        flat("CPU a change, tepui lb, large", "CPU a change, tepui lb"),
        flat(
            "CPU a change, tepui consul, large",
            "CPU a change, tepui consul",
        ),
        goal("peak memory, tepui dns, large", Median, 50e6, 40e6),
        goal("peak memory, tepui lb, large", Median, 50e6, 40e6),
        goal("peak memory, tepui consul, large", Median, 50e6, 40e6),
        goal(
            "service names, tepui dns",
            MedianRatio("service names, dnsmasq"),
            1.0,
            1.5,
        ),
        goal(
            "task names, tepui dns",
            MedianRatio("task names, dnsmasq"),
            1.0,
            1.5,
        ),
        goal(upgrade::UNDISTURBED, Median, 0.0, 0.0),
        goal(upgrade::MASTER_KILLED, Median, 0.0, 0.0),
        goal(upgrade::MARATHON_KILLED, Median, 0.0, 0.0),
        goal(vip::TAKEOVER, Median, 1.0, 0.8),
    ],
    // Consul and HAProxy need about as much as the cluster.
    estimate_memory: |values| 2 * cluster::estimate_memory(values, values.number("endpoints")),
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    let selected = parts::select(&PARTS, measure.values.text("parts"))?;
    parts::run(measure, &selected, async |measure, part| match part {
        // `scale` begins with the same measurement.
        "latency" if selected.contains(&"scale") => Ok(()),
        "latency" => changes::run(measure, false).await,
        "scale" => changes::run(measure, true).await,
        "dns" => dns::run(measure).await,
        "upgrade" => upgrade::run(measure).await,
        _ => vip::run(measure),
    })
    .await
}
