//! Passes the master's reports on load balancers and failed agents to the state machine, while this
//! process leads.

use crate::{LeaderLocation, SchedulerHandle, SendScheduler};
use std::time::Duration;
use tepui_discovery::EventStream;
pub use tepui_endpoints::balancer::{AgentHealth, DrainStatus};
use tepui_operator_api::{Api, Error};

const RETRY_DELAY: Duration = Duration::from_millis(50);
/// After this many refusals in a row, as by a master of an earlier release, the state machine is
/// told that there are no balancers and no failed agents.
const MAX_REFUSALS: u32 = 20;
/// The delay between further attempts.
const REFUSED_RETRY_DELAY: Duration = Duration::from_secs(5);

/// How a scheduler takes part.
pub struct DrainStatusFollower<S: SendScheduler> {
    /// The scheduler.
    pub handle: SchedulerHandle<S>,
    /// The masters.
    pub api: Api,
    /// Returns the scheduler's framework ID, once it has one.
    pub framework_id: fn(S::View) -> Option<String>,
    /// Returns the commands for what concerns this scheduler in a report.
    pub commands: fn(DrainStatus) -> Vec<S::Command>,
}

impl<S: SendScheduler> std::fmt::Debug for DrainStatusFollower<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DrainStatusFollower")
            .finish_non_exhaustive()
    }
}

impl<S: SendScheduler> DrainStatusFollower<S> {
    /// Follows the reports in every leader term. Never returns.
    pub async fn run(self) {
        let handle = &self.handle;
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
                () = self.follow_term() => {}
                () = async { while term.next().await.is_some() {} } => {}
            }
        }
    }

    async fn follow_term(&self) {
        let mut refusals = 0;
        loop {
            let mut delay = RETRY_DELAY;
            let framework = self.handle.view().and_then(self.framework_id);
            if let (Some(framework), Some(master)) = (framework, self.handle.master()) {
                // The leading master may not be among those configured at startup.
                let api = (self.api).first(format!("{}:{}", master.hostname(), master.port));
                let path = format!("/tepui/v1/endpoints/drained?framework={framework}");
                match api.stream(&path).await {
                    Ok(response) => {
                        refusals = 0;
                        self.follow_stream(EventStream::new(response)).await;
                    }
                    // The last report holds until the next leader's.
                    Err(Error::NoLeader(_) | Error::Unreachable { .. }) => {}
                    Err(_) if refusals < MAX_REFUSALS => refusals += 1,
                    Err(error) => {
                        if refusals == MAX_REFUSALS {
                            tracing::warn!(%error, "cannot follow the load balancers and the agents' health, so neither is taken into account");
                        }
                        (refusals, delay) = (MAX_REFUSALS + 1, REFUSED_RETRY_DELAY);
                        self.report(DrainStatus {
                            balanced: Some(Vec::new()),
                            drained: Vec::new(),
                            agents: Some(AgentHealth::default()),
                        })
                        .await;
                    }
                }
            }
            tokio::time::sleep(delay).await;
        }
    }

    async fn follow_stream(&self, mut events: EventStream) {
        // A master of an earlier release reports no health, which must not leave the last in force.
        let mut initial = Some(AgentHealth::default());
        while let Ok((_, mut status)) = events.next::<DrainStatus>().await {
            status.agents = status.agents.or(initial.take());
            self.report(status).await;
        }
    }

    async fn report(&self, status: DrainStatus) {
        for command in (self.commands)(status) {
            // This fails only if the term has ended, and the next one asks again.
            let _ = self.handle.execute(command).await;
        }
    }
}
