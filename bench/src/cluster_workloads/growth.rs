//! `growth`: what a server pays for the usual number of objects, and for ten times as many.

use super::{
    cluster::{self, BenchCluster},
    jobs::ChronosPair,
    marathon::MarathonBenchClient,
    parts,
    wait::wait_for,
};
use crate::{
    cluster::{LocalMasters, start_marathon},
    cpu::{self, CpuStopwatch},
    harness::{
        measurement::{Measurement, time_call},
        parameters::{number, text},
        result::MetricUnit,
        workload::Workload,
    },
    noop_agent::{AgentProfile, TaskLifetime},
    teams::{self, TEAM},
};
use anyhow::{Error, Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use std::{collections::BTreeSet, net::Ipv4Addr, time::Duration};
use tepui_network::{NewNetwork, Table};

const PARTS: [&str; 7] = [
    "services",
    "placement",
    "volumes",
    "runs",
    "teams",
    "tokens",
    "hosts",
];
const GROUPS: u64 = 50;
const PLACED_INSTANCES: u64 = 10_000;
/// Below the limit for one owner.
const TOKENS_PER_TEAM: u64 = 100;

pub(super) static WORKLOAD: Workload = Workload {
    name: "growth",
    description: "a server's CPU time and memory for the usual number of objects, and for ten times \
         as many",
    parameters: &[
        text(
            "parts",
            "comma-separated: services, placement, volumes, runs, teams, tokens, hosts (default all)",
        ),
        number("masters", 1, 1, 5, "masters under the service scheduler"),
    ],
    size: None,
    sizes: &[],
    repeats: 3,
    goals: &[],
    estimate_memory: |_| 2 << 30,
    run: |measure| cluster::block_on(run(measure)),
};

struct Cost {
    cpu: Duration,
    bytes: u64,
}

impl Cost {
    async fn of(pid: u32, work: impl Future<Output = Result<()>>) -> Result<Cost> {
        let (before, cpu) = (cpu::private_memory(pid)?, CpuStopwatch::start(pid)?);
        work.await?;
        Ok(Cost {
            cpu: cpu.elapsed()?,
            bytes: cpu::private_memory(pid)?.saturating_sub(before),
        })
    }
}

async fn run(measure: &mut Measurement) -> Result<()> {
    let selected = parts::select(&PARTS, measure.values.text("parts"))?;
    parts::run(measure, &selected, async |measure, part| {
        let usual = if matches!(part, "services" | "placement" | "runs") {
            1_000
        } else {
            100
        };
        for count in [usual, 10 * usual].repeat(measure.repeats as usize) {
            let cost = match part {
                "services" => deploy(measure, 1, (0..count).map(|it| app(it, 0)).collect()).await,
                "placement" => deploy(measure, count, vec![app(0, PLACED_INSTANCES)]).await,
                "volumes" => {
                    deploy(
                        measure,
                        count / 10,
                        (0..count).map(app_with_volume).collect(),
                    )
                    .await
                }
                "runs" => queue_runs(count).await,
                "teams" => change_teams((0..count).map(create_team)).await,
                "tokens" => {
                    let teams = (0..count / TOKENS_PER_TEAM).map(create_team);
                    change_teams(teams.chain((0..count).map(create_token))).await
                }
                _ => add_host(count),
            }?;
            measure.record_duration(&format!("{part}, {count}: CPU"), cost.cpu);
            measure.record_sample(
                &format!("{part}, {count}: memory"),
                MetricUnit::Bytes,
                cost.bytes as f64,
            );
            ensure!(measure.finish_step(), "interrupted");
        }
        Ok(())
    })
    .await
}

fn app(index: u64, instances: u64) -> Value {
    json!({"id": format!("/g{}/a{index}", index % GROUPS), "cmd": "sleep 1000000", "cpus": 0.1,
           "mem": 32, "instances": instances, "portDefinitions": []})
}

fn app_with_volume(index: u64) -> Value {
    let mut app = app(index, 1);
    // An operation's cost grows with its agent's volumes, so both sizes put ten on each agent.
    app["cpus"] = json!(2.4);
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 1}});
    app["container"] = json!({"type": "MESOS", "volumes": [volume]});
    app
}

