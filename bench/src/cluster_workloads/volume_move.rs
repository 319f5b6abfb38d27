//! `volume-move`: how long `tepui volume move` keeps a PostgreSQL from taking writes, against a stop,
//! a local copy and a start by hand.

use super::{
    cluster,
    marathon::MarathonBenchClient,
    postgres::{self, Postgres, Writer},
    wait::wait_for,
};
use crate::{
    cluster::{LocalMasters, binary_path, start_agent, start_marathon},
    harness::{
        measurement::Measurement,
        parameters::{WorkloadParameter, number, text},
        result::MetricUnit,
        workload::{GoalStatistic, NO_LIMIT, Workload, goal},
    },
};
use anyhow::{Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};
use tepui_test_support::ports::free_port;

const MOVE: &str = "unavailable in a move";
const COPY: &str = "unavailable in a stop, copy and start";
const RESTART: &str = "unavailable in a stop and start";
const WHOLE_MOVE: &str = "whole move";

const SERVICE: &str = "/bench/db";
const AGENT_FLAGS: [&str; 2] = [
    "--resources=cpus:4;mem:16384;disk:1000000;ports:[31000-32000]",
    "--containerizers=process",
];
/// What one unit of pgbench's scale has.
const MEGABYTES_PER_SCALE: u64 = 15;
const ACCOUNTS_PER_SCALE: u64 = 100_000;
/// The writes before and after each interruption.
const SURROUNDING_WRITES: usize = 20;

const PARAMETERS: &[WorkloadParameter] = &[
    number("megabytes", 1024, 15, 20_000, "size of the database"),
    text(
        "postgres_dir",
        "directory of PostgreSQL's programs (default: that of initdb in PATH)",
    ),
];

pub(super) static WORKLOAD: Workload = Workload {
    name: "volume-move",
    description: "how long a PostgreSQL under light writes is unavailable in `tepui volume move`, \
        against a stop, `cp -a`, `sync` and a start",
    parameters: PARAMETERS,
    size: Some("megabytes"),
    sizes: &[],
    repeats: 3,
    goals: &[goal(
        MOVE,
        GoalStatistic::MedianRatio(COPY),
        NO_LIMIT,
        NO_LIMIT,
    )],
    estimate_memory: |_| 1 << 30,
    run: |measure| cluster::block_on(run(measure)),
};

async fn run(measure: &mut Measurement) -> Result<()> {
    let server = Postgres::find(measure.values.text("postgres_dir"), free_port()?)?;
    let temporary = tempfile::Builder::new().prefix("tepui-bench-").tempdir()?;
    let dir = temporary.path();
    fs::set_permissions(dir, fs::Permissions::from_mode(0o755))?;
    let masters = LocalMasters::start(dir, 1).await?;
    let (master, mut agents) = (masters.addresses()[0], Vec::new());
    for own in ["first", "second"].map(|name| dir.join(name)) {
        fs::create_dir(&own)?;
        agents.push(start_agent(&own, master, &AGENT_FLAGS).await?);
    }
    let marathon = start_marathon(dir, &cluster::local_context(masters.addresses()), &[]).await?;
    let client = MarathonBenchClient::for_process(&marathon)?;
    client.wait_for_leader().await?;
    let mut move_volume = Command::new(binary_path("tepui")?);
    move_volume.arg(format!("--master={master}"));
    move_volume.args(["--yes", "volume", "move", SERVICE]);

    let definition = service(&server, measure.number("megabytes"));
    client
        .request(Method::POST, "/v2/apps?relaxed=true", &definition)
        .await?;
    let measured = async {
        client.wait_for_deployments().await?;
        compare(measure, &server, &mut move_volume, &dir.join("by-hand")).await
    };
    let measured = measured.await;
    // The task would outlive its agent.
    let path = format!("/v2/apps{SERVICE}?force=true");
    client.request(Method::DELETE, &path, &Value::Null).await?;
    measured.and(client.wait_for_deployments().await)
}

