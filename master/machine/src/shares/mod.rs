//! The teams' [shares](tepui_auth::shares) of what tasks take from agents: ports and disk
//! (`agent_resources`), `addresses`, and memory and CPU time (`task_limits`). `report` lists the use
//! of each pool that the replicated state holds.

mod addresses;
mod agent_resources;
mod report;
mod task_limits;

pub(crate) use agent_resources::RefusedTeams;
pub use report::StateShares;

use tepui_model::executor::ExecutorInfo;
use tepui_model::resources::{Resources, Scalar};
use tepui_model::task::TaskInfo;
use tepui_state::ClusterState;

use crate::machine::Machine;
use crate::offers::accept::AcceptContext;
use crate::tasks::secrets::LaunchRejection;

impl Machine {
    /// Checks the shares for valid tasks that start together, and their executor if it is new.
    pub(crate) fn check_shares<'a>(
        &mut self,
        accept: &AcceptContext,
        tasks: impl IntoIterator<Item = &'a TaskInfo>,
        executor: Option<&ExecutorInfo>,
    ) -> Result<(), LaunchRejection> {
        if self.config.authorizer.teams().is_none() {
            return Ok(());
        }
        let new_executor = executor.filter(|executor| self.is_new_executor(accept, executor));
        let mut container = new_executor.and_then(|new| new.wire.container.as_ref());
        let mut required = new_executor.map_or_else(Resources::new, |new| new.resources.clone());
        for task in tasks {
            required.add(&task.resources);
            if executor.is_none() {
                container = task.wire.container.as_ref();
            }
        }
        if let Some(executor) = new_executor {
            self.check_team_executor(accept, executor, &required)
                .map_err(LaunchRejection::Invalid)?;
        }
        self.check_address_shares(accept, container)
            .map_err(|exceeded| LaunchRejection::Invalid(exceeded.to_string()))?;
        match self.check_agent_shares(accept, &required) {
            Ok(()) => Ok(()),
            Err(exceeded) if self.could_fit(exceeded.pool, &required) => {
                Err(LaunchRejection::NoRoom(exceeded.to_string()))
            }
            Err(exceeded) => Err(LaunchRejection::Invalid(exceeded.to_string())),
        }
    }
}

/// Returns the quota limit of a team's role for a resource.
fn quota_limit(state: &ClusterState, team: &str, resource: &str) -> Option<f64> {
    Some(state.quota(team)?.limits.get(resource)?.value)
}

fn whole_units(amount: Scalar) -> u64 {
    amount.as_f64().ceil() as u64
}
