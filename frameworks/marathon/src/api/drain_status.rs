//! Passes the master's reports on the load balancers and on failed agents to the state machine,
//! while this process leads.

use std::time::Duration;
use tepui_discovery::EventStream;
use tepui_endpoints::balancer::DrainStatus;
use tepui_framework_runtime::{LeaderLocation, SchedulerHandle};
use tepui_marathon_machine::{
    MarathonCommand, MarathonScheduler, PathId,
    command::{AgentFailures, RequestOrigin, RequestedChange},
};
use tepui_operator_api::{Api, Error};

type Handle = SchedulerHandle<MarathonScheduler>;

const RETRY_DELAY: Duration = Duration::from_millis(50);
/// After this many refusals in a row, as by a master of an earlier release, kills stop waiting.
const MAX_REFUSALS: u32 = 20;
/// The delay between further attempts.
const REFUSED_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Follows the reports in every leader term. Never returns.
pub(super) async fn follow(handle: Handle, api: Api) {
    loop {
        let location = handle.leader_location();
        let term = handle
            .subscribe_events(None)
            .filter(|_| location == LeaderLocation::Local);
        let Some(mut term) = term else {
            handle.wait_for_leader_change(&location).await;
            continue;
        };
        // The events end with the term, even if this process wins the next election at once.
        tokio::select! {
            () = follow_term(&handle, &api) => {}
            () = async { while term.next().await.is_some() {} } => {}
        }
    }
}

async fn follow_term(handle: &Handle, api: &Api) {
    let mut refusals = 0;
    loop {
        let mut delay = RETRY_DELAY;
        let framework = handle.view().and_then(|it| it.framework_id);
        if let (Some(framework), Some(master)) = (framework, handle.master()) {
            // The leading master may not be among those configured at startup.
            let api = api.first(format!("{}:{}", master.hostname(), master.port));
            match api
                .stream(&format!(
                    "/tepui/v1/endpoints/drained?framework={framework}"
                ))
                .await
            {
                Ok(response) => {
                    refusals = 0;
                    let mut events = EventStream::new(response);
                    while let Ok((_, status)) = events.next().await {
                        report(handle, status).await;
                    }
                }
                // Kills wait for the next leader's report, or until their timeout.
                Err(Error::NoLeader(_) | Error::Unreachable { .. }) => {}
                Err(_) if refusals < MAX_REFUSALS => refusals += 1,
                Err(error) => {
                    if refusals == MAX_REFUSALS {
                        tracing::warn!(%error, "cannot follow the load balancers, so kills do not wait for them");
                    }
                    (refusals, delay) = (MAX_REFUSALS + 1, REFUSED_RETRY_DELAY);
                    let balanced = Some(Vec::new());
                    report(
                        handle,
                        DrainStatus {
                            balanced,
                            drained: Vec::new(),
                            agents: None,
                        },
                    )
                    .await;
                }
            }
        }
        tokio::time::sleep(delay).await;
    }
}

async fn report(handle: &Handle, status: DrainStatus) {
    if let Some(agents) = status.agents {
        let failures = AgentFailures {
            down: agents.down.into_iter().collect(),
            timed_out: agents.timed_out.into_iter().collect(),
            is_partition_suspected: agents.is_partition_suspected,
        };
        submit(handle, RequestedChange::ReportAgentFailures(failures)).await;
    }
    let change = RequestedChange::ReportDrained {
        balanced: status
            .balanced
            .map(|it| it.iter().map(|it| PathId::new(it)).collect()),
        drained: status.drained.iter().map(|it| it.to_string()).collect(),
    };
    submit(handle, change).await;
}

async fn submit(handle: &Handle, change: RequestedChange) {
    let command = MarathonCommand {
        change,
        force: false,
        dry_run: false,
        queue: false,
        origin: RequestOrigin::default(),
    };
    // This fails only if the term has ended, and the next one asks again.
    let _ = handle.execute(command).await;
}