fn service(server: &Postgres, megabytes: u64) -> Value {
    let command = format!(
        r#"[ -d data/pg ] || "$BIN/initdb" -U postgres data/pg; exec "$BIN/postgres" -D data/pg {}"#,
        server.options()
    );
    let size = 2 * megabytes + 1024;
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": size}});
    json!({
        "id": SERVICE, "cmd": command, "cpus": 1, "mem": 4096, "user": postgres::server_user(),
        "env": {"BIN": server.programs}, "taskKillGracePeriodSeconds": 60,
        "container": {"type": "MESOS", "volumes": [volume]},
    })
}

/// Fills the service's database, and alternates between it and a copy that runs without Tepui.
async fn compare(
    measure: &mut Measurement,
    service: &Postgres,
    move_volume: &mut Command,
    dir: &Path,
) -> Result<()> {
    wait_for("PostgreSQL", async || service.query("select").map(|_| true)).await?;
    let scale = measure.number("megabytes") / MEGABYTES_PER_SCALE;
    postgres::run(
        service
            .command("pgbench")
            .args(["-iqs", &scale.to_string()]),
    )?;
    let size = service.query("select pg_size_pretty(pg_database_size('postgres'))")?;
    measure.add_note(format!("the database has {}", size.trim()));
    let by_hand = Postgres {
        port: free_port()?,
        ..service.clone()
    };
    let (mut data, mut spare) = (dir.join("first"), dir.join("second"));
    Postgres::create_dir(dir)?;
    postgres::run(
        service
            .command("pg_basebackup")
            .args(["-c", "fast", "-D"])
            .arg(&data),
    )?;
    by_hand.start(&data)?;

    let accounts = scale * ACCOUNTS_PER_SCALE;
    measure.begin_phase(MOVE, measure.repeats);
    let measured = async {
        for _ in 0..measure.repeats {
            let moved =
                interrupt(service, accounts, || postgres::run(move_volume).map(drop)).await?;
            let restart = || by_hand.stop(&data).and_then(|()| by_hand.start(&data));
            let restarted = interrupt(&by_hand, accounts, restart).await?;
            let copy = || {
                by_hand.stop(&data)?;
                postgres::run(
                    Command::new("cp")
                        .args(["-a", "--reflink=never"])
                        .args([&data, &spare]),
                )?;
                postgres::run(Command::new("sync").arg("-f").arg(&spare))?;
                std::mem::swap(&mut data, &mut spare);
                by_hand.start(&data)
            };
            let copied = interrupt(&by_hand, accounts, copy).await?;
            fs::remove_dir_all(&spare)?;
            measure.record_duration(MOVE, moved.unavailable);
            measure.record_duration(COPY, copied.unavailable);
            measure.record_duration(RESTART, restarted.unavailable);
            measure.record_duration(WHOLE_MOVE, moved.total);
            measure.record_sample("writes checked", MetricUnit::Count, moved.writes as f64);
            if !measure.finish_step() {
                break;
            }
        }
        anyhow::Ok(())
    };
    let measured = measured.await;
    measure.mark_as_baseline(COPY);
    measure.mark_as_baseline(RESTART);
    measured.and(by_hand.stop(&data))
}

struct Interruption {
    /// The longest time without an acknowledged write.
    unavailable: Duration,
    /// How long the action took.
    total: Duration,
    writes: usize,
}

/// Runs `action` while a client writes. Fails if an acknowledged write is missing afterwards.
async fn interrupt(
    server: &Postgres,
    accounts: u64,
    action: impl FnOnce() -> Result<()>,
) -> Result<Interruption> {
    // The previous measurement's unwritten data must not count toward this one.
    server.query("checkpoint")?;
    rustix::fs::sync();
    let writer = Writer::start(server, accounts)?;
    let more_writes = async || {
        let wanted = writer.count() + SURROUNDING_WRITES;
        wait_for("writes", async || Ok(writer.count() >= wanted)).await
    };
    more_writes().await?;
    let started = Instant::now();
    action()?;
    let total = started.elapsed();
    more_writes().await?;
    let writes = writer.count();
    let (unavailable, lost) = writer.finish(server)?;
    ensure!(lost == 0, "{lost} of {writes} acknowledged writes are lost");
    Ok(Interruption {
        unavailable,
        total,
        writes,
    })
}
