//! `full-cluster`: the largest cluster with all of its parts, and what its users notice.

use super::{
    arrays::await_status,
    cluster::{self, BenchCluster, MASTERS},
    discovery::{DnsServer, resolve},
    jobs::{ChronosBenchClient, ChronosPair},
    load::{MAX_PENDING_TASKS, agent_index},
    marathon::MarathonBenchClient,
    readers::measure_first_pages,
    wait::wait_for,
};
use crate::{
    cluster::{ServerProcess, start_marathon},
    cpu,
    harness::{
        measurement::Measurement,
        parameters::number,
        result::MetricUnit,
        workload::{GoalStatistic::Median, Workload, goal},
    },
    http_client::{fetch_metrics, find_leader, send_request},
    noop_agent::{AgentProfile, TaskLifetime},
    teams::{TEAM, TEAMS},
};
use anyhow::{Context as _, Result, bail, ensure};
use reqwest::Method;
use serde_json::json;
use std::{
    collections::VecDeque,
    net::SocketAddr,
    time::{Duration, Instant},
};
use tepui_cli_connection::Context;
use tepui_scheduler_api::{Event, Session, call, task, v1};
use tokio::task::JoinSet;

const JOB_START: &str = "a new job runs";
const JOB_OFFERS: &str = "offers for a new job";
const OVERVIEW: &str = "the console's overview";
const METRICS: &str = "the leader's metrics";
const SERVICE_START: &str = "a new service resolves";
const REATTACHED: &str = "killed leader to all agents attached";
const JOB_AFTER_FAILOVER: &str = "killed leader to a new job running";
const LOST_LEASES: &str = "leases that a scheduler lost";
const MASTER_MEMORY: &str = "memory of the largest master";
const DNS_MEMORY: &str = "memory of the DNS server";

/// Longer than `--min_revive_offers_interval`, so that each job meets an idle scheduler.
const PAUSE_BETWEEN_JOBS: Duration = Duration::from_secs(6);

pub(super) static WORKLOAD: Workload = Workload {
    name: "full-cluster",
    description: "teams, both schedulers, DNS and several frameworks that fill no-op agents with \
         tasks; then starts jobs and a service, opens the console's lists, and kills the leader",
    parameters: &[
        cluster::agents(100_000),
        number("tasks_per_agent", 10, 1, 20, "running tasks per agent"),
        number("frameworks", 4, 1, 100, "frameworks that own those tasks"),
        number(TEAMS.name, 1, 1, 1, "teams are always on"),
        MASTERS,
    ],
    size: Some("agents"),
    sizes: &[],
    repeats: 5,
    goals: &[
        goal(JOB_START, Median, 1.0, 1.0),
        goal(JOB_OFFERS, Median, 200.0, 200.0),
    ],
    estimate_memory: |values| {
        let tasks = values.number("agents") * values.number("tasks_per_agent");
        cluster::estimate_memory(values, tasks)
    },
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    ensure!(
        measure.number("masters") >= 3,
        "masters: a failover needs at least 3"
    );
    let dir = tempfile::tempdir()?;
    let profile = AgentProfile::with_task_lifetime(TaskLifetime::Unlimited);
    let agents = measure.number("agents");
    let mut cluster = BenchCluster::start_sized(measure, agents, profile).await?;
    let token = cluster.team_token.clone().context("teams are off")?.secret;
    let chronos = ChronosPair::start_with_token(&cluster.context, Some(&token)).await?;
    let marathon = start_marathon(dir.path(), &cluster.context, &[]).await?;
    let dns = DnsServer::start(dir.path(), &cluster.context).await?;
    let mut frameworks = fill_cluster(measure, &cluster).await?;

    let jobs = chronos.leader();
    let leader = cluster.addresses[find_leader(&cluster.addresses).await?];
    measure.begin_phase(JOB_START, measure.repeats);
    for round in 0..measure.repeats {
        tokio::time::sleep(PAUSE_BETWEEN_JOBS).await;
        let offers_before = master_metric(leader, "master/offers_made").await?;
        let start = Instant::now();
        start_job(&jobs, &format!("job-{round}")).await?;
        measure.record_duration(JOB_START, start.elapsed());
        let start = Instant::now();
        let offers = master_metric(leader, "master/offers_made").await? - offers_before;
        measure.record_duration(METRICS, start.elapsed());
        measure.record_sample(JOB_OFFERS, MetricUnit::Count, offers);
        measure_first_pages(measure, leader).await?;
        let start = Instant::now();
        let (status, body) = send_request(leader, "GET", "/tepui/v1/overview", "").await?;
        ensure!(status == 200, "the overview returned {status}: {body}");
        measure.record_duration(OVERVIEW, start.elapsed());
        if !measure.finish_step() {
            return Ok(());
        }
    }
    let services = MarathonBenchClient::with_token(&marathon, Some(&token))?;
    let start = Instant::now();
    start_service(&services, &dns, "before").await?;
    measure.record_duration(SERVICE_START, start.elapsed());
    cluster.measure_memory(measure, MASTER_MEMORY)?;
    let dns_memory = cpu::private_memory(dns.process.id())?;
    measure.record_sample(DNS_MEMORY, MetricUnit::Bytes, dns_memory as f64);

    let tasks = master_metric(leader, "master/tasks_running").await?;
    let attachments = cluster.attachments();
    let survivors = cluster.kill_leader().await?;
    let killed_at = Instant::now();
    wait_for("all agents to attach", async || {
        Ok(cluster.attachments() >= attachments + agents)
    })
    .await?;
    measure.record_duration(REATTACHED, killed_at.elapsed());
    start_job(&jobs, "after").await?;
    measure.record_duration(JOB_AFTER_FAILOVER, killed_at.elapsed());
    start_service(&services, &dns, "after").await?;
    let leader = survivors[find_leader(&survivors).await?];
    let running = master_metric(leader, "master/tasks_running").await?;
    let expected = tasks + 2.0;
    ensure!(running == expected, "{running} tasks run, not {expected}");
    if let Some(ended) = frameworks.try_join_next() {
        return ended?;
    }
    let schedulers = chronos.processes.iter().chain([&marathon]);
    let lost = schedulers.map(lost_leases).max().unwrap_or_default();
    measure.record_sample(LOST_LEASES, MetricUnit::Count, lost as f64);
    Ok(())
}

