//! Tests the runtime shared by all built-in schedulers, using `count`, the minimal example of
//! `tepui-framework-runtime`.

mod gateway;

use anyhow::{Context, Result, ensure};
use std::{
    net::SocketAddr,
    process::Command,
    time::{Duration, Instant},
};
use tepui_framework_runtime::{
    RuntimeOptions,
    machine::{
        InvalidRecord, Now, Scheduler, SchedulerInput, SchedulerOutput, StorageQuota, StoredRecord,
        wire,
    },
};

use tepui_tests::{
    cluster::{binary, free_port, wait_for},
    http,
    masters::MultiMasterCluster,
    process::Process,
};

const TIMEOUT: Duration = Duration::from_secs(40);

struct CounterProcess {
    process: Process,
    address: SocketAddr,
}

impl CounterProcess {
    fn start(masters: &MultiMasterCluster, port: u16) -> Result<CounterProcess> {
        let mut command = Command::new(binary("examples/count"));
        command.args([masters.addresses(), port.to_string()]);
        let process = Process::spawn(
            &mut command,
            masters.dir().join(format!("count-{port}.log")),
        )?;
        let address = ([127, 0, 0, 1], port).into();
        Ok(CounterProcess { process, address })
    }

    /// Increments the counter and returns the new value, or `None` if the outcome is unknown.
    fn increment(&self) -> Result<Option<u64>> {
        let response = http::send(self.address, "POST", "/", &[], b"")?;
        let text = String::from_utf8(response.body)?;
        match response.status {
            200 => Ok(Some(text.trim().parse()?)),
            _ => Ok(None),
        }
    }
}

/// Returns the index of the leader, as reported by the first process.
fn wait_for_leader(counters: &[CounterProcess]) -> Result<usize> {
    wait_for("a leader", TIMEOUT, || {
        let response = http::send(counters[0].address, "GET", "/", &[], b"")?;
        let text = String::from_utf8(response.body)?;
        let is_leader = |it: &CounterProcess| text.trim().ends_with(&it.address.to_string());
        Ok(counters.iter().position(is_leader))
    })
}

/// Retries an increment until it succeeds, checks that the value exceeds `last`, and returns the
/// elapsed time.
fn increment_with_retry(counter: &CounterProcess, last: &mut u64) -> Result<Duration> {
    let started_at = Instant::now();
    let next = wait_for("the next number", TIMEOUT, || counter.increment())?;
    ensure!(next > *last, "{next} is not greater than {last}");
    *last = next;
    Ok(started_at.elapsed())
}

#[test]
fn scheduler_survives_leader_and_master_failures() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    let ports = [free_port()?, free_port()?, free_port()?];
    let start = |port| CounterProcess::start(&masters, port);
    let mut counters = ports.into_iter().map(start).collect::<Result<Vec<_>>>()?;
    let mut last = 0;
    for counter in &counters {
        increment_with_retry(counter, &mut last)?;
    }

    // Kill the leader three times. Each restarted process rejoins.
    for _ in 0..3 {
        let dead = wait_for_leader(&counters)?;
        counters[dead].process.kill()?;
        let other = &counters[(dead + 1) % 3];
        let elapsed = increment_with_retry(other, &mut last)?;
        ensure!(
            elapsed < Duration::from_secs(4),
            "failover waited for the lease to expire: {elapsed:?}"
        );
        counters[dead] = CounterProcess::start(&masters, ports[dead])?;
        increment_with_retry(&counters[dead], &mut last)?;
    }

    // Kill the leading master, which serves the scheduler's stored state.
    masters.kill(masters.wait_for_leader()?)?;
    for counter in &counters {
        increment_with_retry(counter, &mut last)?;
    }
    // The masters saw a single framework throughout. If it is torn down, the scheduler registers a
    // new one.
    let frameworks = || -> Result<Vec<String>> {
        let frameworks = http::get(masters.address(masters.wait_for_leader()?), "/frameworks")?;
        let all = frameworks["frameworks"].as_array().context("frameworks")?;
        let ids = all.iter().filter_map(|it| it["id"].as_str());
        Ok(ids.map(str::to_owned).collect())
    };
    let single_framework = || Ok(<[String; 1]>::try_from(frameworks()?).ok());
    let [id] = wait_for("one framework", TIMEOUT, single_framework)?;
    let teardown = format!("frameworkId={id}");
    let master = masters.address(masters.wait_for_leader()?);
    http::send(master, "POST", "/teardown", &[], teardown.as_bytes())?;
    wait_for("a new framework", TIMEOUT, || {
        Ok(single_framework()?.filter(|it| *it != [id.clone()]))
    })?;

    // The leader resigns, and no state is lost.
    let resigned = wait_for_leader(&counters)?;
    http::send(counters[resigned].address, "DELETE", "/", &[], b"")?;
    increment_with_retry(&counters[resigned], &mut last)?;
    let response = http::send(counters[0].address, "GET", "/", &[], b"")?;
    let status_text = String::from_utf8(response.body)?;
    ensure!(
        status_text.starts_with(&format!("{last} ")),
        "{status_text} is not {last}"
    );
    Ok(())
}

/// A scheduler that emits more calls in one step than the queue to the master holds, and stores
/// nothing.
struct BurstScheduler(StorageQuota);

impl Scheduler for BurstScheduler {
    type Settings = ();
    type Command = ();
    type Reply = ();
    type Event = ();
    type View = ();

    fn recover(
        (): (),
        records: Vec<StoredRecord>,
        _: Now,
        _: u64,
    ) -> Result<BurstScheduler, InvalidRecord> {
        Ok(BurstScheduler(StorageQuota::new(1 << 20, &records)))
    }

    fn step(&mut self, _: Now, input: SchedulerInput<()>) -> SchedulerOutput<(), ()> {
        let mut output = SchedulerOutput::default();
        if let SchedulerInput::Command(request_id, ()) = input {
            let suppress = wire::scheduler::Call {
                r#type: Some(wire::scheduler::call::Type::Suppress as i32),
                ..Default::default()
            };
            output.calls = vec![suppress; 3000];
            output.replies.push((request_id, ()));
        }
        output
    }

    fn next_deadline(&self) -> Option<tepui_framework_runtime::machine::Instant> {
        None
    }

    fn framework_info(&self) -> wire::FrameworkInfo {
        wire::FrameworkInfo {
            user: "root".to_owned(),
            name: "talker".to_owned(),
            ..wire::FrameworkInfo::default()
        }
    }

    fn view(&self) {}

    fn storage_quota(&mut self) -> &mut StorageQuota {
        &mut self.0
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn call_burst_does_not_stall_scheduler() -> Result<()> {
    let masters = tokio::task::spawn_blocking(|| MultiMasterCluster::start(1, &[])).await??;
    let handle = tepui_framework_runtime::start::<BurstScheduler>(RuntimeOptions {
        masters: vec![masters.addresses()],
        credentials: None,
        tls: None,
        key_prefix: "talker".to_owned(),
        url: "http://127.0.0.1:1".to_owned(),
        settings: (),
    })?;
    handle.wait_for_leader(TIMEOUT).await;
    for _ in 0..3 {
        tokio::time::timeout(TIMEOUT, handle.execute(())).await??;
    }
    handle.stop().await;
    Ok(())
}
