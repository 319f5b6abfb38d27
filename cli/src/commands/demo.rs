//! The first workload of `tepui local --demo`: a framework that uses the public scheduler API to
//! count the primes below a limit, one task per shard.
//!
//! The total is verified, so success proves that every shard ran and that its output could be read
//! from the sandbox.

use crate::{
    Context,
    output::{self, try_println},
    sandbox::{AgentLocation, LogDestination, LogStream, StartPosition, TaskLogReader},
};
use anyhow::{Context as _, Result, bail};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use serde_json::json;
use std::{
    collections::BTreeMap,
    process::ExitCode,
    time::{Duration, Instant},
};
use tepui_operator_api::text;
use tepui_scheduler_api::{Event, Session, task, v1};

/// Exclusive upper limit of the numbers to test.
const PRIME_LIMIT: u32 = 24_000;
/// Number of primes below [`PRIME_LIMIT`].
const EXPECTED_PRIMES: u32 = 2_668;
/// Number of tasks that share the work.
const SHARD_COUNT: u32 = 12;
/// CPUs per task.
const CPUS: f64 = 0.5;
const MEM_MB: f64 = 64.0;
/// Timeout for the whole workload.
const WORKLOAD_TIMEOUT: Duration = Duration::from_secs(180);

/// One task of the workload.
#[derive(Debug, Default)]
struct Shard {
    command: String,
    agent: String,
    address: String,
    launched_at: Option<Instant>,
    seconds: f64,
    state: Option<v1::TaskState>,
    message: String,
    count: Option<u32>,
    in_docker: bool,
}

fn create_shards() -> BTreeMap<String, Shard> {
    let shard_size = PRIME_LIMIT / SHARD_COUNT;
    (0..SHARD_COUNT)
        .map(|index| {
            let (low, high) = ((index * shard_size).max(2), (index + 1) * shard_size);
            // Use only portable shell arithmetic: the command runs under busybox in a container, or
            // under any `sh` as a process.
            let command = format!(
                "n={low}; c=0; while [ $n -lt {high} ]; do d=2; p=1; \
                 while [ $((d*d)) -le $n ]; do [ $((n%d)) -eq 0 ] && {{ p=0; break; }}; \
                 d=$((d+1)); done; c=$((c+p)); n=$((n+1)); done; echo $c"
            );
            let shard = Shard {
                command,
                ..Shard::default()
            };
            (format!("primes-{index:02}"), shard)
        })
        .collect()
}

/// Runs the workload and prints each task's agent and result. If `image` is set, every other task
/// runs in a Docker container.
pub(crate) async fn run(context: &Context, image: Option<&str>) -> Result<ExitCode> {
    try_println!(
        "==> counting primes below {PRIME_LIMIT} in {SHARD_COUNT} tasks{}",
        match image {
            Some(image) => format!(", half of them in containers (image {image})"),
            None => String::new(),
        }
    );
    let mut shards = create_shards();
    let options = context.scheduler_options(task::framework("", "demo"));
    let Session { driver, mut events } = Session::start(options)?;
    let progress = ProgressBar::new(SHARD_COUNT.into());
    progress.set_style(ProgressStyle::with_template(
        "    {bar:30} {pos}/{len} {msg}",
    )?);
    progress.set_draw_target(ProgressDrawTarget::stderr());
    progress.tick();

    let started = Instant::now();
    let mut framework_id = String::new();
    while shards.values().any(|shard| !shard.is_terminal()) {
        let remaining = WORKLOAD_TIMEOUT.saturating_sub(started.elapsed());
        let event = tokio::time::timeout(remaining, events.next())
            .await
            .context("the demo workload timed out")?
            .context("the scheduler session ended unexpectedly")??;
        match event {
            Event::Subscribed {
                framework_id: id, ..
            } => framework_id = id.value,
            Event::Offers(offers) => {
                for offer in offers {
                    let tasks = tasks_for_offer(&offer, &mut shards, image);
                    if tasks.is_empty() {
                        driver
                            .decline(offer.id, Some(Duration::from_secs(1)))
                            .await?;
                    } else {
                        driver.launch(&offer, tasks, None).await?;
                    }
                }
            }
            Event::Update(status) => {
                let Some(shard) = shards.get_mut(&status.task_id.value) else {
                    continue;
                };
                progress.set_message(format!("{} {:?}", status.task_id.value, status.state()));
                if task::is_terminal(status.state()) {
                    let launched = shard.launched_at.unwrap_or(started);
                    shard.seconds = launched.elapsed().as_secs_f64();
                    shard.state = Some(status.state());
                    shard.message = status.message.clone().unwrap_or_default();
                    progress.inc(1);
                }
            }
            _ => {}
        }
    }
    progress.finish_and_clear();

    let api = context.api()?;
    for (id, shard) in &mut shards {
        let task_row = json!({ "id": id, "framework": framework_id, "state": "finished" });
        let location = AgentLocation {
            agent: shard.agent.clone(),
            address: shard.address.clone(),
            is_absent: false,
        };
        let stdout = TaskLogReader::for_task_at(&api, location, &task_row);
        let mut text = LogDestination::Memory(Vec::new());
        let copied = stdout
            .copy(LogStream::Stdout, StartPosition::Start, true, &mut text)
            .await;
        if let (Ok(_), LogDestination::Memory(text)) = (copied, text) {
            shard.count = String::from_utf8_lossy(&text).trim().parse().ok();
        }
    }
    driver.teardown().await?;
    print_results(context, &shards);
    let sum: u32 = shards.values().filter_map(|shard| shard.count).sum();
    let seconds = started.elapsed().as_secs_f64();
    if sum != EXPECTED_PRIMES {
        bail!("the tasks counted {sum} primes below {PRIME_LIMIT}, expected {EXPECTED_PRIMES}");
    }
    try_println!("==> found {sum} primes, as expected, in {seconds:.1} s");
    Ok(ExitCode::SUCCESS)
}