fn lost_leases(scheduler: &ServerProcess) -> usize {
    scheduler.output().matches("lost leadership").count()
}

async fn master_metric(master: SocketAddr, name: &str) -> Result<f64> {
    let value = fetch_metrics(master).await?.get(name).copied();
    value.with_context(|| format!("the master has no metric {name}"))
}

async fn start_job(client: &ChronosBenchClient, name: &str) -> Result<()> {
    let name = format!("{TEAM}.{name}");
    let job = json!({"name": name, "command": "sleep 1000000", "cpus": 1, "mem": 32, "disk": 1});
    // The scheduler may be recovering from a failover.
    wait_for(&name, async || {
        client.post(job.clone()).await.map(|()| true)
    })
    .await?;
    await_status(client, &name, "running").await.map(drop)
}

async fn start_service(client: &MarathonBenchClient, dns: &DnsServer, name: &str) -> Result<()> {
    let app = json!({"cmd": "sleep 1000000", "cpus": 1, "mem": 32});
    let path = format!("/v2/apps/{TEAM}/{name}");
    wait_for(&path, async || {
        client.request(Method::PUT, &path, &app).await.map(|_| true)
    })
    .await?;
    wait_for("the service's name", async || {
        let addresses = resolve(dns.process.address, &format!("{name}.{TEAM}")).await?;
        Ok(!addresses.is_empty())
    })
    .await
}

/// Lets each framework fill its part of the agents. Each of the returned tasks ends with an error when
/// its framework loses a task.
async fn fill_cluster(
    measure: &mut Measurement,
    cluster: &BenchCluster,
) -> Result<JoinSet<Result<()>>> {
    let [agents, tasks_per_agent, count] =
        ["agents", "tasks_per_agent", "frameworks"].map(|name| measure.number(name));
    let mut masters = cluster.context.clone();
    masters.credentials.clone_from(&cluster.team_token);
    let mut frameworks = JoinSet::new();
    measure.begin_phase("launching tasks", agents * tasks_per_agent);
    for number in 0..count {
        let own_agents = agents * number / count..agents * (number + 1) / count;
        let target = own_agents.end * tasks_per_agent;
        frameworks.spawn(run_framework(masters.clone(), own_agents, tasks_per_agent));
        while cluster.started_tasks() < target {
            let before = cluster.started_tasks();
            measure.set_progress(before);
            tokio::select! {
                Some(ended) = frameworks.join_next() => ended??,
                progress = wait_for("launches", async || Ok(cluster.started_tasks() > before)) => {
                    progress?;
                }
            }
        }
    }
    Ok(frameworks)
}

async fn run_framework(
    masters: Context,
    agents: std::ops::Range<u64>,
    tasks_per_agent: u64,
) -> Result<()> {
    let mut info = task::framework("nobody", format!("filler-{}", agents.start));
    info.roles = vec![TEAM.to_owned()];
    info.failover_timeout = Some(3600.0);
    info.capabilities = vec![v1::framework_info::Capability {
        r#type: Some(v1::framework_info::capability::Type::MultiRole as i32),
    }];
    let Session { driver, mut events } = Session::start(masters.scheduler_options(info))?;
    let never_again = Some(v1::Filters {
        refuse_seconds: Some(1e6),
    });
    let target = (agents.end - agents.start) * tasks_per_agent;
    let (mut launched, mut running, mut offers) = (0, 0, VecDeque::<v1::Offer>::new());
    loop {
        while launched < running + MAX_PENDING_TASKS
            && let Some(offer) = offers.pop_front()
        {
            let tasks = (launched..launched + tasks_per_agent).map(|number| {
                let command = task::shell("sleep 1000000");
                task::task(format!("filler-{number}"), &offer, 1.0, 32.0, command)
            });
            let launch = call::launch(tasks.collect());
            let accept = call::accept(vec![offer.id.clone()], vec![launch], never_again);
            driver.call(accept).await?;
            launched += tasks_per_agent;
            if launched == target {
                driver.call(call::suppress(Vec::new())).await?;
            }
        }
        match events.next().await.context("the session ended")?? {
            Event::Offers(new) => {
                let (own, others): (Vec<_>, Vec<_>) = new.into_iter().partition(|offer| {
                    launched < target
                        && agent_index(offer).is_some_and(|index| agents.contains(&index))
                });
                offers.extend(own);
                let others = Vec::from_iter(others.into_iter().map(|offer| offer.id));
                if !others.is_empty() {
                    driver.call(call::decline(others, never_again)).await?;
                }
            }
            Event::Rescind(id) => offers.retain(|offer| offer.id != id),
            Event::Update(status) if status.state() == v1::TaskState::TaskRunning => running += 1,
            Event::Update(status) => {
                let (state, message) = (status.state().as_str_name(), status.message());
                bail!("a task of a framework is {state}: {message}");
            }
            _ => {}
        }
    }
}