/// Posts the apps one at a time, and returns the scheduler's cost until all run.
async fn deploy(measure: &mut Measurement, agents: u64, apps: Vec<Value>) -> Result<Cost> {
    let profile = AgentProfile::with_task_lifetime(TaskLifetime::Unlimited);
    let cluster = BenchCluster::start_sized(measure, agents, profile).await?;
    let dir = tempfile::tempdir()?;
    let flags = [
        "--mesos_role=services",
        "--mesos_authentication_principal=services",
    ];
    let scheduler = start_marathon(dir.path(), &cluster.context, &flags).await?;
    let client = MarathonBenchClient::for_process(&scheduler)?;
    client.wait_for_leader().await?;
    let instances: u64 = apps.iter().filter_map(|it| it["instances"].as_u64()).sum();
    Cost::of(scheduler.id(), async {
        for app in &apps {
            client.request(Method::POST, "/v2/apps", app).await?;
        }
        wait_for("all instances to run", async || {
            Ok(cluster.started_tasks() >= instances)
        })
        .await?;
        client.wait_for_deployments().await
    })
    .await
}

/// Returns the scheduler's cost for jobs that are due at once, in a cluster without agents.
async fn queue_runs(count: u64) -> Result<Cost> {
    let dir = tempfile::tempdir()?;
    let masters = LocalMasters::start(dir.path(), 1).await?;
    let schedulers = ChronosPair::start(&cluster::local_context(masters.addresses())).await?;
    let client = schedulers.leader();
    Cost::of(schedulers.processes[0].id(), async {
        for index in 0..count {
            client
                .post(json!({"name": format!("j{index}"), "command": "true"}))
                .await?;
        }
        super::arrays::await_status(&client, &format!("j{}", count - 1), "waiting")
            .await
            .map(drop)
    })
    .await
}

fn create_team(index: u64) -> Value {
    json!({"create_team": {"name": format!("{TEAM}{index}")}})
}

fn create_token(index: u64) -> Value {
    let team = format!("{TEAM}{}", index / TOKENS_PER_TEAM);
    let (name, scope) = (
        format!("{team}/t{index}"),
        json!({"teams": {team: "deployer"}}),
    );
    json!({"create_token": {"name": name, "scope": scope, "seconds": 86_400}})
}

/// Makes the changes one at a time, and returns the master's cost.
async fn change_teams(changes: impl Iterator<Item = Value>) -> Result<Cost> {
    let dir = tempfile::tempdir()?;
    let masters = LocalMasters::start_with(dir.path(), 1, teams::master_flags(dir.path())?).await?;
    let mut context = cluster::local_context(masters.addresses());
    teams::enable(&mut context).await?;
    let api = context.api()?;
    Cost::of(masters.id(0).expect("it was not killed"), async {
        for change in changes {
            api.request("POST", "/tepui/v1/teams/update", &[], &change)
                .await?;
        }
        Ok(())
    })
    .await
}

/// Returns the time to add the last host to a network's table, and the table's stored size. No
/// cluster runs, because all agents on loopback count as one host.
fn add_host(count: u64) -> Result<Cost> {
    let hosts = |count| {
        BTreeSet::from_iter((0..count).map(|it| Ipv4Addr::from_bits(0xac10_0001 + it as u32)))
    };
    let network = NewNetwork {
        name: "growth".to_owned(),
        subnet: "10.0.0.0/8".to_owned(),
        host_prefix: None,
        mtu: None,
        port: None,
    };
    let mut before = Table::default();
    before.create(&network, &[]).map_err(Error::msg)?;
    before.set_hosts(&hosts(count - 1));
    let (cost, (_, stored)) = time_call(|| {
        let mut table = before.clone();
        table.set_hosts(&hosts(count));
        (table.delta_from(&before), serde_json::to_vec(&table))
    });
    Ok(Cost {
        cpu: cost.time,
        bytes: stored?.len() as u64,
    })
}
