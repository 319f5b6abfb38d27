//! Turns the master's reports on the load balancers and on failed agents into commands.

use tepui_framework_runtime::drain_status::DrainStatus;
use tepui_marathon_machine::{
    MarathonCommand, PathId,
    command::{AgentFailures, RequestedChange},
};

pub(super) fn commands(status: DrainStatus) -> Vec<MarathonCommand> {
    let failures = status.agents.map(|agents| AgentFailures {
        down: agents.down.into_iter().collect(),
        timed_out: agents.timed_out.into_iter().collect(),
        is_partition_suspected: agents.is_partition_suspected,
    });
    let drained = RequestedChange::ReportDrained {
        balanced: status
            .balanced
            .map(|it| it.iter().map(|it| PathId::new(it)).collect()),
        drained: status.drained.iter().map(|it| it.to_string()).collect(),
    };
    let changes = failures.map(RequestedChange::ReportAgentFailures);
    let commands = changes.into_iter().chain([drained]);
    commands.map(MarathonCommand::from).collect()
}
