//! `leader-failover`: how the time to recover from a killed leader grows with the cluster, and the
//! leader's memory for an idle agent. Every agent has its own connection to every master.

use super::cluster::block_on;
use crate::{
    failover::{ClusterSpec, FailoverCluster},
    harness::{
        measurement::Measurement,
        parameters::number,
        result::MetricUnit,
        workload::{GoalStatistic, NO_LIMIT, PerformanceGoal, Workload, goal},
    },
};
use anyhow::{Result, ensure};

const SMALL_FIRST_OFFER: &str = "first offer, small cluster";
const DISCONNECTED: &str = "framework disconnected";
const SUBSCRIBED: &str = "framework subscribed";
const FIRST_OFFER: &str = "first offer";
/// These leave out the time that the kernel takes to close the killed leader's first connection.
const SMALL_RECOVERY: &str = "disconnected to first offer, small cluster";
const RECOVERY: &str = "disconnected to first offer";
const ALL_ATTACHED: &str = "all agents attached";
const AGENT_MEMORY: &str = "leader memory per idle agent";

pub(super) static WORKLOAD: Workload = Workload {
    name: "leader-failover",
    description: "kills the leading master and times the first offer and the re-registration of all \
         agents, each on its own connection, against a small cluster",
    parameters: &[
        number("agents", 5_000, 1, 200_000, "agents"),
        number("small", 1_000, 1, 200_000, "agents of the small cluster"),
        number("tasks_per_agent", 10, 0, 200, "running tasks per agent"),
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 9,
    goals: &[
        goal(
            FIRST_OFFER,
            GoalStatistic::MedianRatio(SMALL_FIRST_OFFER),
            NO_LIMIT,
            1.5,
        ),
        goal(
            RECOVERY,
            GoalStatistic::MedianRatio(SMALL_RECOVERY),
            NO_LIMIT,
            3.0,
        ),
        PerformanceGoal {
            sizes: (0, 5_000),
            ..goal(ALL_ATTACHED, GoalStatistic::Median, NO_LIMIT, 1.0)
        },
        goal(AGENT_MEMORY, GoalStatistic::Median, NO_LIMIT, 6_000.0),
    ],
    estimate_memory: |values| {
        let agents = values.number("agents").max(values.number("small"));
        (200 << 20) + agents * (100_000 + values.number("tasks_per_agent") * 8_000)
    },
    run: |measure| block_on(run(measure)),
};

fn cluster_spec(agents: u64, tasks_per_agent: u64) -> ClusterSpec {
    ClusterSpec {
        masters: 3,
        agents: agents as usize,
        agents_per_connection: 1,
        tasks_per_agent: tasks_per_agent as usize,
    }
}

/// Fails if this host does not allow a connection for each of so many agents.
pub(crate) fn check_host(agents: u64) -> Result<()> {
    cluster_spec(agents, 0).check_open_file_limit()
}

async fn run(measure: &mut Measurement) -> Result<()> {
    let [large, small] = ["agents", "small"]
        .map(|size| cluster_spec(measure.number(size), measure.number("tasks_per_agent")));
    ensure!(
        small.agents < large.agents,
        "small ({}) must be less than agents ({}); lower it with `-p small=`",
        small.agents,
        large.agents
    );
    large.check_open_file_limit()?;
    measure.begin_phase("failovers", 2 * measure.repeats);

    let mut cluster = FailoverCluster::start(small).await?;
    cluster.register_agents().await?;
    cluster.launch_tasks().await?;
    for _ in 0..measure.repeats {
        let times = cluster.fail_over(false).await?;
        measure.record_duration(SMALL_FIRST_OFFER, times.first_offer);
        measure.record_duration(
            SMALL_RECOVERY,
            times.first_offer.saturating_sub(times.disconnected),
        );
        if !measure.finish_step() {
            return Ok(());
        }
    }
    drop(cluster);

    let mut cluster = FailoverCluster::start(large).await?;
    let empty_memory = cluster.leader_memory()?;
    cluster.register_agents().await?;
    let idle_memory = cluster.stable_leader_memory().await?;
    let per_agent = idle_memory.saturating_sub(empty_memory) as f64 / large.agents as f64;
    measure.record_sample(AGENT_MEMORY, MetricUnit::Bytes, per_agent);
    cluster.launch_tasks().await?;
    for _ in 0..measure.repeats {
        let times = cluster.fail_over(false).await?;
        measure.record_duration(DISCONNECTED, times.disconnected);
        measure.record_duration(SUBSCRIBED, times.subscribed);
        measure.record_duration(FIRST_OFFER, times.first_offer);
        measure.record_duration(
            RECOVERY,
            times.first_offer.saturating_sub(times.disconnected),
        );
        measure.record_duration(ALL_ATTACHED, times.all_attached);
        if !measure.finish_step() {
            break;
        }
    }
    Ok(())
}
