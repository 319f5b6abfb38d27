//! Tests the scheduler client crate against real processes, over gRPC and HTTP, including a master
//! crash.

use anyhow::{Context, Result, bail, ensure};
use std::time::Duration;
use tepui_scheduler_api::{Error, Event, Events, Options, Session, Transport, task, v1};
use tepui_tests::cluster::Cluster;

const AGENT: &[&str] = &[
    "--containerizers=process",
    "--resources=cpus:4;mem:2048;disk:4096;ports:[31000-31099]",
];

/// Waits for the next event for which `select` returns a value.
async fn wait_for_event<T>(
    events: &mut Events,
    description: &str,
    mut select: impl FnMut(Event) -> Option<T>,
) -> Result<T> {
    let search = async {
        while let Some(event) = events.next().await {
            if let Some(found) = select(event?) {
                return Ok(found);
            }
        }
        bail!("the session ended before {description}")
    };
    tokio::time::timeout(Duration::from_secs(60), search)
        .await
        .with_context(|| format!("timed out waiting for {description}"))?
}

fn run<F: Future<Output = Result<()>>>(future: F) -> Result<()> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?
        .block_on(future)
}

fn check_session_survives_master_restart(transport: Transport) -> Result<()> {
    let mut cluster = Cluster::start(&[])?;
    cluster.add_agent(AGENT)?;
    run(async {
        let mut info = task::framework("root", "author");
        info.failover_timeout = Some(600.0);
        let master = cluster.master.address.to_string();
        let options = Options::new([master], info).transport(transport);
        let Session { driver, mut events } = Session::start(options)?;
        let id = wait_for_event(&mut events, "SUBSCRIBED", |event| match event {
            Event::Subscribed {
                framework_id,
                again,
                ..
            } if !again => Some(framework_id),
            _ => None,
        })
        .await?;
        let offer = wait_for_event(&mut events, "an offer", |event| match event {
            Event::Offers(offers) => offers.into_iter().next(),
            _ => None,
        })
        .await?;
        let sleeper = task::task("sleeper", &offer, 0.5, 64.0, task::shell("sleep 1000"));
        driver.launch(&offer, vec![sleeper], None).await?;
        let state = |expected: v1::TaskState| {
            move |event| match event {
                Event::Update(status) if status.state() == expected => Some(status),
                _ => None,
            }
        };
        wait_for_event(&mut events, "RUNNING", state(v1::TaskState::TaskRunning)).await?;

        cluster.master.kill()?;
        wait_for_event(&mut events, "the disconnection", |event| {
            matches!(event, Event::Disconnected { .. }).then_some(())
        })
        .await?;
        cluster.restart_master()?;
        let again = wait_for_event(
            &mut events,
            "the second subscription",
            |event| match event {
                Event::Subscribed {
                    framework_id,
                    again: true,
                    ..
                } => Some(framework_id),
                _ => None,
            },
        )
        .await?;
        ensure!(
            again == id,
            "the framework ID changed: {again:?} instead of {id:?}"
        );
        // The session reconciles automatically. The earlier update may also be redelivered if its
        // acknowledgement was lost in the master crash.
        let status = wait_for_event(&mut events, "reconciliation", |event| match event {
            Event::Update(status) if status.reason() == v1::task_status::Reason::Reconciliation => {
                Some(status)
            }
            _ => None,
        })
        .await?;
        ensure!(status.state() == v1::TaskState::TaskRunning, "{status:?}");
        driver.kill(status.task_id.clone()).await?;
        wait_for_event(&mut events, "KILLED", state(v1::TaskState::TaskKilled)).await?;
        driver.teardown().await?;
        // Events in flight before the teardown may still arrive; then the session ends.
        let drain = async {
            while let Some(event) = events.next().await {
                event?;
            }
            anyhow::Ok(())
        };
        tokio::time::timeout(Duration::from_secs(60), drain)
            .await
            .context("the session ends with the teardown")??;
        Ok(())
    })
}

#[test]
fn grpc_session_survives_master_restart() -> Result<()> {
    check_session_survives_master_restart(Transport::Grpc)
}

#[test]
fn http_session_survives_master_restart() -> Result<()> {
    check_session_survives_master_restart(Transport::Http)
}

#[test]
fn rejected_subscription_ends_session_with_master_message() -> Result<()> {
    let cluster = Cluster::start(&[])?;
    run(async {
        for transport in [Transport::Grpc, Transport::Http] {
            let mut info = task::framework("root", "wrong");
            info.roles = vec!["not a role".into()];
            info.capabilities = vec![v1::framework_info::Capability {
                r#type: Some(v1::framework_info::capability::Type::MultiRole as i32),
            }];
            let master = cluster.master.address.to_string();
            let options = Options::new([master], info).transport(transport);
            let Session { mut events, .. } = Session::start(options)?;
            match events.next().await {
                Some(Err(Error::Refused(message))) => {
                    ensure!(message.contains("role"), "{message}")
                }
                other => bail!("{transport:?}: {other:?}"),
            }
            ensure!(events.next().await.is_none());
        }
        Ok(())
    })
}

#[test]
fn session_retries_while_master_is_unreachable() -> Result<()> {
    let port = tepui_tests::cluster::free_port()?;
    run(async move {
        let options = Options::new(
            [format!("127.0.0.1:{port}")],
            task::framework("root", "early"),
        );
        let Session { mut events, driver } = Session::start(options)?;
        let next_event = tokio::time::timeout(Duration::from_millis(500), events.next()).await;
        ensure!(next_event.is_err(), "{next_event:?}");
        drop(driver);
        ensure!(matches!(
            Session::start(Options::new(["nonsense"], task::framework("", ""))),
            Err(Error::InvalidMaster(_))
        ));
        Ok(())
    })
}
