//! Reports the host's conditions to the leading master. A report bypasses the state machine, so it
//! is sent even while checkpoints cannot be written.

use crate::shell::{conditions::HostConditions, master_links::MasterLinks};
use std::{sync::Arc, time::Duration};
use tepui_agent_machine::model::link::{AgentMessage, ExecutorMessage, agent_message::Kind};
use tokio::{sync::watch, time::sleep};

/// A report that is not empty is sent again at this interval, for a master that has recovered from a panic.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// Builds a report: an executor message without a framework, which masters of earlier releases drop.
/// `agent_id` is empty until the agent has registered.
pub(super) fn build_report(conditions: HostConditions, agent_id: &str) -> AgentMessage {
    let HostConditions {
        disk_pressure,
        engine_down,
        runtimes,
    } = conditions;
    let names = [
        ("disk_pressure", disk_pressure),
        ("engine_down", engine_down),
    ];
    let active = names.iter().filter(|(_, is_active)| *is_active);
    let mut names: Vec<_> = active.map(|(name, _)| *name).collect();
    names.extend(runtimes.name());
    AgentMessage {
        kind: Some(Kind::ExecutorMessage(ExecutorMessage {
            framework_id: String::new(),
            executor_id: agent_id.to_owned(),
            data: names.join(" ").into(),
        })),
    }
}

/// Reports every change, until the agent exits.
pub(crate) async fn run(links: Arc<MasterLinks>, mut conditions: watch::Receiver<HostConditions>) {
    loop {
        let is_empty = *conditions.borrow() == HostConditions::default();
        tokio::select! {
            changed = conditions.changed() => if changed.is_err() {
                return;
            },
            () = sleep(REPEAT_INTERVAL), if !is_empty => {}
        }
        let current = *conditions.borrow_and_update();
        links.report_conditions(current);
    }
}