impl Shard {
    fn is_terminal(&self) -> bool {
        self.state.is_some()
    }
}

/// Builds tasks for as many pending shards as fit in the offer, but at most four, so that the
/// workload spreads across the agents.
fn tasks_for_offer(
    offer: &v1::Offer,
    shards: &mut BTreeMap<String, Shard>,
    image: Option<&str>,
) -> Vec<v1::TaskInfo> {
    let capacity = |name, per_task| (task::amount(&offer.resources, name) / per_task) as usize;
    let max_tasks = capacity("cpus", CPUS).min(capacity("mem", MEM_MB)).min(4);
    let pending = shards
        .iter_mut()
        .enumerate()
        .filter(|(_, (_, shard))| shard.launched_at.is_none());
    let mut tasks = Vec::new();
    for (index, (id, shard)) in pending.take(max_tasks) {
        let mut task = task::task(id, offer, CPUS, MEM_MB, task::shell(&shard.command));
        if let Some(image) = image.filter(|_| index % 2 == 0) {
            task.container = Some(task::docker(image));
            shard.in_docker = true;
        }
        if let Some(url) = &offer.url {
            let host = url.address.ip.clone().unwrap_or_default();
            shard.address = format!("{host}:{}", url.address.port);
        }
        shard.agent.clone_from(&offer.agent_id.value);
        shard.launched_at = Some(Instant::now());
        tasks.push(task);
    }
    tasks
}

fn print_results(context: &Context, shards: &BTreeMap<String, Shard>) {
    let rows: Vec<serde_json::Value> = shards
        .iter()
        .map(|(id, shard)| {
            let state = shard.state.map_or("", |it| it.as_str_name());
            json!({
                "task": id,
                "agent": shard.agent,
                "runs_as": if shard.in_docker { "container" } else { "process" },
                "state": state,
                "seconds": format!("{:.2}", shard.seconds),
                "primes": shard.count,
                "message": shard.message,
            })
        })
        .collect();
    // Ignore write errors: the reader may have closed the pipe.
    drop(output::print_table(
        context,
        &rows,
        &[
            ("TASK", |row| text(row, "task").to_owned()),
            ("AGENT", |row| text(row, "agent").to_owned()),
            ("RUNS AS", |row| text(row, "runs_as").to_owned()),
            ("STATE", output::task_state),
            ("SECONDS", |row| text(row, "seconds").to_owned()),
            ("PRIMES", |row| row["primes"].to_string()),
            ("MESSAGE", |row| text(row, "message").to_owned()),
        ],
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expected_prime_count_is_correct() {
        let is_prime = |n: u32| {
            (2..)
                .take_while(|d| d * d <= n)
                .all(|d| !n.is_multiple_of(d))
        };
        let count = (2..PRIME_LIMIT).filter(|n| is_prime(*n)).count();
        assert_eq!(count, EXPECTED_PRIMES as usize);
        assert_eq!(PRIME_LIMIT % SHARD_COUNT, 0);
    }
}
