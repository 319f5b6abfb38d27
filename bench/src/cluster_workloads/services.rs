//! `services`: measures `tepui-marathon` from the request that creates apps until the last instance
//! is running.

use super::{
    client::FrameworkClient,
    cluster::{self, BenchCluster, MASTER, MASTERS, TRANSPORT},
    load,
    marathon::{MarathonBenchClient, WAIT_TIMEOUT},
};
use crate::{
    cluster::start_marathon,
    cpu,
    harness::{
        interrupt,
        measurement::Measurement,
        parameters::number,
        result::MetricUnit,
        workload::{ALL_SIZES, GoalStatistic, NO_LIMIT, PerformanceGoal, Workload},
    },
    noop_agent::{AgentProfile, TaskLifetime},
    teams::{TEAM, TEAMS},
};
use anyhow::{Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tepui_scheduler_api::v1;

const TIME_TO_ALL_RUNNING: &str = "all instances run";
const BASELINE_LAUNCH_TIME: &str = "as many bare launches";
const LIST_LATENCY: &str = "all apps with their tasks read";
const UPDATE_LATENCY: &str = "a change answered";
const EVENT_RATE: &str = "events a second";
const FAILOVER_TIME: &str = "death of the leader to the next change";
const APP_MEMORY: &str = "memory an app";
const INSTANCE_MEMORY: &str = "memory an instance";

/// Number of app groups. Each is created with one request.
const GROUPS: u64 = 10;
/// Number of list requests, and of update requests, that are timed.
const REQUESTS: u64 = 100;

pub(super) static WORKLOAD: Workload = Workload {
    name: "services",
    description: "creates apps in ten groups in tepui-marathon, lists and updates them, then kills the \
         leader; agents are no-op; as a baseline, a minimal framework launches the same tasks on \
         an identical cluster",
    parameters: &[
        number("apps", 1_000, GROUPS, 100_000, "apps"),
        number("instances", 10, 1, 1_000, "instances per app"),
        cluster::agents(100),
        TRANSPORT,
        MASTERS,
        MASTER,
        TEAMS,
    ],
    size: Some("apps"),
    sizes: &[],
    repeats: 3,
    goals: &[
        PerformanceGoal {
            metric: TIME_TO_ALL_RUNNING,
            statistic: GoalStatistic::MedianRatio(BASELINE_LAUNCH_TIME),
            must: 2.0,
            aim: 1.2,
            sizes: ALL_SIZES,
        },
        PerformanceGoal {
            metric: FAILOVER_TIME,
            statistic: GoalStatistic::Median,
            must: 1.0,
            aim: 0.3,
            sizes: ALL_SIZES,
        },
        PerformanceGoal {
            metric: UPDATE_LATENCY,
            statistic: GoalStatistic::Median,
            must: NO_LIMIT,
            aim: 0.007,
            sizes: ALL_SIZES,
        },
    ],
    estimate_memory: |values| {
        cluster::estimate_memory(values, values.number("apps") * values.number("instances"))
    },
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    for _ in 0..measure.repeats {
        let task = measure_marathon(measure).await?;
        if interrupt::is_requested() {
            break;
        }
        measure_baseline(measure, &task).await?;
        if !measure.finish_step() {
            break;
        }
    }
    measure.mark_as_baseline(BASELINE_LAUNCH_TIME);
    Ok(())
}

/// Measures the baseline: a minimal framework launches the same number of identical tasks at full
/// speed.
async fn measure_baseline(measure: &mut Measurement, task: &v1::TaskInfo) -> Result<()> {
    let cluster = BenchCluster::start(measure, |_| {
        AgentProfile::with_task_lifetime(TaskLifetime::Unlimited)
    })
    .await?;
    let transport = measure.values.text("transport");
    let client = FrameworkClient::subscribe(&cluster.context, transport, "bare", "*").await?;
    let agents = measure.number("agents");
    let tasks = measure.number("apps") * measure.number("instances");
    let tasks_per_agent = tasks.div_ceil(agents);
    let start = Instant::now();
    let _client = load::fill_agents(client, agents, tasks_per_agent, task, |it| {
        measure.set_progress(it)
    })
    .await?;
    let elapsed = start
        .elapsed()
        .mul_f64(tasks as f64 / (agents * tasks_per_agent) as f64);
    measure.record_duration(BASELINE_LAUNCH_TIME, elapsed);
    Ok(())
}

/// Measures `tepui-marathon`. Returns one of the tasks that it launched, as a template for the
/// baseline.
async fn measure_marathon(measure: &mut Measurement) -> Result<v1::TaskInfo> {
    let (apps, instances) = (measure.number("apps"), measure.number("instances"));
    let cluster = BenchCluster::start(measure, |_| {
        AgentProfile::with_task_lifetime(TaskLifetime::Unlimited)
    })
    .await?;
    let temp_dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let leader = start_marathon(temp_dir.path(), &cluster.context, &[]).await?;
    let token = cluster.team_token.as_ref().map(|it| &*it.secret);
    let root = token.map_or_else(String::new, |_| format!("/{TEAM}"));
    let (active, idle) = (format!("{root}/g"), format!("{root}/idle"));
    let marathon = MarathonBenchClient::with_token(&leader, token)?;
    marathon.wait_for_leader().await?;
    let follower = start_marathon(temp_dir.path(), &cluster.context, &[]).await?;

    let idle_memory = cpu::private_memory(leader.id())?;
    let events = marathon.subscribe_events().await?;
    let start = Instant::now();
    let (created, event_count) = tokio::join!(
        create_apps(&marathon, &active, apps, instances),
        events.wait_for_running(apps * instances),
    );
    created?;
    let (elapsed, count) = (start.elapsed(), event_count?);
    measure.record_duration(TIME_TO_ALL_RUNNING, elapsed);
    measure.record_sample(
        EVENT_RATE,
        MetricUnit::PerSecond,
        count as f64 / elapsed.as_secs_f64(),
    );
    marathon.wait_for_deployments().await?;
    let loaded_memory = cpu::private_memory(leader.id())?;

    for index in 0..REQUESTS {
        let start = Instant::now();
        marathon
            .request(Method::GET, "/v2/apps?embed=apps.tasks", &Value::Null)
            .await?;
        measure.record_duration(LIST_LATENCY, start.elapsed());
        let app = format!("/v2/apps{active}{}/a{index}", index % GROUPS);
        let start = Instant::now();
        let scale_up = json!({"instances": instances + 1});
        marathon.request(Method::PUT, &app, &scale_up).await?;
        measure.record_duration(UPDATE_LATENCY, start.elapsed());
    }
    marathon.wait_for_deployments().await?;

    let before = cpu::private_memory(leader.id())?;
    create_apps(&marathon, &idle, apps, 0).await?;
    marathon.wait_for_deployments().await?;
    let after = cpu::private_memory(leader.id())?;
    let bytes_per_app = after.saturating_sub(before) as f64 / apps as f64;
    measure.record_sample(APP_MEMORY, MetricUnit::Bytes, bytes_per_app);
    let bytes_per_instance =
        loaded_memory.saturating_sub(idle_memory) as f64 / apps as f64 - bytes_per_app;
    let bytes_per_instance = bytes_per_instance.max(0.0) / instances as f64;
    measure.record_sample(INSTANCE_MEMORY, MetricUnit::Bytes, bytes_per_instance);

    let new_leader = MarathonBenchClient::with_token(&follower, token)?;
    let start = Instant::now();
    drop(leader);
    let scale_down = json!({"instances": instances});
    while new_leader
        .request(Method::PUT, &format!("/v2/apps{active}0/a0"), &scale_down)
        .await
        .is_err()
    {
        ensure!(
            start.elapsed() < WAIT_TIMEOUT,
            "timed out waiting for tepui-marathon to fail over"
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    measure.record_duration(FAILOVER_TIME, start.elapsed());
    // External agents provide no example task.
    Ok(cluster
        .example_task()
        .cloned()
        .unwrap_or_else(load::long_running_task))
}

/// Creates `apps` apps in [`GROUPS`] groups.
async fn create_apps(
    marathon: &MarathonBenchClient,
    prefix: &str,
    apps: u64,
    instances: u64,
) -> Result<()> {
    for group in 0..GROUPS {
        let id = format!("{prefix}{group}");
        let app = |index| {
            json!({"id": format!("{id}/a{index}"), "cmd": "sleep 1000000", "cpus": 0.01, "mem": 1,
                    "instances": instances})
        };
        let members = (group..apps).step_by(GROUPS as usize).map(app);
        let body = json!({"id": id, "apps": members.collect::<Vec<_>>()});
        marathon.request(Method::POST, "/v2/groups", &body).await?;
    }
    Ok(())
}
