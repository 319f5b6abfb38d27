//! Tests a multi-master cluster as clients and agents see it: redirects from followers, stale
//! reads, and recovery after the leader fails.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::time::{Duration, Instant};
use tepui_scheduler_api::{Event, Events, Options, Session, Transport, task, v1};
use tepui_tests::{http, masters::MultiMasterCluster};

/// Generous enough for even a heavily loaded host.
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn followers_redirect_to_leader_and_serve_stale_reads() -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    masters.add_agent(&["--containerizers=process", "--resources=cpus:4;mem:1024"])?;
    let leader = masters.wait_for_leader()?;
    let follower = (leader + 1) % 3;
    let (follower_addr, leader_addr) = (masters.address(follower), masters.address(leader));
    let follower_knows_leader = || {
        Ok(masters
            .redirect_target(follower)?
            .filter(|it| *it == leader_addr.to_string()))
    };
    tepui_tests::cluster::wait_for(
        "the follower to redirect to the leader",
        TIMEOUT,
        follower_knows_leader,
    )?;

    for (method, path) in [
        ("GET", "/state?x=1"),
        ("POST", "/api/v1"),
        ("POST", "/master/api/v1/scheduler"),
        ("PUT", "/weights"),
        ("POST", "/master/teardown"),
        ("GET", "/master/slaves"),
        ("GET", "/allocator/explain?role=*"),
    ] {
        let response = http::send(follower_addr, method, path, &[], b"")?;
        let location = format!("//{leader_addr}{path}");
        ensure!(
            response.status == 307 && response.header("location") == Some(&location),
            "{method} {path}: {} {:?}",
            response.status,
            response.header("location")
        );
    }
    for path in ["/health", "/version", "/flags", "/metrics/snapshot"] {
        let response = http::send(follower_addr, "GET", path, &[], b"")?;
        ensure!(response.status == 200, "{path}: {}", response.status);
    }
    let metrics = http::get(follower_addr, "/metrics/snapshot")?;
    ensure!(
        metrics["master/elected"] == 0.0,
        "{}",
        metrics["master/elected"]
    );

    // The follower may learn of the agent slightly later than the leader.
    let knows_agent = || {
        let stale = http::send(follower_addr, "GET", "/slaves?stale=true", &[], b"")?;
        ensure!(stale.status == 200 && stale.header("tepui-stale") == Some("true"));
        let agents: Value = stale.json()?;
        Ok((agents["slaves"][0]["active"] == true).then_some(()))
    };
    tepui_tests::cluster::wait_for("the agent at the follower", TIMEOUT, knows_agent)?;
    let by_header = http::send(
        follower_addr,
        "GET",
        "/state",
        &[("tepui-stale", "true")],
        b"",
    )?;
    ensure!(by_header.status == 200);
    let fresh = http::send(leader_addr, "GET", "/slaves?stale=true", &[], b"")?;
    ensure!(fresh.status == 200 && fresh.header("tepui-stale").is_none());

    // Without a quorum there is no leader. Requests get 503, immediately or after the time given in
    // `tepui-wait`.
    masters.kill(leader)?;
    masters.kill((leader + 2) % 3)?;
    let is_leaderless = || {
        let response = http::send(follower_addr, "GET", "/state", &[], b"")?;
        Ok((response.status == 503).then_some(()))
    };
    tepui_tests::cluster::wait_for("no leader", TIMEOUT, is_leaderless)?;
    let started_at = Instant::now();
    let response = http::send(
        follower_addr,
        "GET",
        "/state",
        &[("tepui-wait", "0.5")],
        b"",
    )?;
    ensure!(response.status == 503 && started_at.elapsed() >= Duration::from_millis(500));
    ensure!(http::send(follower_addr, "GET", "/master/redirect", &[], b"")?.status == 503);
    Ok(())
}

async fn next_event(events: &mut Events) -> Result<Event> {
    let event = tokio::time::timeout(TIMEOUT, events.next()).await;
    Ok(event.context("no event")?.context("the session ended")??)
}

async fn next_offer(session: &mut Session) -> Result<v1::Offer> {
    loop {
        if let Event::Offers(mut offers) = next_event(&mut session.events).await? {
            return Ok(offers.remove(0));
        }
    }
}

/// The framework and the agent are configured with only one master, the first to be killed.
async fn check_framework_survives_failover(transport: Transport) -> Result<()> {
    let mut masters = MultiMasterCluster::start(3, &[])?;
    let leader = masters.wait_for_leader()?;
    let first = masters.address(leader).to_string();
    masters.add_agent_with_master(
        &first,
        &["--containerizers=process", "--resources=cpus:4;mem:1024"],
    )?;
    let info = v1::FrameworkInfo {
        failover_timeout: Some(3600.0),
        ..task::framework("root", "survivor")
    };
    let options = Options::new([first], info).transport(transport);
    let mut session = Session::start(options)?;
    let offer = next_offer(&mut session).await?;
    let sleep_task = task::task("outlives", &offer, 0.5, 64.0, task::shell("sleep 1000"));
    session
        .driver
        .launch(&offer, vec![sleep_task], None)
        .await?;
    loop {
        if let Event::Update(status) = next_event(&mut session.events).await?
            && status.state() == v1::TaskState::TaskRunning
        {
            break;
        }
    }

    let mut leader = leader;
    for _ in 0..2 {
        let started_at = Instant::now();
        masters.kill(leader)?;
        let mut resubscribed = false;
        loop {
            match next_event(&mut session.events).await? {
                Event::Subscribed { again: it, .. } => resubscribed = it,
                Event::Offers(offers) if resubscribed => {
                    let gap = started_at.elapsed();
                    println!(
                        "{transport:?}: {} ms from kill -9 to the next offer",
                        gap.as_millis()
                    );
                    session.driver.decline(offers[0].id.clone(), None).await?;
                    break;
                }
                Event::Update(status) => ensure!(
                    !task::is_terminal(status.state()),
                    "{:?}: {:?}",
                    status.state(),
                    status.message
                ),
                _ => {}
            }
        }
        masters.restart(leader)?;
        leader = masters.wait_for_leader()?;
    }
    session
        .driver
        .kill(v1::TaskId {
            value: "outlives".into(),
        })
        .await?;
    loop {
        if let Event::Update(status) = next_event(&mut session.events).await?
            && task::is_terminal(status.state())
        {
            ensure!(status.state() == v1::TaskState::TaskKilled, "{status:?}");
            return Ok(());
        }
    }
}

fn run<F: Future<Output = Result<()>>>(future: F) -> Result<()> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?
        .block_on(future)
}

#[test]
fn grpc_framework_survives_leader_failover() -> Result<()> {
    run(check_framework_survives_failover(Transport::Grpc))
}

#[test]
fn http_framework_survives_leader_failover() -> Result<()> {
    run(check_framework_survives_failover(Transport::Http))
}
