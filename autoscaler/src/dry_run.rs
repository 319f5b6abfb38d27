//! `--dry-run`: decides once without changing anything.

use crate::{
    Cluster, Config,
    leader::{OBSERVATION_INTERVAL, now},
    metrics::Metrics,
    observer,
    provider::ProviderCall,
    store,
};
use anyhow::Result;
use serde::Serialize;
use std::{collections::VecDeque, time::Instant};
use tepui_autoscaler_machine::{Action, Autoscaler, Input, Status};
use tepui_scheduler_api::state::State;

/// What the autoscaler would do now.
#[derive(Debug, Serialize)]
pub struct Plan {
    /// The status once the actions have started.
    pub status: Status,
    /// The actions, such as `drain agent ID`.
    pub actions: Vec<String>,
}

/// Reads the records, the cluster and the providers' lists, and returns what a leader would do.
///
/// # Errors
/// The masters or the records cannot be read.
pub async fn dry_run(config: &Config, cluster: Cluster) -> Result<Plan> {
    // This read fails sooner than one of the state service if no master is reachable.
    let mut observation = observer::read_agents_and_quotas(&cluster.api).await?;
    let records = store::read_records(&State::with(cluster.state)?).await?;
    let start = Instant::now();
    let mut machine =
        Autoscaler::recover(config.machine.clone(), records, now(start), rand::random())?;
    let mut actions = Vec::new();
    // The state machine acts only on what two successive observations need.
    for round in 0..2 {
        if round > 0 {
            tokio::time::sleep(OBSERVATION_INTERVAL).await;
            observation = observer::read_agents_and_quotas(&cluster.api).await?;
        }
        observer::read_workloads(&cluster.api, &mut observation).await?;
        let mut inputs = VecDeque::from([Input::Observed(std::mem::take(&mut observation))]);
        while let Some(input) = inputs.pop_front() {
            for action in machine.step(now(start), input).actions {
                let text = match &action {
                    Action::List { .. } => {
                        if let Some(call) = ProviderCall::new(config, &action) {
                            inputs.push_back(call.run(&cluster.api, "", &Metrics::default()).await);
                        }
                        continue;
                    }
                    Action::Create { node, .. } => format!("create node {node}"),
                    Action::Delete { node, .. } => format!("delete node {node}"),
                    Action::Drain { agent } => format!("drain agent {agent}"),
                    Action::Reactivate { agent } => format!("reactivate agent {agent}"),
                    Action::MarkGone { agent } => format!("mark agent {agent} gone"),
                };
                if !actions.contains(&text) {
                    actions.push(text);
                }
            }
        }
    }
    let status = machine.status();
    Ok(Plan { status, actions })
}
